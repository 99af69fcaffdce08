//! The size of a region, as its applier estimates it, and the counts that make the estimate exact.

use std::collections::BTreeSet;

use types::{Index, Instant, LogPosition, Region, RegionId, RegionSize};

use super::{ApplyWorker, Parts, applier::Applier};
use crate::{
    limits::COUNT_RETRY_INTERVAL,
    mail::{Measured, OperationMail, SizeMail},
    size::{
        SizeEstimate, SplitKey,
        policy::{self, Counting},
    },
};

/// An applier's knowledge of the last count of its region.
#[derive(Debug, Default)]
pub(crate) struct Sizing {
    counting: Counting,
    /// The applier ignores counts of an earlier position: a snapshot, a division or another count came after them.
    since: Index,
    /// Keys at which the region could be divided when it was counted last, and its size then.
    split_keys: Vec<SplitKey>,
    total: RegionSize,
}

/// Regions whose next count has to wait. The write that emptied a region may be its last, so only a timer brings that count;
/// without it placement would never find the region small enough to merge.
#[derive(Default)]
pub(crate) struct PostponedCounts {
    regions: BTreeSet<RegionId>,
    retry_at: Instant,
}

impl PostponedCounts {
    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.regions.is_empty()).then_some(self.retry_at)
    }

    /// Begins a count of the region if one is due, and remembers the region if one will be.
    pub(super) fn count_or_postpone(&mut self, now: Instant, applier: &mut Applier, parts: &Parts) {
        let region_id = applier.region.id;
        if applier.begin_counting(now, parts.split_limit.get()) {
            parts.router.sizer.send(SizeMail::Measure(region_id));
        } else if applier.state.size.is_vague()
            && region_id != RegionId::PLACEMENT
            && applier.view.is_leader()
        {
            self.regions.insert(region_id);
        }
    }
}

impl Sizing {
    fn since(position: LogPosition) -> Sizing {
        Sizing { since: position.index, ..Sizing::default() }
    }

    /// Returns the sizes of the parts of a divided region. They are exact, but for the writes since the last count, if
    /// the region is divided at keys of that count. Else the parts get equal shares.
    fn sizes_of_parts(&self, size: &SizeEstimate, regions: &[Region]) -> Vec<SizeEstimate> {
        let mut before = Vec::new();
        for region in regions.iter().skip(1) {
            match self.split_keys.iter().find(|split_key| split_key.key == region.range.start_key) {
                Some(split_key) => before.push(split_key.before),
                None => return equal_parts(size, regions),
            }
        }
        let since = SizeEstimate { measured: RegionSize::default(), is_rough: false, ..*size };
        let since = since.share(regions.len() as u64);
        let starts = std::iter::once(RegionSize::default()).chain(before.iter().copied());
        let ends = before.iter().copied().chain([self.total]);
        let parts = starts.zip(ends).map(|(start, end)| SizeEstimate {
            measured: RegionSize {
                size_bytes: end.size_bytes - start.size_bytes,
                key_count: end.key_count - start.key_count,
            },
            written: since.estimate(),
            removed_count: since.removed_count,
            ..*size
        });
        parts.collect()
    }
}

fn equal_parts(size: &SizeEstimate, regions: &[Region]) -> Vec<SizeEstimate> {
    vec![size.share(regions.len() as u64); regions.len()]
}

impl Applier {
    /// Decides whether the region is counted now. If so, the count is under way from here on.
    fn begin_counting(&mut self, now: Instant, limit: RegionSize) -> bool {
        let Some(term) = self.view.led_term() else { return false };
        let begin =
            |counting: &mut Counting| counting.begin(now, &self.region, &self.state.size, term, limit);
        if let Some(sizing) = &mut self.sizing {
            return begin(&mut sizing.counting);
        }
        let mut counting = Counting::default();
        let begins = begin(&mut counting);
        if begins {
            self.sizing = Some(Box::new(Sizing { counting, ..Sizing::since(self.state.position) }));
        }
        begins
    }

    /// Takes the result of a count. Returns the keys at which to divide the region, if it is too large.
    fn on_measured(&mut self, measured: Measured, limit: RegionSize) -> Option<Vec<SplitKey>> {
        let Measured { position, known, counted } = measured;
        let is_paused = self.is_paused();
        // Without it, the count was begun by an applier that a snapshot has replaced.
        let sizing = self.sizing.as_mut()?;
        if position.index < sizing.since || is_paused {
            return None;
        }
        sizing.since = position.index;
        // The writes since the count come on top of it.
        let size = &mut self.state.size;
        size.written = RegionSize {
            size_bytes: size.written.size_bytes.saturating_sub(known.written.size_bytes),
            key_count: size.written.key_count.saturating_sub(known.written.key_count),
        };
        size.removed_count = size.removed_count.saturating_sub(known.removed_count);
        size.measured = counted.size;
        size.is_rough = false;
        let part_count = policy::part_count(counted.size, limit);
        let split_keys = counted.divide(part_count);
        (sizing.split_keys, sizing.total) = (split_keys.clone(), counted.size);
        tracing::debug!(region = self.region.id.0, size = ?counted.size, parts = split_keys.len() + 1, "region is counted");
        policy::is_too_large(counted.size, limit).then_some(split_keys)
    }

    /// Divides the estimate with the region. Returns the size of each part, its own first.
    pub(crate) fn divide_size(&mut self, regions: &[Region], position: LogPosition) -> Vec<SizeEstimate> {
        let parts = match &mut self.sizing {
            Some(sizing) => std::mem::replace(&mut **sizing, Sizing::since(position))
                .sizes_of_parts(&self.state.size, regions),
            None => equal_parts(&self.state.size, regions),
        };
        if let Some(mine) = parts.first() {
            self.state.size = *mine;
        }
        parts
    }
}

impl ApplyWorker {
    pub(super) fn retry_postponed_counts(&mut self) {
        let postponed = &mut self.postponed_counts;
        if postponed.deadline().is_none_or(|at| self.now < at) {
            return;
        }
        postponed.retry_at = self.now + COUNT_RETRY_INTERVAL;
        for region_id in std::mem::take(&mut postponed.regions) {
            if let Some(applier) = self.regions.get_mut(&region_id) {
                postponed.count_or_postpone(self.now, applier, &self.parts);
            }
        }
    }

    /// Takes the sizer's result; `None`: the count failed.
    pub(crate) fn on_measured(&mut self, region_id: RegionId, measured: Option<Box<Measured>>) {
        let Some(applier) = self.regions.get_mut(&region_id) else { return };
        if let Some(sizing) = &mut applier.sizing {
            sizing.counting.end();
        }
        let Some(measured) = measured else { return };
        let split_keys = applier.on_measured(*measured, self.parts.split_limit.get());
        // The end of the round writes the new size into the row and the view.
        self.effects.dirty.insert(region_id);
        let Some(split_keys) = split_keys else { return };
        let (keys, version) =
            (split_keys.into_iter().map(|split_key| split_key.key).collect(), applier.region.epoch.version);
        self.parts.router.send_operation(region_id, OperationMail::oversized(version, keys));
    }
}

types::prefetch! { Sizing {} }
