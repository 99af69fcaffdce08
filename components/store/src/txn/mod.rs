//! The part of transactions that only a leader has (docs/internals/transactions.md). `kv::txn` decides their outcomes.
//!
//! | file | job |
//! | --- | --- |
//! | `../handle/txn/admit.rs` | checks requests, and looks up the keys of those that name none |
//! | `../handle/txn/confirm.rs` | holds requests until placement has confirmed their timestamps |
//! | `max_ts.rs` | chooses commit timestamps that no read has passed |
//! | `../handle/txn/barriers.rs` | orders the reads of followers like the leader's own |
//! | `../apply/lock_waits.rs` | lets requests wait for locks, the oldest first |
//! | `gates.rs` | keeps prewrites from a range that is being deleted |
//! | `../job/collector.rs` | removes old versions, and archives deletions |

pub(crate) mod gates;
pub(crate) mod max_ts;
pub(crate) mod unconfirmed;

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use parking_lot::Mutex;
use telemetry::names;
use types::{
    Instant, RegionId, Term,
    txn::{KeyError, Lock, SafePoints, Timestamp, TxnCommand, TxnOutcome, Wait},
};

use self::{gates::Gates, max_ts::MaxTsTable, unconfirmed::Unconfirmed};
use crate::{limits::PUSH_LIFE_MS, view::ViewState};

/// The place of a request in the queues: region, key, start timestamp, and a number of its own.
pub(crate) type Place = (RegionId, Bytes, Timestamp, u64);

/// The state that the actors of a store share for transactions.
#[derive(Default)]
pub(crate) struct Txns {
    pub(crate) max_ts: MaxTsTable,
    pub(crate) gates: Gates,
    pub(crate) pushes: Pushes,
    /// As placement has sent them last. A region's own row decides what is safe, so they may be stale.
    txn_safe_point: AtomicU64,
    gc_safe_point: AtomicU64,
    pub(crate) unconfirmed: Mutex<Unconfirmed>,
    /// The queues of all apply workers. `None`: the place is kept for a request that is on its way.
    pub(crate) waits: Mutex<BTreeMap<Place, Option<LockWait>>>,
    pub(crate) contention: Mutex<Contention>,
}

/// The prewrites and requests for pessimistic locks that a leader has decided.
#[derive(Clone, Copy, Debug, Default)]
pub struct Contention {
    pub request_count: u64,
    /// Those that met a lock or a newer version.
    pub conflict_count: u64,
}

/// A request that waits for a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockWait {
    pub region_id: RegionId,
    pub key: Bytes,
    pub wait: Wait,
    pub since: Instant,
}

/// A term of this peer's leadership, and the version of the region's epoch. While both last, no other peer has answered for a
/// key of the region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tenure(pub(crate) Term, pub(crate) u64);

impl Tenure {
    /// Returns a number above zero that no other tenure of the same peer has, because neither part ever falls.
    pub(crate) fn number(self) -> u64 {
        self.0.0.saturating_add(self.1)
    }

    pub(crate) fn of(view: &ViewState) -> Option<Tenure> {
        let is_leader = view.leader.is_some_and(|leader| leader.id == view.peer.id);
        view.region.as_ref().filter(|_| is_leader).map(|region| Tenure(view.term, region.epoch.version))
    }
}

impl Contention {
    pub(crate) fn count(&mut self, command: &TxnCommand, outcome: &TxnOutcome) {
        if command.locking_ts().is_some() && !matches!(outcome, TxnOutcome::Unfinished(_)) {
            self.request_count += 1;
            self.conflict_count +=
                u64::from(matches!(outcome.first_error(), Some(KeyError::Locked(_) | KeyError::Conflict(_))));
        }
    }

    /// Moves the counts of a round to those of the store.
    pub(crate) fn hand_in(&mut self, txns: &Txns) {
        let Contention { request_count, conflict_count } = std::mem::take(self);
        if request_count > 0 {
            metrics::counter!(names::TXN_LOCK_REQUESTS).increment(request_count);
            metrics::counter!(names::TXN_CONFLICTS).increment(conflict_count);
            let mut total = txns.contention.lock();
            total.request_count += request_count;
            total.conflict_count += conflict_count;
        }
    }
}

impl Txns {
    /// Returns a key that a request wants to lock while an older transaction waits for it, if the request can wait too.
    pub(crate) fn find_awaited_key(&self, region_id: RegionId, command: &TxnCommand) -> Option<Bytes> {
        let start_ts = command
            .locking_ts()
            .filter(|_| !matches!(command, TxnCommand::LockKeys(request) if request.wait.is_zero()))?;
        let waits = Some(self.waits.lock()).filter(|waits| !waits.is_empty())?;
        let place = |key: &Bytes, ts| (region_id, key.clone(), ts, 0);
        command
            .keys()
            .find(|key| waits.range(place(key, Timestamp::ZERO)..place(key, start_ts)).next().is_some())
            .cloned()
    }

    /// Lets no safe point fall (T24). Returns whether `gc` has moved.
    pub(crate) fn raise_safe_points(&self, points: &SafePoints) -> bool {
        self.txn_safe_point.fetch_max(points.txn.0, Ordering::Relaxed);
        self.gc_safe_point.fetch_max(points.gc.0, Ordering::Relaxed) < points.gc.0
    }

    pub(crate) fn txn_safe_point(&self) -> Timestamp {
        Timestamp(self.txn_safe_point.load(Ordering::Relaxed))
    }

    pub(crate) fn gc_safe_point(&self) -> Timestamp {
        Timestamp(self.gc_safe_point.load(Ordering::Relaxed))
    }
}

/// The timestamp after which a transaction commits, if at all, by its start timestamp and its primary.
///
/// A push raises only the lock of the primary. Raising every lock would write a large transaction anew each second, so the store
/// remembers the primary's answer for the other locks. It stays true for good, and losing it only delays a watch until the next push.
#[derive(Default)]
pub(crate) struct Pushes(Mutex<BTreeMap<(Timestamp, Bytes), Timestamp>>);

impl Pushes {
    pub(crate) fn note(&self, lock: &Lock, ts: Timestamp) {
        let mut pushes = self.0.lock();
        pushes.retain(|_, other| other.time().0 + PUSH_LIFE_MS > ts.time().0);
        // A slice would keep the page of locks in memory.
        let known = pushes.entry((lock.start_ts, Bytes::copy_from_slice(&lock.primary))).or_default();
        *known = ts.max(*known);
    }

    /// Returns the least commit timestamp that the pushes leave to a lock.
    pub(crate) fn least_commit_ts(&self, lock: &Lock) -> Timestamp {
        self.0.lock().get(&(lock.start_ts, lock.primary.clone())).map_or(Timestamp::ZERO, |ts| ts.next())
    }
}
