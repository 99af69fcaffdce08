//! Transactions while leaders and ranges change several times a second, which is when a commit could pass a read.

use placement::{ChangeRequest, RegionChange, SplitRequest};
use script::by_tier;
use sim::{
    backups::Backups,
    txns::Txns,
    world::{BarrierFault, network::Flaw},
};
use store::{AdminAction, Lane};
use types::Goal;

use super::*;

const WORKLOAD: Workload =
    Workload { client_count: 1, key_count: 6, think_time_max: Duration::from_millis(500) };

/// Runs a bank beside `play`, which ends with the checks.
fn bank_through(
    region_count: usize,
    play: fn(&mut Scene, u64) -> Result<(), Violation>,
) -> Result<(), Violation> {
    let (mut committed_count, mut skew_count, mut follower_read_count) = (0, 0, 0);
    for seed in by_tier(1..4, 1..80) {
        let mut scene = bank(seed, region_count);
        play(&mut scene, seed).inspect_err(|_| println!("seed {seed}"))?;
        let txns = scene.txns.expect("it has some");
        follower_read_count += txns.follower_read_count();
        (committed_count, skew_count) =
            (committed_count + txns.committed_count(), skew_count + txns.check()?);
    }
    assert!(follower_read_count > 20, "followers served {follower_read_count} reads");
    // Snapshot isolation allows write skew. A history without any would prove little.
    assert!(
        committed_count > 20 && skew_count > 0,
        "{committed_count} commits, {skew_count} of them could be skewed"
    );
    Ok(())
}

fn bank(seed: u64, region_count: usize) -> Scene {
    let config = store::Config { sleep_after: Duration::from_millis(20), ..store::Config::default() };
    let mut scene = scene_of(machines(seed, HOST_COUNT, config), seed, WORKLOAD, region_count);
    scene.txns = Some(Txns::begin(&mut scene.world, seed, WORKLOAD.key_count));
    scene
}

fn settle_in(scene: &mut Scene) -> Result<(), Violation> {
    scene.world.network().set_rates(Rates::GOOD);
    scene.operator.begin(&mut scene.world);
    scene.clients.begin(&mut scene.world);
    pass(scene, Duration::from_secs(3))?;
    scene.operator.end_divisions();
    Ok(())
}

#[test]
fn leaders_and_ranges_change_at_random() -> Result<(), Violation> {
    bank_through(2, |scene, seed| {
        scene.plan = Plan::of_changes(seed, WORKLOAD.client_count);
        scene.backups = Some(Backups::begin(&mut scene.world, seed, None));
        play_faults(scene)
    })
}

/// The target of a merge has not seen the reads of its source.
#[test]
fn a_region_absorbs_one_that_another_store_has_led() -> Result<(), Violation> {
    bank_through(1, |scene, _| {
        settle_in(scene)?;
        for _ in 0..60 {
            scene
                .operator
                .request(&mut scene.world, SplitRequest::new(RegionId::FIRST, vec![sim::clients::key(0)]));
            pass(scene, Duration::from_millis(50))?;
            let Some(source) = scene.world.client_regions().get(1).copied() else { continue };
            scene.operator.transfer(&mut scene.world, source);
            pass(scene, Duration::from_millis(150))?;
            scene
                .operator
                .request(&mut scene.world, ChangeRequest::new(RegionId::FIRST, RegionChange::Merge(source)));
            pass(scene, Duration::from_millis(200))?;
        }
        recover(scene)
    })
}

/// Placement's answer to a leader arrives in a later term of that leader.
#[test]
fn leadership_leaves_and_returns_while_placement_answers() -> Result<(), Violation> {
    bank_through(1, |scene, _| {
        settle_in(scene)?;
        let slow = leader(scene, RegionId::PLACEMENT).expect("placement is led");
        let others: Vec<_> = scene.world.hosts().filter(|host| *host != slow).collect();
        for host in &others {
            scene.world.network().slow_down(Site::Host(slow), Site::Host(*host), Duration::from_millis(150));
        }
        for transferee in others.iter().cycle().take(300) {
            if let Some((host, store)) = leader(scene, RegionId::FIRST).zip(scene.world.store(*transferee)) {
                let goal = Goal::Leader(store.ident().store_id);
                let transfer =
                    CallBody::Admin(RegionId::FIRST, AdminAction::Goal { goal, epoch: None, change_id: 0 });
                scene.call(host, transfer, Duration::from_millis(500))?;
            }
            pass(scene, Duration::from_millis(60))?;
        }
        recover(scene)
    })
}

/// A region falls asleep between a read and the commit of an older transaction.
#[test]
fn regions_sleep_while_transactions_think() -> Result<(), Violation> {
    bank_through(4, |scene, _| {
        settle_in(scene)?;
        let unanswered = |scene: &Scene| scene.txns.as_ref().map(Txns::unanswered_read_count);
        pass(scene, Duration::from_secs(10))?;
        let before = unanswered(scene);
        pass(scene, Duration::from_secs(50))?;
        assert_eq!(unanswered(scene), before, "T16: without a fault, every read gets its answer");
        recover(scene)
    })
}

/// Runs a bank whose prewrites stay in flight for long, and race with replica reads.
fn bank_with_races(seed: u64, fault: Option<BarrierFault>) -> Result<(), Violation> {
    let mut scene = bank(seed, 1);
    settle_in(&mut scene)?;
    scene.world.set_barrier_fault(fault);
    scene.txns.iter_mut().for_each(Txns::add_rival_readers);
    let sites: Vec<_> = scene.world.hosts().map(Site::Host).collect();
    let pairs = sites.iter().flat_map(|from| sites.iter().map(move |to| (*from, *to)));
    let links: Vec<_> = pairs.filter(|(from, to)| from != to).collect();
    for _ in 0..60 {
        // Barriers and timestamps take another lane.
        for (from, to) in &links {
            scene.world.network().impair(*from, *to, Flaw::Stuck(Lane::Append));
        }
        pass(&mut scene, Duration::from_millis(150))?;
        links.iter().for_each(|(from, to)| scene.world.network().mend(*from, *to));
        pass(&mut scene, Duration::from_millis(350))?;
    }
    recover(&mut scene)
}

/// Demands a seed that breaks the rules of transactions with the fault, and keeps them without it.
fn assert_found(fault: BarrierFault) -> Result<(), Violation> {
    let found = (1..40).find_map(|seed| Some((seed, bank_with_races(seed, Some(fault)).err()?)));
    let (seed, violation) = found.expect("a seed shows the fault");
    println!("seed {seed}: {violation}");
    assert!(matches!(violation, Violation::Txn(_)));
    bank_with_races(seed, None)
}

#[test]
fn the_checks_find_follower_reads_that_ignore_max_ts() -> Result<(), Violation> {
    assert_found(BarrierFault::IgnoresMaxTs)
}

#[test]
fn the_checks_find_follower_reads_that_ignore_prewrites_in_flight() -> Result<(), Violation> {
    assert_found(BarrierFault::IgnoresPrewrites)
}
