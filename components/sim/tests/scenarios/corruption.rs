//! Values that change on one disk. The cluster returns to equal replicas without an operator.

use placement::{ChangeSettings, limits::SCRUB_EVERY_MIN};
use sim::clients::key;

use super::*;

/// A row that no codec accepts, as after a failed checksum.
const UNREADABLE: &[u8] = b"\xff\xff\xff";

fn hurry_scrub(scene: &mut Scene) {
    let change = ChangeSettings { scrub_every: Some(SCRUB_EVERY_MIN), ..ChangeSettings::default() };
    scene.operator.request(&mut scene.world, change);
}

fn has_row(scene: &Scene, host: HostId, key: &[u8], row: &[u8]) -> bool {
    let stored = scene.world.engines(host).map(|(_, kv)| kv.get(&kv::keys::join(kv::keys::user_key(key))));
    stored.is_none_or(|stored| stored.is_ok_and(|stored| stored.as_deref() == Some(row)))
}

#[test]
fn the_scrub_finds_a_wrong_value_and_only_that_replica_is_replaced() -> Result<(), Violation> {
    for seed in SEEDS {
        let mut scene = begin_in(machines(seed, HOST_COUNT, store::Config::default()), seed, 4)?;
        let (unused, host) =
            (Bytes::from([&key(3)[..], b"+"].concat()), HostId(scene.world.hosts().count() - 1));
        put(&mut scene, &unused, 0)?;
        hurry_scrub(&mut scene);
        pass(&mut scene, 2 * SCRUB_EVERY_MIN)?;
        let peers = |scene: &Scene| {
            Vec::from_iter(scene.world.store(host).expect("it runs").regions().iter().map(|it| it.peer.id))
        };
        let before = peers(&scene);
        assert!(scene.world.corrupt(host, &unused, b"\0wrong"));
        reach(&mut scene, 40, |scene| has_row(scene, host, &unused, &[b"\0", &unused[..]].concat()))?;
        assert_eq!(peers(&scene).iter().filter(|id| !before.contains(id)).count(), 1, "seed {seed}");
        recover(&mut scene)?;
        assert!(has(&mut scene, &unused)?);
    }
    Ok(())
}

/// Reads, swaps, snapshots, splits and merges meet the corruption.
#[test]
fn unreadable_values_are_repaired_under_random_faults() -> Result<(), Violation> {
    let mut replaced_count = 0;
    // In the first seed, the source of a merge goes into quarantine on the store that leads the target.
    for seed in [147].into_iter().chain(0..script::by_tier(7, 140)) {
        let host_count = if seed % 3 == 0 { 5 } else { HOST_COUNT };
        let mut scene = begin_in(machines(seed, host_count, short_logs()), seed, 4)?;
        hurry_scrub(&mut scene);
        pass(&mut scene, Duration::from_secs(1))?;
        scene.plan = Plan::without_moves(seed, 6);
        scene.plan.begin(&mut scene.world);
        let host = HostId(1);
        for number in 0..12 {
            scene.world.corrupt(host, &key(number), UNREADABLE);
            pass(&mut scene, Duration::from_secs(2))?;
        }
        scene.plan.end();
        let is_sound = |scene: &Scene| {
            scene.world.store(host).is_some_and(|store| store.corrupt_peers().is_empty())
                && !(0..12).any(|number| has_row(scene, host, &key(number), UNREADABLE))
        };
        scene.world.mend_all();
        let end = scene.world.now() + Duration::from_secs(120);
        assert!(scene.advance(end, is_sound)?, "seed {seed}:\n{}", sim::checks::show(&scene.world));
        replaced_count += scene.checks.return_count();
        recover(&mut scene).inspect_err(|_| println!("seed {seed}"))?;
    }
    assert!(replaced_count > 8, "{replaced_count}");
    Ok(())
}
