//! The faults of an outage. They meet in one region, which random stores of a large cluster would seldom do.

use std::time::Duration;

use placement::SetStoreState;
use store::Lane;
use types::{RegionId, StoreState};

use super::probes::small_bytes_max;
use crate::{
    care::corruption,
    scene::Scene,
    world::{
        HostId, Rng, World,
        network::{Flaw, Site},
    },
};

/// A time that no run reaches.
const FOR_EVER: Duration = Duration::from_hours(24);

/// The delay in each direction, and the offset of the clock, at which a store calls itself unfit.
const FAR_DELAY: Duration = Duration::from_millis(60);
const CLOCK_OFFSET_MS: i64 = 2_000;

/// The store that gets a fault, by its role in the region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    Leader,
    Follower,
}

/// A lasting fault or condition of one store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Killed,
    /// It is down, and refuses no connection.
    PoweredOff,
    FullDisk,
    /// Its links are cut in both directions.
    Isolated,
    /// No message reaches it.
    Deaf,
    /// Its link to one other store is cut.
    BrokenLink,
    /// Its links drop large messages.
    DropsLarge,
    /// It stands in the smaller of two sites, and the tunnel between these drops large messages.
    BehindTunnel,
    /// Its links carry no appends.
    StuckLane,
    /// An operator has drained its leaders.
    Resigned,
    /// An operator drains its replicas.
    Draining,
    /// Its links are slow enough to make it unfit.
    Far,
    /// Its wall clock is wrong enough to make it unfit.
    ClockOff,
    /// Its replica of the region meets a corrupt value, and goes into quarantine.
    Quarantine,
}

/// Returns one or two failures, often beside a store that works but should not lead.
pub(super) fn draw(rng: &mut Rng) -> Vec<(Victim, Fault)> {
    use Fault::*;
    let failures = [
        Killed,
        PoweredOff,
        FullDisk,
        FullDisk,
        Isolated,
        Deaf,
        BrokenLink,
        DropsLarge,
        DropsLarge,
        DropsLarge,
        BehindTunnel,
        StuckLane,
    ];
    let mut faults = Vec::new();
    for _ in 0..rng.pick(&[0, 0, 1, 1, 1, 2]) {
        faults.push((Victim::Follower, rng.pick(&[Resigned, Resigned, Draining, Far, ClockOff])));
    }
    for _ in 0..rng.pick(&[1, 1, 1, 2]) {
        faults.push((rng.pick(&[Victim::Leader, Victim::Leader, Victim::Follower]), rng.pick(&failures)));
    }
    // Before the failures, placement would replace the replica at once.
    faults.extend(rng.happens(300).then_some((Victim::Follower, Quarantine)));
    faults
}

pub(super) struct Victims {
    region_id: RegionId,
    struck: Vec<HostId>,
}

impl Victims {
    pub(super) fn new(world: &World, rng: &mut Rng) -> Victims {
        let regions = world.client_regions();
        let region_id = regions.get(rng.place(regions.len())).copied().unwrap_or(RegionId::FIRST);
        Victims { region_id, struck: Vec::new() }
    }

    pub(super) fn strike(&mut self, scene: &mut Scene, rng: &mut Rng, victim: Victim, fault: Fault) {
        let Scene { world, operator, .. } = scene;
        let hosts = self.rank(world, rng, victim);
        let (host, others) = (hosts[0], &hosts[1..]);
        self.struck.push(host);
        world.note(format_args!("host {}: {fault:?} from now on", host.0));
        let (own_links, drops_large) = (links(&[host], others), Flaw::DropsLarge(small_bytes_max(world)));
        match fault {
            Fault::Killed => world.crash(host, FOR_EVER),
            Fault::PoweredOff => world.power_loss(&[host], FOR_EVER),
            Fault::FullDisk => world.fill_disk(host, false),
            Fault::Isolated => own_links.for_each(|(from, to)| world.network().cut(from, to)),
            Fault::Deaf => {
                others.iter().for_each(|from| world.network().cut(Site::Host(*from), Site::Host(host)))
            }
            Fault::BrokenLink => own_links.take(2).for_each(|(from, to)| world.network().cut(from, to)),
            Fault::DropsLarge => {
                own_links.for_each(|(from, to)| world.network().impair(from, to, drops_large))
            }
            Fault::BehindTunnel => {
                let (near, far) = hosts.split_at(hosts.len() / 2);
                links(near, far).for_each(|(from, to)| world.network().impair(from, to, drops_large));
            }
            Fault::StuckLane => {
                own_links.for_each(|(from, to)| world.network().impair(from, to, Flaw::Stuck(Lane::Append)))
            }
            Fault::Resigned => world.set_resigned(host, true),
            Fault::Draining => {
                if let Some(store_id) = world.store(host).map(|store| store.ident().store_id) {
                    operator.request(
                        world,
                        SetStoreState { store_id, state: StoreState::Draining, author: String::new() },
                    );
                }
            }
            Fault::Far => own_links.for_each(|(from, to)| world.network().slow_down(from, to, FAR_DELAY)),
            Fault::ClockOff => world.clock(host).jump_wall(CLOCK_OFFSET_MS),
            Fault::Quarantine => corruption::cause_quarantine(world, self.region_id, host),
        }
    }

    /// Returns all machines, the best victim first.
    fn rank(&self, world: &World, rng: &mut Rng, victim: Victim) -> Vec<HostId> {
        let leader = world.leader_of(self.region_id).map(|(host, _)| host);
        let mut hosts: Vec<_> = world.hosts().collect();
        rng.shuffle(&mut hosts);
        hosts.sort_by_key(|host| {
            let has_replica = world.store(*host).is_some_and(|store| store.region(self.region_id).is_some());
            (!has_replica, self.struck.contains(host), (Some(*host) == leader) != (victim == Victim::Leader))
        });
        hosts
    }
}

/// Returns both directions of each link between two groups.
fn links(near: &[HostId], far: &[HostId]) -> impl Iterator<Item = (Site, Site)> + use<> {
    let pairs = near.iter().flat_map(|one| far.iter().map(|other| (Site::Host(*one), Site::Host(*other))));
    Vec::from_iter(pairs).into_iter().flat_map(|(one, other)| [(one, other), (other, one)])
}
