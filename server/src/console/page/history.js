// The past: the heat map, and the charts.

const HEAT_HEIGHT = 240;
const TIME_LABEL_COUNT = 5;

/**
 * Draws the load by keys, with the newest step on top. A time without figures stays empty.
 * @param {Heat} heat
 */
function drawHeat({ by, columns, steps, span_seconds, step_seconds, as_of }) {
  const [stepMs, rowCount] = [1e3 * step_seconds, Math.ceil(span_seconds / step_seconds)];
  const byTime = new Map(steps.map(({ at, rates }) => [Date.parse(at), rates]));
  const newest = Date.parse(steps.at(-1)?.at ?? as_of);
  const top = highest(steps.flatMap(({ rates }) => rates));
  /** @type {(y: number) => number[] | undefined} */
  const ratesAt = (y) => byTime.get(newest - y * stepMs);
  const rows = Array.from({ length: rowCount }, (_, y) => ({
    label: y % (rowCount / TIME_LABEL_COUNT) === 0 ? html("small", "", clock(newest - y * stepMs)) : [],
    isApart: false,
    colours: (ratesAt(y) ?? []).map((rate) => (rate > 0 ? `heat-${level(rate, top)}` : "")),
  }));
  /** @type {Grid["describe"]} */
  const describe = (x, y) => `${clock(newest - y * stepMs)}: ${count(ratesAt(y)?.[x])} ${by}/s`;
  return [
    drawGrid({ id: "heat", label: `${by} by keys and time`, columns, rows, rowHeight: HEAT_HEIGHT / rowCount, hasGaps: false, describe }),
    top > 0 ? legend(levels("heat", top, (rate) => `${count(rate)}/s`)) : note(`No ${by} in this time.`),
  ];
}

/** @param {{ charts: Chart[] }} history */
function drawCharts({ charts }) {
  const figures = charts.map((chart) => {
    const names = chart.legend.map(({ label, colour, is_faint }) =>
      html("span", "", styled(html("i", is_faint ? "faint" : ""), "--fill", colour), label));
    // The store has drawn the chart, and has escaped the texts of its events.
    const drawing = chart.svg && new DOMParser().parseFromString(chart.svg, "text/html").querySelector("svg");
    const caption = html("figcaption", "", html("h3", "", chart.title), html("small", "legend", names));
    return html("figure", "", caption, drawing || note("No figures in this time."));
  });
  return [html("div", "charts", figures), note("The ticks above a chart are events, and red ones warnings. Point at one to read it.")];
}
