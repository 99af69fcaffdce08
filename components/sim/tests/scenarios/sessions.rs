//! Clients increment counters while answers are lost, stores die and regions are split. With sessions every counter has the
//! value that its clients count.

use sim::clients::Counter;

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

/// Runs the clients under random faults, and then without faults until all know the fates of their writes.
fn count(seed: u64, has_sessions: bool) -> (Vec<Counter>, u64) {
    let config = store::Config { region_split_bytes: 512, ..short_logs() };
    let mut scene = scene_of(machines(seed, HOST_COUNT, config), seed, WORKLOAD, 1);
    scene.clients = scene.clients.with_counters(has_sessions);
    play_faults(&mut scene).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    (scene.clients.counters().collect(), scene.plan.fault_count)
}
