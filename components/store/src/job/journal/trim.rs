//! The choice of the journal rows that go. Each store trims its own replicas, so no region wakes and no consumer is asked.

use std::{sync::atomic::Ordering, time::Duration};

use kv::journal::{Head, Trim};
use telemetry::names;
use types::{
    KeyRange, RegionId, WallTime,
    feed::{Feeds, Position},
    txn::Timestamp,
};

use super::Parts;
use crate::{
    limits::{
        JOURNAL_BYTES_MAX, JOURNAL_LOOK_INTERVAL, JOURNAL_PAUSE, JOURNALS_DISK_PART, TRIM_PART, TRIM_PAUSE,
        TRIM_ROWS_MAX, TRIMS_MAX,
    },
    mail::ApplyMail,
    router::Router,
};

/// The heads of one region, the oldest first.
struct Journal {
    region_id: RegionId,
    heads: Vec<Head>,
    size_bytes: u64,
}

/// Has the rows removed that are too old or too many. Returns the time until the next look; `None` if there are no rows.
pub(super) fn look(feeds: &Feeds, life: Duration, parts: &Parts) -> Option<Duration> {
    let journals = find_journals(parts);
    let sizes = Vec::from_iter(journals.iter().map(|it| it.size_bytes));
    metrics::gauge!(names::JOURNAL_BYTES).set(sizes.iter().sum::<u64>() as f64);
    journals.first()?;
    let is_disk_full = parts.journals.is_disk_full.load(Ordering::Relaxed);
    let bytes_max = match is_disk_full {
        true => 0,
        false => {
            share_of(parts.kv.free_bytes().saturating_add(parts.kv.disk_bytes()) / JOURNALS_DISK_PART, &sizes)
        }
    };
    let now = Timestamp(parts.health.newest_timestamp()).time();
    let before = |age: Duration| {
        Position::end_of(Timestamp::at(WallTime(now.0.saturating_sub(age.as_secs() * 1_000))))
    };
    let (snapshot, mut trims, mut row_count_left) = (parts.kv.size_snapshot(), Vec::new(), TRIM_ROWS_MAX);
    for Journal { region_id, heads, size_bytes } in journals {
        let Some(state) = parts.views.find(region_id).and_then(|view| view.read(|it| it.journal.clone()))
        else {
            continue;
        };
        // Else the store has just started, or has not heard of the newest feed.
        let knows_settings = feeds.revision >= state.feeds.revision;
        let bytes_max = if knows_settings && feeds.list.is_empty() { 0 } else { bytes_max };
        let kept_bytes =
            if size_bytes > bytes_max { bytes_max - bytes_max / u64::from(TRIM_PART) } else { size_bytes };
        let is_old = knows_settings && heads[0].oldest <= before(life + life / TRIM_PART);
        let old = if is_old { before(life) } else { Position::default() };
        // All anchors end at one position, because the region has one floor.
        let planned = Head::end_of_oldest(&heads, size_bytes - kept_bytes, row_count_left, &*snapshot)
            .and_then(|excess| {
                for head in heads.iter().take_while(|head| head.oldest <= old.max(excess)) {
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
    }
    let has_more = row_count_left == 0 || trims.len() == TRIMS_MAX;
    let paced_count = if is_disk_full { 0 } else { u32::try_from(trims.len()).unwrap_or(u32::MAX) };
    if !trims.is_empty() {
        for (at, trims) in Router::by_worker(parts.router.apply.len(), trims, |it: &(RegionId, Trim)| it.0) {
            parts.router.apply[at].send(ApplyMail::Trim(trims));
        }
    }
    Some(if has_more { JOURNAL_PAUSE.max(TRIM_PAUSE * paced_count) } else { JOURNAL_LOOK_INTERVAL })
}

/// Returns the journals with rows, the largest first.
fn find_journals(parts: &Parts) -> Vec<Journal> {
    let (snapshot, regions) = (parts.kv.bulk_snapshot(), parts.directory.overlapping(&KeyRange::ALL));
    let all = Head::all_in(&KeyRange::ALL, &*snapshot);
    let mut journals = Vec::new();
    for region in regions {
        let mut heads = match &all {
            Ok(all) => {
                let rest = &all[all.partition_point(|head| head.anchor < region.range.start_key)..];
                rest.iter().take_while(|head| region.range.contains_key(&head.anchor)).cloned().collect()
            }
            // One corrupt replica must not let the journals of all others grow.
            Err(_) => Head::all_in(&region.range, &*snapshot).unwrap_or_else(|error| {
                parts.damage.note(region.id, &error.into());
                Vec::new()
            }),
        };
        heads.sort_by_key(|head| head.oldest);
        let size_bytes = heads.iter().map(|head| head.size_bytes).sum();
        journals.extend((!heads.is_empty()).then_some(Journal { region_id: region.id, heads, size_bytes }));
    }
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
