//! The findings about transactions: contention, a lock that stays, and a safe point that does not move.

use std::time::Duration;

use proto::admin::{ClusterStatusResponse, Period, Vitals};
use types::{ClusterSettings, WallTime};

use super::{
    Finding, Severity, Topic,
    kinds::{self, CONFLICT_SHARE_MIN, CONFLICTS_PER_SECOND_MIN, LAG_MAX},
    since,
};
use crate::{
    Moment,
    safe_point::{expiry, release_command},
    units,
};

/// The age of a transaction from which its lock counts as one that stays.
const LOCK_AGE_MAX: Duration = Duration::from_mins(1);

pub(super) fn findings(status: &ClusterStatusResponse) -> impl Iterator<Item = Finding> {
    let settings = status.settings.clone().and_then(|row| row.try_into().ok());
    let stuck = settings.and_then(|settings| stuck_safe_point(&settings, WallTime(Moment::now().0)));
    stuck.into_iter().chain(old_lock(&status.vitals)).chain(status.vitals.iter().filter_map(contention))
}

fn old_lock(all: &[Vitals]) -> Option<Finding> {
    let vitals = all.iter().max_by_key(|vitals| vitals.oldest_lock_millis)?;
    let age = Some(Duration::from_millis(vitals.oldest_lock_millis)).filter(|age| *age >= LOCK_AGE_MAX)?;
    let what = format!(
        "transaction {} began {} ago, and its locks keep others waiting",
        vitals.oldest_lock_ts,
        units::about(age)
    );
    let finding = Finding::new(
        ("lock", Topic::Transactions, Severity::Soon),
        what,
        &format!("sheaf lock end {}", vitals.oldest_lock_ts),
    );
    Some(Finding { stores: vec![vitals.store_id], ..finding })
}

fn contention(vitals: &Vitals) -> Option<Finding> {
    let share = |period: &Period| period.conflicts_per_second / period.lock_requests_per_second.max(1.0);
    let began = since(vitals, |period| {
        period.conflicts_per_second >= CONFLICTS_PER_SECOND_MIN && share(period) >= CONFLICT_SHARE_MIN
    })?;
    let what = format!(
        "on store {}, {:.0} % of the lock requests conflict with another transaction",
        vitals.store_id,
        100.0 * share(vitals.recent.as_ref()?)
    );
    let finding = Finding::new(kinds::CONTENTION, what, "sheaf lock list --older-than 0s");
    Some(Finding { stores: vec![vitals.store_id], ..finding.since(Some(began)) })
}

fn stuck_safe_point(settings: &ClusterSettings, now: WallTime) -> Option<Finding> {
    let lag =
        Some(settings.safe_point_lag(now)).filter(|lag| *lag > LAG_MAX.min(2 * settings.version_life()))?;
    let service = settings.safe_points.oldest_service(now).filter(|_| settings.due_safe_point(now).is_none());
    let (cause, next) = match service.filter(|_| settings.safe_points.gc >= settings.safe_points.txn) {
        Some((name, point)) => (
            format!(
                "service \"{}\" holds it {}",
                input::escaped(name),
                expiry(point).map_or_else(|| "forever".to_owned(), |at| format!("until {at}"))
            ),
            format!("if that service is gone: {}", release_command(name)),
        ),
        None => (
            "a region does not serve, or its locks cannot be resolved".to_owned(),
            "sheaf lock list".to_owned(),
        ),
    };
    let what = format!(
        "old MVCC versions are kept, because the safe point is {} behind: {cause}",
        units::about(lag)
    );
    Some(Finding::new(kinds::SAFE_POINT, what, &next))
}
