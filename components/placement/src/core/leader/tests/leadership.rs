//! The beginning and the end of a store's leadership of placement.

use super::*;

#[test]
fn the_first_leader_ever_writes_the_first_rows() {
    let (mut bench, mut group) = begun();
    let keys: Vec<_> = group.rows.keys().filter_map(RowKey::decode).collect();
    for key in [
        RowKey::Settings,
        RowKey::NextId,
        RowKey::Store(StoreId(1_000)),
        RowKey::Address("store-1000:1".to_owned()),
        RowKey::Region(RegionId(2)),
    ] {
        assert!(keys.contains(&key), "{key:?}");
    }
    assert_eq!(bench.route(&mut group, "k").0, first(2));
    // The id is above those of the store and the peers, and above the block that the placement leader leased for itself.
    assert!(bench.ids(&mut group, 1) >= 1_003);
    assert!(!group.rows.contains_key(&RowKey::Bound.encode()), "the bound is raised without a request");
    let rows = group.rows.clone();
    bench.lead(&mut group);
    bench.settle(&mut group);
    let is_lease = |key: &Bytes| *key == RowKey::NextId.encode();
    let changed: Vec<_> = rows.iter().filter(|(key, value)| group.rows.get(*key) != Some(*value)).collect();
    assert!(changed.iter().all(|(key, _)| is_lease(key)), "a second leader changes rows: {changed:?}");
}

#[test]
fn a_placement_leader_that_does_not_lead_says_who_does() {
    let mut bench = Bench::new(1_000);
    let mut group = Group::default();
    bench.placement_leader.on_leader(bench.now, Some(StoreId(5)), None);
    assert_eq!(
        bench.call(&mut group, AllocateTimestamps { count: 1 }),
        Err(Error::NotLeader { hint: Some(StoreId(5)) })
    );
    assert_eq!(bench.placement_leader.deadline(), None, "an idle placement leader needs no round");
}

#[test]
fn requests_wait_until_the_rows_are_read() {
    let (mut bench, mut group) = begun();
    group.is_unconfirmed = true;
    bench.lead(&mut group);
    let id = bench.send(FIRST_STORE, Request::Call(LookUp(FindRegion::ByKey(Bytes::new())).into()));
    bench.settle(&mut group);
    assert!(!bench.answers.contains_key(&id));
    group.is_unconfirmed = false;
    bench.pass(PLACEMENT_LEADER_RELOAD_AFTER, &mut group);
    let answer = bench.answers.remove(&id);
    assert!(matches!(answer, Some(Response::Answer(LeaderAnswer::LookUp(found))) if found.route.is_some()));
}

#[test]
fn a_report_that_comes_before_the_first_rows_waits_for_them() {
    let (mut bench, mut group) = (Bench::new(1_000), Group::default());
    group.term = Term(2);
    bench.placement_leader.on_leader(bench.now, Some(StoreId(1_000)), Some(Term(2)));
    let report = StoreReport { record: record(1_000), number: 1, is_full: true, ..StoreReport::default() };
    // One report comes before the placement leader has read the rows, and one while it writes the first ones.
    let before = bench.send(1_000, Request::Report(Box::new(report.clone())));
    let effects = bench.placement_leader.end_round(bench.now);
    effects.into_iter().for_each(|effect| bench.carry_out(effect, &mut group));
    let during = bench.send(1_000, Request::Report(Box::new(report)));
    bench.settle(&mut group);
    for id in [before, during] {
        let answer = bench.answers.remove(&id);
        assert!(matches!(answer, Some(Response::Report(_))), "{answer:?}");
    }
}

#[test]
fn waiting_callers_are_answered_when_leadership_is_lost() {
    let (mut bench, mut group) = begun();
    let id = bench.send(FIRST_STORE, Request::Call(AllocateIds { count: 1 }.into()));
    bench.placement_leader.on_leader(bench.now, None, None);
    bench.settle(&mut group);
    assert!(matches!(bench.answers.remove(&id), Some(Response::Failed(Error::Unavailable { .. }))));
    assert!(matches!(bench.tso(&mut group, 1), Err(Error::NotLeader { hint: None, .. })));
}

#[test]
fn after_an_unknown_outcome_the_placement_leader_reads_its_rows() {
    let (mut bench, mut group) = begun();
    let before = bench.ids(&mut group, 10);
    group.is_silent = true;
    let id = bench.send(FIRST_STORE, Request::Call(AllocateIds { count: 10 }.into()));
    let effects = bench.placement_leader.end_round(bench.now);
    effects.into_iter().for_each(|effect| bench.carry_out(effect, &mut group));
    group.is_silent = false;
    bench.settle(&mut group);
    assert!(matches!(bench.answers.remove(&id), Some(Response::Failed(Error::Unavailable { .. }))));
    bench.pass(PLACEMENT_LEADER_RELOAD_AFTER, &mut group);
    // The block of the lost answer is lost too, and no caller gets it again.
    assert!(bench.ids(&mut group, 1) >= before + 20);
}

#[test]
fn a_placement_leader_of_an_older_term_changes_nothing() {
    let (mut old, mut group) = begun();
    let mut new = Bench::new(1_001);
    new.now = old.now;
    let taken = old.ids(&mut group, 5);
    new.lead(&mut group);
    // The old placement leader does not know the new one yet.
    let id = old.send(FIRST_STORE, Request::Call(AllocateIds { count: 5 }.into()));
    old.settle(&mut group);
    assert!(matches!(old.answers.remove(&id), Some(Response::Failed(Error::Unavailable { .. }))));
    assert!(
        matches!(old.placement_leader.phase, Phase::Loading(_)),
        "the old placement leader reads its rows"
    );
    assert!(new.ids(&mut group, 5) >= taken + 5);
}

#[test]
fn malformed_rows_are_not_served() {
    let (_, mut group) = begun();
    group.rows.insert(Bytes::from_static(b"z"), Bytes::new());
    let mut bench = Bench::new(1_000);
    bench.lead(&mut group);
    assert!(matches!(bench.placement_leader.phase, Phase::Loading(_)));
    group.rows.remove(&b"z"[..]);
    bench.pass(PLACEMENT_LEADER_RELOAD_AFTER, &mut group);
    assert!(matches!(bench.placement_leader.phase, Phase::Serving(_)));
    // The directory has a gap.
    let mut bench = Bench::new(1_000);
    group.rows.remove(&RowKey::Region(RegionId(2)).encode());
    bench.lead(&mut group);
    assert!(matches!(bench.placement_leader.phase, Phase::Loading(_)));
}

#[test]
fn rows_that_fill_many_pages_are_read_at_every_change_of_leaders() {
    let (mut bench, mut group) = begun();
    // The rows of the stores fill several pages.
    let ids: Vec<StoreId> =
        (0..40).map(|at| bench.register(&mut group, &format!("s{at}:1"), at + 1).unwrap()).collect();
    assert!(group.rows.len() > 10 * group.page(&Bytes::new()).len());
    let mut next = Bench::new(1_001);
    group.term = group.term.next();
    next.placement_leader.on_leader(next.now, Some(StoreId(1_001)), Some(group.term));
    let mut pages = 0;
    while let Some(effect) = next.placement_leader.end_round(next.now).pop() {
        let Effect::ReadRows { ref after, .. } = effect else {
            panic!("{effect:?}: a loading placement leader only reads")
        };
        assert_eq!(after.is_empty(), pages == 0);
        pages += 1;
        // If a page cannot be read, the placement leader reads this page again, and no other.
        group.is_unconfirmed = pages == 5;
        next.carry_out(effect, &mut group);
        if group.is_unconfirmed {
            assert_eq!(next.placement_leader.end_round(next.now), []);
            next.now.monotonic += PLACEMENT_LEADER_RELOAD_AFTER;
        }
        if matches!(next.placement_leader.phase, Phase::Serving(_)) {
            break;
        }
    }
    assert_eq!(pages, group.rows.len().div_ceil(4) + 2, "the pages, one failure and the empty page");
    next.settle(&mut group);
    let stores = next.call(&mut group, GetAllStores { has_removed: false }).unwrap();
    assert!(ids.iter().all(|id| stores.iter().any(|store| store.record.id == *id)));
}
