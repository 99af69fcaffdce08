//! The transfers that count towards [`SNAPSHOTS_MAX`](crate::limits::SNAPSHOTS_MAX), at the sender and at the receiver.
//!
//! A transfer with a store that has died or is cut off lasts until it times out. The regions that have lost a replica with that store may
//! need a snapshot for their quorum at just this time. So a stalled transfer leaves its place to those with other stores. It is
//! not cancelled, because it may have taken minutes, and its link may return.

use types::{Instant, StoreId};

use crate::limits::{SNAPSHOT_STALLED_AFTER, SNAPSHOTS_STALLED_MAX};

/// The part of a transfer that decides about its place.
#[derive(Clone, Copy)]
pub(super) struct Transfer {
    pub(super) other_store: StoreId,
    /// The time of its last progress.
    pub(super) moved_at: Instant,
}

impl Transfer {
    pub(super) fn is_stalled(self, now: Instant) -> bool {
        now.since(self.moved_at) >= SNAPSHOT_STALLED_AFTER
    }

    /// Returns whether it holds its place against a new transfer with this store, or with `None`, against every one.
    pub(super) fn holds_place(self, now: Instant, against: Option<StoreId>) -> bool {
        !self.is_stalled(now) || against == Some(self.other_store)
    }
}

/// Returns the number of places that a new transfer with this store finds taken.
pub(super) fn taken_count(
    now: Instant,
    transfers: impl ExactSizeIterator<Item = Transfer>,
    store: Option<StoreId>,
) -> usize {
    let least = transfers.len().saturating_sub(SNAPSHOTS_STALLED_MAX);
    transfers.filter(|it| it.holds_place(now, store)).count().max(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_stalled_transfers_leave_their_places_to_other_stores() {
        let now = Instant::ZERO + SNAPSHOT_STALLED_AFTER;
        let transfer =
            |&(store, moved_at): &(u64, Instant)| Transfer { other_store: StoreId(store), moved_at };
        let taken_counts = |all: &[(u64, Instant)]| {
            [Some(1), Some(2), None]
                .map(|store| taken_count(now, all.iter().map(transfer), store.map(StoreId)))
        };
        assert_eq!(taken_counts(&[(1, now), (1, Instant(1))]), [2, 2, 2]);
        assert_eq!(taken_counts(&[(1, Instant::ZERO), (2, now)]), [2, 1, 1]);
        assert_eq!(taken_counts(&[3, 4, 5, 6].map(|store| (store, Instant::ZERO))), [2, 2, 2]);
    }
}
