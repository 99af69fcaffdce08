//! The shell of the client, which carries out the actions of [`crate::core`] on tokio and tonic.
//!
//! The task that awaits a request drives it, and each connection has a task of its own. Calls to a store wait in a
//! queue until its stream can take them. So a message carries all calls that have arrived in the meantime, without a
//! delay or a timer for each call.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "I/O shell")]

mod link;
mod lookups;
mod message;
mod placement;
mod unary;
mod watch;

use std::{
    collections::BTreeMap,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
pub use net::Credentials;
use parking_lot::{Mutex, RwLock};
pub use placement::Split;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};
use types::{ClusterId, KeyMode, KeyRange, KeyspacePart, PeerIdentity, Region, StoreId, txn::Timestamp};
pub use watch::Watch;

use self::{link::Link, lookups::Routing, placement::Placement};
use crate::{
    Cause, Error, Result,
    core::{
        Action, Attempt, Call, CallError, CallResult, CallTerms, Event, PartId, Position, Question, Reply,
        Request, RetryPolicy, SessionCalls, Work,
    },
    limits,
};

/// The most timestamps of one request. Placement gives no more.
const TIMESTAMP_BATCH_MAX: usize = 8_192;

/// The options of a client.
#[derive(Clone, Debug)]
pub struct Options {
    pub retry: RetryPolicy,
    /// The number of connections to each store, with one stream each. One of them carries about half a million small
    /// writes per second.
    pub streams_per_store: usize,
    pub credentials: Credentials,
}

impl Default for Options {
    fn default() -> Self {
        Options { retry: RetryPolicy::default(), streams_per_store: 1, credentials: Credentials::default() }
    }
}

/// The driver that carries out requests.
pub(crate) struct Driver {
    options: Options,
    clock: Clock,
    placement: Arc<Placement>,
    first_endpoints: Arc<[String]>,
    timestamps: Timestamps,
    routing: Arc<Routing>,
    stores: RwLock<BTreeMap<StoreId, Vec<Arc<Link>>>>,
    /// Distributes calls over the streams of a store.
    turn: AtomicUsize,
    /// The keyspace of [`crate::Client::in_keyspace`].
    pub(crate) keyspace: Option<KeyspacePart>,
    /// True if raw requests use API V2: in a keyspace, and for a [`crate::Loader`] of a cluster with keyspaces.
    pub(crate) has_keyspaces: bool,
    /// The owner of the restore for which a [`crate::Loader`] writes, or zero.
    pub(crate) owner: u64,
    /// True if its batch puts are parts of a bulk load.
    pub(crate) is_loading: bool,
    /// False if calls [outlast](CallTerms::without_deadline) the deadlines of their requests.
    pub(crate) has_deadlines: bool,
}

/// The time of a client, from its start.
#[derive(Clone, Copy)]
struct Clock(Instant);

impl Clock {
    fn now(self) -> types::Instant {
        types::Instant::ZERO + self.0.elapsed()
    }
}

/// An action with its bounds, which no longer needs its request.
enum Task {
    Send(Call, CallTerms),
    LookUp(Question, types::Instant),
    Wait(types::Instant),
}

impl Task {
    fn of(request: &Request, action: Action) -> (PartId, Task) {
        match action {
            Action::Send { part, call } => {
                let terms = request.terms(part, &call);
                (part, Task::Send(call, terms))
            }
            Action::LookUp { part, position, newer_than } => {
                (part, Task::LookUp(Question::Region { position, newer_than }, request.deadline()))
            }
            Action::BeginSession { part } => (part, Task::LookUp(Question::Sessions, request.deadline())),
            Action::Wait { part, until } => (part, Task::Wait(until)),
            Action::Finish(_) => unreachable!("it is taken out before"),
        }
    }
}

/// A request in progress. When it is dropped, its numbers are given back.
pub(crate) struct Execution<D: Deref<Target = Driver>> {
    driver: D,
    request: Request,
    session: Option<SharedCalls>,
}

/// The state of a [`crate::Session`], which its requests share.
pub(crate) type SharedCalls = Arc<Mutex<SessionCalls>>;

impl Driver {
    /// Connects for a tool, whose attempts go on while they make progress.
    pub(crate) async fn connect_without_deadlines(addresses: &[String], options: Options) -> Result<Driver> {
        let mut driver = Driver::connect(addresses, options).await?;
        driver.has_deadlines = false;
        Ok(driver)
    }

    /// Learns the cluster from the given addresses.
    pub(crate) async fn connect(addresses: &[String], options: Options) -> Result<Driver> {
        Driver::connect_as(addresses, options, KeyMode::Raw).await
    }

    /// `key_mode` counts if the cluster names none.
    pub(crate) async fn connect_as(
        addresses: &[String],
        mut options: Options,
        key_mode: KeyMode,
    ) -> Result<Driver> {
        let joined = Placement::join(addresses, options.credentials.clone(), key_mode).await;
        let placement = joined.map_err(|reason| Error::TimedOutBeforeSending(Cause::Placement(reason)))?;
        options.retry.has_sessions &= placement.session_holder.is_some();
        let clock = Clock(Instant::now());
        Ok(Driver {
            options,
            clock,
            routing: Routing::new(Arc::clone(&placement), clock),
            first_endpoints: placement.endpoints(),
            placement,
            timestamps: Timestamps::default(),
            stores: RwLock::default(),
            turn: AtomicUsize::new(0),
            keyspace: None,
            has_keyspaces: false,
            owner: 0,
            is_loading: false,
            has_deadlines: true,
        })
    }

    /// Puts a deletion by transactions into the audit trail. The stores see only their single keys.
    pub(crate) async fn record_deletion(&self, range: &KeyRange) -> Result<()> {
        let (KeyRange { start_key, end_key }, keyspace_id) =
            (range.clone(), self.keyspace.map(KeyspacePart::id));
        let request = proto::admin::RecordDeletionRequest { start_key, end_key, keyspace_id };
        let recorded = self.placement.record_deletion(request).await;
        recorded.map_err(|reason| Error::Failed(Cause::NotSent(format!("record the deletion: {reason}"))))
    }

    /// Returns a driver for one keyspace.
    pub(crate) fn in_keyspace(&self, part: KeyspacePart) -> Driver {
        let mut driver = self.sibling();
        (driver.keyspace, driver.has_keyspaces) = (Some(part), !part.is_txn());
        driver
    }

    /// Returns a driver with connections of its own, which shares this one's knowledge of regions.
    pub(crate) fn sibling(&self) -> Driver {
        Driver {
            options: self.options.clone(),
            placement: Arc::clone(&self.placement),
            first_endpoints: Arc::clone(&self.first_endpoints),
            timestamps: Timestamps::default(),
            routing: Arc::clone(&self.routing),
            stores: RwLock::default(),
            turn: AtomicUsize::new(0),
            ..*self
        }
    }

    /// Returns the cluster that it speaks to.
    pub(crate) fn cluster_id(&self) -> ClusterId {
        self.placement.cluster_id()
    }

    pub(crate) fn key_mode(&self) -> KeyMode {
        self.placement.key_mode
    }

    /// Returns a new timestamp. It waits for an election of placement's leader.
    pub(crate) async fn timestamp(&self) -> Result<Timestamp> {
        let (began, retry) = (self.now(), &self.options.retry);
        loop {
            match self.call_until(began + retry.request_time(), self.timestamps.next(&self.placement)).await {
                Err(_) if self.now().since(began) + limits::LOCK_PAUSE_MAX < retry.operation_timeout => {
                    sleep(limits::LOCK_PAUSE_MAX).await
                }
                result => return result.map_err(|reason| Error::Failed(Cause::Placement(reason))),
            }
        }
    }

    /// Waits for an answer of placement, but not beyond a deadline.
    async fn call_until<T>(
        &self,
        deadline: types::Instant,
        answer: impl Future<Output = std::result::Result<T, String>>,
    ) -> std::result::Result<T, String> {
        timeout(deadline.since(self.now()), answer)
            .await
            .unwrap_or_else(|_| Err("placement is unresponsive".to_owned()))
    }

    pub(crate) fn has_backlog(&self) -> bool {
        self.stores.read().values().flatten().any(|link| link.has_backlog.load(Ordering::Relaxed))
    }

    pub(crate) fn retry_policy(&self) -> RetryPolicy {
        self.options.retry
    }

    /// Returns the addresses that the cluster had when the client connected.
    pub(crate) fn endpoints(&self) -> &[String] {
        &self.first_endpoints
    }

    /// Returns the region that holds a key, as placement knows it.
    pub(crate) async fn find_region(&self, key: Bytes) -> Result<Region> {
        let found = self.call_until(self.deadline(), self.placement.region(&Position::At(key))).await;
        Ok(found.map_err(|reason| Error::Failed(Cause::Placement(reason)))?.0)
    }

    /// Returns the regions of a range, as placement knows them.
    pub(crate) async fn regions(&self, range: KeyRange) -> Result<Vec<(Region, Option<PeerIdentity>)>> {
        self.call_until(self.deadline(), self.placement.regions(range))
            .await
            .map_err(|reason| Error::Failed(Cause::Placement(reason)))
    }

    /// Splits regions at these keys.
    pub(crate) async fn split(&self, keys: Vec<Bytes>) -> Result<Split> {
        let mut all = Split { finished_percent: 0, born: Vec::new() };
        let (mut finished, call_count) = (0, keys.len().div_ceil(limits::SPLIT_KEYS_MAX).max(1));
        for at in 0..call_count {
            let part = keys.iter().skip(at * limits::SPLIT_KEYS_MAX).take(limits::SPLIT_KEYS_MAX);
            let part: Vec<Bytes> = part.cloned().collect();
            let key_count = part.len().max(1) as u64;
            let split = self.placement.split(part).await;
            let split = split.map_err(|reason| Error::Undetermined(Cause::Placement(reason)))?;
            finished += split.finished_percent * key_count;
            all.born.extend(split.born);
        }
        all.finished_percent = finished / (keys.len() as u64).max(1);
        Ok(all)
    }

    /// Carries out one request, perhaps of a session.
    pub(crate) async fn run(&self, work: Work, session: Option<SharedCalls>) -> Result<Reply> {
        Execution::new(self, work, self.options.retry, session).run().await
    }

    /// Carries out a request with several concurrent actions.
    async fn run_parts(
        &self,
        request: &mut Request,
        mut actions: Vec<Action>,
        session: Option<&Mutex<SessionCalls>>,
    ) -> Result<Reply> {
        let mut under_way = FuturesUnordered::new();
        loop {
            for action in actions.drain(..) {
                match action {
                    Action::Finish(result) => return result,
                    Action::Send { .. }
                    | Action::LookUp { .. }
                    | Action::BeginSession { .. }
                    | Action::Wait { .. } => {
                        under_way.push(self.perform(Task::of(request, action), session));
                    }
                }
            }
            let event = under_way.next().await.expect("a request with nothing under way has finished");
            self.step(request, event, &mut actions);
        }
    }

    fn step(&self, request: &mut Request, event: Event, actions: &mut Vec<Action>) {
        let now = self.now();
        let cache = &mut self.routing.state.lock().cache;
        request.step(now, cache, event, actions);
        if cache.sessions.is_old(now) {
            cache.sessions.renew_later(now);
            tokio::spawn(Arc::clone(&self.routing).request(Question::Sessions));
        }
    }

    pub(crate) fn now(&self) -> types::Instant {
        self.clock.now()
    }

    fn deadline(&self) -> types::Instant {
        self.now() + self.options.retry.request_time()
    }

    /// Carries out an action, and returns the event that answers it.
    async fn perform(&self, (part, task): (PartId, Task), session: Option<&Mutex<SessionCalls>>) -> Event {
        match task {
            Task::Send(call, terms) => {
                let result = match session {
                    Some(session) => Box::pin(self.send_in(session, call, terms)).await,
                    None => self.send(call, terms, None).await,
                };
                Event::Answer { part, result: result.map(|(reply, _)| reply) }
            }
            Task::LookUp(question, deadline) => Event::LookedUp {
                part,
                result: Box::pin(self.call_until(deadline, self.routing.learn(question))).await,
            },
            Task::Wait(until) => {
                sleep(until.since(self.now())).await;
                Event::Wake { part }
            }
        }
    }

    /// Sends a call of a session.
    async fn send_in(&self, session: &Mutex<SessionCalls>, call: Call, terms: CallTerms) -> CallResult {
        let mut attempt = session.lock().begin(self.now(), &call);
        loop {
            let result = self.send(call.clone(), terms, Some(&attempt)).await;
            let token = result.as_ref().map(|(_, token)| *token).map_err(|_| ());
            let next = session.lock().on_answer(self.now(), &call, &attempt, token);
            match next {
                Some(next) => attempt = next,
                None => return result,
            }
        }
    }

    async fn send(&self, call: Call, terms: CallTerms, attempt: Option<&Attempt>) -> CallResult {
        let link = self.link(attempt.map_or(call.peer, |attempt| attempt.peer).store_id);
        let is_replica_read = attempt.is_some_and(|attempt| attempt.replica_read.is_some());
        let terms = if self.has_deadlines { terms } else { terms.without_deadline() };
        let terms = if is_replica_read { terms.for_replica() } else { terms };
        let has_keyspaces = self.has_keyspaces
            || (matches!(call.work, Work::Txn(_)) && self.key_mode() == KeyMode::Keyspaces);
        let message = message::encode(call, attempt, terms.timeout, has_keyspaces, self)?;
        let mut result = link
            .call(message, terms)
            .await
            .unwrap_or_else(|_| Err(CallError::Unanswered("the client is closed".to_owned())));
        if self.has_keyspaces {
            message::encode_keys(&mut result);
        }
        result
    }

    fn link(&self, store_id: StoreId) -> Arc<Link> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        if let Some(links) = self.stores.read().get(&store_id) {
            return links[turn % links.len()].clone();
        }
        let mut stores = self.stores.write();
        let new_link = || Link::new(store_id, self.placement.clone(), self.clock);
        let count = self.options.streams_per_store.max(1);
        let links =
            stores.entry(store_id).or_insert_with(|| std::iter::repeat_with(new_link).take(count).collect());
        links[turn % links.len()].clone()
    }
}

impl<D: Deref<Target = Driver>> Execution<D> {
    pub(crate) fn new(
        driver: D,
        work: Work,
        policy: RetryPolicy,
        session: Option<SharedCalls>,
    ) -> Execution<D> {
        let mut request = Request::new(work, policy);
        request.is_load = driver.is_loading;
        Execution { driver, request, session }
    }

    /// Runs the request to its end.
    pub(crate) async fn run(&mut self) -> Result<Reply> {
        let Execution { driver, request, session } = self;
        let session = session.as_deref();
        let mut actions = Vec::with_capacity(1);
        let mut event = Event::Start;
        // Nearly every request has only one action in progress at a time, and needs no set of futures.
        loop {
            driver.step(request, event, &mut actions);
            match actions.pop() {
                Some(Action::Finish(result)) => return result,
                Some(action) if actions.is_empty() => {
                    event = driver.perform(Task::of(request, action), session).await
                }
                Some(action) => {
                    actions.push(action);
                    return Box::pin(driver.run_parts(request, actions, session)).await;
                }
                None => unreachable!("a request with nothing under way has finished"),
            }
        }
    }

    /// Prepares another run, see [`Request::run_again`].
    pub(crate) fn run_again(&mut self) {
        self.request.run_again();
    }
}

impl<D: Deref<Target = Driver>> Drop for Execution<D> {
    fn drop(&mut self) {
        if self.request.has_numbers() {
            self.request.end(&mut self.driver.routing.state.lock().cache);
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        for link in self.stores.get_mut().values().flatten() {
            link.close();
        }
    }
}

type Caller = oneshot::Sender<std::result::Result<Timestamp, String>>;

/// Timestamps for transactions. One request is under way at a time, and the next one serves all callers that came meanwhile.
/// It holds those callers, or `None` while no request is under way.
#[derive(Default)]
struct Timestamps(Arc<Mutex<Option<Vec<Caller>>>>);

impl Timestamps {
    async fn next(&self, placement: &Arc<Placement>) -> std::result::Result<Timestamp, String> {
        let (caller, answer) = oneshot::channel();
        {
            let mut waiting = self.0.lock();
            if waiting.is_none() {
                tokio::spawn(serve_timestamps(Arc::clone(&self.0), Arc::clone(placement)));
            }
            waiting.get_or_insert_default().push(caller);
        }
        answer.await.unwrap_or_else(|_| Err("the client is closed".to_owned()))
    }
}

/// Asks placement until no caller waits.
async fn serve_timestamps(waiting: Arc<Mutex<Option<Vec<Caller>>>>, placement: Arc<Placement>) {
    loop {
        let callers: Vec<_> = {
            let mut waiting = waiting.lock();
            waiting.take_if(|callers| callers.is_empty());
            let Some(callers) = waiting.as_mut() else { return };
            callers.drain(..callers.len().min(TIMESTAMP_BATCH_MAX)).collect()
        };
        let batch = placement.timestamps(u32::try_from(callers.len()).unwrap_or(u32::MAX)).await;
        for (at, caller) in (0..).zip(callers) {
            drop(caller.send(batch.clone().map(|batch| Timestamp(batch.start + at))));
        }
    }
}
