//! Messages from stores that are not the placement leader.

use super::*;

#[test]
fn only_a_store_that_was_asked_answers() {
    let mut bench = Bench::new();
    let (number, sent) = bench.call(TSO);
    let (to, id, _) = sent.unwrap();
    assert_eq!(to, StoreId(2));
    bench.respond(3, id, given(7));
    assert_eq!(bench.answer_of(&number), None, "store 3 was not asked");
    bench.respond(2, id, given(8));
    assert_eq!(bench.answer_of(&number), Some(Ok(timestamp(8))));
}

#[test]
fn a_store_reports_on_when_one_other_store_calls_it_removed() {
    let mut bench = Bench::new();
    for _ in 0..2 {
        let (id, _) = reports_of(bench.pass(HEARTBEAT_INTERVAL)).pop().expect("the store reports");
        bench.respond(2, id, Response::Failed(Error::StoreRemoved(StoreId(1))));
    }
}

#[test]
fn a_store_that_cannot_be_the_placement_leader_does_not_pose_as_one() {
    let mut bench = Bench::new();
    let push = |term: u64| {
        let stores = vec![record(1), record(9)];
        Response::Report(Box::new(ReportAnswer {
            placement_term: Term(term),
            stores,
            ..ReportAnswer::default()
        }))
    };
    bench.respond(9, 0, push(6));
    assert_eq!(bench.stores.len(), 0, "store 9 is in no address book");
    let group = Region {
        peers: vec![peer(1), PeerIdentity { id: PeerId(11), store_id: StoreId(2), ..peer(1) }],
        ..region(1, "", "", 1)
    };
    bench.regions.set(group, None);
    bench.respond(3, 0, push(6));
    assert_eq!(bench.stores.len(), 0, "store 3 has no peer of the placement group");
    bench.respond(2, 0, push(u64::MAX));
    assert_eq!(bench.stores.len(), 0, "no group has thousands of elections in a moment");
    bench.respond(2, 0, push(6));
    assert_eq!(bench.stores, [vec![record(1), record(9)]]);
}

/// Returns a message of the placement leader with settings of this revision.
fn with_revision(revision: u64, number: u64) -> Response {
    let settings = Some(ClusterSettings { revision, ..ClusterSettings::default() });
    let answer = ReportAnswer { placement_term: Term(5), number, settings, ..ReportAnswer::default() };
    Response::Report(Box::new(answer))
}

#[test]
fn a_voter_that_does_not_lead_placement_sends_no_settings() {
    let mut bench = Bench::new();
    let peers = [1, 2, 3].map(|id| PeerIdentity { id: PeerId(10 + id), store_id: StoreId(id), ..peer(1) });
    bench.regions.set(Region { peers: peers.into(), ..region(1, "", "", 1) }, Some(peers[1]));
    bench.respond(3, 0, with_revision(7, 0));
    assert_eq!((bench.agent.settings.revision, bench.agent.finder.leader()), (0, Some(StoreId(2))));
    bench.respond(2, 0, with_revision(7, 0));
    assert_eq!(bench.agent.settings.revision, 7);
}

#[test]
fn only_the_answer_to_a_report_brings_older_settings() {
    let mut bench = Bench::new();
    bench.respond(2, 0, with_revision(u64::MAX, 0));
    bench.respond(2, 0, with_revision(6, 0));
    assert_eq!(bench.agent.settings.revision, u64::MAX);
    let (id, report) = reports_of(bench.pass(HEARTBEAT_INTERVAL)).pop().unwrap();
    bench.respond(2, id, with_revision(6, report.number));
    assert_eq!(bench.agent.settings.revision, 6);
}

/// The agent forgets a forged term after a while without a message from the leader of that term.
#[test]
fn a_placement_leader_is_found_again_after_a_forged_term() {
    let mut bench = Bench::fresh();
    let forged = ReportAnswer { placement_term: Term(u64::MAX), ..ReportAnswer::default() };
    bench.respond(3, 0, Response::Report(Box::new(forged)));
    let begun = bench.now.monotonic;
    let is_found = |bench: &mut Bench| {
        let sent = bench.pass(REPORT_RESEND_AFTER);
        for (to, id, request) in sent {
            let Message::ToLeader(Request::Report(report)) = request else { continue };
            let answer = if to == StoreId(2) {
                let (placement_term, number) = (Term(5), report.number);
                Response::Report(Box::new(ReportAnswer { placement_term, number, ..ReportAnswer::default() }))
            } else {
                not_leader(Some(2))
            };
            bench.agent.on_response(bench.now, to, id, answer);
        }
        bench.agent.finder.leader() == Some(StoreId(2))
            && reports_of(bench.pass(HEARTBEAT_INTERVAL)).iter().any(|(_, report)| report.follows > 0)
    };
    while !is_found(&mut bench) {
        assert!(
            bench.now.monotonic.since(begun) < 2 * PLACEMENT_LEADER_TERM_KEPT,
            "the agent never believes the placement leader"
        );
    }
}

/// Many stores may have registered and never started.
#[test]
fn stores_that_answer_are_asked_first() {
    let mut bench = Bench::new();
    let stores: Vec<_> = (1..200).map(record).collect();
    let answer = ReportAnswer { placement_term: Term(5), stores, ..ReportAnswer::default() };
    bench.respond(2, 0, Response::Report(Box::new(answer)));
    // The placement leader has ended, and store 3 knows the next one.
    bench.agent.finder.on_heard(StoreId(3));
    bench.call(TSO);
    let mut asked = Vec::new();
    for _ in 0..10 {
        asked.extend(calls_of(bench.pass(CALL_RESEND_AFTER)).into_iter().map(|(to, ..)| to));
    }
    assert!(asked.iter().take(4).any(|to| *to == StoreId(3)), "{asked:?}");
}
