//! The audit trail: one line of JSON for each change of the cluster, each deletion of a range of keys, and each refusal.
//! No line holds a value, and the only keys are the bounds of a deleted range.
//!
//! Files rotate, so a caller that makes many lines could push those of others out. Therefore nothing that a client or a stranger
//! can cause shares a file with operators' changes. And their lines beyond a daily [quota](super::quota) go to a file of their own.
//!
//! # Caveats
//! A line is written after its call. A store whose disk fails counts the lost lines, and goes on.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use proto::admin::Event;
use serde_json::{Value, json};
use telemetry::names;
use tonic::Request;
use types::AccessRole;

use super::{Caller, Rule, quota::Quotas};
use crate::{clock::wall_now, spool::Spool};

/// The size at which a file is rotated: about 15,000 lines.
const FILE_BYTES_MAX: u64 = 4 << 20;
/// The number of files of a trail, the present one included.
const FILE_COUNT: usize = 4;
/// The most lines that share one fsync. No request waits for it.
const BATCH_LINES_MAX: usize = 8_192;
/// The most lines of each trail in one answer.
const ANSWER_LINES_MAX: usize = 2_000;
/// The most bytes of a field, some of which callers choose.
const FIELD_BYTES_MAX: usize = 400;
/// The most bytes that a line shows of a bound of a range.
const BOUND_BYTES_MAX: usize = 128;
/// The pause between two fsyncs of the lines beyond the quotas, which leaves the disk to the Raft log.
const EXCESS_PAUSE: Duration = Duration::from_millis(100);
/// The interval at which the store's ordinary log repeats a kind of refusal.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct Audit {
    changes: Trail,
    /// The changes that the role `client` may make, whichever role has made them.
    clients: Trail,
    refusals: Trail,
    /// The lines of `clients` and `refusals` beyond their caller's quota.
    excess: Trail,
    quotas: Mutex<Quotas>,
    warned_at: Mutex<BTreeMap<&'static str, Instant>>,
}

/// A file that rotates, with the thread that writes it. The first line starts the thread.
struct Trail {
    path: PathBuf,
    /// The pause after each batch.
    pause: Duration,
    lines: OnceLock<Option<Arc<Spool>>>,
}

/// The sender of a call, as a line shows it.
pub(super) struct Origin<'a> {
    pub(super) name: &'a str,
    pub(super) role: &'static str,
    pub(super) address: String,
}

/// A call that changes the cluster. Dropping it writes its line, so a cancelled call has one too.
pub(crate) struct Change {
    caller: Arc<Caller>,
    method: String,
    target: OnceLock<String>,
    result: OnceLock<String>,
}

/// The target of a change that is not recorded. It comes every few seconds, and would push all others out of the trail.
pub(super) const STANDBY_ADVANCES: &str = "the standby advances";

/// Names the target of a change for the audit trail. Returns the message and its sender.
pub(crate) fn audited<T>(request: Request<T>, target: impl FnOnce(&T) -> String) -> (T, Arc<Caller>) {
    let change = Change::of(&request);
    change.target.get_or_init(|| target(request.get_ref()));
    let caller = Arc::clone(&change.caller);
    (request.into_inner(), caller)
}

/// Describes a range of keys for the audit trail.
pub(crate) fn range_target(start_key: &[u8], end_key: &[u8]) -> String {
    let [start, end] = [start_key, end_key].map(|key| key[..key.len().min(BOUND_BYTES_MAX)].escape_ascii());
    format!("keys from \"{start}\" to \"{end}\"")
}

impl Change {
    pub(crate) fn of<T>(request: &Request<T>) -> Arc<Change> {
        Arc::clone(request.extensions().get().expect("the rule of the method is `Change`"))
    }

    pub(crate) fn begin(caller: Arc<Caller>, method: &str) -> Arc<Change> {
        Arc::new(Change {
            caller,
            method: method.to_owned(),
            target: OnceLock::new(),
            result: OnceLock::new(),
        })
    }

    /// Takes the code of the answer, and not its message, which may quote a key.
    pub(crate) fn end(&self, code: tonic::Code) {
        self.result.get_or_init(|| {
            if code == tonic::Code::Ok { "accepted".to_owned() } else { format!("failed: {code:?}") }
        });
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        let result = self.result.get().map_or("unknown: the caller left", String::as_str);
        let target = self.target.get().map_or("", String::as_str);
        let (audit, origin) = (&self.caller.access.audit, self.caller.origin());
        if matches!(Rule::of(&self.method), Some(Rule::Change(roles)) if roles.contains(&AccessRole::Client))
        {
            audit.record_client_change(&origin, &self.method, target, result);
        } else {
            audit.record_change(&origin, &self.method, target, result);
        }
    }
}

impl Audit {
    pub(super) fn new(folder: &Path) -> Audit {
        let trail = |name| Trail { path: folder.join(name), pause: Duration::ZERO, lines: OnceLock::new() };
        Audit {
            changes: trail("changes.jsonl"),
            clients: trail("clients.jsonl"),
            refusals: trail("refusals.jsonl"),
            excess: Trail { pause: EXCESS_PAUSE, ..trail("excess.jsonl") },
            quotas: Mutex::new(Quotas::new(Instant::now())),
            warned_at: Mutex::default(),
        }
    }

    pub(super) fn record_change(&self, origin: &Origin<'_>, method: &str, target: &str, result: &str) {
        if target != STANDBY_ADVANCES || !(result == "accepted" || result.starts_with("begun")) {
            self.changes.record(origin, method, target, result);
        }
    }

    /// Records a change that needs no more than the role `client`.
    pub(super) fn record_client_change(&self, origin: &Origin<'_>, method: &str, target: &str, result: &str) {
        self.or_excess(&self.clients, origin).record(origin, method, target, result);
    }

    /// Counts and records a refusal.
    pub(super) fn record_refusal(
        &self,
        origin: &Origin<'_>,
        method: &str,
        target: &str,
        kind: &'static str,
        text: &str,
    ) {
        metrics::counter!(names::ACCESS_REFUSED, "reason" => kind).increment(1);
        self.or_excess(&self.refusals, origin).record(origin, method, target, &format!("refused: {text}"));
        let mut warned_at = self.warned_at.lock();
        if warned_at.get(kind).is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            warned_at.insert(kind, Instant::now());
            tracing::warn!(address = %origin.address, "a caller is refused: {text}");
        }
    }

    /// Counts a line, and returns the trail for it.
    fn or_excess<'a>(&'a self, usual: &'a Trail, origin: &Origin<'_>) -> &'a Trail {
        if self.quotas.lock().take(origin.name, &origin.address, Instant::now()) {
            usual
        } else {
            &self.excess
        }
    }

    /// Reads the newest lines from the disk.
    pub(crate) fn read(&self) -> Vec<Event> {
        [&self.changes, &self.clients, &self.refusals, &self.excess]
            .into_iter()
            .flat_map(|trail| read(&trail.path))
            .collect()
    }
}

impl Trail {
    fn record(&self, origin: &Origin<'_>, method: &str, target: &str, result: &str) {
        let [name, method, target, result] = [origin.name, method, target, result]
            .map(|text| &text[..text.floor_char_boundary(FIELD_BYTES_MAX)]);
        let line = json!({
            "at_millis": wall_now().0, "name": name, "role": origin.role, "address": origin.address,
            "method": method, "target": target, "result": result,
        });
        let lines = self.lines.get_or_init(|| {
            let (path, pause) = (self.path.clone(), self.pause);
            // Without the thread every line counts as lost.
            Spool::start("audit", BATCH_LINES_MAX, move |batch| {
                write(&path, batch);
                std::thread::sleep(pause);
            })
            .ok()
        });
        if !lines.as_ref().is_some_and(|lines| lines.push(format!("{line}\n").into_bytes())) {
            metrics::counter!(names::AUDIT_LOST).increment(1);
        }
    }
}

fn write(path: &Path, batch: &[Vec<u8>]) {
    if let Err(error) = append(path, &batch.concat()) {
        metrics::counter!(names::AUDIT_LOST).increment(batch.len() as u64);
        tracing::error!(name: telemetry::THROTTLED, error = %error, path = %path.display(), "lines of the audit trail are lost");
        std::thread::sleep(Duration::from_secs(1));
    }
}

fn append(path: &Path, text: &[u8]) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    if fs::metadata(path).is_ok_and(|file| file.len() >= FILE_BYTES_MAX) {
        for age in (1..FILE_COUNT).rev().filter(|age| aged(path, age - 1).exists()) {
            fs::rename(aged(path, age - 1), aged(path, age))?;
        }
    }
    let mut file = File::options().create(true).read(true).append(true).mode(0o600).open(path)?;
    let mut last = [b'\n'];
    file.read_at(&mut last, file.metadata()?.len().saturating_sub(1))?;
    // A crash may have cut the last line short.
    if last != [b'\n'] {
        file.write_all(b"\n")?;
    }
    file.write_all(text)?;
    file.sync_data()
}

fn read(path: &Path) -> Vec<Event> {
    let mut events = Vec::new();
    for text in (0..2).flat_map(|age| fs::read(aged(path, age))) {
        events.extend(
            text.rsplit(|byte| *byte == b'\n').filter_map(event_of).take(ANSWER_LINES_MAX - events.len()),
        );
    }
    events.reverse();
    events
}

fn event_of(line: &[u8]) -> Option<Event> {
    let line: BTreeMap<String, Value> = serde_json::from_slice(line).ok()?;
    let at_millis = line.get("at_millis")?.as_u64()?;
    let fields = line.into_iter().filter_map(|(name, value)| Some((name, value.as_str()?.to_owned())));
    Some(Event { at_millis, fields: fields.collect(), ..Event::default() })
}

/// Returns the name of a file after `age` rotations.
fn aged(path: &Path, age: usize) -> PathBuf {
    if age == 0 { path.to_owned() } else { path.with_added_extension(age.to_string()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trail_keeps_its_newest_lines_in_a_few_files_and_survives_a_torn_one() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("changes.jsonl");
        let torn = "x".repeat(usize::try_from(FILE_BYTES_MAX / 2).expect("small"));
        for at in 0..12 {
            append(&path, format!("{}\n{torn}", json!({ "at_millis": at })).as_bytes()).expect("written");
        }
        assert_eq!(fs::read_dir(&folder).expect("listed").count(), FILE_COUNT);
        assert_eq!(read(&path).iter().map(|event| event.at_millis).collect::<Vec<_>>(), [8, 9, 10, 11]);
    }
}
