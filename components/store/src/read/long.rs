//! Reads that take longer than one slice: large scans and batch gets, checksums.
//!
//! They take turns, with a slice of a few milliseconds each, and each round of the worker has one slice for them. So
//! short reads wait for one slice at the most, and long reads make progress among any number of short ones.

use std::{collections::VecDeque, sync::Arc};

use engine::KvSnapshot;
use kv::read::{Budget, ReadScope, Reading};
use types::{Answer, Instant, Region, Token};

use crate::{
    Error, Reservation, Responder, Result,
    admission::waiting::drop_request,
    health::damage::Damage,
    limits::{LONG_READS_MAX, READ_SLICE_BYTES},
    load::Tally,
};

/// The long reads of one worker, in the order of their turns.
#[derive(Default)]
pub(super) struct LongReads {
    reads: VecDeque<LongRead>,
}

/// A read that has begun. Its proof was checked for its snapshot, and is not needed again.
pub(super) struct LongRead {
    pub(super) reading: Reading,
    pub(super) responder: Responder<Answer>,
    /// Memory for the part of the answer that it has, until the service reserves memory for the whole answer.
    pub(super) room: Reservation,
    pub(super) snapshot: Arc<dyn KvSnapshot>,
    /// The region in the snapshot.
    pub(super) region: Arc<Region>,
    /// Its state in the snapshot.
    pub(super) token: Option<Token>,
    /// The time at which it began.
    pub(super) time: kv::RegionTime,
    /// The end of its client's time limit.
    pub(super) awaited_until: Instant,
    /// The time at which the snapshot is released, finished or not.
    pub(super) ends_by: Instant,
}

impl LongReads {
    pub(super) fn is_empty(&self) -> bool {
        self.reads.is_empty()
    }

    /// Adds a read that has used up its slice.
    pub(super) fn push(&mut self, mut read: LongRead) {
        if self.reads.len() >= LONG_READS_MAX {
            return read.responder.reply(Err(Error::late("too many long reads are under way on this store")));
        }
        if !read.reserve() {
            return read.responder.reply(Err(Error::late("too many answers are in memory on this store")));
        }
        self.reads.push_back(read);
    }

    /// Works for one slice.
    pub(super) fn advance(&mut self, now: Instant, damage: &Damage, load: &mut Tally) {
        let mut budget = Budget::new(READ_SLICE_BYTES);
        while !budget.is_spent()
            && let Some(mut read) = self.reads.pop_front()
        {
            if read.responder.has_left() || read.awaited_until <= now {
                drop_request(read.responder);
                continue;
            }
            if read.ends_by <= now {
                let error = Error::late("the read took too long: ask for fewer keys or a smaller range");
                read.responder.reply(Err(error));
                continue;
            }
            match read.advance(&mut budget, damage) {
                Ok(Some(answer)) => {
                    drop(read.room);
                    load.count_read(read.region.id, &answer);
                    read.responder.reply_with(Ok(answer), read.token);
                }
                Ok(None) => self.push(read),
                Err(error) => read.responder.reply(Err(error)),
            }
        }
    }
}

impl LongRead {
    /// Reserves memory for the results of the last slice; `false` if there is none.
    fn reserve(&mut self) -> bool {
        let gathered_bytes = self.reading.gathered_bytes();
        let reserved_bytes = usize::try_from(self.room.bytes()).unwrap_or(usize::MAX);
        self.room.grow(gathered_bytes.saturating_sub(reserved_bytes))
    }

    fn advance(&mut self, budget: &mut Budget, damage: &Damage) -> Result<Option<Answer>> {
        let region = &self.region;
        let scope = ReadScope { region_id: region.id, range: &region.range, time: self.time };
        self.reading.advance(&scope, &*self.snapshot, budget).map_err(|error| damage.answer(error, region))
    }
}
