//! Reports to the placement leader, and the agent's treatment of the answers.

use super::*;

#[test]
fn reports_are_changes_and_heartbeats() {
    let mut bench = Bench::new();
    assert_eq!(bench.round().len(), 0, "there is no change to report");
    bench.report(&[region(2, "", "", 1)]);
    let (id, report) = reports_of(bench.round()).pop().unwrap();
    assert_eq!((report.number, report.is_full, report.leads.len()), (2, false, 1));
    // The next report has the changes since, but not those that this one has already.
    bench.report(&[region(2, "", "", 1), region(3, "x", "", 1)]);
    assert_eq!(bench.round().len(), 0, "the first report has no answer yet");
    let (id, report) = reports_of(bench.acknowledge(2, id, 2, 5))
        .pop()
        .map(|(next, report)| {
            assert_ne!(next, id);
            (next, report)
        })
        .unwrap();
    assert_eq!(report.leads.iter().map(|lead| lead.region.id.0).collect::<Vec<_>>(), [3]);
    assert_eq!(bench.acknowledge(2, id, 3, 5).len(), 0);
    bench.report(&[region(2, "", "", 1)]);
    assert_eq!(bench.round().len(), 0);
    let (_, heartbeat) = reports_of(bench.pass(HEARTBEAT_INTERVAL)).pop().unwrap();
    assert_eq!((heartbeat.number, heartbeat.leads.len()), (4, 0));
    assert_eq!(heartbeat.record, record(1));
}

/// Otherwise the placement leader goes on giving leaderships to an unfit store, whose hand-overs are the next changes.
#[test]
fn a_stream_of_changes_does_not_delay_the_load() {
    let mut bench = Bench::new();
    bench.load.is_unfit = true;
    let mut reported = StoreLoad::default();
    for version in 1..=10 {
        bench.report(&[region(2, "", "", version)]);
        let (id, report) = reports_of(bench.pass(HEARTBEAT_INTERVAL / 10)).pop().unwrap();
        bench.acknowledge(2, id, report.number, 5);
        reported = report.load;
    }
    assert!(reported.is_unfit);
}

#[test]
fn a_lost_report_is_repeated() {
    let mut bench = Bench::new();
    bench.report(&[region(2, "", "", 1)]);
    let (lost, _) = reports_of(bench.round()).pop().unwrap();
    bench.report(&[region(3, "x", "", 1)]);
    let (id, report) = reports_of(bench.pass(REPORT_RESEND_AFTER)).pop().unwrap();
    assert_eq!(
        (report.number, report.follows, report.leads.len()),
        (3, 1, 2),
        "every change since the first report"
    );
    bench.acknowledge(2, lost, 2, 5);
    assert!(bench.agent.reports.is_awaiting(id), "a late acknowledgement belongs to its own report");
    bench.respond(2, id, not_leader(None));
    assert_eq!(reports_of(bench.pass(Duration::from_millis(50))).pop().unwrap().1.leads.len(), 2);
}

#[test]
fn refused_reports_back_off_until_placement_has_a_leader_again() {
    /// Refuses every report for three seconds, and counts them.
    fn refuse(bench: &mut Bench) -> usize {
        let step = |_: &u32| {
            let sent = bench.pass(Duration::from_millis(10));
            sent.first().map(|(to, id, _)| bench.respond(to.0, *id, not_leader(None))).is_some()
        };
        (0..300).filter(step).count()
    }
    let mut bench = Bench::new();
    bench.report(&[region(2, "", "", 1)]);
    assert_eq!(refuse(&mut bench), 60, "an election must not delay the report");
    assert_eq!(refuse(&mut bench), 10, "retries back off");
    bench.agent.on_leader(bench.now, Some(StoreId(3)), None);
    let (id, report) = reports_of(bench.round()).pop().expect("the new leader waits for the report");
    bench.acknowledge(3, id, report.number, 5);
    bench.report(&[region(2, "", "", 2)]);
    assert_eq!(refuse(&mut bench), 60);
}

#[test]
fn a_report_waits_as_long_as_a_late_answer_has_taken() {
    let mut bench = Bench::new();
    bench.report(&[region(2, "", "", 1)]);
    let (late, _) = reports_of(bench.round()).pop().unwrap();
    let (id, report) = reports_of(bench.pass(REPORT_RESEND_AFTER)).pop().unwrap();
    bench.pass(REPORT_RESEND_AFTER / 2);
    bench.acknowledge(2, late, 2, 5);
    assert_eq!(reports_of(bench.pass(REPORT_RESEND_AFTER)).len(), 0);
    bench.acknowledge(2, id, report.number, 5);
    bench.report(&[region(2, "", "", 2)]);
    assert_eq!(reports_of(bench.round()).pop().unwrap().1.follows, report.number);
    assert_eq!([2, 1].map(|times| reports_of(bench.pass(times * REPORT_RESEND_AFTER)).len()), [0, 1]);
}

#[test]
fn long_reports_cross_two_megabits_once_and_hold_up_no_heartbeat_for_long() {
    let mut bench = Bench::new();
    let key = |at: u64| format!("{at:08000}");
    bench.report(&Vec::from_iter((0..100).map(|at| region(at + 2, &key(at), &key(at + 1), 1))));
    let (mut next, mut count) = (reports_of(bench.round()).pop(), 0);
    while let Some((id, report)) = next.filter(|_| count < 100) {
        let sending = Duration::from_micros(4 * 16_000 * report.leads.len() as u64);
        assert!(sending < Duration::from_millis(400), "{sending:?}");
        assert_eq!(reports_of(bench.pass(sending + Duration::from_millis(200))).len(), 0);
        count += report.leads.len();
        next = reports_of(bench.acknowledge(2, id, report.number, 5)).pop();
    }
    assert_eq!(count, 100);
}

#[test]
fn a_new_placement_leader_gets_a_full_report() {
    let mut bench = Bench::new();
    let count = REPORT_REGIONS_MAX + 10;
    let regions: Vec<_> = (0..count as u64)
        .map(|at| region(at + 2, &format!("{at:05}"), &format!("{:05}", at + 1), 1))
        .collect();
    bench.report(&regions);
    let (id, report) = reports_of(bench.round()).pop().unwrap();
    assert_eq!((report.leads.len(), report.has_more), (REPORT_REGIONS_MAX, true));
    let (id, report) = reports_of(bench.acknowledge(2, id, 2, 5)).pop().unwrap();
    assert_eq!((report.leads.len(), report.has_more), (10, false));
    bench.acknowledge(2, id, 3, 5);
    // The next report meets the placement leader of a later term.
    bench.agent.on_leader(bench.now, Some(StoreId(3)), None);
    let (id, heartbeat) = reports_of(bench.round()).pop().unwrap();
    assert!(!heartbeat.is_full);
    let (id, full) = reports_of(bench.acknowledge(3, id, 4, 6)).pop().unwrap();
    assert!(full.is_full);
    assert_eq!(full.leads.len(), REPORT_REGIONS_MAX);
    let (id, rest) = reports_of(bench.acknowledge(3, id, 5, 6)).pop().unwrap();
    assert!(!rest.is_full && full.has_more && !rest.has_more);
    assert_eq!(rest.leads.len(), 10);
    assert_eq!(bench.acknowledge(3, id, 6, 6).len(), 0);
}

#[test]
fn a_placement_leader_that_announces_itself_gets_a_full_report_at_once() {
    let mut bench = Bench::new();
    bench.report(&[region(2, "", "m", 1), region(3, "m", "", 1)]);
    let (id, _) = reports_of(bench.round()).pop().unwrap();
    assert!(reports_of(bench.acknowledge(2, id, 2, 5)).is_empty());
    let begins = ReportAnswer { placement_term: Term(6), is_full_wanted: true, ..ReportAnswer::default() };
    bench.agent.on_response(bench.now, StoreId(3), 0, Response::Report(Box::new(begins)));
    let sent = bench.round();
    assert!(sent.iter().all(|(to, ..)| *to == StoreId(3)), "the agent knows the placement leader: {sent:?}");
    let (id, report) = reports_of(sent).pop().expect("the agent waits for a heartbeat");
    assert!(report.is_full);
    assert_eq!(report.leads.len(), 2);
    assert!(reports_of(bench.acknowledge(3, id, 3, 6)).is_empty(), "the agent repeats its full report");
}

#[test]
fn a_store_learns_a_new_session_life() {
    let mut bench = Bench::new();
    let life = Duration::from_secs(3_600);
    for _ in 0..2 {
        let settings = Some(ClusterSettings { session_life: life, ..bench.agent.settings.clone() });
        let answer = ReportAnswer { placement_term: Term(5), settings, ..ReportAnswer::default() };
        bench.respond(2, 0, Response::Report(Box::new(answer)));
    }
    assert_eq!(bench.session_lives, [life]);
}

#[test]
fn a_split_is_reported_as_one_set() {
    let mut bench = Bench::new();
    bench.report(&[region(2, "", "", 1)]);
    let (id, _) = reports_of(bench.round()).pop().unwrap();
    bench.acknowledge(2, id, 2, 5);
    bench.regions.set(region(2, "", "d", 3), Some(peer(2)));
    bench.regions.set(region(3, "d", "m", 3), None);
    bench.regions.set(region(4, "m", "", 2), None);
    bench.report(&[region(2, "", "d", 3)]);
    let (_, report) = reports_of(bench.round()).pop().unwrap();
    assert_eq!(report.leads[0].region, region(2, "", "d", 3));
    assert_eq!(report.siblings, [region(3, "d", "m", 3), region(4, "m", "", 2)]);
}

/// A new leader reports the parent of a split, but not its children. The placement leader asks for them.
#[test]
fn descriptors_that_the_placement_leader_lacks_are_reported() {
    let mut bench = Bench::new();
    bench.regions.set(region(2, "", "g", 2), Some(peer(2)));
    bench.regions.set(region(7, "g", "m", 2), None);
    bench.report(&[region(2, "", "g", 2)]);
    let (id, report) = reports_of(bench.round()).pop().unwrap();
    assert_eq!(report.siblings, []);
    let answer = ReportAnswer {
        number: 2,
        placement_term: Term(5),
        wanted: vec![KeyRange::new("", "m")],
        ..ReportAnswer::default()
    };
    let (_, report) = reports_of(bench.respond(2, id, Response::Report(Box::new(answer)))).pop().unwrap();
    assert_eq!(report.siblings, [region(2, "", "g", 2), region(7, "g", "m", 2)]);
}

#[test]
fn a_lost_leadership_is_reported_until_it_is_acknowledged() {
    let mut bench = Bench::new();
    bench.report(&[region(2, "", "m", 1), region(3, "m", "", 1)]);
    let (id, _) = reports_of(bench.round()).pop().unwrap();
    bench.acknowledge(2, id, 2, 5);
    bench.agent.on_leads(Vec::new(), vec![RegionId(2), RegionId(9)]);
    let (_, report) = reports_of(bench.round()).pop().unwrap();
    assert_eq!(report.leads_no_longer, [RegionId(2)], "the agent never reported region 9");
    let (id, report) = reports_of(bench.pass(REPORT_RESEND_AFTER)).pop().unwrap();
    assert_eq!(report.leads_no_longer, [RegionId(2)]);
    assert!(bench.acknowledge(2, id, 4, 5).is_empty());
    // The store leads the region again before the report, which then only names it as led.
    bench.agent.on_leads(Vec::new(), vec![RegionId(3)]);
    bench.report(&[region(3, "m", "", 1)]);
    let (_, report) = reports_of(bench.round()).pop().unwrap();
    assert_eq!((report.leads_no_longer.len(), report.leads.len()), (0, 1));
}

/// A store without changes sends one small message a second, also if it leads many regions.
#[test]
fn regions_that_do_not_change_are_not_mentioned() {
    let mut bench = Bench::new();
    let regions: Vec<_> =
        (0..2_000_u64).map(|at| region(at + 2, &format!("{at:05}"), &format!("{:05}", at + 1), 1)).collect();
    bench.report(&regions);
    let mut sent = reports_of(bench.round());
    while let Some((id, report)) = sent.pop() {
        sent = reports_of(bench.acknowledge(2, id, report.number, 5));
    }
    for _ in 0..600 {
        let mut sent = reports_of(bench.pass(Duration::from_millis(100)));
        assert!(sent.len() <= 1);
        if let Some((id, report)) = sent.pop() {
            assert_eq!((report.leads.len(), report.leads_no_longer.len(), report.siblings.len()), (0, 0, 0));
            assert_eq!(report.load.leader_count, 2_000);
            bench.acknowledge(2, id, report.number, 5);
        }
    }
}

#[test]
fn goals_of_an_older_term_are_refused() {
    let mut bench = Bench::new();
    let goal = |operation_id: u64| RegionGoal {
        region_id: RegionId(2),
        epoch: Epoch::FIRST,
        operation_id,
        goal: Goal::Peers(vec![peer(2)]),
    };
    let push = |term: u64| {
        let answer =
            ReportAnswer { placement_term: Term(term), goals: vec![goal(term)], ..ReportAnswer::default() };
        Response::Report(Box::new(answer))
    };
    bench.respond(2, 0, push(6));
    assert_eq!(std::mem::take(&mut bench.goals), [goal(6)]);
    bench.respond(2, 0, push(5));
    assert_eq!(bench.goals, []);
}

fn orphan() -> OrphanPeer {
    OrphanPeer { region_id: RegionId(7), peer_id: PeerId(71), epoch: Epoch::FIRST, start_key: "a".into() }
}

/// Its region may have a single replica, and cannot get another one on this store until the peer has ended.
#[test]
fn a_peer_whose_removal_is_unconfirmed_is_listed_with_the_next_heartbeat() {
    let mut bench = Bench::new();
    let orphan = orphan();
    bench.regions.add_orphan_peer(orphan.clone());
    bench.regions.0.lock().unwrap().has_unconfirmed_removal = true;
    let (_, report) = reports_of(bench.pass(HEARTBEAT_INTERVAL)).pop().unwrap();
    assert_eq!(report.orphan_peers, std::slice::from_ref(&orphan));
}

#[test]
fn orphan_peers_that_did_not_fit_come_first_in_the_next_list() {
    let (mut bench, count) = (Bench::new(), REPORT_REGIONS_MAX * 5 / 2);
    for id in (2..).take(count) {
        bench.regions.add_orphan_peer(OrphanPeer { region_id: RegionId(id), ..orphan() });
    }
    let mut listed = std::collections::BTreeSet::new();
    for _ in 0..3 {
        bench.regions.0.lock().unwrap().has_unconfirmed_removal = true;
        let (id, report) = reports_of(bench.pass(HEARTBEAT_INTERVAL)).pop().unwrap();
        assert_eq!(report.orphan_peers.len(), REPORT_REGIONS_MAX);
        listed.extend(report.orphan_peers.iter().map(|orphan| orphan.region_id));
        bench.acknowledge(2, id, report.number, 5);
    }
    assert_eq!(listed.len(), count);
}

#[test]
fn peers_without_a_leader_are_listed_every_minute_and_end_when_they_were_removed() {
    let mut bench = Bench::new();
    let orphan = orphan();
    bench.regions.add_orphan_peer(orphan.clone());
    let mut listed = Vec::new();
    for second in 0..130_u64 {
        for (id, report) in reports_of(bench.pass(HEARTBEAT_INTERVAL)) {
            if !report.orphan_peers.is_empty() {
                assert_eq!(report.orphan_peers, std::slice::from_ref(&orphan));
                listed.push(second);
            }
            let destroys = if listed.len() == 2 { vec![region(7, "a", "b", 2)] } else { Vec::new() };
            let answer = ReportAnswer {
                placement_term: Term(5),
                number: report.number,
                destroys,
                ..ReportAnswer::default()
            };
            bench.respond(2, id, Response::Report(Box::new(answer)));
            if listed.len() == 2 {
                listed.push(second);
            }
        }
    }
    assert_eq!(listed, [59, 119, 119]);
    assert_eq!(bench.destroyed, [region(7, "a", "b", 2)]);
}

#[test]
fn the_process_learns_the_address_book_once() {
    let mut bench = Bench::new();
    let book = |ids: &[u64]| {
        let stores = ids.iter().map(|id| record(*id)).collect();
        let answer = ReportAnswer { placement_term: Term(5), stores, ..ReportAnswer::default() };
        Response::Report(Box::new(answer))
    };
    bench.respond(2, 0, book(&[1, 2, 3]));
    assert_eq!(bench.stores.len(), 0, "the address book has not changed");
    bench.respond(2, 0, book(&[1, 2, 4]));
    bench.respond(2, 0, book(&[1, 2, 4]));
    bench.respond(2, 0, book(&[]));
    assert_eq!(bench.stores, [vec![record(1), record(2), record(4)]]);
    let (number, sent) = bench.call(GetCluster);
    assert_eq!(sent, None);
    match bench.answer_of(&number) {
        Some(Ok(cluster)) => {
            assert_eq!(cluster.settings.cluster_id, ClusterId(9));
            assert_eq!(cluster.placement_leader, Some(StoreId(2)));
            assert_eq!(cluster.stores.len(), 3);
        }
        other => panic!("{other:?}"),
    }
}
