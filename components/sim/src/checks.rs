//! The invariants of a run: those that hold at every moment, and those that hold at the end.
//!
//! After every round of an actor the checks look at the peers of its store: the leaders, the leases, and the applied
//! entries. Every `STATUS_EVENTS` events, and around each start of a store, the whole list of [`check::cluster`] gets
//! the state of the whole cluster, with the contents of the disks and a digest of the data. If there are many regions,
//! both happen less often, in proportion to their number, so that a run does not spend most of its time on checks.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    time::Duration,
};

use check::{cluster, history};
use store::{Account, Reason, RegionStatus};
use types::{Index, LogPosition, PeerId, RegionId, StoreId, Term};

use crate::{
    status,
    world::{HostId, World},
};

/// The number of events between two checks of the whole cluster, if it has few regions.
const STATUS_EVENTS: u64 = 50;

/// The number of regions of a store up to which its peers are checked after every round of its actors. Three times
/// as many peers of the cluster are covered by every check of the whole cluster. With more regions, both happen
/// less often.
const REGIONS_EACH: u64 = 16;

/// The factor by which sparse checks are rarer. At their usual rate they take most of the time of a run.
const SPARSE_FACTOR: u64 = 16;

/// The problem that a check has found.
#[derive(Debug, thiserror::Error)]
pub enum Violation {
    /// An invariant of [`check::cluster`] is broken.
    #[error("{0}\n{1}")]
    Invariant(Box<cluster::Violation>, String),
    /// Two peers believe that they lead the same term.
    #[error("region {region_id}: peers {one} and {other} both lead term {term}")]
    TwoLeaders { region_id: RegionId, term: Term, one: PeerId, other: PeerId },
    /// A peer led the first term of a region in two runs of its store. It may lead that term without an election only
    /// in the run that first applied the split.
    #[error("region {region_id}: peer {peer} leads the first term in run {other}, and led it in run {one}")]
    FirstTermAgain {
        region_id: RegionId,
        peer: PeerId,
        /// The earlier run of the store in which the peer led.
        one: u64,
        /// The present run.
        other: u64,
    },
    /// Two leases are valid at the same true time.
    #[error("region {region_id}: peers {one} and {other} both hold a lease")]
    TwoLeases { region_id: RegionId, one: PeerId, other: PeerId },
    /// A lease has outlived the election of a later leader.
    #[error("region {region_id}: peer {peer} holds a lease, and the later term {term} has had a leader")]
    LateLease { region_id: RegionId, peer: PeerId, term: Term },
    /// Two peers have applied different logs.
    #[error("region {region_id}: index {index} was applied as {one:?} and as {other:?}")]
    Diverged { region_id: RegionId, index: Index, one: LogPosition, other: LogPosition },
    #[error("region {region_id}: peer {peer} is in quarantine, and its disk has no damage")]
    Quarantined { region_id: RegionId, peer: PeerId },
    /// A store has used a version that the binary of another store need not know.
    #[error("a version is used too early: {0}")]
    EarlyVersion(String),
    /// A store stopped although no fault was injected that would explain it.
    #[error("host {} stopped by itself: {reason}", host.0)]
    Stopped { host: HostId, reason: String },
    /// A client was not served, although there were no faults.
    #[error("not every client was served within {within:?} without faults\n{statuses}")]
    NotServed {
        /// The time that the client had.
        within: Duration,
        /// The state of the stores.
        statuses: String,
    },
    /// A region has not served during an outage, although it could have.
    #[error(
        "region {region_id} has a healthy, connected majority, and has not served for {within:?}\n{statuses}"
    )]
    Unavailable { region_id: RegionId, within: Duration, statuses: String },
    /// The traffic between the stores has stayed high during an outage.
    #[error("without clients the stores keep sending {what}\n{statuses}")]
    Restless { what: String, statuses: String },
    /// The cluster does not settle, although there are no faults and no requests.
    #[error("the cluster does not settle: {what}\n{statuses}")]
    NotSettled {
        what: String,
        /// The state of the stores.
        statuses: String,
    },
    /// An answer to an operator contradicts the events.
    #[error("an answer to the operator is wrong: {0}")]
    Misinformed(String),
    #[error("timestamp {after} was given after {before} had been received")]
    TimestampWentBack {
        /// A timestamp that the client had received before it asked for the next one.
        before: u64,
        /// The next timestamp, which is not higher.
        after: u64,
    },
    /// A session has read an older state than it had written or read before.
    #[error("session {session} has seen {least} in {key}, and then reads {shown}")]
    WentBack { session: usize, key: String, least: u64, shown: u64 },
    /// A backup has failed for a reason that no fault explains, or none succeeds without faults.
    #[error("a backup fails: {0}")]
    Backup(String),
    #[error("{0}")]
    Feed(String),
    /// Transactions have broken snapshot isolation, or have left something behind.
    #[error("transactions: {0}")]
    Txn(String),
    /// A step of the cluster has put a region at risk.
    #[error("{0}")]
    Misstep(String),
    /// No order of the requests explains the clients' answers.
    #[error(transparent)]
    History(Box<history::Violation>),
}

/// The facts that the checks have collected so far.
#[derive(Default)]
pub struct Checks {
    catalogue: cluster::Checker,
    leaders: BTreeMap<(RegionId, Term), PeerId>,
    /// For each region, the run of the store whose peer has led the first term.
    first_runs: BTreeMap<RegionId, u64>,
    /// The applied position at each index at which a peer was seen.
    applied: BTreeMap<(RegionId, Index), LogPosition>,
    /// For each host and region, the last peer that was seen.
    homes: BTreeMap<(HostId, RegionId), PeerId>,
    /// The peers that were last seen asleep.
    asleep: BTreeSet<(HostId, PeerId)>,
    sleep_count: u64,
    wake_count: u64,
    return_count: u64,
    event_count: u64,
    next_status: u64,
    /// True if both kinds of looks are rarer by [`SPARSE_FACTOR`]. That changes no event of the run.
    pub(crate) is_sparse: bool,
    /// The number of rounds of each host until its peers are checked again.
    pauses: BTreeMap<HostId, u64>,
}

impl Checks {
    /// Returns checks that have seen nothing yet.
    #[must_use]
    pub fn new() -> Checks {
        Checks::default()
    }

    /// Returns the number of terms that had a leader.
    #[must_use]
    pub fn election_count(&self) -> u64 {
        self.leaders.len() as u64
    }

    /// Returns how often a region returned to a host that had had another peer of it.
    #[must_use]
    pub fn return_count(&self) -> u64 {
        self.return_count
    }

    /// Returns the regions with keys that were ever seen, those that a neighbour has absorbed included.
    #[must_use]
    pub fn regions_seen(&self) -> Vec<RegionId> {
        let ids: BTreeSet<_> = self.homes.keys().map(|(_, id)| *id).collect();
        ids.into_iter().filter(|id| *id != RegionId::PLACEMENT).collect()
    }

    /// Returns how often a peer fell asleep.
    #[must_use]
    pub fn sleep_count(&self) -> u64 {
        self.sleep_count
    }

    /// Returns how often a peer woke.
    #[must_use]
    pub fn wake_count(&self) -> u64 {
        self.wake_count
    }

    /// Checks after the start of a process that no durable state has gone back.
    pub fn on_start(&mut self, world: &World, host: HostId) -> Result<(), Violation> {
        self.look(world)?;
        self.look_at(world, host)
    }

    /// Checks the peers of a host after a round of one of its actors.
    pub fn after_round(&mut self, world: &World, host: HostId) -> Result<(), Violation> {
        let pause = self.pauses.entry(host).or_default();
        if *pause > 0 {
            *pause -= 1;
        } else {
            self.look_at(world, host)?;
        }
        self.after_event(world)
    }

    /// Checks the whole cluster from time to time. Called after every event.
    pub fn after_event(&mut self, world: &World) -> Result<(), Violation> {
        if let Some(what) = world.find_early_version() {
            return Err(Violation::EarlyVersion(what));
        }
        if let Some(what) = &world.misstep {
            return Err(Violation::Misstep(what.clone()));
        }
        self.event_count += 1;
        if self.event_count >= self.next_status { self.look(world) } else { Ok(()) }
    }

    fn thinning(&self) -> u64 {
        if self.is_sparse { SPARSE_FACTOR } else { 1 }
    }

    fn look_at(&mut self, world: &World, host: HostId) -> Result<(), Violation> {
        let Some(store) = world.store(host) else { return Ok(()) };
        let peers = store.regions();
        self.pauses.insert(host, (1 + peers.len() as u64 / REGIONS_EACH) * self.thinning() - 1);
        for peer in peers {
            if peer.is_quarantined && !world.has_had_corruption(host) && !world.has_had_wrong_value {
                return Err(Violation::Quarantined { region_id: peer.id, peer: peer.peer.id });
            }
            self.check_position(&peer)?;
            self.check_leader(&peer, world.generation(host))?;
            if status::is_leader(&peer) || peer.lease_until.is_some() {
                check_lease(world, host, &peer)?;
                self.check_last_lease(world, peer.id)?;
            }
            self.note_sleep(host, &peer);
            let known = self.homes.insert((host, peer.id), peer.peer.id);
            self.return_count += u64::from(known.is_some_and(|known| known != peer.peer.id));
        }
        Ok(())
    }

    /// Checks every invariant on the whole cluster, unless a round is half done.
    pub fn look(&mut self, world: &World) -> Result<(), Violation> {
        if world.has_stalled_round() {
            return Ok(());
        }
        let now = status::instant(world.now());
        let status = status::of_cluster(world);
        let peer_count = status.stores.iter().map(|store| store.peers.len() as u64).sum::<u64>();
        self.next_status =
            self.event_count + STATUS_EVENTS * self.thinning() * (1 + peer_count / (3 * REGIONS_EACH));
        self.catalogue
            .observe(now, &status)
            .map_err(|violation| Violation::Invariant(Box::new(violation), show(world)))
    }

    /// Checks that peers with equal applied indexes have equal chains, and so equal logs.
    fn check_position(&mut self, peer: &RegionStatus) -> Result<(), Violation> {
        let (region_id, index) = (peer.id, peer.applied.index);
        let known = *self.applied.entry((region_id, index)).or_insert(peer.applied);
        if known != peer.applied {
            return Err(Violation::Diverged { region_id, index, one: known, other: peer.applied });
        }
        Ok(())
    }

    /// Checks that only the last leader that a region has had holds a lease.
    fn check_last_lease(&self, world: &World, region_id: RegionId) -> Result<(), Violation> {
        let last = self.leaders.range((region_id, Term(0))..=(region_id, Term(u64::MAX))).next_back();
        let term = last.map_or(Term(0), |((_, term), _)| *term);
        for host in world.hosts() {
            if let Some(peer) = world.store(host).and_then(|store| store.region(region_id))
                && peer.term < term
                && status::lease_until(world, host, &peer) > Some(world.now())
            {
                return Err(Violation::LateLease { region_id, peer: peer.peer.id, term });
            }
        }
        Ok(())
    }

    fn note_sleep(&mut self, host: HostId, peer: &RegionStatus) {
        let key = (host, peer.peer.id);
        if peer.is_asleep {
            self.sleep_count += u64::from(self.asleep.insert(key));
        } else {
            self.wake_count += u64::from(self.asleep.remove(&key));
        }
    }

    fn check_leader(&mut self, peer: &RegionStatus, run: u64) -> Result<(), Violation> {
        let me = peer.peer.id;
        if !status::is_leader(peer) {
            return Ok(());
        }
        let (region_id, term) = (peer.id, peer.term);
        let known = *self.leaders.entry((region_id, term)).or_insert(me);
        if known != me {
            return Err(Violation::TwoLeaders { region_id, term, one: known, other: me });
        }
        if term == Term::FIRST {
            let one = *self.first_runs.entry(region_id).or_insert(run);
            if one != run {
                return Err(Violation::FirstTermAgain { region_id, peer: me, one, other: run });
            }
        }
        Ok(())
    }

    /// Checks the invariants of the end of a run, without faults and requests.
    pub fn at_end(&mut self, world: &World) -> Result<(), Violation> {
        world.hosts().try_for_each(|host| self.look_at(world, host))?;
        self.look(world)?;
        match unsettled(world) {
            Some(what) => Err(Violation::NotSettled { what, statuses: show(world) }),
            None => Ok(()),
        }
    }
}

/// Returns the reason why a cluster has not settled, or `None` if it has.
#[must_use]
pub fn unsettled(world: &World) -> Option<String> {
    if world.has_stalled_round() {
        return Some("a round stalls".to_owned());
    }
    let status = status::of_cluster(world);
    if let Err(violation) = cluster::check_settled(status::instant(world.now()), &status) {
        return Some(violation.to_string());
    }
    // A settled store has nothing reserved in its ledger.
    for store in &status.stores {
        let reserved_bytes = store.budget.map_or(0, |budget| budget.reserved_bytes);
        if reserved_bytes > 0 {
            return Some(format!(
                "store {} has {reserved_bytes} bytes reserved: {}",
                store.id,
                accounts(world, store.id)
            ));
        }
    }
    let mut digests_of: BTreeMap<RegionId, Vec<_>> = BTreeMap::new();
    for peer in status.stores.iter().flat_map(|store| &store.peers) {
        digests_of.entry(peer.region_id).or_default().push(peer.digest);
    }
    for (region_id, digests) in digests_of {
        if digests.len() < 3 {
            return Some(format!("region {region_id} has {} peers", digests.len()));
        }
        if digests.iter().any(|digest| *digest != digests[0]) {
            return Some(format!("the data of region {region_id} differs: {digests:?}"));
        }
    }
    None
}

/// Returns the reservations of a store by account.
fn accounts(world: &World, id: StoreId) -> String {
    let store = world.hosts().filter_map(|host| world.store(host)).find(|store| store.ident().store_id == id);
    let Some(ledger) = store.map(|store| store.ledger()) else { return String::new() };
    let named = Account::ALL.map(|account| format!("{} {}", account.name(), ledger.account_bytes(account)));
    named.join(", ")
}

/// Returns one line for each store, and one for each peer.
#[must_use]
pub fn show(world: &World) -> String {
    let mut text = String::new();
    for host in world.hosts() {
        let Some(store) = world.store(host) else {
            writeln!(text, "host {}: down", host.0).expect("writing to a string does not fail");
            continue;
        };
        let (store_id, unfitness) = (store.ident().store_id, store.condition().unfitness);
        let reasons: Vec<_> = Reason::ALL.into_iter().filter(|reason| unfitness.has(*reason)).collect();
        let apart: Vec<_> =
            world.hosts().filter(|other| !world.are_connected(host, *other)).map(|other| other.0).collect();
        writeln!(
            text,
            "host {}: store {store_id}, unfit for {reasons:?}, faulty links with hosts {apart:?}",
            host.0
        )
        .expect("writing to a string does not fail");
        for peer in store.regions() {
            writeln!(
                text,
                "host {}: region {} peer {} term {} leader {:?} last {} committed {} applied {} awake {}{}",
                host.0,
                peer.id,
                peer.peer.id,
                peer.term,
                peer.leader.map(|leader| leader.id.0),
                peer.last.index,
                peer.commit_index,
                peer.applied.index,
                world.is_awake(host),
                if peer.is_quarantined { " in quarantine" } else { "" }
            )
            .expect("writing to a string does not fail");
        }
    }
    text
}

/// Checks that no other peer holds a lease together with this one.
fn check_lease(world: &World, host: HostId, peer: &RegionStatus) -> Result<(), Violation> {
    let is_valid = |host, peer: &RegionStatus| {
        status::lease_until(world, host, peer).is_some_and(|until| world.now() < until)
    };
    if !is_valid(host, peer) {
        return Ok(());
    }
    for other in world.hosts().filter(|other| *other != host) {
        let Some(theirs) = world.store(other).and_then(|store| store.region(peer.id)) else { continue };
        if is_valid(other, &theirs) {
            return Err(Violation::TwoLeases {
                region_id: peer.id,
                one: peer.peer.id,
                other: theirs.peer.id,
            });
        }
    }
    Ok(())
}
