//! New peers of a region whose leader has not applied a split yet, or has just applied it. Such a peer begins with a
//! snapshot, finds the split's entry after it in its log, and must get past it.

use std::time::Duration;

use store::{SnapshotHeader, StoreMessage};
use types::{Outcome, PeerId, PeerIdentity, PeerRole, RegionId, StoreId};

use crate::{
    FIRST,
    cluster::{Cluster, STORES, led_on, to_peers},
    snapshots::{header_of, snapshot_of},
    splits::halves,
};

const SECOND: StoreId = StoreId(1_001);
const FOURTH: StoreId = StoreId(1_003);

/// The peer that the fourth store gets.
const NEWCOMER: PeerIdentity = PeerIdentity { id: PeerId(2_003), store_id: FOURTH, role: PeerRole::Voter };

/// Returns four stores. The first three have voters of region 2, which has a key on each side of the later split.
fn three_of_four() -> Cluster {
    let mut cluster = Cluster::with_stores(4);
    cluster.is_forgetful = true;
    cluster.grow_to_three_voters();
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    assert_eq!(cluster.put(FIRST, "z", "1"), Ok(Outcome::Done));
    cluster.advance(Duration::from_millis(300));
    cluster
}

/// Returns the same cluster, but the second store keeps its leadership while its applier hangs for some seconds.
fn three_of_four_with_patient_second() -> Cluster {
    let mut cluster = three_of_four();
    cluster.restart_with_election_timeout(SECOND, Duration::from_secs(3));
    cluster.advance(Duration::from_secs(1));
    cluster
}

fn hand_leadership_to_second(cluster: &mut Cluster) {
    assert_eq!(cluster.admin(FIRST, led_on(SECOND)), Ok(()));
    cluster.advance(Duration::from_millis(300));
    assert_eq!(cluster.leader(RegionId::FIRST), Some(SECOND));
}

/// Commits a split that no store applies. Then the second store becomes the leader and adds the new peer.
fn add_newcomer_behind_a_split(cluster: &mut Cluster, role: PeerRole) {
    let before = cluster.region(FIRST);
    let split = cluster.split_at(FIRST, "m", 7);
    drop(cluster.start_admin(FIRST, split));
    cluster.advance(Duration::from_millis(50));
    hand_leadership_to_second(cluster);
    let peers = [before.peers.clone(), vec![PeerIdentity { role, ..NEWCOMER }]].concat();
    assert_eq!(cluster.admin(SECOND, to_peers(peers, 9)), Ok(()));
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.region(SECOND).epoch, before.epoch, "the split is not applied anywhere");
}

fn with_newcomer_behind_a_split(role: PeerRole) -> Cluster {
    let mut cluster = three_of_four();
    STORES.into_iter().for_each(|store| cluster.hang(store, "apply-0"));
    add_newcomer_behind_a_split(&mut cluster, role);
    STORES.into_iter().for_each(|store| cluster.resume(store, "apply-0"));
    cluster.advance(Duration::from_secs(5));
    assert_eq!(cluster.ranges(SECOND), halves());
    cluster
}

#[test]
fn a_peer_that_is_added_while_a_split_waits_to_be_applied_votes_and_leads() {
    let mut cluster = with_newcomer_behind_a_split(PeerRole::Voter);
    assert_eq!(cluster.region(SECOND).find_peer_on(FOURTH), Some(NEWCOMER));
    assert_eq!(cluster.ranges(FOURTH), halves()[..1]);
    assert_eq!(cluster.admin(SECOND, led_on(FOURTH)), Ok(()));
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.leader(RegionId::FIRST), Some(FOURTH));
    assert_eq!(cluster.put(FOURTH, "a", "2"), Ok(Outcome::Done));
    assert_eq!(cluster.stored(FOURTH, "a").as_deref(), Some(b"2".as_slice()));
}

/// Entries that a paused applier keeps in memory count for the whole store, and would finally stop the appends of all
/// regions.
#[test]
fn a_peer_that_is_added_while_a_split_waits_to_be_applied_keeps_nothing_in_memory() {
    let mut cluster = with_newcomer_behind_a_split(PeerRole::Learner);
    let value = "v".repeat(4_096);
    for _ in 0..500 {
        assert_eq!(cluster.put(SECOND, "a", &value), Ok(Outcome::Done));
    }
    cluster.pass(Duration::from_secs(5));
    assert_eq!(cluster.stored(FOURTH, "a").as_deref(), Some(value.as_bytes()));
    let reserved_bytes = cluster.ledger(FOURTH).reserved_bytes();
    assert!(reserved_bytes < 100_000, "{reserved_bytes} bytes");
}

/// The leader applies the split and adds the new peer, but dies before it has sent the snapshot. The next leader has
/// not applied the split yet.
#[test]
fn a_peer_that_is_added_behind_a_split_can_be_removed_again_under_any_leader() {
    let mut cluster = three_of_four_with_patient_second();
    cluster.hang(SECOND, "apply-0");
    let split = cluster.split_at(FIRST, "m", 7);
    assert_eq!(cluster.admin(FIRST, split), Ok(()));
    cluster.advance(Duration::from_millis(500));
    cluster.hang(FOURTH, "snapshot");
    let voters = cluster.region(FIRST).peers.clone();
    let peers = [voters.clone(), vec![NEWCOMER]].concat();
    assert_eq!(cluster.admin(FIRST, to_peers(peers.clone(), 9)), Ok(()));
    cluster.advance(Duration::from_millis(300));
    hand_leadership_to_second(&mut cluster);
    let disk = cluster.kill(FIRST);
    cluster.resume(FOURTH, "snapshot");
    cluster.advance(Duration::from_secs(3));
    cluster.resume(SECOND, "apply-0");
    cluster.advance(Duration::from_secs(1));
    // Placement repeats its goal.
    assert_eq!(cluster.admin(SECOND, to_peers(peers, 9)), Ok(()));
    cluster.pass(Duration::from_secs(20));
    assert_eq!(cluster.ranges(FOURTH), halves()[..1]);
    let leader = cluster.leader(RegionId::FIRST).expect("two of three voters are up");
    // No live voter goes while a dead one stays.
    cluster.revive(FIRST, disk);
    assert_eq!(cluster.admin(leader, to_peers(voters, 10)), Ok(()));
    cluster.pass(Duration::from_secs(10));
    assert!(!cluster.has_remains(FOURTH));
}

/// A peer begins with a snapshot from before its addition, and then finds a split in its log in which its store has
/// no part.
#[test]
fn a_peer_that_began_before_its_addition_gets_past_a_split() {
    let mut cluster = three_of_four_with_patient_second();
    let old = header_of(&cluster, SECOND, NEWCOMER);
    cluster.lose(|_, _, message| matches!(message, StoreMessage::Snapshot(_)));
    let split = cluster.split_at(FIRST, "m", 7);
    assert_eq!(cluster.admin(FIRST, split), Ok(()));
    hand_leadership_to_second(&mut cluster);
    let peers =
        [cluster.region(SECOND).peers.clone(), vec![PeerIdentity { role: PeerRole::Learner, ..NEWCOMER }]]
            .concat();
    assert_eq!(cluster.admin(SECOND, to_peers(peers, 9)), Ok(()));
    cluster.advance(Duration::from_millis(100));
    let term = cluster.status(SECOND, RegionId::FIRST).expect("it leads").term;
    let header = SnapshotHeader { term, ..old };
    for message in snapshot_of(header, &[("a", "1"), ("z", "1")]) {
        cluster.receive(FOURTH, SECOND, message);
    }
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.ranges(FOURTH), halves()[..1]);
    assert_eq!(cluster.stored(FOURTH, "z"), None, "what no region has here is deleted");
    cluster.lose_power(&[FOURTH], &[FOURTH]);
    cluster.lose_nothing();
    cluster.advance(Duration::from_secs(3));
    assert_eq!(cluster.ranges(FOURTH), halves()[..1]);
    assert_eq!(cluster.put(SECOND, "a", "2"), Ok(Outcome::Done));
    cluster.advance(Duration::from_millis(300));
    assert_eq!(cluster.stored(FOURTH, "a").as_deref(), Some(b"2".as_slice()));
    assert_eq!(cluster.region(FOURTH).find_peer_on(FOURTH).map(|peer| peer.id), Some(NEWCOMER.id));
}
