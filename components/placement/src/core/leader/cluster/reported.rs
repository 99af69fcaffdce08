//! The state that stores report to the placement leader: leaders, sizes, load and liveness.
//!
//! It changes too often to be replicated, so it lives in memory, and each new placement leader collects it again. A missing
//! report then proves nothing: silence counts only from the beginning of this leadership, and the scheduler waits until
//! every store has reported or has had the time to.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use actor::Now;
use types::{
    Epoch, Incarnation, Instant, LeaderReport, PeerId, PeerIdentity, PeerRole, Pin, Region, RegionId,
    RegionRoute, RegionSize, StoreId, StoreLoad, StoreRecord, StoreStatus, Term, WallTime,
};

use super::{Cluster, corruption::CorruptionReports, load::Loads};
use crate::core::{
    api::protocol::RegionGoal,
    api::{
        OperationState, OperationStatus, may_lead,
        operation::{Operation, Seen},
        stand_in,
    },
    limits::{
        LEADER_HIDDEN_AFTER, SOFT_STATE_WAIT, SPACE_BACK_AFTER, SPACE_TAKEN_AFTER, STOP_REPEAT,
        STORE_LIVE_WITHIN, STUCK_LOGGED_AFTER, USE_TIME,
    },
    scheduler::{RegionSummary, StoreSummary},
    state::links::LinkReports,
};

/// The reported state of one leadership.
#[derive(Debug, Default)]
pub(crate) struct ReportedState {
    pub(crate) led_since: Instant,
    pub(crate) stores: BTreeMap<StoreId, ReportedStore>,
    /// Stores that registered in this leadership, with the time: their first report is on its way.
    pub(crate) registered: BTreeMap<StoreId, Instant>,
    /// The address from which each store has reported last. Its row follows once that address is free.
    pub(crate) addresses: BTreeMap<StoreId, String>,
    /// The last leader of each region. It is remembered while the region has none.
    leaders: BTreeMap<RegionId, ReportedLeader>,
    /// The time since which a region has no known leader, if that began in this leadership.
    unled_since: BTreeMap<RegionId, Instant>,
    /// The stores whose heartbeats do not reach the placement leader's store.
    pub(crate) suspected: Vec<StoreId>,
    pub(crate) link_reports: LinkReports,
    pub(crate) placement_group: Option<Region>,
    /// The last time at which a region had been in use for [`USE_TIME`], or was split.
    used_at: BTreeMap<RegionId, Instant>,
    /// The beginning and the end of the last run of lists in which stores named a region as in use.
    use_runs: BTreeMap<RegionId, (Instant, Instant)>,
    /// The time at which the settings began to ask stores for such lists.
    pub(crate) usage_since: Instant,
    /// By operation id.
    steps: BTreeMap<u64, Step>,
    /// The bytes that each store has received for a running operation.
    pub(super) copied: BTreeMap<u64, BTreeMap<StoreId, u64>>,
    /// Changes of peers that ended before their goal. The regions' leaders may still be at work on them.
    stopped: BTreeMap<RegionId, (u64, Instant)>,
    /// The running operations whose comparison has found no difference.
    pub(crate) cleared_moves: BTreeSet<u64>,
    /// The goals of those that add or drop their learners during the comparison.
    pub(crate) early_goals: BTreeMap<u64, RegionGoal>,
    pub(crate) loads: Loads,
    pub(crate) moves: RecentMoves,
    pub(crate) corruption: CorruptionReports,
}

/// The state of a store by its last report.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReportedStore {
    pub(crate) heard_at: Now,
    pub(crate) load: StoreLoad,
    /// The identity of the process: the number of starts, and the time of this one. Processes that run on copies of one data
    /// directory may have the same number, but did not start at the same moment.
    pub(crate) run: (Incarnation, WallTime),
    pub(crate) report_number: u64,
    /// True if all regions that it leads are known: not between the parts of a full report.
    pub(crate) is_complete: bool,
    pub(crate) is_full_wanted: bool,
}

/// The last step of a running operation.
#[derive(Clone, Copy, Debug)]
struct Step {
    /// The operation's percentage, the region's epoch, and the bytes that its learners' stores have received. A change of any is a step.
    progress: (u32, Epoch, u64),
    at: Instant,
    /// True if the log mentions that no further step follows.
    is_logged: bool,
}

/// The report of a region's leader, without the descriptor.
#[derive(Clone, Debug)]
struct ReportedLeader {
    peer: PeerIdentity,
    /// False if the store no longer leads the region, or has to report everything again.
    is_leading: bool,
    term: Term,
    down_peers: Vec<PeerId>,
    pending_peers: Vec<PeerId>,
    size: RegionSize,
}

impl ReportedLeader {
    fn leads(&self, region: &Region) -> bool {
        self.is_leading && region.find_peer(self.peer.id).is_some()
    }

    /// Ends the leadership if it is this store's. Returns whether it was.
    fn resign(&mut self, store_id: StoreId) -> bool {
        self.peer.store_id == store_id && std::mem::take(&mut self.is_leading)
    }
}

impl ReportedState {
    /// Returns whether a store is suspected to be down. Store heartbeats show that long before the missing reports do.
    pub(crate) fn is_suspected(&self, id: StoreId) -> bool {
        self.suspected.contains(&id)
    }

    /// Returns a store's last load; all zero if it has not reported.
    pub(crate) fn load(&self, id: StoreId) -> StoreLoad {
        self.stores.get(&id).map(|store| store.load).unwrap_or_default()
    }

    /// Returns whether all regions that a store leads are known.
    pub(crate) fn has_all_of(&self, id: StoreId) -> bool {
        self.stores.get(&id).is_some_and(|store| store.is_complete)
    }

    /// Returns the store that leads a region, if it is known.
    pub(crate) fn leader_store(&self, region: &Region) -> Option<StoreId> {
        self.leader_of(region).map(|leader| leader.peer.store_id)
    }

    /// Returns whether a store has reported that it leads a region, and no other store has in a later term.
    pub(crate) fn leads(&self, store_id: StoreId, region_id: RegionId) -> bool {
        self.leaders.get(&region_id).is_some_and(|it| it.is_leading && it.peer.store_id == store_id)
    }

    /// Takes the report of a leader. If two stores claim a region, the one with the higher term leads it.
    pub(crate) fn set_leader(&mut self, report: LeaderReport) {
        let LeaderReport { region, leader: peer, term, down_peers, pending_peers, size } = report;
        if self.leaders.get(&region.id).is_none_or(|known| !known.is_leading || known.term <= term) {
            let leader = ReportedLeader { peer, is_leading: true, term, down_peers, pending_peers, size };
            self.leaders.insert(region.id, leader);
            self.unled_since.remove(&region.id);
        }
    }

    /// Notes a region that a store has reported without its leader. It may be new.
    pub(crate) fn note_sibling(&mut self, now: Now, region_id: RegionId) {
        if !self.leaders.contains_key(&region_id) {
            self.unled_since.entry(region_id).or_insert(now.monotonic);
        }
    }

    /// Notes that a store does not lead a region any more.
    pub(crate) fn clear_leader(&mut self, now: Now, region_id: RegionId, store_id: StoreId) {
        if self.leaders.get_mut(&region_id).is_some_and(|leader| leader.resign(store_id)) {
            self.unled_since.insert(region_id, now.monotonic);
        }
    }

    /// Notes that a store leads no region any more, until it reports one again.
    pub(crate) fn clear_leaders_on(&mut self, now: Now, store_id: StoreId) {
        for (region_id, leader) in &mut self.leaders {
            if leader.resign(store_id) {
                self.unled_since.insert(*region_id, now.monotonic);
            }
        }
    }

    /// Forgets a region that no longer exists.
    pub(crate) fn forget_region(&mut self, region_id: RegionId) {
        self.leaders.remove(&region_id);
        self.unled_since.remove(&region_id);
        self.used_at.remove(&region_id);
        self.use_runs.remove(&region_id);
    }

    /// Notes that a store has listed a region as in use. A job that visits it now and then does not put off its merge.
    pub(crate) fn note_use(&mut self, Now { monotonic: now, .. }: Now, region_id: RegionId) {
        let run = self.use_runs.get(&region_id).filter(|(_, end)| now.since(*end) < USE_TIME);
        let began = run.map_or(now, |(began, _)| *began);
        self.use_runs.insert(region_id, (began, now));
        if now.since(began) >= USE_TIME {
            self.used_at.insert(region_id, now);
        }
    }

    pub(crate) fn note_split(&mut self, now: Now, region_id: RegionId) {
        self.used_at.insert(region_id, now.monotonic);
    }

    /// Returns a region as the scheduler sees it. It is cold if this placement leader knows of neither lasting use nor a split for
    /// `merge_after`.
    pub(crate) fn summary_of<'a>(
        &'a self,
        now: Now,
        region: &'a Region,
        merge_after: Duration,
        pins: &'a [Pin],
    ) -> RegionSummary<'a> {
        let last = self.leaders.get(&region.id);
        let leader = last.filter(|leader| leader.leads(region));
        let is_old = |at: Instant| now.monotonic.since(at) >= merge_after;
        let may_be_cold = !merge_after.is_zero() && is_old(self.led_since.max(self.usage_since));
        RegionSummary {
            region,
            pins,
            leader: leader.map(|leader| leader.peer.store_id),
            is_cold: may_be_cold && self.used_at.get(&region.id).is_none_or(|at| is_old(*at)),
            troubled_peers: leader.map_or([&[], &[]], |leader| [&leader.down_peers, &leader.pending_peers]),
            size_bytes: last.map(|leader| leader.size.size_bytes),
            key_count: last.map_or(0, |leader| leader.size.key_count),
        }
    }

    /// Returns the peers that a region's leader has reported as down, and as behind.
    pub(crate) fn troubled_peers(&self, region: &Region) -> [&[PeerId]; 2] {
        self.leader_of(region).map_or([&[], &[]], |leader| [&leader.down_peers, &leader.pending_peers])
    }

    /// Returns the size of a region; `None`: no leader has reported it.
    pub(crate) fn size(&self, region_id: RegionId) -> Option<RegionSize> {
        self.leaders.get(&region_id).map(|leader| leader.size)
    }

    /// Returns the reported state of a region, beside its descriptor.
    pub(crate) fn seen(&self, region: &Region) -> Seen<'_> {
        match self.leader_of(region) {
            Some(leader) => Seen { leader: Some(leader.peer.store_id), pending_peers: &leader.pending_peers },
            None => Seen::default(),
        }
    }

    /// Notes the progress of an operation, and returns the time of its last step.
    pub(crate) fn note_progress(&mut self, now: Now, id: u64, progress: (u32, Epoch, u64)) -> Instant {
        let new = Step { progress, at: now.monotonic, is_logged: false };
        let step = self.steps.entry(id).or_insert(new);
        if step.progress != progress {
            *step = new;
        }
        step.at
    }

    pub(crate) fn forget_progress(&mut self, id: u64) {
        self.steps.remove(&id);
    }

    pub(crate) fn time_without_progress(&self, now: Now, id: u64) -> Duration {
        self.steps.get(&id).map_or(Duration::ZERO, |step| now.monotonic.since(step.at))
    }

    /// Returns, once for each stop, whether an operation has made no progress for a while. The caller logs it.
    pub(crate) fn is_newly_stuck(&mut self, now: Now, id: u64) -> bool {
        let step = self.steps.get_mut(&id).filter(|step| now.monotonic.since(step.at) >= STUCK_LOGGED_AFTER);
        step.is_some_and(|step| !std::mem::replace(&mut step.is_logged, true))
    }

    pub(crate) fn end_operation(&mut self, now: Now, status: &OperationStatus) {
        let Operation { id, region_id, goal, .. } = &status.operation;
        self.steps.remove(id);
        self.cleared_moves.remove(id);
        self.early_goals.remove(id);
        self.copied.remove(id);
        if status.state != OperationState::Done && !goal.peers().is_empty() {
            self.stopped.insert(*region_id, (*id, now.monotonic));
        }
    }

    /// Returns the regions whose change has ended early of late, and forgets the older ones.
    pub(crate) fn stopped(&mut self, now: Now) -> impl Iterator<Item = RegionId> {
        self.stopped.retain(|_, (_, at)| now.monotonic.since(*at) < STOP_REPEAT);
        self.stopped.keys().copied()
    }

    /// Returns the change of a region's peers that has ended early of late.
    pub(crate) fn stopped_change(&self, now: Now, region_id: RegionId) -> Option<u64> {
        let (id, at) = self.stopped.get(&region_id)?;
        (now.monotonic.since(*at) < STOP_REPEAT).then_some(*id)
    }

    /// Asks every store for a full report.
    pub(crate) fn want_full_reports(&mut self) {
        self.stores.values_mut().for_each(|store| store.is_full_wanted = true);
    }

    fn leader_of(&self, region: &Region) -> Option<&ReportedLeader> {
        self.leaders.get(&region.id).filter(|leader| leader.leads(region))
    }
}

impl Cluster {
    /// Returns whether a store has reported lately.
    pub(crate) fn is_live(&self, id: StoreId) -> bool {
        self.reported
            .stores
            .get(&id)
            .is_some_and(|it| self.now.monotonic.since(it.heard_at.monotonic) < STORE_LIVE_WITHIN)
    }

    /// Returns whether a store has reported lately, or may have reported to the leader before this one.
    pub(crate) fn may_be_live(&self, id: StoreId) -> bool {
        !self.is_silent_for(id, STORE_LIVE_WITHIN)
    }

    /// Returns whether a store has been silent for this time, of which the part before this leadership does not count: the
    /// store may have reported to the leader before.
    pub(crate) fn is_silent_for(&self, id: StoreId, time: Duration) -> bool {
        let heard_at =
            self.reported.stores.get(&id).map_or(self.reported.led_since, |store| store.heard_at.monotonic);
        self.now.monotonic.since(heard_at.max(self.reported.led_since)) >= time
    }

    /// Returns whether the reported state is complete: every store has reported, or had time enough to.
    pub(crate) fn has_all_reports(&self) -> bool {
        let is_over = self.now.monotonic.since(self.reported.led_since) >= SOFT_STATE_WAIT;
        is_over || self.registry.members().all(|record| self.reported.has_all_of(record.id))
    }

    /// Returns the route to a region: its row and its leader.
    pub(crate) fn route(&self, region: &Region, pins: Vec<Pin>) -> RegionRoute {
        // A silent store leads nothing any more, whatever its last report says.
        let leader = self.reported.leader_of(region).filter(|leader| self.is_live(leader.peer.store_id));
        RegionRoute {
            region: region.clone(),
            leader: leader.and_then(|leader| region.find_peer(leader.peer.id)),
            stand_in: if leader.is_none() { self.stand_in(region) } else { None },
            down_peers: leader.map(|leader| leader.down_peers.clone()).unwrap_or_default(),
            pending_peers: leader.map(|leader| leader.pending_peers.clone()).unwrap_or_default(),
            size: self.reported.size(region.id).unwrap_or_default(),
            soundness: self.soundness_of(region),
            pins,
        }
    }

    /// Returns a store's row with its present state.
    pub(crate) fn store_status(&self, record: &StoreRecord, obstacle: String) -> StoreStatus {
        let reported = self.reported.stores.get(&record.id);
        let is_new = |at: &Instant| self.now.monotonic.since(*at) < STORE_LIVE_WITHIN;
        StoreStatus {
            record: record.clone(),
            load: reported.map(|store| store.load),
            last_heard: reported.map_or(WallTime(0), |store| store.heard_at.wall),
            is_live: self.may_be_live(record.id)
                || self.reported.registered.get(&record.id).is_some_and(is_new),
            obstacle,
            unreachable: self.reported.link_reports.unreachable_from(record.id).to_vec(),
            hot_spot: self.reported.loads.hot_spots.get(&record.id).cloned().unwrap_or_default(),
        }
    }

    /// Returns a voter that may lead a region without the placement leader's knowledge, once an election would have been
    /// reported. The other voters would not do: a voter that is cut off from the leader has no hint for a client.
    fn find_hidden_leader(&self, region: &Region) -> Option<PeerIdentity> {
        let since = self.reported.unled_since.get(&region.id).copied().unwrap_or(self.reported.led_since);
        if self.now.monotonic.since(since) < LEADER_HIDDEN_AFTER {
            return None;
        }
        let is_reporting =
            |id| self.is_live(id) && !self.reported.is_suspected(id) && self.reported.has_all_of(id);
        stand_in::in_turn(self.now.monotonic, region, |id| !is_reporting(id))
    }

    /// Returns a peer to ask while a region has no known leader. During an election that is the last leader or, if its
    /// store is silent, a voter on a live store.
    fn stand_in(&self, region: &Region) -> Option<PeerIdentity> {
        let last = self.reported.leaders.get(&region.id).and_then(|last| region.find_peer(last.peer.id));
        let is_live = |peer: &PeerIdentity| self.is_live(peer.store_id);
        let live_voter = || region.peers.iter().copied().find(|peer| may_lead(*peer) && is_live(peer));
        self.find_hidden_leader(region).or_else(|| last.filter(is_live)).or_else(live_voter).or(last)
    }
}

/// The time until which each peer counts, its store, and its bytes. The times ascend.
type Peers = VecDeque<(Instant, StoreId, u64)>;

/// The replicas that have just moved.
///
/// A store reports its free space late, and gets the space of a removed replica back only after a compaction. By the
/// reports alone, the scheduler would overfill one store and keep emptying another. So each arrival and departure counts
/// for a fixed time, beside the reports.
#[derive(Debug, Default)]
pub(crate) struct RecentMoves {
    arrived: Peers,
    left: Peers,
}

impl RecentMoves {
    /// Notes a change of a region's peers.
    pub(crate) fn note(&mut self, now: Instant, old: &Region, new: &Region, size_bytes: u64) {
        let arrived =
            new.peers.iter().filter(|peer| peer.role == PeerRole::Voter && !old.peers.contains(peer));
        self.arrived.extend(arrived.map(|peer| (now + SPACE_TAKEN_AFTER, peer.store_id, size_bytes)));
        let left = old.peers.iter().filter(|peer| new.find_peer(peer.id).is_none());
        self.left.extend(left.map(|peer| (now + SPACE_BACK_AFTER, peer.store_id, size_bytes)));
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        for peers in [&mut self.arrived, &mut self.left] {
            while peers.pop_front_if(|(until, ..)| *until <= now).is_some() {}
        }
    }

    pub(crate) fn count(&self, stores: &mut BTreeMap<StoreId, StoreSummary>) {
        for (_, id, size_bytes) in &self.arrived {
            stores.entry(*id).and_modify(|store| store.disk.count_arrival(*size_bytes));
        }
        for (_, id, size_bytes) in &self.left {
            stores.entry(*id).and_modify(|store| store.disk.count_departure(*size_bytes));
        }
    }
}
