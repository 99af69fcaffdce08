//! The witnesses of a store's durable writes (decision 0049). A directory that went back in time looks whole, but has forgotten
//! votes and acknowledgements. Only other stores can know.
//!
//! - Each synced batch of the log writer holds the next [`SyncMark`]. Its acknowledgements carry the mark, and so do heartbeats.
//! - Each store remembers the last mark of every other one, and returns it with its heartbeats.
//! - A store that lacks a returned mark ends, and its directory never opens again.
//! - A store that starts takes no Raft message or snapshot until its witnesses have spoken, are known to be down, or have had time to.
//! - If it votes without one of them, it says so until that one has spoken.
//! - It tells a witness no new mark before it has checked the old one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use engine::{LogBatch, LogEngine};
use parking_lot::Mutex;
use raft::MessageBody;
use types::{Incarnation, Instant, StoreId};

use crate::{
    error::OpenError,
    error_handler::ErrorHandler,
    limits::{MARKS_SAVE_INTERVAL, RUNS_KEPT, WITNESS_WAIT, WITNESS_WAIT_TO_VOTE},
    message::{StoreMessage, SyncMark},
};

/// The local rows with the last mark of each own run, by incarnation, and of each other store, by id.
const OWN_PREFIX: &[u8] = b"sync-mark:";
const OTHER_PREFIX: &[u8] = b"sync-mark-of:";

/// The local row with the id of the store that has shown this directory to be outdated.
const OUTDATED_ROW: &[u8] = b"outdated";

/// The local row with the last incarnation whose writes an operator does without.
const ACCEPTED_ROW: &[u8] = b"loss-accepted";

type Row = (Bytes, Option<Bytes>);

#[derive(Default)]
pub(crate) struct Witnesses(Mutex<SyncMarks>);

#[derive(Default)]
struct SyncMarks {
    /// The last durable mark of this run. Its count is zero before the first one.
    own: SyncMark,
    earlier: BTreeMap<Incarnation, SyncMark>,
    /// Marks up to this incarnation are not checked.
    forgotten: Incarnation,
    others: BTreeMap<StoreId, SyncMark>,
    unsaved: BTreeSet<StoreId>,
    save_at: Instant,
    /// The stores whose memory of this one has been checked.
    checked: BTreeSet<StoreId>,
    /// The stores that may remember an earlier run.
    witnesses: BTreeSet<StoreId>,
    /// Those that have not spoken, and are not known to be down.
    awaited: BTreeSet<StoreId>,
    /// True while the last word of the log is that witnesses are missing.
    has_warned: bool,
    started_at: Instant,
    is_outdated: bool,
}

/// The part that a store's peers take in their regions.
#[derive(Clone, Copy)]
pub(crate) enum Part {
    None,
    /// They follow leaders that others have elected.
    Follower,
    Full,
}

impl Part {
    pub(crate) fn allows(self, message: &StoreMessage) -> bool {
        match self {
            // A peer acknowledges a snapshot as it does entries.
            Part::None => !matches!(message, StoreMessage::Raft(_) | StoreMessage::Snapshot(_)),
            Part::Follower => !matches!(message, StoreMessage::Raft(envelope) if matches!(
                envelope.message.body,
                MessageBody::VoteRequest { .. } | MessageBody::VoteResponse { .. } | MessageBody::TimeoutNow
            )),
            Part::Full => true,
        }
    }
}

/// Lets a directory open although it may lack writes of its runs so far.
pub fn accept_lost_writes(log: &dyn LogEngine) -> engine::Result<()> {
    let has_marks =
        log.local_rows()?.iter().any(|(key, _)| key.starts_with(OWN_PREFIX) || key == OUTDATED_ROW);
    let Some(ident) = log.ident()?.filter(|_| has_marks) else { return Ok(()) };
    let local_rows =
        vec![(OUTDATED_ROW.into(), None), (ACCEPTED_ROW.into(), Some(encode(&[ident.incarnation.0])))];
    log.write(&LogBatch { local_rows, ..LogBatch::default() }, true)
}

impl Witnesses {
    /// Begins a run with the mark `own`, and the wait for these stores and for those whose marks it has.
    pub(crate) fn start(
        &self,
        log: &dyn LogEngine,
        now: Instant,
        own: SyncMark,
        awaited: BTreeSet<StoreId>,
    ) -> Result<(), OpenError> {
        let oldest = Incarnation(own.incarnation.0.saturating_sub(RUNS_KEPT));
        let mut marks =
            SyncMarks { own, forgotten: oldest, awaited, started_at: now, ..SyncMarks::default() };
        let mut local_rows = Vec::new();
        for (key, value) in log.local_rows()? {
            let mark = decode(&value).map(|[run, count, nonce]| SyncMark {
                incarnation: Incarnation(run),
                count,
                nonce,
            });
            match (mark, key.strip_prefix(OTHER_PREFIX).and_then(decode), decode(&value)) {
                (.., Some([id])) if key == OUTDATED_ROW => return Err(OpenError::Outdated(StoreId(id))),
                (.., Some([run])) if key == ACCEPTED_ROW => marks.forgotten = oldest.max(Incarnation(run)),
                (Some(mark), Some([id]), _) => _ = marks.others.insert(StoreId(id), mark),
                (Some(mark), ..) if key.starts_with(OWN_PREFIX) => {
                    marks.earlier.insert(mark.incarnation, mark);
                    local_rows.extend((mark.incarnation <= oldest).then_some((key, None)));
                }
                _ => {}
            }
        }
        if !local_rows.is_empty() {
            log.write(&LogBatch { local_rows, ..LogBatch::default() }, false)?;
        }
        marks.awaited.extend(marks.others.keys());
        marks.witnesses.clone_from(&marks.awaited);
        *self.0.lock() = marks;
        Ok(())
    }

    /// Returns the row for the log writer's next synced batch.
    pub(crate) fn next_row(&self) -> Row {
        let own = self.0.lock().own;
        row(OWN_PREFIX, own.incarnation.0, SyncMark { count: own.count + 1, ..own })
    }

    /// Notes that this batch is durable.
    pub(crate) fn on_synced(&self) {
        self.0.lock().own.count += 1;
    }

    /// Returns the own mark that another store may be told.
    pub(crate) fn own_mark(&self, to: StoreId) -> Option<SyncMark> {
        let marks = self.0.lock();
        Some(marks.own).filter(|own| own.count > 0 && marks.checked.contains(&to))
    }

    pub(crate) fn mark_of(&self, id: StoreId) -> Option<SyncMark> {
        self.0.lock().others.get(&id).copied()
    }

    /// Returns the rows of other stores' marks that are due. They need no sync: an older mark is still true.
    pub(crate) fn take_unsaved(&self, now: Instant) -> Vec<Row> {
        let mut marks = self.0.lock();
        if now < marks.save_at {
            return Vec::new();
        }
        marks.save_at = now + MARKS_SAVE_INTERVAL;
        std::mem::take(&mut marks.unsaved)
            .iter()
            .map(|id| row(OTHER_PREFIX, id.0, marks.others[id]))
            .collect()
    }

    /// Ends the wait for stores that are down, or no members any more.
    pub(crate) fn excuse(&self, is_gone: impl Fn(StoreId) -> bool) {
        self.0.lock().awaited.retain(|id| !is_gone(*id));
    }

    /// Returns the witnesses without which this store votes, and logs when that begins and ends.
    pub(crate) fn report_missing(&self, now: Instant, is_member: impl Fn(StoreId) -> bool) -> Vec<StoreId> {
        let mut marks = self.0.lock();
        // Stores that start together refuse each other's first connections, which is worth no warning.
        let is_due = now.since(marks.started_at) >= WITNESS_WAIT && matches!(marks.part(now), Part::Full);
        if !is_due || marks.is_outdated {
            return Vec::new();
        }
        let missing: Vec<_> =
            marks.witnesses.difference(&marks.checked).copied().filter(|id| is_member(*id)).collect();
        let had_warned = std::mem::replace(&mut marks.has_warned, !missing.is_empty());
        drop(marks);
        match (had_warned, missing.is_empty()) {
            (false, false) => tracing::warn!(
                witnesses = ?Vec::from_iter(missing.iter().map(|id| id.0)),
                "this store votes although some stores have not confirmed that its data directory is current: if it was \
                 restored from a snapshot or a copy, stop the store now"
            ),
            (true, true) => {
                tracing::info!(name: telemetry::EVENT, "this store's data directory needs no further confirmation");
            }
            (false, true) | (true, false) => {}
        }
        missing
    }

    /// Takes the marks in another store's messages. Returns the part that its peers may take in their regions.
    pub(crate) fn hear(
        &self,
        now: Instant,
        from: StoreId,
        messages: &[StoreMessage],
        log: &dyn LogEngine,
        error_handler: &ErrorHandler,
    ) -> Part {
        let mut marks = self.0.lock();
        if marks.is_outdated {
            return Part::None;
        }
        messages.iter().for_each(|message| marks.take(from, message));
        if !marks.is_outdated {
            return marks.part(now);
        }
        marks.checked.clear();
        drop(marks);
        // The witness may be gone at the next start.
        let local_rows = vec![(OUTDATED_ROW.into(), Some(encode(&[from.0])))];
        if let Err(error) = log.write(&LogBatch { local_rows, ..LogBatch::default() }, true) {
            tracing::error!(%error, "the directory cannot be marked as outdated");
        }
        error_handler.on_outdated(from);
        Part::None
    }
}

impl SyncMarks {
    fn part(&self, now: Instant) -> Part {
        match now.since(self.started_at) {
            waited if self.awaited.is_empty() || waited >= WITNESS_WAIT_TO_VOTE => Part::Full,
            waited if waited >= WITNESS_WAIT => Part::Follower,
            _ => Part::None,
        }
    }

    fn take(&mut self, from: StoreId, message: &StoreMessage) {
        let told = match message {
            StoreMessage::Raft(envelope) => envelope.sync_mark.as_deref().copied(),
            StoreMessage::Heartbeat(heartbeat) => {
                let is_first = self.checked.insert(from);
                self.awaited.remove(&from);
                // Later heartbeats return the marks of this run.
                let earlier =
                    heartbeat.heard_mark.filter(|it| is_first || it.incarnation < self.own.incarnation);
                self.is_outdated |= earlier.is_some_and(|mark| !self.has(mark));
                heartbeat.sync_mark
            }
            StoreMessage::Snapshot(_)
            | StoreMessage::Placement(_)
            | StoreMessage::Membership(_)
            | StoreMessage::Sleep(_)
            | StoreMessage::Probe(_)
            | StoreMessage::DeadRows(_)
            | StoreMessage::Barrier(_)
            | StoreMessage::Support(_) => None,
        };
        if let Some(mark) = told.filter(|mark| Some(mark) > self.others.get(&from)) {
            self.others.insert(from, mark);
            self.unsaved.insert(from);
        }
    }

    fn has(&self, mark: SyncMark) -> bool {
        let last = self.earlier.get(&mark.incarnation);
        mark.incarnation <= self.forgotten
            || last.is_some_and(|last| last.nonce == mark.nonce && last.count >= mark.count)
    }
}

fn row(prefix: &[u8], id: u64, mark: SyncMark) -> Row {
    ([prefix, &id.to_be_bytes()].concat().into(), Some(encode(&[mark.incarnation.0, mark.count, mark.nonce])))
}

fn encode(numbers: &[u64]) -> Bytes {
    numbers.iter().flat_map(|number| number.to_be_bytes()).collect()
}

fn decode<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    <[[u8; 8]; N]>::try_from(bytes.as_chunks().0).ok().map(|numbers| numbers.map(u64::from_be_bytes))
}
