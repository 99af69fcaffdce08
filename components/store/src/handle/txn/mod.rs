//! The store's calls for [transactions](crate::txn): safe points, locks and waits.

mod admit;
mod barriers;
mod confirm;

use std::ops::ControlFlow;

use kv::{keys::TxnRow, read::Budget};
use types::{
    KeyRange,
    txn::{Lock, SafePoints},
};

use crate::{
    error::{Error, Result},
    handle::Store,
    limits::COUNT_SLICE_BYTES,
    mail::CollectorMail,
    txn::{Contention, LockWait},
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

    /// Returns whether this store's data has no version, lock or other row of transactions in a range; false if it cannot be read.
    /// The caller must prove that the data is current. Blocks.
    #[must_use]
    pub fn lacks_txn_rows(&self, range: &KeyRange) -> bool {
        let snapshot = self.inner.kv.snapshot();
        TxnRow::ALL.into_iter().map(|row| row.range(range)).all(|rows| {
            let mut is_empty = true;
            let scanned = snapshot.scan(&rows.start_key, &rows.end_key, false, &mut |_, _| {
                is_empty = false;
                ControlFlow::Break(())
            });
            scanned.is_ok() && is_empty
        })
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
