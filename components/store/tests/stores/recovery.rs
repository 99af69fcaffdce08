//! Stores that are lost for good: the fence, leaders without a quorum, and regions that begin anew (decision 0033).

use std::time::Duration;

use bytes::Bytes;
use raft::MessageBody;
use store::{AdminAction, Error};
use types::{
    Epoch, KeyRange, Outcome, PeerId, PeerIdentity, PeerRole, RecoveryOrder, Region, RegionId, StoreId,
};

use crate::{
    FIRST,
    cluster::{CHILD, Cluster},
    get, value,
};

const SECOND: StoreId = StoreId(1_001);
const THIRD: StoreId = StoreId(1_002);

/// Returns the only survivor of three stores, with a write that all three had.
fn survivor() -> Cluster {
    let mut cluster = Cluster::three_voters();
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    cluster.advance(Duration::from_millis(300));
    cluster.lose_power(&[SECOND, THIRD], &[]);
    cluster
}

fn is_refused(result: Result<(), Error>) -> bool {
    matches!(result, Err(Error::Refused(_)))
}

#[test]
fn a_survivor_leads_without_the_lost_and_keeps_what_it_has() {
    let mut cluster = survivor();
    let before = cluster.region(FIRST).epoch;
    assert!(
        is_refused(cluster.store(FIRST).recover(RecoveryOrder::Fence(vec![SECOND, THIRD]))),
        "they were heard a moment ago"
    );
    cluster.pass(Duration::from_secs(11));
    assert_eq!(cluster.leader(RegionId::FIRST), None);
    assert!(is_refused(cluster.store(FIRST).recover(RecoveryOrder::Fence(vec![FIRST]))));
    cluster
        .store(FIRST)
        .recover(RecoveryOrder::Force(vec![(RegionId::FIRST, vec![])]))
        .expect("the order is taken");
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.leader(RegionId::FIRST), None, "nobody was declared lost");
    cluster.store(FIRST).recover(RecoveryOrder::Fence(vec![SECOND, THIRD])).expect("both are silent");
    cluster
        .store(FIRST)
        .recover(RecoveryOrder::Force(vec![(RegionId::FIRST, vec![])]))
        .expect("the order is taken");
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.leader(RegionId::FIRST), Some(FIRST));
    assert_eq!(cluster.read(FIRST, get("a")), value("1"));
    assert_eq!(cluster.put(FIRST, "b", "2"), Ok(Outcome::Done));
    let region = cluster.region(FIRST);
    assert_eq!(region.epoch, before.after_recovery());
    assert_eq!(region.peers.iter().map(|peer| peer.store_id).collect::<Vec<_>>(), [FIRST]);
    let survey = cluster.store(FIRST).survey(Vec::new()).expect("memory does not fail");
    let of_region = survey.peers.iter().find(|peer| peer.region_id == RegionId::FIRST).expect("it is there");
    assert!(of_region.is_serving);
    assert_eq!(of_region.peers, region.peers);
}

#[test]
fn the_fence_outlives_a_restart_and_a_living_store_holds_everything_up() {
    let mut cluster = survivor();
    cluster.pass(Duration::from_secs(11));
    cluster.store(FIRST).recover(RecoveryOrder::Fence(vec![SECOND, THIRD])).expect("both are silent");
    cluster.restart(FIRST);
    assert_eq!(cluster.store(FIRST).lost_stores(), [SECOND, THIRD]);
    cluster.store(FIRST).recover(RecoveryOrder::Fence(vec![SECOND, THIRD])).expect("they are lost already");
    cluster
        .store(FIRST)
        .recover(RecoveryOrder::Force(vec![(RegionId::FIRST, vec![])]))
        .expect("the order is taken");
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.leader(RegionId::FIRST), None, "after a start, nobody has been silent for long");
    cluster.pass(Duration::from_secs(9));
    // A lost store returns. It is not obeyed, but it is heard.
    let term = cluster.status(FIRST, RegionId::FIRST).expect("it is there").term;
    let body = MessageBody::VoteRequest {
        is_pre_vote: false,
        is_forced: true,
        last_index: types::Index(9_999),
        last_term: term,
    };
    let mut request = cluster.message(FIRST, FIRST, body);
    let store::StoreMessage::Raft(envelope) = &mut request else { panic!("it is one") };
    let region = cluster.region(FIRST);
    envelope.from = region.find_peer_on(SECOND).expect("a peer lived there");
    envelope.message.from = envelope.from.id;
    envelope.message.term = term.next();
    cluster.receive(FIRST, SECOND, request);
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.status(FIRST, RegionId::FIRST).map(|status| status.term), Some(term));
    cluster
        .store(FIRST)
        .recover(RecoveryOrder::Force(vec![(RegionId::FIRST, vec![])]))
        .expect("the order is taken");
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.leader(RegionId::FIRST), None);
    cluster.pass(Duration::from_secs(10));
    cluster
        .store(FIRST)
        .recover(RecoveryOrder::Force(vec![(RegionId::FIRST, vec![])]))
        .expect("the order is taken");
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.leader(RegionId::FIRST), Some(FIRST));
}

/// Orders a store to discard its peer of region 2, and returns whether it still has the region's data.
fn keeps_data_after_discard(cluster: &mut Cluster, store: StoreId) -> bool {
    cluster.store(store).recover(RecoveryOrder::Discard(vec![RegionId::FIRST])).expect("the order is taken");
    cluster.advance(Duration::from_secs(3));
    let has_peer = cluster.status(store, RegionId::FIRST).is_some();
    assert_eq!(cluster.stored(store, "a").is_some(), has_peer, "the data ends with the peer");
    has_peer
}

#[test]
fn a_peer_without_a_leader_is_discarded_only_behind_the_fence() {
    let mut cluster = survivor();
    cluster.pass(Duration::from_secs(11));
    assert!(keeps_data_after_discard(&mut cluster, FIRST), "the other stores may return");
    cluster.store(FIRST).recover(RecoveryOrder::Fence(vec![SECOND, THIRD])).expect("both are silent");
    assert!(!keeps_data_after_discard(&mut cluster, FIRST));
    cluster.lose_power(&[FIRST], &[FIRST]);
    cluster.advance(Duration::from_secs(3));
    assert!(cluster.status(FIRST, RegionId::FIRST).is_none() && !cluster.has_remains(FIRST));
}

/// The region has moved away just before the loss, and placement knows that.
#[test]
fn placement_does_not_end_a_removed_peer_whose_successors_are_all_lost() {
    let mut cluster = survivor();
    cluster.pass(Duration::from_secs(11));
    cluster.store(FIRST).recover(RecoveryOrder::Fence(vec![SECOND, THIRD])).expect("both are silent");
    let mut moved = Region::clone(&cluster.region(FIRST));
    moved.peers.retain(|peer| peer.store_id != FIRST);
    moved.epoch.conf_version += 2;
    assert!(is_refused(cluster.admin(FIRST, AdminAction::DestroyPeer(moved))));
    cluster
        .store(FIRST)
        .recover(RecoveryOrder::Force(vec![(RegionId::FIRST, vec![])]))
        .expect("the order is taken");
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.read(FIRST, get("a")), value("1"));
}

#[test]
fn a_peer_with_a_leader_is_not_discarded() {
    let mut cluster = Cluster::three_voters();
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    cluster.lose_power(&[THIRD], &[]);
    cluster.pass(Duration::from_secs(11));
    for store in [SECOND, FIRST] {
        cluster.store(store).recover(RecoveryOrder::Fence(vec![THIRD])).expect("it is silent");
        assert!(keeps_data_after_discard(&mut cluster, store), "store {store}");
    }
    assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done));
}

#[test]
fn a_region_begins_anew_where_its_keys_are_free() {
    let mut cluster = Cluster::with_stores(2);
    let bootstrapped = |store: StoreId, start_key: &'static str| Region {
        id: CHILD,
        range: KeyRange { start_key: Bytes::from(start_key), end_key: KeyRange::ALL.end_key },
        epoch: Epoch::FIRST.after_recovery(),
        peers: vec![PeerIdentity { id: PeerId(9_000), store_id: store, role: PeerRole::Voter }],
    };
    cluster
        .store(FIRST)
        .recover(RecoveryOrder::Found(vec![bootstrapped(FIRST, "m")]))
        .expect("the order is taken");
    cluster.advance(Duration::from_secs(1));
    assert!(cluster.status(FIRST, CHILD).is_none(), "region 2 has these keys here");
    for _ in 0..2 {
        cluster
            .store(SECOND)
            .recover(RecoveryOrder::Found(vec![bootstrapped(SECOND, "m")]))
            .expect("the order is taken");
    }
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.leaders(CHILD), [SECOND]);
    cluster.restart(SECOND);
    cluster.advance(Duration::from_secs(3));
    assert_eq!(cluster.leaders(CHILD), [SECOND]);
    assert_eq!(cluster.find_region(SECOND, "x"), Some(CHILD));
}
