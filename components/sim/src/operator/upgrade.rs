//! An upgrade without a plan: the operator restarts stores with the new binary, rolls some back, and asks to finalize at any
//! moment.

use std::time::Duration;

use placement::FinalizeUpgrade;
use types::ClusterVersion;

use crate::world::{Alarm, CallBody, HostId, Rng, World, network::Site};

/// The number of the alarm for the next step.
pub(super) const STEP: u64 = u64::MAX - 3;

pub(super) struct Upgrade {
    rng: Rng,
}

impl Upgrade {
    /// Installs the old binary on most machines, before they found their cluster.
    pub(super) fn begin(world: &mut World, seed: u64) -> Upgrade {
        let mut upgrade = Upgrade { rng: Rng::new(seed, "upgrade") };
        let certain = upgrade.any_host(world);
        for host in world.hosts() {
            if host == certain || upgrade.rng.happens(700) {
                world.install(host, ClusterVersion::OLDEST_RUNNING);
            }
        }
        upgrade.pause(world);
        upgrade
    }

    /// Takes a step. Returns false if the upgrade is over.
    pub(super) fn step(&mut self, world: &mut World) -> bool {
        if world.is_at(ClusterVersion::LATEST) {
            return false;
        }
        // The witnesses of an older directory have to live.
        if world.hosts().any(|host| world.is_on_image(host)) {
            self.pause(world);
            return true;
        }
        let old = world.hosts().find(|host| world.binary(*host) < ClusterVersion::LATEST);
        match old.filter(|_| self.rng.happens(800)) {
            // A machine without a store could bootstrap a cluster at the new version, and leave nothing to upgrade.
            Some(_) if world.stores().is_empty() => {}
            Some(host) => self.restart(world, host, ClusterVersion::LATEST),
            None => {
                let request = FinalizeUpgrade { version: ClusterVersion::LATEST, author: String::new() };
                world.call(Site::Operator, self.any_host(world), CallBody::Placement(request.into()));
                // Placement still has this store's report of its support.
                let host = self.any_host(world);
                if self.rng.happens(500) && world.store(host).is_some() {
                    self.restart(world, host, ClusterVersion::OLDEST_RUNNING);
                }
            }
        }
        self.pause(world);
        true
    }

    fn restart(&mut self, world: &mut World, host: HostId, binary: ClusterVersion) {
        world.install(host, binary);
        world.crash(host, self.rng.skewed(Duration::from_millis(10), Duration::from_secs(1)));
    }

    fn pause(&mut self, world: &mut World) {
        let pause = self.rng.duration(Duration::from_millis(300), Duration::from_secs(2));
        world.alarm(world.now() + pause, Alarm::Operator(STEP));
    }

    fn any_host(&mut self, world: &World) -> HostId {
        self.rng.pick(&world.hosts().collect::<Vec<_>>())
    }
}
