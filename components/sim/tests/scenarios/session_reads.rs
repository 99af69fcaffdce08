//! Sessions read from any peer while leaders change, regions split and stores crash. No read is older than the state that its
//! session has seen.

use sim::readers::Readers;

use super::*;

/// Runs a cluster with random faults, and with more sessions than other clients.
fn play(seed: u64, is_forgetful: bool) -> Result<Scene, Violation> {
    let world = machines(seed, HOST_COUNT, store::Config::default());
    let workload = Workload { client_count: 2, key_count: 6, think_time_max: Duration::from_millis(40) };
    let mut scene = scene_of(world, seed, workload, 1);
    scene.readers = Readers::new(seed, 8, workload.key_count);
    scene.readers.is_forgetful = is_forgetful;
    play_faults(&mut scene)?;
    Ok(scene)
}

#[test]
fn no_session_goes_back_in_time() -> Result<(), Violation> {
    let (mut reads, mut crashes, mut splits, mut elections) = (0, 0, 0, 0);
    for seed in 1..30 {
        // A run omits some kinds of faults, so five runs may lack one.
        if seed > 5 && crashes > 0 && splits > 0 {
            break;
        }
        let scene = play(seed, false)?;
        reads += scene.readers.follower_read_count();
        crashes += scene.world.counters().crashes;
        splits += scene.operator.split_count();
        elections += scene.checks.election_count();
    }
    println!("{reads} reads from followers, {crashes} crashes, {splits} splits, {elections} elections");
    assert!(reads > 1_000, "{reads}");
    assert!(crashes > 0 && splits > 0 && elections > 10, "{crashes}, {splits}, {elections}");
    Ok(())
}

/// The check can fail: without tokens followers answer with older states.
#[test]
fn a_session_that_forgets_what_it_has_seen_goes_back_in_time() {
    let went_back = (1..6).any(|seed| matches!(play(seed, true), Err(Violation::WentBack { .. })));
    assert!(went_back, "no session noticed an older state");
}
