//! The store's calls for [transactions](crate::txn): safe points, locks and waits.

mod admit;
mod barriers;
mod confirm;

use std::sync::Arc;

use kv::{keys::TxnRow, read::Budget};
use types::{
    KeyRange, RegionId, Request,
    txn::{Lock, SafePoints, Timestamp},
};

use crate::{
    disk::has_no_rows,
    error::{Error, Result},
    handle::Store,
    limits::COUNT_SLICE_BYTES,
    mail::CollectorMail,
    txn::{
        Contention, LockWait, Tenure,
        gates::{DeletionGate, range_to_gate},
    },
};

impl Store {
    pub fn set_safe_points(&self, points: &SafePoints) {
        if self.inner.txns.raise_safe_points(points) {
            self.inner.router.collector.send(CollectorMail::Look);
        }
    }

    /// Returns the first locks of a range in the regions that this store leads, and the rest of the range. It wakes no region,
    /// and may miss the newest locks. Blocks.
    pub fn find_locks(&self, range: &KeyRange) -> Result<(Vec<Lock>, Option<KeyRange>)> {
        let found =
            kv::txn::find_locks(range, &*self.inner.kv.snapshot(), &mut Budget::new(COUNT_SLICE_BYTES));
        let (mut locks, rest) =
            found.map_err(|error| Error::Refused(format!("the locks cannot be read: {error}")))?;
        let view_of = |lock: &Lock| self.inner.views.find(self.inner.directory.find(&lock.key)?);
        locks.retain(|lock| view_of(lock).is_some_and(|view| view.is_leader()));
        Ok((locks, rest))
    }

    /// Returns whether a feed has this key, as far as the store knows.
    #[must_use]
    pub fn is_in_feed(&self, key: &[u8]) -> bool {
        self.inner.journals.settings.lock().0.has_key(key)
    }

    /// Lets watches pass the locks of a transaction up to `ts`. Its primary has answered that it commits later, if at all.
    pub fn on_pushed(&self, lock: &Lock, ts: Timestamp) {
        self.inner.txns.pushes.note(lock, ts);
    }

    /// Closes a gate, if this store leads the region and the request is a deletion that needs one.
    #[must_use]
    pub fn close_gate(&self, region_id: RegionId, request: &Request) -> Option<Arc<DeletionGate>> {
        let range = range_to_gate(request, self.inner.version.get())?;
        let (tenure, region) =
            self.inner.views.find(region_id)?.read(|state| Tenure::of(state).zip(state.region.clone()))?;
        let part = region.range.contains_key(&range.start_key).then(|| range.intersection(&region.range))?;
        Some(self.inner.txns.gates.close(region_id, tenure, part, self.inner.txns.gc_safe_point()))
    }

    /// Returns whether the deletion of some of these keys is under way.
    #[must_use]
    pub fn has_gate(&self, region_id: RegionId, range: &KeyRange) -> bool {
        self.inner.txns.gates.has(region_id, range)
    }

    /// Looks at the first versions in a part of a gate's range. Returns the write that keeps their statuses, if they need one, and the
    /// rest of the part. Blocks.
    pub fn find_statuses(
        &self,
        gate: &DeletionGate,
        part: &KeyRange,
    ) -> Result<(Option<Request>, Option<KeyRange>)> {
        let found = kv::txn::find_recent(
            part,
            gate.safe_point,
            &*self.inner.kv.snapshot(),
            &mut Budget::new(COUNT_SLICE_BYTES),
        );
        let (keys, rest) =
            found.map_err(|error| Error::Refused(format!("the versions cannot be read: {error}")))?;
        Ok(((!keys.is_empty()).then(|| gate.keep_statuses(keys)), rest))
    }

    /// Returns whether this store's data has no version or lock in a range; false if it cannot be read. The caller must prove that the
    /// data is current. Blocks.
    #[must_use]
    pub fn lacks_txn_rows(&self, range: &KeyRange) -> bool {
        let snapshot = self.inner.kv.snapshot();
        // A deletion leaves the status records to the garbage collection.
        let kinds = TxnRow::ALL.into_iter().filter(|row| *row != TxnRow::Mark);
        kinds.map(|row| row.range(range)).all(|rows| has_no_rows(&rows.start_key, &rows.end_key, &*snapshot))
    }

    /// Returns the counts since the store has started.
    #[must_use]
    pub fn contention(&self) -> Contention {
        *self.inner.txns.contention.lock()
    }

    /// Returns the requests that wait for locks here.
    #[must_use]
    pub fn lock_waits(&self) -> Vec<LockWait> {
        self.inner.txns.waits.lock().values().flatten().cloned().collect()
    }
}
