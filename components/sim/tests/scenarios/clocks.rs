//! Stores that disagree about time: in their timeouts, in their wall clocks, and after a pause.

use sim::world::{Clocks, Moment};

use super::*;

/// The leap of a wall clock: two days.
const LEAP_MS: i64 = 2 * 86_400_000;

const TIME_TO_LIVE: Duration = Duration::from_secs(6);

/// The error of an expiry: it is stored in whole seconds, and good clocks differ by less than half of one.
const EXPIRY_ERROR_MAX: Duration = Duration::from_millis(1_500);

/// Waits until another store than `host` leads the first region.
fn replace_leader(scene: &mut Scene, host: HostId) -> Result<(), Violation> {
    reach(scene, 30, |scene| leader(scene, RegionId::FIRST).is_some_and(|leader| leader != host))
}

/// After each restart the leader is cut off from the other stores, and still hears clients. Its lease must end before
/// a store with a shorter timeout leads.
#[test]
fn a_rolling_restart_changes_the_election_timeouts() -> Result<(), Violation> {
    for seed in SEEDS {
        let mut scene = begin(seed)?;
        scene.world.mix_settings();
        for host in scene.world.hosts().chain(scene.world.hosts()) {
            scene.world.crash(host, Duration::from_millis(100));
            pass(&mut scene, Duration::from_secs(2))?;
            reach(&mut scene, 30, |scene| leader(scene, RegionId::FIRST).is_some())?;
            let isolated = leader(&scene, RegionId::FIRST).expect("the region is led");
            set_cut_off(&mut scene, isolated, true);
            replace_leader(&mut scene, isolated)?;
            pass(&mut scene, Duration::from_millis(500))?;
            set_cut_off(&mut scene, isolated, false);
        }
        recover(&mut scene)?;
    }
    Ok(())
}

/// One value is written before the leader's clock leaps, and one after it. The clock returns before or after their expiry.
#[test]
fn values_expire_on_time_while_a_clock_leaps() -> Result<(), Violation> {
    let leaps = [(LEAP_MS, 2), (-LEAP_MS, 2), (LEAP_MS, 9), (-LEAP_MS, 9)];
    for (seed, (by_ms, seconds)) in (1..).zip(leaps) {
        let mut scene = begin(seed)?;
        let (host, began) = (leader(&scene, RegionId::FIRST).expect("the region is led"), scene.world.now());
        let keys = ["before", "after"].map(Bytes::from);
        put(&mut scene, &keys[0], TIME_TO_LIVE.as_secs())?;
        scene.world.clock(host).jump_wall(by_ms);
        put(&mut scene, &keys[1], TIME_TO_LIVE.as_secs())?;
        let written = (began, scene.world.now());
        check_expiry(&mut scene, &keys, written, Duration::from_secs(seconds))?;
        scene.world.clock(host).jump_wall(-by_ms);
        check_expiry(&mut scene, &keys, written, Duration::from_secs(9))?;
        recover(&mut scene)?;
    }
    Ok(())
}

/// Reads keys for some time, and checks that they live as long as they should. They were written between two moments.
fn check_expiry(
    scene: &mut Scene,
    keys: &[Bytes],
    written: (Moment, Moment),
    time: Duration,
) -> Result<(), Violation> {
    let end = scene.world.now() + time;
    while scene.world.now() < end {
        for key in keys {
            let age_min = scene.world.now().since(written.1);
            let is_there = has(scene, key)?;
            let age_max = scene.world.now().since(written.0);
            assert!(
                is_there || age_max + EXPIRY_ERROR_MAX > TIME_TO_LIVE,
                "{key:?} has expired at {age_max:?}"
            );
            assert!(!is_there || age_min < TIME_TO_LIVE + EXPIRY_ERROR_MAX, "{key:?} lives at {age_min:?}");
        }
        pass(scene, Duration::from_millis(100))?;
    }
    Ok(())
}

/// The old leader goes on as if no time had passed, with the reads that have waited for it. Under a lease it may answer
/// them before it hears another store, so machines that can stand still need `lease_reads = false`.
#[test]
fn a_leader_stands_still_with_both_clocks() -> Result<(), Violation> {
    for seed in SEEDS {
        let config = store::Config { has_lease_reads: false, ..store::Config::default() };
        let mut scene = begin_in(machines(seed, HOST_COUNT, config), seed, 1)?;
        let host = leader(&scene, RegionId::FIRST).expect("the region is led");
        scene.world.pause(host, Duration::from_secs(3), Some(Clocks::Both));
        assert_eq!(scene.world.counters().suspensions, 1);
        replace_leader(&mut scene, host)?;
        let key = Bytes::from("meanwhile");
        put(&mut scene, &key, 0)?;
        set_cut_off(&mut scene, host, true);
        assert!(!scene.world.is_awake(host), "seed {seed}: the pause has ended too early");
        let context = RequestContext { region_id: RegionId::FIRST, ..RequestContext::default() };
        let answer = scene.ask(host, CallBody::Read(context, Query::Get { key }), Duration::from_secs(10))?;
        assert!(matches!(answer, Some(AnswerBody::Read(Err(_)))), "seed {seed}: {answer:?}");
        recover(&mut scene)?;
    }
    Ok(())
}
