//! The agent: the half of placement that runs on every store.
//!
//! | file | subject |
//! | --- | --- |
//! | `pending` | questions of this store to others: sent, redirected, repeated, answered once |
//! | `splits`, `split_state` | splits: which store leads the region, and what its agent does then |
//! | `reports` | this store's knowledge, for the placement leader |
//! | `traffic` | the requests to this store's regions, for those reports |
//! | `orders` | splits by load, digests and quarantines that the placement leader wants |
//! | `finder` | the placement leader: its store, its silence |
//! | `routes` | answers of the placement leader, corrected by this store's own regions, and remembered |
//!
//! Every event comes with the time. The agent returns its actions as [`Effect`]s at the end of a round. It asks the
//! placement leader and the agent on its own store like those of other stores: the shell delivers these messages without
//! the network.

mod finder;
mod pending;
mod reports;
mod routes;
mod split_state;
mod splits;
mod timing;
mod traffic;

use std::{collections::BTreeMap, sync::Arc};

use actor::Now;
use types::{
    ClusterSettings, ClusterVersion, CorruptPeer, Digest, DigestCommand, Instant, LeaderReport, PeerId,
    PeerIdentity, Region, RegionId, Split, StoreId, StoreLoad, StoreRecord, Term, WallTime,
};

use self::{
    finder::{AskedAs, Finder},
    pending::PendingCall,
    reports::Reports,
    routes::Routes,
    split_state::Splits,
    timing::Refusals,
    traffic::Gauge,
};
pub(crate) use self::{split_state::SplitKeysAnswer, traffic::Requests};
use super::{
    api::{
        ClusterStatus, Error, SplitRequest, may_lead,
        protocol::{
            Arrival, Caller, Message, Order, OrphanPeer, RegionGoal, ReportAnswer, Request, Response,
            StoreReport,
        },
        request::RelayedChange,
    },
    codec::hash_book,
    limits::{CACHE_ROUTES_MAX, ORPHAN_INTERVAL, REPORT_REGIONS_MAX},
    state::{directory::first_page, identity::Identity, ids::IdBlock},
};

/// This store's own regions, with their applied descriptors.
pub(crate) trait Locals: Send {
    /// Returns the region that holds a key, but never the placement group.
    fn find(&self, key: &[u8]) -> Option<LocalRegion>;

    /// Returns a region by its id, also the placement group.
    fn find_by_id(&self, id: RegionId) -> Option<LocalRegion>;

    /// Returns the peers that know no leader.
    fn orphan_peers(&self) -> Vec<OrphanPeer>;

    /// Returns whether a peer has heard of its removal since the last call, but from too few stores to believe it.
    fn take_unconfirmed_removal(&self) -> bool;

    /// Returns the requests to each region since the last call.
    fn take_requests(&self) -> BTreeMap<RegionId, Requests> {
        BTreeMap::new()
    }

    fn corrupt_peers(&self) -> Vec<CorruptPeer> {
        Vec::new()
    }

    fn arrivals(&self) -> Vec<Arrival> {
        Vec::new()
    }

    /// Returns the number of further regions that this store has memory for.
    fn region_room(&self) -> usize;
}

/// A region with a peer on this store.
#[derive(Clone, Debug)]
pub(crate) struct LocalRegion {
    pub region: Arc<Region>,
    /// The leader, if this peer knows it.
    pub leader: Option<PeerIdentity>,
}

/// An action that the shell carries out for the agent.
#[derive(Debug)]
pub(crate) enum Effect {
    /// Send a request to a store, which may be this one. The response carries the same id.
    Send { to: StoreId, request_id: u64, message: Message },
    /// Answer the agent of a store, which may be this one.
    Respond(Caller, Response),
    /// Let the region's leader, which is here, split it. [`Agent::on_split_ended`] takes the result.
    Split { region_id: RegionId, split: Split },
    /// Let the store look for keys that divide a region into equal parts. [`Agent::on_keys_found`] takes them.
    FindKeys { change_id: u64, region_id: RegionId, part_count: u32 },
    /// Let the region's leader, which is here, carry out a goal.
    Goal(RegionGoal),
    /// End this store's peer of a region. The descriptor shows that the peer was removed.
    Destroy(Region),
    /// Tell this store's peer of a region that the region has ended in a merge.
    ConfirmAbsorbed(RegionId),
    /// Let the region's leader, which is here, have all peers hash their rows.
    Digest(RegionId, DigestCommand),
    /// Put this store's peer of a region into quarantine.
    Quarantine(RegionId, PeerId),
    /// Tell this store's peer of a region that the replicas differ.
    Dispute(RegionId),
    /// Tell the process the new address book.
    Stores(Vec<StoreRecord>),
    /// Pass the new settings of the cluster on to the store.
    Settings(ClusterSettings),
    /// Raise the format of the store's directory, durably. [`Agent::on_format`] takes a success.
    RaiseFormat(ClusterVersion),
    /// Record which store has asked for a split.
    Record(Box<RelayedChange>),
}

/// The agent of one store.
pub(crate) struct Agent {
    /// The time of the present event.
    now: Instant,
    locals: Box<dyn Locals>,
    record: StoreRecord,
    settings: ClusterSettings,
    /// The address book.
    stores: BTreeMap<StoreId, StoreRecord>,
    book_hash: u64,
    /// The stores that this one suspects to be down.
    suspected: Vec<StoreId>,
    unreachable: Vec<StoreId>,
    finder: Finder,
    heard_at: WallTime,
    /// By request id.
    pending_calls: BTreeMap<u64, PendingCall>,
    /// One for all calls to the placement leader, because a caller that has failed makes a new call at once.
    call_backoff: Refusals,
    reports: Reports,
    routes: Routes,
    splits: Splits,
    ids: IdBlock,
    /// True if a call for more ids is pending.
    is_leasing: bool,
    /// The last digest that each region's leader here has proposed, with its term.
    last_digests: BTreeMap<RegionId, (Term, WallTime)>,
    gauge: Gauge,
    /// The time at which the agent next lists peers that know no leader.
    orphan_at: Instant,
    /// The region at which that list begins: the first one that did not fit into the last list.
    next_orphan: RegionId,
    /// The load in the last heartbeat.
    load: StoreLoad,
    next_request_id: u64,
    effects: Vec<Effect>,
}

impl Agent {
    /// Returns an agent that knows only the stores in its address book.
    pub(crate) fn new(identity: Identity, known_stores: Vec<StoreRecord>, locals: Box<dyn Locals>) -> Agent {
        let settings = identity.assumed_settings();
        let Identity { record, seed, .. } = identity;
        let mut stores: BTreeMap<_, _> = known_stores.into_iter().map(|record| (record.id, record)).collect();
        stores.insert(record.id, record.clone());
        Agent {
            now: Instant::ZERO,
            locals,
            suspected: Vec::new(),
            unreachable: Vec::new(),
            finder: Finder::new(record.id),
            heard_at: WallTime(0),
            settings,
            record,
            book_hash: hash_book(stores.values()),
            stores,
            pending_calls: BTreeMap::new(),
            call_backoff: Refusals::default(),
            reports: Reports::default(),
            routes: Routes::default(),
            splits: Splits::default(),
            ids: IdBlock::default(),
            is_leasing: false,
            last_digests: BTreeMap::new(),
            gauge: Gauge::default(),
            orphan_at: Instant::ZERO + ORPHAN_INTERVAL,
            next_orphan: RegionId(0),
            load: StoreLoad::default(),
            // Processes of one store begin with different ids, so that no process takes an answer to the one before it.
            next_request_id: (seed >> 1) | 1,
            effects: Vec::new(),
        }
    }

    /// Takes the changes to the regions that this store leads.
    pub(crate) fn on_leads(&mut self, leads: Vec<LeaderReport>, leads_no_longer: Vec<RegionId>) {
        leads.into_iter().for_each(|report| self.reports.add(report, &*self.locals));
        leads_no_longer.into_iter().for_each(|id| self.reports.remove(id));
    }

    /// Takes the stores that this one suspects to be down.
    pub(crate) fn on_suspected(&mut self, suspected: Vec<StoreId>) {
        self.suspected = suspected;
    }

    /// Takes the stores with which this one has no working link, for its reports.
    pub(crate) fn on_unreachable(&mut self, unreachable: Vec<StoreId>) {
        self.unreachable = unreachable;
    }

    /// Takes the placement group's leader, as this store's own peer of the group knows it. `led_here` is the term in which this
    /// store leads the group.
    pub(crate) fn on_leader(&mut self, now: Now, leader: Option<StoreId>, led_here: Option<Term>) {
        self.now = now.monotonic;
        if self.finder.on_local(self.now, leader, led_here) && leader.is_some() {
            self.retry_placement_leader_pending_calls();
            self.reports.retry(self.now);
        }
    }

    /// Takes a response, or with `request_id` 0 a message that the placement leader sends unasked.
    pub(crate) fn on_response(&mut self, now: Now, from: StoreId, request_id: u64, response: Response) {
        self.now = now.monotonic;
        let role = match request_id {
            0 => self.can_placement_leader(from).then_some(AskedAs::PlacementLeader),
            _ => self.finder.asked_as(request_id, from),
        };
        if role.is_none() {
            tracing::debug!(store = %from, request_id, "a store that was not asked answers for placement");
            return;
        }
        self.finder.on_heard(from);
        match response {
            Response::Split(regions) => return self.on_split_answer(from, request_id, Ok(regions)),
            Response::Failed(error) if self.find_split(request_id).is_some() => {
                return self.on_split_answer(from, request_id, Err(error));
            }
            Response::Failed(_) | Response::Report(_) | Response::Answer(_)
                if role == Some(AskedAs::RegionLeader) =>
            {
                return;
            }
            Response::Failed(Error::NotLeader { hint }) => {
                return self.on_not_placement_leader(from, request_id, hint);
            }
            // This placement leader does not know yet that another one has followed it.
            Response::Report(answer)
                if !self.finder.admit_placement_leader(self.now, answer.placement_term) =>
            {
                return self.on_not_placement_leader(from, request_id, None);
            }
            Response::Report(mut answer) => {
                self.heard_at = now.wall;
                self.call_backoff.on_answer();
                answer.orders.drain(..).for_each(|order| self.obey(now, order));
                self.on_report_answer(request_id, *answer);
            }
            Response::Failed(error) if self.reports.is_awaiting(request_id) => {
                self.on_report_refused(request_id, &error);
            }
            Response::Failed(error) => self.on_placement_leader_answer(request_id, Err(error)),
            Response::Answer(answer) => {
                self.call_backoff.on_answer();
                self.on_placement_leader_answer(request_id, Ok(answer));
            }
        }
        if request_id != 0 {
            self.finder.on_reached();
        }
        let has_unanswered =
            self.placement_leader_pending_calls().any(|pending_call| pending_call.timing.is_sent());
        self.finder.on_answer(self.now, from, has_unanswered);
    }

    /// Ends a round: fails the calls that are late, and sends those that are due. Returns the actions for the shell.
    pub(crate) fn end_round(&mut self, now: Now, load: impl FnOnce() -> StoreLoad) -> Vec<Effect> {
        self.now = now.monotonic;
        self.end_late_pending_calls();
        if self.placement_leader_pending_calls().any(|pending_call| pending_call.timing.is_late(self.now))
            || self.reports.is_late(self.now)
        {
            self.finder.on_timeout();
        }
        self.answer_from_memory();
        // Splits first: they may need ids or a look-up from the placement leader.
        self.drive_splits();
        self.send_placement_leader_pending_calls();
        self.send_report(load);
        std::mem::take(&mut self.effects)
    }

    /// Returns the time at which the agent needs a round even without an event.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let pending_calls_at = self.pending_calls.values().map(|pending_call| pending_call.timing.wake_at());
        let silent_at = self
            .finder
            .silent_at()
            .filter(|_| self.placement_leader_pending_calls().any(|pending_call| !pending_call.is_recalled));
        pending_calls_at.chain(silent_at).chain([self.reports.deadline()]).chain(self.splits.deadline()).min()
    }

    fn cluster(&self) -> ClusterStatus {
        ClusterStatus {
            settings: self.settings.clone(),
            this_store: self.record.id,
            heard_at: self.heard_at,
            placement_leader: self.finder.leader(),
            stores: self.stores.values().cloned().collect(),
        }
    }

    fn new_request_id(&mut self) -> u64 {
        self.next_request_id += 1;
        self.next_request_id
    }

    /// Returns the store to which the next requests for the placement leader go.
    fn find_placement_leader(&mut self) -> StoreId {
        let group = self.locals.find_by_id(RegionId::PLACEMENT).map(|local| local.region);
        self.finder.target(self.now, group.as_deref(), &self.stores)
    }

    fn send(&mut self, to: StoreId, request_id: u64, message: Message) {
        let role = if matches!(message, Message::ToLeader(_)) {
            AskedAs::PlacementLeader
        } else {
            AskedAs::RegionLeader
        };
        self.finder.on_sent(request_id, to, role);
        self.effects.push(Effect::Send { to, request_id, message });
    }

    /// Returns whether a store can be the placement leader: it is the leader that this store's peer of the group follows.
    /// If the peer knows none, any voter can; without a peer, any store of the address book. If this knowledge is old, the agent
    /// believes the placement leader once it has asked it.
    fn can_placement_leader(&self, store_id: StoreId) -> bool {
        match self.locals.find_by_id(RegionId::PLACEMENT) {
            Some(LocalRegion { leader: Some(leader), .. }) => leader.store_id == store_id,
            Some(group) => group.region.find_peer_on(store_id).is_some_and(may_lead),
            None => self.stores.contains_key(&store_id),
        }
    }

    /// Takes the response of a store that is not the placement leader, and may know it.
    fn on_not_placement_leader(&mut self, from: StoreId, request_id: u64, hint: Option<StoreId>) {
        self.finder.on_not_leader(from, hint);
        let has_other = self.finder.leader() != Some(from);
        if let Some(pending_call) = self.pending_calls.get_mut(&request_id) {
            pending_call.timing.redirect(self.now, has_other, self.call_backoff.on_refused(self.now), None);
        }
        self.reports.on_failed(self.now, request_id);
    }

    fn send_report(&mut self, load: impl FnOnce() -> StoreLoad) {
        if self.now < self.reports.deadline() {
            return;
        }
        if self.reports.is_heartbeat_due(self.now) {
            self.load = StoreLoad { leader_count: self.reports.lead_count() as u64, ..load() };
            if self.locals.take_unconfirmed_removal() {
                self.orphan_at = self.now;
            }
        }
        let mut report =
            StoreReport { record: self.record.clone(), load: self.load, ..StoreReport::default() };
        if self.orphan_at <= self.now {
            self.orphan_at = self.now + ORPHAN_INTERVAL;
            report.orphan_peers = self.next_orphans();
        }
        if self.gauge.is_due(self.now) {
            let tenure_of = |id| self.reports.tenure_of(id);
            let (traffic, used) = self.gauge.measure(self.now, self.locals.take_requests(), tenure_of);
            report.traffic = Some(traffic);
            if !self.settings.merge_after.is_zero() {
                report.used_regions = used;
            }
        }
        report.unreachable.clone_from(&self.unreachable);
        report.arrivals = self.locals.arrivals();
        report.book_hash = self.book_hash;
        report.corrupt_peers = self.locals.corrupt_peers();
        report.corrupt_peers.truncate(REPORT_REGIONS_MAX);
        let (to, request_id) = (self.find_placement_leader(), self.new_request_id());
        self.reports.complete(self.now, request_id, &mut report);
        self.send(to, request_id, Message::ToLeader(Request::Report(Box::new(report))));
    }

    /// Returns as many orphan peers as a report holds. The list rotates, because peers whose region has lost its majority stay
    /// orphans, and must not hide removed peers.
    fn next_orphans(&mut self) -> Vec<OrphanPeer> {
        let mut orphans = self.locals.orphan_peers();
        orphans.sort_by_key(|orphan| (orphan.region_id < self.next_orphan, orphan.region_id));
        let count = first_page(orphans.iter(), REPORT_REGIONS_MAX, |it| it.start_key.len()).count();
        self.next_orphan = orphans.get(count).map_or(RegionId(0), |orphan| orphan.region_id);
        orphans.truncate(count);
        orphans
    }

    fn on_report_answer(&mut self, request_id: u64, answer: ReportAnswer) {
        self.reports.on_answer(self.now, request_id);
        if self.reports.is_awaiting(request_id) {
            self.reports.on_acknowledged(self.now, &answer);
        } else if answer.is_full_wanted {
            self.reports.want_full(self.now);
        }
        answer.wanted.iter().for_each(|range| self.reports.add_siblings(range, &*self.locals));
        self.effects.extend(answer.goals.into_iter().map(Effect::Goal));
        self.effects.extend(answer.destroys.into_iter().map(Effect::Destroy));
        self.effects.extend(answer.absorbed.into_iter().map(Effect::ConfirmAbsorbed));
        // An unasked message must not undo a revocation. An answer may lower the revision: a recovery can lose changes,
        // and a revision that was never true must not shut out the placement leader for ever.
        let is_news = |settings: &ClusterSettings| {
            *settings != self.settings && (request_id != 0 || settings.revision >= self.settings.revision)
        };
        if let Some(settings) = answer.settings.filter(is_news) {
            self.effects.push(Effect::Settings(settings.clone()));
            self.settings = settings;
        }
        self.take_stores(answer.stores);
        // With each answer, so that a write that has failed is repeated.
        let target = self.settings.target_version;
        if target > self.record.data_format && self.record.supports(target) {
            self.effects.push(Effect::RaiseFormat(target));
        }
    }

    /// Follows an order of the placement leader that is no operation.
    fn obey(&mut self, now: Now, order: Order) {
        match order {
            Order::Split(region_id, epoch, key) => {
                self.on_split_wanted(
                    now,
                    SplitRequest { epoch: Some(epoch), ..SplitRequest::new(region_id, vec![key]) },
                );
            }
            Order::Digest(region_id, command) => {
                let Some((term, _)) = self.reports.tenure_of(region_id) else { return };
                if self.last_digests.len() >= CACHE_ROUTES_MAX {
                    self.last_digests.clear();
                }
                // A command that this leadership has proposed is in the log.
                if self.last_digests.insert(region_id, (term, command.began)) != Some((term, command.began)) {
                    self.effects.push(Effect::Digest(region_id, command));
                }
            }
            Order::Dispute(region_id) => self.effects.push(Effect::Dispute(region_id)),
            Order::Quarantine(region_id, peer_id) => {
                self.effects.push(Effect::Quarantine(region_id, peer_id))
            }
        }
    }

    /// Takes the digest of a peer on this store.
    pub(crate) fn on_digest(&mut self, digest: Digest) {
        self.reports.add_digest(digest);
    }

    /// Takes the new format of this store's directory, and reports it at once.
    pub(crate) fn on_format(&mut self, format: ClusterVersion) {
        self.record.data_format = format;
        self.reports.retry(self.now);
    }

    /// Retries the report, even if the refusal says that this store was removed: one faulty store could say so.
    fn on_report_refused(&mut self, request_id: u64, error: &Error) {
        self.reports.on_failed(self.now, request_id);
        if !matches!(error, Error::Busy { .. } | Error::Unavailable { .. }) {
            tracing::warn!(%error, "placement refuses this store's report");
        }
    }

    /// Takes the address book. A message without one has an empty list; a complete one contains this store.
    fn take_stores(&mut self, stores: Vec<StoreRecord>) {
        let stores: BTreeMap<_, _> = stores.into_iter().map(|record| (record.id, record)).collect();
        if stores.contains_key(&self.record.id) && stores != self.stores {
            (self.book_hash, self.stores) = (hash_book(stores.values()), stores);
            self.effects.push(Effect::Stores(self.stores.values().cloned().collect()));
        }
    }
}

#[cfg(test)]
mod tests;
