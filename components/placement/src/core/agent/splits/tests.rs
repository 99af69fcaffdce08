//! Splits that one agent carries out or passes on.

use std::time::Duration;

use bytes::Bytes;
use types::{Epoch, KeyMode, KeyRange, LeaderReport, PeerId, PeerIdentity, Region, Term, memcomparable};

use super::*;
use crate::core::{
    agent::{
        SplitKeysAnswer,
        tests::{Bench, calls_of, found as found_by_placement_leader, peer, region, route},
    },
    api::{
        SplitAt,
        protocol::{Caller, ReportAnswer, Request, Response},
        request::{AllocateIds, LeaderAnswer, LeaderCall, LookUp},
    },
    limits::{CALL_DEADLINE, CALL_RETRY_AFTER, SPLIT_FIND_DEADLINE, SPLIT_KEYS_MAX, SPLIT_PARTS_MAX},
};

/// Returns store 1's agent, with a region that it leads and a block of ids.
fn bench() -> Bench {
    let mut bench = Bench::new();
    bench.regions.set(region(2, "b", "t", 3), Some(peer(2)));
    lease(&mut bench, 5_000);
    bench
}

/// Gives the agent ids, from `first_id` on.
fn lease(bench: &mut Bench, first_id: u64) {
    let number = bench.request(AllocateIds { count: 1 });
    let mut next_id = first_id;
    for (to, id, call) in calls_of(bench.round()) {
        let LeaderCall::AllocateIds(AllocateIds { count }) = call else { panic!("{call:?}") };
        bench.respond(to.0, id, Response::Answer(LeaderAnswer::AllocateIds(next_id)));
        next_id += count;
    }
    assert!(matches!(bench.answer_of(&number), Some(Ok(_))));
}

fn split_at(keys: &[&'static str]) -> SplitRequest {
    SplitRequest::new(RegionId(2), keys.iter().map(|key| Bytes::from(*key)).collect())
}

fn of_store(bench: &mut Bench, change_id: u64, result: Result<()>) {
    bench.agent.on_split_ended(bench.now, change_id, result);
    bench.round();
}

fn splits_of(sent: Vec<(StoreId, u64, Message)>) -> Vec<(StoreId, u64, SplitRequest)> {
    let split = |(to, id, request)| match request {
        Message::Split(split) => Some((to, id, split)),
        Message::ToLeader(Request::Call(_) | Request::Report(_)) => None,
    };
    sent.into_iter().filter_map(split).collect()
}

fn led_by(store: u64) -> PeerIdentity {
    PeerIdentity { store_id: StoreId(store), ..peer(2) }
}

/// Returns the placement leader's answer about region 2.
fn found_at(store: u64, version: u64) -> Response {
    let mut row = region(2, "b", "t", version);
    row.peers = vec![led_by(store)];
    let found = RegionRoute { leader: Some(led_by(store)), ..route(row) };
    found_by_placement_leader(Some(found), None)
}

#[test]
fn a_region_that_is_led_here_is_split_with_ids_of_the_leased_block() {
    let mut bench = bench();
    let number = bench.request(split_at(&["g", "m"]));
    assert_eq!(splits_of(bench.round()), [], "the agent asks no other store");
    let (region_id, split) = bench.splits.pop().expect("the agent proposes no split");
    assert_eq!(
        (region_id, split.epoch, split.leader_stores.as_slice()),
        (RegionId(2), Epoch { conf_version: 1, version: 3 }, &[StoreId(1)][..])
    );
    let starts: Vec<_> = split.children.iter().map(|child| child.start_key.as_ref()).collect();
    assert_eq!(starts, [b"g", b"m"]);
    let mut ids: Vec<u64> = vec![split.change_id];
    for child in &split.children {
        assert_eq!(child.peer_ids.len(), 1, "one peer of the new region for each of the old one");
        ids.push(child.region_id.0);
        ids.extend(child.peer_ids.iter().map(|id| id.0));
    }
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), 5, "two parts have the same id");
    assert!(ids.iter().all(|id| *id >= 5_000), "{ids:?}");

    assert_eq!(bench.answer_of(&number), None);
    bench.regions.set(region(2, "b", "g", 5), Some(peer(2)));
    bench.regions.set(region(7, "g", "m", 5), Some(peer(7)));
    bench.regions.set(region(8, "m", "t", 5), Some(peer(8)));
    of_store(&mut bench, split.change_id, Ok(()));
    let regions = vec![region(2, "b", "g", 5), region(7, "g", "m", 5), region(8, "m", "t", 5)];
    let answer = SplitRegions { change_id: split.change_id, regions };
    assert_eq!(bench.answer_of(&number), Some(Ok(answer.clone())));

    // A request with the same change id is the same split, also with another key.
    let again = bench.request(SplitRequest { change_id: split.change_id, ..split_at(&["c"]) });
    bench.round();
    assert!(bench.splits.is_empty());
    assert_eq!(bench.answer_of(&again), Some(Ok(answer)));
    let other = SplitRequest { change_id: split.change_id, region_id: RegionId(7), ..split_at(&["h"]) };
    let other = bench.request(other);
    bench.round();
    assert!(matches!(bench.answer_of(&other), Some(Err(Error::Invalid(_)))));
}

#[test]
fn only_a_member_has_a_region_split() {
    let mut bench = bench();
    for (store_id, split_count) in [(StoreId(77), 0), (StoreId(3), 1)] {
        let request = SplitRequest { change_id: 77, ..split_at(&["g"]) };
        bench.agent.on_split_request(bench.now, Caller { store_id, request_id: 9 }, request);
        bench.round();
        assert_eq!(bench.splits.len(), split_count);
        let record = bench.records.pop().unwrap();
        assert_eq!((record.store_id, record.refusal.is_some()), (store_id, split_count == 0));
    }
}

#[test]
fn a_repeated_request_joins_the_running_split() {
    let mut bench = bench();
    let named = SplitRequest { change_id: 77, ..split_at(&["g"]) };
    let first = bench.request(named.clone());
    bench.round();
    let second = bench.request(named.clone());
    let caller = Caller { store_id: StoreId(3), request_id: 9 };
    bench.agent.on_split_request(bench.now, caller, named);
    bench.round();
    assert_eq!(bench.splits.len(), 1);
    let busy =
        Error::Changing { region_id: RegionId(2), operation_id: 5, stage: "peers are added".to_owned() };
    of_store(&mut bench, 77, Err(busy.clone()));
    assert_eq!(bench.answer_of(&first), Some(Err(busy.clone())));
    assert_eq!(bench.answer_of(&second), Some(Err(busy.clone())));
    assert_eq!(bench.responded, [(caller, Response::Failed(busy))]);
}

#[test]
fn invalid_splits_are_refused_at_once() {
    let mut bench = bench();
    let many: Vec<Bytes> = (0..=SPLIT_KEYS_MAX).map(|at| Bytes::from(format!("c{at:05}"))).collect();
    let cases = [
        split_at(&[]),
        split_at(&["m", "g"]),
        split_at(&["g", "g"]),
        SplitRequest { at: SplitAt::Keys(many), ..split_at(&[]) },
        SplitRequest { region_id: RegionId::PLACEMENT, ..split_at(&["g"]) },
        SplitRequest { first_leader: Some(StoreId(3)), ..split_at(&["g"]) },
    ];
    for case in cases {
        let number = bench.request(case.clone());
        bench.round();
        assert!(matches!(bench.answer_of(&number), Some(Err(Error::Invalid(_)))), "{case:?}");
    }
    assert!(bench.splits.is_empty());
    bench.agent.settings.key_mode = KeyMode::Keyspaces;
    let plain = bench.request(split_at(&["g"]));
    bench.round();
    assert!(
        matches!(bench.answer_of(&plain), Some(Err(Error::Invalid(text))) if text.contains("memcomparable"))
    );
    let encoded = SplitRequest::new(RegionId(2), vec![memcomparable::encode_key(b"g")]);
    bench.request(encoded);
    bench.round();
    assert_eq!(bench.splits.len(), 1);
}

#[test]
fn a_region_that_is_led_elsewhere_is_split_there() {
    let mut bench = Bench::new();
    lease(&mut bench, 5_000);
    let number = bench.request(split_at(&["g"]));
    let (to, id, _) = calls_of(bench.round()).pop().expect("the agent does not ask the placement leader");
    let sent = bench.respond(to.0, id, found_at(3, 4));
    let (to, id, request) = splits_of(sent).pop().expect("the agent does not pass the request on");
    assert_eq!(to, StoreId(3));
    assert_ne!(request.change_id, 0, "the agent has given it a change id");
    assert_eq!(
        request.epoch,
        Some(Epoch { conf_version: 1, version: 4 }),
        "the epoch is the placement leader's"
    );

    // The store does not lead the region. The agent follows its hint at once, with the same change id.
    let hint = Response::Failed(Error::NotLeader { hint: Some(StoreId(2)) });
    let sent = splits_of(bench.respond(3, id, hint));
    assert_eq!(sent, [(StoreId(2), id, request.clone())]);
    // Without an answer, the agent sends the same request to the present leader.
    let asked = calls_of(bench.pass(CALL_RESEND_AFTER));
    let (to, lookup, _) = asked.last().cloned().expect("the agent does not ask the placement leader again");
    let sent = splits_of(bench.respond(to.0, lookup, found_at(3, 9)));
    assert_eq!(sent, [(StoreId(3), id, request.clone())], "the epoch stays the same");
    let regions = vec![region(2, "b", "g", 5), region(7, "g", "t", 5)];
    let answer = SplitRegions { change_id: request.change_id, regions };
    bench.respond(3, id, Response::Split(answer.clone()));
    assert_eq!(bench.answer_of(&number), Some(Ok(answer)));
}

#[test]
fn an_epoch_that_was_only_found_gives_way_to_the_current_one() {
    let mut bench = Bench::new();
    lease(&mut bench, 5_000);
    let stale = |current| {
        Response::Failed(Error::EpochNotMatch {
            region_id: RegionId(2),
            current: Epoch { conf_version: 1, version: current },
        })
    };
    let begin = |bench: &mut Bench, request: SplitRequest| {
        let number = bench.request(request);
        let (to, id, _) = calls_of(bench.round()).pop().expect("the agent does not ask the placement leader");
        let sent = bench.respond(to.0, id, found_at(3, 4));
        (number, splits_of(sent).pop().expect("the agent does not pass the request on").1)
    };
    let (number, id) = begin(&mut bench, split_at(&["g"]));
    // The leader has named its epoch, so the agent needs no pause.
    let (to, _, again) =
        splits_of(bench.respond(3, id, stale(6))).pop().expect("the agent does not try again at once");
    assert_eq!((to, again.epoch.map(|epoch| epoch.version)), (StoreId(3), Some(6)));
    // This leader has an older epoch than the last one. The agent gives it a moment, and keeps the epoch.
    assert_eq!(splits_of(bench.respond(3, id, stale(5))), []);
    assert_eq!(bench.answer_of(&number), None);
    let (to, lookup, _) = calls_of(bench.pass(CALL_RETRY_AFTER)).pop().expect("the agent does not try again");
    let (_, _, again) = splits_of(bench.respond(to.0, lookup, found_at(3, 6)))
        .pop()
        .expect("the agent does not pass the request on");
    assert_eq!(again.epoch.map(|epoch| epoch.version), Some(6));
    // After an attempt with an unknown outcome, a new epoch could divide the region a second time.
    bench.respond(3, id, Response::Failed(Error::Unavailable { reason: "unknown".to_owned() }));
    bench.respond(3, id, stale(8));
    assert!(
        matches!(bench.answer_of(&number), Some(Err(Error::EpochNotMatch { current, .. })) if current.version == 8)
    );

    let asked = Epoch { conf_version: 1, version: 4 };
    let (number, id) = begin(&mut bench, SplitRequest { epoch: Some(asked), ..split_at(&["g"]) });
    bench.respond(3, id, stale(6));
    assert!(matches!(bench.answer_of(&number), Some(Err(Error::EpochNotMatch { .. }))));
}

#[test]
fn an_unknown_region_and_one_without_a_leader_differ() {
    let mut bench = Bench::new();
    lease(&mut bench, 5_000);
    let number = bench.request(split_at(&["g"]));
    let (to, id, call) = calls_of(bench.round()).pop().expect("the agent does not ask the placement leader");
    // The region may be new, so the placement leader waits for its first report.
    assert_eq!(call, LookUp(FindRegion::Awaited { region_id: RegionId(2), epoch: None }).into());
    bench.respond(to.0, id, found_by_placement_leader(None, None));
    assert_eq!(bench.answer_of(&number), Some(Err(Error::RegionNotFound(RegionId(2)))));

    let mut bench = Bench::new();
    lease(&mut bench, 5_000);
    let number = bench.request(split_at(&["g"]));
    let mut asked = calls_of(bench.round());
    for _ in 0..CALL_DEADLINE.as_millis() / 50 {
        if let Some((to, id, _)) = asked.pop() {
            let row = route(region(2, "b", "t", 3));
            bench.respond(to.0, id, found_by_placement_leader(Some(row), None));
        }
        asked = calls_of(bench.pass(Duration::from_millis(50)));
    }
    assert!(matches!(
        bench.answer_of(&number),
        Some(Err(Error::Unready { region_id: RegionId(2), reason })) if reason.contains("no leader")
    ));
}

#[test]
fn a_split_waits_for_its_ids() {
    let mut bench = Bench::new();
    bench.regions.set(region(2, "b", "t", 3), Some(peer(2)));
    let request = SplitRequest { change_id: 77, ..split_at(&["g"]) };
    let number = bench.request(request.clone());
    let (to, id, call) = calls_of(bench.round()).pop().expect("the agent leases no ids");
    assert!(bench.splits.is_empty());
    let LeaderCall::AllocateIds(_) = call else { panic!("{call:?}") };
    bench.respond(to.0, id, Response::Answer(LeaderAnswer::AllocateIds(9_000)));
    assert_eq!(bench.splits.len(), 1);
    assert_eq!(bench.answer_of(&number), None);

    let mut starved = Bench::new();
    starved.regions.set(region(2, "b", "t", 3), Some(peer(2)));
    let caller = Caller { store_id: StoreId(3), request_id: 9 };
    starved.agent.on_split_request(starved.now, caller, request);
    for _ in 0..40 {
        starved.pass(Duration::from_millis(100));
    }
    assert!(matches!(&starved.responded[..], [(_, Response::Failed(Error::Unavailable { .. }))]));
    assert!(starved.splits.is_empty());
}

#[test]
fn a_split_without_a_change_id_gets_one() {
    let mut bench = Bench::new();
    bench.request(split_at(&["g"]));
    let (to, id, call) = calls_of(bench.round()).pop().expect("the agent leases no ids");
    let LeaderCall::AllocateIds(_) = call else { panic!("{call:?}") };
    let ids = LeaderAnswer::AllocateIds(9_000);
    let (to, id, call) =
        calls_of(bench.respond(to.0, id, Response::Answer(ids))).pop().expect("the agent does not go on");
    assert_eq!(call, LookUp(FindRegion::Awaited { region_id: RegionId(2), epoch: None }).into());
    // Until the placement leader answers, the agent needs no round.
    assert!(bench.agent.deadline() > Some(bench.now.monotonic), "{:?}", bench.agent.deadline());
    assert_eq!(splits_of(bench.respond(to.0, id, found_at(3, 4))).len(), 1);
}

#[test]
fn leadership_that_is_lost_is_followed() {
    let mut bench = bench();
    let number = bench.request(split_at(&["g"]));
    bench.round();
    let (_, split) = bench.splits.pop().expect("the agent proposes no split");
    bench.regions.set(region(2, "b", "t", 3), Some(led_by(3)));
    let lost = Error::NotLeader { hint: Some(StoreId(3)) };
    bench.agent.on_split_ended(bench.now, split.change_id, Err(lost));
    let sent = splits_of(bench.round());
    assert_eq!(sent.len(), 1);
    assert_eq!((sent[0].0, sent[0].2.change_id), (StoreId(3), split.change_id));
    assert_eq!(bench.answer_of(&number), None);
}

#[test]
fn a_split_that_the_store_wants_begins_at_boundaries() {
    let mut bench = bench();
    bench.agent.settings.key_mode = KeyMode::Keyspaces;
    let whole = Region { range: KeyRange::ALL, ..region(2, "", "", 3) };
    bench.regions.set(whole, Some(peer(2)));
    let key = memcomparable::encode_key(b"some key");
    let mut behind = key.to_vec();
    behind.push(1);
    let keys = vec![Bytes::from(behind.clone()), Bytes::from([&behind[..], &[2]].concat())];
    let request = SplitRequest::new(RegionId(2), keys);
    bench.agent.on_split_wanted(bench.now, request.clone());
    bench.agent.on_split_wanted(bench.now, request);
    bench.round();
    assert_eq!(bench.splits.len(), 1, "one at a time");
    let starts: Vec<_> = bench.splits[0].1.children.iter().map(|child| child.start_key.clone()).collect();
    assert_eq!(starts, [key]);
}

fn evenly(at: SplitAt) -> SplitRequest {
    SplitRequest { at, change_id: 77, ..split_at(&[]) }
}

fn found(epoch_version: u64, keys: &[&'static str]) -> SplitKeysAnswer {
    let keys: Vec<Bytes> = keys.iter().map(|key| Bytes::from(*key)).collect();
    let epoch = Epoch { conf_version: 1, version: epoch_version };
    SplitKeysAnswer { epoch, key_count: keys.len() as u64 + 1, keys, last_split: None }
}

fn of_sizer(bench: &mut Bench, found: Result<SplitKeysAnswer>) {
    bench.agent.on_keys_found(bench.now, 77, found);
    bench.round();
}

/// Returns a region with a voter on each of these stores.
fn region_on(stores: &[u64]) -> Region {
    let voter = |store: &u64| PeerIdentity { id: PeerId(20 + store), ..led_by(*store) };
    Region { peers: stores.iter().map(voter).collect(), ..region(2, "b", "t", 3) }
}

#[test]
fn the_leaders_store_finds_the_keys_of_a_split_without_any() {
    let mut bench = bench();
    let number = bench.request(evenly(SplitAt::Parts(2)));
    bench.round();
    assert_eq!((bench.searches.as_slice(), bench.splits.len()), (&[(77, RegionId(2), 2)][..], 0));
    of_sizer(&mut bench, Ok(found(3, &["g"])));
    let (_, split) = bench.splits.pop().expect("the agent proposes no split");
    let starts: Vec<_> = split.children.iter().map(|child| child.start_key.as_ref()).collect();
    assert_eq!((starts, split.leader_stores), (vec![&b"g"[..]], vec![StoreId(1)]));
    bench.regions.set(region(2, "b", "g", 4), Some(peer(2)));
    bench.regions.set(region(7, "g", "t", 4), Some(peer(7)));
    of_store(&mut bench, 77, Ok(()));
    let answer =
        SplitRegions { change_id: 77, regions: vec![region(2, "b", "g", 4), region(7, "g", "t", 4)] };
    assert_eq!(bench.answer_of(&number), Some(Ok(answer.clone())));
    // A request with the same change id is the same split, also with another number of parts.
    let again = bench.request(evenly(SplitAt::Parts(9)));
    bench.round();
    assert_eq!(bench.answer_of(&again), Some(Ok(answer)));
    assert_eq!((bench.searches.len(), bench.splits.len()), (1, 0));
}

#[test]
fn voters_that_answer_take_turns_to_lead_several_parts() {
    let mut bench = bench();
    let four = region_on(&[1, 2, 3, 4]);
    bench.regions.set(four.clone(), four.find_peer_on(StoreId(1)));
    let report = LeaderReport {
        leader: four.peers[0],
        term: Term(4),
        down_peers: vec![four.peers[2].id],
        pending_peers: vec![],
        size: types::RegionSize::default(),
        region: four,
    };
    bench.agent.on_leads(vec![report], vec![]);
    bench.request(evenly(SplitAt::Parts(4)));
    bench.round();
    assert_eq!(bench.searches, [(77, RegionId(2), 4)]);
    of_sizer(&mut bench, Ok(found(3, &["d", "g", "m"])));
    let (_, split) = bench.splits.pop().expect("the agent proposes no split");
    // The first part stays with store 1; store 3 is down.
    assert_eq!(split.leader_stores, [StoreId(2), StoreId(4), StoreId(1)]);
}

#[test]
fn a_suspected_store_leads_no_new_region() {
    for (first_leader, expected) in
        [(None, &[3, 1][..]), (Some(StoreId(2)), &[3, 1]), (Some(StoreId(3)), &[3])]
    {
        let mut bench = bench();
        let three = region_on(&[1, 2, 3]);
        bench.regions.set(three.clone(), three.find_peer_on(StoreId(1)));
        bench.agent.on_suspected(vec![StoreId(2)]);
        bench.request(SplitRequest { first_leader, ..evenly(SplitAt::Parts(4)) });
        bench.round();
        of_sizer(&mut bench, Ok(found(3, &["d", "g", "m"])));
        let (_, split) = bench.splits.pop().expect("the agent proposes no split");
        assert_eq!(split.leader_stores.iter().map(|id| id.0).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_region_that_cannot_be_divided_is_reported_with_the_reason() {
    let none = |key_count| SplitKeysAnswer { key_count, ..found(3, &[]) };
    let unreadable = Error::Busy { reason: "it cannot be read".to_owned() };
    let cases: [(Result<SplitKeysAnswer>, &str); 5] = [
        (Ok(none(0)), "holds no key"),
        (Ok(none(1)), "holds one key"),
        (Ok(none(2)), "no boundary lies"),
        (Ok(found(4, &["g"])), "has epoch 1.4 now"),
        (Err(unreadable), "cannot be read"),
    ];
    for (answer, text) in cases {
        let mut bench = bench();
        let epoch = Some(Epoch { conf_version: 1, version: 3 });
        let number = bench.request(SplitRequest { epoch, ..evenly(SplitAt::Parts(2)) });
        bench.round();
        of_sizer(&mut bench, answer);
        assert!(bench.splits.is_empty());
        let error =
            bench.answer_of(&number).expect("the call has no answer").expect_err("the split is not refused");
        assert!(error.to_string().contains(text), "{error}");
    }
    let mut bench = bench();
    for count in [0, 1, SPLIT_PARTS_MAX + 1] {
        let number = bench.request(evenly(SplitAt::Parts(count)));
        bench.round();
        assert!(
            matches!(bench.answer_of(&number), Some(Err(Error::Invalid(text))) if text.contains("2 to 256"))
        );
    }
    assert!(bench.searches.is_empty());
}

#[test]
fn keys_that_are_found_are_rounded_down_to_boundaries() {
    let mut bench = bench();
    bench.agent.settings.key_mode = KeyMode::Keyspaces;
    let whole = Region { range: KeyRange::ALL, ..region(2, "", "", 3) };
    bench.regions.set(whole, Some(peer(2)));
    bench.request(evenly(SplitAt::Parts(3)));
    bench.round();
    let key = memcomparable::encode_key(b"some key");
    let behind = |byte: u8| Bytes::from([&key[..], &[byte]].concat());
    of_sizer(&mut bench, Ok(SplitKeysAnswer { keys: vec![behind(1), behind(2)], ..found(3, &[]) }));
    let (_, split) = bench.splits.pop().expect("the agent proposes no split");
    let starts: Vec<_> = split.children.iter().map(|child| child.start_key.clone()).collect();
    assert_eq!(starts, [key]);
}

/// The store that carried out the split has restarted, or no longer leads the region. The region's peers remember the split.
#[test]
fn a_change_id_that_the_store_remembers_is_not_split_again() {
    let mut bench = bench();
    bench.regions.set(region(2, "b", "g", 5), Some(peer(2)));
    bench.regions.set(region(7, "g", "t", 5), Some(peer(7)));
    let number = bench.request(evenly(SplitAt::Parts(2)));
    bench.round();
    let last_split = Some((77, vec![Bytes::from("g")]));
    of_sizer(&mut bench, Ok(SplitKeysAnswer { last_split, ..found(5, &["d"]) }));
    assert!(bench.splits.is_empty());
    let regions = vec![region(2, "b", "g", 5), region(7, "g", "t", 5)];
    assert_eq!(bench.answer_of(&number), Some(Ok(SplitRegions { change_id: 77, regions })));
}

#[test]
fn callers_learn_that_the_search_for_keys_goes_on() {
    // Neither caller times out while the search goes on, and a repeated request joins it.
    let mut bench = bench();
    let number = bench.request(evenly(SplitAt::Parts(2)));
    let caller = Caller { store_id: StoreId(3), request_id: 9 };
    for _ in 0..20 {
        bench.agent.on_split_request(bench.now, caller, evenly(SplitAt::Parts(2)));
        bench.pass(CALL_RESEND_AFTER);
    }
    assert_eq!((bench.searches.len(), bench.answer_of(&number)), (1, None));
    let answered_count = bench.responded.len();
    let is_going_on =
        |response: &Response| matches!(response, Response::Failed(Error::Changing { operation_id: 77, .. }));
    assert!(answered_count >= 19 && bench.responded.iter().all(|(_, response)| is_going_on(response)));
    bench.pass(SPLIT_FIND_DEADLINE);
    assert!(matches!(bench.answer_of(&number), Some(Err(Error::Unavailable { .. }))));
    assert!(matches!(&bench.responded[answered_count..], [(_, Response::Failed(Error::Unavailable { .. }))]));
    // Keys that come after the deadline have no effect.
    of_sizer(&mut bench, Ok(found(3, &["g"])));
    assert!(bench.splits.is_empty());

    let mut other = Bench::new();
    lease(&mut other, 5_000);
    let number = other.request(evenly(SplitAt::Parts(2)));
    let (to, id, _) = calls_of(other.round()).pop().expect("the agent does not ask the placement leader");
    other.respond(to.0, id, found_at(3, 4));
    for _ in 0..20 {
        let stage = "looking for split keys".to_owned();
        let going_on = Error::Changing { region_id: RegionId(2), operation_id: 77, stage };
        for (to, id, _) in splits_of(other.pass(CALL_RESEND_AFTER)) {
            other.respond(to.0, id, Response::Failed(going_on.clone()));
        }
    }
    assert_eq!(other.answer_of(&number), None);
}

#[test]
fn a_store_without_memory_for_more_regions_splits_none() {
    let mut bench = bench();
    bench.regions.set_room(1);
    let number = bench.request(split_at(&["g", "m"]));
    bench.round();
    match bench.answer_of(&number) {
        Some(Err(Error::Busy { reason })) => assert!(reason.contains("memory_limit"), "{reason}"),
        other => panic!("{other:?}"),
    }
    bench.request(split_at(&["g"]));
    bench.round();
    assert_eq!(bench.splits.len(), 1, "the store has memory for one more region");
}

#[test]
fn a_store_that_is_asked_for_a_split_does_not_answer_for_placement() {
    let mut bench = bench();
    bench.regions.set(region(2, "b", "t", 3), Some(led_by(3)));
    bench.request(split_at(&["g"]));
    let (to, id, _) = splits_of(bench.round()).pop().unwrap();
    assert_eq!(to, StoreId(3));
    let settings = Some(types::ClusterSettings { revision: 7, ..Default::default() });
    let answer = ReportAnswer { placement_term: Term(5), settings, ..ReportAnswer::default() };
    bench.respond(3, id, Response::Report(Box::new(answer)));
    assert_eq!((bench.agent.settings.revision, bench.agent.finder.leader()), (0, Some(StoreId(2))));
}
