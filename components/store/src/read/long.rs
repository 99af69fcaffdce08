//! Reads that a read worker cannot answer at once: those that need the disk or meet many deleted keys, large scans and batch
//! gets, checksums.
//!
//! Disk readers take them, so that they wait side by side and delay no other read. Gets have readers of their own. The reads of
//! one reader take turns, with a slice of a few milliseconds each.
//!
//! A read whose answer grows too large, or that does not end in time, has its region [split](crate::size::Waypoints).

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::AtomicU64},
};

use actor::{Now, Worker};
use kv::{
    limits::ANSWER_BYTES_MAX,
    read::{Budget, ReadScope},
};
use types::Instant;

use super::{Parts, dead_rows::report_dead_rows};
use crate::{
    admission::waiting::drop_request,
    error::Error,
    limits::{ANSWER_SIXTEENTHS, LONG_READ_TIME_MAX, READ_SLICE_BYTES},
    load::Tally,
    mail::{Assigned, LongRead, OperationMail},
    shared::Shared,
    size::Waypoints,
};

/// The actor that may wait for the disk.
pub(crate) struct DiskReader {
    parts: Parts,
    /// Counts each read of the engine as progress. On a slow disk one round takes many seconds.
    step_count: Arc<AtomicU64>,
    /// In the order of their turns.
    reads: VecDeque<Assigned>,
    load: Tally,
}

impl Worker for DiskReader {
    type Mail = Assigned;

    /// Works for one slice.
    fn round(&mut self, now: Now, mail: &mut Vec<Assigned>) {
        if let Some(Assigned { read, .. }) = mail.first() {
            let passed_on = read.ends_by - LONG_READ_TIME_MAX;
            self.parts.background.note_wait(now.monotonic, now.monotonic.since(passed_on));
        }
        self.reads.extend(mail.drain(..));
        let mut budget = Budget::counted(READ_SLICE_BYTES, Arc::clone(&self.step_count));
        while !budget.is_spent()
            && let Some(Assigned { read, _load }) = self.reads.pop_front()
        {
            let unfinished = read.read_slice(&mut budget, &self.parts, &mut self.load);
            self.reads.extend(unfinished.map(|read| Assigned { read, _load }));
        }
        self.load.hand_in(&self.parts.loads);
    }

    fn deadline(&self) -> Option<Instant> {
        (!self.reads.is_empty()).then_some(Instant::ZERO)
    }
}

impl DiskReader {
    pub(crate) fn new(shared: &Shared, at: usize) -> DiskReader {
        let step_count = shared.router.disk_readers.mailboxes[at].step_counter();
        DiskReader { parts: Parts::of(shared), step_count, reads: VecDeque::new(), load: Tally::default() }
    }
}

impl LongRead {
    /// Reserves memory for the results of the last slice. Refuses the read if there is none.
    pub(super) fn reserve(mut self) -> Option<LongRead> {
        let reserved_bytes = usize::try_from(self.room.bytes()).unwrap_or(usize::MAX);
        if self.room.grow(self.reading.gathered_bytes().saturating_sub(reserved_bytes)) {
            return Some(self);
        }
        self.responder.reply(Err(Error::late("too many answers are in memory on this store")));
        None
    }

    /// Works until the budget is spent. Returns the read unless it is answered.
    fn read_slice(mut self, budget: &mut Budget, parts: &Parts, load: &mut Tally) -> Option<LongRead> {
        let now = parts.clock.monotonic();
        if self.responder.has_left() || self.awaited_until <= now {
            self.want_split(parts);
            drop_request(self.responder);
            return None;
        }
        if self.ends_by <= now {
            let late = Error::late("the read took too long: ask for fewer keys or a smaller range");
            let error = self.want_split(parts).unwrap_or(late);
            self.responder.reply(Err(error));
            return None;
        }
        let bytes_max = answer_bytes_max(parts);
        let scope = ReadScope { region_id: self.region.id, range: &self.region.range, time: self.time };
        let advanced = match self.reading.advance(&scope, &*self.snapshot, budget) {
            Ok(None) if self.reading.gathered_bytes() > bytes_max => {
                Err(kv::Error::AnswerTooLarge { bytes_max })
            }
            advanced => advanced,
        };
        // After each slice, because the dead rows may be too many for the read to end.
        report_dead_rows(self.region.id, &self.reading, parts);
        match advanced {
            Ok(Some(answer)) => {
                drop(self.room);
                load.count_read(self.region.id, &self.reading, &answer);
                self.responder.reply_with(Ok(answer), self.token);
            }
            Ok(None) => {
                if let Some(waypoints) = &mut self.waypoints {
                    waypoints.on_slice(&self.reading, parts.clock.monotonic().since(now), bytes_max);
                }
                return self.reserve();
            }
            Err(error) => {
                let is_too_large = matches!(error, kv::Error::AnswerTooLarge { .. });
                let retry = if is_too_large { self.want_split(parts) } else { None };
                self.responder
                    .reply(Err(retry.unwrap_or_else(|| parts.error_handler.answer(error, &self.region))));
            }
        }
        None
    }

    /// Asks for a split at the waypoints, if there are any and the store splits regions. Returns the error with which
    /// the client tries again.
    fn want_split(&mut self, parts: &Parts) -> Option<Error> {
        let keys = self.waypoints.take().map(Waypoints::into_keys)?;
        if keys.is_empty() || parts.split_limit.get().size_bytes == 0 {
            return None;
        }
        let region_id = self.region.id;
        if !parts.views.find(region_id).is_some_and(|view| view.is_leader()) {
            return Some(Error::DataNotReady(region_id));
        }
        parts.router.send_operation(region_id, OperationMail::oversized(self.region.epoch.version, keys));
        Some(Error::late("the region is too large for this read, and is being split"))
    }
}

/// Returns the size of the largest answer for which this store has memory.
fn answer_bytes_max(parts: &Parts) -> usize {
    let bytes = parts.ledger.limit_bytes() / 16 * ANSWER_SIXTEENTHS;
    usize::try_from(bytes).map_or(ANSWER_BYTES_MAX, |bytes| bytes.min(ANSWER_BYTES_MAX))
}
