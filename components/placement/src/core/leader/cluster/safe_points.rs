//! Changes of the safe points.
//!
//! Garbage collection must not remove a version that a transaction can still read. So there are two points: `txn` ends
//! reads below it, and `gc` follows, and frees the versions. Neither falls, `gc` never passes `txn`, and `txn` waits for
//! the oldest service that has not expired.

use types::{
    ClusterSettings, WallTime,
    txn::{SafePoints, ServicePoint, Timestamp},
};

use super::Cluster;
use crate::core::{
    api::{Error, Result, request::MoveSafePoints},
    leader::transaction::Transaction,
    limits::{SERVICE_NAME_BYTES_MAX, SERVICES_MAX},
    state::{rows::Row, tso::Tso},
};

impl Cluster {
    /// Drafts the change, and returns the safe points after it. It is no change of a setting, so the revision stays.
    pub(crate) fn draft_safe_points(
        &self,
        request: &MoveSafePoints,
        tso: &Tso,
        txn: &mut Transaction,
    ) -> Result<SafePoints> {
        let moved =
            moved(&self.settings.safe_points, request, self.now.wall, Timestamp(tso.last().version()))?;
        if moved != *self.settings.safe_points {
            txn.add(Row::Settings(ClusterSettings {
                safe_points: Box::new(moved.clone()),
                ..self.settings.clone()
            }));
        }
        Ok(moved)
    }
}

/// Returns the safe points after a change. The next timestamps of placement lie above `last`, and not before `now`.
fn moved(old: &SafePoints, request: &MoveSafePoints, now: WallTime, last: Timestamp) -> Result<SafePoints> {
    if request.txn > last && request.txn.time() > now {
        return Err(Error::Invalid(format!(
            "the safe point {} is in the future: take it from a timestamp",
            request.txn
        )));
    }
    let mut new = old.clone();
    new.services.retain(|_, service| service.expires > now);
    if request.service_life.is_zero() {
        new.services.remove(&request.service);
    } else if !request.service.is_empty() && request.service_ts >= old.txn {
        let life_ms = u64::try_from(request.service_life.as_millis()).unwrap_or(u64::MAX);
        let point = ServicePoint { ts: request.service_ts, expires: WallTime(now.0.saturating_add(life_ms)) };
        new.services.insert(request.service.clone(), point);
    }
    if new.services.len() > SERVICES_MAX || request.service.len() > SERVICE_NAME_BYTES_MAX {
        return Err(Error::Invalid(format!(
            "at most {SERVICES_MAX} services have a safe point, with names of at most {SERVICE_NAME_BYTES_MAX} bytes"
        )));
    }
    let txn = request.txn.min(last.max(Timestamp::at(now).previous()));
    new.txn = new.oldest_service(now).map_or(txn, |(_, service)| txn.min(service.ts)).max(old.txn);
    new.gc = request.gc.min(new.txn).max(old.gc);
    assert!(new.gc <= new.txn || new.gc == old.gc, "T24: no version goes that can be read");
    Ok(new)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn step(points: &mut SafePoints, request: MoveSafePoints, now: u64) -> (u64, u64) {
        *points = moved(points, &request, WallTime(now), Timestamp::ZERO).unwrap();
        (points.txn.0, points.gc.0)
    }

    fn to(txn: u64, gc: u64) -> MoveSafePoints {
        MoveSafePoints { txn: Timestamp(txn), gc: Timestamp(gc), ..MoveSafePoints::default() }
    }

    fn service(name: &str, ts: u64, life_ms: u64) -> MoveSafePoints {
        let (service, service_life) = (name.to_owned(), Duration::from_millis(life_ms));
        MoveSafePoints { service, service_ts: Timestamp(ts), service_life, ..MoveSafePoints::default() }
    }

    #[test]
    fn safe_points_never_fall_and_wait_for_services() {
        let points = &mut SafePoints::default();
        assert_eq!(step(points, to(10, 20), 1), (10, 10));
        assert_eq!(step(points, to(5, 5), 1), (10, 10));
        step(points, service("too late", 9, 100), 1);
        step(points, service("dump", 15, 100), 1);
        step(points, service("feed", 25, 900), 1);
        assert_eq!(step(points, to(30, 0), 100), (15, 10));
        assert_eq!(step(points, to(30, 0), 101), (25, 10));
        step(points, service("feed", 0, 0), 101);
        assert_eq!(step(points, to(30, 27), 101), (30, 27));
        assert!(points.services.is_empty());
    }

    #[test]
    fn the_future_and_too_many_services_are_refused() {
        let mut points = SafePoints::default();
        assert!(moved(&points, &to(Timestamp::at(WallTime(8)).0, 0), WallTime(7), Timestamp::ZERO).is_err());
        (0..SERVICES_MAX).for_each(|at| _ = step(&mut points, service(&at.to_string(), 1, 9), 1));
        assert!(moved(&points, &service("one more", 1, 9), WallTime(1), Timestamp::ZERO).is_err());
    }
}
