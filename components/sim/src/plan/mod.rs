//! The plan of faults, with their times and their ends.
//!
//! At the start of a run the plan chooses the kinds of its faults, and their frequencies. (This is swarm testing: a run
//! with few kinds of faults reaches states that a run with all of them never does.) Faults overlap, and a majority of
//! the stores may be down at times.

mod lasting;

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use engine::mem::Fault as DiskFault;
use store::{Lane, RequestContext};
use types::{Command, CompareAndSwap, RegionId, Request};

use self::lasting::Lasting;
use crate::{
    clients,
    operator::Operator,
    world::{
        Alarm, CallBody, Clocks, HostId, Rng, World,
        network::{Flaw, Site},
    },
};

/// The number of the alarm for the next fault. Higher numbers end a fault.
const NEXT: u64 = 0;

/// The leap of a wall clock: two days, while values live for an hour.
const LEAP_MS: i64 = 2 * 86_400_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// A process is killed.
    Crash,
    /// The process that leads some region is killed.
    CrashLeader,
    /// A machine loses power.
    PowerLoss,
    /// All machines lose power at once.
    PowerLossAll,
    /// A process is paused.
    Pause,
    /// The leader's machine is suspended, and its monotonic clock does not count that time.
    Suspend,
    /// The leader's machine stands still for a while, together with both of its clocks.
    StandStill,
    Cut(Cut),
    Lasting(Lasting),
    JumpClock,
    /// A wall clock is wrong by days for a few seconds, which is longer than values live.
    LeapClock,
    /// A monotonic clock runs fast or slow.
    DriftClock,
    /// The syncs of a disk are slow, and writes of data stall.
    SlowDisk,
    /// A sync of a disk hangs.
    HangDisk,
    /// A disk has no free space for a while.
    FullDisk,
    /// An operation of a disk fails.
    FailDisk,
    /// An operator transfers a leader.
    Transfer,
    /// An operator moves a region to other stores.
    Move,
    /// An operator splits a region, or asks for an invalid split.
    Split,
    /// A client lets regions begin at several keys.
    Divide,
    /// A client spreads regions over the stores.
    Scatter,
    /// An operator merges neighbours.
    Merge,
    /// An operator changes the zone that should lead or the number of replicas, or lets placement merge regions.
    Settings,
    /// An operator has the replicas of a region compared, and hurries the scrub.
    Verify,
    /// An operator compacts a log on one store.
    Compact,
    /// A client writes and swaps values that expire at once, between the keys of the other clients.
    Expire,
    /// An operator lets a store remove its expired values.
    Reclaim,
    /// A store's cache lacks half of the keys, so that their reads go to disk readers.
    ColdCache,
    /// The links of a machine become narrow, drop large batches, or lose one lane.
    ImpairLinks,
    /// The reads that miss a store's cache hang.
    HangReads,
}

/// A way in which the network is cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cut {
    /// The network falls into two parts.
    Halves,
    /// A machine cannot send to the others, or cannot receive from them.
    OneWay,
    /// The leader of some region is cut off from the other stores, but not from clients.
    IsolateLeader,
    /// A store without the leader is cut off for long, so that it needs a snapshot afterwards.
    Lag,
    /// Single links fail, each in one direction or in both. Some stay so for longer than placement waits for a report.
    Links,
    /// A client cannot send to a store, or cannot receive from it.
    Client,
}

/// The usual weight of each kind.
const KINDS: [(Kind, u64); 34] = [
    (Kind::Crash, 10),
    (Kind::CrashLeader, 14),
    (Kind::PowerLoss, 10),
    (Kind::PowerLossAll, 5),
    (Kind::Pause, 10),
    (Kind::Suspend, 6),
    (Kind::StandStill, 6),
    (Kind::Cut(Cut::Halves), 8),
    (Kind::Cut(Cut::OneWay), 8),
    (Kind::Cut(Cut::IsolateLeader), 8),
    (Kind::Cut(Cut::Lag), 8),
    (Kind::Cut(Cut::Links), 10),
    (Kind::Cut(Cut::Client), 4),
    (Kind::JumpClock, 4),
    (Kind::LeapClock, 4),
    (Kind::DriftClock, 4),
    (Kind::SlowDisk, 25),
    (Kind::HangDisk, 5),
    (Kind::FullDisk, 4),
    (Kind::FailDisk, 3),
    (Kind::Transfer, 20),
    (Kind::Move, 25),
    (Kind::Split, 30),
    (Kind::Divide, 8),
    (Kind::Scatter, 6),
    (Kind::Merge, 30),
    (Kind::Settings, 8),
    (Kind::Compact, 8),
    (Kind::Expire, 16),
    (Kind::Reclaim, 8),
    (Kind::ColdCache, 8),
    (Kind::Verify, 12),
    (Kind::ImpairLinks, 8),
    (Kind::HangReads, 3),
];

/// The action that ends a fault.
enum Mend {
    Links(Vec<(Site, Site)>),
    Disk(HostId),
    Space(HostId),
    Capacity(HostId),
    /// An operator changes peers before placement takes a store for dead.
    Move,
    /// Corrects the wall clock by this many milliseconds.
    Clock(HostId, i64),
}

pub struct Plan {
    rng: Rng,
    weights: Vec<(Kind, u64)>,
    interval_max: Duration,
    client_count: usize,
    mends: BTreeMap<u64, Mend>,
    last_number: u64,
    is_over: bool,
    pub(crate) has_lasting_effects: bool,
    /// True if the next fault follows within milliseconds, because a merge is over by then.
    is_hurried: bool,
    /// The number of faults so far.
    pub fault_count: u64,
    /// The number of cut networks.
    pub partition_count: u64,
    /// The number of faults by name.
    pub by_kind: BTreeMap<String, u64>,
}

impl Plan {
    /// Returns a plan that changes leaders and ranges several times a second.
    #[must_use]
    pub fn of_changes(seed: u64, client_count: usize) -> Plan {
        let weights = vec![
            (Kind::Transfer, 24),
            (Kind::Cut(Cut::IsolateLeader), 1),
            (Kind::Split, 6),
            (Kind::Merge, 10),
            (Kind::SlowDisk, 1),
        ];
        Plan { weights, interval_max: Duration::from_millis(300), ..Plan::new(seed, client_count) }
    }

    /// Returns the plan of a run in which no operator takes replicas away.
    #[must_use]
    pub fn without_moves(seed: u64, client_count: usize) -> Plan {
        let mut plan = Plan::new(seed, client_count);
        plan.weights.retain(|(kind, _)| *kind != Kind::Move);
        plan
    }

    /// Returns the plan of a run.
    #[must_use]
    pub fn new(seed: u64, client_count: usize) -> Plan {
        let mut rng = Rng::new(seed, "faults");
        // With equal chances, each kind of fault is left out of the run, or has its usual weight, or a higher one.
        let weights = KINDS.map(|(kind, weight)| (kind, weight * rng.pick(&[0, 1, 3])));
        let interval_max = rng.duration(Duration::from_millis(800), Duration::from_secs(3));
        Plan {
            weights: weights.to_vec(),
            interval_max,
            client_count,
            mends: BTreeMap::new(),
            last_number: NEXT,
            is_over: false,
            has_lasting_effects: false,
            is_hurried: false,
            fault_count: 0,
            partition_count: 0,
            by_kind: BTreeMap::new(),
            rng,
        }
    }

    /// Begins with the first fault, after the cluster has had time to form.
    pub fn begin(&mut self, world: &mut World) {
        let wait = self.rng.duration(Duration::from_millis(500), Duration::from_secs(4));
        world.alarm(world.now() + wait, Alarm::Fault(NEXT));
    }

    /// Ends the faults. Those that [`World::calm`] does not end are still ended by their alarms.
    pub fn end(&mut self) {
        self.is_over = true;
        self.mends.retain(|_, mend| matches!(mend, Mend::Clock(..)));
    }

    /// Begins the next fault, or ends one.
    pub fn on_alarm(&mut self, world: &mut World, operator: &mut Operator, number: u64) {
        if number != NEXT {
            if let Some(mend) = self.mends.remove(&number) {
                self.mend(world, operator, mend);
            }
            return;
        }
        if self.is_over {
            return;
        }
        if self.needs_witnesses(world) {
            return self.plan_next(world);
        }
        let kind = self.draw_kind();
        world.note(format_args!("fault {kind:?}"));
        self.fault_count += 1;
        *self.by_kind.entry(format!("{kind:?}")).or_default() += 1;
        self.inject(world, operator, kind);
        self.plan_next(world);
    }

    /// Returns whether a clock is wrong by days, or a directory is old. No further fault may then silence the other stores.
    pub(crate) fn needs_witnesses(&self, world: &World) -> bool {
        self.mends.values().any(|mend| matches!(mend, Mend::Clock(..)))
            || world.hosts().any(|host| world.is_on_image(host))
    }

    fn impair_links(&mut self, world: &mut World) {
        let flaws = [
            Flaw::Narrow(64 << 10),
            Flaw::DropsLarge(256),
            Flaw::Stuck(Lane::Append),
            Flaw::Stuck(Lane::Snapshot),
        ];
        let (host, flaw) = (self.any(world), self.rng.pick(&flaws));
        world.note(format_args!("the links of host {}: {flaw:?}", host.0));
        let others = world.hosts().filter(|other| *other != host).map(Site::Host);
        let links: Vec<_> =
            others.flat_map(|other| [(Site::Host(host), other), (other, Site::Host(host))]).collect();
        links.iter().for_each(|(from, to)| world.network().impair(*from, *to, flaw));
        self.mend_later(world, Mend::Links(links), Duration::from_secs(10));
    }

    fn plan_next(&mut self, world: &mut World) {
        let wait = match std::mem::take(&mut self.is_hurried) {
            true => self.rng.skewed(Duration::from_millis(2), Duration::from_millis(200)),
            false => self.rng.duration(Duration::from_millis(50), self.interval_max),
        };
        world.alarm(world.now() + wait, Alarm::Fault(NEXT));
    }

    fn draw_kind(&mut self) -> Kind {
        let total = self.weights.iter().map(|(_, weight)| weight).sum();
        let mut drawn = self.rng.below(total);
        for (kind, weight) in &self.weights {
            if drawn < *weight {
                return *kind;
            }
            drawn -= weight;
        }
        Kind::Crash
    }

    fn inject(&mut self, world: &mut World, operator: &mut Operator, kind: Kind) {
        match kind {
            Kind::Crash => world.crash(self.any(world), self.downtime()),
            Kind::CrashLeader => world.crash(self.leader(world), self.downtime()),
            Kind::PowerLoss => world.power_loss(&[self.any(world)], self.downtime()),
            Kind::PowerLossAll => {
                let all: Vec<_> = world.hosts().collect();
                world.power_loss(&all, self.downtime());
            }
            Kind::Pause => {
                let length = self.rng.skewed(Duration::from_millis(10), Duration::from_secs(5));
                world.pause(self.any(world), length, None);
            }
            Kind::Suspend => {
                let length = self.rng.skewed(Duration::from_millis(20), Duration::from_secs(3));
                let host = if self.rng.happens(600) { self.leader(world) } else { self.any(world) };
                world.pause(host, length, Some(Clocks::Monotonic));
            }
            Kind::StandStill => {
                let length = self.rng.skewed(Duration::from_millis(20), Duration::from_secs(3));
                // Under a lease the first reads after such a pause may be stale.
                let clocks = (!world.has_lease_reads()).then_some(Clocks::Both);
                world.pause(self.leader(world), length, clocks);
            }
            Kind::Lasting(kind) => self.inject_lasting(world, operator, kind),
            Kind::Cut(cut) => self.partition(world, cut),
            Kind::JumpClock => {
                let by_ms = i64::try_from(self.rng.below(20_001)).unwrap_or(0) - 10_000;
                let host = self.any(world);
                world.note(format_args!("host {}: the wall clock jumps by {by_ms} ms", host.0));
                world.clock(host).jump_wall(by_ms);
            }
            Kind::LeapClock => self.leap(world),
            Kind::DriftClock => self.drift(world),
            Kind::SlowDisk => {
                let host = self.any(world);
                let longest = self.rng.skewed(Duration::from_millis(10), Duration::from_millis(300));
                world.slow_disk(host, Some(longest));
                self.mend_later(world, Mend::Disk(host), Duration::from_secs(5));
            }
            Kind::HangDisk => world.hang_disk(self.any(world)),
            Kind::HangReads => world.hang_reads(self.leader(world), 2 * self.downtime()),
            Kind::ImpairLinks => self.impair_links(world),
            Kind::FullDisk => {
                let host = self.any(world);
                let is_sudden = self.rng.happens(300);
                world.fill_disk(host, is_sudden);
                // A store without any free space stops again and again, and does nothing else in that time.
                let longest = Duration::from_secs(if is_sudden { 4 } else { 20 });
                self.mend_later(world, Mend::Space(host), longest);
            }
            Kind::FailDisk => self.fail_disk(world),
            Kind::Transfer => operator.transfer(world, self.region(world)),
            Kind::Move => operator.move_peer(world, self.region(world)),
            Kind::Split => operator.split(world),
            Kind::Compact => {
                world.call(Site::Operator, self.any(world), CallBody::Compact(self.region(world)));
            }
            Kind::Expire => self.write_expiring(world),
            Kind::Reclaim => world.reclaim(self.leader(world)),
            Kind::ColdCache => world.set_cold(self.leader(world), self.rng.happens(750)),
            Kind::Settings => operator.change_settings(world),
            Kind::Merge => {
                operator.merge(world);
                self.is_hurried = true;
            }
            Kind::Verify => operator.verify(world, self.region(world)),
            Kind::Divide => operator.divide(world),
            Kind::Scatter => operator.scatter(world),
        }
    }

    fn partition(&mut self, world: &mut World, kind: Cut) {
        let hosts: Vec<_> = world.hosts().collect();
        let both = |left: HostId, right: HostId| {
            [(Site::Host(left), Site::Host(right)), (Site::Host(right), Site::Host(left))]
        };
        let without = |one: HostId| hosts.iter().copied().filter(move |other| *other != one);
        let (links, longest): (Vec<_>, _) = match kind {
            Cut::Halves => {
                let mut mixed = hosts.clone();
                self.rng.shuffle(&mut mixed);
                let (left, right) = mixed.split_at(1 + self.rng.place(hosts.len() - 1));
                let links =
                    left.iter().flat_map(|left| right.iter().flat_map(|right| both(*left, *right))).collect();
                (links, Duration::from_secs(4))
            }
            Cut::OneWay => {
                let one = if self.rng.happens(500) { self.leader(world) } else { self.any(world) };
                let is_deaf = self.rng.happens(500);
                let link = |other| {
                    if is_deaf {
                        (Site::Host(other), Site::Host(one))
                    } else {
                        (Site::Host(one), Site::Host(other))
                    }
                };
                (without(one).map(link).collect(), Duration::from_secs(4))
            }
            Cut::Links => {
                let mut links = Vec::new();
                for _ in 0..=self.rng.place(hosts.len()) {
                    let from = self.any(world);
                    let to = self.rng.pick(&without(from).collect::<Vec<_>>());
                    links.extend(both(from, to).into_iter().take(1 + self.rng.place(2)));
                }
                // Long cuts that pile up would leave the clients of a run no time to work.
                let is_alone = !self.mends.values().any(|mend| matches!(mend, Mend::Links(_)));
                let is_long = is_alone && self.rng.happens(500);
                (links, Duration::from_secs(if is_long { 30 } else { 4 }))
            }
            Cut::Client => {
                let (client, host) =
                    (Site::Client(self.rng.place(self.client_count)), Site::Host(self.any(world)));
                let link = if self.rng.happens(500) { (client, host) } else { (host, client) };
                (vec![link], Duration::from_secs(4))
            }
            Cut::IsolateLeader => {
                let leader = self.leader(world);
                (without(leader).flat_map(|other| both(leader, other)).collect(), Duration::from_secs(4))
            }
            Cut::Lag => {
                let leader = self.leader(world);
                let followers: Vec<_> = without(leader).collect();
                let one = self.rng.pick(&followers);
                (without(one).flat_map(|other| both(one, other)).collect(), Duration::from_secs(8))
            }
        };
        self.partition_count += u64::from(kind != Cut::Client);
        world.note(format_args!("cut {links:?}"));
        links.iter().for_each(|(from, to)| world.network().cut(*from, *to));
        self.mend_later(world, Mend::Links(links), longest);
    }

    fn leap(&mut self, world: &mut World) {
        // Two stores that start with different clocks cannot tell which one is right, and serve nothing. So this fault needs a
        // cluster in which all stores hear each other until it ends.
        let is_calm = self.mends.is_empty() && world.hosts().all(|host| world.is_awake(host));
        if !is_calm {
            return;
        }
        let (host, by_ms) = (self.any(world), self.rng.pick(&[-LEAP_MS, LEAP_MS]));
        world.note(format_args!("host {}: the wall clock leaps by {by_ms} ms", host.0));
        world.clock(host).jump_wall(by_ms);
        // A process that starts now has never seen the right time.
        if self.rng.happens(400) {
            world.crash(host, Duration::from_millis(20));
        }
        self.mend_later(world, Mend::Clock(host, -by_ms), Duration::from_secs(5));
    }

    /// Nothing checks the answers. A swap that two replicas decide differently leaves them with different data.
    fn write_expiring(&mut self, world: &mut World) {
        let region_id = self.client_region(world);
        let leader = world.leader_of(region_id);
        let Some((host, Some(region))) = leader.map(|(host, peer)| (host, peer.region)) else { return };
        let keys = (0..100).map(|number| Bytes::from([&clients::key(number)[..], b"+"].concat()));
        for key in keys.filter(|key| region.range.contains_key(key)).take(4) {
            let expected = self.rng.happens(500).then(|| Bytes::from(vec![b'e'; 60]));
            let (replacement, ttl_seconds) = (Some(Bytes::from(vec![b'e'; 60])), self.rng.between(1, 3));
            let command = Command::CompareAndSwap(CompareAndSwap { key, expected, replacement, ttl_seconds });
            let context = RequestContext { region_id, ..RequestContext::default() };
            world.call(Site::Operator, host, CallBody::Write(context, Request::from(command)));
        }
    }

    fn fail_disk(&mut self, world: &mut World) {
        let faults = [
            DiskFault::LogWrite,
            DiskFault::LogSync,
            DiskFault::KvWrite,
            DiskFault::KvFlush,
            DiskFault::StageSync,
        ];
        let fault = self.rng.pick(&faults);
        world.fail_disk(self.any(world), fault);
    }

    fn drift(&mut self, world: &mut World) {
        // A quartz clock deviates by at most 200 parts in a million. Lease and promise tolerate some per cent.
        let most_ppb = self.rng.pick(&[200_000, 1_000_000, 10_000_000, 40_000_000_i64]);
        let drawn = i64::try_from(self.rng.below(most_ppb.unsigned_abs() * 2)).unwrap_or(0);
        let host = self.any(world);
        let drift_ppb = drawn - most_ppb;
        // During a suspension the clock must keep its rate, because the missed time is computed at its end.
        if world.is_awake(host) {
            world.note(format_args!("host {}: the clock drifts by {drift_ppb} ppb", host.0));
            world.clock(host).set_drift(drift_ppb);
        }
    }

    fn mend(&mut self, world: &mut World, operator: &mut Operator, mend: Mend) {
        match mend {
            Mend::Links(links) => {
                world.note(format_args!("mend {links:?}"));
                links.iter().for_each(|(from, to)| world.network().mend(*from, *to));
            }
            Mend::Disk(host) => world.slow_disk(host, None),
            Mend::Capacity(host) => world.limit_disk(host, None),
            Mend::Move => operator.move_peer(world, self.region(world)),
            Mend::Space(host) => world.clear_disk(host),
            Mend::Clock(host, by_ms) => {
                world.note(format_args!("host {}: the wall clock is set by {by_ms} ms", host.0));
                world.clock(host).jump_wall(by_ms);
            }
        }
    }

    fn mend_later(&mut self, world: &mut World, mend: Mend, longest: Duration) {
        self.last_number += 1;
        self.mends.insert(self.last_number, mend);
        let lasts = self.rng.duration(Duration::from_millis(100), longest);
        world.alarm(world.now() + lasts, Alarm::Fault(self.last_number));
    }

    fn any(&mut self, world: &World) -> HostId {
        let hosts: Vec<_> = world.hosts().collect();
        self.rng.pick(&hosts)
    }

    /// Returns a region with keys in most cases, and sometimes the placement group.
    fn region(&mut self, world: &World) -> RegionId {
        if self.rng.happens(800) { self.client_region(world) } else { RegionId::PLACEMENT }
    }

    fn client_region(&mut self, world: &World) -> RegionId {
        let regions = world.client_regions();
        if regions.is_empty() { RegionId::FIRST } else { self.rng.pick(&regions) }
    }

    /// Returns the host of a region's leader, or any host if there is none.
    fn leader(&mut self, world: &World) -> HostId {
        let region = self.client_region(world);
        world.leader_of(region).map_or_else(|| self.any(world), |(host, _)| host)
    }

    /// Returns a downtime, which is usually short, so that the process returns during the elections.
    fn downtime(&mut self) -> Duration {
        self.rng.skewed(Duration::from_millis(5), Duration::from_secs(4))
    }
}
