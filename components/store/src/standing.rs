//! The liveness worker's health of its own store, which the other actors read: the time, the leases that are trusted,
//! and the store's fitness to lead.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use actor::Now;
use parking_lot::Mutex;
use types::{Instant, StoreId, WallTime};

use crate::Unfitness;

/// The standing of a store. Its liveness worker changes all but the count of diverged regions.
#[derive(Debug)]
pub(crate) struct Standing {
    /// The lead of wall time over the monotonic clock, in milliseconds.
    wall_lead_ms: AtomicI64,
    /// A lease is trusted if the messages that won it were made at this instant or later.
    leases_from: AtomicU64,
    /// Placement may let the store lead from this instant on.
    leads_from: AtomicU64,
    /// Regions whose log on this store differs from their leader's. The raft workers count them.
    diverged_region_count: AtomicU64,
    pub(crate) condition: Mutex<StoreCondition>,
}

/// The liveness worker's judgement at its last beat, for operators.
#[derive(Clone, Debug, Default)]
pub struct StoreCondition {
    pub unfitness: Unfitness,
    /// The lead of this store's wall clock over those of a majority.
    pub clock_offset_ms: i64,
    /// The other stores whose beats do not arrive.
    pub suspected: Vec<StoreId>,
}

/// Returns the lead of the wall clock over the monotonic one, in milliseconds.
pub(crate) fn wall_lead_ms(now: Now) -> i64 {
    let monotonic_ms = i64::try_from(now.monotonic.0 / 1_000_000).unwrap_or(i64::MAX);
    i64::try_from(now.wall.0).unwrap_or(i64::MAX).saturating_sub(monotonic_ms)
}

impl Standing {
    /// Returns the standing of a store that starts. Without `has_lease_reads` no lease is ever trusted.
    pub(crate) fn new(now: Now, has_lease_reads: bool) -> Standing {
        let leases_from = if has_lease_reads { Instant::ZERO } else { Instant::MAX };
        Standing {
            wall_lead_ms: AtomicI64::new(wall_lead_ms(now)),
            leases_from: AtomicU64::new(leases_from.0),
            leads_from: AtomicU64::new(Instant::ZERO.0),
            diverged_region_count: AtomicU64::new(0),
            condition: Mutex::default(),
        }
    }

    /// Returns the wall time for entries and reads. It moves with the monotonic clock, so a wall clock that jumps does
    /// not change it before other stores have been asked (`liveness/clock.rs`).
    pub(crate) fn wall(&self, monotonic: Instant) -> WallTime {
        let monotonic_ms = monotonic.0 / 1_000_000;
        WallTime(monotonic_ms.saturating_add_signed(self.wall_lead_ms.load(Ordering::Relaxed)))
    }

    pub(crate) fn set_wall_lead(&self, lead_ms: i64) {
        self.wall_lead_ms.store(lead_ms, Ordering::Relaxed);
    }

    /// Trusts no lease that rests on messages made up to `now`.
    pub(crate) fn distrust_leases(&self, now: Instant) {
        self.leases_from.fetch_max(now.0.saturating_add(1), Ordering::Release);
    }

    /// Returns whether a lease is trusted that ends at `until`.
    pub(crate) fn trusts_lease(&self, until: Instant) -> bool {
        until - raft::LEASE >= Instant(self.leases_from.load(Ordering::Acquire))
    }

    pub(crate) fn set_leads_from(&self, at: Instant) {
        self.leads_from.store(at.0, Ordering::Relaxed);
    }

    /// Returns whether placement may let the store lead.
    pub(crate) fn may_lead(&self, now: Instant) -> bool {
        Instant(self.leads_from.load(Ordering::Relaxed)) <= now
    }

    pub(crate) fn on_diverged_region(&self) {
        self.diverged_region_count.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn diverged_region_count(&self) -> u64 {
        self.diverged_region_count.load(Ordering::Relaxed)
    }
}
