// The verdict, and the lists of stores, operations, pins, events, clients and slow requests.

/** An operation that has run for longer is likely stuck. */
const OPERATION_SLOW_SECONDS = 30;

/** @param {Status} status */
function drawAdvice(status) {
  const [sentence = "", ...advice] = status.summary.split("\n");
  const problems = status.problems.filter((problem) => !sentence.includes(problem.what));
  return [
    advice.map((line) => html("p", "", line)),
    problems.slice(0, 4).map((problem) => html("p", "", `${problem.what} → `, html("code", "", problem.next.join("; ")))),
    problems.length > 4 ? html("p", "", `${problems.length - 4} more → `, html("code", "", "sheaf check")) : [],
    drawTotals(status),
    note(`As of ${clock(status.as_of)}, from store ${status.answered_by}. ${status.gaps.join(" ")} `, html("code", "", status.command)),
  ];
}

/** @param {Status} status */
function drawTotals({ stores, regions }) {
  /** @type {(part: (store: Store) => number | null | undefined) => number} */
  const sum = (part) => stores.reduce((total, store) => total + (part(store) ?? 0), 0);
  const totals = [
    [`${sum((it) => Number(it.state !== "down"))} of ${stores.length}`, "stores up"],
    [count(regions.count), regions.count === 1 ? "region" : "regions"],
    [estimate(stores.some((it) => it.used_bytes === null) ? null : sum((it) => it.used_bytes)), "in all replicas"],
    [count(sum((it) => it.writes_per_second)), "writes/s"],
    [count(sum((it) => it.reads_per_second)), "reads/s"],
    [millis(highest(stores.map((it) => it.write_p99_seconds ?? 0))), "write p99"],
  ];
  return html("div", "totals", totals.map(([figure = "", name = ""]) => html("p", "", html("b", "", figure), " ", html("small", "", name))));
}

/** @param {Store} store */
function stateOf({ state, silent_seconds, is_unfit }) {
  if (silent_seconds) return `${state} for ${count(silent_seconds)} s`;
  return is_unfit && state !== "down" ? `${state}, unfit to lead` : state;
}

/** @param {Store} store */
function toneOf({ state, has_fault }) {
  if (state === "down") return "unavailable";
  return has_fault || state === "draining" ? "degraded" : "";
}

/** @param {Status} status */
function drawStores({ stores }) {
  const rows = stores.map((it) => row(toneOf(it), [
    linkTo("store", it.id), it.address, it.zone, stateOf(it), count(it.regions), count(it.leads), estimate(it.used_bytes),
    size(it.free_bytes), count(it.writes_per_second), count(it.reads_per_second), millis(it.write_p99_seconds), it.version,
  ]));
  const heads = ["store", "address", "zone", "state", "regions", "leads", "used", "free", "writes/s", "reads/s", "write p99", "version"];
  return table("", heads, rows, "No store is known.");
}

/** @param {Operation[]} operations @param {string} otherwise */
function drawOperations(operations, otherwise) {
  /** @type {(it: Operation) => string} */
  const tone = (it) => (it.state === "failed" || (it.state === "running" && it.age_seconds > OPERATION_SLOW_SECONDS) ? "degraded" : "");
  const rows = operations.map((it) => row(tone(it), [
    linkTo("op", it.id), it.what, it.state === "running" ? percent(it.done_percent) : it.state, clock(it.started), it.by,
    it.state === "done" ? (it.why ?? "") : it.reason,
  ]));
  return table("prose", ["operation", "what", "state", "started", "by", "reason"], rows, otherwise);
}

/** @param {Pin[]} pins */
function drawPins(pins) {
  const rows = pins.map((it) => row("", [
    linkTo("region", it.region), `"${it.start_key}"`, it.kind === "copies" ? "replicas" : it.kind, it.stores.join(", "),
    it.until ? dated(it.until) : "forever", it.by,
  ]));
  return table("prose", ["region", "from", "pin", "stores", "until", "by"], rows, "No region is pinned.");
}

/** @param {Views["events"]} answer */
function drawEvents({ events }) {
  const rows = events.map((event) => row(event.is_warning ? "degraded" : "", [clock(event.at), linked(event.text)]));
  return table("prose", ["time", "what"], rows, "Nothing has happened in this time.");
}

/** @param {Views["clients"]} answer */
function drawClients({ clients, head }) {
  const rows = clients.map((it) => row(it.refusals_per_second > 0 ? "degraded" : "", [
    it.name, count(it.requests_per_second), size(it.written_bytes_per_second), size(it.read_bytes_per_second),
    count(it.refusals_per_second), count(it.delays_per_second), millis(it.p99_seconds), percent(it.share_percent), it.quota ?? "–",
  ]));
  return table("", ["client", "requests/s", "written/s", "read/s", "refused/s", "delayed/s", "p99", "share", "quota on each store"], rows, head);
}

/** @param {Views["slow"]} answer */
function drawSlow({ requests, head }) {
  const rows = requests.map((it) => row(it.error ? "degraded" : "", [
    clock(it.ended), linkTo("store", it.store), it.client, it.method, linkTo("region", it.region), size(it.size_bytes), millis(it.seconds),
    ...STAGES.map((_, at) => millis(it.stage_seconds[at])), it.error ?? "",
  ]));
  return table("", ["ended", "store", "client", "method", "region", "size", "time", ...STAGES, "error"], rows, head);
}

/** @param {Views["feeds"]} answer */
function drawFeeds({ feeds }) {
  const rows = feeds.map((it) => row("", [
    it.name, keys({ start_key: it.from, end_key: it.to }), dated(it.created), it.backed_up_to ? dated(it.backed_up_to) : "–",
  ]));
  return table("prose", ["feed", "keys", "created", "backed up to"], rows, "There is no feed.");
}
