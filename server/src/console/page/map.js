// The map: the copies of all regions, by keys and stores.

/** The states of a cell in words. @type {Record<string, string>} */
const STATES = {
  sound: "healthy",
  copying: "being copied",
  "few-copies": "under-replicated",
  faulty: "behind, corrupt or on an unfit store",
  unavailable: "region unavailable",
  down: "store down",
  unknown: "not known yet",
};

/** These states show in every colouring. */
const ALARMS = ["unavailable", "down", "unknown"];

/** The value by which each colouring goes, and its format. @type {Record<string, [(cell: Cell) => number, (value: number) => string]>} */
const MEASURES = {
  leader: [(cell) => cell.leads / cell.copies, (share) => `${count(100 * share)} % led`],
  size: [(cell) => cell.size_bytes, size],
  load: [(cell) => cell.requests_per_second, (rate) => `${count(rate)}/s`],
};

/** The height of the map if its stores are many, and the height of a row that has room for a label, in pixels. */
const MAP_HEIGHT = 420;
const LABEL_HEIGHT = 13;

/**
 * Returns a map that was made before these stores fell silent. Their copies are down, and any region beside them may have lost its
 * majority.
 * @param {RegionMap} map @param {number[]} silent @returns {RegionMap}
 */
function withSilent(map, silent) {
  const isHit = map.columns.map((_, x) => map.stores.some(({ id, cells }) => silent.includes(id) && (cells[x]?.state ?? "down") !== "down"));
  const stores = map.stores.map((store) => {
    /** @type {(cell: Cell) => string} */
    const stateOf = ({ state }) => (silent.includes(store.id) || state === "down" ? "down" : state === "unavailable" ? state : "unknown");
    return { ...store, cells: store.cells.map((cell, x) => (cell && isHit[x] ? { ...cell, state: stateOf(cell) } : cell)) };
  });
  return { ...map, stores };
}

/** @param {RegionMap} map */
function drawMap({ columns, stores, head }) {
  const measure = MEASURES[chosen("colour")];
  const top = measure ? highest(stores.flatMap(({ cells }) => cells.map((cell) => (cell ? measure[0](cell) : 0)))) : 0;
  const mostLed = columns.map((_, x) => highest(stores.map(({ cells }) => cells[x]?.leads ?? 0)));
  /** @type {(cell: Cell, x: number) => string} */
  const colourOf = (cell, x) => {
    if (measure && !ALARMS.includes(cell.state)) return `level-${level(measure[0](cell), top)}`;
    return cell.state === "sound" && cell.leads > 0 && cell.leads === mostLed[x] ? "is-leading" : `is-${cell.state}`;
  };
  const rowHeight = Math.max(4, Math.min(26, Math.floor(MAP_HEIGHT / stores.length)));
  const rows = stores.map(({ id, zone, cells }, y) => {
    const beginsZone = zone !== stores[y - 1]?.zone;
    return {
      label: [html("small", "", beginsZone && zone ? `zone ${zone}` : ""), rowHeight >= LABEL_HEIGHT ? linkTo("store", id) : []],
      isApart: beginsZone && y > 0,
      colours: cells.map((cell, x) => (cell ? colourOf(cell, x) : "")),
    };
  });
  /** @type {Grid["describe"]} */
  const describe = (x, y) => {
    const cell = stores[y]?.cells[x];
    if (!cell) return `store ${stores[y]?.id}: no replica`;
    const figures = `leads ${count(cell.leads)}, ${estimate(cell.size_bytes)}, ${count(cell.requests_per_second)} requests/s`;
    return `store ${stores[y]?.id}: ${STATES[cell.state]}; ${counted(cell.copies, "replica")}, ${figures}`;
  };
  const isZoomed = ["from", "to"].some((name) => address().query.has(name));
  /** @type {[string, string][]} */
  const states = (measure ? ALARMS : Object.keys(STATES)).map((state) => [`is-${state}`, STATES[state] ?? state]);
  return [
    html("p", "", head, isZoomed ? [" · ", link(addressWith({ from: "", to: "" }), "Show all keys")] : []),
    drawGrid({ id: "map", label: "Replicas by keys and stores", columns, rows, rowHeight, hasGaps: true, describe }),
    legend(measure ? [["level-0", `no ${chosen("colour")}`], ...levels("level", top, measure[1]), ...states] : [["is-leading", "leads"], ...states]),
  ];
}
