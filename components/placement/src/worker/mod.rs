//! The actor of a store's placement, and the client through which the process reaches it.
//!
//! The worker passes mail to the pure agent and placement leader, and carries out their effects: on the store here and in
//! `leader`, as messages to other stores, and as events for the process.

mod leader;

use std::{collections::BTreeMap, sync::Arc};

use actor::{Mailbox, Now, Worker};
use store::{
    AdminAction, AdminRequest, Lane, LeadChanges, LeaderPreference, LoadMeter, OversizedRegion,
    PlacementClient, PlacementMessage, SplitKeys, Store, StoreMessage, Transport,
};
use types::{
    Balance, ClusterSettings, ClusterVersion, CorruptPeer, Digest, Instant, KeyMode, Region, RegionId,
    StoreId, StoreLoad, StoreRecord, Term,
    txn::{KeyWait, WaitVerdict},
};

pub use self::leader::LeaderMail;
use crate::core::{
    agent::{Agent, Effect, LocalRegion, Locals, Requests, SplitKeysAnswer},
    api::{
        Error, Responder, SplitRequest, Timestamp,
        protocol::{Arrival, Caller, Message, OrphanPeer, RegionGoal, Request, Response},
        request::{
            AllocateTimestamps, Answer, Call, LeaderAnswer, LeaderCall, PlacementRequest, RelayedChange,
            ReportWait,
        },
    },
    codec,
    leader::PlacementLeader,
    limits::{REGION_BYTES, REQUEST_BYTES},
    state::identity::Identity,
};

/// The most turns that agent and placement leader of one store take in a round. The next round does the rest.
const TURNS_MAX: usize = 8;

/// Mail of a [`PlacementWorker`].
#[derive(Debug)]
pub enum PlacementMail {
    /// A call of the process.
    Call(Call, Responder<Answer>),
    /// Changes to the regions that this store leads.
    Leads(LeadChanges),
    /// A change of the placement group's leader.
    PlacementLeader {
        /// The store, if known.
        leader: Option<StoreId>,
        /// If this store leads: the term, with every entry of earlier terms applied.
        led_here: Option<Term>,
    },
    /// A message from the placement of another store.
    Message(StoreId, PlacementMessage),
    /// This store's answer to the placement leader.
    Leader(LeaderMail),
    /// The result of a split, by change id.
    SplitEnded(u64, store::Result<()>),
    /// The keys at which this store can divide a region, for the split with this change id.
    KeysFound(u64, store::Result<SplitKeys>),
    /// A region that this store leads and finds too large.
    SplitWanted(OversizedRegion),
    /// The digest of a peer on this store.
    Digest(Digest),
}

/// The events that placement reports to the process. No method but `raise_format` may block.
pub trait PlacementEvents: Send + Sync {
    /// Called when the address book has changed. It has every store that is not removed, this one included, in order of id.
    /// The process passes it to the transport and to [`Store::set_stores`], and persists it.
    fn on_stores(&self, stores: Vec<StoreRecord>);

    /// Called when the settings of the cluster have changed.
    fn on_settings(&self, settings: ClusterSettings);

    /// Returns the newest settings that the process has: from placement, from its disk, or from a recovery.
    fn known_settings(&self) -> ClusterSettings;

    /// Called when another store has asked this one for a change of the cluster.
    fn on_relayed(&self, change: RelayedChange);

    /// Raises the format of the store's directory, so that no older binary opens it. Returns true once that is durable.
    fn raise_format(&self, format: ClusterVersion) -> bool;

    /// Called with the reason why this store, which leads placement, cannot read its rows, and with `None` when that ends.
    fn on_unreadable_rows(&self, reason: Option<String>);

    /// Returns the space on this store's device, for its heartbeat.
    fn disk_space(&self) -> DiskSpace;
}

/// Space on a device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskSpace {
    pub capacity_bytes: u64,
    pub available_bytes: u64,
}

/// The parts of a [`PlacementWorker`].
pub struct PlacementSetup {
    pub store: Store,
    /// The way to the other stores.
    pub transport: Arc<dyn Transport>,
    /// The worker's own mailbox. The store's answers arrive there.
    pub mailbox: Arc<Mailbox<PlacementMail>>,
    /// This store, with its id and incarnation.
    pub self_record: StoreRecord,
    /// The address book as persisted. It may be empty, and may contain this store.
    pub known_stores: Vec<StoreRecord>,
    /// The key mode from `init`. The first leader writes it to the settings row.
    pub key_mode: KeyMode,
    pub events: Arc<dyn PlacementEvents>,
    /// Seeds request ids and the scheduler.
    pub seed: u64,
}

/// The actor: an agent, and a placement leader that acts only while the placement group is led here.
pub struct PlacementWorker {
    store: Store,
    mailbox: Arc<Mailbox<PlacementMail>>,
    record: StoreRecord,
    transport: Arc<dyn Transport>,
    events: Arc<dyn PlacementEvents>,
    agent: Agent,
    placement_leader: PlacementLeader,
    /// Messages of this round, by receiver.
    outbox: BTreeMap<StoreId, Vec<StoreMessage>>,
    /// True if the agent has received a message from its own store since its last turn.
    is_unsettled: bool,
}

impl PlacementWorker {
    /// Returns a worker that has not run yet.
    #[must_use]
    pub fn new(setup: PlacementSetup) -> PlacementWorker {
        let PlacementSetup { store, transport, mailbox, self_record, known_stores, key_mode, events, seed } =
            setup;
        let record = self_record.clone();
        let (cluster_id, version) = (store.ident().cluster_id, store.cluster_version());
        let identity = Identity { cluster_id, key_mode, version, record: self_record, seed };
        let placement_leader = PlacementLeader::new(identity.clone(), store.ledger().limit_bytes());
        let agent = Agent::new(identity, known_stores, Box::new(Here(store.clone(), store.meter_load())));
        let (outbox, is_unsettled) = (BTreeMap::new(), false);
        PlacementWorker {
            store,
            mailbox,
            record,
            transport,
            events,
            agent,
            placement_leader,
            outbox,
            is_unsettled,
        }
    }

    fn on_mail(&mut self, now: Now, mail: PlacementMail) {
        match mail {
            PlacementMail::Call(call, responder) => self.agent.on_call(now, call, responder),
            PlacementMail::Leads(changes) => self.agent.on_leads(changes.leads, changes.leads_no_longer),
            PlacementMail::PlacementLeader { leader, led_here } => {
                self.placement_leader.on_leader(now, leader, led_here);
                self.agent.on_leader(now, leader, led_here);
            }
            PlacementMail::Message(from, message) => self.on_message(now, from, message),
            PlacementMail::Leader(mail) => self.on_placement_leader_mail(now, mail),
            PlacementMail::SplitEnded(change_id, result) => {
                self.agent.on_split_ended(now, change_id, result.map_err(refusal_of_split));
            }
            PlacementMail::KeysFound(change_id, result) => {
                self.agent.on_keys_found(
                    now,
                    change_id,
                    result.map(split_keys_answer).map_err(refusal_of_split),
                );
            }
            PlacementMail::SplitWanted(OversizedRegion { region_id, epoch, keys }) => {
                let request = SplitRequest { epoch: Some(epoch), ..SplitRequest::new(region_id, keys) };
                self.agent.on_split_wanted(now, request);
            }
            PlacementMail::Digest(digest) => self.agent.on_digest(digest),
        }
    }

    fn on_message(&mut self, now: Now, from: StoreId, message: PlacementMessage) {
        let PlacementMessage { id, is_response, body } = message;
        if is_response {
            return match codec::decode_response(body) {
                Ok(response) => self.on_response(now, from, id, response),
                Err(error) => tracing::warn!(store = %from, %error, "malformed placement response"),
            };
        }
        let caller = Caller { store_id: from, request_id: id };
        match codec::decode_request(body) {
            Ok(message) => self.on_request(now, caller, message),
            Err(error) => {
                tracing::warn!(store = %from, %error, "malformed placement request");
                self.respond(now, caller, Response::Failed(Error::Invalid(error.to_string())));
            }
        }
    }

    fn on_response(&mut self, now: Now, from: StoreId, request_id: u64, response: Response) {
        if matches!(response, Response::Report(_)) {
            self.store.note_placement_answer();
        }
        self.agent.on_response(now, from, request_id, response);
    }

    fn on_request(&mut self, now: Now, caller: Caller, message: Message) {
        match message {
            // Neither timestamps nor safe points ever go back.
            Message::ToLeader(Request::Call(
                LeaderCall::AllocateTimestamps(_) | LeaderCall::MoveSafePoints(_),
            )) if let Err(error) = self.store.check_time_for_timestamps() => {
                self.respond(now, caller, Response::Failed(Error::Busy { reason: error.to_string() }));
            }
            Message::ToLeader(request) => self.placement_leader.on_request(now, caller, request),
            Message::Split(request) => self.agent.on_split_request(now, caller, request),
        }
    }

    /// Ends the agent's round, and carries out its effects.
    fn agent_turn(&mut self, now: Now) {
        let (store, events) = (&self.store, &self.events);
        for effect in self.agent.end_round(now, || load_of(store, &**events)) {
            match effect {
                Effect::Send { to, request_id, message } if to == self.record.id => {
                    self.is_unsettled |= matches!(message, Message::Split(_));
                    self.on_request(now, Caller { store_id: to, request_id }, message);
                }
                Effect::Send { to, request_id, message } => {
                    let body = codec::encode_request(message);
                    self.post(to, PlacementMessage { id: request_id, is_response: false, body });
                }
                Effect::Respond(caller, response) => self.respond(now, caller, response),
                Effect::Split { region_id, split } => {
                    let change_id = split.change_id;
                    let responder = self.mail_back(move |it| PlacementMail::SplitEnded(change_id, it));
                    self.store.admin(AdminRequest {
                        region_id,
                        action: AdminAction::Split(split),
                        responder,
                    });
                }
                Effect::FindKeys { change_id, region_id, part_count } => {
                    let responder = self.mail_back(move |it| PlacementMail::KeysFound(change_id, it));
                    self.store.find_split_keys(region_id, part_count, responder);
                }
                Effect::Goal(goal) => self.carry_out(goal),
                Effect::Destroy(region) => self.order(region.id, AdminAction::DestroyPeer(region)),
                Effect::ConfirmAbsorbed(region_id) => self.order(region_id, AdminAction::ConfirmAbsorbed),
                Effect::Digest(region_id, command) => self.order(region_id, AdminAction::Digest(command)),
                Effect::Dispute(region_id) => self.order(region_id, AdminAction::Dispute),
                Effect::Quarantine(region_id, peer_id) => {
                    self.order(region_id, AdminAction::Quarantine(peer_id))
                }
                Effect::Stores(stores) => self.events.on_stores(stores),
                Effect::Settings(settings) => self.take_settings(settings),
                Effect::RaiseFormat(format) => {
                    if self.events.raise_format(format) {
                        self.agent.on_format(format);
                    }
                }
                Effect::Record(change) => self.record_change(*change),
            }
        }
    }

    fn take_settings(&self, settings: ClusterSettings) {
        self.store.set_session_life(settings.session_life);
        self.store.set_auto_region_bytes(settings.auto_region_bytes);
        self.store.set_feeds(&settings.feeds, settings.change_life);
        self.store.set_safe_points(&settings.safe_points);
        self.store.set_hands_over_when_slow(settings.balancing().has(Balance::Speed));
        self.store.set_leader_preference(match settings.prefers(&self.record) {
            true => LeaderPreference::Here,
            false if settings.leader_zones.is_empty() => LeaderPreference::Anywhere,
            false => LeaderPreference::Elsewhere,
        });
        if self.record.supports(settings.cluster_version) {
            self.store.raise_version(settings.cluster_version);
        }
        self.events.on_settings(settings);
    }

    /// Reports a change that another store has asked for. The process has recorded its own ones, with their callers.
    fn record_change(&self, change: RelayedChange) {
        if change.store_id != self.record.id {
            self.events.on_relayed(change);
        }
    }

    /// Sends a response, or hands it to the agent on this store.
    fn respond(&mut self, now: Now, caller: Caller, response: Response) {
        if let Response::Answer(LeaderAnswer::AllocateTimestamps(timestamp)) = &response {
            self.store.note_timestamp(timestamp.version());
        }
        let Caller { store_id, request_id } = caller;
        if store_id == self.record.id {
            self.is_unsettled = true;
            self.on_response(now, store_id, request_id, response);
        } else {
            let body = codec::encode_response(response);
            self.post(store_id, PlacementMessage { id: request_id, is_response: true, body });
        }
    }

    fn post(&mut self, to: StoreId, message: PlacementMessage) {
        self.outbox.entry(to).or_default().push(StoreMessage::Placement(message));
    }

    /// Gives the region's leader, which is here, its goal. If the leader refuses, the placement leader repeats the goal
    /// with the epoch that the leader reports, as long as the goal holds.
    fn carry_out(&self, RegionGoal { region_id, epoch, operation_id, goal }: RegionGoal) {
        let responder = store::Responder::new(move |result| {
            if let Err(error) = result {
                tracing::debug!(region = %region_id, operation_id, %error, "the leader refuses a goal");
            }
        });
        let action = AdminAction::Goal { goal, epoch: Some(epoch), change_id: operation_id };
        self.store.admin(AdminRequest { region_id, action, responder });
    }

    /// Passes an order to this store's peer of a region. If that fails, the placement leader repeats it while it is needed.
    fn order(&self, region_id: RegionId, action: AdminAction) {
        let responder = store::Responder::new(move |result| {
            if let Err(error) = result {
                tracing::info!(region = %region_id, %error, "a replica cannot follow an order of placement yet");
            }
        });
        self.store.admin(AdminRequest { region_id, action, responder });
    }

    /// Returns a responder that sends the store's answer to this worker.
    fn mail_back<T>(
        &self,
        mail_of: impl FnOnce(store::Result<T>) -> PlacementMail + Send + 'static,
    ) -> store::Responder<T> {
        let mailbox = Arc::clone(&self.mailbox);
        store::Responder::new(move |result| mailbox.send(mail_of(result)))
    }
}

impl Worker for PlacementWorker {
    type Mail = PlacementMail;

    fn round(&mut self, now: Now, mail: &mut Vec<PlacementMail>) {
        // One wrong wall clock must not move timestamps or deadlines.
        let now = Now { wall: self.store.time(now.monotonic), ..now };
        // 1. Take the store's suspicions, and the mail.
        let store::StoreCondition { suspected, unreachable, .. } = self.store.condition();
        self.placement_leader.on_suspected(now, &suspected);
        self.agent.on_suspected(suspected);
        self.agent.on_unreachable(unreachable);
        for mail in mail.drain(..) {
            self.on_mail(now, mail);
        }
        // 2. Let agent and placement leader take turns until neither has a message for the agent.
        for _ in 0..TURNS_MAX {
            self.is_unsettled = false;
            self.agent_turn(now);
            self.placement_leader_turn(now);
            if !self.is_unsettled {
                break;
            }
        }
        // 3. Send the messages to other stores, one batch each.
        for (to, messages) in std::mem::take(&mut self.outbox) {
            self.transport.send(to, Lane::Liveness, messages);
        }
    }

    fn deadline(&self) -> Option<Instant> {
        if self.is_unsettled {
            return Some(Instant::ZERO);
        }
        self.agent.deadline().into_iter().chain(self.placement_leader.deadline()).min()
    }
}

/// The way to the placement of this store. Clones share it. It is also the store's `PlacementClient` port.
#[derive(Clone)]
pub struct Client {
    mailbox: Arc<Mailbox<PlacementMail>>,
}

impl Client {
    /// Returns the client of the worker behind `mailbox`.
    #[must_use]
    pub fn new(mailbox: Arc<Mailbox<PlacementMail>>) -> Client {
        Client { mailbox }
    }

    /// Sends a request. Placement calls the responder exactly once, within about three seconds.
    pub fn request<C: PlacementRequest>(&self, request: C, responder: Responder<C::Answer>) {
        self.call(request.into(), Responder::new(move |result| responder.reply(result.and_then(C::unwrap))));
    }

    /// Sends any request, as [`Client::request`] does.
    pub fn call(&self, call: Call, responder: Responder<Answer>) {
        self.mailbox.send(PlacementMail::Call(call, responder));
    }
}

impl PlacementClient for Client {
    fn report(&self, changes: LeadChanges) {
        self.mailbox.send(PlacementMail::Leads(changes));
    }

    fn on_placement_leader(&self, leader: Option<StoreId>, led_here: Option<Term>) {
        self.mailbox.send(PlacementMail::PlacementLeader { leader, led_here });
    }

    fn split_wanted(&self, region: OversizedRegion) {
        self.mailbox.send(PlacementMail::SplitWanted(region));
    }

    fn report_digest(&self, digest: Digest) {
        self.mailbox.send(PlacementMail::Digest(digest));
    }

    fn ask_timestamp(&self, responder: store::Responder<u64>) {
        let answer = move |result: Result<Timestamp, Error>| {
            let refused = |error: Error| store::Error::Refused(error.to_string());
            responder.reply(result.map(|timestamp| timestamp.version()).map_err(refused));
        };
        self.request(AllocateTimestamps { count: 1 }, Responder::new(answer));
    }

    fn report_wait(
        &self,
        KeyWait { waiter, holder, key }: KeyWait,
        responder: Option<store::Responder<WaitVerdict>>,
    ) {
        let request = ReportWait { waiter, holder, key, is_over: responder.is_none() };
        let answer = move |result: Result<WaitVerdict, Error>| {
            if let Some(responder) = responder {
                responder.reply(Ok(result.unwrap_or_default()));
            }
        };
        self.request(request, Responder::new(answer));
    }

    fn receive(&self, from: StoreId, message: PlacementMessage) {
        self.mailbox.send(PlacementMail::Message(from, message));
    }
}

/// The store's regions, as the agent sees them.
struct Here(Store, LoadMeter);

impl Locals for Here {
    fn find(&self, key: &[u8]) -> Option<LocalRegion> {
        let region = self.0.find_region(key)?;
        let leader = self.0.region(region.id).and_then(|status| status.leader);
        Some(LocalRegion { region, leader })
    }

    fn find_by_id(&self, id: RegionId) -> Option<LocalRegion> {
        let status = self.0.region(id)?;
        Some(LocalRegion { region: status.region?, leader: status.leader })
    }

    fn orphan_peers(&self) -> Vec<OrphanPeer> {
        let orphan = self.0.regions().into_iter().filter(|status| status.leader.is_none());
        let peer_of = |status: store::RegionStatus| {
            // A descriptor that does not name the peer may be older than its addition.
            let joined = status.region.filter(|region| region.find_peer(status.peer.id).is_some());
            let (epoch, start_key) =
                joined.map(|region| (region.epoch, region.range.start_key.clone())).unwrap_or_default();
            OrphanPeer { region_id: status.id, peer_id: status.peer.id, epoch, start_key }
        };
        orphan.map(peer_of).collect()
    }

    fn take_unconfirmed_removal(&self) -> bool {
        self.0.take_unconfirmed_removal()
    }

    fn take_requests(&self) -> BTreeMap<RegionId, Requests> {
        let mut keys = self.0.take_sampled_keys();
        let requests = self.1.take().into_iter().map(|(id, load)| {
            let read_count = load.read_count + load.read_bytes / REQUEST_BYTES;
            let write_count = load.write_count + load.written_bytes / REQUEST_BYTES;
            let keys = keys.remove(&id).unwrap_or_default().into();
            (id, Requests { read_count, write_count, passing_count: load.passing_count, keys })
        });
        requests.collect()
    }

    fn corrupt_peers(&self) -> Vec<CorruptPeer> {
        self.0.corrupt_peers()
    }

    fn arrivals(&self) -> Vec<Arrival> {
        let arriving = self.0.arriving_snapshots().into_iter();
        arriving.map(|(region_id, received_bytes)| Arrival { region_id, received_bytes }).collect()
    }

    fn region_room(&self) -> usize {
        let count_max = usize::try_from(self.0.ledger().limit_bytes() / REGION_BYTES).unwrap_or(usize::MAX);
        count_max.saturating_sub(self.0.region_count())
    }
}

/// Returns the store's load. The agent adds the number of regions that are led here.
fn load_of(store: &Store, events: &dyn PlacementEvents) -> StoreLoad {
    let DiskSpace { capacity_bytes, available_bytes } = events.disk_space();
    StoreLoad {
        capacity_bytes,
        available_bytes,
        reserve_bytes: store.reserve_bytes(),
        working_bytes: store.disk_use().state.working_bytes,
        region_count: store.region_count() as u64,
        leader_count: 0,
        is_unfit: !store.may_lead(),
        diverged_region_count: store.diverged_region_count(),
        region_split_bytes: store.region_split_bytes(),
        region_split_keys: store.region_split_keys(),
        split_growth: store.split_growth(),
        snapshot_bytes: store.received_snapshot_bytes(),
    }
}

fn split_keys_answer(found: SplitKeys) -> SplitKeysAnswer {
    let SplitKeys { region, keys, size, last_split } = found;
    let last_split = last_split.map(|split| (split.change_id, split.keys));
    SplitKeysAnswer { epoch: region.epoch, keys, key_count: size.key_count, last_split }
}

/// Returns a store's refusal to split a region as an error of placement.
fn refusal_of_split(error: store::Error) -> Error {
    let text = error.to_string();
    match error {
        store::Error::NotLeader { leader, .. } => {
            Error::NotLeader { hint: leader.map(|leader| leader.store_id) }
        }
        store::Error::RegionNotFound(_)
        | store::Error::NotInitialized(_)
        | store::Error::StoreNotMatch { .. }
        | store::Error::PeerMismatch { .. }
        | store::Error::StaleTerm => Error::NotLeader { hint: None },
        store::Error::EpochNotMatch { current } => match current.first() {
            Some(Region { id, epoch, .. }) => Error::EpochNotMatch { region_id: *id, current: *epoch },
            None => Error::Unavailable { reason: text },
        },
        store::Error::Changing { region_id, change_id, stage } => {
            Error::Changing { region_id, operation_id: change_id, stage: stage.to_owned() }
        }
        store::Error::KeyNotInRegion { .. }
        | store::Error::EntryTooLarge { .. }
        | store::Error::Session(_)
        | store::Error::Invalid(_) => Error::Invalid(text),
        store::Error::Busy { .. } | store::Error::DiskFull(_) | store::Error::Refused(_) => {
            Error::Busy { reason: text }
        }
        store::Error::ReadIndexNotReady(_)
        | store::Error::DataNotReady(_)
        | store::Error::Undetermined(_)
        | store::Error::Stopping => Error::Unavailable { reason: text },
    }
}
