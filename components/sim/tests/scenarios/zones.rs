//! Six stores in three zones.

use std::collections::BTreeSet;

use placement::ChangeSettings;
use types::PeerIdentity;

use super::*;

const PREFERRED: [HostId; 2] = [HostId(1), HostId(4)];

/// Returns six stores with 24 regions, which the zone of [`PREFERRED`] leads.
fn begin_in_zones(seed: u64) -> Result<Scene, Violation> {
    let mut world = machines(seed, 6, store::Config::default());
    world.set_zone_count(3);
    let mut scene = begin_in(world, seed, 24)?;
    let leader_zones = scene.world.zone_of(PREFERRED[0]).map(|zone| vec![zone]);
    scene.operator.request(&mut scene.world, ChangeSettings { leader_zones, ..ChangeSettings::default() });
    pass(&mut scene, Duration::from_secs(10))?;
    assert!(is_preferred_leading(&scene), "seed {seed}");
    Ok(scene)
}

fn is_preferred_leading(scene: &Scene) -> bool {
    scene
        .world
        .client_regions()
        .into_iter()
        .all(|id| leader(scene, id).is_some_and(|host| PREFERRED.contains(&host)))
}

/// Returns the peers of every region; `None` while one has no leader.
fn peers(scene: &Scene) -> Option<Vec<Vec<PeerIdentity>>> {
    let ids = scene.world.client_regions().into_iter().chain([RegionId::PLACEMENT]);
    ids.map(|id| Some(scene.world.leader_of(id)?.1.region?.peers.clone())).collect()
}

#[test]
fn a_zone_dies_and_leads_again_when_it_returns() -> Result<(), Violation> {
    for seed in 1..3 {
        let mut scene = begin_in_zones(seed)?;
        let before = peers(&scene).expect("every region is led");
        for peers in &before {
            let zones: BTreeSet<_> = peers
                .iter()
                .filter_map(|peer| scene.world.zone_of(scene.world.host_of(peer.store_id)?))
                .collect();
            assert_eq!(zones.len(), 3, "seed {seed}: {peers:?}");
        }
        PREFERRED.into_iter().for_each(|host| scene.world.crash(host, Duration::from_secs(20)));
        reach(&mut scene, 5, |scene| peers(scene).is_some())?;
        let succeeded_count = scene.clients.succeeded_count();
        pass(&mut scene, Duration::from_secs(12))?;
        assert!(scene.clients.succeeded_count() > succeeded_count + 100, "seed {seed}");
        assert_eq!(peers(&scene), Some(before), "seed {seed}: a copy has moved");
        reach(&mut scene, 30, is_preferred_leading)?;
        recover(&mut scene)?;
    }
    Ok(())
}
