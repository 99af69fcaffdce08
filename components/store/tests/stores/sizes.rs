//! The sizes of regions, as their stores know them.

use std::time::Duration;

use bytes::Bytes;
use store::{Error, LastSplit, OversizedRegion};
use types::{Command, KeyRange, Outcome, PeerId, PeerIdentity, PeerRole, RegionId, RegionSize, StoreId};

use crate::{
    FIRST,
    cluster::{CHILD, Cluster, to_peers},
};

/// Returns the size of pairs with these values. Each has a kind byte, a key of one byte and a flags byte.
fn size_of(values: &[&str]) -> RegionSize {
    let size_bytes = values.iter().map(|value| 3 + value.len() as u64).sum();
    RegionSize { size_bytes, key_count: values.len() as u64 }
}

fn size(cluster: &Cluster, store: StoreId, region_id: RegionId) -> RegionSize {
    cluster.status(store, region_id).expect("the region lives here").size
}

#[test]
fn what_is_written_counts_and_a_restart_forgets_and_doubles_nothing() {
    let mut cluster = Cluster::with_stores(1);
    assert_eq!(size(&cluster, FIRST, RegionId::FIRST), RegionSize::default());
    for (key, value) in [("a", "1"), ("b", "22"), ("a", "333")] {
        assert_eq!(cluster.put(FIRST, key, value), Ok(Outcome::Done));
    }
    let known = size_of(&["1", "22", "333"]);
    assert_eq!(size(&cluster, FIRST, RegionId::FIRST), known, "what is replaced counts on");
    // In the first round the last write is not flushed. In the second one all data is.
    for _ in 0..2 {
        cluster.restart(FIRST);
        cluster.advance(Duration::from_secs(2));
        assert_eq!(size(&cluster, FIRST, RegionId::FIRST), known);
    }
}

#[test]
fn a_peer_that_starts_by_snapshot_has_counted_what_came() {
    let mut cluster = Cluster::with_stores(3);
    for (key, value) in [("a", "1"), ("b", "22"), ("a", "333")] {
        assert_eq!(cluster.put(FIRST, key, value), Ok(Outcome::Done));
    }
    cluster.grow_to_three_voters();
    assert_eq!(cluster.put(FIRST, "c", "4"), Ok(Outcome::Done));
    cluster.advance(Duration::from_secs(1));
    assert_eq!(size(&cluster, FIRST, RegionId::FIRST), size_of(&["1", "22", "333", "4"]));
    let counted = size_of(&["22", "333", "4"]);
    assert_eq!(size(&cluster, StoreId(1_001), RegionId::FIRST), counted);
    cluster.restart(StoreId(1_001));
    cluster.advance(Duration::from_secs(2));
    assert_eq!(size(&cluster, StoreId(1_001), RegionId::FIRST), counted);
}

#[test]
fn the_parts_of_a_split_share_what_the_whole_held() {
    let mut cluster = Cluster::three_voters();
    for (key, value) in [("a", "1"), ("b", "22"), ("z", "333")] {
        assert_eq!(cluster.put(FIRST, key, value), Ok(Outcome::Done));
    }
    let split = cluster.split_at(FIRST, "m", 7);
    assert_eq!(cluster.admin(FIRST, split), Ok(()));
    cluster.advance(Duration::from_millis(200));
    let share = RegionSize { size_bytes: 8, key_count: 2 };
    let follower = StoreId(1_002);
    for _ in 0..2 {
        assert_eq!(size(&cluster, follower, RegionId::FIRST), share);
        assert_eq!(size(&cluster, follower, CHILD), share);
        cluster.restart(follower);
        cluster.advance(Duration::from_secs(2));
    }
    // The leader replaces the estimate by a count.
    assert_eq!(size(&cluster, FIRST, RegionId::FIRST), size_of(&["1", "22"]));
    assert_eq!(cluster.ranges(FIRST).last(), Some(&(CHILD, KeyRange::new("m", ""))));
}

/// Writes a pair of nine bytes for each number. The order of the keys is that of the numbers.
fn put_numbers(cluster: &mut Cluster, numbers: std::ops::Range<u32>) {
    for number in numbers {
        assert_eq!(cluster.put(FIRST, &format!("{number:04}"), "val"), Ok(Outcome::Done));
    }
}

fn key(number: u32) -> Bytes {
    format!("{number:04}").into()
}

/// Returns the shortest key between a number and the one before it.
fn bound(number: u32) -> Bytes {
    format!("{number:04}").trim_end_matches('0').to_owned().into()
}

#[test]
fn keys_are_found_that_divide_a_region_evenly() {
    let mut cluster = Cluster::with_stores(1);
    let found = cluster.find_split_keys(FIRST, RegionId::FIRST, 2).expect("it is empty");
    assert_eq!((found.keys, found.size, found.last_split), (vec![], RegionSize::default(), None));
    // The count needs more than one slice.
    put_numbers(&mut cluster, 0..6_000);
    let found = cluster.find_split_keys(FIRST, RegionId::FIRST, 2).expect("it is there");
    assert_eq!((found.keys.as_slice(), found.region.id), (&[bound(3_000)][..], RegionId::FIRST));
    assert_eq!(found.size, RegionSize { size_bytes: 54_000, key_count: 6_000 });
    let parts = cluster.find_split_keys(FIRST, RegionId::FIRST, 4).expect("it is there");
    assert_eq!(parts.keys, [bound(1_500), bound(3_000), bound(4_500)]);
    for (region_id, part_count) in [(RegionId::PLACEMENT, 2), (RegionId::FIRST, 1), (RegionId::FIRST, 257)] {
        let refused = cluster.find_split_keys(FIRST, region_id, part_count);
        assert!(matches!(refused, Err(Error::Invalid(_))), "{refused:?}");
    }
    // The answer also names the last split, so that a caller who repeats its request learns that it was carried out.
    let split = cluster.split_at(FIRST, "3000", 7);
    assert_eq!(cluster.admin(FIRST, split), Ok(()));
    let found = cluster.find_split_keys(FIRST, RegionId::FIRST, 2).expect("it is there");
    assert_eq!(found.last_split, Some(LastSplit { change_id: 7, keys: vec![key(3_000)] }));
    assert_eq!((found.keys.as_slice(), found.size.key_count), (&[bound(1_500)][..], 3_000));
    let nowhere = cluster.find_split_keys(FIRST, RegionId(77), 2);
    assert_eq!(nowhere, Err(Error::RegionNotFound(RegionId(77))));
}

#[test]
fn a_leader_wants_a_region_to_be_split_that_holds_too_much() {
    let mut cluster = Cluster::with_stores_that_split(3, 900);
    cluster.grow_to_three_voters();
    put_numbers(&mut cluster, 0..100);
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.take_oversized(), [], "900 bytes are allowed");
    put_numbers(&mut cluster, 100..101);
    cluster.advance(Duration::from_millis(10));
    let epoch = cluster.region(FIRST).epoch;
    let report = OversizedRegion { region_id: RegionId::FIRST, epoch, keys: vec![bound(50)] };
    assert_eq!(cluster.take_oversized().as_slice(), std::slice::from_ref(&report), "by the leader only");
    // No split follows, so the leader repeats its report at growing intervals, and finally stops.
    cluster.advance(Duration::from_secs(70));
    assert_eq!(cluster.take_oversized(), vec![report; 5]);
}

#[test]
fn a_region_that_is_many_times_too_large_is_divided_at_once() {
    let mut cluster = Cluster::with_stores_that_split(1, 9);
    // While the region grows, its size is not counted.
    cluster.hang(FIRST, "sizer");
    put_numbers(&mut cluster, 0..12);
    cluster.resume(FIRST, "sizer");
    cluster.advance(Duration::from_millis(10));
    let keys = cluster.take_oversized().pop().expect("it is wanted").keys;
    assert_eq!(keys, (1..12).map(bound).collect::<Vec<_>>(), "as often as there are keys");
}

#[test]
fn parts_of_a_wanted_split_are_known_exactly_where_they_are_led() {
    let mut cluster = Cluster::with_stores_that_split(1, 900);
    put_numbers(&mut cluster, 0..50);
    put_numbers(&mut cluster, 0..51);
    cluster.advance(Duration::from_millis(10));
    assert_eq!(cluster.take_oversized(), [], "much was replaced");
    let held = RegionSize { size_bytes: 459, key_count: 51 };
    assert_eq!(size(&cluster, FIRST, RegionId::FIRST), held, "it was counted for that");
    put_numbers(&mut cluster, 51..101);
    cluster.advance(Duration::from_millis(10));
    assert_eq!(cluster.take_oversized().pop().map(|report| report.keys), Some(vec![bound(50)]));
    // The store has not counted this pair yet. Each part gets half of the uncounted bytes.
    put_numbers(&mut cluster, 101..102);
    let split = cluster.split_at(FIRST, "005", 7);
    assert_eq!(cluster.admin(FIRST, split), Ok(()));
    cluster.advance(Duration::from_millis(10));
    let parts = |cluster: &Cluster| [RegionId::FIRST, CHILD].map(|id| size(cluster, FIRST, id));
    let part = |size_bytes, key_count| RegionSize { size_bytes, key_count };
    assert_eq!(parts(&cluster), [part(455, 51), part(464, 52)]);
    cluster.advance(Duration::from_secs(1));
    cluster.restart(FIRST);
    cluster.advance(Duration::from_secs(2));
    assert_eq!(parts(&cluster), [part(455, 51), part(464, 52)], "flushed with the split");
    cluster.advance(Duration::from_secs(5));
    assert_eq!(cluster.take_oversized(), [], "neither is too large");
}

#[test]
fn what_is_removed_is_noticed() {
    let mut cluster = Cluster::with_stores(1);
    put_numbers(&mut cluster, 0..100);
    let context = store::RequestContext { region_id: RegionId::FIRST, ..store::RequestContext::default() };
    let range = KeyRange::new("0010", "");
    assert_eq!(cluster.submit(FIRST, context, Command::DeleteRange { range }), Ok(Outcome::Done));
    cluster.advance(Duration::from_millis(10));
    assert_eq!(size(&cluster, FIRST, RegionId::FIRST), RegionSize { size_bytes: 90, key_count: 10 });
}

#[test]
fn nothing_is_wanted_while_the_peers_change() {
    let mut cluster = Cluster::with_stores_that_split(3, 900);
    put_numbers(&mut cluster, 0..100);
    let mut goal = cluster.region(FIRST).peers.clone();
    goal.push(PeerIdentity { id: PeerId(2_001), store_id: StoreId(1_001), role: PeerRole::Voter });
    // The new peer never catches up, so the change does not end.
    cluster.cut(StoreId(1_001));
    assert_eq!(cluster.admin(FIRST, to_peers(goal, 7)), Ok(()));
    put_numbers(&mut cluster, 100..101);
    cluster.advance(Duration::from_secs(5));
    assert_eq!(cluster.take_oversized(), []);
    cluster.heal(StoreId(1_001));
    cluster.advance(Duration::from_secs(5));
    let report = cluster.take_oversized().pop().expect("it is wanted now");
    assert_eq!((report.epoch, report.keys), (cluster.region(FIRST).epoch, vec![bound(50)]));
}

#[test]
fn overwrites_do_not_pass_for_growth_for_long() {
    let (mut cluster, value) = (Cluster::with_much_memory(), "v".repeat(1 << 20));
    for _ in 0..12 {
        assert_eq!(cluster.put(FIRST, "a", &value), Ok(Outcome::Done));
    }
    cluster.pass(Duration::from_secs(70));
    assert_eq!(size(&cluster, FIRST, RegionId::FIRST), size_of(&[value.as_str()]));
}
