// A grid with the keys from left to right, for the map and the heat map. It has one path for each colour, so a hundred stores cost
// no more elements than three.

/**
 * @typedef {object} Grid
 * @property {string} id
 * @property {string} label The text for a screen reader.
 * @property {Column[]} columns
 * @property {{ label: Content, isApart: boolean, colours: string[] }[]} rows A cell has the class of its colour, or none.
 * @property {number} rowHeight In pixels.
 * @property {boolean} hasGaps
 * @property {(x: number, y: number) => string} describe
 */

/** @typedef {{ x: number, y: number, anchor: number | null }} Cursor The anchor is the column at which a selection began. */

/** The content and the cursor of each grid. Each answer replaces the content. @type {Map<string, Grid>} */
const grids = new Map();
/** @type {Map<string, Cursor>} */
const cursors = new Map();

const KEY_LABEL_COUNT = 6;
/** Between more columns, a gap would be narrower than a pixel. */
const GAP_COLUMNS_MAX = 100;
const GRID_HELP = "Point or use the arrows for details. To zoom in: click, drag, or Shift with arrows and Enter. Out: Escape.";

/** @param {Grid} grid */
function drawGrid(grid) {
  const { id, columns, rows, rowHeight } = grid;
  if (!columns.length || !rows.length) return note("No region is known.");
  grids.set(id, grid);
  const borders = rows.map(({ isApart }, y) => (isApart ? svg("line", { x2: columns.length, y1: y, y2: y }) : []));
  const viewBox = `0 0 ${columns.length} ${rows.length}`;
  const cells = svg(
    "svg",
    { id: `${id}-cells`, class: "cells", viewBox, preserveAspectRatio: "none", height: rows.length * rowHeight },
    paths(grid),
    borders,
    cursorOf(grid),
  );
  fill(cells, { tabindex: 0, role: "application", "aria-label": `${grid.label}. ${GRID_HELP}`, "aria-describedby": `${id}-detail` });
  listen(cells, id);
  const labels = rows.map(({ label }) => styled(html("div", "", label), "height", `${rowHeight}px`));
  return [
    html("div", "grid", html("div", "rows", labels), cells, keyAxis(columns)),
    fill(html("p", "detail", detailOf(grid)), { id: `${id}-detail`, "aria-live": "polite" }),
  ];
}

/** @param {Grid} grid */
function paths({ columns, rows, hasGaps }) {
  const [across, down] = hasGaps ? [columns.length > GAP_COLUMNS_MAX ? 0 : Math.min(0.1, columns.length / 700), 0.14] : [0, 0];
  /** @type {Map<string, string>} */
  const outlines = new Map();
  rows.forEach(({ colours }, y) => colours.forEach((colour, x) => {
    const outline = `M${x} ${y + down / 2}h${1 - across}v${1 - down}H${x}z`;
    if (colour) outlines.set(colour, (outlines.get(colour) ?? "") + outline);
  }));
  return [...outlines].map(([colour, d]) => svg("path", { class: colour, d }));
}

/**
 * Returns the first keys of some columns, without the beginning that they share.
 * @param {Column[]} columns
 */
function keyAxis(columns) {
  const step = Math.ceil(columns.length / KEY_LABEL_COUNT);
  const starts = columns.filter((_, x) => x % step === 0).map((column) => [...column.start_key]);
  const [first = [], ...others] = starts.filter((key) => key.length);
  const shared = first.findIndex((letter, at) => others.some((key) => key[at] !== letter));
  const labels = starts.map((key, at) => {
    const text = key.length && shared > 10 ? `…${key.slice(shared - 6).join("")}` : key.join("");
    /** @type {(steps: number) => string} */
    const width = (steps) => `${(100 * Math.min(steps * step, columns.length - at * step)) / columns.length}%`;
    // A phone shows every other label.
    return styled(styled(html("small", "", text || "first key"), "--width", width(1)), "--phone-width", width(2));
  });
  return html("div", "keys", labels);
}

/**
 * Returns the cursor, and the first and the last column of its selection. The grid may have shrunk since it was placed.
 * @param {Grid} grid
 */
function selectionOf({ id, columns, rows }) {
  const cursor = cursors.get(id);
  if (!cursor) return null;
  /** @type {(at: number, list: unknown[]) => number} */
  const within = (at, list) => Math.max(0, Math.min(at, list.length - 1));
  const [x, anchor] = [within(cursor.x, columns), within(cursor.anchor ?? cursor.x, columns)];
  return { x, y: within(cursor.y, rows), first: Math.min(x, anchor), last: Math.max(x, anchor) };
}

/** @param {Grid} grid */
function cursorOf(grid) {
  const at = selectionOf(grid);
  if (!at) return [];
  const rows = at.first === at.last ? { y: at.y, height: 1 } : { y: 0, height: grid.rows.length };
  return svg("rect", { x: at.first, width: at.last - at.first + 1, ...rows });
}

/** @param {Grid} grid */
function detailOf(grid) {
  const at = selectionOf(grid);
  const column = at && grid.columns[at.x];
  if (!column) return html("small", "", GRID_HELP);
  const regions = column.regions === 1 ? `region ${column.first_region}` : counted(column.regions, "region");
  return `${grid.describe(at.x, at.y)} · ${regions}, ${keys(column)}`;
}

/** @param {Grid} grid @param {Cursor | null} cursor */
function moveCursor(grid, cursor) {
  if (cursor) cursors.set(grid.id, cursor);
  else cursors.delete(grid.id);
  const cells = document.getElementById(`${grid.id}-cells`);
  cells?.querySelector("rect")?.remove();
  cells?.append(...flattened(cursorOf(grid)));
  document.getElementById(`${grid.id}-detail`)?.replaceChildren(detailOf(grid));
}

/**
 * Shows the selected columns on both maps, or the page of their only region.
 * @param {Grid} grid
 */
function zoom(grid) {
  const at = selectionOf(grid);
  const [first, last] = at ? [grid.columns[at.first], grid.columns[at.last]] : [];
  if (!first || !last) return;
  moveCursor(grid, null);
  const isOne = first === last && first.regions === 1;
  location.hash = isOne ? `#/region/${first.first_region}` : addressWith({ from: first.start_key, to: last.end_key });
}

/** @param {SVGElement} cells @param {string} id */
function listen(cells, id) {
  /** @type {<K extends keyof SVGElementEventMap>(name: K, handle: (event: SVGElementEventMap[K], grid: Grid) => void) => void} */
  const on = (name, handle) => cells.addEventListener(name, (event) => {
    const grid = grids.get(id);
    if (grid) handle(event, grid);
  });
  /** @type {(event: PointerEvent, grid: Grid) => { x: number, y: number }} */
  const placeOf = ({ clientX, clientY }, { columns, rows }) => {
    const { left, top, width, height } = cells.getBoundingClientRect();
    return { x: Math.floor(((clientX - left) / width) * columns.length), y: Math.floor(((clientY - top) / height) * rows.length) };
  };
  on("pointerdown", (event, grid) => {
    if (event.button !== 0) return;
    // A drag may end outside the grid.
    cells.setPointerCapture(event.pointerId);
    moveCursor(grid, { ...placeOf(event, grid), anchor: placeOf(event, grid).x });
  });
  on("pointermove", (event, grid) => {
    moveCursor(grid, { ...placeOf(event, grid), anchor: event.buttons ? (cursors.get(id)?.anchor ?? null) : null });
  });
  on("pointerup", (_, grid) => {
    if (typeof cursors.get(id)?.anchor === "number") zoom(grid);
  });
  on("pointerleave", (event, grid) => {
    if (!event.buttons) moveCursor(grid, null);
  });
  on("keydown", onKey);
}

/** @param {KeyboardEvent} event @param {Grid} grid */
function onKey(event, grid) {
  const [at, length] = [selectionOf(grid), grid.columns.length];
  /** @type {Record<string, [number, number]>} */
  const steps = {
    ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1],
    PageUp: [-10, 0], PageDown: [10, 0], Home: [-length, 0], End: [length, 0],
  };
  const step = steps[event.key];
  if (event.altKey || event.ctrlKey || event.metaKey) return;
  if (step) {
    const anchor = event.shiftKey ? (cursors.get(grid.id)?.anchor ?? at?.x ?? 0) : null;
    moveCursor(grid, at ? { x: at.x + step[0], y: at.y + step[1], anchor } : { x: 0, y: 0, anchor });
  } else if (event.key === "Enter") {
    zoom(grid);
  } else if (event.key === "Escape") {
    location.hash = addressWith({ from: "", to: "" });
  } else {
    return;
  }
  event.preventDefault();
}

/** @param {[colour: string, text: string][]} entries */
function legend(entries) {
  return html("small", "legend", entries.map(([colour, text]) => html("span", "", html("i", colour), text)));
}

/**
 * Returns the entries of a legend for the levels up to the highest value.
 * @param {string} name @param {number} top @param {(value: number) => string} format @returns {[string, string][]}
 */
function levels(name, top, format) {
  return top > 0 ? [1, 2, 3, 4, 5, 6].map((step) => [`${name}-${step}`, `≤ ${format(top * (step / 6) ** 2)}`]) : [];
}
