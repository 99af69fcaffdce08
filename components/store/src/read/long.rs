//! Reads that a read worker cannot answer at once: those that need the disk or meet many deleted keys, large scans and batch
//! gets, checksums.
//!
//! Disk readers take them, so that they wait side by side and delay no other read. Gets have readers of their own. The reads of
//! one reader take turns, with a slice of a few milliseconds each.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::AtomicU64},
};

use actor::{Now, Worker};
use kv::read::{Budget, ReadScope};
use types::{Answer, Instant};

use super::{Parts, dead_rows::report_dead_rows};
use crate::{
    admission::waiting::drop_request,
    damage::Damage,
    error::{Error, Result},
    limits::{LONG_READ_TIME_MAX, READ_SLICE_BYTES},
    load::Tally,
    mail::{Assigned, LongRead},
    shared::Shared,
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
            let unfinished = read.read_slice(now.monotonic, &mut budget, &self.parts, &mut self.load);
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
    fn read_slice(
        mut self,
        now: Instant,
        budget: &mut Budget,
        parts: &Parts,
        load: &mut Tally,
    ) -> Option<LongRead> {
        if self.responder.has_left() || self.awaited_until <= now {
            drop_request(self.responder);
        } else if self.ends_by <= now {
            self.responder
                .reply(Err(Error::late("the read took too long: ask for fewer keys or a smaller range")));
        } else {
            let advanced = self.advance(budget, &parts.damage);
            // After each slice, because the dead rows may be too many for the read to end.
            report_dead_rows(self.region.id, &self.reading, parts);
            match advanced {
                Ok(Some(answer)) => {
                    drop(self.room);
                    load.count_read(self.region.id, &self.reading, &answer);
                    self.responder.reply_with(Ok(answer), self.token);
                }
                Ok(None) => return self.reserve(),
                Err(error) => self.responder.reply(Err(error)),
            }
        }
        None
    }

    fn advance(&mut self, budget: &mut Budget, damage: &Damage) -> Result<Option<Answer>> {
        let region = &self.region;
        let scope = ReadScope { region_id: region.id, range: &region.range, time: self.time };
        self.reading.advance(&scope, &*self.snapshot, budget).map_err(|error| damage.answer(error, region))
    }
}
