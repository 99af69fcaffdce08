//! One agent. The tests make up the messages that it receives, and look at those that it sends.

mod calls;
mod look_ups;
mod reports;
mod sources;

use std::{
    collections::BTreeMap,
    marker::PhantomData,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use types::{
    ClusterId, Epoch, Goal, KeyRange, LeaderReport, PeerId, PeerRole, RegionRoute, RegionSize, WallTime,
};

use super::*;
use crate::core::{
    api::{
        Responder, Result, Timestamp,
        protocol::{OrphanPeer, StoreReport},
        request::{
            AllocateIds, AllocateTimestamps, Answer, FindRegion, GetCluster, GetStore, LeaderAnswer,
            LeaderCall, PlacementRequest, RouteAnswer, ScanPage, ScanRegions,
        },
    },
    limits::{
        CALL_DEADLINE, CALL_RESEND_AFTER, HEARTBEAT_INTERVAL, PLACEMENT_LEADER_TERM_KEPT, REPORT_REGIONS_MAX,
        REPORT_RESEND_AFTER, SCAN_PAGE_REGIONS,
    },
    testing::{identity, record},
};

/// This store's regions. A test and its agent share them.
#[derive(Clone)]
pub(super) struct Regions(Arc<Mutex<Here>>);

#[derive(Default)]
struct Here {
    regions: BTreeMap<RegionId, LocalRegion>,
    orphan_peers: Vec<OrphanPeer>,
    has_unconfirmed_removal: bool,
    region_room: usize,
}

impl Regions {
    fn new() -> Regions {
        let here = Here { region_room: usize::MAX, ..Here::default() };
        Regions(Arc::new(Mutex::new(here)))
    }

    pub(super) fn set(&self, region: Region, leader: Option<PeerIdentity>) {
        let local = LocalRegion { region: Arc::new(region), leader };
        self.0.lock().unwrap().regions.insert(local.region.id, local);
    }

    fn add_orphan_peer(&self, orphan: OrphanPeer) {
        self.0.lock().unwrap().orphan_peers.push(orphan);
    }

    /// Leaves memory for this number of further regions.
    pub(super) fn set_room(&self, region_room: usize) {
        self.0.lock().unwrap().region_room = region_room;
    }
}

impl Locals for Regions {
    fn find(&self, key: &[u8]) -> Option<LocalRegion> {
        let holds = |local: &&LocalRegion| {
            local.region.id != RegionId::PLACEMENT && local.region.range.contains_key(key)
        };
        self.0.lock().unwrap().regions.values().find(holds).cloned()
    }

    fn find_by_id(&self, id: RegionId) -> Option<LocalRegion> {
        self.0.lock().unwrap().regions.get(&id).cloned()
    }

    fn orphan_peers(&self) -> Vec<OrphanPeer> {
        self.0.lock().unwrap().orphan_peers.clone()
    }

    fn take_unconfirmed_removal(&self) -> bool {
        std::mem::take(&mut self.0.lock().unwrap().has_unconfirmed_removal)
    }

    fn region_room(&self) -> usize {
        self.0.lock().unwrap().region_room
    }
}

type Answers = Arc<Mutex<Vec<(u64, Result<Answer>)>>>;

/// A call that a test has made, by the type of its request.
pub(super) struct SentRequest<C>(u64, PhantomData<C>);

pub(super) struct Bench {
    pub(super) agent: Agent,
    pub(super) now: Now,
    pub(super) regions: Regions,
    load: StoreLoad,
    call_count: u64,
    answers: Answers,
    sent: Vec<(StoreId, u64, Message)>,
    pub(super) responded: Vec<(Caller, Response)>,
    pub(super) splits: Vec<(RegionId, Split)>,
    pub(super) searches: Vec<(u64, RegionId, u32)>,
    goals: Vec<RegionGoal>,
    destroyed: Vec<Region>,
    stores: Vec<Vec<StoreRecord>>,
    session_lives: Vec<Duration>,
    pub(super) records: Vec<RelayedChange>,
}

impl Bench {
    /// Returns the agent of store 1, with stores 2 and 3 in its address book. Store 2 has acknowledged its first report.
    pub(super) fn new() -> Bench {
        let mut bench = Bench::fresh();
        bench.agent.on_leader(bench.now, Some(StoreId(2)), None);
        let (to, id, _) = bench.round().pop().expect("the agent does not report at once");
        assert_eq!(to, StoreId(2));
        bench.acknowledge(2, id, 1, 5);
        assert_eq!(bench.agent.finder.leader(), Some(StoreId(2)));
        bench
    }

    fn fresh() -> Bench {
        let known_stores = vec![record(1), record(2), record(3)];
        let regions = Regions::new();
        Bench {
            agent: Agent::new(identity(record(1), 4), known_stores, Box::new(regions.clone())),
            now: Now { monotonic: Instant::from_millis(1), wall: WallTime(1) },
            regions,
            load: StoreLoad::default(),
            call_count: 0,
            answers: Answers::default(),
            sent: Vec::new(),
            responded: Vec::new(),
            splits: Vec::new(),
            searches: Vec::new(),
            goals: Vec::new(),
            destroyed: Vec::new(),
            stores: Vec::new(),
            session_lives: Vec::new(),
            records: Vec::new(),
        }
    }

    /// Runs rounds until the agent has no message for its own store. Returns the requests to other stores.
    pub(super) fn round(&mut self) -> Vec<(StoreId, u64, Message)> {
        while self.is_unsettled_after_round() {}
        std::mem::take(&mut self.sent)
    }

    fn is_unsettled_after_round(&mut self) -> bool {
        const OWN: StoreId = StoreId(1);
        let mut is_unsettled = false;
        for effect in self.agent.end_round(self.now, || self.load) {
            match effect {
                Effect::Send { to: OWN, request_id, message: Message::Split(request) } => {
                    self.agent.on_split_request(self.now, Caller { store_id: OWN, request_id }, request);
                    is_unsettled = true;
                }
                Effect::Send { to, request_id, message } => self.sent.push((to, request_id, message)),
                Effect::Respond(Caller { store_id: OWN, request_id }, response) => {
                    self.agent.on_response(self.now, OWN, request_id, response);
                    is_unsettled = true;
                }
                Effect::Respond(caller, response) => self.responded.push((caller, response)),
                Effect::Split { region_id, split } => self.splits.push((region_id, split)),
                Effect::FindKeys { change_id, region_id, part_count } => {
                    self.searches.push((change_id, region_id, part_count));
                }
                Effect::Goal(goal) => self.goals.push(goal),
                Effect::Digest(..) | Effect::Quarantine(..) | Effect::Dispute(_) => {
                    panic!("no test gives that order")
                }
                Effect::Destroy(region) => self.destroyed.push(region),
                Effect::ConfirmAbsorbed(region_id) => panic!("no test has merged region {region_id}"),
                Effect::Stores(stores) => self.stores.push(stores),
                Effect::Settings(settings) => self.session_lives.push(settings.session_life),
                Effect::Record(change) => self.records.push(*change),
                Effect::RaiseFormat(format) => self.agent.on_format(format),
            }
        }
        is_unsettled
    }

    pub(super) fn pass(&mut self, time: Duration) -> Vec<(StoreId, u64, Message)> {
        self.now.monotonic += time;
        self.round()
    }

    /// Makes a call and runs a round. Returns the call and the message that was sent for it.
    fn call<C: PlacementRequest>(&mut self, call: C) -> (SentRequest<C>, Option<(StoreId, u64, LeaderCall)>) {
        let asked = self.request(call);
        let sent = calls_of(self.round()).pop();
        (asked, sent)
    }

    /// Makes a call.
    pub(super) fn request<C: PlacementRequest>(&mut self, call: C) -> SentRequest<C> {
        self.call_count += 1;
        let (number, answers) = (self.call_count, Arc::clone(&self.answers));
        let responder = Responder::new(move |result| answers.lock().unwrap().push((number, result)));
        self.agent.on_call(self.now, call.into(), responder);
        SentRequest(number, PhantomData)
    }

    pub(super) fn respond(&mut self, from: u64, id: u64, response: Response) -> Vec<(StoreId, u64, Message)> {
        self.agent.on_response(self.now, StoreId(from), id, response);
        self.round()
    }

    fn acknowledge(&mut self, from: u64, id: u64, number: u64, term: u64) -> Vec<(StoreId, u64, Message)> {
        let answer = ReportAnswer { placement_term: Term(term), number, ..ReportAnswer::default() };
        self.respond(from, id, Response::Report(Box::new(answer)))
    }

    pub(super) fn answer_of<C: PlacementRequest>(&self, asked: &SentRequest<C>) -> Option<Result<C::Answer>> {
        let answers = self.answers.lock().unwrap();
        let mut own = answers.iter().filter(|(of, _)| *of == asked.0).map(|(_, result)| result.clone());
        let first = own.next();
        assert_eq!(own.next(), None, "the call has two answers");
        first.map(|result| result.and_then(C::unwrap))
    }

    /// Looks up a key, for which the placement leader has this row. Returns the caller's answer.
    fn route(&mut self, key: &'static str, row: RegionRoute) -> RegionRoute {
        let (asked, sent) = self.call(at(key));
        let (to, id, _) = sent.expect("the agent does not ask the placement leader");
        self.respond(to.0, id, found(Some(row), None));
        self.answer_of(&asked).expect("the call has no answer").unwrap().expect("the key has no region")
    }

    fn report(&mut self, regions: &[Region]) {
        let leads = regions.iter().map(|region| lead(region.clone())).collect();
        self.agent.on_leads(leads, Vec::new());
    }
}

pub(super) fn calls_of(sent: Vec<(StoreId, u64, Message)>) -> Vec<(StoreId, u64, LeaderCall)> {
    let call = |(to, id, request)| match request {
        Message::ToLeader(Request::Call(call)) => Some((to, id, call)),
        Message::ToLeader(Request::Report(_)) | Message::Split(_) => None,
    };
    sent.into_iter().filter_map(call).collect()
}

fn reports_of(sent: Vec<(StoreId, u64, Message)>) -> Vec<(u64, StoreReport)> {
    let report = |(_, id, request)| match request {
        Message::ToLeader(Request::Call(_)) | Message::Split(_) => None,
        Message::ToLeader(Request::Report(report)) => Some((id, *report)),
    };
    sent.into_iter().filter_map(report).collect()
}

pub(super) fn peer(region_id: u64) -> PeerIdentity {
    PeerIdentity { id: PeerId(region_id * 10), store_id: StoreId(1), role: PeerRole::Voter }
}

pub(super) fn region(id: u64, start_key: &str, end_key: &str, version: u64) -> Region {
    Region {
        id: RegionId(id),
        range: KeyRange::new(start_key.to_owned(), end_key.to_owned()),
        epoch: Epoch { conf_version: 1, version },
        peers: vec![peer(id)],
    }
}

pub(super) fn route(region: Region) -> RegionRoute {
    RegionRoute {
        soundness: types::Soundness::default(),
        pins: Vec::new(),
        leader: None,
        stand_in: region.peers.first().copied(),
        region,
        down_peers: Vec::new(),
        pending_peers: Vec::new(),
        size: RegionSize::default(),
    }
}

fn lead(region: Region) -> LeaderReport {
    let leader = region.peers[0];
    LeaderReport {
        region,
        leader,
        term: Term(1),
        down_peers: Vec::new(),
        pending_peers: Vec::new(),
        size: RegionSize::default(),
    }
}

fn not_leader(hint: Option<u64>) -> Response {
    Response::Failed(Error::NotLeader { hint: hint.map(StoreId) })
}

fn at(key: &'static str) -> FindRegion {
    FindRegion::ByKey(Bytes::from(key))
}

fn before(key: &'static str) -> FindRegion {
    FindRegion::BeforeKey(Bytes::from(key))
}

/// Returns the placement leader's answer to a look-up.
pub(super) fn found(route: Option<RegionRoute>, next: Option<RegionRoute>) -> Response {
    Response::Answer(LeaderAnswer::LookUp(Box::new(RouteAnswer { route, next })))
}

fn timestamp(physical_ms: u64) -> Timestamp {
    Timestamp { physical_ms, logical: 0 }
}

fn given(physical_ms: u64) -> Response {
    Response::Answer(LeaderAnswer::AllocateTimestamps(timestamp(physical_ms)))
}

const TSO: AllocateTimestamps = AllocateTimestamps { count: 1 };
