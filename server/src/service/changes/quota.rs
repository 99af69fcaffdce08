//! The number of a store's watches, and the memory of the responses that their consumers have not read.
//!
//! Every watch has an equal share, in which small responses always pass. Larger ones take from a pool. Pages shrink as the pool
//! fills, and slow consumers get only a part of it. So they cannot stop a consumer that keeps up, nor gets and scans.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use telemetry::names;
use tonic::Status;

use crate::service::limits::{
    CALLER_WATCHES_PART, LEDGER_BYTES_PER_WATCH, WATCH_SHARES_PART, WATCHES_MAX, WATCHES_MIN,
};

#[derive(Clone, Default)]
pub(super) struct Quota(Arc<Mutex<Uses>>);

#[derive(Default)]
struct Uses {
    all: Use,
    by_caller: BTreeMap<String, Use>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Use {
    watch_count: u64,
    pool_bytes: u64,
}

/// A watch's place in the quota.
pub(super) struct Slot {
    taken: Taken,
    shares_bytes: u64,
}

/// A part of the quota, until this is dropped.
pub(super) struct Taken {
    quota: Quota,
    caller: String,
    amount: Use,
}

impl Quota {
    /// Admits a watch to a store with this `memory_limit`.
    pub(super) fn enter(&self, caller: &str, limit_bytes: u64) -> Result<Slot, Status> {
        let count_max = (limit_bytes / LEDGER_BYTES_PER_WATCH).clamp(WATCHES_MIN, WATCHES_MAX);
        let own_max = count_max / CALLER_WATCHES_PART;
        let fits = |all: Use, own: Use| all.watch_count < count_max && own.watch_count < own_max;
        let taken = self.take(caller, Use { watch_count: 1, pool_bytes: 0 }, fits).ok_or_else(|| {
            Status::unavailable(format!(
                "this store serves at most {count_max} watches, and {own_max} of one caller: use another store, or wider ranges"
            ))
        })?;
        metrics::gauge!(names::WATCHES).increment(1);
        Ok(Slot { taken, shares_bytes: limit_bytes / WATCH_SHARES_PART })
    }

    /// Takes an amount if `fits` agrees with the use of all callers, and with that of this one.
    fn take(&self, caller: &str, amount: Use, fits: impl FnOnce(Use, Use) -> bool) -> Option<Taken> {
        let Uses { all, by_caller } = &mut *self.0.lock();
        fits(*all, by_caller.get(caller).copied().unwrap_or_default()).then(|| {
            for sum in [all, by_caller.entry(caller.to_owned()).or_default()] {
                sum.watch_count += amount.watch_count;
                sum.pool_bytes += amount.pool_bytes;
            }
            Taken { quota: self.clone(), caller: caller.to_owned(), amount }
        })
    }
}

impl Slot {
    /// Returns the bytes of rows for the next response. Its encoding may be larger than they are.
    pub(super) fn page_bytes(&self, is_slow: bool) -> usize {
        let all = self.taken.quota.0.lock().all;
        let free_bytes = if is_slow { 0 } else { (2 * self.shares_bytes).saturating_sub(all.pool_bytes) };
        usize::try_from((self.shares_bytes / all.watch_count / 2).max(free_bytes / 4)).unwrap_or(usize::MAX)
    }

    /// Takes the memory of a response. One row may be larger than the pool, so only the bytes before it count.
    pub(super) fn admit(&self, bytes: usize, is_slow: bool) -> Option<Taken> {
        let Taken { quota, caller, .. } = &self.taken;
        let share_bytes = self.shares_bytes / quota.0.lock().all.watch_count;
        let pool_bytes = Some(bytes as u64).filter(|bytes| *bytes > share_bytes).unwrap_or(0);
        quota.take(caller, Use { watch_count: 0, pool_bytes }, |all, own| {
            // Consumers that have just stalled do not count as slow yet, so other callers need more than the fast ones get.
            let doublings = u8::from(!is_slow) + u8::from(own.pool_bytes == 0);
            pool_bytes == 0 || all.pool_bytes < self.shares_bytes << doublings
        })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        metrics::gauge!(names::WATCHES).decrement(1);
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        let Uses { all, by_caller } = &mut *self.quota.0.lock();
        for sum in [all].into_iter().chain(by_caller.get_mut(&self.caller)) {
            sum.watch_count -= self.amount.watch_count;
            sum.pool_bytes -= self.amount.pool_bytes;
        }
        if by_caller.get(&self.caller) == Some(&Use::default()) {
            by_caller.remove(&self.caller);
        }
    }
}
