//! Leases as read workers see them. A region's view names stores and epochs, and one table of the store says how long each epoch
//! lasts. So a renewal touches no region.

use std::cmp::Reverse;

use parking_lot::RwLock;
use types::{Instant, StoreId, Term};

use crate::message::SupportEpoch;

/// A lease as a read worker checks it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseView {
    /// The term in which it was won.
    pub(crate) term: Term,
    /// The end of the lease, on this store's monotonic clock.
    pub(crate) until: Instant,
    /// Wall minus monotonic time when the acknowledged messages were made, in milliseconds. If it has grown since, the
    /// monotonic clock missed time.
    pub(crate) wall_lead_ms: i64,
}

/// The stores of the voters that fortify a leader, with its own. Many regions have the same ones.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Supporters {
    /// The size of a quorum.
    pub(crate) needed_count: usize,
    pub(crate) epochs: Box<[(StoreId, SupportEpoch)]>,
}

impl Supporters {
    /// Returns whether this store is a quorum by itself.
    pub(crate) fn need_only(&self, store: StoreId) -> bool {
        self.needed_count == 1 && self.epochs.iter().any(|(id, _)| *id == store)
    }
}

/// The last answer of each store to this one's requests for support, the newest first.
#[derive(Debug, Default)]
pub(crate) struct ReceivedSupport(RwLock<Vec<Answer>>);

#[derive(Debug)]
struct Answer {
    store_id: StoreId,
    epoch: SupportEpoch,
    asked_at: Instant,
    /// The lead of the wall clock at that time.
    wall_lead_ms: i64,
}

impl ReceivedSupport {
    pub(crate) fn renew(&self, store_id: StoreId, epoch: SupportEpoch, asked_at: Instant, wall_lead_ms: i64) {
        let mut answers = self.0.write();
        answers.retain(|answer| answer.store_id != store_id && asked_at < answer.asked_at + raft::LEASE);
        answers.push(Answer { store_id, epoch, asked_at, wall_lead_ms });
        answers.sort_by_key(|answer| Reverse(answer.asked_at));
    }

    /// Returns the lease that these supporters give. It may have ended.
    pub(crate) fn lease_of(&self, supporters: &Supporters, term: Term) -> Option<LeaseView> {
        let answers = self.0.read();
        let mut counted = answers.iter().filter(|it| supporters.epochs.contains(&(it.store_id, it.epoch)));
        let oldest = counted.nth(supporters.needed_count - 1)?;
        Some(LeaseView { term, until: oldest.asked_at + raft::LEASE, wall_lead_ms: oldest.wall_lead_ms })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_lasts_while_a_quorum_supports_it_in_the_fortified_epochs() {
        let (epoch, received) = (|number| SupportEpoch::new(0, number), ReceivedSupport::default());
        let epochs = (1..=3).map(|id| (StoreId(id), epoch(id))).collect();
        let supporters = Supporters { needed_count: 2, epochs };
        let after = |store, number, millis| {
            received.renew(StoreId(store), epoch(number), Instant::from_millis(millis), 0);
            received.lease_of(&supporters, Term(2)).map(|lease| lease.until)
        };
        assert_eq!(after(1, 1, 300), None, "one store is no quorum");
        assert_eq!(after(4, 4, 300), None, "this store has no voter");
        assert_eq!(after(2, 2, 100), Some(Instant::from_millis(500)));
        assert_eq!(after(3, 3, 200), Some(Instant::from_millis(600)));
        assert_eq!(after(3, 9, 300), Some(Instant::from_millis(500)), "no peer has fortified this epoch");
    }
}
