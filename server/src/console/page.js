// Draws the answer of console/overview. Every text enters the page as a text node, because keys come from clients.

const ASK_INTERVAL_MS = 500;
const ANSWER_TIMEOUT_MS = 15_000;
const PERIOD_MS = 5_000;
const STAGES = ["queue", "log", "replication", "apply"];

const count = (number) => number?.toLocaleString("en") ?? "–";
const millis = (seconds) => (seconds ? `${(seconds * 1e3).toFixed(seconds < 0.01 ? 1 : 0)} ms` : "–");
const clock = (time) => new Date(time).toLocaleTimeString("en-GB");
const quoted = (key) => `"${key.length > 16 ? key.slice(0, 15) + "…" : key}"`;
const outage = (region) => region.problems.find((problem) => problem.startsWith("no-"));
const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);

function size(bytes) {
  if (bytes == null) return "–";
  const step = Math.min(4, Math.floor(Math.log2(bytes || 1) / 10));
  return `${(bytes / 1024 ** step).toFixed(step ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][step]}`;
}

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children.flat(Infinity));
  return element;
}

const html = (tag, kind, ...children) => fill(document.createElement(tag), { class: kind }, children);
const svg = (tag, attributes, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
const note = (text) => html("small", "", text);
const row = (kind, cells, tag = "td") => html("tr", kind, cells.map((cell) => html(tag, "", cell)));
const table = (heads, rows, otherwise) => (rows.length ? html("table", "", row("", heads, "th"), rows) : note(otherwise));

function verdict({ status }) {
  const [sentence, ...advice] = status.summary.split("\n");
  const problems = status.problems.filter((problem) => !sentence.includes(problem.what)).slice(0, 4);
  return [
    html("h1", "", sentence),
    advice.map((line) => html("p", "", line)),
    problems.map((problem) => html("p", "", `${problem.what} → `, html("code", "", problem.next))),
    note(`As of ${clock(status.as_of)}, from store ${status.answered_by}. ${status.remark ?? ""} `),
    html("code", "", "sheaf status"),
  ];
}

function map({ status, regions }) {
  const line = (region) => {
    const operation = status.operations?.find((operation) => operation.region === region.id);
    const cells = status.stores.map((store) => cell(region, store.id, operation));
    return row(outage(region) ? "unavailable" : "", [region.id, quoted(region.start_key), ...cells]);
  };
  const hidden = status.regions.count - regions.length;
  return [
    table(["region", "from", ...status.stores.map((store) => `store ${store.id}`)], regions.map(line), "No region is known."),
    hidden > 0 ? note(`${count(hidden)} more; those with problems are shown first.`) : [],
  ];
}

function cell(region, store, operation) {
  const copy = region.copies.find((copy) => copy.store === store);
  const show = (kind, text = kind) => html("span", `copy ${kind}`, text);
  if (!copy) return "";
  if (!copy.is_live) return show("down");
  if (outage(region)) return show("stopped", outage(region).replace("-", " "));
  if (region.leader === store) return show("leader");
  if (copy.role === "learner") return show("copying", operation ? `copying ${operation.done_percent} %` : "learner");
  if (copy.state.includes("unfit")) return show("behind", "unfit");
  return show(copy.is_behind ? "behind" : "follower");
}

function operations({ status }) {
  // The oldest ones are most likely stuck.
  const running = [...(status.operations ?? [])].sort((one, other) => other.age_seconds - one.age_seconds);
  const line = (it) => row(it.age_seconds > 30 ? "degraded" : "", [it.id, it.what, it.by, `${it.done_percent} %`, it.reason]);
  const otherwise = status.operations ? "No operation is running." : "Placement does not answer.";
  return table(["op", "what", "by", "done", "waits for"], running.map(line), otherwise);
}

/** Joins the stores' periods: stages are means over all writes, and reads show the slowest store. */
function periods(vitals) {
  const byStart = new Map();
  for (const pace of vitals.flatMap((store) => store.history)) {
    const start = (Math.floor(Date.parse(pace.at) / PERIOD_MS) - 1) * PERIOD_MS;
    byStart.set(start, [...(byStart.get(start) ?? []), pace]);
  }
  return [...byStart].map(([start, paces]) => {
    const writes = sum(paces.map((pace) => pace.writes_per_second)) || 1;
    const stages = STAGES.map((_, at) => sum(paces.map((pace) => pace.stage_seconds[at] * pace.writes_per_second)) / writes);
    return { start, stages, reads: Math.max(...paces.map((pace) => pace.read_p99_seconds)) };
  });
}

function latency({ status, vitals, events }) {
  const all = periods(vitals);
  const last = Date.parse(status.as_of);
  const first = Math.min(last - 60_000, ...all.map((period) => period.start));
  const top = Math.max(0.001, ...all.flatMap((period) => [sum(period.stages), period.reads]));
  const x = (time) => 55 + (580 * (time - first)) / (last - first);
  const y = (seconds) => 165 - (155 * seconds) / top;
  const width = 0.95 * (x(first + PERIOD_MS) - x(first));
  const bar = (kind, start, upper, height) => svg("rect", { class: kind, x: x(start), y: y(upper), width, height });
  const chart = svg(
    "svg",
    { viewBox: "0 0 640 185", role: "img", "aria-label": "Latency over time" },
    [0, top / 2, top].map((level) => [
      svg("path", { class: "grid", d: `M55 ${y(level)}H635` }),
      svg("text", { x: 0, y: y(level) + 4 }, level ? millis(level) : "0"),
    ]),
    all.map(({ start, stages, reads }) => [
      stages.map((seconds, at) => bar(STAGES[at], start, sum(stages.slice(0, at + 1)), y(0) - y(seconds))),
      reads ? bar("reads", start, reads, 2) : [],
    ]),
    events.filter((event) => Date.parse(event.at) >= first).map((event) =>
      svg("path", { class: `event ${tone(event)}`, d: `M${x(Date.parse(event.at))} 5V165` }, svg("title", {}, event.text))),
    svg("text", { x: 55, y: 181 }, clock(first)),
    svg("text", { x: 635, y: 181, "text-anchor": "end" }, clock(last)),
  );
  return [chart, note(["mean write: ", STAGES.map((stage) => [html("span", stage, "■"), ` ${stage} `]), "· ▬ p99 of reads · ┊ event"])];
}

function hottest({ hottest }) {
  const line = (it) => row("", [
    it.id, quoted(it.start_key), count(it.writes_per_second), count(it.reads_per_second), `${it.share_percent} %`,
    html("code", "", `sheaf region split ${it.id}`),
  ]);
  const used = hottest.filter((region) => region.share_percent > 0);
  return table(["region", "from", "writes/s", "reads/s", "share", "to divide it"], used.map(line), "No client is at work.");
}

function stores({ status, vitals }) {
  const line = (it) => row(it.state === "down" ? "down" : it.is_unfit ? "degraded" : "", [
    it.id, it.address, it.silent_seconds ? `${it.state} for ${it.silent_seconds} s` : it.state + (it.is_unfit ? ", unfit" : ""),
    size(it.free_bytes), count(it.writes_per_second), it.at ? `${it.cpu_wait_percent} %` : "–", it.at ? `${it.clock_offset_seconds} s` : "–",
    vitals.find((other) => other.store === it.id)?.differing_settings.join(", ") ?? "",
  ]);
  const heads = ["store", "address", "state", "free", "writes/s", "CPU wait", "clock", "differs in"];
  return table(heads, status.stores.map(line), "No store is known.");
}

const tone = (event) => (event.text.endsWith("down") ? "down" : event.is_warning ? "degraded" : "");

function events({ events }) {
  const line = (event) => row(tone(event), [clock(event.at), event.text]);
  return table(["time", "what"], events.map(line), "Nothing has happened in the last hour.");
}

/** Replaces the content of an element, unless that would only take away the reader's selection. */
function draw(id, content) {
  const [place, next] = [document.getElementById(id), html("div", "", content)];
  const isSelected = id !== "verdict" && !getSelection().isCollapsed && place.contains(getSelection().anchorNode);
  if (!isSelected && !next.isEqualNode(place.firstChild)) place.replaceChildren(next);
}

async function refresh() {
  const header = document.getElementById("verdict");
  try {
    const response = await fetch("console/overview", { signal: AbortSignal.timeout(ANSWER_TIMEOUT_MS) });
    if (!response.ok) throw new Error(await response.text());
    const overview = await response.json();
    header.className = overview.status.verdict;
    for (const part of [verdict, map, operations, latency, hottest, stores, events]) draw(part.name, part(overview));
  } catch (error) {
    header.className = "stale";
    draw("verdict", [html("h1", "", "This store does not answer. Every other store serves this page, too."), note(error.message)]);
  }
  // A hidden page gets no frames, and so asks nothing.
  setTimeout(() => requestAnimationFrame(refresh), ASK_INTERVAL_MS);
}

refresh();
