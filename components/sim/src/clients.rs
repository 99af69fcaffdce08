//! Clients, with the production code for routing and retries ([`client::core`]) over the simulated network.
//!
//! Each client has one request in flight. Values are unique, so that a read shows which write it has seen. If the
//! client does not learn the outcome of a request, it goes on under a new name in the history, because the old
//! request may still take effect. Clients with sessions instead run it again until they know.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use check::history::{self, History};
use client::{
    Cause,
    core::{Action, Body, CallError, Event, RegionCache, RegionError, Reply, Request, RetryPolicy, Work},
};
use placement::{LeaderAnswer, LocalAnswer};
use store::RequestContext;
use types::{Answer, CompareAndSwap, Instant, KeyRange, Outcome, Pair, Scan};

use crate::{
    driver::Driver,
    world::{Alarm, AnswerBody, Answered, CallBody, Moment, Rng, World},
};

/// The number of the alarm for a client's next request. Its driver has the others.
const NEXT: u64 = 0;

/// The number of sessions for which a client asks at once.
pub(crate) const SESSION_COUNT: u32 = 4;

/// The load that the clients make.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    pub client_count: usize,
    /// The number of keys that the clients share.
    pub key_count: u64,
    /// The longest pause between two requests of a client.
    pub think_time_max: Duration,
}

pub struct Clients {
    workload: Workload,
    clients: Vec<SimClient>,
    history: History,
    rng: Rng,
    policy: RetryPolicy,
    /// The last client name that was used in the history.
    last_name: u64,
    last_value: u64,
    finished_count: u64,
    succeeded_count: u64,
    is_stopping: bool,
    /// The progress of each counter, if there are counters.
    counters: Option<BTreeMap<Bytes, Counter>>,
}

/// A key that clients increment by compare-and-swap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counter {
    /// The increments that clients know to have happened.
    pub increment_count: u64,
    /// The highest value that a client has seen.
    pub value: u64,
}

struct SimClient {
    name: u64,
    driver: Driver,
    running: Option<PendingRequest>,
    served_count: u64,
    /// The last value that the client has seen of each key. Its next compare-and-swap expects this value.
    seen: BTreeMap<Bytes, Option<Bytes>>,
}

struct PendingRequest {
    request: Request,
    work: Work,
    /// The records of the request in the history. A request on several keys has one for each of them.
    recorded: Vec<(Bytes, history::Call)>,
}

impl Workload {
    /// Returns the random workload of a run.
    #[must_use]
    pub fn of_run(rng: &mut Rng) -> Workload {
        Workload {
            client_count: 4 + rng.place(7),
            key_count: rng.between(5, 20),
            think_time_max: rng.duration(Duration::from_millis(40), Duration::from_millis(160)),
        }
    }
}

impl Clients {
    /// Returns clients that have not begun yet.
    #[must_use]
    pub fn new(seed: u64, workload: Workload) -> Clients {
        let client = |number| SimClient {
            name: number as u64,
            driver: Driver::new(number),
            running: None,
            served_count: 0,
            seen: BTreeMap::new(),
        };
        Clients {
            workload,
            clients: (0..workload.client_count).map(client).collect(),
            history: History::new(),
            rng: Rng::new(seed, "clients"),
            policy: RetryPolicy {
                has_sessions: Rng::new(seed, "sessions").happens(700),
                ..RetryPolicy::default()
            },
            last_name: workload.client_count as u64,
            last_value: 0,
            finished_count: 0,
            succeeded_count: 0,
            is_stopping: false,
            counters: None,
        }
    }

    /// Lets clients increment half of the keys, with or without sessions.
    #[must_use]
    pub fn with_counters(mut self, has_sessions: bool) -> Clients {
        self.policy.has_sessions = has_sessions;
        self.counters = Some(BTreeMap::new());
        self
    }

    /// Returns the counters.
    pub fn counters(&self) -> impl Iterator<Item = Counter> {
        self.counters.iter().flat_map(BTreeMap::values).copied()
    }

    /// Makes every client begin soon.
    pub fn begin(&mut self, world: &mut World) {
        (0..self.clients.len()).for_each(|at| self.begin_later(world, at));
    }

    /// Makes the clients begin no further request.
    pub fn stop(&mut self) {
        self.is_stopping = true;
    }

    /// Returns whether no request is in flight.
    #[must_use]
    pub fn are_idle(&self) -> bool {
        self.clients.iter().all(|client| client.running.is_none())
    }

    /// Returns the number of requests that have ended, with any result.
    #[must_use]
    pub fn finished_count(&self) -> u64 {
        self.finished_count
    }

    /// Returns the number of requests that were carried out, as far as their clients know.
    #[must_use]
    pub fn succeeded_count(&self) -> u64 {
        self.succeeded_count
    }

    /// Returns, for each client, the number of requests and pages of scans that were carried out.
    #[must_use]
    pub fn served_counts(&self) -> Vec<u64> {
        self.clients.iter().map(|client| client.served_count).collect()
    }

    /// Returns the clients' requests and answers.
    #[must_use]
    pub fn history(&self) -> &History {
        &self.history
    }

    pub(crate) fn history_mut(&mut self) -> &mut History {
        &mut self.history
    }

    /// Returns the keys that the clients share.
    pub(crate) fn keys(&self) -> impl Iterator<Item = Bytes> + use<> {
        (0..self.workload.key_count).map(key)
    }

    /// Handles a reminder.
    pub fn on_alarm(&mut self, world: &mut World, at: usize, number: u64) {
        if number != NEXT {
            self.clients[at].driver.on_alarm(world, number);
        } else if !self.is_stopping {
            self.begin_request(world, at);
        }
        self.advance(world, at);
    }

    /// Handles the answer to a call.
    pub fn on_answer(&mut self, world: &mut World, at: usize, answered: Answered) {
        self.clients[at].driver.on_answer(world, &mut self.rng, answered);
        self.advance(world, at);
    }

    fn begin_later(&mut self, world: &mut World, at: usize) {
        let pause = self.rng.duration(Duration::from_micros(100), self.workload.think_time_max);
        world.alarm(world.now() + pause, Alarm::Client(at, NEXT));
    }

    fn begin_request(&mut self, world: &mut World, at: usize) {
        let work = self.draw_work(at);
        let client = &mut self.clients[at];
        let name = history::Client(client.name);
        let now = instant(world.now());
        let history = &mut self.history;
        let recorded = recorded_requests(&work, self.workload.key_count)
            .into_iter()
            .map(|(key, request)| (key.clone(), history.call(name, &key, request, now)))
            .collect();
        let request = Request::new(work.clone(), self.policy);
        world.note(format_args!("client {at} begins {work:?}"));
        client.running = Some(PendingRequest { request, work, recorded });
        client.driver.begin(world);
    }

    fn draw_work(&mut self, at: usize) -> Work {
        let number = self.rng.below(self.workload.key_count);
        let key = key(number);
        if self.counters.is_some() {
            return if number.is_multiple_of(2) {
                self.draw_increment(at, key)
            } else {
                self.draw_write(at, key)
            };
        }
        match self.rng.below(100) {
            0..36 => Work::Get { key },
            36..66 => Work::Put(self.draw_pair(at, key)),
            66..73 => Work::Delete { key },
            // A wider range would take the keys that others write between those of the clients.
            73..76 => Work::DeleteRange { range: KeyRange::new(key.clone(), [&key[..], b"\0"].concat()) },
            76..88 => {
                let expected = self.clients[at].seen.get(&key).cloned().flatten();
                let replacement = (!self.rng.happens(100)).then(|| self.draw_value(at));
                Work::CompareAndSwap(CompareAndSwap {
                    key,
                    expected,
                    replacement,
                    ttl_seconds: self.draw_ttl(),
                })
            }
            88..92 => {
                let pairs = self.draw_keys().into_iter().map(|key| self.draw_pair(at, key)).collect();
                Work::BatchPut { pairs }
            }
            92..95 => Work::BatchGet { keys: self.draw_keys() },
            95..97 => Work::BatchDelete { keys: self.draw_keys() },
            _ => {
                let (range, is_reverse) = (self.draw_range(), self.rng.happens(500));
                Work::Scan(Scan { range, limit: 1_000, is_key_only: false, is_reverse })
            }
        }
    }

    /// Returns the next increment of a counter, or a read of it.
    fn draw_increment(&mut self, at: usize, key: Bytes) -> Work {
        let seen = self.clients[at].seen.get(&key).filter(|_| !self.rng.happens(200));
        let Some(expected) = seen.cloned() else { return Work::Get { key } };
        let replacement = Some(Bytes::from((number_of(expected.as_ref()) + 1).to_string()));
        Work::CompareAndSwap(CompareAndSwap { key, expected, replacement, ttl_seconds: 0 })
    }

    /// Returns a read of a key, or a put of a value that no other put has.
    fn draw_write(&mut self, at: usize, key: Bytes) -> Work {
        if self.rng.happens(300) {
            return Work::Get { key };
        }
        Work::Put(Pair { key, value: self.draw_value(at), ttl_seconds: 0 })
    }

    /// Returns a random range: all keys, or those between two of them.
    fn draw_range(&mut self) -> KeyRange {
        let [one, other] = [(); 2].map(|()| self.rng.below(self.workload.key_count));
        if one == other {
            return KeyRange::ALL;
        }
        KeyRange { start_key: key(one.min(other)), end_key: key(one.max(other)) }
    }

    /// Returns two or three different keys.
    fn draw_keys(&mut self) -> Vec<Bytes> {
        let mut numbers: Vec<_> = (0..self.workload.key_count).collect();
        self.rng.shuffle(&mut numbers);
        numbers.truncate(2 + self.rng.place(2));
        numbers.into_iter().map(key).collect()
    }

    fn draw_pair(&mut self, at: usize, key: Bytes) -> Pair {
        Pair { key, value: self.draw_value(at), ttl_seconds: self.draw_ttl() }
    }

    /// Returns a random time to live. Many values live for an hour, which is longer than any run, so none of them may
    /// ever expire.
    fn draw_ttl(&mut self) -> u64 {
        if self.rng.happens(300) { 3_600 } else { 0 }
    }

    fn draw_value(&mut self, at: usize) -> Bytes {
        self.last_value += 1;
        let filling = "x".repeat(self.rng.place(100));
        Bytes::from(format!("{at}-{}-{filling}", self.last_value))
    }

    /// Gives a client's request all events that its driver has.
    fn advance(&mut self, world: &mut World, at: usize) {
        while let SimClient { driver, running: Some(running), served_count, .. } = &mut self.clients[at]
            && let Some(event) = driver.next_event(world, &mut self.rng)
        {
            // A scan of many regions takes long, so each of its pages counts as service for the client.
            *served_count += u64::from(matches!(
                (&running.work, &event),
                (Work::Scan(_), Event::Answer { result: Ok(_), .. })
            ));
            let mut actions = Vec::new();
            running.request.step(instant(world.now()), &mut driver.cache, event, &mut actions);
            if let Some(Action::Finish(result)) = actions.pop_if(|_| running.request.is_finished()) {
                self.finish(world, at, result);
            } else {
                actions.into_iter().for_each(|action| driver.perform(world, &running.request, action));
            }
        }
    }

    fn finish(&mut self, world: &mut World, at: usize, result: client::Result<Reply>) {
        let client = &mut self.clients[at];
        let Some(mut running) = client.running.take() else { return };
        client.driver.end();
        world.note(format_args!("client {at} ends {:?}: {result:?}", running.work));
        if self.policy.has_sessions && result.as_ref().is_err_and(can_learn_more) {
            running.request.run_again();
            client.running = Some(running);
            return client.driver.begin(world);
        }
        running.request.end(&mut client.driver.cache);
        self.finished_count += 1;
        let outcome = match &result {
            Ok(reply) => {
                self.succeeded_count += 1;
                client.served_count += 1;
                client.see(&running.work, reply);
                if let Some(counters) = &mut self.counters {
                    count(counters, &running.work, reply);
                }
                None
            }
            Err(error) if error.is_undetermined() => Some(history::Outcome::Undetermined),
            Err(_) => Some(history::Outcome::Failed),
        };
        if outcome == Some(history::Outcome::Undetermined) {
            self.last_name += 1;
            client.name = self.last_name;
        }
        for (key, call) in running.recorded {
            let of_reply =
                || result.as_ref().map_or(history::Outcome::Failed, |reply| recorded_outcome(&key, reply));
            self.history.reply(call, outcome.clone().unwrap_or_else(of_reply), instant(world.now()));
        }
        self.begin_later(world, at);
    }
}

impl SimClient {
    fn see(&mut self, work: &Work, reply: &Reply) {
        match (work, reply) {
            (Work::Get { key }, Reply::Read(Answer::Value(value))) => {
                self.seen.insert(key.clone(), value.clone());
            }
            (Work::Put(pair), Reply::Written(_)) => {
                self.seen.insert(pair.key.clone(), Some(pair.value.clone()));
            }
            (Work::CompareAndSwap(swap), Reply::Written(Outcome::Swapped { is_swapped, previous })) => {
                let value = if *is_swapped { &swap.replacement } else { previous };
                self.seen.insert(swap.key.clone(), value.clone());
            }
            // The seen values only make it likely that a compare-and-swap succeeds, so some may be outdated.
            (_, Reply::Read(_) | Reply::Written(_) | Reply::Parts(_)) => {}
        }
    }
}

/// Notes what an answer tells of a counter.
fn count(counters: &mut BTreeMap<Bytes, Counter>, work: &Work, reply: &Reply) {
    let (key, value, is_increment) = match (work, reply) {
        (Work::Get { key }, Reply::Read(Answer::Value(value))) => (key, value, false),
        (Work::CompareAndSwap(swap), Reply::Written(Outcome::Swapped { is_swapped, previous })) => {
            (&swap.key, if *is_swapped { &swap.replacement } else { previous }, *is_swapped)
        }
        (_, Reply::Read(_) | Reply::Written(_) | Reply::Parts(_)) => return,
    };
    let counter = counters.entry(key.clone()).or_default();
    counter.value = counter.value.max(number_of(value.as_ref()));
    counter.increment_count += u64::from(is_increment);
}

/// Returns the value of a counter; zero for a key that does not exist or is none.
fn number_of(value: Option<&Bytes>) -> u64 {
    value.and_then(|value| std::str::from_utf8(value).ok()?.parse().ok()).unwrap_or_default()
}

/// Converts a call in the way that the wire and the server do.
pub(crate) fn body_of(call: client::core::Call) -> CallBody {
    let context = RequestContext {
        region_id: call.region.id,
        peer: Some((call.peer.id, call.peer.store_id)),
        epoch: Some(call.region.epoch),
        // A region takes its loads one at a time, so the others go the way of an application's writes.
        is_load: call.work.may_be_load() && call.peer.id.0.is_multiple_of(2),
        ..RequestContext::default()
    };
    match Body::from(call.work) {
        Body::Write(command) => {
            CallBody::Write(context, types::Request { session: call.stamp, owner: 0, command })
        }
        Body::Read(query) => CallBody::Read(context, query),
    }
}

/// Converts an answer to the client's reply.
pub(crate) fn reply_of(body: AnswerBody) -> Result<Reply, CallError> {
    match body {
        AnswerBody::Written(Ok(outcome)) => Ok(Reply::Written(outcome)),
        AnswerBody::Read(Ok(answer)) => Ok(Reply::Read(answer)),
        AnswerBody::Written(Err(error)) | AnswerBody::Read(Err(error)) => Err(call_error(error)),
        AnswerBody::Refused => Err(CallError::NotSent("connection refused".to_owned())),
        AnswerBody::Broken => Err(CallError::Unanswered("connection lost".to_owned())),
        AnswerBody::Placement(_)
        | AnswerBody::Admin(_)
        | AnswerBody::Cut(_)
        | AnswerBody::Page(_)
        | AnswerBody::Journal(_) => Err(CallError::Unanswered("no answer to this".to_owned())),
    }
}

/// Converts a store's error in the way that the wire does.
fn call_error(error: store::Error) -> CallError {
    CallError::Region(match error {
        store::Error::StoreNotMatch { .. } => RegionError::StoreNotMatch,
        store::Error::RegionNotFound(_) => RegionError::RegionNotFound,
        store::Error::PeerMismatch { .. } => RegionError::PeerMismatch,
        store::Error::NotLeader { leader, .. } => RegionError::NotLeader { leader },
        store::Error::NotInitialized(_) => RegionError::NotInitialized,
        store::Error::StaleTerm => RegionError::StaleTerm,
        store::Error::EpochNotMatch { current } => RegionError::EpochNotMatch { current },
        store::Error::KeyNotInRegion { .. } => RegionError::KeyNotInRegion,
        store::Error::Invalid(reason) | store::Error::Refused(reason) => return CallError::Refused(reason),
        other @ store::Error::Changing { .. } => RegionError::Other(other.to_string()),
        store::Error::EntryTooLarge { size_bytes, .. } => RegionError::EntryTooLarge { size_bytes },
        store::Error::Session(refusal) => RegionError::Session(refusal),
        store::Error::Busy { reason, retry_after } => {
            RegionError::Busy { reason: reason.to_owned(), retry_after }
        }
        store::Error::DiskFull(_) => RegionError::DiskFull,
        store::Error::ReadIndexNotReady(_) => RegionError::ReadIndexNotReady,
        store::Error::DataNotReady(_) => RegionError::DataNotReady,
        store::Error::Undetermined(reason) => RegionError::Undetermined(reason.to_owned()),
        store::Error::Stopping => RegionError::Other("the store is stopping".to_owned()),
    })
}

/// Returns whether placement's answer is a region that begins at a key.
pub(crate) fn begins_at(body: &AnswerBody, key: &Bytes) -> bool {
    matches!(
        body,
        AnswerBody::Placement(Ok(placement::Answer::Local(LocalAnswer::FindRegion(Some(route))))) if route.region.range.start_key == *key
    )
}

/// Puts placement's answer into the cache.
pub(crate) fn learn(cache: &mut RegionCache, body: AnswerBody) -> Result<(), String> {
    match body {
        AnswerBody::Placement(Ok(placement::Answer::Local(LocalAnswer::FindRegion(Some(route))))) => {
            let leader = route.leader_or_stand_in();
            cache.insert(route.region, leader);
            Ok(())
        }
        AnswerBody::Placement(Ok(_)) => Err("placement knows no region there".to_owned()),
        AnswerBody::Placement(Err(error)) => Err(error.to_string()),
        AnswerBody::Refused => Err("connection refused".to_owned()),
        AnswerBody::Written(_)
        | AnswerBody::Read(_)
        | AnswerBody::Admin(_)
        | AnswerBody::Cut(_)
        | AnswerBody::Page(_)
        | AnswerBody::Journal(_)
        | AnswerBody::Broken => Err("connection lost".to_owned()),
    }
}

/// Returns whether a write of unknown outcome may run again. After its session has expired that would not help.
fn can_learn_more(error: &client::Error) -> bool {
    error.is_undetermined() && !matches!(error.cause(), Cause::Region(RegionError::Session(_)))
}

/// Begins new sessions with placement's timestamps.
pub(crate) fn renew_sessions(cache: &mut RegionCache, now: Instant, body: AnswerBody) -> Result<(), String> {
    let AnswerBody::Placement(Ok(placement::Answer::Leader(LeaderAnswer::AllocateTimestamps(last)))) = body
    else {
        return Err("placement gave no timestamps".to_owned());
    };
    let end = last.version() + 1;
    cache.sessions.renew(now, end - u64::from(SESSION_COUNT)..end);
    Ok(())
}

fn recorded_requests(work: &Work, key_count: u64) -> Vec<(Bytes, history::Request)> {
    let bytes = |value: &Option<Bytes>| value.as_ref().map(|value| value.to_vec());
    let put = |pair: &Pair| (pair.key.clone(), history::Request::Put { value: pair.value.to_vec() });
    match work {
        Work::Put(pair) => vec![put(pair)],
        Work::BatchPut { pairs } => pairs.iter().map(put).collect(),
        Work::Delete { key } => vec![(key.clone(), history::Request::Delete)],
        Work::BatchDelete { keys } => {
            keys.iter().map(|key| (key.clone(), history::Request::Delete)).collect()
        }
        Work::CompareAndSwap(swap) => {
            let (expected, replacement) = (bytes(&swap.expected), bytes(&swap.replacement));
            vec![(swap.key.clone(), history::Request::CompareAndSwap { expected, replacement })]
        }
        Work::Get { key } => vec![(key.clone(), history::Request::Get)],
        Work::BatchGet { keys } => keys.iter().map(|key| (key.clone(), history::Request::Get)).collect(),
        Work::Scan(scan) => (0..key_count)
            .map(key)
            .filter(|key| scan.range.contains_key(key))
            .map(|key| (key, history::Request::Get))
            .collect(),
        Work::DeleteRange { range } => vec![(range.start_key.clone(), history::Request::Delete)],
        Work::KeyTtl { .. } | Work::Checksum { .. } | Work::Txn(_) => Vec::new(),
    }
}

fn recorded_outcome(key: &Bytes, reply: &Reply) -> history::Outcome {
    let bytes = |value: Option<&Bytes>| value.map(|value| value.to_vec());
    match reply {
        Reply::Read(Answer::Value(value)) => history::Outcome::Value(bytes(value.as_ref())),
        Reply::Read(Answer::Pairs(pairs)) => history::Outcome::Value(bytes(
            pairs.iter().find(|(found, _)| found == key).map(|(_, value)| value),
        )),
        Reply::Written(Outcome::Swapped { is_swapped, previous }) => {
            history::Outcome::Swapped { is_swapped: *is_swapped, previous: bytes(previous.as_ref()) }
        }
        Reply::Read(Answer::Ttl(_) | Answer::Checksum { .. } | Answer::Txn(_))
        | Reply::Parts(_)
        | Reply::Written(Outcome::Done | Outcome::Placement { .. } | Outcome::Txn(_)) => {
            history::Outcome::Done
        }
    }
}

/// Returns the key of a number below a hundred. The keys have the order of the numbers.
#[must_use]
pub fn key(number: u64) -> Bytes {
    Bytes::from(format!("key-{number:02}"))
}

/// Converts true time to the clients' time. Clients need no clocks of their own, since no check depends on them.
pub(crate) fn instant(moment: Moment) -> Instant {
    Instant(moment.0)
}
