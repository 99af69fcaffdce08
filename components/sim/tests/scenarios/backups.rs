//! The schedules that break a naive backup. The checks find each one with its shortcut, and the real cut withstands it.

use sim::backups::{Backups, Shortcut};

use super::*;

/// Takes backups of eight regions under a schedule, which `act` goes on with every few hundred milliseconds.
fn back_up(seed: u64, shortcut: Option<Shortcut>, act: fn(&mut Scene, usize)) -> Result<(), Violation> {
    let mut scene = begin_in(machines(seed, HOST_COUNT, store::Config::default()), seed, 8)?;
    scene.backups = Some(Backups::begin(&mut scene.world, seed, shortcut));
    for step in 0..40 {
        act(&mut scene, step);
        pass(&mut scene, Duration::from_millis(300))?;
    }
    recover(&mut scene)
}

fn assert_found(shortcut: Shortcut, act: fn(&mut Scene, usize)) -> Result<(), Violation> {
    let is_found = |seed| matches!(back_up(seed, Some(shortcut), act), Err(Violation::History(_)));
    let seed = SEEDS.into_iter().find(|seed| is_found(*seed)).expect("the checks find the shortcut");
    back_up(seed, None, act)
}

/// A client writes A, then B. The backup reads the region of A before both, and that of B after them.
#[test]
fn regions_are_read_at_different_moments() -> Result<(), Violation> {
    assert_found(Shortcut::NoInstant, |_, _| {})
}

/// The leader's store gets no hold, and acknowledges writes that its followers' snapshots have not applied.
#[test]
fn the_backup_cannot_reach_a_leader() -> Result<(), Violation> {
    assert_found(Shortcut::NoProof, |scene, step| {
        if step == 0 {
            let host = leader(scene, RegionId::FIRST).expect("it is led");
            scene.world.network().cut(Site::Backup, Site::Host(host));
        }
    })
}

/// Calls are delayed for longer than a hold lasts, so one store writes again before another one takes its snapshot.
#[test]
fn a_hold_ends_before_the_last_pin() -> Result<(), Violation> {
    assert_found(Shortcut::NoProof, |scene, _| {
        scene.backups.as_mut().expect("they run").has_short_holds = true;
        for (host, millis) in [(0, 120), (1, 130), (2, 330)] {
            scene.world.network().slow_down(
                Site::Backup,
                Site::Host(HostId(host)),
                Duration::from_millis(millis),
            );
        }
    })
}

/// A command that dies during its hold does not stop the writes for longer than that.
#[test]
fn a_hold_keeps_writes_waiting_and_ends_by_itself() -> Result<(), Violation> {
    let mut scene = begin(1)?;
    let (host, key) = (leader(&scene, RegionId::FIRST).expect("it is led"), Bytes::from("held"));
    put(&mut scene, &key, 0)?;
    let began = scene.world.now();
    scene.call(host, CallBody::Cut(types::CutStep::Hold(Duration::ZERO), 1), Duration::from_secs(1))?;
    assert!(has(&mut scene, &key)? && scene.world.now() < began + types::CutStep::HOLD_MIN, "reads go on");
    put(&mut scene, &key, 0)?;
    let waited = scene.world.now().since(began);
    assert!((types::CutStep::HOLD_MIN..2 * types::CutStep::HOLD_MIN).contains(&waited), "{waited:?}");
    recover(&mut scene)
}

/// A snapshot that its command has forgotten would keep every replaced value on the disk.
#[test]
fn a_pin_ends_with_its_lease_or_when_the_disk_fills() -> Result<(), Violation> {
    let mut scene = begin(1)?;
    scene.clients.stop();
    let has_snapshot = |scene: &Scene, host, step| {
        scene.world.store(HostId(host)).expect("it runs").cut(step, 7).has_snapshot
    };
    assert!((0..3).all(|host| has_snapshot(&scene, host, types::CutStep::Snapshot)));
    scene.world.fill_disk(HostId(0), false);
    pass(&mut scene, Duration::from_secs(5 * 60 + 30))?;
    assert!(!has_snapshot(&scene, 0, types::CutStep::Look) && has_snapshot(&scene, 1, types::CutStep::Look));
    pass(&mut scene, Duration::from_secs(5 * 60))?;
    assert!(has_snapshot(&scene, 1, types::CutStep::Look) && !has_snapshot(&scene, 2, types::CutStep::Look));
    Ok(())
}
