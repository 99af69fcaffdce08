//! The warning before stores trim changes that a watch or a continuous backup still needs.

use std::time::Duration;

use proto::admin::{ClusterStatusResponse, JournalUse};
use types::{WallTime, feed::Feeds};

use super::{Finding, kinds};
use crate::{Moment, keyspace_args::settings_of, units};

/// The time for which a watch may be held back, unless the journals keep less than twice as much.
const HELD_MAX: Duration = Duration::from_mins(1);

/// The lag that a healthy continuous backup shows just before its next report.
const REPORTED_LAG_MAX: Duration = Duration::from_secs(40);

pub(super) fn finding(status: &ClusterStatusResponse) -> Option<Finding> {
    let settings = settings_of(status);
    // A full disk keeps nothing, and has a finding of its own. Watches then read from other replicas.
    let stores = status.vitals.iter().filter_map(|it| Some((it.store_id, it.journals?)));
    let stores = Vec::from_iter(stores.filter(|(_, journals)| journals.budget_bytes > 0));
    let life = settings.change_life.unwrap_or(Feeds::LIFE);
    judge(&stores, &settings.feeds, life, WallTime(Moment::now().0))
}

fn judge(stores: &[(u64, JournalUse)], feeds: &Feeds, life: Duration, now: WallTime) -> Option<Finding> {
    let spans = stores.iter().filter(|(_, it)| it.span_millis > 0);
    let shortest = spans.map(|(id, it)| (Duration::from_millis(it.span_millis), *id)).min();
    let shortest = shortest.filter(|(span, _)| *span < life);
    let kept = shortest.map_or(life, |(span, _)| span);
    let held = Duration::from_millis(stores.iter().map(|(_, it)| it.held_millis).max().unwrap_or(0));
    if held > HELD_MAX.min(kept / 2) {
        let (percent, id) =
            stores.iter().map(|(id, it)| (100 * it.size_bytes / it.budget_bytes, *id)).max()?;
        let what = format!(
            "a watch is held back {} behind; its changes are kept until the journals are full, and those of store {id} are at {percent} %",
            units::about(held)
        );
        return Some(Finding { stores: vec![id], ..Finding::new(kinds::HISTORY, what, "sheaf lock list") });
    }
    let (_, lag) = feeds.backup_lag(now).filter(|(_, lag)| *lag > REPORTED_LAG_MAX + kept / 2)?;
    let keeper = shortest
        .map_or_else(|| "the stores keep".to_owned(), |(_, id)| format!("a busy region on store {id} keeps"));
    let what = format!(
        "the continuous backup is {} behind, and {keeper} changes for only {}",
        units::about(lag),
        units::about(kept)
    );
    let stores = shortest.into_iter().map(|(_, id)| id).collect();
    Some(Finding { stores, ..Finding::new(kinds::HISTORY, what, "sheaf backup follow REPOSITORY") })
}

#[cfg(test)]
mod tests {
    use types::{feed::Feed, txn::Timestamp};

    use super::*;

    /// Returns the text of the finding. The times are in seconds.
    fn found(backup_lag: u64, span: u64, held: u64) -> String {
        let now = WallTime(1 << 40);
        let feed = Feed { saved_ts: Timestamp::at(WallTime(now.0 - 1_000 * backup_lag)), ..Feed::default() };
        let idle = JournalUse { budget_bytes: 200, ..JournalUse::default() };
        let busy =
            JournalUse { size_bytes: 50, span_millis: 1_000 * span, held_millis: 1_000 * held, ..idle };
        let finding =
            judge(&[(1, idle), (2, busy)], &Feeds { revision: 1, list: vec![feed] }, Feeds::LIFE, now);
        finding.map(|it| it.what).unwrap_or_default()
    }

    #[test]
    fn the_warning_comes_at_half_of_what_the_journals_keep() {
        assert_eq!([found(1_800, 0, 0), found(35, 10, 0), found(150, 240, 50)], ["", "", ""]);
        assert!(found(1_900, 0, 0).contains("the stores keep changes"));
        assert!(found(170, 240, 0).contains("a busy region on store 2 keeps"));
        assert!(found(0, 0, 61).contains("store 2 are at 25 %"));
        assert!(found(0, 40, 21).contains("held back"));
    }
}
