//! An outage: faults that do not end by themselves. A cluster that only recovers when its faults end passes every other check.
//!
//! ```text
//!   faults begin ──▶ probes: each region with a healthy ──▶ no clients: the traffic between
//!                    majority serves, beside splits and moves   the stores falls below a bound
//! ```

mod faults;
mod majority;
mod probes;
mod traffic;

use std::time::Duration;

use types::ClusterVersion;

pub use self::faults::{Fault, Victim};
use self::{majority::Majorities, probes::Probes};
use crate::{
    checks::Violation,
    scene::Scene,
    world::{Rng, World},
};

/// The time between two batches of probes.
const TICK: Duration = Duration::from_millis(50);

/// The ticks between two looks at the majorities, and between two orders of the operator.
const LOOK_TICKS: u32 = 10;
const ORDER_TICKS: u32 = 80;

/// The time between the beginnings of two faults, in which the cluster reacts to the first.
const FAULT_INTERVAL: Duration = Duration::from_millis(1_500);

/// The longest wait for the end of an older directory or of a leap of a clock.
const WITNESS_WAIT_MAX: Duration = Duration::from_secs(30);

/// The faults of an outage.
#[derive(Clone, Debug)]
pub struct Outage {
    /// They begin in this order, each on another store of one region.
    pub faults: Vec<(Victim, Fault)>,
    /// True if the plan's present faults of links and disks last too.
    pub keeps_faults: bool,
    /// The least time for which regions are probed.
    pub length: Duration,
}

/// The measurements of outages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    pub outage_count: u64,
    /// The probes that regions with a healthy majority have served.
    pub probe_count: u64,
    /// The longest time for which such a region has served none.
    pub downtime_max: Duration,
}

impl Outage {
    /// Returns the outage of a run.
    pub(crate) fn draw(seed: u64) -> Outage {
        let mut rng = Rng::new(seed, "outage");
        let keeps_faults = rng.happens(250);
        // The long ones outlast the pause after which a store that has failed may lead again.
        let length = Duration::from_secs(rng.pick(&[6, 6, 10, 30]));
        Outage { faults: faults::draw(&mut rng), keeps_faults, length }
    }

    /// Ends the plan, begins the faults, and checks service and traffic. The faults last until [`World::mend_all`].
    pub fn play(&self, scene: &mut Scene, seed: u64) -> Result<Figures, Violation> {
        let mut rng = Rng::new(seed, "victims");
        // An outage is long, and its state changes slowly.
        let was_sparse = std::mem::replace(&mut scene.checks.is_sparse, true);
        scene.plan.end();
        scene.operator.end_upgrade();
        scene.plan.has_lasting_effects = true;
        if !self.keeps_faults {
            scene.world.mend_all();
            scene.world.start_all();
        }
        scene.advance(scene.world.now() + WITNESS_WAIT_MAX, |scene| {
            !scene.plan.needs_witnesses(&scene.world)
        })?;
        scene.world.note(format_args!("{self:?}"));
        let mut victims = faults::Victims::new(&scene.world, &mut rng);
        for (victim, fault) in &self.faults {
            scene.advance(scene.world.now() + FAULT_INTERVAL, |_| false)?;
            victims.strike(scene, &mut rng, *victim, *fault);
        }
        let figures = self.check_service(scene, &mut rng)?;
        traffic::check(scene)?;
        scene.checks.is_sparse = was_sparse;
        Ok(figures)
    }

    fn check_service(&self, scene: &mut Scene, rng: &mut Rng) -> Result<Figures, Violation> {
        let began = scene.world.now();
        // Large entries would overload a narrow link of the plan.
        let mut probes = Probes::new(&scene.world, !self.keeps_faults);
        let (mut majorities, mut tick) = (Majorities::default(), 0);
        while !probes.have_ended(scene.world.now(), began + self.length) {
            if tick % LOOK_TICKS == 0 {
                let regions = majorities.look(&scene.world, |region_id| probes.served_at(region_id));
                probes.demand(regions);
            }
            tick += 1;
            if tick % ORDER_TICKS == 0 && TICK * tick < self.length {
                give_order(scene, rng);
            }
            probes.step(&mut scene.world, std::mem::take(&mut scene.probe_answers))?;
            scene.advance(began + TICK * tick, |_| false)?;
        }
        Ok(probes.figures)
    }
}

impl Figures {
    pub(crate) fn add(&mut self, other: Figures) {
        self.outage_count += other.outage_count;
        self.probe_count += other.probe_count;
        self.downtime_max = self.downtime_max.max(other.downtime_max);
    }
}

/// Returns whether the limits of an outage apply. They do not during an upgrade.
pub(crate) fn is_possible(world: &World) -> bool {
    let mut stores = world.hosts().filter_map(|host| world.store(host));
    !world.client_regions().is_empty()
        && stores.all(|store| store.cluster_version() == ClusterVersion::LATEST)
}

/// Lets the operator split, and perhaps change a region in another way.
fn give_order(Scene { world, operator, .. }: &mut Scene, rng: &mut Rng) {
    operator.divide(world);
    let regions = world.client_regions();
    match (rng.below(6), regions.get(rng.place(regions.len()))) {
        (0, _) => operator.merge(world),
        (1, Some(region_id)) => operator.move_peer(world, *region_id),
        (2, Some(region_id)) => operator.transfer(world, *region_id),
        _ => {}
    }
}
