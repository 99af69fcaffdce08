//! The ten seconds in which a store is suspected to be down, and placement still believes its last report.

use placement::{ChangeRequest, ChangeSettings, ListOperations, RegionChange, ScatterRequest};
use script::by_tier;
use types::StoreId;

use super::*;

const VICTIM: HostId = HostId(1);
const ASKED: HostId = HostId(2);
const DOWN: Duration = Duration::from_secs(12);

fn id_of(scene: &Scene, host: HostId) -> StoreId {
    scene.world.store(host).expect("it runs").ident().store_id
}

/// Returns the number of operations so far that make a store the leader.
fn count_transfers_to(scene: &mut Scene, store_id: StoreId) -> Result<usize, Violation> {
    let operations = call_placement(scene, ASKED, ListOperations::default())?.expect("placement answers");
    Ok(operations.iter().filter(|status| status.operation.goal.leader() == Some(store_id)).count())
}

/// Returns the longest time that a write to a region takes, of one to each.
fn longest_write(scene: &mut Scene) -> Result<Duration, Violation> {
    let mut longest = Duration::ZERO;
    for id in scene.world.client_regions() {
        // A region has no leader in the middle of a transfer between live stores.
        let region = scene.world.hosts().find_map(|host| scene.world.store(host)?.region(id)?.region);
        let region = region.expect("a store has it");
        let key = Bytes::from([&region.range.start_key[..], b"\0"].concat());
        let asked_at = scene.world.now();
        put(scene, &key, 0)?;
        longest = longest.max(scene.world.now().since(asked_at));
    }
    Ok(longest)
}

/// Placement wants to give the store its leaders back: to balance them, for its zone, or to scatter them. The store dies by
/// a kill, which its connections show at once, or by a loss of power, which only its silence shows.
#[test]
fn no_write_waits_for_a_dead_store_from_two_seconds_after_its_death() -> Result<(), Violation> {
    for (seed, wish) in by_tier(1..4, 1..13).zip(["balance", "zone", "scatter"].into_iter().cycle()) {
        let mut world = machines(seed, 3, store::Config::default());
        world.set_zone_count(3);
        let mut scene = begin_in(world, seed, 12)?;
        let leader_zones = scene.world.zone_of(VICTIM).filter(|_| wish == "zone").map(|zone| vec![zone]);
        let is_balancing = Some(wish == "balance");
        let settings = ChangeSettings { leader_zones, is_balancing, ..ChangeSettings::default() };
        call_placement(&mut scene, ASKED, settings)?.expect("the settings are valid");
        pass(&mut scene, Duration::from_secs(3))?;
        let victim = id_of(&scene, VICTIM);
        let transfer_count = count_transfers_to(&mut scene, victim)?;
        let end = scene.world.now() + Duration::from_secs(10);
        if seed % 2 == 0 {
            scene.world.crash(VICTIM, DOWN)
        } else {
            scene.world.power_loss(&[VICTIM], DOWN)
        }
        pass(&mut scene, Duration::from_secs(2))?;
        if wish == "scatter" {
            let request = ScatterRequest { region_ids: scene.world.client_regions(), group: String::new() };
            call_placement(&mut scene, ASKED, request)?.expect("the regions exist");
        }
        while scene.world.now() < end {
            let longest = longest_write(&mut scene)?;
            assert!(longest < Duration::from_millis(200), "seed {seed}, {wish}: a write took {longest:?}");
            pass(&mut scene, Duration::from_millis(100))?;
        }
        assert_eq!(count_transfers_to(&mut scene, victim)?, transfer_count, "seed {seed}, {wish}");
        if wish != "scatter" {
            let leads = |scene: &Scene, id| leader(scene, id) == Some(VICTIM);
            reach(&mut scene, 20, |scene| {
                scene.world.client_regions().into_iter().any(|id| leads(scene, id))
            })?;
        }
        recover(&mut scene)?;
    }
    Ok(())
}

#[test]
fn an_operator_is_told_that_the_next_leader_is_suspected() -> Result<(), Violation> {
    let mut scene = begin(1)?;
    let victim = id_of(&scene, VICTIM);
    scene.world.crash(VICTIM, DOWN);
    pass(&mut scene, Duration::from_secs(2))?;
    let refusal = call_placement(
        &mut scene,
        ASKED,
        ChangeRequest::new(RegionId::FIRST, RegionChange::TransferLeader(victim)),
    )?;
    assert!(refusal.as_ref().is_err_and(|error| error.to_string().contains("suspected")), "{refusal:?}");
    recover(&mut scene)
}
