//! Empty peers. A leader's message has created such a peer, which has no data, no log and no vote yet.

use std::time::Duration;

use store::{MembershipMessage, RaftEnvelope, StoreMessage};
use types::{Epoch, KeyRange, PeerId, PeerIdentity, PeerRole, Region, RegionId, StoreId, Term};

use crate::{
    CHILD, FIRST,
    cluster::{Cluster, STORES, heartbeat_body, led_on},
};

const SECOND: StoreId = StoreId(1_001);

/// A region without any peer that has data.
const NOWHERE: RegionId = RegionId(50);

/// Returns a heartbeat of a leader on the first store.
fn heartbeat(region_id: RegionId, to: PeerIdentity, term: u64) -> StoreMessage {
    let from = PeerIdentity { id: PeerId(9_001), store_id: FIRST, role: PeerRole::Voter };
    let body = heartbeat_body(types::Index(0));
    let message = raft::Message { from: from.id, to: to.id, term: Term(term), body };
    let range = Some(KeyRange::new("m", "n"));
    StoreMessage::Raft(RaftEnvelope {
        region_id,
        from,
        to,
        range,
        replicated_index: types::Index(0),
        is_quarantined: false,
        sync_mark: None,
        support_epoch: None,
        message,
    })
}

/// The peer learns of its removal while its term is being written to disk. Then its leader calls for it again.
#[test]
fn an_empty_peer_comes_back_while_what_it_wrote_is_under_way() {
    let mut cluster = Cluster::with_stores(2);
    let me = PeerIdentity { id: PeerId(9_002), store_id: SECOND, role: PeerRole::Learner };
    cluster.hang(SECOND, "log-writer");
    for term in [5, 6] {
        cluster.receive(SECOND, FIRST, heartbeat(NOWHERE, me, term));
    }
    assert!(cluster.status(SECOND, NOWHERE).is_some(), "it has begun");
    let region = Region {
        id: NOWHERE,
        range: KeyRange::new("m", "n"),
        epoch: Epoch { conf_version: 5, version: 3 },
        peers: vec![PeerIdentity { id: PeerId(9_001), store_id: FIRST, role: PeerRole::Voter }],
    };
    let removed = MembershipMessage::Removed { peer_id: me.id, region };
    cluster.receive(SECOND, FIRST, StoreMessage::Membership(removed));
    cluster.receive(SECOND, FIRST, heartbeat(NOWHERE, me, 6));
    cluster.resume(SECOND, "log-writer");
    cluster.advance(Duration::from_secs(1));
    assert!(cluster.status(SECOND, NOWHERE).is_some(), "a leader calls for it");
    cluster.advance(Duration::from_secs(5));
    assert!(cluster.status(SECOND, NOWHERE).is_none(), "it has ended");
    cluster.receive(SECOND, FIRST, heartbeat(NOWHERE, me, 6));
    assert_eq!(cluster.status(SECOND, NOWHERE).map(|status| status.term), Some(Term(6)));
}

/// A learner was added and removed again before the leader's first message to it arrived. Since then another peer
/// leads, and knows nothing of the learner.
#[test]
fn an_empty_peer_that_no_leader_knows_ends() {
    let mut cluster = Cluster::with_stores(4);
    cluster.grow_to_three_voters();
    let fourth = StoreId(1_003);
    let learner = PeerIdentity { id: PeerId(2_003), store_id: fourth, role: PeerRole::Learner };
    assert_eq!(cluster.admin(FIRST, led_on(SECOND)), Ok(()));
    cluster.advance(Duration::from_millis(300));
    assert_eq!(cluster.leader(RegionId::FIRST), Some(SECOND));
    cluster.receive(fourth, FIRST, heartbeat(RegionId::FIRST, learner, 2));
    assert!(cluster.status(fourth, RegionId::FIRST).is_some(), "it has begun");
    cluster.advance(Duration::from_secs(6));
    assert!(cluster.status(fourth, RegionId::FIRST).is_none(), "it has ended");
    assert!(!cluster.has_remains(fourth));
}

/// A store calls for peers of regions that do not exist. Their number is limited, and they end by themselves.
#[test]
fn empty_peers_are_bounded_and_do_not_stay() {
    let mut cluster = Cluster::with_stores(2);
    let before = cluster.peer_count(SECOND);
    let calls = (100_000..105_000).map(|id| {
        let me = PeerIdentity { id: PeerId(id), store_id: SECOND, role: PeerRole::Learner };
        heartbeat(RegionId(id), me, 1)
    });
    cluster.receive_all(SECOND, FIRST, calls.collect());
    assert_eq!(cluster.peer_count(SECOND) - before, 4_096);
    cluster.pass(Duration::from_secs(6));
    assert_eq!(cluster.peer_count(SECOND), before);
}

#[test]
fn a_long_range_goes_only_to_a_store_that_lacks_the_peer() {
    let mut cluster = Cluster::with_stores(4);
    cluster.grow_to_three_voters();
    let split = cluster.split_at(FIRST, "m".repeat(1_000).leak(), 7);
    assert_eq!(cluster.admin(FIRST, split), Ok(()));
    cluster.advance(Duration::from_secs(1));
    cluster.sent.clear();
    cluster.cut(FIRST);
    cluster.advance(Duration::from_secs(5));
    cluster.heal(FIRST);
    cluster.advance(Duration::from_secs(5));
    let has_range = |message: &StoreMessage| matches!(message, StoreMessage::Raft(it) if it.region_id == CHILD && it.range.is_some());
    assert!(!cluster.sent.iter().any(|(_, message)| has_range(message)));

    let fourth = StoreId(1_003);
    cluster.move_region(CHILD, 9, &[STORES[1], STORES[2], fourth].map(|id| (id.0 * 10, id)));
    assert_eq!(cluster.find_region(fourth, "z"), Some(CHILD));
}
