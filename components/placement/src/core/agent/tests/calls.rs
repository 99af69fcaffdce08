//! Calls that the agent passes on to the placement leader.

use super::*;

#[test]
fn a_call_follows_the_hint_and_is_answered_once() {
    let mut bench = Bench::new();
    let (number, sent) = bench.call(TSO);
    let (to, id, _) = sent.unwrap();
    assert_eq!(to, StoreId(2));
    let again = calls_of(bench.respond(2, id, not_leader(Some(3))));
    assert_eq!(again, [(StoreId(3), id, TSO.into())]);
    bench.respond(3, id, given(7));
    bench.respond(3, id, given(8));
    assert_eq!(bench.answer_of(&number), Some(Ok(timestamp(7))));
    assert_eq!(bench.call(TSO).1.unwrap().0, StoreId(3), "the next call goes to the new leader");
}

#[test]
fn stores_that_name_each_other_are_not_asked_in_a_loop() {
    let mut bench = Bench::new();
    let (_, sent) = bench.call(TSO);
    let (mut to, id, _) = sent.unwrap();
    let mut hops = 0;
    loop {
        let other = 5 - to.0;
        match calls_of(bench.respond(to.0, id, not_leader(Some(other)))).pop() {
            Some((next, _, _)) => to = next,
            None => break,
        }
        hops += 1;
        assert!(hops < 10);
    }
    assert_eq!(
        calls_of(bench.pass(crate::core::limits::CALL_RETRY_AFTER)).len(),
        1,
        "the agent does not go on after a pause"
    );
}

#[test]
fn a_call_without_an_answer_fails_at_its_deadline() {
    let mut bench = Bench::new();
    let (number, sent) = bench.call(TSO);
    let mut targets = vec![sent.unwrap().0];
    let step = Duration::from_millis(100);
    for _ in 0..CALL_DEADLINE.as_millis() / step.as_millis() {
        assert_eq!(bench.answer_of(&number), None);
        targets.extend(calls_of(bench.pass(step)).into_iter().map(|(to, ..)| to));
    }
    assert!(matches!(bench.answer_of(&number), Some(Err(Error::Unavailable { .. }))));
    assert!((10..=30).contains(&targets.len()), "{targets:?}");
    for id in [2, 3] {
        assert!(targets.contains(&StoreId(id)), "the agent asks every other store: {targets:?}");
    }
    assert!(!targets.contains(&StoreId(1)), "a store without a peer of the group cannot lead it");
}

#[test]
fn a_busy_placement_leader_is_asked_again() {
    let mut bench = Bench::new();
    let (number, sent) = bench.call(TSO);
    let (_, id, _) = sent.unwrap();
    let busy = Response::Failed(Error::Busy { reason: "later".to_owned() });
    assert_eq!(calls_of(bench.respond(2, id, busy.clone())).len(), 0);
    assert_eq!(calls_of(bench.pass(Duration::from_millis(50))), [(StoreId(2), id, TSO.into())]);
    bench.respond(2, id, busy);
    bench.pass(CALL_DEADLINE);
    assert_eq!(bench.answer_of(&number), Some(Err(Error::Busy { reason: "later".to_owned() })));
    let (number, sent) = bench.call(AllocateIds { count: 0 });
    assert!(sent.is_none());
    assert!(matches!(bench.answer_of(&number), Some(Err(Error::Invalid(_)))));
}

/// Keeps one call pending for three seconds, as a store that needs timestamps does, and refuses every request. Returns the number of
/// attempts at calls and at reports.
fn refuse_for_three_seconds(bench: &mut Bench, refusal: &Response) -> (usize, usize) {
    let (mut call_count, mut report_count) = (0, 0);
    bench.request(TSO);
    let mut sent = bench.round();
    for _ in 0..300 {
        while let Some((to, id, message)) = sent.pop() {
            match message {
                Message::ToLeader(Request::Call(_)) => call_count += 1,
                Message::ToLeader(Request::Report(_)) => report_count += 1,
                Message::Split(_) => panic!("nothing splits"),
            }
            sent.extend(bench.respond(to.0, id, refusal.clone()));
        }
        sent = bench.pass(Duration::from_millis(10));
    }
    for (to, id, _) in sent {
        bench.respond(to.0, id, refusal.clone());
    }
    (call_count, report_count)
}

#[test]
fn refused_requests_back_off_until_a_placement_leader_serves_again() {
    let unavailable = Response::Failed(Error::Unavailable { reason: "no quorum".to_owned() });
    // A store that does not lead makes the agent ask three more at once.
    for (refusal, asked_count) in [(not_leader(None), 4), (unavailable, 1)] {
        let mut bench = Bench::new();
        bench.report(&[region(2, "", "", 1)]);
        let refuse = |bench: &mut Bench| refuse_for_three_seconds(bench, &refusal);
        assert_eq!(refuse(&mut bench).0, 60 * asked_count, "an election must not delay a call");
        assert_eq!(refuse(&mut bench).0, 10 * asked_count, "the next call backs off");

        bench.agent.on_leader(bench.now, Some(StoreId(3)), None);
        assert_eq!(refuse(&mut bench), (10 * asked_count, 10), "a leader that cannot serve changes nothing");

        let (to, id, _) = bench.call(TSO).1.unwrap();
        bench.respond(to.0, id, given(7));
        assert_eq!(refuse(&mut bench).0, 60 * asked_count);
    }
}

#[test]
fn a_new_leader_is_asked_at_once() {
    let mut bench = Bench::new();
    let (_, sent) = bench.call(TSO);
    let (_, id, _) = sent.unwrap();
    bench.agent.on_leader(bench.now, Some(StoreId(3)), None);
    assert_eq!(calls_of(bench.round()), [(StoreId(3), id, TSO.into())]);
    // The same leader again changes nothing.
    bench.agent.on_leader(bench.now, Some(StoreId(3)), None);
    assert_eq!(bench.round().len(), 0);
}

#[test]
fn ids_come_from_a_leased_block() {
    let mut bench = Bench::new();
    let (first, _) = bench.call(AllocateIds { count: 3 });
    let mut leases = 0;
    let sent = calls_of(bench.pass(CALL_RESEND_AFTER));
    assert_eq!(sent.len(), 2, "the call itself and a lease");
    for (to, id, call) in sent {
        let LeaderCall::AllocateIds(AllocateIds { count }) = call else { panic!("{call:?}") };
        leases += usize::from(count > 3);
        let first_id = if count > 3 { 5_000 } else { 4_000 };
        bench.respond(to.0, id, Response::Answer(LeaderAnswer::AllocateIds(first_id)));
    }
    assert_eq!(leases, 1);
    assert_eq!(bench.answer_of(&first), Some(Ok(4_000)));
    let (second, sent) = bench.call(AllocateIds { count: 10 });
    assert_eq!(sent, None, "the agent has ids");
    assert_eq!(bench.answer_of(&second), Some(Ok(5_000)));
    let (third, _) = bench.call(AllocateIds { count: 1 });
    assert_eq!(bench.answer_of(&third), Some(Ok(5_010)));
}

#[test]
fn clients_never_see_the_placement_group() {
    let mut bench = Bench::new();
    bench.regions.set(region(1, "", "", 1), None);
    let (number, sent) = bench.call(FindRegion::ById(RegionId::PLACEMENT));
    assert_eq!(sent, None);
    assert_eq!(bench.answer_of(&number), Some(Ok(None)));
}

#[test]
fn no_request_to_finalize_leaves_while_the_address_book_has_an_old_binary() {
    let mut bench = Bench::new();
    let version = types::ClusterVersion(types::ClusterVersion::LATEST.0 + 1);
    let (answer, sent) = bench.call(crate::FinalizeUpgrade { version, author: String::new() });
    assert!(sent.is_none());
    assert_eq!(calls_of(bench.pass(CALL_DEADLINE)), []);
    let refusal = bench.answer_of(&answer).unwrap().unwrap_err().to_string();
    assert!(refusal.contains(&format!("no report that store 1 supports version {version}")), "{refusal}");
}
