//! Merges under schedules in which the two logs reach a store at very different times.

use std::time::Duration;

use raft::MessageBody;
use store::{AdminAction, Error, RegionStatus, StoreMessage};
use types::{
    Goal, Index, KeyRange, Outcome, PeerId, PeerIdentity, PeerRole, RecoveryOrder, RegionId, StoreId,
};

use crate::{
    CHILD, FIRST,
    cluster::{Cluster, Pending, led_on, to_peers},
    get,
    merges::{merge_of, merged_without_the_third, two_regions},
    value,
};

const SECOND: StoreId = StoreId(1_001);
const THIRD: StoreId = StoreId(1_002);
const TARGET: RegionId = RegionId::FIRST;
const SOURCE: RegionId = CHILD;

fn peer(cluster: &Cluster, store: StoreId, region_id: RegionId) -> RegionStatus {
    cluster.status(store, region_id).expect("a peer lives there")
}

/// Begins a merge, of which `store` gets only the given numbers of entries of these regions. It does not learn that the
/// last one is committed.
fn merge_in_part(cluster: &mut Cluster, store: StoreId, counts: &[(RegionId, u64)]) -> Pending<()> {
    let end_of = |&(id, count): &(RegionId, u64)| (id, Index(peer(cluster, store, id).last.index.0 + count));
    let ends: Vec<_> = counts.iter().map(end_of).collect();
    let limits = ends.clone();
    cluster.lose(move |_, to, message| {
        let StoreMessage::Raft(envelope) = message else { return false };
        let limit = limits.iter().find(|(id, _)| to == store && *id == envelope.region_id);
        let Some((_, end)) = limit else { return false };
        if let MessageBody::Append { entries, commit, .. } = &envelope.message.body {
            return commit >= end || entries.iter().any(|entry| entry.index > *end);
        }
        matches!(&envelope.message.body, MessageBody::Heartbeat { commit, .. } if commit >= end)
    });
    let request = merge_of(cluster, 8).expect("both are led");
    let pending = cluster.start_admin(FIRST, request);
    cluster.advance(Duration::from_millis(100));
    for (id, end) in ends {
        assert_eq!(peer(cluster, store, id).last.index, end, "region {id} of {counts:?}");
    }
    pending
}

fn merge(cluster: &mut Cluster, change_id: u64) {
    let request = merge_of(cluster, change_id).expect("both are led");
    let leader = cluster.leader(TARGET).expect("it is led");
    assert_eq!(cluster.admin(leader, request), Ok(()));
}

fn hand_to_the_third(cluster: &mut Cluster, from: StoreId, region_id: RegionId) {
    let action = led_on(THIRD);
    assert_eq!(cluster.admin_of(from, region_id, action), Ok(()));
    cluster.advance(Duration::from_millis(100));
    assert_eq!(cluster.leader(region_id), Some(THIRD));
}

/// Checks that every store soon has one region, with this value under the source's key.
fn check_merged(cluster: &mut Cluster, expected: &str) {
    cluster.advance(Duration::from_secs(3));
    for store in cluster.stores() {
        assert_eq!(cluster.ranges(store), [(TARGET, KeyRange::ALL)], "store {store}");
        assert_eq!(cluster.stored(store, "z").as_deref(), Some(expected.as_bytes()), "store {store}");
    }
}

/// The third store reaches `Absorb` while its source is still frozen for an earlier merge, which was thawed.
#[test]
fn an_old_freeze_does_not_count_for_a_later_merge() {
    let mut cluster = two_regions(SECOND);
    let old_freeze = peer(&cluster, SECOND, SOURCE).last.index.next();
    let first = merge_in_part(&mut cluster, THIRD, &[(SOURCE, 0)]);
    assert!(matches!(cluster.finish(first), Err(Error::Refused(_))));
    cluster.lose_nothing();
    cluster.alter(move |message| {
        if let StoreMessage::Raft(envelope) = message
            && (envelope.region_id, envelope.to.store_id) == (SOURCE, THIRD)
            && let MessageBody::Append { commit, .. } | MessageBody::Heartbeat { commit, .. } =
                &mut envelope.message.body
        {
            *commit = old_freeze.min(*commit);
        }
    });
    assert_eq!(cluster.put_to(SOURCE, "z", "between"), Ok(Outcome::Done));
    cluster.advance(Duration::from_millis(400));
    let survey = cluster.store(THIRD).survey(Vec::new()).expect("memory does not fail");
    assert!(survey.peers.iter().any(|peer| peer.region_id == SOURCE && peer.is_merging));
    assert_eq!(peer(&cluster, THIRD, SOURCE).applied.index, old_freeze);
    merge(&mut cluster, 9);
    check_merged(&mut cluster, "between");
}

/// The third store has acknowledged entries of the source that it does not have, as after the restore of an older disk.
#[test]
#[should_panic(expected = "was its disk restored from an older copy?")]
fn a_store_that_lacks_the_end_of_the_source_stops_instead_of_merging() {
    let mut cluster = two_regions(SECOND);
    let (third, mut sent) = (peer(&cluster, THIRD, SOURCE), Index(0));
    cluster.alter(move |message| {
        let StoreMessage::Raft(envelope) = message else { return };
        let (to, from, body) = (envelope.to.id, envelope.from.id, &mut envelope.message.body);
        if to == third.peer.id
            && let MessageBody::Append { prev, entries, .. } = body
        {
            sent = entries.drain(..).next_back().map_or(sent, |entry| entry.index);
            *prev = third.last;
        } else if from == third.peer.id
            && let MessageBody::AppendAccepted { match_index, .. } = body
        {
            *match_index = sent;
        }
    });
    merge(&mut cluster, 8);
    cluster.advance(Duration::from_secs(1));
}

/// The only survivor has some of `Hold` and `Absorb`, and some of `Freeze` and `Seal`. As in a recovery, the target is
/// forced first.
#[test]
fn forced_leaders_finish_or_drop_a_half_replicated_merge() {
    for counts @ (of_target, of_source) in [(1, 0), (0, 1), (0, 2), (1, 1), (1, 2), (2, 1), (2, 2)] {
        let mut cluster = two_regions(SECOND);
        assert_eq!(cluster.put_to(SOURCE, "z", "last"), Ok(Outcome::Done));
        cluster.advance(Duration::from_millis(10));
        drop(merge_in_part(&mut cluster, THIRD, &[(TARGET, of_target), (SOURCE, of_source)]));
        assert_eq!(cluster.ranges(FIRST).len() == 1, of_source > 0, "{counts:?}");
        cluster.lose_power(&[FIRST, SECOND], &[]);
        cluster.pass(Duration::from_secs(11));
        assert_eq!(cluster.ranges(THIRD).len(), 2, "{counts:?}");
        cluster.store(THIRD).recover(RecoveryOrder::Fence(vec![FIRST, SECOND])).expect("both are silent");
        for id in [TARGET, SOURCE] {
            let order = RecoveryOrder::Force(vec![(id, vec![])]);
            cluster.store(THIRD).recover(order).expect("the order is taken");
            cluster.advance(Duration::from_secs(1));
        }
        let holder = if of_target == 2 { TARGET } else { SOURCE };
        assert_eq!(cluster.find_region(THIRD, "z"), Some(holder), "{counts:?}");
        assert_eq!(cluster.read_of(THIRD, holder, get("z")), value("last"), "{counts:?}");
        assert_eq!(cluster.put_to(holder, "z", "after"), Ok(Outcome::Done), "{counts:?}");
        if holder == SOURCE {
            // Both are free again.
            merge(&mut cluster, 9);
        }
        cluster.lose_power(&[THIRD], &[THIRD]);
        check_merged(&mut cluster, "after");
    }
}

/// Returns a cluster whose source is sealed, while the store that leads the target does not know it.
fn sealed() -> Cluster {
    let mut cluster = two_regions(SECOND);
    drop(merge_in_part(&mut cluster, FIRST, &[(SOURCE, 1)]));
    let seal = peer(&cluster, FIRST, SOURCE).last.index.next();
    assert_eq!(peer(&cluster, SECOND, SOURCE).applied.index, seal);
    cluster
}

/// The target proposes nothing for longer than every limit of a merge, and then gets another leader.
#[test]
fn a_sealed_source_outwaits_a_stuck_target() {
    let mut cluster = sealed();
    cluster.advance(Duration::from_secs(7));
    for store in cluster.stores() {
        assert!(cluster.read_of(store, SOURCE, get("z")).is_err(), "store {store} has thawed the source");
    }
    hand_to_the_third(&mut cluster, FIRST, TARGET);
    check_merged(&mut cluster, "1");
}

#[test]
fn a_source_stays_sealed_over_a_restart() {
    let mut cluster = sealed();
    cluster.lose(|_, _, message| matches!(message, StoreMessage::Raft(sent) if sent.region_id == TARGET));
    cluster.advance(Duration::from_secs(1));
    let stores = cluster.stores();
    cluster.lose_power(&stores, &stores);
    cluster.advance(Duration::from_secs(4));
    let leader = cluster.leader(SOURCE).expect("only the target lacks a leader");
    assert_eq!(cluster.read_of(leader, SOURCE, get("z")), Err(Error::ReadIndexNotReady(SOURCE)));
    let write = cluster.start_submit_to(SOURCE, "z", "too late");
    cluster.lose_nothing();
    assert!(cluster.finish(write).is_err());
    check_merged(&mut cluster, "1");
}

/// After the start no entry of the failed merge is in a log, so only the rows say that both regions are free.
#[test]
fn a_source_stays_thawed_over_a_restart() {
    let mut cluster = two_regions(SECOND);
    let first = merge_in_part(&mut cluster, THIRD, &[(SOURCE, 0)]);
    assert!(matches!(cluster.finish(first), Err(Error::Refused(_))));
    cluster.lose_nothing();
    cluster.advance(Duration::from_secs(1));
    let stores = cluster.stores();
    for region_id in [TARGET, SOURCE] {
        let end = peer(&cluster, FIRST, region_id).last.index;
        for _ in 0..200 {
            assert_eq!(
                cluster.put_to(region_id, if region_id == SOURCE { "y" } else { "b" }, "later"),
                Ok(Outcome::Done)
            );
        }
        cluster.advance(Duration::from_secs(1));
        assert!(stores.iter().all(|store| cluster.truncated(*store, region_id) >= end), "region {region_id}");
    }
    cluster.lose_power(&stores, &stores);
    cluster.advance(Duration::from_secs(4));
    for store in stores {
        let survey = cluster.store(store).survey(Vec::new()).expect("memory does not fail");
        assert!(!survey.peers.iter().any(|peer| peer.is_merging), "store {store}");
    }
    assert_eq!(cluster.put_to(SOURCE, "z", "thawed"), Ok(Outcome::Done));
    merge(&mut cluster, 9);
    check_merged(&mut cluster, "thawed");
}

/// The target of one merge is the source of the next one, before the third store has carried out the first.
#[test]
fn a_region_absorbs_one_neighbour_and_ends_in_the_other() {
    let middle = RegionId(11);
    for loses_power in [false, true] {
        let mut cluster = two_regions(SECOND);
        let AdminAction::Split(mut split) = cluster.split_at(FIRST, "f", 8) else { panic!("it is a split") };
        split.children[0].region_id = middle;
        split.children[0].peer_ids.iter_mut().for_each(|id| id.0 += 1);
        assert_eq!(cluster.admin(FIRST, AdminAction::Split(split)), Ok(()));
        cluster.advance(Duration::from_millis(300));
        cluster.hang(THIRD, "apply-0");
        for (target, source, change_id) in [(middle, SOURCE, 9), (TARGET, middle, 10)] {
            assert_eq!(cluster.put_to(source, "z", &change_id.to_string()), Ok(Outcome::Done));
            let region = |id| peer(&cluster, FIRST, id).region.expect("it has data");
            let (goal, epoch) = (Goal::absorbing(&region(source)), Some(region(target).epoch));
            assert_eq!(cluster.admin_of(FIRST, target, AdminAction::Goal { goal, epoch, change_id }), Ok(()));
        }
        assert_eq!(cluster.ranges(THIRD).len(), 3);
        if loses_power {
            cluster.lose_power(&[THIRD], &[THIRD]);
        }
        cluster.resume(THIRD, "apply-0");
        check_merged(&mut cluster, "10");
    }
}

#[test]
fn a_target_removed_before_it_absorbs_leaves_nothing() {
    let mut cluster = two_regions(SECOND);
    cluster.hang(THIRD, "apply-0");
    merge(&mut cluster, 8);
    assert_eq!(cluster.ranges(THIRD).len(), 2);
    let staying = [FIRST, SECOND].map(|store| (peer(&cluster, store, TARGET).peer.id.0, store));
    cluster.set_peers(FIRST, 9, &staying);
    cluster.resume(THIRD, "apply-0");
    cluster.pass(Duration::from_secs(20));
    assert!(!cluster.has_remains(THIRD) && cluster.status(THIRD, SOURCE).is_none());
    assert_eq!(cluster.stored(THIRD, "z"), None);
}

#[test]
fn regions_merge_on_full_disks() {
    let mut cluster = two_regions(SECOND);
    cluster.stores().into_iter().for_each(|store| cluster.set_free_bytes(store, 200 << 20));
    cluster.advance(Duration::from_secs(2));
    assert!(matches!(cluster.put_to(SOURCE, "z", "2"), Err(Error::DiskFull(_))));
    merge(&mut cluster, 8);
    check_merged(&mut cluster, "1");
}

/// A new leader of the source is asked for peers before it has applied the `Freeze`. The change and the merge must not
/// wait for each other.
#[test]
fn an_early_change_of_peers_does_not_block_a_merge() {
    let mut cluster = two_regions(SECOND);
    cluster.hang(THIRD, "apply-0");
    drop(merge_in_part(&mut cluster, FIRST, &[(SOURCE, 0)]));
    let freeze = peer(&cluster, SECOND, SOURCE).applied.index;
    hand_to_the_third(&mut cluster, SECOND, SOURCE);
    let leader = peer(&cluster, THIRD, SOURCE);
    assert!(leader.applied.index < freeze);
    let peers = leader.region.expect("it has data").peers.clone();
    drop(cluster.admin_of(THIRD, SOURCE, to_peers(peers, 9)));
    cluster.lose_nothing();
    cluster.resume(THIRD, "apply-0");
    cluster.advance(Duration::from_secs(7));
    let holder = cluster.find_region(THIRD, "z").expect("a region has the key");
    assert_eq!(cluster.put_to(holder, "z", "2"), Ok(Outcome::Done));
}

/// The third store has missed a merge and a split, and the second one dies. The new region needs the third store for its
/// majority, where the source still holds its keys.
#[test]
fn a_stale_source_makes_room_with_one_store_down() {
    let mut cluster = merged_without_the_third();
    let AdminAction::Split(mut split) = cluster.split_at(FIRST, "k", 9) else { panic!("it is a split") };
    split.children[0].region_id = RegionId(11);
    split.children[0].peer_ids.iter_mut().for_each(|id| id.0 += 1);
    assert_eq!(cluster.admin(FIRST, AdminAction::Split(split)), Ok(()));
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.find_region(THIRD, "z"), Some(SOURCE));
    drop(cluster.kill(SECOND));
    cluster.heal(THIRD);
    cluster.pass(Duration::from_secs(40));
    assert_eq!(cluster.region(THIRD).range, KeyRange::new("", "k"), "the target has got its snapshot");
    assert_eq!(cluster.find_region(THIRD, "z"), Some(RegionId(11)));
    assert_eq!(cluster.put_to(RegionId(11), "z", "2"), Ok(Outcome::Done));
}

/// The third store misses that both regions move to stores that it has never seen in them, and merge there. Placement has no
/// row of the source by then, so only those stores can end its peer.
#[test]
fn a_peer_that_missed_a_move_and_a_merge_ends() {
    let mut cluster = Cluster::with_stores(6);
    cluster.grow_to_three_voters();
    let split = cluster.split_at(FIRST, "m", 7);
    assert_eq!(cluster.admin(FIRST, split), Ok(()));
    cluster.advance(Duration::from_millis(300));
    let move_away = |cluster: &mut Cluster, region_id, change_id: u64| {
        let voter = |at| PeerIdentity {
            id: PeerId(change_id * 1_000 + at),
            store_id: StoreId(1_003 + at),
            role: PeerRole::Voter,
        };
        // The leader moves too, and the next one needs the goal again.
        for _ in 0..3 {
            let leader = cluster.leader(region_id).expect("it is led");
            drop(cluster.admin_of(leader, region_id, to_peers((0..3).map(voter).collect(), change_id)));
            cluster.advance(Duration::from_secs(2));
        }
    };
    move_away(&mut cluster, TARGET, 8);
    cluster.cut(THIRD);
    move_away(&mut cluster, SOURCE, 9);
    merge(&mut cluster, 10);
    assert_eq!(cluster.find_region(THIRD, "z"), Some(SOURCE));
    cluster.heal(THIRD);
    cluster.pass(Duration::from_secs(20));
    assert_eq!(cluster.ranges(THIRD), []);
}

/// The third store misses that both regions shrink to the first store, and merge there. No second store has a tombstone.
#[test]
fn a_peer_that_only_one_store_calls_absorbed_asks_placement() {
    let mut cluster = two_regions(FIRST);
    cluster.cut(THIRD);
    for (region_id, change_id) in [(TARGET, 8), (SOURCE, 9)] {
        let mut peers = peer(&cluster, FIRST, region_id).region.expect("it has data").peers.clone();
        peers.retain(|peer| peer.store_id == FIRST);
        drop(cluster.admin_of(FIRST, region_id, to_peers(peers, change_id)));
        cluster.advance(Duration::from_secs(2));
    }
    merge(&mut cluster, 10);
    let order = |cluster: &mut Cluster, region_id, action| {
        drop(cluster.admin_of(THIRD, region_id, action));
        cluster.advance(Duration::from_secs(12));
    };
    cluster.heal(THIRD);
    cluster.advance(Duration::from_secs(12));
    let target = AdminAction::DestroyPeer((*cluster.region(FIRST)).clone());
    order(&mut cluster, TARGET, target);
    assert!(cluster.store(THIRD).take_unconfirmed_removal());
    cluster.advance(Duration::from_secs(6));
    assert_eq!(cluster.ranges(THIRD), [(SOURCE, KeyRange::new("m", ""))], "one store is not believed");
    assert!(cluster.store(THIRD).take_unconfirmed_removal());
    order(&mut cluster, SOURCE, AdminAction::ConfirmAbsorbed);
    assert_eq!(cluster.ranges(THIRD), []);
}
