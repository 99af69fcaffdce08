// One store, one region, one operation, and the state of backups, scrub and upgrade.

const STAGES = ["queue", "log", "replication", "apply"];
const PLACEMENT_REGION = 1;

/** @param {Views["store"]} it */
function drawStore(it) {
  return facts([
    ["state", stateOf(it), toneOf(it)],
    ["cannot be drained", it.obstacle, "degraded"],
    ["address", it.address],
    ["labels", it.labels.join(", ")],
    ["regions", `${count(it.regions)}, of which it leads ${count(it.leads)}; ${estimate(it.used_bytes)}`],
    ["disk", `${size(it.free_bytes)} of ${size(it.capacity_bytes)} free`],
    ["per second", `${count(it.writes_per_second)} writes, ${count(it.reads_per_second)} reads`],
    ["mean write", STAGES.map((stage, at) => `${stage} ${millis(it.stage_seconds?.[at])}`).join(", ")],
    ["CPU wait", percent(it.cpu_wait_percent)],
    ["cache hits", percent(it.cache_hit_percent)],
    ["clock offset", it.clock_offset_seconds === undefined ? null : `${it.clock_offset_seconds} s`],
    ["binary", `${it.version} ${it.commit ?? ""}`],
    ["started", dated(it.started)],
    ["unlike most stores", it.differing_settings.join(", "), "degraded"],
  ]);
}

/** @param {Region} it */
function drawRegion(it) {
  const copies = it.copies.map((copy) => {
    const troubles = [copy.is_behind ? ", behind" : "", copy.is_damaged ? ", corrupt" : ""].join("");
    const tone = troubles ? "degraded" : "";
    return row(copy.is_live ? tone : "unavailable", [
      linkTo("store", copy.store), copy.store === it.leader ? "leader" : copy.role, copy.state + troubles, count(copy.lag_entries),
    ]);
  });
  return [
    facts([
      ["region", linkTo("region", it.id, String(it.id))],
      ["problem", it.explanation, "unavailable"],
      ["keys", it.id === PLACEMENT_REGION ? "none: it holds placement's metadata" : keys(it)],
      ["per second", `${count(it.writes_per_second)} writes, ${count(it.reads_per_second)} reads`],
      ["size", `${estimate(it.size_bytes)}, ~${counted(it.key_count, "key")}`],
      ["healthy replicas", `${it.copies_counted} of ${it.copies_wanted}`],
      ["last verified", it.verified ? dated(it.verified) : "never"],
    ]),
    table("", ["replica on", "role", "state", "entries behind"], copies, "It has no replica."),
    it.pins.length ? drawPins(it.pins) : [],
  ];
}

/** @param {Views["operation"]} it */
function drawOperation(it) {
  if (!("what" in it)) return html("p", "", it.head);
  return facts([
    ["what", it.what],
    ["state", it.state === "running" ? `running, ${percent(it.done_percent)} done` : it.state],
    [it.state === "running" ? "waits for" : "ended", it.state === "done" ? null : it.reason],
    ["why", it.why],
    ["started by", `${it.by}, ${count(it.age_seconds)} s ago`],
    ["subject", it.region === null ? it.store && linkTo("store", it.store) : linkTo("region", it.region)],
  ]);
}

/** @param {Status} status @param {string} code */
function problemOf({ problems }, code) {
  const problem = problems.find((it) => it.code === code);
  return problem ? [`${problem.what} → `, html("code", "", problem.next.join("; "))] : null;
}

/** @param {Status} status */
function drawBackups(status) {
  const { last_backup, restore, backed_up_to, as_of } = status;
  const lag = backed_up_to && `${count(Math.max(0, Math.round((Date.parse(as_of) - Date.parse(backed_up_to)) / 1e3)))} s behind`;
  return facts([
    ["overdue", problemOf(status, "backup-overdue"), "degraded"],
    ["last backup", last_backup ? `${last_backup.id}, taken at ${dated(last_backup.taken_at)}` : "No backup is known."],
    ["continuous backup", backed_up_to ? `It can restore times up to ${dated(backed_up_to)}, and is ${lag}.` : "None has reported."],
    ["earliest time", backed_up_to && ["Only the repository knows it: ", html("code", "", "sheaf backup list REPOSITORY")]],
    ["lagging", problemOf(status, "backup-lag"), "degraded"],
    ["standby", status.standby && `It has the changes up to ${dated(status.standby.at)}.`],
    ["open restore", status.standby ? null : restore && `backup ${restore.backup}, ${keys({ start_key: restore.from, end_key: restore.to })}`, "degraded"],
  ]);
}

/** @param {Status} status */
function drawScrub(status) {
  return facts([
    ["overdue", problemOf(status, "scrub-overdue"), "degraded"],
    ["verified within scrub_every", `${count(status.regions.verified)} of ${counted(status.regions.count, "region")}`],
    ["with a corrupt replica", counted(status.regions.damaged, "region"), status.regions.damaged ? "unavailable" : ""],
  ]);
}

/** @param {Upgrade} upgrade */
function drawUpgrade({ head, next, stores }) {
  const rows = stores.map((it) => row(it.is_silent ? "unavailable" : "", [
    linkTo("store", it.id), it.is_silent ? "unresponsive" : "up", it.version, it.commit ?? "–", it.cluster_version_max, count(it.regions_behind),
  ]));
  const heads = ["store", "state", "binary", "commit", "supports up to", "regions behind"];
  return [html("p", "", head, " ", next ?? ""), table("", heads, rows, "No store is known.")];
}
