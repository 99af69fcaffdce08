//! Splits in the directory.

use super::*;

#[test]
fn a_split_is_visible_when_it_tiles() {
    let (mut bench, mut group) = begun();
    let store = record(1_000);
    let left = with(&first(2), "", "m", 2);
    let right = Region { id: RegionId(77), peers: vec![voter(78, 1_000)], ..with(&first(2), "m", "", 2) };
    bench.report(&mut group, &store, 1, std::slice::from_ref(&right)).unwrap();
    assert_eq!(bench.route(&mut group, "z").0, first(2));
    bench.report(&mut group, &store, 2, std::slice::from_ref(&left)).unwrap();
    assert_eq!(bench.route(&mut group, "z"), (right.clone(), Some(StoreId(1_000))));
    assert_eq!(bench.route(&mut group, "a"), (left.clone(), Some(StoreId(1_000))));
    let mut regions = |limit: u32| {
        let page = bench.call(&mut group, ScanPage { range: KeyRange::ALL, limit }).unwrap();
        page.into_iter().map(|route| route.region.id.0).collect::<Vec<_>>()
    };
    assert_eq!(regions(0), [2, 77]);
    assert_eq!(regions(1), [2]);
    // The next placement leader has the rows, but not this one's knowledge of leaders.
    let mut next = Bench::new(1_000);
    next.lead(&mut group);
    assert_eq!(next.route(&mut group, "z"), (right, None));
}

#[test]
fn a_split_whose_child_has_no_leader_is_asked_for() {
    let (mut bench, mut group) = begun();
    let store = record(1_000);
    let left = with(&first(2), "", "m", 2);
    let right = with(&Region { id: RegionId(77), ..first(2) }, "m", "", 2);
    let answer = bench.report(&mut group, &store, 1, std::slice::from_ref(&left)).unwrap();
    assert_eq!(answer.wanted, [KeyRange::ALL], "the range of the row without a replacement");
    assert_eq!(bench.route(&mut group, "z").0.id, RegionId(2), "the old row still answers");
    let answer = bench.report(&mut group, &store, 2, &[]).unwrap();
    assert_eq!(
        answer.wanted,
        [KeyRange::ALL],
        "the placement leader repeats the request with each heartbeat"
    );
    let report = StoreReport {
        record: store.clone(),
        number: 3,
        follows: 2,
        siblings: vec![right.clone()],
        ..StoreReport::default()
    };
    let id = bench.send(1_000, Request::Report(Box::new(report)));
    bench.settle(&mut group);
    let Some(Response::Report(answer)) = bench.answers.remove(&id) else { panic!("no answer") };
    assert_eq!(answer.wanted, []);
    assert_eq!(bench.route(&mut group, "z"), (right, None));
    assert_eq!(bench.report(&mut group, &store, 4, &[]).unwrap().wanted, []);
}

/// A key has up to 8 KiB, and a region may start at any key.
#[test]
fn a_region_may_start_at_the_longest_key() {
    let (mut bench, mut group) = begun();
    let middle = Bytes::from(vec![b'k'; 8 << 10]);
    let bounds = |start_key: &Bytes, end_key: &Bytes| KeyRange::new(start_key.clone(), end_key.clone());
    let epoch = Epoch { conf_version: 1, version: 2 };
    let left = Region { range: bounds(&Bytes::new(), &middle), epoch, ..first(2) };
    let right = Region { id: RegionId(77), range: bounds(&middle, &Bytes::new()), epoch, ..first(2) };
    bench.report(&mut group, &record(1_000), 1, &[left.clone(), right.clone()]).unwrap();
    assert!(group.rows.keys().all(|key| key.len() <= 8 << 10), "the group refuses longer keys");
    assert_eq!(bench.route(&mut group, "z").0, right);
    let mut next = Bench::new(1_000);
    next.lead(&mut group);
    assert_eq!((next.route(&mut group, "a").0, next.route(&mut group, "z").0), (left, right));
}

/// Between the steps of a large split, one row with the id of the last region stands for the rest.
#[test]
fn a_region_keeps_its_leader_if_it_splits_between_the_steps_of_a_large_split() {
    let (mut bench, mut group) = begun();
    let key = |at: u64| {
        if at.is_multiple_of(100) { String::new() } else { format!("{at:02}{}", "k".repeat(8_000)) }
    };
    let region = |at: u64, end: u64, version| Region {
        id: RegionId(2 + at),
        range: KeyRange::new(key(at), key(end)),
        ..with(&first(2), "", "", version)
    };
    let siblings = (0..80).map(|at| region(at, at + 1, 2)).chain([region(80, 100, 2)]).collect();
    let report =
        StoreReport { record: record(1_000), number: 1, is_full: true, siblings, ..StoreReport::default() };
    bench.send(1_000, Request::Report(Box::new(report)));
    let first_step = bench.placement_leader.end_round(bench.now);
    assert!(first_step.iter().any(|effect| matches!(effect, Effect::Propose(..))));
    first_step.into_iter().for_each(|effect| bench.carry_out(effect, &mut group));
    bench.report(&mut group, &record(1_000), 2, &[region(80, 81, 3), region(81, 100, 3)]).unwrap();
    let (found, leader) = bench.route(&mut group, "80z");
    assert_eq!((found.id, leader), (RegionId(82), Some(StoreId(1_000))));
}
