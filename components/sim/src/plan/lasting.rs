//! The faults and orders whose effects last until the cluster or an operator ends them.

use std::time::Duration;

use placement::{
    ChangeSettings, SetStoreState,
    limits::{REPLACE_AFTER_MIN, SCRUB_EVERY_MIN},
};
use types::StoreState;

use super::{Kind, Mend, Plan};
use crate::{
    care::corruption::{Truth, inflict},
    operator::Operator,
    world::World,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lasting {
    /// Values change on one or two disks.
    Corruption(Truth),
    /// A disk has room for little more than its data.
    SmallDisk,
    /// A store stays down for longer than placement waits.
    StayDown,
    /// A machine comes back with an older directory.
    Image,
    /// An operator changes the number of replicas.
    Replicas,
    /// An operator drains a store, or takes that back.
    Drain,
}

const KINDS: [(Lasting, u64); 7] = [
    (Lasting::Corruption(Truth::Unreadable), 30),
    (Lasting::Corruption(Truth::Wrong), 25),
    (Lasting::SmallDisk, 12),
    (Lasting::StayDown, 12),
    (Lasting::Image, 20),
    (Lasting::Replicas, 12),
    (Lasting::Drain, 8),
];

impl Plan {
    /// Returns the plan of a run that draws from all kinds.
    pub(crate) fn of_all(seed: u64, client_count: usize) -> Plan {
        let mut plan = Plan::new(seed, client_count);
        let weights = KINDS.map(|(kind, weight)| (Kind::Lasting(kind), weight * plan.rng.pick(&[0, 1, 3])));
        plan.weights.extend(weights);
        plan
    }

    /// Makes splits and merges frequent. An upgrade takes seconds, and would seldom meet a merge.
    pub fn favour_merges(&mut self) {
        self.weights.extend([(Kind::Split, 90), (Kind::Merge, 150)]);
    }

    /// Makes wrong values frequent, so that an upgrade meets a dispute too.
    pub(crate) fn favour_disputes(&mut self) {
        self.weights.push((Kind::Lasting(Lasting::Corruption(Truth::Wrong)), 70));
    }

    pub(super) fn inject_lasting(&mut self, world: &mut World, operator: &mut Operator, kind: Lasting) {
        let (host, mut change) = (self.any(world), ChangeSettings::default());
        self.has_lasting_effects = true;
        match kind {
            Lasting::Corruption(truth) => {
                let region_id = self.client_region(world);
                inflict(world, &mut self.rng, region_id, truth);
                operator.verify(world, region_id);
                change.scrub_every = Some(SCRUB_EVERY_MIN);
            }
            Lasting::SmallDisk => {
                world.limit_disk(host, Some(self.rng.below(8 << 10)));
                self.mend_later(world, Mend::Capacity(host), Duration::from_secs(30));
            }
            // With most stores down for long, the clients of a run would have no time to work.
            Lasting::StayDown
                if 2 * (1 + world.hosts().filter(|it| world.store(*it).is_none()).count())
                    > world.hosts().count() => {}
            Lasting::StayDown => {
                world.crash(host, self.rng.duration(Duration::from_secs(8), Duration::from_secs(40)));
                (0..3).for_each(|_| self.mend_later(world, Mend::Move, Duration::from_secs(10)));
                change.replace_after = self.rng.happens(500).then_some(REPLACE_AFTER_MIN);
            }
            Lasting::Image => world.use_image(host),
            Lasting::Replicas => {
                // The only replica of a region cannot be repaired.
                let has_corruption =
                    self.weights.iter().any(|it| matches!(it, (Kind::Lasting(Lasting::Corruption(_)), 1..)));
                change.voter_count = Some(self.rng.pick(&[1, 3, 5][usize::from(has_corruption)..]));
            }
            Lasting::Drain => {
                let Some(store_id) = world.store(host).map(|store| store.ident().store_id) else { return };
                let state = if self.rng.happens(700) { StoreState::Draining } else { StoreState::Up };
                operator.request(world, SetStoreState { store_id, state, author: String::new() });
            }
        }
        if change != ChangeSettings::default() {
            operator.request(world, change);
        }
        self.is_hurried = self.rng.happens(300);
    }
}
