// The pages, each as a list of sections.

/**
 * A part of a page. It shows one view.
 * @template {keyof Views} V
 * @typedef {object} SectionOf
 * @property {string} id
 * @property {string} title
 * @property {V} view
 * @property {Record<string, string>} [query]
 * @property {(keyof typeof CHOICES)[]} [choices]
 * @property {boolean} [isHalf]
 * @property {(answer: Views[V]) => [source: Pick<Answer, "command" | "gaps">, content: Content]} show
 */

/** @typedef {{ [V in keyof Views]: SectionOf<V> }[keyof Views]} Section */

/** Returns the keys that the map and the heat map show. The verdict shares the answer of the map. */
function zoomQuery() {
  return { from: address().query.get("from") ?? "", to: address().query.get("to") ?? "" };
}

/**
 * Returns a section that shows a part of the status.
 * @param {string} id @param {string} title @param {string} command @param {(status: Status) => Content} content @returns {Section}
 */
function statusSection(id, title, command, content) {
  const isHalf = id !== "stores";
  return { id, title, isHalf, view: "cluster", query: zoomQuery(), show: ({ status }) => [{ command, gaps: [] }, content(status)] };
}

/** @param {Record<string, string>} filter @returns {Section} */
function chartsSection(filter) {
  const query = { since: chosen("since"), ...filter };
  return { id: "charts", title: "Charts", view: "history", query, choices: ["since"], show: (it) => [it, drawCharts(it)] };
}

/** @param {Record<string, string>} filter @returns {Section} */
function eventsSection(filter) {
  const query = { since: chosen("since") === "5min" ? "1h" : chosen("since"), ...filter };
  return { id: "events", title: "Events", isHalf: true, view: "events", query, show: (it) => [it, drawEvents(it)] };
}

/** @param {Record<string, string>} query @returns {Section} */
function operationsSection(query) {
  /** @type {SectionOf<"operations">["show"]} */
  const show = (it) => [it, drawOperations([...it.operations].reverse(), "No operation is known.")];
  return { id: "operations", title: "Operations", isHalf: Object.keys(query).length > 0, view: "operations", query, show };
}

/** The sections of each page, by the first word of its address. @type {Map<string, (id: string) => Section[]>} */
const PAGES = new Map(/** @type {[string, (id: string) => Section[]][]} */ ([
  ["", () => [
    { id: "map", title: "Regions", view: "cluster", query: zoomQuery(), choices: ["colour"], show: ({ map }) => [map, drawMap(map)] },
    {
      id: "heat", title: "Load by keys", view: "heat", query: { since: chosen("since"), by: chosen("by"), ...zoomQuery() },
      choices: ["by", "since"], show: (it) => [it, drawHeat(it)],
    },
    chartsSection({}),
    statusSection("stores", "Stores", "sheaf store list -o wide", drawStores),
    statusSection("operations", "Running operations", "sheaf op list", ({ operations }) =>
      drawOperations(operations ?? [], operations ? "No operation is running." : "Placement does not answer.")),
    eventsSection({}),
  ]],
  ["store", (store) => [
    { id: "store", title: `Store ${store}`, view: "store", query: { store }, show: (it) => [it, drawStore(it)] },
    chartsSection({ store }),
    operationsSection({ store }),
    eventsSection({ store }),
  ]],
  ["region", (region) => [
    { id: "region", title: `Region ${region}`, view: "region", query: { region }, show: (it) => [it, drawRegion(it)] },
    operationsSection({ region }),
    eventsSection({ region }),
  ]],
  ["key", () => {
    const key = address().query.get("key") ?? "";
    return [{ id: "region", title: `The region of "${key}"`, view: "find", query: { key }, show: (it) => [it, drawRegion(it)] }];
  }],
  ["op", (operation) => [
    { id: "operation", title: `Operation ${operation}`, view: "operation", query: { operation }, show: (it) => [it, drawOperation(it)] },
  ]],
  ["clients", () => [
    { id: "clients", title: "Clients", view: "clients", show: (it) => [it, drawClients(it)] },
    { id: "slow", title: "Slowest requests", view: "slow", query: { since: chosen("since") }, choices: ["since"], show: (it) => [it, drawSlow(it)] },
  ]],
  ["operations", () => [operationsSection({})]],
  ["pins", () => [{ id: "pins", title: "Pins", view: "pins", show: (it) => [it, [html("p", "", it.head), drawPins(it.pins)]] }]],
  ["maintenance", () => [
    statusSection("backups", "Backups", "sheaf status", drawBackups),
    statusSection("scrub", "Scrub", "sheaf status -o json", drawScrub),
    { id: "feeds", title: "Feeds", view: "feeds", show: (it) => [it, drawFeeds(it)] },
    { id: "upgrade", title: "Upgrade", view: "upgrade", show: (it) => [it, drawUpgrade(it)] },
  ]],
]));
