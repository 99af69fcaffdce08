//! The liveness worker's health of its own store, which the other actors read: the time, the leases that are trusted,
//! and the store's fitness to lead.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    time::Duration,
};

use actor::Now;
use parking_lot::Mutex;
use types::{Instant, PeerRole, Region, RegionId, StoreId, WallTime};

use super::{fitness::Unfitness, waits::Waits};
use crate::{
    error::{Error, Result},
    lease::view::ReceivedSupport,
    limits::{PLACEMENT_CONTACT_STEP_MAX, TIMESTAMP_FAILURE_KEPT, TIMESTAMPS_LACK_AFTER},
    message::Lane,
};

/// The health of a store. Its liveness worker changes all but the timestamp, the acknowledgements and the findings of the raft workers.
#[derive(Debug)]
pub(crate) struct OwnHealth {
    /// The lead of wall time over the monotonic clock, in milliseconds.
    wall_lead_ms: AtomicI64,
    /// The least such lead of the last hour or two; `i64::MIN` until the first doubt ends.
    settled_lead_ms: AtomicI64,
    /// True until other stores have checked the time with which this one has started.
    is_time_doubted: AtomicBool,
    /// The newest timestamp of placement that the store has seen, as a client id.
    newest_timestamp: AtomicU64,
    /// A lease is trusted if the messages that won it were made at this instant or later.
    leases_from: AtomicU64,
    /// Placement may let the store lead from this instant on.
    leads_from: AtomicU64,
    /// True if a peer has heard of its removal from too few stores, and placement has not taken note of it.
    has_unconfirmed_removal: AtomicBool,
    pub(crate) support: ReceivedSupport,
    /// The last time at which each store has acknowledged new entries of any region, or had some on their way.
    pub(crate) acknowledged_at: Mutex<BTreeMap<StoreId, Instant>>,
    pub(crate) syncs: Mutex<Waits>,
    pub(crate) snapshot_lanes: Mutex<BTreeMap<StoreId, SnapshotLanes>>,
    pub(crate) snapshot_bytes: AtomicU64,
    /// True while the store sends a snapshot. Its region may sleep, but a lost chunk is repeated only after the next probe.
    pub(crate) sends_snapshots: AtomicBool,
    /// The bytes that have arrived of each snapshot under way.
    pub(crate) arriving: Mutex<Vec<(RegionId, u64)>>,
    /// The times of the first and the last question for a timestamp that has failed since the last answer.
    failed_questions: Mutex<Option<(Instant, Instant)>>,
    /// The time of placement's last answer to a report, and the time for which such answers have kept coming in this run.
    placement_contact: Mutex<(Instant, Duration)>,
    pub(crate) condition: Mutex<StoreCondition>,
}

/// The wall time for entries and reads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoreTime {
    pub(crate) wall: WallTime,
    is_doubted: bool,
}

pub(crate) fn has_other_voters(store_id: StoreId, region: &Region) -> bool {
    region.peers.iter().any(|peer| peer.store_id != store_id && peer.role != PeerRole::Learner)
}

impl StoreTime {
    /// Refuses a request of a region while the time is doubted: a wrong time would hide values from a read, and would
    /// stay in the region clock after a write. No row of placement expires.
    pub(crate) fn check(self, store_id: StoreId, region: &Region) -> Result<()> {
        if region.id == RegionId::PLACEMENT { Ok(()) } else { self.check_among(store_id, region) }
    }

    /// Refuses a time that is doubted. The only voter of a region is a majority of its clocks.
    pub(crate) fn check_among(self, store_id: StoreId, region: &Region) -> Result<()> {
        if self.is_doubted && has_other_voters(store_id, region) {
            return Err(Error::busy(
                "no other store has confirmed this store's clock since its start: if that lasts, check the clocks and `sheaf status`",
            ));
        }
        Ok(())
    }
}

/// The liveness worker's judgement at its last heartbeat, for operators.
#[derive(Clone, Debug, Default)]
pub struct StoreCondition {
    pub unfitness: Unfitness,
    /// The lead of this store's wall clock over those of a majority.
    pub clock_offset_ms: i64,
    /// The other stores whose heartbeats do not arrive.
    pub suspected: Vec<StoreId>,
    /// The members that are silent right now, or with which appends are stuck in either direction.
    pub unreachable: Vec<StoreId>,
    /// The members that have not confirmed this store's directory, although it votes.
    pub missing_witnesses: Vec<StoreId>,
    /// The other stores whose last heartbeat has named reasons to lead nothing.
    pub unfit_stores: Vec<(StoreId, Unfitness)>,
    /// True while the store refuses requests because no other store has confirmed its clock.
    pub is_time_doubted: bool,
    pub delays: Vec<LaneDelay>,
}

/// A lane to another store that is stuck, or has a backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LaneDelay {
    pub to: StoreId,
    pub lane: Lane,
    /// The age of its oldest message.
    pub backlog: Duration,
    pub is_stuck: bool,
}

/// The two lanes that carry snapshots and their acknowledgements between this store and another.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SnapshotLanes {
    /// Messages that this store has sent before this time have arrived, or are lost. `None` unless the lane works.
    pub(crate) delivered_until: Option<Instant>,
    /// The last time at which the other store's messages have waited behind data that moves.
    pub(crate) queued_there_at: Instant,
}

/// Returns the lead of the wall clock over the monotonic one, in milliseconds.
pub(crate) fn wall_lead_ms(now: Now) -> i64 {
    let monotonic_ms = i64::try_from(now.monotonic.0 / 1_000_000).unwrap_or(i64::MAX);
    i64::try_from(now.wall.0).unwrap_or(i64::MAX).saturating_sub(monotonic_ms)
}

impl OwnHealth {
    /// Returns the health of a store that starts.
    pub(crate) fn new(now: Now) -> OwnHealth {
        OwnHealth {
            wall_lead_ms: AtomicI64::new(wall_lead_ms(now)),
            settled_lead_ms: AtomicI64::new(i64::MIN),
            is_time_doubted: AtomicBool::new(true),
            newest_timestamp: AtomicU64::new(0),
            leases_from: AtomicU64::new(Instant::ZERO.0),
            leads_from: AtomicU64::new(Instant::ZERO.0),
            has_unconfirmed_removal: AtomicBool::new(false),
            support: ReceivedSupport::default(),
            acknowledged_at: Mutex::default(),
            syncs: Mutex::default(),
            snapshot_lanes: Mutex::default(),
            failed_questions: Mutex::default(),
            snapshot_bytes: AtomicU64::new(0),
            sends_snapshots: AtomicBool::new(false),
            arriving: Mutex::default(),
            placement_contact: Mutex::default(),
            condition: Mutex::default(),
        }
    }

    /// Returns the store's time. It moves with the monotonic clock, so a wall clock that jumps does not change it
    /// before other stores have been asked (`health/worker/clock.rs`).
    pub(crate) fn time(&self, monotonic: Instant) -> StoreTime {
        // The doubt comes first: a thread that sees its end also sees the corrected lead.
        let is_doubted = self.is_time_doubted.load(Ordering::Acquire);
        let lead_ms = self.wall_lead_ms.load(Ordering::Relaxed);
        StoreTime { wall: WallTime((monotonic.0 / 1_000_000).saturating_add_signed(lead_ms)), is_doubted }
    }

    /// Returns a time that has passed even if all clocks have jumped ahead within the last hour.
    pub(crate) fn settled_time(&self, monotonic: Instant) -> Option<WallTime> {
        (monotonic.0 / 1_000_000)
            .checked_add_signed(self.settled_lead_ms.load(Ordering::Relaxed))
            .map(WallTime)
    }

    pub(crate) fn set_time(&self, lead_ms: i64, settled_lead_ms: Option<i64>, is_doubted: bool) {
        self.settled_lead_ms.store(settled_lead_ms.unwrap_or(i64::MIN), Ordering::Relaxed);
        self.wall_lead_ms.store(lead_ms, Ordering::Relaxed);
        self.is_time_doubted.store(is_doubted, Ordering::Release);
    }

    pub(crate) fn note_timestamp(&self, timestamp: u64) {
        self.newest_timestamp.fetch_max(timestamp, Ordering::Relaxed);
    }

    /// Notes placement's answer to a question for a timestamp, or that there was none.
    pub(crate) fn on_timestamp_question(&self, now: Instant, answer: Option<u64>) {
        answer.into_iter().for_each(|timestamp| self.note_timestamp(timestamp));
        let mut failed = self.failed_questions.lock();
        let recent = failed.filter(|(_, last)| now.since(*last) < TIMESTAMP_FAILURE_KEPT);
        *failed = answer.is_none().then(|| (recent.map_or(now, |(first, _)| first), now));
    }

    /// Returns whether such questions keep failing.
    pub(crate) fn lacks_timestamps(&self, now: Instant) -> bool {
        self.failed_questions.lock().is_some_and(|(first, last)| {
            last.since(first) >= TIMESTAMPS_LACK_AFTER && now.since(last) < TIMESTAMP_FAILURE_KEPT
        })
    }

    pub(crate) fn newest_timestamp(&self) -> u64 {
        self.newest_timestamp.load(Ordering::Relaxed)
    }

    pub(crate) fn note_placement_answer(&self, now: Instant) {
        let (answered_at, total) = &mut *self.placement_contact.lock();
        *total += now.since(std::mem::replace(answered_at, now)).min(PLACEMENT_CONTACT_STEP_MAX);
    }

    /// Reads a clock that stands still while placement does not answer.
    pub(crate) fn time_with_placement(&self) -> Duration {
        self.placement_contact.lock().1
    }

    /// Trusts no lease that rests on messages made up to `now`.
    pub(crate) fn distrust_leases(&self, now: Instant) {
        self.leases_from.fetch_max(now.0.saturating_add(1), Ordering::Release);
    }

    /// Returns whether a lease is trusted that ends at `until`.
    pub(crate) fn trusts_lease(&self, until: Instant) -> bool {
        until - raft::LEASE >= Instant(self.leases_from.load(Ordering::Acquire))
    }

    pub(crate) fn snapshot_lanes(&self, other: StoreId) -> SnapshotLanes {
        self.snapshot_lanes.lock().get(&other).copied().unwrap_or_default()
    }

    pub(crate) fn set_leads_from(&self, at: Instant) {
        self.leads_from.store(at.0, Ordering::Relaxed);
    }

    /// Returns whether placement may let the store lead.
    pub(crate) fn may_lead(&self, now: Instant) -> bool {
        Instant(self.leads_from.load(Ordering::Relaxed)) <= now
    }

    pub(crate) fn on_unconfirmed_removal(&self) {
        self.has_unconfirmed_removal.store(true, Ordering::Relaxed);
    }

    pub(crate) fn take_unconfirmed_removal(&self) -> bool {
        self.has_unconfirmed_removal.swap(false, Ordering::Relaxed)
    }
}
