//! Merges: the result, the refusals, and the stores that miss one.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use store::{AdminAction, Error, StoreMessage};
use types::{Epoch, Goal, KeyRange, Outcome, RegionId, StoreId};

use crate::{
    CHILD, FIRST,
    cluster::{Cluster, STORES, led_on},
    get, value,
};

const SECOND: StoreId = StoreId(1_001);
const THIRD: StoreId = StoreId(1_002);

/// Three stores with two regions, of which `leader` leads the second.
pub(crate) fn two_regions(leader: StoreId) -> Cluster {
    two_regions_on(Cluster::with_stores(3), leader)
}

pub(crate) fn two_regions_on(mut cluster: Cluster, leader: StoreId) -> Cluster {
    cluster.grow_to_three_voters();
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    assert_eq!(cluster.put(FIRST, "z", "1"), Ok(Outcome::Done));
    let AdminAction::Split(mut split) = cluster.split_at(FIRST, "m", 7) else { panic!("it is a split") };
    split.leader_stores = vec![leader];
    assert_eq!(cluster.admin(FIRST, AdminAction::Split(split)), Ok(()));
    cluster.advance(Duration::from_millis(300));
    assert_eq!(cluster.leader(CHILD), Some(leader));
    cluster
}

/// Returns the merge of the two regions as they are.
pub(crate) fn merge_of(cluster: &Cluster, change_id: u64) -> Option<AdminAction> {
    let region = |id| cluster.status(cluster.leader(id)?, id)?.region;
    let (target, source) = (region(RegionId::FIRST)?, region(CHILD)?);
    Some(AdminAction::Goal { goal: Goal::absorbing(&source), epoch: Some(target.epoch), change_id })
}

fn merge(cluster: &mut Cluster, change_id: u64) -> store::Result<()> {
    let merge = merge_of(cluster, change_id).expect("both regions are led");
    cluster.admin(FIRST, merge)
}

fn whole() -> Vec<(RegionId, KeyRange)> {
    vec![(RegionId::FIRST, KeyRange::ALL)]
}

/// Checks that every store has one region with all data, and nothing of the other.
fn check_merged(cluster: &mut Cluster) {
    assert_eq!(cluster.put_to(RegionId::FIRST, "y", "after"), Ok(Outcome::Done));
    cluster.advance(Duration::from_secs(1));
    for store in STORES {
        assert_eq!(cluster.ranges(store), whole(), "store {store}");
        assert!(cluster.status(store, CHILD).is_none(), "store {store}");
        for (key, expected) in [("a", "1"), ("z", "1"), ("y", "after")] {
            assert_eq!(cluster.stored(store, key).as_deref(), Some(expected.as_bytes()), "{key} on {store}");
        }
    }
}

#[test]
fn two_neighbours_become_one_wherever_they_are_led() {
    for leader in STORES {
        let mut cluster = two_regions(leader);
        let before = cluster.region(FIRST).epoch;
        let request = merge_of(&cluster, 8).expect("both are led");
        let began = cluster.now();
        assert_eq!(cluster.admin(FIRST, request.clone()), Ok(()));
        assert!(cluster.now().since(began) < Duration::from_millis(50), "no step waits for a timer");
        assert_eq!(cluster.region(FIRST).epoch.version, before.version + 1);
        check_merged(&mut cluster);
        assert_eq!(cluster.admin(FIRST, request), Ok(()), "it has been carried out");
        // The name of the region that has ended is free on the disk, and its peers never return.
        cluster.restart(THIRD);
        cluster.advance(Duration::from_secs(1));
        check_merged(&mut cluster);
        // What was merged can be divided and merged once more.
        let mut split = cluster.split_at(FIRST, "m", 9);
        if let AdminAction::Split(split) = &mut split {
            split.children[0].region_id = RegionId(11);
            split.children[0].peer_ids.iter_mut().for_each(|id| id.0 += 1);
        }
        assert_eq!(cluster.admin(FIRST, split), Ok(()));
    }
}

#[test]
fn regions_that_sleep_wake_for_their_merge() {
    let mut cluster = two_regions(SECOND);
    cluster.pass(Duration::from_secs(10));
    assert!(cluster.stores().iter().all(|store| cluster.asleep_count(*store) >= 2));
    assert_eq!(merge(&mut cluster, 8), Ok(()));
    check_merged(&mut cluster);
}

#[test]
fn a_merge_for_other_epochs_or_regions_is_refused() {
    let mut cluster = two_regions(FIRST);
    // A split gives both parts the same epoch.
    let epoch = cluster.region(FIRST).epoch;
    let stale = Epoch { version: epoch.version - 1, ..epoch };
    let mut try_merge = |epoch, (source_id, source_epoch)| {
        let goal = Goal::Absorb(source_id, source_epoch);
        cluster.admin(FIRST, AdminAction::Goal { goal, epoch: Some(epoch), change_id: 8 })
    };
    assert!(matches!(try_merge(stale, (CHILD, epoch)), Err(Error::EpochNotMatch { .. })));
    assert!(matches!(try_merge(epoch, (CHILD, stale)), Err(Error::EpochNotMatch { .. })));
    assert!(matches!(try_merge(epoch, (RegionId(99), epoch)), Err(Error::Refused(_))));
    assert!(matches!(try_merge(epoch, (RegionId::FIRST, epoch)), Err(Error::Invalid(_))));
    assert_eq!(try_merge(epoch, (CHILD, epoch)), Ok(()));
}

/// The region that would end does without the merge, and says so after a while. Nobody waits meanwhile.
#[test]
fn without_a_peer_of_the_source_no_region_is_frozen() {
    let mut cluster = two_regions(SECOND);
    let is_lost = lose_messages_of(&mut cluster, CHILD, THIRD);
    cluster.advance(Duration::from_secs(1));
    let request = merge_of(&cluster, 8).expect("both are led");
    let pending = cluster.start_admin(FIRST, request);
    for value in ["0", "1", "2", "3", "4", "5"] {
        assert_eq!(cluster.put_to(CHILD, "y", value), Ok(Outcome::Done));
        cluster.advance(Duration::from_secs(1));
    }
    let refused = cluster.finish(pending);
    assert!(matches!(refused, Err(Error::Refused(_))), "{refused:?}");
    is_lost.store(false, Ordering::Relaxed);
    cluster.advance(Duration::from_secs(2));
    assert_eq!(merge(&mut cluster, 9), Ok(()));
    check_merged(&mut cluster);
}

#[test]
fn without_one_of_the_stores_no_merge_begins() {
    let mut cluster = two_regions(SECOND);
    cluster.cut(THIRD);
    cluster.advance(Duration::from_secs(1));
    let refused = merge(&mut cluster, 8);
    assert!(matches!(refused, Err(Error::Refused(_))), "{refused:?}");
}

/// Loses all Raft messages of one region to a store from now on, until the returned flag is cleared.
fn lose_messages_of(cluster: &mut Cluster, region_id: RegionId, to: StoreId) -> Arc<AtomicBool> {
    let is_lost = Arc::new(AtomicBool::new(true));
    let flag = Arc::clone(&is_lost);
    cluster.lose(move |_, receiver, message| {
        let is_of_region = matches!(message, StoreMessage::Raft(envelope) if envelope.region_id == region_id);
        is_of_region && receiver == to && flag.load(Ordering::Relaxed)
    });
    is_lost
}

/// The third store dies when the region is frozen and it has not said that it knows.
#[test]
fn a_region_that_is_frozen_in_vain_is_thawed_soon() {
    let mut cluster = two_regions(SECOND);
    let is_lost = lose_messages_of(&mut cluster, CHILD, THIRD);
    let request = merge_of(&cluster, 8).expect("both are led");
    let pending = cluster.start_admin(FIRST, request);
    cluster.advance(Duration::from_millis(200));
    let frozen = cluster.start_submit_to(CHILD, "y", "waits");
    cluster.advance(Duration::from_millis(200));
    assert!(frozen.lock().expect("no test panics here").is_none(), "the region is frozen");
    let read = cluster.read_of(SECOND, CHILD, get("z"));
    assert_eq!(read, Err(Error::ReadIndexNotReady(CHILD)), "nor does it answer reads");
    let refused = cluster.finish(pending);
    assert!(matches!(refused, Err(Error::Refused(_))), "{refused:?}");
    assert_eq!(cluster.finish(frozen), Ok(Outcome::Done), "it was carried out behind the thaw");
    is_lost.store(false, Ordering::Relaxed);
    cluster.advance(Duration::from_secs(1));
    assert_eq!(merge(&mut cluster, 9), Ok(()));
    check_merged(&mut cluster);
}

/// A store whose peer of the source has not heard of the end must not answer from its old data.
#[test]
fn the_last_leader_of_the_source_answers_no_stale_read() {
    let mut cluster = two_regions(SECOND);
    // A leader whose own store does not hear of the merge would not freeze the region, so it moves.
    assert_eq!(cluster.admin_of(SECOND, CHILD, led_on(THIRD)), Ok(()));
    cluster.advance(Duration::from_millis(500));
    // A merge begins only if all replicas have answered recently.
    assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done));
    let is_lost = lose_messages_of(&mut cluster, RegionId::FIRST, SECOND);
    assert_eq!(merge(&mut cluster, 8), Ok(()));
    assert_eq!(cluster.put_to(RegionId::FIRST, "z", "2"), Ok(Outcome::Done));
    assert!(cluster.status(SECOND, CHILD).is_some(), "the second store has missed it");
    let read = cluster.read_of(SECOND, CHILD, get("z"));
    assert!(read.is_err(), "{read:?}");
    is_lost.store(false, Ordering::Relaxed);
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.read(FIRST, get("z")), value("2"));
    assert!(cluster.status(SECOND, CHILD).is_none());
}

/// A peer of the target that is far behind gets a snapshot with the source's keys, which the source's peer still holds.
pub(crate) fn merged_without_the_third() -> Cluster {
    let mut cluster = two_regions(SECOND);
    let is_lost = lose_messages_of(&mut cluster, RegionId::FIRST, THIRD);
    assert_eq!(merge(&mut cluster, 8), Ok(()));
    for number in 0..200 {
        assert_eq!(cluster.put(FIRST, ["b", "c", "d"][number % 3], "later"), Ok(Outcome::Done));
    }
    cluster.advance(Duration::from_secs(1));
    assert!(cluster.truncated(FIRST, RegionId::FIRST) > cluster.last_index(THIRD), "the log is gone");
    cluster.cut(THIRD);
    is_lost.store(false, Ordering::Relaxed);
    cluster
}

#[test]
fn a_snapshot_of_the_target_ends_the_source_where_the_merge_was_missed() {
    let mut cluster = merged_without_the_third();
    assert_eq!(cluster.ranges(THIRD).len(), 2);
    cluster.heal(THIRD);
    cluster.advance(Duration::from_secs(3));
    check_merged(&mut cluster);
    cluster.restart(THIRD);
    cluster.advance(Duration::from_secs(1));
    check_merged(&mut cluster);
}

/// The target's snapshot no longer has the source's keys, which belong to a third region by now.
#[test]
fn a_peer_that_has_missed_merge_and_split_ends_and_makes_room() {
    let mut cluster = merged_without_the_third();
    let mut split = cluster.split_at(FIRST, "k", 9);
    if let AdminAction::Split(split) = &mut split {
        split.children[0].region_id = RegionId(11);
        split.children[0].peer_ids.iter_mut().for_each(|id| id.0 += 1);
    }
    assert_eq!(cluster.admin(FIRST, split), Ok(()));
    for number in 0..200 {
        assert_eq!(cluster.put(FIRST, ["b", "c", "d"][number % 3], "later"), Ok(Outcome::Done));
    }
    cluster.advance(Duration::from_secs(1));
    cluster.heal(THIRD);
    cluster.pass(Duration::from_secs(15));
    let expected = vec![(RegionId::FIRST, KeyRange::new("", "k")), (RegionId(11), KeyRange::new("k", ""))];
    for store in STORES {
        assert_eq!(cluster.ranges(store), expected, "store {store}");
        assert_eq!(cluster.stored(store, "z").as_deref(), Some(b"1".as_slice()), "store {store}");
    }
}

/// A store carries out nothing of the source's log while a first merge fails and a second one succeeds. It must not take
/// the first freeze for the second.
#[test]
fn a_store_that_is_two_merges_late_loses_no_write() {
    let mut cluster = two_regions(SECOND);
    let is_lost = lose_messages_of(&mut cluster, CHILD, THIRD);
    let refused = merge(&mut cluster, 8);
    assert!(matches!(refused, Err(Error::Refused(_))), "{refused:?}");
    cluster.hang(THIRD, "apply-0");
    is_lost.store(false, Ordering::Relaxed);
    assert_eq!(cluster.put_to(CHILD, "z", "between"), Ok(Outcome::Done));
    cluster.advance(Duration::from_millis(300));
    assert_eq!(merge(&mut cluster, 9), Ok(()));
    assert_eq!(
        cluster.status(THIRD, CHILD).map(|child| child.applied.index < child.commit_index),
        Some(true)
    );
    cluster.resume(THIRD, "apply-0");
    cluster.advance(Duration::from_secs(1));
    for store in STORES {
        assert_eq!(cluster.ranges(store), whole(), "store {store}");
        assert_eq!(cluster.stored(store, "z").as_deref(), Some(b"between".as_slice()), "store {store}");
    }
}

/// Both regions get other leaders at every moment of a merge. Either it happens on all stores, or on none.
#[test]
fn leaders_that_change_during_a_merge_agree_on_its_end() {
    let mut merged_count = 0;
    for delay in 0..12 {
        let mut cluster = two_regions(SECOND);
        let request = merge_of(&cluster, 8).expect("both are led");
        let pending = cluster.start_admin(FIRST, request.clone());
        cluster.advance(Duration::from_millis(delay));
        for (from, region_id) in [(FIRST, RegionId::FIRST), (SECOND, CHILD)] {
            drop(cluster.admin_of(from, region_id, led_on(THIRD)));
        }
        let result = cluster.finish(pending);
        cluster.advance(Duration::from_secs(3));
        let ranges = cluster.ranges(FIRST);
        assert!(STORES.iter().all(|store| cluster.ranges(*store) == ranges), "after {delay} ms: {result:?}");
        match result {
            Ok(()) => assert_eq!(ranges, whole(), "after {delay} ms"),
            Err(error) if !error.is_undetermined() => {
                assert_eq!(ranges.len(), 2, "after {delay} ms: {error}")
            }
            Err(_) => {}
        }
        merged_count += u32::from(ranges.len() == 1);
        assert_eq!(
            cluster.put_to(ranges[ranges.len() - 1].0, "z", "after"),
            Ok(Outcome::Done),
            "after {delay} ms"
        );
    }
    assert!(merged_count > 6, "{merged_count} merges");
}

/// A split of the source is either before the merge, which then does not happen, or is refused.
#[test]
fn a_source_is_split_or_merged_but_not_both() {
    for delay in 0..8 {
        let mut cluster = two_regions(SECOND);
        let request = merge_of(&cluster, 8).expect("both are led");
        let child = cluster.status(SECOND, CHILD).and_then(|child| child.region).expect("it leads");
        let AdminAction::Split(mut split) = cluster.split_at(FIRST, "t", 9) else { panic!("it is a split") };
        split.epoch = child.epoch;
        split.leader_stores = vec![SECOND];
        split.children[0].region_id = RegionId(11);
        split.children[0].peer_ids.iter_mut().for_each(|id| id.0 += 1);
        let merging = cluster.start_admin(FIRST, request);
        cluster.advance(Duration::from_millis(delay));
        let is_split = cluster.admin_of(SECOND, CHILD, AdminAction::Split(split)).is_ok();
        let is_merged = cluster.finish(merging).is_ok();
        assert_ne!(is_split, is_merged, "after {delay} ms");
        cluster.advance(Duration::from_secs(2));
        let count = if is_merged { 1 } else { 3 };
        assert!(STORES.iter().all(|store| cluster.ranges(*store).len() == count), "after {delay} ms");
    }
}

#[test]
fn the_range_of_an_absorbed_region_outlasts_a_loss_of_power() {
    for before_loss in [Duration::ZERO, Duration::from_secs(5)] {
        let mut cluster = two_regions(FIRST);
        let version = cluster.region(FIRST).epoch.version;
        assert_eq!(merge(&mut cluster, 8), Ok(()));
        cluster.advance(before_loss);
        cluster.lose_power(&STORES, &STORES);
        cluster.advance(Duration::from_secs(5));
        for store in STORES {
            assert!(cluster.status(store, CHILD).is_none());
            assert_eq!(cluster.store(store).range_at(CHILD, version), Some(KeyRange::new("m", "")));
            assert_eq!(cluster.store(store).range_at(CHILD, version + 1), None);
        }
    }
}
