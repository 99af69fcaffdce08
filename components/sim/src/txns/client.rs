//! The cluster as one life of a transactional client sees it. The client may die or freeze before any call. It loses answers, asks
//! followers, and its requests may come again seconds later.

use std::{
    cell::{Cell, RefCell},
    future::pending,
    pin::pin,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use client::{
    Cause, Error,
    core::{
        Action, CallError, Event, Position, RegionCache, Reply, Request, RetryPolicy, Work,
        txn::{self, Cluster, TxnWork},
    },
    limits::{CALL_TIMEOUT, PLACEMENT_TIMEOUT},
};
use futures::{
    FutureExt, StreamExt,
    channel::oneshot,
    future::{AbortHandle, Either, abortable, select},
    stream::FuturesUnordered,
};
use placement::{AllocateTimestamps, FindRegion, PlacementRequest};
use types::{
    Answer, Instant, Outcome, ReplicaRead, StoreId,
    txn::{Guard, Heartbeat, Prewrite, Targets, Timestamp, TxnAnswer, TxnCommand, TxnOutcome, TxnQuery},
};

use super::{
    Shared,
    bank::{RECEIPT, audit},
};
use crate::{
    clients::{begins_at, body_of, learn, reply_of},
    driver::keys_of,
    world::{AnswerBody, CallBody},
};

#[derive(Clone)]
pub(super) struct SimClient(Rc<Life>);

struct Life {
    shared: Rc<Shared>,
    cache: Rc<RefCell<RegionCache>>,
    /// The calls until the client dies or freezes.
    calls_left: Cell<u64>,
    /// Dropped at its death.
    alive: Cell<Option<oneshot::Sender<()>>>,
    frozen_until: Cell<Instant>,
    /// True if it sends what Rust's stock client sends.
    is_like_rust: bool,
    /// The share of its reads that go to a random replica, in thousandths.
    replica_read_permille: Cell<u64>,
}

pub(super) struct Heart(AbortHandle);

impl SimClient {
    /// Returns a client, and the end of its life.
    pub(super) fn new(
        shared: &Rc<Shared>,
        cache: &Rc<RefCell<RegionCache>>,
        call_count: u64,
    ) -> (SimClient, oneshot::Receiver<()>) {
        let (alive, death) = oneshot::channel();
        let life = Life {
            shared: Rc::clone(shared),
            cache: Rc::clone(cache),
            calls_left: Cell::new(call_count),
            alive: Cell::new(Some(alive)),
            frozen_until: Cell::default(),
            is_like_rust: shared.happens(300),
            replica_read_permille: Cell::new(300),
        };
        (SimClient(Rc::new(life)), death)
    }

    pub(super) async fn request<C: PlacementRequest>(&self, question: C) -> Option<C::Answer> {
        let AnswerBody::Placement(Ok(answer)) = self.call_placement(question.into()).await else {
            return None;
        };
        C::unwrap(answer).ok()
    }

    pub(super) fn is_like_rust(&self) -> bool {
        self.0.is_like_rust
    }

    /// Returns the outcome of a step in each of its regions.
    pub(super) async fn send(&self, command: TxnCommand) -> Option<Vec<TxnOutcome>> {
        let Reply::Parts(parts) = self.carry_out(command.into()).await.ok()? else { return None };
        let outcome = |(_, reply)| {
            if let Reply::Written(Outcome::Txn(outcome)) = reply { Some(*outcome) } else { None }
        };
        parts.into_iter().map(outcome).collect()
    }

    /// Returns the answer of the first region to a query.
    pub(super) async fn query(&self, query: TxnQuery) -> Option<TxnAnswer> {
        let Reply::Parts(mut parts) = self.carry_out(query.into()).await.ok()? else { return None };
        if let (_, Reply::Read(Answer::Txn(answer))) = parts.pop()? { Some(answer) } else { None }
    }

    async fn call_placement(&self, call: placement::Call) -> AnswerBody {
        let stores = self.0.shared.port.store_ids();
        let store_id = if stores.is_empty() { StoreId(0) } else { self.0.shared.pick(&stores) };
        self.call(store_id, CallBody::Placement(call), PLACEMENT_TIMEOUT).await
    }

    async fn call(&self, store_id: StoreId, body: CallBody, timeout: Duration) -> AnswerBody {
        let Life { shared, calls_left, alive, frozen_until, .. } = &*self.0;
        if calls_left.replace(calls_left.get().wrapping_sub(1)) == 0 {
            let dies = shared.happens(600);
            frozen_until.set(if dies {
                Instant::MAX
            } else {
                self.now() + shared.skewed(Duration::from_secs(8))
            });
            alive.set(alive.take().filter(|_| !dies));
        }
        match frozen_until.get() {
            Instant::MAX => pending().await,
            until if until > self.now() => self.sleep(until.since(self.now())).await,
            _ => {}
        }
        let may_fail = matches!(body, CallBody::Write(..)) && !shared.is_stopping.get();
        if may_fail && shared.happens(if prewrite_of(&body).is_some() { 200 } else { 30 }) {
            let (client, copy, delay) = (self.clone(), body.clone(), shared.skewed(Duration::from_secs(6)));
            shared.spawn(async move {
                client.sleep(delay).await;
                client.exchange(store_id, copy, timeout).await;
            });
        }
        let is_lost = may_fail && shared.happens(50);
        let answer = self.exchange(store_id, body, timeout).await;
        if is_lost { AnswerBody::Broken } else { answer }
    }

    /// Sends a request, and checks its answer.
    async fn exchange(&self, store_id: StoreId, body: CallBody, timeout: Duration) -> AnswerBody {
        let shared = &self.0.shared;
        let expected = prewrite_of(&body).map(|request| shared.answers.borrow_mut().expect(request));
        let is_read = matches!(body, CallBody::Read(..));
        let (call, end) = (pin!(shared.port.call(store_id, body)), pin!(self.sleep(timeout)));
        let Either::Left((answer, _)) = select(call, end).await else {
            shared.unanswered_read_count.update(|count| count + u64::from(is_read));
            return AnswerBody::Broken;
        };
        if let (Some(expected), AnswerBody::Written(Ok(Outcome::Txn(outcome)))) = (&expected, &answer) {
            shared.answers.borrow_mut().check(expected, outcome, &mut shared.book.borrow_mut());
        }
        answer
    }

    async fn perform(&self, action: Action) -> Event {
        match action {
            Action::Send { part, mut call } => {
                self.vary(&mut call.work);
                let is_replica_read = self.0.shared.happens(self.0.replica_read_permille.get());
                let follower = is_replica_read.then(|| self.0.shared.pick(&call.region.peers));
                let follower = follower.filter(|_| !call.work.is_write());
                let is_at_follower = follower.is_some_and(|peer| peer.id != call.peer.id);
                call.peer = follower.unwrap_or(call.peer);
                let (region, store_id, mut body) =
                    (Arc::clone(&call.region), call.peer.store_id, body_of(call));
                let mut read_ts = None;
                if let CallBody::Read(context, query) = &mut body {
                    read_ts = query.txn().map(TxnQuery::ts).filter(|ts| *ts != Timestamp::MAX);
                    context.replica_read = follower.map(|_| ReplicaRead::default());
                }
                let result: Result<Reply, CallError> =
                    reply_of(self.call(store_id, body, CALL_TIMEOUT).await);
                if let Some(ts) = read_ts.filter(|_| result.is_ok()) {
                    self.0.shared.answers.borrow_mut().on_read(&region.range, ts);
                    self.0.shared.follower_read_count.update(|count| count + u64::from(is_at_follower));
                }
                Event::Answer { part, result }
            }
            Action::LookUp { part, position, newer_than } => {
                let is_known = self.0.cache.borrow().is_newer(&position, newer_than);
                Event::LookedUp { part, result: if is_known { Ok(()) } else { self.look_up(position).await } }
            }
            Action::Wait { part, until } => {
                self.sleep(until.since(self.now())).await;
                Event::Wake { part }
            }
            Action::BeginSession { .. } | Action::Finish(_) => {
                unreachable!("a transaction has no session, and the end is taken out")
            }
        }
    }

    /// Gives a request the form that stock clients send. Go's leaves the keys unchecked that no rival writes. Rust's resolves whole
    /// regions, and expects no pushed locks.
    fn vary(&self, work: &mut Work) {
        let Work::Txn(TxnWork::Write(command)) = work else { return };
        if let TxnCommand::Prewrite(prewrite) = &mut **command
            && !prewrite.for_update_ts.is_zero()
        {
            let receipts = prewrite.mutations.iter_mut().filter(|mutation| mutation.key.starts_with(RECEIPT));
            receipts.for_each(|mutation| mutation.guard = Guard::Blind);
        }
        if !self.0.is_like_rust {
            return;
        }
        if let TxnCommand::Resolve(resolve) = &mut **command {
            resolve.targets = Targets::of(Vec::new());
        } else if let TxnCommand::Prewrite(prewrite) = &mut **command {
            (prewrite.min_commit_ts, prewrite.max_commit_ts) = (Timestamp::ZERO, Timestamp::ZERO);
        }
    }

    /// Lets another client read all accounts from a random replica, at a new timestamp.
    fn spawn_rival_reader(&self) {
        let shared = Rc::clone(&self.0.shared);
        let (reader, _) = SimClient::new(&shared, &self.0.cache, u64::MAX);
        reader.0.replica_read_permille.set(1_000);
        self.0.shared.spawn(async move { drop(audit(&reader, &shared, None).await) });
    }

    async fn look_up(&self, position: Position) -> Result<(), String> {
        let (key, end) = keys_of(position);
        let mut answer = self.call_placement(FindRegion::ByKey(key).into()).await;
        if let Some(end) = end.filter(|end| begins_at(&answer, end)) {
            answer = self.call_placement(FindRegion::BeforeKey(end).into()).await;
        }
        learn(&mut self.0.cache.borrow_mut(), answer)
    }
}

impl Cluster for SimClient {
    type Heart = Heart;

    async fn carry_out(&self, work: Work) -> client::Result<Reply> {
        if let Work::Txn(TxnWork::Write(command)) = &work
            && let TxnCommand::Prewrite(prewrite) = &**command
        {
            self.0.shared.book.borrow_mut().on_prewrite(prewrite);
            if self.0.shared.has_rival_readers.get() && !self.0.shared.is_stopping.get() {
                self.spawn_rival_reader();
                // The read comes before the prewrite, or while that is in flight.
                if self.0.shared.happens(300) {
                    self.sleep(Duration::from_millis(30)).await;
                }
            }
        }
        let (mut request, mut event) = (Request::new(work, RetryPolicy::default()), Event::Start);
        let (mut under_way, mut actions) = (FuturesUnordered::new(), Vec::new());
        loop {
            request.step(self.now(), &mut self.0.cache.borrow_mut(), event, &mut actions);
            for action in actions.drain(..) {
                if let Action::Finish(result) = action {
                    return result;
                }
                under_way.push(self.perform(action));
            }
            event = under_way.next().await.expect("a request with nothing under way has finished");
        }
    }

    async fn timestamp(&self) -> client::Result<Timestamp> {
        for _ in 0..5 {
            if let Some(timestamp) = self.request(AllocateTimestamps { count: 1 }).await {
                return Ok(Timestamp(timestamp.version()));
            }
            self.sleep(Duration::from_millis(50)).await;
        }
        Err(Error::Failed(Cause::Placement("no timestamp came".to_owned())))
    }

    fn has_keyspaces(&self) -> bool {
        false
    }

    fn now(&self) -> Instant {
        self.0.shared.port.time()
    }

    async fn sleep(&self, time: Duration) {
        self.0.shared.port.pass(time).await;
    }

    fn detach(&self, command: TxnCommand) {
        // A program may end as soon as it has its answer.
        if self.0.shared.happens(30) {
            return;
        }
        let client = self.clone();
        self.0.shared.spawn(async move { drop(client.carry_out(command.into()).await) });
    }

    fn start_heart(&self, first: Heartbeat) -> Heart {
        let client = self.clone();
        let (beating, handle) = abortable(async move { txn::keep_alive(&client, first).await });
        self.0.shared.spawn(beating.map(drop));
        Heart(handle)
    }
}

impl Drop for Heart {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn prewrite_of(body: &CallBody) -> Option<&Prewrite> {
    let CallBody::Write(_, request) = body else { return None };
    let TxnCommand::Prewrite(prewrite) = request.command.txn()? else { return None };
    Some(prewrite)
}
