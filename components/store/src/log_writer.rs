//! Group commit across regions and workers: one write and one fsync for everything that is queued.
//!
//! An fsync takes about as long for one entry as for hundreds. So one actor writes all logs, and the batches that arrive
//! during one fsync share the next, while the raft workers go on. No vote, acknowledgement or completion leaves before its
//! batch is written, and synced if it asks for that. A failed write ends the store.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use actor::{Clock, Now, Worker};
use engine::{LogBatch, LogEngine};
use types::{Instant, RegionId, batch::append};

use crate::{
    error_handler::ErrorHandler,
    health::state::{own::OwnHealth, witness::Witnesses},
    mail::{LogTask, RaftMail},
    outbox::Outbox,
    ports::Transport,
    router::Router,
    shared::{Shared, parts},
    stages::Stages,
};

/// The bytes of entries that count as one item of work for a raft worker. A busy region has few Readies and long rounds, which
/// must not run on the store's only thread that writes the log.
const ITEM_BYTES: usize = 2 << 10;

parts! {
    clock: dyn Clock,
    error_handler: ErrorHandler,
    health: OwnHealth,
    log: dyn LogEngine,
    router: Router,
    stages: Stages,
    witnesses: Witnesses,
}

/// The actor that writes logs.
pub(crate) struct LogWriter {
    parts: Parts,
    transport: Arc<dyn Transport>,
}

impl LogWriter {
    pub(crate) fn new(shared: &Shared, transport: Arc<dyn Transport>) -> LogWriter {
        LogWriter { parts: Parts::of(shared), transport }
    }
}

impl Worker for LogWriter {
    type Mail = LogTask;

    fn round(&mut self, now: Now, mail: &mut Vec<LogTask>) {
        if mail.is_empty() {
            return;
        }
        let mut joined = join(mail);
        // 1. One write, one fsync.
        if !joined.batch.is_empty() {
            let witnesses = joined.is_synced.then_some(&self.parts.witnesses);
            joined.batch.local_rows.extend(witnesses.map(|it| it.next_row()));
            let result = self.parts.log.write(&joined.batch, joined.is_synced);
            if self.parts.error_handler.or_fatal("write the log", result).is_none() {
                return;
            }
            if let Some(witnesses) = witnesses {
                witnesses.on_synced();
                joined.messages.add_marks(|to| witnesses.own_mark(to));
            }
            let took = self.parts.clock.monotonic().since(now.monotonic);
            self.parts.stages.fsync.record(took, usize::from(joined.is_synced));
            if joined.is_synced {
                self.parts.health.syncs.lock().add(took, joined.batch.entry_bytes());
            }
            count(&joined, took);
        }
        // 2. The batch is durable: send the votes and acknowledgements that depend on it.
        joined.messages.send(&*self.transport);
        // 3. Tell the workers.
        let size_count = joined.batch.entry_bytes() / ITEM_BYTES;
        for (worker, persisted) in joined.persisted {
            let item_count = persisted.len().max(size_count);
            self.parts.router.raft[worker].send_or_run(item_count, RaftMail::Persisted(persisted));
        }
        // After the Readies, so that a peer that ends gets no result later.
        for (worker, recorded) in joined.recorded {
            self.parts.router.raft[worker].send(RaftMail::Recorded(recorded));
        }
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }
}

struct Joined {
    batch: LogBatch,
    is_synced: bool,
    persisted: BTreeMap<usize, Vec<(RegionId, u64)>>,
    recorded: BTreeMap<usize, Vec<u64>>,
    messages: Outbox,
}

fn join(tasks: &mut Vec<LogTask>) -> Joined {
    let mut joined = Joined {
        batch: LogBatch::default(),
        is_synced: false,
        persisted: BTreeMap::new(),
        recorded: BTreeMap::new(),
        messages: Outbox::default(),
    };
    for task in tasks.drain(..) {
        append(&mut joined.batch.writes, task.batch.writes);
        joined.batch.records.extend(task.batch.records);
        joined.batch.records_removed.extend(task.batch.records_removed);
        joined.batch.local_rows.extend(task.batch.local_rows);
        joined.batch.ident = task.batch.ident.or(joined.batch.ident);
        joined.is_synced |= task.is_synced;
        if !task.persisted.is_empty() {
            joined.persisted.entry(task.worker).or_default().extend(task.persisted);
        }
        if !task.recorded.is_empty() {
            joined.recorded.entry(task.worker).or_default().extend(task.recorded);
        }
        joined.messages.absorb(task.messages);
    }
    keep_newest_raft_states(&mut joined.batch);
    joined
}

/// Only the newest Raft state of each region is worth encoding.
fn keep_newest_raft_states(batch: &mut LogBatch) {
    let mut newest = std::collections::BTreeSet::new();
    for write in batch.writes.iter_mut().rev() {
        if write.raft_state.is_some() && !newest.insert(write.region_id) {
            write.raft_state = None;
        }
        if write.is_cleared {
            // A clearing also deletes the states that were written before it.
            newest.insert(write.region_id);
        }
    }
}

fn count(joined: &Joined, took: Duration) {
    use telemetry::names;
    metrics::counter!(names::LOG_BATCHES).increment(1);
    metrics::counter!(names::LOG_FSYNCS).increment(u64::from(joined.is_synced));
    if joined.is_synced {
        metrics::histogram!(names::LOG_FSYNC_SECONDS).record(took);
    }
    metrics::counter!(names::LOG_REGIONS).increment(joined.batch.writes.len() as u64);
    let entries: usize = joined.batch.writes.iter().map(|write| write.entries.len()).sum();
    metrics::counter!(names::LOG_ENTRIES).increment(entries as u64);
    metrics::counter!(names::LOG_ENTRY_BYTES).increment(joined.batch.entry_bytes() as u64);
    metrics::counter!(names::LIFECYCLE_RECORDS).increment(joined.batch.records.len() as u64);
}
