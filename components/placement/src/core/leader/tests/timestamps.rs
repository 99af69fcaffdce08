//! Timestamps and the bounds of calls.

use super::*;

#[test]
fn timestamps_ascend_over_leaders_whose_clocks_run_back() {
    let mut group = Group::default();
    let mut highest = Timestamp::default();
    for leader in 0..10 {
        let mut bench = Bench::new(1_000);
        bench.now.wall = WallTime(9_000_000 - leader * 60_000);
        bench.lead(&mut group);
        for count in [1, 5, 1 << 18, 1 << 18, 3] {
            let last = bench.tso(&mut group, count).unwrap();
            assert!(last.version() >= highest.version() + u64::from(count), "{last:?} after {highest:?}");
            highest = last;
            bench.pass(Duration::from_millis(700), &mut group);
        }
        let bound = u64::from_be_bytes(group.rows[&RowKey::Bound.encode()].as_ref().try_into().unwrap());
        assert!(bound > highest.physical_ms);
        assert!(bound <= bench.now.wall.0.max(highest.physical_ms) + 3_001);
    }
}

#[test]
fn timestamps_without_proof_of_leadership_are_not_given() {
    let (mut bench, mut group) = begun();
    let before = bench.tso(&mut group, 1).unwrap();
    group.is_unconfirmed = true;
    assert!(matches!(bench.tso(&mut group, 1), Err(Error::NotLeader { hint: None, .. })));
    group.is_unconfirmed = false;
    assert!(bench.tso(&mut group, 1).unwrap() > before);
}

#[test]
fn calls_of_a_round_share_one_proof() {
    let (mut bench, mut group) = begun();
    bench.tso(&mut group, 1).unwrap();
    let ids: Vec<_> =
        (0..10).map(|_| bench.send(7, Request::Call(AllocateTimestamps { count: 2 }.into()))).collect();
    let effects = bench.placement_leader.end_round(bench.now);
    assert_eq!(effects.iter().filter(|effect| matches!(effect, Effect::Confirm(_))).count(), 1);
    effects.into_iter().for_each(|effect| bench.carry_out(effect, &mut group));
    bench.settle(&mut group);
    let mut given: Vec<_> = ids
        .iter()
        .map(|id| match bench.answers.remove(id) {
            Some(Response::Answer(LeaderAnswer::AllocateTimestamps(timestamp))) => timestamp.version(),
            other => panic!("{other:?}"),
        })
        .collect();
    given.dedup();
    assert_eq!(given.len(), 10);
    assert!(given.is_sorted_by(|left, right| left + 1 < *right), "the batches do not overlap");
}

#[test]
fn an_idle_placement_leader_writes_nothing() {
    let (mut bench, mut group) = begun();
    bench.tso(&mut group, 1).unwrap();
    bench.pass(Duration::from_secs(2), &mut group);
    let applied_count = group.applied_count;
    for _ in 0..100 {
        bench.pass(Duration::from_millis(500), &mut group);
    }
    assert!(
        group.applied_count <= applied_count + 1,
        "the placement leader raises the bound without a request"
    );
    assert!(bench.tso(&mut group, 1).unwrap().physical_ms >= bench.now.wall.0);
}

#[test]
fn counts_are_checked() {
    let (mut bench, mut group) = begun();
    for count in [0, (1 << 18) + 1] {
        assert!(matches!(bench.tso(&mut group, count), Err(Error::Invalid(_))));
    }
    for count in [0, 1_000_000] {
        let call = AllocateIds { count };
        assert!(matches!(bench.call(&mut group, call), Err(Error::Invalid(_))));
    }
}
