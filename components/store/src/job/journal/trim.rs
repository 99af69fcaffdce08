//! The choice of the journal rows that go. Each store trims its own replicas, so no region wakes and no consumer is asked.
//!
//! Rows that a watch [holds](crate::journal) outlast their life and the limit of a region. Only the store's budget removes them.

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
    journal::JournalUse,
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
    /// The bytes that all journals may take, and those of one within that budget.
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

/// The bounds of all journals at one time.
#[derive(Clone, Copy)]
struct Bounds {
    share_bytes: u64,
    now: WallTime,
    life: Duration,
    /// The rows after it are held.
    held: Position,
}

/// The rows of a journal that go: those up to `old`, and at least `size_bytes`, but none after `upto`.
#[derive(Debug, PartialEq, Eq)]
struct Excess {
    old: Position,
    size_bytes: u64,
    upto: Position,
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
        let trims = if self.due.is_empty() {
            Vec::new()
        } else {
            self.plan(Bounds::of(now, self.share_bytes, life, parts), feeds, parts)
        };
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
        let size_bytes = sizes.iter().sum::<u64>();
        metrics::gauge!(names::JOURNAL_BYTES).set(size_bytes as f64);
        let (share_bytes, anchor_count) =
            (share_of(budget_bytes, &sizes), journals.iter().map(|it| it.heads.len()).sum::<usize>());
        parts.journals.holds.lock().on_survey(now, anchor_count > 0, parts.health.newest_timestamp() > 0);
        let bounds = Bounds::of(now, share_bytes, life, parts);
        let span = shortest_span(&journals, budget_bytes, Timestamp(parts.health.newest_timestamp()).time());
        *parts.journals.usage.lock() = JournalUse { size_bytes, budget_bytes, span, held_for: None };
        let due = journals.iter().rev().filter(|it| it.due(bounds, feeds, parts).is_some());
        *self = Trimmer {
            due: due.map(|it| it.region_id).collect(),
            has_rows: anchor_count > 0,
            budget_bytes,
            share_bytes,
            next_survey: now + Duration::from_secs((anchor_count / SURVEYED_ANCHORS_PER_SECOND) as u64),
        };
    }

    /// Plans the trims of one look. A region stays due if they may not be all that it needs.
    fn plan(&mut self, bounds: Bounds, feeds: &Feeds, parts: &Parts) -> Vec<(RegionId, Trim)> {
        // The second may leave values out, which heads need.
        let (heads, snapshot) = (parts.kv.bulk_snapshot(), parts.kv.size_snapshot());
        let (mut trims, mut row_count_left) = (Vec::new(), TRIM_ROWS_MAX);
        while let Some(region_id) = self.due.pop() {
            let region = parts.views.find(region_id).and_then(|view| view.read(|it| it.region.clone()));
            let Some(journal) = region.and_then(|region| Journal::read(&region, &*heads, parts)) else {
                continue;
            };
            let Some(Excess { old, size_bytes, upto }) = journal.due(bounds, feeds, parts) else {
                continue;
            };
            // All anchors end at one position, because the region has one floor.
            let planned = Head::end_of_oldest(&journal.heads, size_bytes, row_count_left, &*snapshot)
                .and_then(|excess| {
                    let end = old.max(excess).min(upto);
                    for head in journal.heads.iter().take_while(|head| head.oldest <= end) {
                        if row_count_left > 0 && trims.len() < TRIMS_MAX {
                            trims.push((region_id, head.plan_trim(end, &mut row_count_left, &*snapshot)?));
                        }
                    }
                    Ok(())
                });
            if let Err(error) = planned {
                parts.error_handler.note(region_id, &error.into());
            }
            if row_count_left == 0 || trims.len() == TRIMS_MAX {
                self.due.push(region_id);
                break;
            }
        }
        trims
    }
}

impl Bounds {
    fn of(now: Instant, share_bytes: u64, life: Duration, parts: &Parts) -> Bounds {
        let held = parts.journals.holds.lock().position(now, life);
        // Clocks that jump ahead must not age the rows.
        let settled = parts.health.settled_time(now).unwrap_or_default();
        Bounds {
            share_bytes,
            now: Timestamp(parts.health.newest_timestamp()).time().min(settled),
            life,
            held,
        }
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
        Journal::new(
            region.id,
            heads.map_err(|error| parts.error_handler.note(region.id, &error.into())).ok()?,
        )
    }

    /// Returns the rows that go, if there are any.
    fn due(&self, mut bounds: Bounds, feeds: &Feeds, parts: &Parts) -> Option<Excess> {
        let state = parts.views.find(self.region_id)?.read(|it| it.journal.clone())?;
        if feeds.revision < state.feeds.revision {
            // The store has just started, or has not heard of the newest feed, so it does not know the life either.
            bounds.life = Duration::MAX;
        } else if feeds.list.is_empty() {
            bounds.share_bytes = 0;
        }
        self.excess(bounds)
    }

    fn excess(&self, Bounds { share_bytes, now, life, held }: Bounds) -> Option<Excess> {
        let (bytes_max, upto) = match self.size_bytes > share_bytes {
            true => (share_bytes, Position::MAX),
            false => (JOURNAL_BYTES_MAX, held),
        };
        let is_large = self.size_bytes > bytes_max;
        let size_bytes =
            if is_large { self.size_bytes - bytes_max + bytes_max / u64::from(TRIM_PART) } else { 0 };
        let before = |age: Duration| {
            Position::end_of(Timestamp::at(WallTime(
                now.0.saturating_sub(age.as_secs().saturating_mul(1_000)),
            )))
        };
        let is_old = self.heads[0].oldest <= before(life.saturating_add(life / TRIM_PART));
        let old = if is_old { before(life).min(held) } else { Position::default() };
        ((is_old || is_large) && self.heads[0].oldest <= upto).then_some(Excess { old, size_bytes, upto })
    }
}

/// Returns the shortest history that a size limit leaves, among the journals that would reach one if all doubled.
fn shortest_span(journals: &[Journal], budget_bytes: u64, now: WallTime) -> Option<Duration> {
    let doubled = Vec::from_iter(journals.iter().map(|it| 2 * it.size_bytes));
    let bytes_max = share_of(budget_bytes, &doubled).min(JOURNAL_BYTES_MAX);
    let span_of = |journal: &Journal| {
        let age = Duration::from_millis(now.0.saturating_sub(journal.heads[0].oldest.ts.time().0));
        age.mul_f64((bytes_max as f64 / journal.size_bytes as f64).max(1.0))
    };
    journals.iter().filter(|it| 2 * it.size_bytes > bytes_max).map(span_of).min()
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
            return share;
        }
        budget_bytes -= size_bytes;
    }
    u64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_largest_journals_shrink() {
        assert_eq!(share_of(100, &[900, 80, 15, 5]), 40);
        assert_eq!(share_of(100, &[80, 15, 5]), u64::MAX);
    }

    fn at(minute: u64) -> Position {
        Position::end_of(Timestamp::at(WallTime(minute * 60_000)))
    }

    fn journal(oldest_minute: u64, size_mib: u64) -> Journal {
        let (oldest, size_bytes) = (at(oldest_minute), size_mib << 20);
        let head = Head { anchor: "a".into(), oldest, newest: at(100), size_bytes };
        Journal { region_id: RegionId(2), heads: vec![head], size_bytes }
    }

    #[test]
    fn only_the_budget_removes_held_rows() {
        let (now, life) = (at(100).ts.time(), Duration::from_hours(1));
        let excess = |oldest_minute, size_mib, held| {
            let found =
                journal(oldest_minute, size_mib).excess(Bounds { share_bytes: 800 << 20, now, life, held });
            found.map(|it| (it.old, it.size_bytes >> 20, it.upto))
        };
        let (none, all) = (Position::default(), Position::MAX);
        assert_eq!(excess(90, 300, all), Some((none, 76, all)));
        assert_eq!(excess(90, 300, at(95)), Some((none, 76, at(95))));
        assert_eq!(excess(5, 1, at(10)), Some((at(10), 0, at(10))));
        assert_eq!(excess(11, 800, at(10)), None);
        assert_eq!(excess(11, 801, at(10)), Some((at(10), 101, all)));
    }

    #[test]
    fn the_span_is_that_of_the_busiest_journal_near_a_limit() {
        let span = |journals: &[Journal], budget_mib: u64| {
            shortest_span(journals, budget_mib << 20, at(100).ts.time()).map(|it| it.as_secs())
        };
        assert_eq!(span(&[journal(97, 192), journal(99, 1)], 10_000), Some(240));
        assert_eq!(span(&[journal(97, 64), journal(99, 1)], 10_000), None);
        assert_eq!(span(&[journal(97, 64), journal(99, 1)], 98), Some(270));
    }
}
