//! The connection to one store. It has one stream, whose messages carry all calls that have arrived in the meantime.

use std::{
    collections::VecDeque,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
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
    time::{MissedTickBehavior, interval},
};
use tonic::{Status, transport::Channel};
use types::StoreId;

use super::{
    message::{self, Outcomes},
    pending::{Pending, Waiter},
    placement::Placement,
};
use crate::{core::CallError, limits};

/// A client's connection to one store. It connects with the first call, and after a break with the next one.
pub(super) struct Link {
    store_id: StoreId,
    placement: Arc<Placement>,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    state: LinkState,
    /// Calls that have not left.
    queue: VecDeque<Queued>,
    /// Calls that wait for an answer.
    pending: Pending,
    /// Wakes the task that drains the queue.
    drain: Option<Waker>,
    /// Tasks that wait for the connection itself.
    channel_waiters: Vec<oneshot::Sender<Result<Channel, String>>>,
    /// Counts connections. The request stream of an earlier one ends.
    generation: u64,
    task: Option<AbortHandle>,
}

#[derive(Default)]
enum LinkState {
    #[default]
    Down,
    Connecting,
    Up(Channel),
}

struct Queued {
    cmd: Cmd,
    size_bytes: usize,
    waiter: Waiter,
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
    pub(super) fn new(store_id: StoreId, placement: Arc<Placement>) -> Arc<Link> {
        Arc::new(Link { store_id, placement, inner: Mutex::default() })
    }

    /// Queues a call. The answer comes within `timeout`, or shortly after.
    pub(super) fn call(
        self: &Arc<Link>,
        cmd: Cmd,
        size_bytes: usize,
        timeout: Duration,
    ) -> oneshot::Receiver<Outcomes> {
        let (reply, answer) = oneshot::channel();
        let waiter = Waiter { reply, deadline: Instant::now() + timeout };
        let waker = {
            let mut inner = self.inner.lock();
            inner.queue.push_back(Queued { cmd, size_bytes, waiter });
            self.connect_if_down(&mut inner);
            inner.drain.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
        answer
    }

    /// Returns the connection, for calls that do not use the stream.
    pub(super) async fn channel(self: &Arc<Link>) -> Result<Channel, String> {
        let answer = {
            let mut inner = self.inner.lock();
            if let LinkState::Up(channel) = &inner.state {
                return Ok(channel.clone());
            }
            let (reply, answer) = oneshot::channel();
            inner.channel_waiters.push(reply);
            self.connect_if_down(&mut inner);
            answer
        };
        answer.await.unwrap_or_else(|_| Err("the client is closed".to_owned()))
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
        let end = loop {
            tokio::select! {
                biased;
                end = &mut connection => break end,
                _ = sweep.tick() => self.expire(),
            }
        };
        self.go_down(&end);
    }

    /// Hands out answers until the connection ends. Returns the reason.
    async fn connect_and_receive(self: &Arc<Link>) -> End {
        let channel = match self.placement.connect(self.store_id).await {
            Ok(channel) => channel,
            Err(reason) => return End { reason, is_any_begun: true },
        };
        let mut client =
            TikvClient::new(channel.clone()).max_decoding_message_size(limits::MESSAGE_DECODE_BYTES_MAX);
        let requests = self.go_up(&channel);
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
        let (generation, waiters) = {
            let mut inner = self.inner.lock();
            inner.state = LinkState::Up(channel.clone());
            (inner.generation, std::mem::take(&mut inner.channel_waiters))
        };
        for waiter in waiters {
            // A failed send means that the task no longer waits.
            drop(waiter.send(Ok(channel.clone())));
        }
        Requests { link: self.clone(), generation }
    }

    fn on_message(&self, message: BatchCommandsResponse) {
        let waiters: Vec<_> = {
            let mut inner = self.inner.lock();
            message.request_ids.iter().map(|id| inner.pending.take(*id)).collect()
        };
        for (waiter, response) in waiters.into_iter().zip(message.responses) {
            if let Some(waiter) = waiter {
                // A failed send means that the task no longer waits.
                drop(waiter.reply.send(message::decode(response.cmd)));
            }
        }
    }

    /// Ends the calls that have timed out.
    fn expire(&self) {
        let now = Instant::now();
        let (unsent, unanswered) = {
            let mut inner = self.inner.lock();
            let mut unsent = Vec::new();
            // The queue is in the order of deadlines, since all calls have the same timeout.
            while inner.queue.front().is_some_and(|queued| queued.waiter.deadline <= now) {
                unsent.extend(inner.queue.pop_front().map(|queued| queued.waiter));
            }
            (unsent, inner.pending.take_expired(now))
        };
        let store = self.store_id;
        answer_all(unsent, || CallError::NotSent(format!("store {store} takes no requests")));
        answer_all(unanswered, || CallError::Unanswered(format!("store {store} is silent")));
    }

    /// Ends all calls. Those that have left may have been applied, unless the store denies it; the others were not.
    fn go_down(&self, End { reason, is_any_begun }: &End) {
        let (unsent, unanswered, channel_waiters, drain) = {
            let mut inner = self.inner.lock();
            inner.state = LinkState::Down;
            inner.generation += 1;
            let unsent: Vec<_> = inner.queue.drain(..).map(|queued| queued.waiter).collect();
            let channel_waiters = std::mem::take(&mut inner.channel_waiters);
            (unsent, inner.pending.take_all(), channel_waiters, inner.drain.take())
        };
        if let Some(drain) = drain {
            drain.wake();
        }
        let store = self.store_id;
        tracing::debug!(%store, reason, "connection lost");
        for waiter in channel_waiters {
            drop(waiter.send(Err(format!("store {store}: {reason}"))));
        }
        answer_all(unsent, || CallError::NotSent(format!("store {store}: {reason}")));
        let fate = if *is_any_begun { CallError::Unanswered } else { CallError::NotSent };
        answer_all(unanswered, || fate(format!("store {store}: {reason}")));
    }
}

fn answer_all(waiters: Vec<Waiter>, error: impl Fn() -> CallError) {
    for waiter in waiters {
        // A failed send means that the task no longer waits.
        drop(waiter.reply.send(Err(error())));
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
        if inner.queue.is_empty() {
            inner.drain = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let count = inner.queue.len().min(limits::MESSAGE_CALLS_MAX);
        let mut message = BatchCommandsRequest {
            requests: Vec::with_capacity(count),
            request_ids: Vec::with_capacity(count),
            client_send_time_ns: 0,
        };
        let mut size_bytes = 0;
        while message.requests.len() < count && size_bytes < limits::MESSAGE_BYTES_MAX {
            let Some(queued) = inner.queue.pop_front() else { break };
            size_bytes += queued.size_bytes;
            message.requests.push(Request { cmd: Some(queued.cmd) });
            message.request_ids.push(inner.pending.insert(queued.waiter));
        }
        Poll::Ready(Some(message))
    }
}
