//! The two checks at the end of a run: every region heals, and all operations end.

use std::time::Duration;

use placement::{
    Call, ChangeSettings, FinalizeUpgrade, SetStoreState,
    limits::{SCRUB_EVERY_MAX, SCRUB_EVERY_MIN},
};
use types::{ClusterVersion, StoreState};

use crate::{
    checks::{self, Violation},
    scene::Scene,
    world::{AnswerBody, CallBody, HostId},
};

/// The time in which all corruption is found and repaired, and in which operations end.
const WAIT_MAX: Duration = Duration::from_secs(150);

/// The time without corruption, or without an operation, that counts as their end. The scheduler looks more often.
const QUIET: Duration = Duration::from_secs(2);

const STEP: Duration = Duration::from_millis(250);

/// Ends the lasting faults and orders, and waits for the repairs.
pub(crate) fn heal(scene: &mut Scene) -> Result<(), Violation> {
    scene.care.is_healing = true;
    if !scene.plan.has_lasting_effects {
        return Ok(());
    }
    scene.plan.end();
    scene.operator.end_upgrade();
    scene.world.mend_all();
    await_quiet(scene, |scene| {
        scene.world.start_all();
        scene
            .world
            .hosts()
            .find(|host| scene.world.store(*host).is_none())
            .map(|host| format!("host {} is down", host.0))
    })?;
    if !scene.world.is_at(ClusterVersion::LATEST) {
        scene.world.hosts().for_each(|host| scene.world.crash(host, STEP));
        order(scene, &FinalizeUpgrade { version: ClusterVersion::LATEST, author: String::new() }.into())?;
    }
    for store_id in scene.world.stores() {
        order(scene, &SetStoreState { store_id, state: StoreState::Up, author: String::new() }.into())?;
    }
    let scrub_every = scene.world.has_had_any_corruption().then_some(SCRUB_EVERY_MIN);
    order(scene, &ChangeSettings { voter_count: Some(3), scrub_every, ..ChangeSettings::default() }.into())?;
    await_quiet(scene, |scene| scene.care.unhealed(&scene.world))?;
    // Comparisons of many regions would leave the placement group no moment in which its peers are equal.
    order(scene, &ChangeSettings { scrub_every: Some(SCRUB_EVERY_MAX), ..ChangeSettings::default() }.into())
}

pub(crate) fn end_operations(scene: &mut Scene) -> Result<(), Violation> {
    await_quiet(scene, |scene| {
        scene.care.operations()?.first().map(|it| format!("operations do not end: {it:?}"))
    })
}

/// Repeats a request until placement has carried it out.
fn order(scene: &mut Scene, call: &Call) -> Result<(), Violation> {
    let end = scene.world.now() + WAIT_MAX;
    loop {
        match scene.call(HostId(0), CallBody::Placement(call.clone()), QUIET)? {
            Some(AnswerBody::Placement(Ok(_))) => return Ok(()),
            answer if scene.world.now() > end => {
                return Err(unsettled(scene, format!("{call:?} gets {answer:?}")));
            }
            _ => _ = scene.advance(scene.world.now() + STEP, |_| false)?,
        }
    }
}

/// Waits until `find` has found nothing for a while.
fn await_quiet(scene: &mut Scene, find: impl Fn(&mut Scene) -> Option<String>) -> Result<(), Violation> {
    let (end, mut found_at) = (scene.world.now() + WAIT_MAX, scene.world.now());
    while scene.world.now().since(found_at) < QUIET {
        match find(scene) {
            Some(what) if scene.world.now() > end => return Err(unsettled(scene, what)),
            Some(_) => found_at = scene.world.now(),
            None => {}
        }
        scene.advance(scene.world.now() + STEP, |_| false)?;
    }
    Ok(())
}

fn unsettled(scene: &Scene, what: String) -> Violation {
    Violation::NotSettled { what, statuses: checks::show(&scene.world) }
}
