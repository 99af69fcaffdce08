//! The behaviour and the exact costs of a few stores in one process. Their disks are in memory, their network loses
//! nothing unless a test asks for it, and the test moves their clocks. (The simulator tests random faults.)

mod clocks;
mod cluster;
mod corruption;
mod crashes;
mod disk_readers;
mod empty_peers;
mod expiry;
mod faulty;
mod fitness;
mod handovers;
mod large_reads;
mod leases;
mod ledger;
mod load;
mod loads;
mod logs;
mod memory;
mod merge_hazards;
mod merges;
mod mortal;
mod newcomers;
mod quarantine;
mod recovery;
mod removals;
mod replicas;
mod reports;
mod restores;
mod sessions;
mod sizes;
mod slow_kv;
mod snapshots;
mod splits;
mod steps;
mod strangers;
mod support;
mod suspects;
mod tokens;
mod transactions;
mod trash;
mod truncation;
mod versions;
mod waiting;
mod watches;
mod wrong_clock;

use std::time::Duration;

use bytes::Bytes;
use raft::MessageBody;
use store::{AdminAction, Error, Lane, StoreMessage};
use types::{Answer, Outcome, PeerId, PeerIdentity, PeerRole, Query, RegionId, StoreId};

use self::{
    cluster::{CHILD, Cluster, heartbeat_body, led_on, to_peers},
    snapshots::{header_of, snapshot_of},
};

const FIRST: StoreId = StoreId(1_000);
/// The longest time until followers learn of a commit that no append carries.
const COMMIT_WAIT: Duration = Duration::from_millis(400);

fn get(key: &'static str) -> Query {
    Query::Get { key: Bytes::from_static(key.as_bytes()) }
}

fn value(text: &'static str) -> store::Result<Answer> {
    Ok(Answer::Value(Some(Bytes::from_static(text.as_bytes()))))
}

#[test]
fn one_store_serves_after_init() {
    let mut cluster = Cluster::with_stores(1);
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    assert_eq!(cluster.read(FIRST, get("a")), value("1"));
    assert_eq!(cluster.read(FIRST, get("b")), Ok(Answer::Value(None)));
}

/// Neither a flipped bit in a term nor a faulty store can depose a leader or prevent elections.
#[test]
fn a_message_with_an_absurd_term_changes_nothing() {
    let mut cluster = Cluster::three_voters();
    let second = StoreId(1_001);
    let mut message = cluster.message(FIRST, second, heartbeat_body(types::Index(0)));
    let StoreMessage::Raft(envelope) = &mut message else { panic!("it is one") };
    envelope.message.term = types::Term(u64::MAX / 2 - 1);
    cluster.receive(second, FIRST, message);
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.leader(RegionId::FIRST), Some(FIRST));
    assert_eq!(cluster.admin(FIRST, led_on(second)), Ok(()));
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.leader(RegionId::FIRST), Some(second));
}

#[test]
fn new_peers_start_by_snapshot_and_then_vote() {
    let mut cluster = Cluster::with_stores(3);
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    cluster.grow_to_three_voters();
    let region = cluster.region(FIRST);
    assert_eq!(region.peers.iter().filter(|peer| peer.role == PeerRole::Voter).count(), 3);
    // From now on a write needs two of three stores, and reaches all of them.
    assert_eq!(cluster.put(FIRST, "b", "2"), Ok(Outcome::Done));
    cluster.advance(COMMIT_WAIT);
    for store in cluster.stores() {
        assert_eq!(cluster.stored(store, "a").as_deref(), Some(b"1".as_slice()), "store {store}");
        assert_eq!(cluster.stored(store, "b").as_deref(), Some(b"2".as_slice()), "store {store}");
    }
}

#[test]
fn the_empty_key_reaches_new_peers() {
    let mut cluster = Cluster::with_stores(3);
    assert_eq!(cluster.put(FIRST, "", "1"), Ok(Outcome::Done));
    cluster.grow_to_three_voters();
    assert!(cluster.stores().into_iter().all(|id| cluster.stored(id, "").is_some()));
}

/// The leader must not conclude from a short log that a peer lacks little. Only its data counts.
#[test]
fn a_peer_that_has_no_data_yet_does_not_become_a_voter() {
    let mut cluster = Cluster::with_stores(3);
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    let third = StoreId(1_002);
    // The third store answers heartbeats, but gets no snapshot.
    cluster.lose(move |_, to, message| to == third && matches!(message, StoreMessage::Snapshot(_)));
    let peer = |id: u64, store: u64| PeerIdentity {
        id: PeerId(id),
        store_id: StoreId(store),
        role: PeerRole::Voter,
    };
    let first = cluster.region(FIRST).peers[0];
    let peers = vec![first, peer(2_001, 1_001), peer(2_002, 1_002)];
    let action = to_peers(peers.clone(), 1);
    assert_eq!(cluster.admin(FIRST, action), Ok(()));
    cluster.advance(Duration::from_secs(3));
    let role = |cluster: &Cluster| cluster.region(FIRST).find_peer_on(third).map(|peer| peer.role);
    assert_eq!(role(&cluster), Some(PeerRole::Learner));
    cluster.lose_nothing();
    cluster.advance(Duration::from_secs(3));
    assert_eq!(cluster.region(FIRST).peers, peers);
    assert_eq!(cluster.stored(third, "a").as_deref(), Some(b"1".as_slice()));
}

/// The same holds for a peer whose store has never answered, however recent its addition is. A joint entry could not be
/// committed without it.
#[test]
fn a_peer_that_was_never_heard_does_not_become_a_voter() {
    let mut cluster = Cluster::with_stores(3);
    cluster.cut(StoreId(1_002));
    let peers = [cluster.region(FIRST).peers.clone(), voters(&[2_002])].concat();
    let action = to_peers(peers.clone(), 1);
    assert_eq!(cluster.admin(FIRST, action), Ok(()));
    for _ in 0..20 {
        let put = cluster.start_put(FIRST, "a", "1");
        cluster.advance(Duration::from_millis(50));
        let answer = put.lock().expect("no test panics here").take();
        assert_eq!(answer, Some(Ok(Outcome::Done)), "the region goes on meanwhile");
    }
    cluster.heal(StoreId(1_002));
    cluster.advance(Duration::from_secs(3));
    assert_eq!(cluster.region(FIRST).peers, peers);
}

fn voters(ids: &[u64]) -> Vec<PeerIdentity> {
    let peer =
        |id: &u64| PeerIdentity { id: PeerId(*id), store_id: StoreId(*id - 1_000), role: PeerRole::Voter };
    ids.iter().map(peer).collect()
}

/// A caller cancels its change with the change's id. The region stays as it is, and other changes are possible again.
#[test]
fn a_cancelled_change_stops() {
    let mut cluster = Cluster::with_stores(3);
    let first = cluster.region(FIRST).peers.clone();
    let third = StoreId(1_002);
    cluster.cut(third);
    let peers = [first.clone(), voters(&[2_001, 2_002])].concat();
    let action = to_peers(peers, 1);
    assert_eq!(cluster.admin(FIRST, action.clone()), Ok(()));
    cluster.advance(Duration::from_secs(1));
    let is_learner = |cluster: &Cluster| {
        cluster.region(FIRST).find_peer_on(third).is_some_and(|peer| peer.role == PeerRole::Learner)
    };
    assert!(is_learner(&cluster), "it waits for the third store");
    let others = to_peers(first.clone(), 2);
    let refused = cluster.admin(FIRST, others.clone());
    assert!(matches!(refused, Err(Error::Changing { change_id: 1, .. })), "{refused:?}");
    // The same change again has no effect.
    assert_eq!(cluster.admin(FIRST, action), Ok(()));
    let as_it_is = to_peers(cluster.region(FIRST).peers.clone(), 1);
    assert_eq!(cluster.admin(FIRST, as_it_is), Ok(()));
    cluster.heal(third);
    cluster.advance(Duration::from_secs(1));
    assert!(is_learner(&cluster), "nobody wants it to vote any more");
    assert_eq!(cluster.admin(FIRST, others), Ok(()));
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.region(FIRST).peers, first);
}

/// A request from before a peer's removal must not add the peer again, because its id is used up.
#[test]
fn a_peer_whose_removal_is_under_way_is_not_added_again() {
    let mut cluster = Cluster::with_stores(3);
    let first = cluster.region(FIRST).peers.clone();
    let third = PeerIdentity { role: PeerRole::Learner, ..voters(&[2_002])[0] };
    let with_third = [first.clone(), voters(&[2_001]), vec![third]].concat();
    assert_eq!(cluster.admin(FIRST, to_peers(with_third.clone(), 1)), Ok(()));
    cluster.advance(Duration::from_secs(2));
    assert_eq!(cluster.region(FIRST).peers, with_third);
    cluster.hang(FIRST, "apply-0");
    let without_third = [first, voters(&[2_001])].concat();
    let change = to_peers(without_third.clone(), 2);
    assert_eq!(cluster.admin(FIRST, change), Ok(()));
    cluster.advance(Duration::from_millis(100));
    let as_it_was = to_peers(with_third, 2);
    let refused = cluster.admin(FIRST, as_it_was);
    assert!(matches!(refused, Err(Error::EpochNotMatch { .. })), "{refused:?}");
    cluster.resume(FIRST, "apply-0");
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.region(FIRST).peers, without_third);
}

#[test]
fn gets_of_a_hot_key_append_nothing_and_send_no_raft_message() {
    let mut cluster = Cluster::three_voters();
    assert_eq!(cluster.put(FIRST, "hot", "1"), Ok(Outcome::Done));
    cluster.advance(Duration::from_millis(200));
    let last = cluster.last_index(FIRST);
    cluster.sent.clear();
    for _ in 0..10_000 {
        assert_eq!(cluster.read(FIRST, get("hot")), value("1"));
    }
    assert_eq!(cluster.last_index(FIRST), last, "a read appends nothing");
    let raft = cluster.sent.iter().filter(|(_, message)| matches!(message, StoreMessage::Raft(_))).count();
    assert_eq!(raft, 0, "a read involves no peer");
}

#[test]
fn an_entry_commits_while_the_leaders_fsync_hangs() {
    let mut cluster = Cluster::three_voters();
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    let before = cluster.commit_index(FIRST);
    cluster.hang(FIRST, "log-writer");
    let pending = cluster.start_put(FIRST, "a", "2");
    cluster.advance(Duration::from_secs(1));
    assert!(cluster.commit_index(FIRST) > before, "two followers are a quorum");
    assert!(cluster.commit_index(StoreId(1_001)) > before, "and they learn of it");
    cluster.resume(FIRST, "log-writer");
    assert_eq!(cluster.finish(pending), Ok(Outcome::Done));
}

#[test]
fn leadership_moves_on_request_and_requests_are_sent_on() {
    let mut cluster = Cluster::three_voters();
    assert_eq!(cluster.admin(FIRST, led_on(StoreId(1_001))), Ok(()));
    cluster.advance(Duration::from_secs(1));
    assert_eq!(
        cluster.put(FIRST, "a", "1"),
        Err(Error::NotLeader {
            region_id: RegionId::FIRST,
            leader: cluster.region(FIRST).find_peer_on(StoreId(1_001))
        })
    );
    assert_eq!(cluster.put(StoreId(1_001), "a", "1"), Ok(Outcome::Done));
}

#[test]
fn a_write_waits_while_the_leadership_is_handed_over() {
    let mut cluster = Cluster::three_voters();
    // The successor is cut off and never catches up, so the transfer times out, and the old leader carries out the write.
    cluster.cut(StoreId(1_001));
    assert_eq!(cluster.put(FIRST, "a", "0"), Ok(Outcome::Done));
    cluster.admin(FIRST, led_on(StoreId(1_001))).expect("it is begun");
    let last = cluster.last_index(FIRST);
    let put = cluster.start_put(FIRST, "a", "1");
    assert_eq!(cluster.last_index(FIRST), last, "it waits");
    assert_eq!(cluster.finish(put), Ok(Outcome::Done));

    // After a successful transfer, the old leader refers the write to the new one.
    cluster.heal(StoreId(1_001));
    cluster.advance(Duration::from_secs(1));
    cluster.hang(StoreId(1_002), "raft");
    cluster.admin(FIRST, led_on(StoreId(1_002))).expect("it is begun");
    let put = cluster.start_put(FIRST, "b", "2");
    cluster.resume(StoreId(1_002), "raft");
    let sent_on = cluster.finish(put);
    assert!(matches!(sent_on, Err(Error::NotLeader { .. })), "{sent_on:?}");
}

#[test]
fn a_restarted_store_has_what_it_acknowledged() {
    let mut cluster = Cluster::with_stores(1);
    for number in 0..100 {
        assert_eq!(cluster.put(FIRST, "a", ["x", "y", "z"][number % 3]), Ok(Outcome::Done));
    }
    cluster.restart(FIRST);
    cluster.advance(Duration::from_secs(2));
    assert_eq!(cluster.read(FIRST, get("a")), value("x"));
}

#[test]
fn a_store_that_was_away_catches_up_by_snapshot_once_the_log_is_gone() {
    let mut cluster = Cluster::three_voters();
    cluster.cut(StoreId(1_002));
    for number in 0..200 {
        assert_eq!(cluster.put(FIRST, ["a", "b", "c"][number % 3], "later"), Ok(Outcome::Done));
    }
    // Upkeep flushes the data, and then truncates the log.
    cluster.advance(Duration::from_secs(1));
    cluster.sent.clear();
    cluster.heal(StoreId(1_002));
    cluster.advance(Duration::from_secs(3));
    assert!(cluster.sent.iter().any(|(lane, _)| *lane == Lane::Snapshot), "the log no longer reaches back");
    assert_eq!(cluster.stored(StoreId(1_002), "c").as_deref(), Some(b"later".as_slice()));
}

#[test]
fn a_follower_answers_when_asked_to_by_read_index() {
    let mut cluster = Cluster::three_voters();
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    assert_eq!(cluster.read_replica(StoreId(1_001), get("a")), value("1"));
    assert!(matches!(cluster.read(StoreId(1_001), get("a")), Err(Error::NotLeader { .. })));
    let asked = |message: &StoreMessage| matches!(message, StoreMessage::Raft(envelope) if matches!(envelope.message.body, MessageBody::ReadIndexRequest { .. }));
    assert!(cluster.sent.iter().any(|(_, message)| asked(message)));
}

#[test]
fn malformed_and_misplaced_writes_are_refused_before_the_log() {
    let mut cluster = Cluster::with_stores(1);
    cluster.put(FIRST, "a", "1").expect("the store serves");
    let last = cluster.last_index(FIRST);
    assert!(matches!(cluster.put(FIRST, &"k".repeat(100_000), "1"), Err(Error::Invalid(_))));
    let wrong_peer = cluster.put_to_peer(FIRST, PeerId(7), FIRST);
    assert!(matches!(wrong_peer, Err(Error::PeerMismatch { .. })), "{wrong_peer:?}");
    let wrong_store = cluster.put_to_peer(FIRST, PeerId(1_002), StoreId(9));
    assert!(matches!(wrong_store, Err(Error::StoreNotMatch { .. })), "{wrong_store:?}");
    assert_eq!(cluster.last_index(FIRST), last);
}

#[test]
fn a_second_change_waits_for_the_first() {
    let mut cluster = Cluster::with_stores(3);
    cluster.put(FIRST, "a", "1").expect("the store serves");
    let mut goal = cluster.region(FIRST).peers.clone();
    goal.push(PeerIdentity { id: PeerId(2_001), store_id: StoreId(1_001), role: PeerRole::Voter });
    // The new peer never catches up, so the change does not end.
    cluster.cut(StoreId(1_001));
    let first = to_peers(goal.clone(), 7);
    assert_eq!(cluster.admin(FIRST, first.clone()), Ok(()));
    assert_eq!(cluster.admin(FIRST, first), Ok(()), "the same change again is the same");
    let other = to_peers(goal, 8);
    let refused = cluster.admin(FIRST, other);
    assert!(matches!(refused, Err(Error::Changing { change_id: 7, .. })), "{refused:?}");
}

#[test]
fn placement_hears_of_its_leader_when_that_changes_and_not_with_every_write() {
    let mut cluster = Cluster::with_stores(1);
    let reported = |cluster: &Cluster| cluster.placement.leaders.lock().expect("no test panics here").clone();
    assert_eq!(reported(&cluster).last(), Some(&(Some(FIRST), Some(types::Term(2)))));
    let before = reported(&cluster).len();
    assert!(before <= 4, "{before} times, for one election");
    let context =
        store::RequestContext { region_id: RegionId::PLACEMENT, ..store::RequestContext::default() };
    for number in 0..100 {
        let key = Bytes::from(format!("row-{number}"));
        let txn = types::PlacementTxn {
            term: types::Term(2),
            conditions: Vec::new(),
            writes: vec![(key, Some(Bytes::new()))],
        };
        let outcome = cluster.submit(FIRST, context, types::Command::Placement(txn));
        assert_eq!(outcome, Ok(Outcome::Placement { is_committed: true }));
    }
    cluster.advance(Duration::from_secs(10));
    assert_eq!(reported(&cluster).len(), before, "the leader is the same");
}

#[test]
fn a_removed_peer_ends_and_the_region_can_come_back_under_another_id() {
    let mut cluster = Cluster::three_voters();
    let (second, third) = (StoreId(1_001), StoreId(1_002));
    let first_peer = cluster.region(FIRST).find_peer_on(FIRST).expect("it has a peer there").id.0;
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    cluster.set_peers(FIRST, 2, &[(first_peer, FIRST), (2_001, second)]);
    assert!(!cluster.has_remains(third), "log, rows and data are gone");
    assert!(cluster.has_remains(second));
    // No message can bring the peer back ...
    let region = cluster.region(FIRST);
    let leader = region.find_peer_on(FIRST).expect("it has a peer there");
    let old = PeerIdentity { id: PeerId(2_002), store_id: third, role: PeerRole::Voter };
    let heartbeat = raft::Message {
        from: leader.id,
        to: old.id,
        term: types::Term(9),
        body: heartbeat_body(types::Index(0)),
    };
    let envelope = store::RaftEnvelope {
        replicated_index: types::Index(0),
        is_quarantined: false,
        sync_mark: None,
        support_epoch: None,
        region_id: RegionId::FIRST,
        from: leader,
        to: old,
        range: Some(region.range.clone()),
        message: heartbeat,
    };
    cluster.receive(third, FIRST, StoreMessage::Raft(envelope));
    assert!(!cluster.has_remains(third), "an old message brings nothing back");
    // The removed peer's store can get a peer with another id, also after a restart.
    cluster.set_peers(FIRST, 3, &[(first_peer, FIRST), (2_001, second), (3_002, third)]);
    assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done));
    cluster.advance(COMMIT_WAIT);
    assert_eq!(cluster.stored(third, "a").as_deref(), Some(b"2".as_slice()));
    cluster.restart(third);
    cluster.advance(Duration::from_secs(2));
    assert_eq!(cluster.stored(third, "a").as_deref(), Some(b"2".as_slice()));
}

/// The leader loses the entry that adds a peer after other stores have learned of it. The new peer is empty, asks for
/// its region, and learns that the region does not have it. Placement repeats the operation with the same peer.
#[test]
fn a_peer_whose_addition_was_lost_may_be_added_again() {
    let mut cluster = Cluster::with_stores(3);
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    cluster.hang(FIRST, "log-writer");
    cluster.lose(|_, _, message| matches!(message, StoreMessage::Snapshot(_)));
    let mut peers = cluster.region(FIRST).peers.clone();
    peers.push(PeerIdentity { id: PeerId(2_001), store_id: StoreId(1_001), role: PeerRole::Voter });
    let addition = to_peers(peers, 1);
    drop(cluster.start_admin(FIRST, addition.clone()));
    cluster.advance(Duration::from_millis(5));
    cluster.lose_power(&[FIRST], &[FIRST]);
    cluster.resume(FIRST, "log-writer");
    assert!(cluster.status(StoreId(1_001), RegionId::FIRST).is_some(), "it has begun, empty");
    // The peer has time to ask.
    cluster.advance(Duration::from_secs(7));
    cluster.lose_nothing();
    assert!(cluster.status(StoreId(1_001), RegionId::FIRST).is_none(), "nobody has added it");
    assert_eq!(cluster.admin(FIRST, addition), Ok(()));
    cluster.advance(Duration::from_secs(2));
    assert_eq!(cluster.stored(StoreId(1_001), "a").as_deref(), Some(b"1".as_slice()));
    assert_eq!(cluster.region(FIRST).peers.len(), 2);
}

/// A region can begin with much data and a short log, so a new peer that lacks few entries can still lack all data.
#[test]
fn a_peer_without_data_gets_no_vote_however_short_the_log_is() {
    let mut cluster = Cluster::with_stores(3);
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    cluster.lose(|_, _, message| matches!(message, StoreMessage::Snapshot(_)));
    let mut peers = cluster.region(FIRST).peers.clone();
    peers.push(PeerIdentity { id: PeerId(2_001), store_id: StoreId(1_001), role: PeerRole::Voter });
    assert_eq!(cluster.admin(FIRST, to_peers(peers, 1)), Ok(()));
    cluster.advance(Duration::from_secs(2));
    assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done), "the new peer is not needed for that");
    cluster.lose_nothing();
    cluster.advance(Duration::from_secs(15));
    assert_eq!(cluster.region(FIRST).configuration().voters.len(), 2);
}

/// A leader has had an answer of an empty peer that has ended since. It must describe the region again, so that the
/// store can create the peer again.
#[test]
fn an_empty_peer_that_has_ended_comes_into_being_again() {
    let mut cluster = Cluster::with_stores(4);
    cluster.grow_to_three_voters();
    let fourth = StoreId(1_003);
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    // The leader is cut off from the other voters when it adds a peer, so these continue without both.
    for other in [StoreId(1_001), StoreId(1_002)] {
        cluster.cut_link(FIRST, other);
        cluster.cut_link(other, FIRST);
    }
    cluster.lose(|_, _, message| matches!(message, StoreMessage::Snapshot(_)));
    let mut peers = cluster.region(FIRST).peers.clone();
    peers.push(PeerIdentity { id: PeerId(2_003), store_id: fourth, role: PeerRole::Voter });
    let addition = to_peers(peers, 2);
    drop(cluster.start_admin(FIRST, addition.clone()));
    cluster.advance(Duration::from_secs(3));
    assert!(cluster.status(fourth, RegionId::FIRST).is_some(), "it has begun, empty");
    for other in [StoreId(1_001), StoreId(1_002)] {
        cluster.heal_link(FIRST, other);
        cluster.heal_link(other, FIRST);
    }
    cluster.advance(Duration::from_secs(1));
    let leader = cluster.leader(RegionId::FIRST).expect("somebody leads");
    assert_ne!(leader, FIRST);
    assert_eq!(cluster.admin(leader, led_on(FIRST)), Ok(()));
    // The peer has time to ask.
    cluster.advance(Duration::from_secs(11));
    assert!(cluster.status(fourth, RegionId::FIRST).is_none(), "nobody has added it");
    cluster.lose_nothing();
    assert_eq!(cluster.admin(FIRST, addition), Ok(()));
    cluster.advance(Duration::from_secs(3));
    assert_eq!(cluster.stored(fourth, "a").as_deref(), Some(b"1".as_slice()));
}

/// A removed peer gets a snapshot from after its removal. The peer cannot distinguish that from one from before its
/// addition. Only placement can.
#[test]
fn a_peer_that_gets_a_snapshot_of_its_region_without_it_ends() {
    let mut cluster = Cluster::with_stores(3);
    let (second, third) = (StoreId(1_001), StoreId(1_002));
    let first_peer = cluster.region(FIRST).find_peer_on(FIRST).expect("it has a peer there").id.0;
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    cluster.set_peers(FIRST, 1, &[(first_peer, FIRST), (2_001, second)]);
    let removed = PeerIdentity { id: PeerId(2_002), store_id: third, role: PeerRole::Voter };
    let header = header_of(&cluster, FIRST, removed);
    for message in snapshot_of(header, &[("a", "1")]) {
        cluster.receive(third, FIRST, message);
    }
    assert_eq!(cluster.region(third).peers, cluster.region(FIRST).peers, "it has seen the region without it");
    assert_eq!(cluster.stored(third, "a").as_deref(), Some(b"1".as_slice()));
    // The peer has time to ask.
    cluster.advance(Duration::from_secs(7));
    assert_eq!(cluster.status(third, RegionId::FIRST).map(|status| status.leader), Some(None));
    let region = (*cluster.region(FIRST)).clone();
    assert_eq!(cluster.admin(third, AdminAction::DestroyPeer(region)), Ok(()));
    cluster.advance(Duration::from_secs(1));
    assert!(!cluster.has_remains(third));
}

#[test]
fn the_end_of_a_peer_goes_on_after_a_power_loss_at_any_step() {
    // The power loss destroys everything that follows the hanging actor, and all unflushed data of the KV engine.
    for (hangs, follows) in [
        ("raft-0", "the removal was never heard of"),
        ("log-writer", "the record is lost"),
        // Both stop the end before its record. `steps.rs` cuts the power at every step after it.
        ("apply-0", "the peer never reaches the trash"),
        ("upkeep", "nothing is copied"),
        ("none", "all is done"),
    ] {
        let mut cluster = Cluster::three_voters();
        let (second, third) = (StoreId(1_001), StoreId(1_002));
        let first_peer = cluster.region(FIRST).find_peer_on(FIRST).expect("it has a peer there").id.0;
        assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
        cluster.advance(Duration::from_secs(1));
        cluster.hang(third, hangs);
        cluster.set_peers(FIRST, 2, &[(first_peer, FIRST), (2_001, second)]);
        cluster.restart(third);
        cluster.resume(third, hangs);
        // The peer has time to ask the other stores.
        cluster.advance(Duration::from_secs(7));
        assert!(!cluster.has_remains(third), "{follows}");
        cluster.set_peers(FIRST, 3, &[(first_peer, FIRST), (2_001, second), (3_002, third)]);
        cluster.advance(Duration::from_millis(200));
        assert_eq!(cluster.stored(third, "a").as_deref(), Some(b"1".as_slice()), "{follows}");
    }
}

#[test]
fn a_peer_is_destroyed_by_order_only_where_the_order_is_newer_and_lacks_it() {
    let mut cluster = Cluster::three_voters();
    let third = StoreId(1_002);
    let region = cluster.region(FIRST);
    let order = |change: &dyn Fn(&mut types::Region)| {
        let mut region = (*region).clone();
        change(&mut region);
        AdminAction::DestroyPeer(region)
    };
    let named = cluster.admin(third, order(&|region| region.epoch.conf_version += 1));
    assert!(matches!(named, Err(Error::Refused(_))), "{named:?}");
    let old = cluster.admin(third, order(&|region| region.peers.retain(|peer| peer.store_id != third)));
    assert!(matches!(old, Err(Error::EpochNotMatch { .. })), "{old:?}");
    assert!(cluster.has_remains(third));
    let newer = order(&|region| {
        region.epoch.conf_version += 1;
        region.peers.retain(|peer| peer.store_id != third);
    });
    assert_eq!(cluster.admin(third, newer), Ok(()));
    cluster.advance(Duration::from_secs(1));
    assert!(!cluster.has_remains(third));
}

/// New mail ends the wait. Until then the peer needs no round.
#[test]
fn a_removed_peer_that_waits_for_its_last_split_or_snapshot_does_nothing_meanwhile() {
    for has_split in [true, false] {
        let mut cluster = Cluster::three_voters();
        let third = StoreId(1_002);
        if has_split {
            cluster.hang(third, "log-writer");
            let split = cluster.split_at(FIRST, "m", 7);
            assert_eq!(cluster.admin(FIRST, split), Ok(()));
        } else {
            cluster.cut(third);
            for _ in 0..200 {
                assert_eq!(cluster.put(FIRST, "a", "later"), Ok(Outcome::Done));
            }
            cluster.advance(Duration::from_secs(1));
            cluster.hang(third, "log-writer");
            cluster.heal(third);
        }
        cluster.advance(Duration::from_millis(500));
        cluster.cut(third);
        let mut region = (*cluster.region(FIRST)).clone();
        region.epoch.conf_version += 1;
        region.peers.retain(|peer| peer.store_id != third);
        assert_eq!(cluster.admin(third, AdminAction::DestroyPeer(region)), Ok(()));
        cluster.advance(Duration::from_secs(10));
        assert!(cluster.has_remains(third), "it waits; for a split: {has_split}");
        let wanted = cluster.deadline(third, "raft-0");
        assert!(wanted.is_none_or(|wanted| wanted > cluster.now()), "it works on; for a split: {has_split}");
        cluster.resume(third, "log-writer");
        cluster.advance(Duration::from_secs(1));
        assert!(!cluster.has_remains(third), "it has ended; after a split: {has_split}");
    }
}
