//! Agents and placement leaders of several stores. The network loses, delays and repeats messages. The leadership of the
//! placement group moves, and sometimes no store has it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use actor::Now;
use bytes::Bytes;
use types::{
    Epoch, Instant, KeyRange, LeaderReport, PeerId, PeerIdentity, PeerRole, Random, Region, RegionId,
    RegionSize, StoreId, StoreLoad, StoreRecord, Term, WallTime,
};

use super::{
    agent::{self, Agent, LocalRegion, Locals},
    api::{
        Error, Responder, Result,
        protocol::{Caller, Message, OrphanPeer},
        request::{
            AllocateIds, AllocateTimestamps, Answer, Call, FindRegion, LeaderAnswer, LeaderCall, LocalAnswer,
            LocalCall, RegisterStore, ScanRegions,
        },
    },
    codec,
    leader::{self, PlacementLeader, Tag},
    limits::CALL_DEADLINE,
    state::rows::Row,
    testing::{Group, identity, record},
};

/// The number of histories, each with its own seed.
const SEEDS: u64 = 40;

const STORES: [u64; 3] = [1_000, 1_001, 1_002];

/// The answers of all callers: (call, time, result).
type Answers = Arc<Mutex<Vec<(usize, Instant, Result<Answer>)>>>;

struct World {
    random: Random,
    now: Instant,
    clock: Arc<Mutex<Instant>>,
    stores: BTreeMap<u64, Process>,
    group: Group,
    leader: Option<u64>,
    /// Deliveries by time, then by order of sending.
    queue: BTreeMap<(Instant, u64), Delivery>,
    sent_count: u64,
    loss_percent: u64,
    answers: Answers,
    calls: Vec<(Instant, Call)>,
}

struct Process {
    agent: Agent,
    placement_leader: PlacementLeader,
    /// The error of the wall clock.
    wall_skew_ms: u64,
}

/// A message that arrives at a store.
enum Delivery {
    Request { to: u64, caller: Caller, body: Bytes },
    Response { to: u64, from: u64, id: u64, body: Bytes },
    Rows { to: u64, tag: Tag, after: Bytes },
    Proposed { to: u64, tag: Tag, outcome: std::result::Result<(), String> },
    Confirmed { to: u64, tag: Tag },
}

/// The regions of a store. The first store has both first regions, the others have none.
struct Here(u64);

impl Locals for Here {
    fn find(&self, key: &[u8]) -> Option<LocalRegion> {
        self.find_by_id(RegionId::FIRST).filter(|local| local.region.range.contains_key(key))
    }

    fn find_by_id(&self, id: RegionId) -> Option<LocalRegion> {
        let mut region = first(id);
        if id == RegionId::PLACEMENT {
            // Every store has a voter, because each may lead the group.
            let others = STORES[1..].iter().map(|store| PeerIdentity {
                id: PeerId(*store),
                store_id: StoreId(*store),
                ..region.peers[0]
            });
            region.peers = others.chain([region.peers[0]]).collect();
        }
        let region = || LocalRegion { region: Arc::new(region), leader: None };
        (self.0 == STORES[0] && [RegionId::PLACEMENT, RegionId::FIRST].contains(&id)).then(region)
    }

    fn orphan_peers(&self) -> Vec<OrphanPeer> {
        Vec::new()
    }

    fn take_unconfirmed_removal(&self) -> bool {
        false
    }

    fn region_room(&self) -> usize {
        usize::MAX
    }
}

fn first(id: RegionId) -> Region {
    let peer = PeerIdentity { id: PeerId(2_000 + id.0), store_id: StoreId(STORES[0]), role: PeerRole::Voter };
    Region { id, range: KeyRange::ALL, epoch: Epoch::FIRST, peers: vec![peer] }
}

impl World {
    fn new(seed: u64) -> World {
        let known_stores: Vec<_> = STORES.iter().map(|id| record(*id)).collect();
        let process = |id: u64| Process {
            agent: Agent::new(
                identity(record(id), seed.wrapping_mul(31).wrapping_add(id)),
                known_stores.clone(),
                Box::new(Here(id)),
            ),
            placement_leader: PlacementLeader::new(identity(record(id), seed), u64::MAX),
            wall_skew_ms: 60_000 * (id - 999),
        };
        World {
            random: Random::new(seed),
            now: Instant::from_millis(1),
            clock: Arc::new(Mutex::new(Instant::from_millis(1))),
            stores: STORES.iter().map(|id| (*id, process(*id))).collect(),
            group: Group::default(),
            leader: None,
            queue: BTreeMap::new(),
            sent_count: 0,
            loss_percent: 5,
            answers: Answers::default(),
            calls: Vec::new(),
        }
    }

    fn now_of(&self, id: u64) -> Now {
        let wall = 1_000_000 + self.now.0 / 1_000_000 + self.stores[&id].wall_skew_ms;
        Now { monotonic: self.now, wall: WallTime(wall) }
    }

    /// Sends a message over the network, which may lose or repeat it.
    fn send(&mut self, make: impl Fn() -> Delivery) {
        let replicas = if self.random.below(100) < self.loss_percent { self.random.below(3) } else { 1 };
        for _ in 0..replicas {
            let delay = 200 + self.random.below(3_000);
            self.deliver(Duration::from_micros(delay), make());
        }
    }

    fn deliver(&mut self, delay: Duration, delivery: Delivery) {
        self.sent_count += 1;
        self.queue.insert((self.now + delay, self.sent_count), delivery);
    }

    /// Lets the first store write the first rows, and adds those of the other stores. The next placement leader reads them.
    fn bootstrap(&mut self) {
        self.lead(STORES[0]);
        self.run(Duration::from_millis(50));
        for id in &STORES[1..] {
            let (key, value) = Row::Store(record(*id)).encode();
            self.group.rows.insert(key, value.unwrap());
        }
    }

    /// Moves the leadership of the group to another store, or to none.
    fn move_leader(&mut self) {
        let at = self.random.below(4);
        self.leader = STORES.get(usize::try_from(at).unwrap()).copied();
        if self.leader.is_some() {
            self.group.term = self.group.term.next();
        }
        for id in STORES {
            let now = self.now_of(id);
            let led_here = self.leader.filter(|leader| *leader == id).map(|_| self.group.term);
            // A store without a peer of the group, or with a slow one, does not learn of it.
            if led_here.is_some() || id == STORES[0] || self.random.below(2) == 0 {
                let process = self.stores.get_mut(&id).unwrap();
                process.placement_leader.on_leader(now, self.leader.map(StoreId), led_here);
                process.agent.on_leader(now, self.leader.map(StoreId), led_here);
            }
        }
    }

    /// Makes a store the leader of the group.
    fn lead(&mut self, id: u64) {
        self.leader = Some(id);
        self.group.term = self.group.term.next();
        for store in STORES {
            let now = self.now_of(store);
            let led_here = (store == id).then_some(self.group.term);
            let process = self.stores.get_mut(&store).unwrap();
            process.placement_leader.on_leader(now, Some(StoreId(id)), led_here);
            // The other stores have no peer of the group.
            if store == id {
                process.agent.on_leader(now, Some(StoreId(id)), led_here);
            }
        }
    }

    fn call(&mut self, id: u64, call: Call) {
        let number = self.calls.len();
        self.calls.push((self.now, call.clone()));
        let (answers, clock) = (Arc::clone(&self.answers), Arc::clone(&self.clock));
        let responder = Responder::new(move |result| {
            let at = *clock.lock().unwrap();
            answers.lock().unwrap().push((number, at, result));
        });
        let now = self.now_of(id);
        self.stores.get_mut(&id).unwrap().agent.on_call(now, call, responder);
    }

    /// Goes to the time of the next event, or to `until` if that comes first.
    fn step(&mut self, until: Instant) {
        for id in STORES {
            self.settle(id);
        }
        let deadlines = self
            .stores
            .values()
            .flat_map(|process| [process.agent.deadline(), process.placement_leader.deadline()]);
        let due = deadlines.flatten().chain(self.queue.keys().map(|(at, _)| *at)).min();
        self.now = due.map_or(until, |due| due.max(self.now)).min(until);
        *self.clock.lock().unwrap() = self.now;
        while let Some(entry) = self.queue.first_entry()
            && entry.key().0 <= self.now
        {
            let delivery = entry.remove();
            self.arrive(delivery);
        }
    }

    fn arrive(&mut self, delivery: Delivery) {
        match delivery {
            // This store has registered, and never started.
            Delivery::Request { to, .. } | Delivery::Response { to, .. }
                if !self.stores.contains_key(&to) => {}
            Delivery::Request { to, caller, body } => {
                let now = self.now_of(to);
                let message = codec::decode_request(body).unwrap();
                let Message::ToLeader(request) = message else { panic!("no test asks for a split") };
                self.stores.get_mut(&to).unwrap().placement_leader.on_request(now, caller, request);
            }
            Delivery::Response { to, from, id, body } => {
                let now = self.now_of(to);
                let response = codec::decode_response(body).unwrap();
                let agent = &mut self.stores.get_mut(&to).unwrap().agent;
                agent.on_response(now, StoreId(from), id, response);
            }
            Delivery::Rows { to, tag, after } => {
                let is_led = self.is_led(to, tag.term);
                let page = if is_led { Ok(self.group.page(&after)) } else { Err("not led here".to_owned()) };
                let now = self.now_of(to);
                let local = [first(RegionId::PLACEMENT), first(RegionId::FIRST)];
                self.stores.get_mut(&to).unwrap().placement_leader.on_rows(
                    now,
                    tag,
                    page,
                    &local,
                    &types::ClusterSettings::default(),
                );
            }
            Delivery::Proposed { to, tag, outcome } => {
                let now = self.now_of(to);
                self.stores.get_mut(&to).unwrap().placement_leader.on_proposed(now, tag, outcome);
            }
            Delivery::Confirmed { to, tag } => {
                let is_led = self.is_led(to, tag.term);
                self.stores.get_mut(&to).unwrap().placement_leader.on_confirmed(tag, is_led);
            }
        }
    }

    fn is_led(&self, id: u64, term: Term) -> bool {
        self.leader == Some(id) && self.group.term == term
    }

    /// Runs rounds of one store until neither agent nor placement leader has anything to do at this time.
    fn settle(&mut self, id: u64) {
        for _ in 0..20 {
            let now = self.now_of(id);
            let process = self.stores.get_mut(&id).unwrap();
            let asked = process.agent.end_round(now, StoreLoad::default);
            let wanted = process.placement_leader.end_round(now);
            process.placement_leader.check_invariants();
            let is_due =
                |deadline: Option<Instant>| deadline.is_some_and(|deadline| deadline <= now.monotonic);
            let is_quiet = asked.is_empty() && wanted.is_empty();
            if is_quiet && !is_due(process.agent.deadline()) && !is_due(process.placement_leader.deadline()) {
                return;
            }
            asked.into_iter().for_each(|effect| self.agent_effect(id, effect));
            wanted.into_iter().for_each(|effect| self.placement_leader_effect(id, effect));
        }
        panic!("store {id} does not come to rest");
    }

    fn agent_effect(&mut self, id: u64, effect: agent::Effect) {
        match effect {
            agent::Effect::Send { to, request_id, message } => {
                let caller = Caller { store_id: StoreId(id), request_id };
                let (to, body) = (to.0, codec::encode_request(message));
                if to == id {
                    self.deliver(Duration::ZERO, Delivery::Request { to, caller, body });
                } else {
                    self.send(|| Delivery::Request { to, caller, body: body.clone() });
                }
            }
            agent::Effect::Goal(_)
            | agent::Effect::Destroy(_)
            | agent::Effect::ConfirmAbsorbed(_)
            | agent::Effect::Digest(..)
            | agent::Effect::Quarantine(..)
            | agent::Effect::Dispute(_)
            | agent::Effect::Stores(_)
            | agent::Effect::Settings(_)
            | agent::Effect::RaiseFormat(_)
            | agent::Effect::Record(_) => {}
            agent::Effect::Respond(..) | agent::Effect::Split { .. } | agent::Effect::FindKeys { .. } => {
                panic!("no test asks for a split")
            }
        }
    }

    fn placement_leader_effect(&mut self, id: u64, effect: leader::Effect) {
        let delay = Duration::from_micros(100 + self.random.below(2_000));
        match effect {
            leader::Effect::ReadRows { tag, after } => {
                self.deliver(delay, Delivery::Rows { to: id, tag, after });
            }
            leader::Effect::Confirm(tag) => self.deliver(delay, Delivery::Confirmed { to: id, tag }),
            leader::Effect::Propose(tag, txn) => {
                let unknown = || Err("leadership was lost".to_owned());
                let outcome = if self.is_led(id, tag.term) { self.group.apply(&txn) } else { unknown() };
                // The placement leader may not learn of a transaction that the group has applied.
                let outcome = if self.random.below(20) == 0 { unknown() } else { outcome };
                self.deliver(delay, Delivery::Proposed { to: id, tag, outcome });
            }
            leader::Effect::Record(_) | leader::Effect::UnreadableRows(_) => {}
            leader::Effect::Respond(caller, response) => {
                let body = codec::encode_response(response);
                let (to, id_of) = (caller.store_id.0, caller.request_id);
                if to == id {
                    self.deliver(Duration::ZERO, Delivery::Response { to, from: id, id: id_of, body });
                } else {
                    self.send(|| Delivery::Response { to, from: id, id: id_of, body: body.clone() });
                }
            }
        }
    }

    fn run(&mut self, time: Duration) {
        let until = self.now + time;
        let mut steps = 0;
        while self.now < until {
            self.step(until);
            steps += 1;
            assert!(steps < 100_000, "the time stands still");
        }
    }

    fn random_call(&mut self) -> Call {
        match self.random.below(8) {
            0..4 => {
                let count = 1 + u32::try_from(self.random.below(1_000)).unwrap();
                AllocateTimestamps { count }.into()
            }
            4 => AllocateIds { count: 1 + self.random.below(300) }.into(),
            5 => FindRegion::ByKey(Bytes::from("k")).into(),
            6 => ScanRegions::of(KeyRange::ALL).into(),
            _ => {
                let address = format!("new-{}:1", self.random.below(5));
                let record = StoreRecord { address, registration_nonce: 77, ..record(0) };
                RegisterStore { record }.into()
            }
        }
    }
}

#[test]
fn calls_are_answered_once_and_tell_the_truth() {
    for seed in 1..SEEDS {
        let mut world = World::new(seed);
        world.bootstrap();
        world.move_leader();
        let mut healed_at = Instant::MAX;
        for round in 0..60 {
            let store = STORES[usize::try_from(world.random.below(3)).unwrap()];
            for _ in 0..world.random.below(4) {
                let call = world.random_call();
                world.call(store, call);
            }
            if round < 50 && world.random.below(8) == 0 {
                world.move_leader();
            }
            // An operator sets a clock, forward or back.
            if world.random.below(8) == 0 {
                let (store, skew_ms) =
                    (STORES[usize::try_from(world.random.below(3)).unwrap()], world.random.below(600_000));
                world.stores.get_mut(&store).unwrap().wall_skew_ms = skew_ms;
            }
            // In the end the network is good, and a store leads.
            if round == 50 {
                world.loss_percent = 0;
                healed_at = world.now;
                world.leader = None;
                while world.leader.is_none() {
                    world.move_leader();
                }
            }
            let pause = world.random.below(400);
            world.run(Duration::from_millis(pause));
        }
        world.run(CALL_DEADLINE + Duration::from_millis(1));
        check_answers(seed, &world, healed_at);
    }
}

/// A new placement leader has all leaders and descriptors within half a second, also with many regions.
#[test]
fn a_new_placement_leader_is_complete_within_500_ms() {
    for seed in 1..3 {
        let mut world = World::new(seed);
        world.loss_percent = 0;
        world.bootstrap();
        let regions: Vec<Region> = (0..REGION_COUNT).map(region_at).collect();
        for (at, id) in STORES.into_iter().enumerate() {
            let leads = regions.iter().skip(at).step_by(STORES.len()).map(|region| LeaderReport {
                leader: region.find_peer_on(StoreId(id)).unwrap(),
                region: region.clone(),
                term: Term(3),
                down_peers: Vec::new(),
                pending_peers: Vec::new(),
                size: RegionSize::default(),
            });
            let leads = leads.collect();
            world.stores.get_mut(&id).unwrap().agent.on_leads(leads, Vec::new());
        }
        for placement_leader in [STORES[2], STORES[1]] {
            world.lead(placement_leader);
            world.run(Duration::from_millis(500));
            let first_call = world.calls.len();
            world.call(STORES[0], ScanRegions::of(KeyRange::ALL).into());
            world.run(Duration::from_millis(100));
            let answers = world.answers.lock().unwrap();
            let (_, _, result) = answers.iter().find(|(number, ..)| *number == first_call).unwrap();
            let Ok(Answer::Local(LocalAnswer::ScanRegions(routes))) = result else {
                panic!("seed {seed}: {result:?}")
            };
            let known: Vec<_> = routes.iter().map(|route| route.region.clone()).collect();
            assert_eq!(known, regions, "seed {seed}");
            for (at, route) in routes.iter().enumerate() {
                let leader = route.leader.map(|leader| leader.store_id.0);
                assert_eq!(leader, Some(STORES[at % STORES.len()]), "seed {seed}: region {at}");
            }
        }
    }
}

/// More regions than one message of each store has room for.
const REGION_COUNT: u64 = 1_600;

/// Returns one of the regions that tile the keyspace, with a peer on every store.
fn region_at(at: u64) -> Region {
    let bound = |at: u64| {
        if at.is_multiple_of(REGION_COUNT) { Bytes::new() } else { Bytes::from(format!("{at:06}")) }
    };
    let id = if at == 0 { RegionId::FIRST } else { RegionId(10_000 + at) };
    let peer = |store_id: &u64| PeerIdentity {
        id: PeerId(100_000 + at * 10 + store_id % 10),
        store_id: StoreId(*store_id),
        role: PeerRole::Voter,
    };
    Region {
        id,
        range: KeyRange::new(bound(at), bound(at + 1)),
        epoch: Epoch { conf_version: 3, version: 2 },
        peers: STORES.iter().map(peer).collect(),
    }
}

fn check_answers(seed: u64, world: &World, healed_at: Instant) {
    let answers = world.answers.lock().unwrap();
    let numbers: BTreeSet<usize> = answers.iter().map(|(number, ..)| *number).collect();
    assert_eq!(numbers.len(), world.calls.len(), "seed {seed}: some calls have no answer");
    assert_eq!(answers.len(), world.calls.len(), "seed {seed}: some calls have two answers");
    let mut ids: BTreeMap<u64, u64> = BTreeMap::new();
    let mut registered: BTreeMap<String, StoreId> = BTreeMap::new();
    let mut timestamps: Vec<(Instant, Instant, u64, u64)> = Vec::new();
    for (number, at, result) in answers.iter() {
        let (asked, call) = &world.calls[*number];
        assert!(at.since(*asked) <= CALL_DEADLINE + Duration::from_millis(1), "seed {seed}: {call:?}");
        match (call, result) {
            (
                Call::Leader(LeaderCall::AllocateTimestamps(AllocateTimestamps { count })),
                Ok(Answer::Leader(LeaderAnswer::AllocateTimestamps(last))),
            ) => {
                timestamps.push((*asked, *at, last.version() + 1 - u64::from(*count), last.version()));
            }
            (
                Call::Leader(LeaderCall::AllocateIds(AllocateIds { count })),
                Ok(Answer::Leader(LeaderAnswer::AllocateIds(first_id))),
            ) => {
                assert!(*first_id >= 1_003, "seed {seed}");
                assert_eq!(ids.insert(*first_id, *count), None, "seed {seed}");
            }
            (
                Call::Leader(LeaderCall::RegisterStore(RegisterStore { record })),
                Ok(Answer::Leader(LeaderAnswer::RegisterStore(new))),
            ) => {
                let known = registered.entry(record.address.clone()).or_insert(new.store_id);
                assert_eq!(*known, new.store_id, "seed {seed}: one address has two ids");
            }
            (
                Call::Local(LocalCall::FindRegion(_)),
                Ok(Answer::Local(LocalAnswer::FindRegion(Some(route)))),
            ) => {
                assert_eq!(route.region, first(RegionId::FIRST));
            }
            (Call::Local(LocalCall::ScanRegions(_)), Ok(Answer::Local(LocalAnswer::ScanRegions(routes)))) => {
                assert_eq!(routes.len(), 1);
            }
            (_, Err(Error::Unavailable { .. } | Error::Unready { .. } | Error::Busy { .. })) => {
                assert!(
                    *asked < healed_at,
                    "seed {seed}: {call:?} fails with {result:?} while a store leads"
                );
            }
            (call, result) => panic!("seed {seed}: {call:?} fails with {result:?}"),
        }
    }
    let mut free = 0;
    for (first_id, count) in &ids {
        assert!(*first_id >= free, "seed {seed}: two callers got the same id");
        free = first_id + count;
    }
    assert!(
        registered
            .values()
            .all(|id| !ids.iter().any(|(first, count)| (*first..first + count).contains(&id.0)))
    );
    for (asked, _, first, _) in &timestamps {
        let before =
            timestamps.iter().filter(|(_, answered, ..)| answered < asked).map(|(.., last)| *last).max();
        assert!(before.is_none_or(|before| before < *first), "seed {seed}: a later timestamp is lower");
    }
    timestamps.sort_unstable_by_key(|(_, _, first, _)| *first);
    let is_disjoint = timestamps.windows(2).all(|pair| pair[0].3 < pair[1].2);
    assert!(is_disjoint, "seed {seed}: two callers got the same timestamp");
    assert!(!timestamps.is_empty(), "seed {seed}");
}
