//! The size of each user key of a region, over all kinds of rows.
//!
//! Each kind lies in a range of its own, and the engine has no cursors. So each kind has a walk that reads a slice ahead,
//! and the slices are merged by user key.
//!
//! A scan may [leave large values out](engine::KvEngine::size_snapshot). The walk reads a random sample of them, and takes each
//! other one to be like the last of the sample. The sample thins out as it grows, so small regions are counted exactly.

use std::{collections::VecDeque, ops::Range};

use bytes::Bytes;
use engine::KvSnapshot;
use types::{Random, RegionId};

use super::{RegionRows, RowKind, RowSize, Walk};
use crate::{
    Error, RegionTime, Result,
    limits::{SAMPLE_GAP_MAX, SAMPLE_STEP_BYTES, SAMPLE_STEP_VALUES},
    read::Budget,
};

/// A position in a region's user keys. It holds the keys of at most one slice for each kind.
#[derive(Debug)]
pub struct SizeWalk {
    sources: Vec<Source>,
    /// The last user key that was merged.
    key: Vec<u8>,
    /// The size of its rows so far; `None` if no key waits for its visit.
    key_bytes: Option<u64>,
}

/// The rows of one kind that counts.
#[derive(Debug)]
struct Source {
    kind: &'static RowKind,
    size_bytes: RowSize,
    walk: Walk,
    region_id: RegionId,
    time: RegionTime,
    sample: Sample,
    /// The user keys of the last slice, end to end, so that a row needs no allocation.
    keys: Vec<u8>,
    /// The rows that are read and not merged: the place of the user key in `keys`, and the size.
    rows: VecDeque<(Range<usize>, u64)>,
}

/// The values that were read by themselves.
#[derive(Debug)]
struct Sample {
    random: Random,
    read_bytes: u64,
    /// The bytes after which the sample gets thinner.
    step_bytes: u64,
    /// `None` if its row has gone meanwhile.
    last: Option<Bytes>,
}

impl Sample {
    /// Returns the value of a key, or one that stands in for it.
    fn value_of(&mut self, key: &[u8], snapshot: &dyn KvSnapshot) -> Result<Option<&[u8]>> {
        let gap = (1 + self.read_bytes / self.step_bytes).min(SAMPLE_GAP_MAX);
        if self.last.is_none() || self.random.below(gap) == 0 {
            self.last = snapshot.get(key)?;
            let size_bytes = (key.len() + self.last.as_ref().map_or(0, Bytes::len)) as u64;
            self.read_bytes += size_bytes;
            self.step_bytes = self.step_bytes.max(SAMPLE_STEP_VALUES * size_bytes);
        }
        Ok(self.last.as_deref())
    }
}

impl SizeWalk {
    pub(super) fn new(rows: RegionRows, time: RegionTime) -> SizeWalk {
        let RegionRows { region_id, parts } = rows;
        let sources = parts.into_iter().filter_map(|part| {
            let (kind, size_bytes) = (part.kind, part.kind.size_bytes?);
            let walk = Walk::new(region_id, vec![part], None);
            let sample = Sample {
                random: Random::new(time.clock.0),
                read_bytes: 0,
                step_bytes: SAMPLE_STEP_BYTES,
                last: None,
            };
            Some(Source {
                kind,
                size_bytes,
                walk,
                region_id,
                time,
                sample,
                keys: Vec::new(),
                rows: VecDeque::new(),
            })
        });
        SizeWalk { sources: sources.collect(), key: Vec::new(), key_bytes: None }
    }

    #[must_use]
    pub fn is_done(&self) -> bool {
        self.key_bytes.is_none()
            && self.sources.iter().all(|source| source.rows.is_empty() && source.walk.is_done())
    }

    /// Visits the next user keys until the budget is spent: ascending, each once, with the size of all its live rows.
    pub fn advance(
        &mut self,
        snapshot: &dyn KvSnapshot,
        budget: &mut Budget,
        mut visit: impl FnMut(&[u8], u64),
    ) -> Result<()> {
        loop {
            // The next row of any kind may have the smallest key.
            while let Some(source) = self.sources.iter_mut().find(|source| source.needs_slice()) {
                if budget.is_spent() {
                    return Ok(());
                }
                source.read_slice(snapshot, budget)?;
            }
            let sources = self.sources.iter_mut().filter(|source| !source.rows.is_empty());
            let next = sources.min_by(|left, right| left.first_key().cmp(&right.first_key()));
            let next = next.and_then(Source::take_first);
            if next.is_none_or(|(key, _)| key != self.key)
                && let Some(key_bytes) = self.key_bytes.take()
            {
                visit(&self.key, key_bytes);
            }
            let Some((key, size_bytes)) = next else { return Ok(()) };
            debug_assert!(self.key.as_slice() <= key, "the user keys of a kind do not descend");
            key.clone_into(&mut self.key);
            *self.key_bytes.get_or_insert(0) += size_bytes;
        }
    }
}

impl Source {
    fn needs_slice(&self) -> bool {
        self.rows.is_empty() && !self.walk.is_done()
    }

    fn read_slice(&mut self, snapshot: &dyn KvSnapshot, budget: &mut Budget) -> Result<()> {
        self.keys.clear();
        let mut take = |key: &[u8], value: &[u8]| {
            let value = if value.is_empty() { self.sample.value_of(key, snapshot)? } else { Some(value) };
            let (user_key, start) = ((self.kind.user_key)(key), self.keys.len());
            let corrupt = |malformed| Error::corruption(self.region_id, user_key, malformed);
            if let Some(value) = value
                && (self.kind.is_live)(key, value, self.time).map_err(corrupt)?
            {
                self.keys.extend_from_slice(user_key);
                self.rows.push_back((start..self.keys.len(), (self.size_bytes)(key, value)));
            }
            Ok(())
        };
        let mut taken: Result<()> = Ok(());
        self.walk.advance(snapshot, budget, |key, value| {
            if taken.is_ok() {
                taken = take(key, value);
            }
        })?;
        taken
    }

    fn first_key(&self) -> Option<&[u8]> {
        self.rows.front().map(|(place, _)| &self.keys[place.clone()])
    }

    fn take_first(&mut self) -> Option<(&[u8], u64)> {
        let (place, size_bytes) = self.rows.pop_front()?;
        Some((&self.keys[place], size_bytes))
    }
}
