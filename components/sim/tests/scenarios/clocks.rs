//! Stores that disagree about time: in their timeouts, in their wall clocks, and after a pause.

use placement::MoveSafePoints;
use sim::world::{Clocks, Moment};
use types::{WallTime, txn::Timestamp};

use super::*;

/// The leap of a wall clock: two days.
const LEAP_MS: i64 = 2 * 86_400_000;

/// The key that is written while a leader stands still.
static MEANWHILE: Bytes = Bytes::from_static(b"meanwhile");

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

/// A write takes the wrong time into the region clock, and a restart of all stores follows its correction.
#[test]
fn values_expire_on_time_after_all_clocks_have_leapt() -> Result<(), Violation> {
    for seed in SEEDS {
        let mut scene = begin(seed)?;
        // The values of clients would be hidden during the leap.
        scene.clients.stop();
        pass(&mut scene, Duration::from_secs(2))?;
        let (lock, short) = (Bytes::from("lock"), Bytes::from("short"));
        put(&mut scene, &lock, 3_600)?;
        scene.world.hosts().for_each(|host| scene.world.clock(host).jump_wall(LEAP_MS));
        pass(&mut scene, Duration::from_secs(3))?;
        put(&mut scene, &MEANWHILE, 0)?;
        assert!(!has(&mut scene, &lock)?, "seed {seed}: the stores go by the wrong time");
        scene.world.hosts().for_each(|host| scene.world.clock(host).jump_wall(-LEAP_MS));
        scene.world.hosts().for_each(|host| scene.world.crash(host, Duration::from_secs(1)));
        pass(&mut scene, Duration::from_secs(5))?;
        assert!(has(&mut scene, &lock)?, "seed {seed}");
        let began = scene.world.now();
        put(&mut scene, &short, TIME_TO_LIVE.as_secs())?;
        let written = (began, scene.world.now());
        check_expiry(&mut scene, &[short], written, Duration::from_secs(9))?;
    }
    Ok(())
}

/// A store may lead placement again before others have corrected the clock with which it has started. A safe point never falls, so
/// one in the future would refuse every transaction until that time has come.
#[test]
fn a_placement_leader_that_starts_with_a_wrong_clock_moves_no_safe_point() -> Result<(), Violation> {
    let mut early_count = 0;
    for seed in SEEDS {
        let mut scene = begin(seed)?;
        let host = leader(&scene, RegionId::PLACEMENT).expect("placement is led");
        let tomorrow = WallTime(scene.world.now().wall().0 + LEAP_MS.unsigned_abs() / 2);
        let request = MoveSafePoints { txn: Timestamp::at(tomorrow), ..MoveSafePoints::default() };
        // One other store misses an entry, and the second stops, so only this one can be elected.
        let others = Vec::from_iter(scene.world.hosts().filter(|other| *other != host));
        set_cut_off(&mut scene, others[0], true);
        let write = MoveSafePoints { txn: Timestamp(1), ..MoveSafePoints::default() };
        scene.call(host, CallBody::Placement(write.into()), Duration::from_secs(1))?;
        scene.world.crash(others[1], Duration::from_secs(5));
        scene.world.clock(host).jump_wall(LEAP_MS);
        scene.world.crash(host, Duration::from_millis(20));
        set_cut_off(&mut scene, others[0], false);
        let restarted = scene.world.now();
        pass(&mut scene, Duration::from_millis(100))?;
        reach(&mut scene, 10, |scene| leader(scene, RegionId::PLACEMENT) == Some(host))?;
        // Other stores correct the clock after a second.
        early_count += usize::from(scene.world.now().since(restarted) < Duration::from_millis(900));
        let answer = scene.call(host, CallBody::Placement(request.into()), Duration::from_secs(10))?;
        let Some(AnswerBody::Placement(answer)) = answer else { panic!("seed {seed}: no answer") };
        let refusal = answer.expect_err("a safe point in the future is refused").to_string();
        assert!(refusal.contains("in the future"), "seed {seed}: {refusal}");
    }
    assert!(early_count > 0, "no store has led placement while it doubted its clock");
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

/// The old leader goes on as if no time had passed. It is cut off, because heartbeats that wait for it would reveal the pause.
#[test]
fn a_leader_stands_still_with_both_clocks() -> Result<(), Violation> {
    for seed in SEEDS {
        let (mut scene, host) = write_while_a_leader_stands_still(seed, store::Config::default(), true)?;
        assert!(!reads_stale(&mut scene, host)?, "seed {seed}");
    }
    Ok(())
}

/// The old leader cannot know of the pause until it hears another store. If it hears none, it may answer stale reads for
/// the rest of its lease. So `lease_reads` is only for machines that never stand still.
#[test]
fn a_lease_that_stood_still_ends_with_the_next_heartbeat_or_with_its_time() -> Result<(), Violation> {
    for (seed, is_cut_off) in SEEDS.flat_map(|seed| [(seed, false), (seed, true)]) {
        let config = store::Config { has_lease_reads: true, ..store::Config::default() };
        let (mut scene, host) = write_while_a_leader_stands_still(seed, config, is_cut_off)?;
        if is_cut_off {
            assert!(reads_stale(&mut scene, host)?, "seed {seed}: the leader had no lease");
            pass(&mut scene, raft::LEASE)?;
        } else {
            reach(&mut scene, 3, |scene| scene.world.is_awake(host))?;
            pass(&mut scene, Duration::from_millis(20))?;
        }
        assert!(!reads_stale(&mut scene, host)?, "seed {seed}, cut off: {is_cut_off}");
    }
    Ok(())
}

/// Pauses a leader with both of its clocks, and lets the next leader write [`MEANWHILE`] during the pause. Returns the old one.
fn write_while_a_leader_stands_still(
    seed: u64,
    config: store::Config,
    is_cut_off: bool,
) -> Result<(Scene, HostId), Violation> {
    let mut scene = begin_in(machines(seed, HOST_COUNT, config), seed, 1)?;
    scene.clients.stop();
    // The lease of the placement group has the same gap, and the operator would notice it in its timestamps.
    while leader(&scene, RegionId::FIRST) == leader(&scene, RegionId::PLACEMENT) {
        scene.operator.transfer(&mut scene.world, RegionId::FIRST);
        pass(&mut scene, Duration::from_millis(200))?;
    }
    put(&mut scene, &Bytes::from("before"), 0)?;
    let host = leader(&scene, RegionId::FIRST).expect("the region is led");
    set_cut_off(&mut scene, host, is_cut_off);
    scene.world.pause(host, Duration::from_secs(3), Some(Clocks::Both));
    replace_leader(&mut scene, host)?;
    put(&mut scene, &MEANWHILE, 0)?;
    assert!(!scene.world.is_awake(host), "the pause has ended too early");
    Ok((scene, host))
}

/// Returns whether a store answers that [`MEANWHILE`] does not exist. Otherwise it must refuse the read.
fn reads_stale(scene: &mut Scene, host: HostId) -> Result<bool, Violation> {
    let context = RequestContext { region_id: RegionId::FIRST, ..RequestContext::default() };
    let read = CallBody::Read(context, Query::Get { key: MEANWHILE.clone() });
    match scene.call(host, read, Duration::from_secs(10))? {
        Some(AnswerBody::Read(Ok(Answer::Value(None)))) => Ok(true),
        Some(AnswerBody::Read(Err(_))) => Ok(false),
        other => panic!("the old leader answers {other:?}"),
    }
}
