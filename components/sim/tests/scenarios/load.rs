//! The load of regions, which each simulated store counts for itself.

use std::time::Duration;

use sim::checks::Violation;
use types::RegionId;

use super::{SEEDS, begin, leader, pass};

#[test]
fn only_the_leaders_store_counts_the_writes_to_a_region() -> Result<(), Violation> {
    for seed in SEEDS {
        let mut scene = begin(seed)?;
        let meter = |host| (host, scene.world.store(host).expect("it runs").meter_load());
        let meters: Vec<_> = scene.world.hosts().map(meter).collect();
        let mut leaders = Vec::new();
        for _ in 0..100 {
            leaders.extend(leader(&scene, RegionId::FIRST));
            pass(&mut scene, Duration::from_millis(10))?;
        }
        leaders.extend(leader(&scene, RegionId::FIRST));
        let mut write_count = 0;
        for (host, meter) in meters {
            let loads = meter.take();
            assert!(!loads.contains_key(&RegionId::PLACEMENT), "seed {seed}");
            let counted = loads.get(&RegionId::FIRST).map_or(0, |load| load.write_count);
            assert!(counted == 0 || leaders.contains(&host), "seed {seed}: {host:?} has never led");
            write_count += counted;
        }
        assert!(write_count > 0, "seed {seed}");
    }
    Ok(())
}
