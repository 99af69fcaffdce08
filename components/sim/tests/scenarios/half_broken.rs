//! Machines and links that half work. A sound majority must serve, and the status must not stay healthy while a region does not.

use placement::{
    ChangeSettings, GetAllStores, ScanRegions,
    core::problems::{Conditions, LiveStore},
};
use sim::world::network::Flaw;
use store::{Lane, Reason};
use types::{
    KeyRange,
    feed::{Feed, FeedsChange},
    txn::{ReadAt, TxnQuery},
};

use super::*;

/// The time after a fault from which every region serves, if a majority of its stores is sound and connected.
const SERVES_AFTER: Duration = Duration::from_secs(10);

/// The longest time for which the status may be healthy while a region does not serve.
const HEALTHY_MAX: Duration = Duration::from_secs(7);

const REGION_COUNT: usize = 6;
const VICTIM: HostId = HostId(1);

/// Returns a cluster in which the victim leads some regions.
fn begin_spread(seed: u64, config: store::Config) -> Result<Scene, Violation> {
    let mut scene = begin_in(machines(seed, HOST_COUNT, config), seed, REGION_COUNT)?;
    reach(&mut scene, 20, |scene| led_count(scene, VICTIM) > 0)?;
    Ok(scene)
}

fn led_count(scene: &Scene, host: HostId) -> usize {
    scene.world.client_regions().into_iter().filter(|id| leader(scene, *id) == Some(host)).count()
}

fn is_unfit(scene: &Scene, host: HostId, reason: Reason) -> bool {
    scene.world.store(host).is_some_and(|store| store.condition().unfitness.has(reason))
}

fn links_of(scene: &Scene, host: HostId) -> Vec<(Site, Site)> {
    let others = scene.world.hosts().filter(|other| *other != host).map(Site::Host);
    others.flat_map(|other| [(Site::Host(host), other), (other, Site::Host(host))]).collect()
}

fn impair(scene: &mut Scene, host: HostId, flaw: Flaw) {
    links_of(scene, host).into_iter().for_each(|(from, to)| scene.world.network().impair(from, to, flaw));
}

/// Returns whether a region's leader takes a write of this size, and reads several keys, within a second each.
fn serves(scene: &mut Scene, region_id: RegionId, bytes: usize) -> Result<bool, Violation> {
    let Some((host, status)) = scene.world.leader_of(region_id) else { return Ok(false) };
    let start_key = status.region.expect("a leader has data").range.start_key.clone();
    let key = |number: u8| Bytes::from([&start_key[..], &[0, number]].concat());
    let context = || RequestContext { region_id, ..RequestContext::default() };
    let command = Command::Put(Pair { key: key(0), value: vec![7; bytes].into(), ttl_seconds: 0 });
    let write = CallBody::Write(context(), Request { session: None, owner: 0, command });
    let reads = (0..8).map(|number| CallBody::Read(context(), Query::Get { key: key(number) }));
    for call in [write].into_iter().chain(reads) {
        let answer = scene.call(host, call, Duration::from_secs(1))?;
        if !matches!(answer, Some(AnswerBody::Written(Ok(_)) | AnswerBody::Read(Ok(_)))) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns whether `sheaf status` would call the cluster healthy: no region has a problem, and no lane is stuck.
fn is_healthy(scene: &mut Scene) -> Result<bool, Violation> {
    let Ok(routes) = call_placement(scene, HostId(0), ScanRegions::of(KeyRange::ALL))? else {
        return Ok(false);
    };
    let stores = || scene.world.hosts().filter_map(|host| scene.world.store(host));
    let live = stores().map(|it| {
        (it.ident().store_id, LiveStore { unfitness: it.condition().unfitness, ..LiveStore::default() })
    });
    let conditions = Conditions { live: live.collect(), replicas_wanted: 3 };
    Ok(routes.iter().all(|route| conditions.judge(route).problems.is_empty())
        && stores().flat_map(|store| store.condition().delays).all(|lane| !lane.is_stuck))
}

/// Runs both checks for 40 s from the beginning of a fault. A store that has failed may get one more chance to lead.
fn watch(scene: &mut Scene, seed: u64) -> Result<(), Violation> {
    let began = scene.world.now();
    let (mut served_at, mut told_at, mut outage_count) = (began, began, 0);
    while scene.world.now().since(began) < Duration::from_secs(40) {
        let mut all_serve = true;
        for region_id in scene.world.client_regions() {
            all_serve = all_serve && serves(scene, region_id, 1_000)?;
        }
        let (is_healthy, now) = (is_healthy(scene)?, scene.world.now());
        outage_count += u32::from(!all_serve);
        served_at = if all_serve { now } else { served_at };
        told_at = if all_serve || !is_healthy { now } else { told_at };
        let state = || sim::checks::show(&scene.world);
        assert!(now.since(served_at) < SERVES_AFTER, "seed {seed}: a region does not serve:\n{}", state());
        assert!(now.since(told_at) < HEALTHY_MAX, "seed {seed}: the status stays healthy:\n{}", state());
        pass(scene, Duration::from_millis(200))?;
    }
    assert!(outage_count > 0, "seed {seed}: the fault has had no effect");
    Ok(())
}

#[test]
fn a_store_hands_over_if_its_links_drop_large_messages_or_lose_a_lane() -> Result<(), Violation> {
    for (seed, flaw) in (1..).zip([Flaw::DropsLarge(900), Flaw::Stuck(Lane::Append)].repeat(2)) {
        let mut scene = begin_spread(seed, store::Config::default())?;
        impair(&mut scene, VICTIM, flaw);
        watch(&mut scene, seed)?;
        assert_eq!(led_count(&scene, VICTIM), 0, "seed {seed}");
        assert!(!is_healthy(&mut scene)?, "seed {seed}");
        assert!(
            [HostId(0), HostId(2)].iter().all(|host| !is_unfit(&scene, *host, Reason::LinksStuck)),
            "seed {seed}"
        );
        recover(&mut scene)?;
    }
    Ok(())
}

#[test]
fn a_store_hands_over_while_its_reads_hang() -> Result<(), Violation> {
    for seed in 1..3 {
        let mut scene = begin_spread(seed, store::Config::default())?;
        scene.world.hang_reads(VICTIM, Duration::from_secs(45));
        watch(&mut scene, seed)?;
        assert!(is_unfit(&scene, VICTIM, Reason::ReadStuck) && led_count(&scene, VICTIM) == 0, "seed {seed}");
        reach(&mut scene, 30, |scene| led_count(scene, VICTIM) > 0)?;
        recover(&mut scene)?;
    }
    Ok(())
}

#[test]
fn a_store_hands_over_while_its_reads_alone_are_slow() -> Result<(), Violation> {
    let mut scene = begin_spread(1, store::Config::default())?;
    let end = scene.world.now() + SERVES_AFTER;
    while let Some(region_id) =
        scene.world.client_regions().into_iter().find(|id| leader(&scene, *id) == Some(VICTIM))
    {
        assert!(scene.world.now() < end, "{}", sim::checks::show(&scene.world));
        scene.world.hang_reads(VICTIM, Duration::from_millis(900));
        serves(&mut scene, region_id, 10)?;
        pass(&mut scene, Duration::from_millis(10))?;
    }
    assert!(is_unfit(&scene, VICTIM, Reason::Slow) && !is_unfit(&scene, VICTIM, Reason::ReadStuck));
    recover(&mut scene)
}

#[test]
fn one_stuck_link_is_named_and_blames_neither_store() -> Result<(), Violation> {
    let mut scene = begin_spread(1, store::Config::default())?;
    scene.world.network().impair(Site::Host(VICTIM), Site::Host(HostId(2)), Flaw::Stuck(Lane::Snapshot));
    pass(&mut scene, Duration::from_secs(10))?;
    let conditions = scene.world.hosts().map(|host| scene.world.store(host).expect("it runs").condition());
    let found: Vec<_> =
        conditions.map(|it| (it.unfitness.is_fit(), it.delays.iter().map(|it| it.lane).collect())).collect();
    assert_eq!(found, [(true, vec![]), (true, vec![Lane::Snapshot]), (true, vec![])]);
    assert!(!is_healthy(&mut scene)?);
    recover(&mut scene)
}

#[test]
fn a_store_leads_nothing_while_its_links_alone_are_slow() -> Result<(), Violation> {
    let mut scene = begin_spread(1, store::Config::default())?;
    let slow_down = |scene: &mut Scene, host| {
        let links = links_of(scene, host);
        links
            .into_iter()
            .for_each(|(from, to)| scene.world.network().slow_down(from, to, Duration::from_millis(100)));
    };
    slow_down(&mut scene, VICTIM);
    reach(&mut scene, 15, |scene| {
        is_unfit(scene, VICTIM, Reason::SlowLinks) && led_count(scene, VICTIM) == 0
    })?;
    slow_down(&mut scene, HostId(0));
    reach(&mut scene, 40, |scene| led_count(scene, VICTIM) > 0)?;
    recover(&mut scene)
}

#[test]
fn nothing_moves_while_all_links_are_narrow_alike() -> Result<(), Violation> {
    let mut scene = begin_spread(1, store::Config::default())?;
    let unbalanced = ChangeSettings { is_balancing: Some(false), ..ChangeSettings::default() };
    assert_eq!(call_placement(&mut scene, HostId(0), unbalanced)?, Ok(()));
    pass(&mut scene, Duration::from_secs(2))?;
    scene.world.hosts().for_each(|host| impair(&mut scene, host, Flaw::Narrow(250_000)));
    let leaders =
        |scene: &Scene| Vec::from_iter(scene.world.client_regions().into_iter().map(|id| leader(scene, id)));
    let (before, region_id) = (leaders(&scene), scene.world.client_regions()[0]);
    assert!(!serves(&mut scene, region_id, 2 << 20)?, "the entry needs eight seconds");
    let end = scene.world.now() + Duration::from_secs(20);
    let has_moved = scene.advance(end, |scene| leaders(scene) != before)?;
    let conditions =
        Vec::from_iter(scene.world.hosts().filter_map(|host| Some(scene.world.store(host)?.condition())));
    assert!(!has_moved, "{before:?}\n{conditions:?}\n{}", sim::checks::show(&scene.world));
    assert!(serves(&mut scene, region_id, 10)?);
    recover(&mut scene)
}

#[test]
fn a_snapshot_crosses_a_narrow_link_once() -> Result<(), Violation> {
    let mut scene = begin_in(machines(1, HOST_COUNT, short_logs()), 1, 1)?;
    set_cut_off(&mut scene, VICTIM, true);
    // The values come at once, because the leader may take the snapshot as soon as it has truncated its log. Each chunk takes longer
    // than a transfer may stall.
    let command = |number: u8| {
        Command::Put(Pair { key: vec![0, number].into(), value: vec![7; 600_000].into(), ttl_seconds: 0 })
    };
    for number in 0..3 {
        let write =
            |context| CallBody::Write(context, Request { session: None, owner: 0, command: command(number) });
        call_leader(&mut scene, &Bytes::from_static(&[0]), write)?;
    }
    pass(&mut scene, Duration::from_secs(8))?;
    set_cut_off(&mut scene, VICTIM, false);
    impair(&mut scene, VICTIM, Flaw::Narrow(50_000));
    let before = scene.world.counters().chunk_bytes;
    let has_data =
        |scene: &Scene| scene.world.engines(VICTIM).is_some_and(|(_, kv)| kv.disk_bytes() > 1_800_000);
    reach(&mut scene, 45, has_data)?;
    let sent_bytes = scene.world.counters().chunk_bytes - before;
    assert!((1_800_000..1_900_000).contains(&sent_bytes), "{sent_bytes}");
    recover(&mut scene)
}

#[test]
fn a_store_that_keeps_dropping_out_pauses_longer_each_time() -> Result<(), Violation> {
    for (seed, crashes) in [(1, false), (2, true)] {
        let mut scene = begin_spread(seed, store::Config::default())?;
        let mut led_counts = Vec::new();
        for _ in 0..6 {
            led_counts.push(led_count(&scene, VICTIM));
            match crashes {
                true => scene.world.crash(VICTIM, Duration::from_secs(3)),
                false => set_cut_off(&mut scene, VICTIM, true),
            }
            pass(&mut scene, Duration::from_secs(3))?;
            set_cut_off(&mut scene, VICTIM, false);
            pass(&mut scene, Duration::from_secs(9))?;
        }
        assert!(led_counts[1] > 0 && led_counts[3..] == [0; 3], "seed {seed}: {led_counts:?}");
        let flapping =
            Vec::from_iter(scene.world.hosts().filter(|host| is_unfit(&scene, *host, Reason::Flapping)));
        assert_eq!(flapping, [VICTIM], "seed {seed}");
        recover(&mut scene)?;
    }
    Ok(())
}

#[test]
fn stores_that_swap_their_addresses_are_listed_at_the_new_ones() -> Result<(), Violation> {
    for seed in 1..3 {
        let mut scene = begin_spread(seed, store::Config::default())?;
        let listed = |scene: &mut Scene| {
            let stores = call_placement(scene, HostId(0), GetAllStores { has_removed: false })?
                .expect("placement answers");
            let address_of = |host| stores.iter().find(|it| scene.world.host_of(it.record.id) == Some(host));
            Ok::<_, Violation>(Vec::from_iter(
                scene.world.hosts().filter_map(address_of).map(|it| it.record.address.clone()),
            ))
        };
        let mut addresses = listed(&mut scene)?;
        scene.world.swap_addresses(HostId(1), HostId(2), Duration::from_millis(300));
        pass(&mut scene, SERVES_AFTER)?;
        addresses.swap(1, 2);
        assert_eq!(listed(&mut scene)?, addresses, "seed {seed}");
        recover(&mut scene)?;
    }
    Ok(())
}

fn cut_leader_from_placement(scene: &mut Scene) -> HostId {
    let placement = leader(scene, RegionId::PLACEMENT).expect("placement is led");
    let host =
        scene.world.hosts().find(|host| *host != placement && led_count(scene, *host) > 0).expect("a leader");
    scene.world.network().cut(Site::Host(host), Site::Host(placement));
    scene.world.network().cut(Site::Host(placement), Site::Host(host));
    host
}

#[test]
fn a_leader_that_does_not_reach_placement_hands_a_feed_over() -> Result<(), Violation> {
    let mut scene = begin_spread(1, store::Config::default())?;
    let created = Some(Feed { name: "all".to_owned(), range: KeyRange::ALL, ..Feed::default() });
    let change = ChangeSettings::of_feeds(FeedsChange { created, ..FeedsChange::default() });
    call_placement(&mut scene, HostId(0), change)?.expect("a feed");
    pass(&mut scene, Duration::from_secs(3))?;
    let host = cut_leader_from_placement(&mut scene);
    pass(&mut scene, SERVES_AFTER)?;
    assert!(is_unfit(&scene, host, Reason::NoTimestamps) && led_count(&scene, host) == 0);
    for region_id in scene.world.client_regions() {
        assert!(serves(&mut scene, region_id, 10)?, "region {region_id}");
    }
    Ok(())
}

#[test]
fn a_leader_that_does_not_reach_placement_hands_its_transactions_over() -> Result<(), Violation> {
    let mut scene = begin_spread(1, store::Config::default())?;
    let host = cut_leader_from_placement(&mut scene);
    let end = scene.world.now() + SERVES_AFTER;
    while let Some(region_id) =
        scene.world.client_regions().into_iter().find(|id| leader(&scene, *id) == Some(host))
    {
        assert!(scene.world.now() < end, "{}", sim::checks::show(&scene.world));
        let newest = scene.world.store(host).expect("it runs").newest_timestamp();
        let key = scene
            .world
            .leader_of(region_id)
            .and_then(|(_, it)| it.region)
            .expect("data")
            .range
            .start_key
            .clone();
        let query = TxnQuery::Get { keys: vec![key], at: ReadAt { ts: newest.next(), ..ReadAt::default() } };
        let context = RequestContext { region_id, ..RequestContext::default() };
        scene.call(host, CallBody::Read(context, query.into()), Duration::from_secs(1))?;
        pass(&mut scene, Duration::from_millis(200))?;
    }
    assert!(is_unfit(&scene, host, Reason::NoTimestamps));
    recover(&mut scene)
}
