//! Peers with data that are told of their removal, and the conditions under which they believe it.

use std::time::Duration;

use store::{AdminAction, MembershipMessage, StoreMessage};
use types::{Epoch, Outcome, Region, RegionId, StoreId};

use crate::{
    FIRST,
    cluster::{Cluster, to_peers},
};

const SECOND: StoreId = StoreId(1_001);
const THIRD: StoreId = StoreId(1_002);

/// A store claims that a region continues without a peer, with a forged descriptor.
#[test]
fn one_store_alone_ends_no_peer_that_has_data() {
    let mut cluster = Cluster::three_voters();
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    cluster.advance(crate::COMMIT_WAIT);
    let region = cluster.region(FIRST);
    let on_third = region.find_peer_on(THIRD).expect("a peer lives there");
    let without = |stores: &[StoreId]| {
        let peers = region.peers.iter().filter(|peer| stores.contains(&peer.store_id)).copied().collect();
        let epoch = Epoch { conf_version: region.epoch.conf_version + 1, ..region.epoch };
        let region = Region { peers, epoch, ..(*region).clone() };
        StoreMessage::Membership(MembershipMessage::Removed { peer_id: on_third.id, region })
    };
    cluster.cut(THIRD);
    for stores in [&[SECOND][..], &[FIRST, SECOND], &[FIRST]] {
        for _ in 0..3 {
            cluster.receive(THIRD, SECOND, without(stores));
        }
    }
    cluster.advance(Duration::from_secs(10));
    assert_eq!(cluster.stored(THIRD, "a").as_deref(), Some(b"1".as_slice()));
    cluster.heal(THIRD);
    cluster.advance(Duration::from_secs(2));
    assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done));
    cluster.advance(Duration::from_millis(300));
    assert_eq!(cluster.stored(THIRD, "a").as_deref(), Some(b"2".as_slice()), "it goes on");
    // The peer believes a majority of the remaining voters.
    cluster.cut(THIRD);
    for store in [FIRST, SECOND] {
        cluster.receive(THIRD, store, without(&[FIRST, SECOND]));
    }
    cluster.advance(Duration::from_secs(1));
    assert!(!cluster.has_remains(THIRD));
}

/// The only voter of the region is on one store, so placement must confirm the removal. For that, the peer reports
/// itself to placement.
#[test]
fn a_peer_that_only_one_store_calls_removed_asks_placement() {
    let mut cluster = Cluster::with_stores(2);
    let first = cluster.region(FIRST).find_peer_on(FIRST).expect("a peer lives there").id.0;
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    cluster.set_peers(FIRST, 1, &[(first, FIRST), (2_001, SECOND)]);
    cluster.set_peers(FIRST, 2, &[(first, FIRST)]);
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.stored(SECOND, "a").as_deref(), Some(b"1".as_slice()));
    assert_eq!(cluster.status(SECOND, RegionId::FIRST).map(|status| status.leader), Some(None));
    assert!(cluster.store(SECOND).take_unconfirmed_removal());
    assert!(!cluster.store(FIRST).take_unconfirmed_removal());
    let region = (*cluster.region(FIRST)).clone();
    assert_eq!(cluster.admin(SECOND, AdminAction::DestroyPeer(region)), Ok(()));
    cluster.advance(Duration::from_secs(1));
    assert!(!cluster.has_remains(SECOND));
}

/// The confirmation does not delay a removal, because all remaining peers apply it within a heartbeat.
#[test]
fn a_removed_peer_hears_of_it_within_two_heartbeats() {
    let mut cluster = Cluster::with_stores(4);
    cluster.grow_to_three_voters();
    cluster.advance(Duration::from_millis(300));
    let remaining: Vec<_> =
        cluster.region(FIRST).peers.iter().filter(|peer| peer.store_id != THIRD).copied().collect();
    let action = to_peers(remaining.clone(), 2);
    assert_eq!(cluster.admin(FIRST, action), Ok(()));
    while cluster.region(FIRST).peers != remaining {
        cluster.advance(Duration::from_millis(1));
    }
    cluster.advance(Duration::from_millis(200));
    let left = cluster.status(THIRD, RegionId::FIRST);
    assert!(left.is_none_or(|status| status.region.is_none()), "its data goes");
}

#[test]
fn a_change_that_cannot_end_yields_to_the_next_goal_of_placement() {
    let mut cluster = Cluster::with_stores(3);
    let [_, absent, present] = crate::cluster::STORES;
    let first = cluster.region(FIRST).peers[0];
    cluster.cut(absent);
    for (change_id, store_id) in [(7, absent), (8, present)] {
        let peers =
            vec![first, types::PeerIdentity { id: types::PeerId(2_000 + change_id), store_id, ..first }];
        let (goal, epoch) = (types::Goal::Peers(peers.clone()), Some(cluster.region(FIRST).epoch));
        assert_eq!(cluster.admin(FIRST, store::AdminAction::Goal { goal, epoch, change_id }), Ok(()));
        cluster.advance(Duration::from_secs(3));
        assert_eq!(cluster.region(FIRST).peers == peers, store_id == present);
    }
}
