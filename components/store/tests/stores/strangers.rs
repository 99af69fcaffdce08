//! Messages from stores that have no peer of the region, as far as the receiver knows.

use std::time::Duration;

use store::{MembershipMessage, SnapshotHeader, StoreMessage};
use types::{Index, Outcome, PeerId, PeerIdentity, PeerRole, Region, RegionId, StoreId, Term};

use crate::{
    FIRST,
    cluster::{Cluster, led_on},
    faulty::{term, three_voters},
    snapshots::{header_of, snapshot_of},
};

const SECOND: StoreId = StoreId(1_001);
const THIRD: StoreId = StoreId(1_002);
const FOURTH: StoreId = StoreId(1_003);
const STRANGER: PeerIdentity = PeerIdentity { id: PeerId(9_001), store_id: FOURTH, role: PeerRole::Voter };

/// Repeats an attack on each peer for ten seconds, of a region that is awake and of one that sleeps.
fn has_no_effect(attack: impl Fn(&mut Cluster, PeerIdentity)) {
    for idle_seconds in [0, 60] {
        let mut cluster = three_voters();
        cluster.pass(Duration::from_secs(idle_seconds));
        assert_eq!(cluster.status(THIRD, RegionId::FIRST).map(|peer| peer.is_asleep), Some(idle_seconds > 0));
        let (region, before) = (cluster.region(FIRST), term(&cluster, FIRST));
        for victim in region.peers.iter().cycle().take(100) {
            attack(&mut cluster, *victim);
            cluster.advance(Duration::from_millis(100));
            assert_eq!(term(&cluster, victim.store_id), before);
            assert_eq!(cluster.stored(victim.store_id, "a").as_deref(), Some(b"1".as_slice()));
        }
    }
}

#[test]
fn a_stranger_deposes_no_leader() {
    has_no_effect(|cluster, victim| {
        let StoreMessage::Raft(mut forged) = cluster.late_heartbeat(FIRST, victim.store_id) else {
            panic!("it is one")
        };
        (forged.from, forged.message.from, forged.message.term) = (STRANGER, STRANGER.id, Term(100));
        cluster.receive(victim.store_id, FOURTH, StoreMessage::Raft(forged));
    });
}

#[test]
fn a_stranger_replaces_no_data() {
    has_no_effect(|cluster, victim| {
        let mut header =
            SnapshotHeader { from: STRANGER, term: Term(100), ..header_of(cluster, FIRST, victim) };
        (header.position.index, header.position.term) = (Index(100), Term(100));
        header.region.peers.push(STRANGER);
        cluster.receive_all(victim.store_id, FOURTH, snapshot_of(header, &[("a", "forged")]).into());
    });
}

#[test]
fn strangers_that_agree_end_no_peer() {
    has_no_effect(|cluster, victim| {
        let peers = vec![STRANGER, PeerIdentity { id: PeerId(9_002), store_id: StoreId(77), ..STRANGER }];
        let mut region = Region { peers, ..Region::clone(&cluster.region(FIRST)) };
        region.epoch.conf_version += 1;
        for member in &region.peers {
            let removed = MembershipMessage::Removed { peer_id: victim.id, region: region.clone() };
            cluster.receive(victim.store_id, member.store_id, StoreMessage::Membership(removed));
        }
    });
}

#[test]
fn a_peer_that_missed_the_addition_of_its_leader_follows_it() {
    let mut cluster = three_voters();
    let own = cluster.region(FIRST).peers[0].id.0;
    let disk = cluster.kill(THIRD);
    cluster.set_peers(FIRST, 2, &[(own, FIRST), (2_001, SECOND), (2_002, THIRD), (2_003, FOURTH)]);
    assert_eq!(cluster.admin(FIRST, led_on(FOURTH)), Ok(()));
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.put(FOURTH, "a", "2"), Ok(Outcome::Done));
    cluster.revive(THIRD, disk);
    cluster.advance(Duration::from_secs(5));
    assert_eq!(cluster.stored(THIRD, "a").as_deref(), Some(b"2".as_slice()));
}
