//! The transactions that this store's lock resolver has pushed.
//!
//! A push raises only the lock of the primary. Raising every lock would write a large transaction anew each second, so the store
//! remembers the primary's answer for the other locks. It stays true for good, and losing it only delays a watch until the next push.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use types::txn::{Lock, Timestamp};

use crate::limits::PUSH_LIFE_MS;

/// The timestamp after which a transaction commits, if at all, by its start timestamp and its primary.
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
