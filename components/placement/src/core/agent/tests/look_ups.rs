//! Look-ups and scans of the directory, with and without the placement leader.

use super::*;

#[test]
fn the_agent_answers_from_memory_while_the_placement_leader_is_silent() {
    let mut bench = Bench::new();
    let row = route(region(2, "", "m", 2));
    bench.route("a", row.clone());
    bench.regions.set(region(3, "m", "", 2), Some(peer(3)));
    let (first, sent) = bench.call(at("b"));
    let (_, id, _) = sent.unwrap();
    let (tso, _) = bench.call(TSO);
    bench.pass(Duration::from_millis(299));
    assert_eq!(bench.answer_of(&first), None);
    bench.pass(Duration::from_millis(1));
    assert_eq!(bench.answer_of(&first), Some(Ok(Some(row.clone()))));
    assert_eq!(bench.answer_of(&tso), None, "the agent cannot remember the time");
    // From now on the agent answers at once: from memory, from this store's own regions, or from both.
    let (own, sent) = bench.call(at("z"));
    assert_eq!(sent, None);
    let local = RegionRoute { leader: Some(peer(3)), stand_in: None, ..route(region(3, "m", "", 2)) };
    assert_eq!(bench.answer_of(&own), Some(Ok(Some(local.clone()))));
    let (scan, _) = bench.call(ScanRegions::of(KeyRange::ALL));
    assert_eq!(bench.answer_of(&scan), Some(Ok(vec![row.clone(), local])));
    let (previous, _) = bench.call(before("x"));
    assert_eq!(bench.answer_of(&previous), Some(Ok(Some(row.clone()))));
    let (none, _) = bench.call(before("b"));
    assert_eq!(bench.answer_of(&none), Some(Ok(None)));
    let (store, _) = bench.call(GetStore { store_id: StoreId(3) });
    assert!(matches!(bench.answer_of(&store), Some(Ok(Some(_)))));
    // The placement leader answers again, so the agent asks it again.
    bench.respond(2, id, found(Some(row.clone()), None));
    for (to, id, call) in calls_of(bench.pass(CALL_RESEND_AFTER)) {
        assert_eq!(call, TSO.into());
        bench.respond(to.0, id, given(9));
    }
    assert!(bench.call(at("b")).1.is_some());
}

/// Some clients never repeat a look-up that returned no peer.
#[test]
fn a_route_without_a_leader_names_a_stand_in() {
    let mut bench = Bench::new();
    let on = |store| PeerIdentity { id: PeerId(20 + store), store_id: StoreId(store), role: PeerRole::Voter };
    let learner = PeerIdentity { role: PeerRole::Learner, ..on(4) };
    let three = Region { peers: vec![learner, on(2), on(1), on(3)], ..region(2, "", "", 2) };
    let unled = RegionRoute { stand_in: None, ..route(three.clone()) };
    let named = |route: RegionRoute| (route.leader, route.stand_in);
    // No leader was ever known: this store is live, and has a voter. Without one, the agent names any voter.
    assert_eq!(named(bench.route("a", unled.clone())), (None, Some(on(1))));
    let elsewhere = Region { peers: vec![learner, on(2), on(3)], ..three.clone() };
    assert_eq!(
        named(bench.route("a", RegionRoute { region: elsewhere, ..unled.clone() })),
        (None, Some(on(2)))
    );
    // The placement leader's memory has priority.
    let last = RegionRoute { stand_in: Some(on(3)), ..unled.clone() };
    assert_eq!(named(bench.route("a", last)), (None, Some(on(3))));
    // The next placement leader knows no leader yet. This store remembers the last one, as long as the region has that peer.
    let led = RegionRoute { leader: Some(on(2)), ..unled.clone() };
    assert_eq!(named(bench.route("a", led)), (Some(on(2)), None));
    assert_eq!(named(bench.route("a", unled.clone())), (None, Some(on(2))));
    assert_eq!(named(bench.route("a", unled.clone())), (None, Some(on(2))), "the second look-up");
    let epoch = Epoch { conf_version: 2, version: 2 };
    let moved = Region { peers: vec![on(1), on(3)], epoch, ..three.clone() };
    assert_eq!(named(bench.route("a", RegionRoute { region: moved.clone(), ..unled })), (None, Some(on(1))));
    // This store's own peer knows the leader, also while the placement leader is silent.
    bench.regions.set(moved.clone(), Some(on(3)));
    let unled = RegionRoute { stand_in: Some(on(1)), ..route(moved.clone()) };
    assert_eq!(named(bench.route("a", unled.clone())), (None, Some(on(3))));
    let led = RegionRoute { leader: Some(on(1)), stand_in: None, ..unled };
    assert_eq!(named(bench.route("a", led)), (Some(on(1)), None), "the placement leader knows the leader");
    let (number, _) = bench.call(ScanRegions::of(KeyRange::ALL));
    bench.pass(Duration::from_millis(300));
    match bench.answer_of(&number) {
        Some(Ok(routes)) => {
            assert_eq!(routes.into_iter().map(|route| route.leader).collect::<Vec<_>>(), [Some(on(3))]);
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn memory_with_a_gap_does_not_answer_a_scan() {
    let mut bench = Bench::new();
    bench.route("a", route(region(2, "", "c", 2)));
    bench.route("n", route(region(3, "m", "", 2)));
    let (number, _) = bench.call(ScanRegions::of(KeyRange::ALL));
    let (head, _) = bench.call(ScanRegions::of(KeyRange::new("", "c")));
    bench.pass(Duration::from_millis(300));
    assert_eq!(bench.answer_of(&number), None);
    assert!(matches!(bench.answer_of(&head), Some(Ok(routes)) if routes.len() == 1));
    bench.pass(CALL_DEADLINE);
    assert!(matches!(bench.answer_of(&number), Some(Err(Error::Unavailable { .. }))));
}

#[test]
fn newer_descriptors_of_this_store_are_laid_over() {
    let mut bench = Bench::new();
    let old = RegionRoute { leader: Some(peer(2)), ..route(region(2, "", "", 1)) };
    bench.regions.set(region(2, "", "m", 2), None);
    bench.regions.set(region(3, "m", "", 2), Some(peer(3)));
    let left = bench.route("a", old.clone());
    assert_eq!(left.region, region(2, "", "m", 2));
    assert_eq!(left.leader, Some(peer(2)), "the old leader, as long as no other is known");
    assert_eq!(bench.route("z", old.clone()).region.id, RegionId(3));
    // An older descriptor of this store does not replace the placement leader's.
    let newer = route(region(9, "m", "", 3));
    assert_eq!(bench.route("z", newer.clone()), newer);
    // By id the agent also finds a region that the directory does not have yet.
    for (id, row, expected) in [(2, Some(old.clone()), 2), (3, None, 3)] {
        let (number, sent) = bench.call(FindRegion::ById(RegionId(id)));
        let (to, request_id, _) = sent.unwrap();
        bench.respond(to.0, request_id, found(row, None));
        match bench.answer_of(&number) {
            Some(Ok(Some(route))) => {
                assert_eq!((route.region.id.0, route.region.epoch.version), (expected, 2));
            }
            other => panic!("{other:?}"),
        }
    }
    let (number, sent) = bench.call(before("x"));
    let (to, id, _) = sent.unwrap();
    bench.respond(to.0, id, found(None, Some(old)));
    match bench.answer_of(&number) {
        Some(Ok(Some(route))) => assert_eq!(route.region, region(2, "", "m", 2)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_scan_is_laid_over_where_it_tiles() {
    let rows = |regions: &[Region]| regions.iter().cloned().map(route).collect::<Vec<_>>();
    let cases = [
        // A split of which this store has both parts.
        (vec![region(2, "", "", 1)], vec![region(2, "", "m", 2), region(3, "m", "", 2)], "2 3"),
        // A split of which this store has only the right part: the old row stands.
        (vec![region(2, "", "", 1)], vec![region(3, "m", "", 2)], "2"),
        // A merge of two rows.
        (vec![region(2, "", "m", 1), region(3, "m", "", 1)], vec![region(2, "", "", 2)], "2"),
        // A merge that reaches beyond the page.
        (vec![region(2, "", "m", 1), region(3, "m", "t", 1)], vec![region(3, "m", "", 2)], "2 3"),
        // This store's descriptor is older.
        (vec![region(2, "", "m", 3), region(3, "m", "", 3)], vec![region(2, "", "", 2)], "2 3"),
        // This store's descriptor is older than one of the rows that it covers.
        (vec![region(2, "", "m", 1), region(3, "m", "", 3)], vec![region(2, "", "", 2)], "2 3"),
        // A split between two other regions.
        (
            vec![region(2, "", "d", 1), region(3, "d", "t", 1), region(4, "t", "", 1)],
            vec![region(3, "d", "h", 2), region(5, "h", "t", 2)],
            "2 3 5 4",
        ),
    ];
    for (rows_of_placement_leader, own, expected) in cases {
        let regions = Regions::new();
        own.iter().for_each(|region| regions.set(region.clone(), None));
        let laid = routes::lay_over_all(rows(&rows_of_placement_leader), &regions);
        let ids: Vec<_> = laid.iter().map(|route| route.region.id.to_string()).collect();
        assert_eq!(ids.join(" "), expected, "{rows_of_placement_leader:?} under {own:?}");
        let is_gapless =
            laid.windows(2).all(|pair| pair[0].region.range.end_key == pair[1].region.range.start_key);
        assert!(is_gapless, "{laid:?}");
    }
}

#[test]
fn a_long_scan_comes_in_pages() {
    let mut bench = Bench::new();
    let page = SCAN_PAGE_REGIONS as usize;
    let count = page * 2 + 10;
    let key = |at: usize| if at == 0 || at == count { String::new() } else { format!("{at:06}") };
    let rows: Vec<_> = (0..count).map(|at| route(region(at as u64 + 2, &key(at), &key(at + 1), 1))).collect();
    for (limit, expected) in [(0, count), (SCAN_PAGE_REGIONS + 5, page + 5), (3, 3)] {
        let (number, sent) = bench.call(ScanRegions { ranges: vec![KeyRange::ALL], limit });
        let mut next = sent;
        while let Some((to, id, call)) = next.take() {
            let LeaderCall::ScanPage(ScanPage { range, limit }) = call else { panic!("{call:?}") };
            assert!(limit <= SCAN_PAGE_REGIONS);
            let found = rows.iter().filter(|route| route.region.range.overlaps(&range));
            let found = found.take(limit as usize).cloned().collect();
            let answer = Response::Answer(LeaderAnswer::ScanPage(found));
            next = calls_of(bench.respond(to.0, id, answer)).pop();
        }
        match bench.answer_of(&number) {
            Some(Ok(routes)) => assert_eq!(routes, rows[..expected]),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_scan_goes_on_for_as_long_as_its_pages_arrive() {
    let mut bench = Bench::new();
    let key = |at: u64| if at.is_multiple_of(10) { String::new() } else { at.to_string() };
    let (number, mut next) = bench.call(ScanRegions::of(KeyRange::ALL));
    for at in 0..10 {
        let (to, id, _) = next.unwrap();
        // A full page needs this long at 2 Mbit/s and 200 ms.
        let sent = bench.pass(Duration::from_millis(700));
        for (id, report) in reports_of(sent) {
            bench.acknowledge(2, id, report.number, 5);
        }
        let page = vec![route(region(at + 2, &key(at), &key(at + 1), 1))];
        next = calls_of(bench.respond(to.0, id, Response::Answer(LeaderAnswer::ScanPage(page)))).pop();
    }
    assert_eq!(bench.answer_of(&number).unwrap().unwrap().len(), 10);
}

#[test]
fn several_ranges_name_a_region_once() {
    let mut bench = Bench::new();
    let rows = [region(2, "", "d", 1), region(3, "d", "m", 1), region(4, "m", "t", 1), region(5, "t", "", 1)];
    let range = |start_key: &'static str, end_key: &'static str| KeyRange::new(start_key, end_key);
    let cases = [
        (vec![range("a", "b"), range("b", "c"), range("n", "z")], 0, vec![2, 4, 5]),
        (vec![range("a", "e"), range("f", "n")], 0, vec![2, 3, 4]),
        (vec![range("a", "e"), range("f", "n")], 2, vec![2, 3]),
        (vec![range("c", "c"), range("u", "")], 0, vec![5]),
        (vec![], 0, vec![]),
    ];
    for (ranges, limit, expected) in cases {
        let (number, sent) = bench.call(ScanRegions { ranges, limit });
        let mut next = sent;
        let mut steps = 0;
        while let Some((to, id, call)) = next.take() {
            steps += 1;
            assert!(steps < 10);
            let LeaderCall::ScanPage(ScanPage { range, limit }) = call else { panic!("{call:?}") };
            let found = rows.iter().filter(|region| region.range.overlaps(&range)).take(limit as usize);
            let answer = Response::Answer(LeaderAnswer::ScanPage(found.cloned().map(route).collect()));
            next = calls_of(bench.respond(to.0, id, answer)).pop();
        }
        match bench.answer_of(&number) {
            Some(Ok(routes)) => {
                assert_eq!(routes.iter().map(|route| route.region.id.0).collect::<Vec<_>>(), expected);
            }
            other => panic!("{other:?}"),
        }
    }
    let (number, _) = bench.call(ScanRegions { ranges: vec![range("m", ""), range("a", "b")], limit: 0 });
    assert!(matches!(bench.answer_of(&number), Some(Err(Error::Invalid(_)))));
}

#[test]
fn a_merge_between_two_pages_leaves_no_gap() {
    let first_page = [region(2, "", "d", 1), region(3, "d", "m", 1)];
    for later in [
        vec![region(2, "", "d", 1), region(3, "d", "t", 2), region(5, "t", "", 1)],
        vec![region(2, "", "", 4)],
        // The merged region has split at another key.
        vec![region(2, "", "d", 1), region(3, "d", "g", 3), region(6, "g", "", 3)],
    ] {
        let mut bench = Bench::new();
        let (number, mut next) = bench.call(ScanRegions::of(KeyRange::ALL));
        for rows in [&first_page[..], &later[..], &later[..]] {
            let Some((to, id, LeaderCall::ScanPage(page))) = next.take() else { break };
            let found = rows.iter().filter(|region| region.range.overlaps(&page.range));
            let answer = Response::Answer(LeaderAnswer::ScanPage(found.cloned().map(route).collect()));
            next = calls_of(bench.respond(to.0, id, answer)).pop();
        }
        let routes = bench.answer_of(&number).unwrap().unwrap();
        assert_eq!(routes.into_iter().map(|route| route.region).collect::<Vec<_>>(), later);
    }
}
