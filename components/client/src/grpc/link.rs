//! The connection to one store. It has one stream, whose messages carry all calls that have arrived in the meantime.

use std::{
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
};

use futures::Stream;
use parking_lot::Mutex;
use proto::tikvpb::{
    BatchCommandsRequest, BatchCommandsResponse, batch_commands_request::Request,
    batch_commands_request::request::Cmd, tikv_client::TikvClient,
};
use tokio::{
    sync::oneshot,
    task::AbortHandle,
    time::{MissedTickBehavior, interval, sleep, timeout},
};
use tonic::{Status, transport::Channel};
use types::{Instant, StoreId};

use super::{
    Clock,
    message::{self, Outgoing, Unary},
    placement::Placement,
    unary,
};
use crate::{
    core::{CallError, CallQueue, CallResult, CallTerms, RegionError},
    limits,
};

type Waiter = oneshot::Sender<CallResult>;

/// A client's connection to one store. It connects with the first call, and after a break with the next one.
pub(super) struct Link {
    store_id: StoreId,
    placement: Arc<Placement>,
    clock: Clock,
    meter: net::Meter,
    inner: Mutex<Inner>,
    /// The finding of the last sweep. Every transaction asks for it, so it needs no lock.
    pub(super) has_backlog: AtomicBool,
    /// Another store answers at this address. The next sweep ends the connection, so that the address is looked up again.
    is_misdirected: AtomicBool,
}

struct Inner {
    state: LinkState,
    batched: CallQueue<Cmd, Waiter>,
    /// The calls beside the stream. Its end says nothing about their outcome.
    alone: CallQueue<Unary, Waiter>,
    /// Wakes the task that drains `batched`.
    drain: Option<Waker>,
    /// Counts connections. The request stream of an earlier one ends.
    generation: u64,
    task: Option<AbortHandle>,
}

enum LinkState {
    Down,
    Connecting,
    Up(Channel),
}

/// The end of a connection.
struct End {
    reason: String,
    /// True if the store may have begun a call that it has not answered.
    is_any_begun: bool,
}

impl From<Status> for End {
    fn from(status: Status) -> End {
        End { reason: status.to_string(), is_any_begun: !status.metadata().contains_key(proto::NOT_BEGUN) }
    }
}

impl Link {
    pub(super) fn new(store_id: StoreId, placement: Arc<Placement>, clock: Clock) -> Arc<Link> {
        let (batched, alone) = (CallQueue::new(store_id), CallQueue::new(store_id));
        let inner = Inner { state: LinkState::Down, batched, alone, drain: None, generation: 0, task: None };
        Arc::new(Link {
            store_id,
            placement,
            clock,
            meter: net::Meter::default(),
            inner: Mutex::new(inner),
            has_backlog: AtomicBool::new(false),
            is_misdirected: AtomicBool::new(false),
        })
    }

    /// Queues a call. The answer comes within its terms, or shortly after.
    pub(super) fn call(
        self: &Arc<Link>,
        message: Outgoing,
        terms: CallTerms,
    ) -> oneshot::Receiver<CallResult> {
        let (waiter, answer) = oneshot::channel();
        self.change(|inner, now| {
            match message {
                Outgoing::Batched(cmd) => inner.batched.push(now, terms, cmd, waiter),
                Outgoing::Alone(unary) => inner.alone.push(now, terms, unary, waiter),
            }
            self.connect_if_down(inner);
        });
        answer
    }

    /// Changes the state, lets calls leave, and answers those that have ended.
    fn change<T>(self: &Arc<Link>, change: impl FnOnce(&mut Inner, Instant) -> T) -> T {
        let mut guard = self.inner.lock();
        let (inner, now) = (&mut *guard, self.clock.now());
        let result = change(inner, now);
        while let LinkState::Up(channel) = &inner.state
            && let Some(call) = inner.alone.pop(now, Waiter::is_closed)
        {
            tokio::spawn(Arc::clone(self).send_alone(channel.clone(), call));
        }
        let drain = inner
            .drain
            .take_if(|_| inner.batched.unsent_count() > 0 || matches!(inner.state, LinkState::Down));
        let ended = [inner.batched.take_ended(), inner.alone.take_ended()];
        drop(guard);
        drain.into_iter().for_each(Waker::wake);
        for (waiter, result) in ended.into_iter().flatten() {
            if matches!(result, Err(CallError::Region(RegionError::StoreNotMatch))) {
                self.is_misdirected.store(true, Ordering::Relaxed);
            }
            // A failed send means that the task no longer waits.
            drop(waiter.send(result));
        }
        result
    }

    async fn send_alone(self: Arc<Link>, channel: Channel, (number, terms, call): (u64, CallTerms, Unary)) {
        let answer = timeout(terms.deadline.since(self.clock.now()), unary::send(channel, call)).await;
        let result = answer.unwrap_or_else(|_| {
            Err(CallError::Unanswered(format!("store {} is unresponsive", self.store_id)))
        });
        self.change(|inner, now| inner.alone.on_answer(now, number, result));
    }

    /// Ends the connection. Calls in flight get no answer from the store.
    pub(super) fn close(&self) {
        if let Some(task) = self.inner.lock().task.take() {
            task.abort();
        }
    }

    fn connect_if_down(self: &Arc<Link>, inner: &mut Inner) {
        if matches!(inner.state, LinkState::Down) {
            inner.state = LinkState::Connecting;
            inner.generation += 1;
            inner.task = Some(tokio::spawn(self.clone().run()).abort_handle());
        }
    }

    /// Runs one connection. From the start it ends calls that have timed out, even before it is connected.
    async fn run(self: Arc<Link>) {
        let mut sweep = interval(limits::SWEEP_INTERVAL);
        sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut connection = pin!(self.connect_and_receive());
        let mut leader_check = Box::pin(self.check_leader());
        let end = loop {
            tokio::select! {
                biased;
                end = &mut connection => break end,
                _ = sweep.tick() => self.sweep(),
                () = &mut leader_check => leader_check.set(self.check_leader()),
            }
            if self.is_misdirected.swap(false, Ordering::Relaxed) {
                break End { reason: "another store has its address".to_owned(), is_any_begun: true };
            }
        };
        self.go_down(&end);
    }

    /// Hands out answers until the connection ends. Returns the reason.
    async fn connect_and_receive(self: &Arc<Link>) -> End {
        let channel = match self.placement.connect(self.store_id, self.meter.clone()).await {
            Ok(channel) => channel,
            Err(reason) => return End { reason, is_any_begun: true },
        };
        let mut client =
            TikvClient::new(channel.clone()).max_decoding_message_size(limits::MESSAGE_DECODE_BYTES_MAX);
        let mut requests = message::named(self.go_up(&channel));
        requests.metadata_mut().insert(proto::WANTS_PROGRESS, 1.into());
        let mut responses = match client.batch_commands(requests).await {
            Ok(response) => response.into_inner(),
            Err(status) => return status.into(),
        };
        loop {
            match responses.message().await {
                Ok(Some(message)) => self.on_message(message),
                Ok(None) => {
                    return End { reason: "the store has closed the stream".to_owned(), is_any_begun: true };
                }
                Err(status) => return status.into(),
            }
        }
    }

    /// Records a new connection, and returns the stream of its requests.
    fn go_up(self: &Arc<Link>, channel: &Channel) -> Requests {
        self.is_misdirected.store(false, Ordering::Relaxed);
        let generation = self.change(|inner, _| {
            inner.state = LinkState::Up(channel.clone());
            inner.generation
        });
        Requests { link: self.clone(), generation }
    }

    fn on_message(self: &Arc<Link>, message: BatchCommandsResponse) {
        let results: Vec<_> =
            message.responses.into_iter().map(|response| message::decode(response.cmd)).collect();
        self.change(|inner, now| {
            if results.is_empty() {
                inner.batched.on_arriving(now);
                inner.alone.on_arriving(now);
            }
            for (number, result) in message.request_ids.into_iter().zip(results) {
                inner.batched.on_answer(now, number, result);
            }
        });
    }

    /// Frees the calls that wait for a store that hangs. Its connection stays open, but the other stores elect new leaders.
    async fn check_leader(self: &Arc<Link>) {
        sleep(limits::LEADER_CHECK_INTERVAL).await;
        let region_id = self.inner.lock().batched.doubted_region(self.clock.now());
        if let Some(region_id) = region_id
            && self.placement.is_led_elsewhere(region_id, self.store_id).await
        {
            self.change(|inner, now| inner.batched.on_leader_moved(now));
        }
    }

    fn sweep(self: &Arc<Link>) {
        self.change(|inner, now| {
            inner.batched.on_received(now, self.meter.received_bytes());
            inner.batched.on_written(now, self.meter.sent_bytes());
            inner.alone.on_written(now, self.meter.sent_bytes());
            inner.batched.sweep(now);
            inner.alone.sweep(now);
            self.has_backlog.store(inner.batched.has_backlog(now), Ordering::Relaxed);
        });
    }

    /// Ends the calls. Those that have left may have been applied, unless the store denies it; the others were not.
    fn go_down(self: &Arc<Link>, End { reason, is_any_begun }: &End) {
        tracing::debug!(store = %self.store_id, reason, "connection lost");
        let reason = format!("store {}: {reason}", self.store_id);
        let error_of = if *is_any_begun { CallError::Unanswered } else { CallError::NotSent };
        self.change(|inner, _| {
            inner.state = LinkState::Down;
            inner.generation += 1;
            inner.batched.end_sent(&error_of(reason.clone()));
            inner.batched.end_unsent(&reason);
            inner.alone.end_unsent(&reason);
            self.has_backlog.store(false, Ordering::Relaxed);
        });
    }
}

/// The request stream of one connection. Each message takes all queued calls, up to a bound.
struct Requests {
    link: Arc<Link>,
    generation: u64,
}

impl Stream for Requests {
    type Item = BatchCommandsRequest;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<BatchCommandsRequest>> {
        let mut inner = self.link.inner.lock();
        if inner.generation != self.generation {
            return Poll::Ready(None);
        }
        let now = self.link.clock.now();
        let count = inner.batched.unsent_count().min(limits::MESSAGE_CALLS_MAX);
        let mut message = BatchCommandsRequest {
            requests: Vec::with_capacity(count),
            request_ids: Vec::with_capacity(count),
            client_send_time_ns: 0,
        };
        let mut size_bytes = 0;
        while message.requests.len() < count && size_bytes < inner.batched.message_bytes_max() {
            let Some((number, terms, cmd)) = inner.batched.pop(now, Waiter::is_closed) else { break };
            size_bytes += terms.size_bytes;
            message.requests.push(Request { cmd: Some(cmd) });
            message.request_ids.push(number);
        }
        if message.requests.is_empty() {
            inner.drain = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Some(message))
    }
}
