//! Clients increment counters while answers are lost, stores die and regions are split. With sessions every counter has the
//! value that its clients count. No wrong clock and no wrong client id shuts out new sessions.

use placement::{AllocateTimestamps, PlacementRequest, Timestamp};
use sim::clients::Counter;
use types::{Outcome, SessionRefusal, SessionStamp};

use super::*;

const WORKLOAD: Workload =
    Workload { client_count: 8, key_count: 16, think_time_max: Duration::from_millis(20) };

#[test]
fn every_counter_is_exact() {
    let mut increment_count = 0;
    for seed in 1..13 {
        let (counters, fault_count) = count(seed, true);
        println!("seed {seed}: {fault_count} faults, {counters:?}");
        assert!(counters.iter().all(is_exact), "seed {seed}: {counters:?}");
        increment_count += counters.iter().map(|counter| counter.increment_count).sum::<u64>();
    }
    assert!(increment_count > 1_000, "only {increment_count} increments");
}

/// This shows that the faults of the test above do harm.
#[test]
fn without_sessions_counters_are_inexact() {
    let inexact = (1..13).filter(|seed| !count(*seed, false).0.iter().all(is_exact)).count();
    assert!(inexact >= 6, "in only {inexact} of 12 runs");
}

fn is_exact(counter: &Counter) -> bool {
    counter.value == counter.increment_count
}

/// Runs the clients under random faults, and then without faults until all know the outcomes of their writes.
fn count(seed: u64, has_sessions: bool) -> (Vec<Counter>, u64) {
    let config = store::Config { region_split_bytes: 512, ..short_logs() };
    let mut scene = scene_of(machines(seed, HOST_COUNT, config), seed, WORKLOAD, 1);
    scene.clients = scene.clients.with_counters(has_sessions);
    play_faults(&mut scene).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    (scene.clients.counters().collect(), scene.plan.fault_count)
}

const SECOND: Duration = Duration::from_secs(1);
const DAY_MS: u64 = 86_400_000;

/// Returns three stores without clients, whose values would expire in a leap of all clocks.
fn quiet(seed: u64) -> Result<Scene, Violation> {
    let mut scene = begin(seed)?;
    scene.clients.stop();
    pass(&mut scene, 2 * SECOND)?;
    Ok(scene)
}

fn timestamp(scene: &mut Scene) -> Result<Timestamp, Violation> {
    for _ in 0..30 {
        let call = CallBody::Placement(AllocateTimestamps { count: 1 }.into());
        if let Some(AnswerBody::Placement(Ok(answer))) = scene.call(HostId(0), call, 5 * SECOND)? {
            return Ok(AllocateTimestamps::unwrap(answer).expect("it is a timestamp"));
        }
        pass(scene, SECOND)?;
    }
    panic!("placement gives no timestamp:\n{}", sim::checks::show(&scene.world));
}

/// Sends the first write of a session until the region decides about it.
fn write_as(scene: &mut Scene, client_id: u64) -> Result<store::Result<Outcome>, Violation> {
    let session = Some(SessionStamp { client_id, sequence: 1, low_water_mark: 1, is_part: false, holder: 0 });
    let command = Command::Delete { key: Bytes::from_static(b"no key of a client") };
    for _ in 0..30 {
        if let Some(host) = leader(scene, RegionId::FIRST) {
            let context = RequestContext { region_id: RegionId::FIRST, ..RequestContext::default() };
            let call = CallBody::Write(context, Request { session, owner: 0, command: command.clone() });
            if let Some(AnswerBody::Written(answer @ (Ok(_) | Err(store::Error::Session(_))))) =
                scene.call(host, call, 5 * SECOND)?
            {
                return Ok(answer);
            }
        }
        pass(scene, SECOND)?;
    }
    panic!("the region takes no write:\n{}", sim::checks::show(&scene.world));
}

/// One wrong clock is outvoted. If all are wrong, timestamps stay ahead, and regions take them as client ids all the same.
#[test]
fn new_sessions_are_taken_after_clocks_were_years_ahead() -> Result<(), Violation> {
    const LEAP_MS: u64 = 800 * DAY_MS;
    for (seed, are_all_wrong) in [(1, false), (2, false), (3, true), (4, true)] {
        let mut scene = quiet(seed)?;
        let before = timestamp(&mut scene)?;
        let host = leader(&scene, RegionId::PLACEMENT).expect("placement is led");
        let wrong: Vec<_> = scene.world.hosts().filter(|other| are_all_wrong || *other == host).collect();
        wrong.iter().for_each(|host| scene.world.clock(*host).jump_wall(LEAP_MS.cast_signed()));
        if are_all_wrong {
            pass(&mut scene, 2 * SECOND)?;
        }
        timestamp(&mut scene)?;
        wrong.iter().for_each(|host| scene.world.clock(*host).jump_wall(-LEAP_MS.cast_signed()));
        scene.world.hosts().for_each(|host| scene.world.crash(host, SECOND));
        pass(&mut scene, 5 * SECOND)?;

        let after = timestamp(&mut scene)?;
        assert_eq!(after.physical_ms - before.physical_ms > DAY_MS, are_all_wrong, "seed {seed}");
        assert_eq!(write_as(&mut scene, after.version())?, Ok(Outcome::Done), "seed {seed}");
    }
    Ok(())
}

#[test]
fn an_id_that_placement_has_not_given_out_is_refused() -> Result<(), Violation> {
    let mut scene = begin_in(machines(1, HOST_COUNT, store::Config::default()), 1, 1)?;
    let given = timestamp(&mut scene)?;
    let made_up = SessionStamp::client_id(given.physical_ms + 30 * DAY_MS, 0);
    assert_eq!(write_as(&mut scene, made_up)?, Err(store::Error::Session(SessionRefusal::Expired)));
    assert_eq!(write_as(&mut scene, given.version())?, Ok(Outcome::Done));
    recover(&mut scene)
}
