//! The choice of the journal rows that go. Each store trims its own replicas, so no region wakes and no consumer is asked.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use engine::KvSnapshot;
use kv::journal::{Head, Trim};
use telemetry::names;
use types::{
    Instant, KeyRange, Region, RegionId, WallTime,
    feed::{Feeds, Position},
    txn::Timestamp,
};

use super::Parts;
use crate::{
    limits::{
        JOURNAL_BYTES_MAX, JOURNAL_LOOK_INTERVAL, JOURNAL_PAUSE, JOURNALS_DISK_PART,
        SURVEYED_ANCHORS_PER_SECOND, TRIM_PART, TRIM_PAUSE, TRIM_ROWS_MAX, TRIMS_MAX,
    },
    mail::ApplyMail,
    router::Router,
};

/// The result of the last survey of all journals. A survey costs a seek for each anchor, so the looks between two of them read only
/// the regions that are due.
#[derive(Default)]
pub(super) struct Trimmer {
    /// The regions with rows to remove, the largest last.
    due: Vec<RegionId>,
    has_rows: bool,
    /// The bytes that all journals may take, and those of one.
    budget_bytes: u64,
    share_bytes: u64,
    next_survey: Instant,
}

/// The heads of one region, the oldest first. There is at least one.
struct Journal {
    region_id: RegionId,
    heads: Vec<Head>,
    size_bytes: u64,
}

/// The rows of a journal that go: those up to `old`, and at least `size_bytes`.
struct Excess {
    old: Position,
    size_bytes: u64,
}

impl Trimmer {
    /// Has the rows removed that are too old or too many. Returns the time until the next look; `None` if there are no rows.
    pub(super) fn look(
        &mut self,
        now: Instant,
        feeds: &Feeds,
        life: Duration,
        parts: &Parts,
    ) -> Option<Duration> {
        let is_disk_full = parts.journals.is_disk_full.load(Ordering::Relaxed);
        let budget_bytes = match is_disk_full {
            true => 0,
            false => parts.kv.free_bytes().saturating_add(parts.kv.disk_bytes()) / JOURNALS_DISK_PART,
        };
        // A busy region or a filling disk cannot wait for the pause of a store with many regions.
        let changed_bytes =
            parts.journals.new_bytes.load(Ordering::Relaxed) + self.budget_bytes.abs_diff(budget_bytes);
        if self.next_survey <= now
            || changed_bytes > self.budget_bytes.min(JOURNAL_BYTES_MAX) / u64::from(TRIM_PART)
        {
            self.survey(now, budget_bytes, feeds, life, parts);
        }
        let trims = if self.due.is_empty() { Vec::new() } else { self.plan(feeds, life, parts) };
        let paced_count = if is_disk_full { 0 } else { u32::try_from(trims.len()).unwrap_or(u32::MAX) };
        if !trims.is_empty() {
            for (at, trims) in
                Router::by_worker(parts.router.apply.len(), trims, |it: &(RegionId, Trim)| it.0)
            {
                parts.router.apply[at].send(ApplyMail::Trim(trims));
            }
        }
        let pause = if self.due.is_empty() {
            JOURNAL_LOOK_INTERVAL
        } else {
            JOURNAL_PAUSE.max(TRIM_PAUSE * paced_count)
        };
        self.has_rows.then_some(pause)
    }

    fn survey(&mut self, now: Instant, budget_bytes: u64, feeds: &Feeds, life: Duration, parts: &Parts) {
        parts.journals.new_bytes.store(0, Ordering::Relaxed);
        let journals = find_journals(parts);
        let sizes = Vec::from_iter(journals.iter().map(|it| it.size_bytes));
        metrics::gauge!(names::JOURNAL_BYTES).set(sizes.iter().sum::<u64>() as f64);
        let (share_bytes, anchor_count) =
            (share_of(budget_bytes, &sizes), journals.iter().map(|it| it.heads.len()).sum::<usize>());
        let due = journals.iter().rev().filter(|it| it.excess(share_bytes, feeds, life, parts).is_some());
        *self = Trimmer {
            due: due.map(|it| it.region_id).collect(),
            has_rows: anchor_count > 0,
            budget_bytes,
            share_bytes,
            next_survey: now + Duration::from_secs((anchor_count / SURVEYED_ANCHORS_PER_SECOND) as u64),
        };
    }

    /// Plans the trims of one look. A region stays due if they may not be all that it needs.
    fn plan(&mut self, feeds: &Feeds, life: Duration, parts: &Parts) -> Vec<(RegionId, Trim)> {
        // The second may leave values out, which heads need.
        let (heads, snapshot) = (parts.kv.bulk_snapshot(), parts.kv.size_snapshot());
        let (mut trims, mut row_count_left) = (Vec::new(), TRIM_ROWS_MAX);
        while let Some(region_id) = self.due.pop() {
            let region = parts.views.find(region_id).and_then(|view| view.read(|it| it.region.clone()));
            let Some(journal) = region.and_then(|region| Journal::read(&region, &*heads, parts)) else {
                continue;
            };
            let Some(Excess { old, size_bytes }) = journal.excess(self.share_bytes, feeds, life, parts)
            else {
                continue;
            };
            // All anchors end at one position, because the region has one floor.
            let planned = Head::end_of_oldest(&journal.heads, size_bytes, row_count_left, &*snapshot)
                .and_then(|excess| {
                    for head in journal.heads.iter().take_while(|head| head.oldest <= old.max(excess)) {
                        if row_count_left > 0 && trims.len() < TRIMS_MAX {
                            trims.push((
                                region_id,
                                head.plan_trim(old.max(excess), &mut row_count_left, &*snapshot)?,
                            ));
                        }
                    }
                    Ok(())
                });
            if let Err(error) = planned {
                parts.damage.note(region_id, &error.into());
            }
            if row_count_left == 0 || trims.len() == TRIMS_MAX {
                self.due.push(region_id);
                break;
            }
        }
        trims
    }
}

impl Journal {
    fn new(region_id: RegionId, mut heads: Vec<Head>) -> Option<Journal> {
        heads.sort_by_key(|head| head.oldest);
        let size_bytes = heads.iter().map(|head| head.size_bytes).sum();
        (!heads.is_empty()).then_some(Journal { region_id, heads, size_bytes })
    }

    fn read(region: &Region, snapshot: &dyn KvSnapshot, parts: &Parts) -> Option<Journal> {
        let heads = Head::all_in(&region.range, snapshot);
        Journal::new(region.id, heads.map_err(|error| parts.damage.note(region.id, &error.into())).ok()?)
    }

    /// Returns the rows that go, if there are any.
    fn excess(&self, share_bytes: u64, feeds: &Feeds, life: Duration, parts: &Parts) -> Option<Excess> {
        let state = parts.views.find(self.region_id)?.read(|it| it.journal.clone())?;
        // Else the store has just started, or has not heard of the newest feed.
        let knows_settings = feeds.revision >= state.feeds.revision;
        let bytes_max = if knows_settings && feeds.list.is_empty() { 0 } else { share_bytes };
        let kept_bytes = if self.size_bytes > bytes_max {
            bytes_max - bytes_max / u64::from(TRIM_PART)
        } else {
            self.size_bytes
        };
        let now = Timestamp(parts.health.newest_timestamp()).time();
        let before = |age: Duration| {
            Position::end_of(Timestamp::at(WallTime(now.0.saturating_sub(age.as_secs() * 1_000))))
        };
        let is_old = knows_settings && self.heads[0].oldest <= before(life + life / TRIM_PART);
        let old = if is_old { before(life) } else { Position::default() };
        (is_old || self.size_bytes > kept_bytes)
            .then(|| Excess { old, size_bytes: self.size_bytes - kept_bytes })
    }
}

/// Returns the journals with rows, the largest first.
fn find_journals(parts: &Parts) -> Vec<Journal> {
    let (snapshot, regions) = (parts.kv.bulk_snapshot(), parts.directory.overlapping(&KeyRange::ALL));
    let all = Head::all_in(&KeyRange::ALL, &*snapshot);
    let journal_of = |region: &Arc<Region>| match &all {
        Ok(all) => {
            let rest = &all[all.partition_point(|head| head.anchor < region.range.start_key)..];
            Journal::new(
                region.id,
                rest.iter().take_while(|head| region.range.contains_key(&head.anchor)).cloned().collect(),
            )
        }
        // One corrupt replica must not let the journals of all others grow.
        Err(_) => Journal::read(region, &*snapshot, parts),
    };
    let mut journals = Vec::from_iter(regions.iter().filter_map(journal_of));
    journals.sort_by_key(|journal| std::cmp::Reverse(journal.size_bytes));
    journals
}

/// Returns the size of a journal at which all fit into a budget, so that busy regions cost quiet ones nothing. `sizes` descend.
fn share_of(mut budget_bytes: u64, sizes: &[u64]) -> u64 {
    for (larger_count, size_bytes) in sizes.iter().enumerate().rev() {
        let share = budget_bytes / (larger_count as u64 + 1);
        if *size_bytes > share {
            return share.min(JOURNAL_BYTES_MAX);
        }
        budget_bytes -= size_bytes;
    }
    JOURNAL_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_largest_journals_shrink() {
        assert_eq!(share_of(100, &[900, 80, 15, 5]), 40);
        assert_eq!(share_of(100, &[80, 15, 5]), JOURNAL_BYTES_MAX);
        assert_eq!(share_of(1 << 40, &[1 << 41]), JOURNAL_BYTES_MAX);
    }
}
