//! The stores that a region cannot do without: the one place that says whether a store may be retired.
//!
//! A region *needs* a store that its descriptor names when it has no live majority without that store's peer, or when
//! fewer live replicas than wanted would remain. A store that is silent may come back with its disk, so its id is not retired
//! before no region needs it.

use types::{PeerRole, Region, StoreId};

/// Returns whether a majority of a region's voters is on live stores: in both halves of a joint configuration.
pub fn has_live_majority(region: &Region, is_live: impl Fn(StoreId) -> bool) -> bool {
    types::has_majority(&region.peers, |peer| is_live(peer.store_id))
}

/// The number of a region's voters on live stores. One that a joint configuration is about to drop does not count.
pub fn live_replica_count(region: &Region, is_live: impl Fn(StoreId) -> bool) -> usize {
    let is_replica = |role| matches!(role, PeerRole::Voter | PeerRole::IncomingVoter);
    region.peers.iter().filter(|peer| is_replica(peer.role) && is_live(peer.store_id)).count()
}

/// Returns whether a region that should have `wanted_count` replicas needs the store `id`.
pub fn is_needed(
    region: &Region,
    id: StoreId,
    wanted_count: usize,
    is_live: impl Fn(StoreId) -> bool,
) -> bool {
    let is_live_without = |other| other != id && is_live(other);
    region.find_peer_on(id).is_some()
        && (!has_live_majority(region, is_live_without)
            || live_replica_count(region, is_live_without) < wanted_count)
}

#[cfg(test)]
mod tests {
    use types::{Epoch, KeyRange, PeerId, PeerIdentity, PeerRole::*, RegionId};

    use super::*;

    fn region(peers: &[(u64, PeerRole)]) -> Region {
        let peer = |(id, role): &(u64, PeerRole)| PeerIdentity {
            id: PeerId(*id),
            store_id: StoreId(*id),
            role: *role,
        };
        let peers = peers.iter().map(peer).collect();
        Region { id: RegionId(2), range: KeyRange::ALL, epoch: Epoch::FIRST, peers }
    }

    fn live(ids: &'static [u64]) -> impl Fn(StoreId) -> bool + Copy {
        |id| ids.contains(&id.0)
    }

    #[test]
    fn a_region_needs_a_store_until_others_have_what_it_has() {
        let three = region(&[(1, Voter), (2, Voter), (3, Voter)]);
        assert!(!is_needed(&three, StoreId(4), 3, live(&[])), "it has no peer there");
        assert!(is_needed(&three, StoreId(3), 3, live(&[1, 2])), "two copies would remain");
        assert!(is_needed(&three, StoreId(3), 1, live(&[1])), "one of three is no majority");
        assert!(is_needed(&three, StoreId(3), 3, live(&[1, 2, 3, 4])), "a live store is needed as well");
        let four = region(&[(1, Voter), (2, Voter), (3, Voter), (4, Voter)]);
        assert!(!is_needed(&four, StoreId(3), 3, live(&[1, 2, 4])));
        assert!(is_needed(&four, StoreId(3), 3, live(&[1, 2, 3])), "store 4 is silent");
    }

    #[test]
    fn a_joint_configuration_needs_a_majority_of_both_halves() {
        let joint = region(&[
            (1, Voter),
            (2, DemotingVoter),
            (3, DemotingVoter),
            (4, IncomingVoter),
            (5, IncomingVoter),
        ]);
        assert!(has_live_majority(&joint, live(&[1, 2, 4])));
        assert!(!has_live_majority(&joint, live(&[1, 4, 5])), "the outgoing half has one of three");
        assert!(!has_live_majority(&joint, live(&[1, 2, 3])), "the incoming half has one of three");
        assert_eq!(live_replica_count(&joint, live(&[1, 2, 4])), 2);
    }

    #[test]
    fn a_learner_is_needed_only_where_voters_are_missing() {
        let region = region(&[(1, Voter), (2, Voter), (3, Voter), (4, Learner)]);
        assert!(!is_needed(&region, StoreId(4), 3, live(&[1, 2, 3])));
        assert!(is_needed(&region, StoreId(4), 3, live(&[1])), "it may have what the voters have lost");
    }
}
