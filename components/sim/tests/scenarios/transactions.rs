//! Transactions while leaders and ranges change several times a second, which is when a commit could pass a read.

use placement::{ChangeRequest, RegionChange, SplitRequest};
use script::by_tier;
use sim::{backups::Backups, txns::Txns};
use store::AdminAction;
use types::Goal;

use super::*;

const WORKLOAD: Workload =
    Workload { client_count: 1, key_count: 6, think_time_max: Duration::from_millis(500) };

/// Runs a bank beside `play`, which ends with the checks.
fn bank_through(
    region_count: usize,
    play: fn(&mut Scene, u64) -> Result<(), Violation>,
) -> Result<(), Violation> {
    let (mut committed_count, mut skew_count) = (0, 0);
    for seed in by_tier(1..4, 1..80) {
        let config = store::Config { sleep_after: Duration::from_millis(20), ..store::Config::default() };
        let mut scene = scene_of(machines(seed, HOST_COUNT, config), seed, WORKLOAD, region_count);
        scene.txns = Some(Txns::begin(&mut scene.world, seed, WORKLOAD.key_count));
        play(&mut scene, seed).inspect_err(|_| println!("seed {seed}"))?;
        let txns = scene.txns.expect("it has some");
        (committed_count, skew_count) =
            (committed_count + txns.committed_count(), skew_count + txns.check()?);
    }
    // Snapshot isolation allows write skew. A history without any would prove little.
    assert!(
        committed_count > 20 && skew_count > 0,
        "{committed_count} commits, {skew_count} of them could be skewed"
    );
    Ok(())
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
