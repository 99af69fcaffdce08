//! Upgrades from the previous version. Each naive version of the gate is a deliberate fault here, which the checks must find.

use std::sync::Arc;

use check::cluster::Invariant;
use engine::{KvBatch, KvEngine, KvOp, KvSnapshot, LogEngine, StagedFile};
use placement::{FinalizeUpgrade, RegisterStore};
use sim::world::Origin;
use types::{ClusterVersion, StoreRecord};

use super::*;

const OLD: ClusterVersion = ClusterVersion::OLDEST_RUNNING;
const NEW: ClusterVersion = ClusterVersion::LATEST;
const SECOND: Duration = Duration::from_secs(1);
const LAST: HostId = HostId(HOST_COUNT - 1);

/// Returns a cluster of the old version whose stores have all been restarted with the new binary.
fn restarted(mut world: World, seed: u64) -> Result<Scene, Violation> {
    world.hosts().for_each(|host| world.install(host, OLD));
    let mut scene = begin_in(world, seed, 1)?;
    for host in scene.world.hosts() {
        restart(&mut scene, host, NEW)?;
    }
    assert!(scene.world.is_at(OLD));
    Ok(scene)
}

fn stores(seed: u64) -> World {
    machines(seed, HOST_COUNT, store::Config::default())
}

fn restart(scene: &mut Scene, host: HostId, binary: ClusterVersion) -> Result<(), Violation> {
    scene.world.install(host, binary);
    scene.world.crash(host, SECOND / 10);
    pass(scene, 3 * SECOND)
}

fn finalize(scene: &mut Scene) -> Result<placement::Result<()>, Violation> {
    call_placement(scene, HostId(0), FinalizeUpgrade { version: NEW, author: String::new() })
}

#[track_caller]
fn assert_early(outcome: Result<(), Violation>) {
    assert!(matches!(outcome, Err(Violation::EarlyVersion(_))), "{outcome:?}");
}

#[test]
fn upgrades_with_rollbacks_end_among_random_faults() -> Result<(), Violation> {
    for seed in SEEDS {
        let workload = Workload { client_count: 3, key_count: 12, think_time_max: SECOND / 10 };
        let mut scene = scene_of(machines(seed, HOST_COUNT, short_logs()), seed, workload, 1);
        scene.operator.begin_upgrade(&mut scene.world, seed);
        scene.operator.begin(&mut scene.world);
        scene.clients.begin(&mut scene.world);
        scene.plan.begin(&mut scene.world);
        reach(&mut scene, 300, |scene| scene.operator.upgrade_count > 0)?;
        recover(&mut scene)?;
    }
    Ok(())
}

#[test]
fn a_store_keeps_its_version_when_it_starts_alone() -> Result<(), Violation> {
    let mut scene = restarted(stores(1), 1)?;
    assert_eq!(finalize(&mut scene)?, Ok(()));
    reach(&mut scene, 5, |scene| scene.world.is_at(NEW))?;
    let hosts: Vec<_> = scene.world.hosts().collect();
    scene.world.power_loss(&hosts[1..], 10 * SECOND);
    scene.world.power_loss(&hosts[..1], SECOND);
    pass(&mut scene, 3 * SECOND)?;
    assert_eq!(scene.world.store(hosts[0]).map(store::Store::cluster_version), Some(NEW));
    Ok(())
}

/// Placement takes the request while it still has the store's report of its support.
#[test]
fn a_store_that_returns_with_the_old_binary_holds_the_version_back() -> Result<(), Violation> {
    for seed in SEEDS {
        let mut scene = restarted(stores(seed), seed)?;
        let is_host = |host: &HostId| Some(*host) == leader(&scene, RegionId::PLACEMENT);
        let victim = scene.world.hosts().skip(1).find(|host| !is_host(host)).expect("one store leads");
        scene.world.install(victim, OLD);
        scene.world.crash(victim, 2 * SECOND);
        assert_eq!(finalize(&mut scene)?, Ok(()));
        pass(&mut scene, 10 * SECOND)?;
        assert!(scene.world.is_at(OLD) && scene.world.binary(victim) == OLD);
        restart(&mut scene, victim, NEW)?;
        reach(&mut scene, 5, |scene| scene.world.is_at(NEW))?;
        recover(&mut scene)?;
    }
    Ok(())
}

#[test]
fn the_checks_find_a_version_that_rests_on_a_report_alone() -> Result<(), Violation> {
    let mut scene = restarted(stores(1), 1)?;
    scene.world.lose_formats(LAST);
    assert_early(finalize(&mut scene).and_then(|_| pass(&mut scene, 5 * SECOND)));
    Ok(())
}

#[test]
fn an_old_binary_does_not_join_and_the_checks_find_one_that_does() -> Result<(), Violation> {
    let mut scene = restarted(stores(1), 1)?;
    assert_eq!(finalize(&mut scene)?, Ok(()));
    reach(&mut scene, 5, |scene| scene.world.is_at(NEW))?;
    scene.world.wipe(LAST);
    scene.world.install(LAST, OLD);
    // The address is free when placement has missed the store.
    pass(&mut scene, 15 * SECOND)?;
    let record = scene.world.applicant(LAST);
    let refusal = call_placement(&mut scene, HostId(0), RegisterStore { record: record.clone() })?
        .expect_err("it is too old");
    assert!(refusal.to_string().contains(&format!("the cluster needs version {NEW}")), "{refusal}");

    let unchecked = StoreRecord { cluster_version_max: NEW, ..record };
    let given = call_placement(&mut scene, HostId(0), RegisterStore { record: unchecked })?
        .expect("it claims the new version");
    scene.world.bootstrap(LAST, Origin::Join(given.settings.cluster_id, given.store_id, OLD), given.stores);
    assert_early(pass(&mut scene, SECOND));
    Ok(())
}

/// An old placement leader would drop a setting that is written so early, and an old follower would refuse the entry.
#[test]
fn the_checks_find_a_store_that_uses_a_version_beside_an_old_binary() -> Result<(), Violation> {
    let mut scene = restarted(stores(1), 1)?;
    restart(&mut scene, LAST, OLD)?;
    assert!(finalize(&mut scene)?.is_err());
    pass(&mut scene, 5 * SECOND)?;
    scene.world.store(HostId(0)).expect("it runs").raise_version(NEW);
    assert_early(pass(&mut scene, SECOND));
    Ok(())
}

#[test]
fn the_checks_find_a_replay_by_the_version_of_the_store() -> Result<(), Violation> {
    let upgrade_and_replay = |world| {
        let mut scene = restarted(world, 1)?;
        assert_eq!(finalize(&mut scene)?, Ok(()));
        reach(&mut scene, 5, |scene| scene.world.is_at(NEW))?;
        scene.world.power_loss(&[LAST], SECOND);
        pass(&mut scene, 3 * SECOND)?;
        recover(&mut scene)
    };
    upgrade_and_replay(stores(1))?;

    // The fault shows only if an entry of the old version was not flushed, and no later write replaces its copy.
    let is_found = (1..6).any(|seed| {
        let mut world = stores(seed);
        world.set_data(Box::new(|log, kv| Arc::new(OwnVersion { log: Arc::clone(log), kv })));
        let outcome = upgrade_and_replay(world);
        matches!(&outcome, Err(Violation::Invariant(found, _)) if found.invariant == Invariant::SameData)
    });
    assert!(is_found, "no check has found the replicas' difference");
    Ok(())
}

/// Data with a new rule, which the version of the store switches on in place of that of the entry: each value gets a copy
/// under a key that no client reads.
struct OwnVersion {
    log: Arc<dyn LogEngine>,
    kv: Arc<dyn KvEngine>,
}

/// Implements methods by those of the inner engine.
macro_rules! pass_on {
    ($(fn $method:ident($($name:ident: $kind:ty),*) -> $result:ty;)*) => {
        $(fn $method(&self $(, $name: $kind)*) -> $result {
            self.kv.$method($($name),*)
        })*
    };
}

impl KvEngine for OwnVersion {
    fn write(&self, batch: &KvBatch) -> engine::Result<()> {
        let mut batch_with_copies = batch.clone();
        if store::version::saved(&*self.log)? == NEW {
            for op in batch.ops() {
                if let KvOp::Put { key, value } = op
                    && kv::keys::parse_user(key).is_some()
                {
                    batch_with_copies.put(&[key, b"/copy"], &[value]);
                }
            }
        }
        self.kv.write(&batch_with_copies)
    }

    pass_on! {
        fn get(key: &[u8]) -> engine::Result<Option<Bytes>>;
        fn get_flushed(key: &[u8]) -> engine::Result<Option<Bytes>>;
        fn snapshot() -> Box<dyn KvSnapshot>;
        fn flush() -> engine::Result<()>;
        fn unflushed_bytes() -> u64;
        fn stage_create(name: &str) -> engine::Result<()>;
        fn stage_append(name: &str, pairs: &[(Bytes, Bytes)]) -> engine::Result<()>;
        fn stage_sync(name: &str) -> engine::Result<()>;
        fn stage_list() -> engine::Result<Vec<StagedFile>>;
        fn stage_delete(name: &str) -> engine::Result<()>;
        fn spool() -> engine::Result<Box<dyn engine::Spool>>;
        fn ingest(names: &[String]) -> engine::Result<()>;
        fn disk_bytes() -> u64;
        fn free_bytes() -> u64;
    }
}
