//! `BatchCommands`, by which nearly every request comes. The requests of one message go to the store in one call, and
//! answers that arrive while a message is being sent go into the next one.
//!
//! Each request has its own answer. A malformed or [`unsupported`] one gets an error. One of an unknown kind gets an answer
//! without a command, which clients report as "unknown command response" for this request alone.
//!
//! If the first request of a message finds its region overloaded, the stream refuses all requests of the same method
//! and region without decoding them, unless its client is light. So overload leaves the store its time for the requests
//! that it has accepted.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{Stream, future::BoxFuture};
use metrics::{Counter, Gauge, counter, gauge};
use net::Arrivals;
use proto::{
    batch::{Answers, Dropped, Head, Requests},
    tikvpb::{
        BatchCommandsEmptyRequest, BatchCommandsEmptyResponse, BatchCommandsResponse,
        batch_commands_request::request::Cmd as RequestCmd,
        batch_commands_response::{self, response::Cmd as Reply},
    },
};
use store::{Proposal, ReadRequest, Store};
use telemetry::names;
use tokio::time::sleep;
use tonic::{Status, Streaming};
use transport::REQUEST_BYTES_MAX;
use types::{Instant, Outcome, Token};

use crate::{
    access::Caller,
    callers::{Share, Waiting},
    listener::{ConnectionMemory, Encoded},
    service::{
        limits::{ANSWERS_PER_BATCH_MAX, EMPTY_DELAY_MAX, NO_ROOM_RETRY_AFTER, REQUESTS_PER_TURN},
        tikv::{
            calls::{
                Read, Response, Write, answer_bytes, answer_for_client, answered, for_client, no_room,
                wants_token, written,
            },
            feedback::{self, Feedback},
            gate::Gate,
            region_error::Refusal,
            sink::{Batch, Sink},
            unsupported,
        },
    },
    state::State,
};

/// One stream of a client: requests in, answers out. The connection polls it, so it needs no task of its own.
pub(crate) struct BatchStream {
    process: Arc<State>,
    store: Store,
    gate: Gate,
    caller: Arc<Caller>,
    share: Arc<Share>,
    requests: Streaming<Requests>,
    /// The bytes since the last message, if the client wants to know of their progress.
    arrivals: Option<Arrivals>,
    /// Ends when the store closes the connection.
    closing: BoxFuture<'static, Status>,
    sink: Arc<Sink>,
    state: StreamState,
    /// A message that waits until other answers have left, because there is no room for its own.
    held: Option<Requests>,
    /// The answers to requests that were not decoded. They leave before the stream reads another message.
    refusals: Option<Answers>,
    /// The number of requests that were read since the stream last yielded.
    turn_count: usize,
    /// There are answers, and one turn of the runtime has passed in which others could join them.
    has_yielded: bool,
    has_checksums: bool,
    feedback: Feedback,
    metrics: StreamMetrics,
}

enum StreamState {
    /// The client may send requests.
    Open,
    /// The client sends no further requests; some answers are still to come.
    HalfClosed,
    /// The store stops, a commit has an unknown outcome, or a message cannot be read. The client gets the status after every answer.
    Ending(Option<Status>),
}

/// Counters of all streams.
struct StreamMetrics {
    streams: Gauge,
    batches_received: Counter,
    commands_received: Counter,
    batches_sent: Counter,
    answers_sent: Counter,
}

/// The requests of one message.
struct Work {
    arrived: Instant,
    request_count: usize,
    proposals: Vec<Proposal>,
    reads: Vec<ReadRequest>,
    /// The number of requests of each method.
    counts: Vec<(&'static str, u64)>,
}

impl Work {
    /// Counts a request. The counters get the sums of a message: to look a counter up costs more than to add to it.
    fn count(&mut self, method: &'static str) {
        match self.counts.iter_mut().find(|(name, _)| *name == method) {
            Some((_, count)) => *count += 1,
            None => self.counts.push((method, 1)),
        }
    }
}

impl BatchStream {
    pub(crate) fn new(
        (process, store): (Arc<State>, Store),
        gate: Gate,
        caller: Arc<Caller>,
        request: tonic::Request<Streaming<Requests>>,
        memory: &Arc<ConnectionMemory>,
        closing: BoxFuture<'static, Status>,
    ) -> BatchStream {
        let metrics = StreamMetrics {
            streams: gauge!(names::SERVER_STREAMS),
            batches_received: counter!(names::SERVER_BATCHES_RECEIVED),
            commands_received: counter!(names::SERVER_COMMANDS_RECEIVED),
            batches_sent: counter!(names::SERVER_BATCHES_SENT),
            answers_sent: counter!(names::SERVER_ANSWERS_SENT),
        };
        metrics.streams.increment(1);
        let sink = Arc::new(Sink::new(memory));
        BatchStream {
            share: Arc::clone(caller.share(&process.callers)),
            process,
            store,
            gate,
            caller,
            arrivals: request.extensions().get().cloned().map(Arrivals::new),
            requests: request.into_inner(),
            closing,
            sink,
            state: StreamState::Open,
            held: None,
            refusals: None,
            turn_count: 0,
            has_yielded: false,
            has_checksums: false,
            feedback: Feedback::new(gate.client),
            metrics,
        }
    }

    /// Accepts the messages that have arrived, until the sink is full or the stream's turn is over.
    fn poll_requests(&mut self, context: &mut Context<'_>) {
        if matches!(self.state, StreamState::Open)
            && let Poll::Ready(status) = self.closing.as_mut().poll(context)
        {
            self.state = StreamState::Ending(Some(status));
        }
        if let Some(batch) = self.held.take() {
            self.accept(batch);
        }
        while self.has_room() {
            if self.turn_count >= REQUESTS_PER_TURN {
                return context.waker().wake_by_ref();
            }
            match Pin::new(&mut self.requests).poll_next(context) {
                Poll::Pending => return,
                Poll::Ready(Some(Ok(batch))) => self.on_batch(batch),
                Poll::Ready(Some(Err(status))) => self.state = StreamState::Ending(Some(status)),
                Poll::Ready(None) => self.state = StreamState::HalfClosed,
            }
        }
    }

    fn has_room(&self) -> bool {
        matches!(self.state, StreamState::Open)
            && self.held.is_none()
            && self.refusals.is_none()
            && !self.sink.is_full()
    }

    fn on_batch(&mut self, mut batch: Requests) {
        self.arrivals.iter_mut().for_each(Arrivals::reset);
        self.has_checksums |= batch.has_checksum;
        let count = batch.count();
        self.turn_count += count.max(1);
        self.metrics.batches_received.increment(1);
        self.metrics.commands_received.increment(count as u64);
        // The refusals of one message leave as one message, so a long one goes the usual way.
        if let Some(head) = batch.first_head()
            && count <= ANSWERS_PER_BATCH_MAX
        {
            self.shed(head, &mut batch);
        }
        match batch.check_size() {
            Ok(()) if batch.count() == 0 => {}
            Ok(()) => self.accept(batch),
            Err(excessive) => self.reject(excessive.to_string()),
        }
    }

    /// Ends the stream because of a malformed message.
    fn reject(&mut self, text: String) {
        self.state = StreamState::Ending(Some(Status::invalid_argument(text)));
    }

    /// Gives all requests with this head the same refusal.
    fn refuse_all<R: Response>(
        &mut self,
        head: Head,
        batch: &mut Requests,
        error: store::Error,
        method: &'static str,
        wrap: fn(R) -> Reply,
    ) {
        let request_ids = batch.extract(head);
        let count = request_ids.len() as u64;
        counter!(names::SERVER_REQUESTS, "method" => method).increment(count);
        counter!(names::REQUESTS_DROPPED, "reason" => "late").increment(count);
        self.share.refuse(count);
        let error = self.caller.region_view(&self.store, self.gate.key_mode).show_error(error);
        let cmd = Some(wrap(R::refused(Refusal::of_many(error, head.region_id, count))));
        let response = Box::new(batch_commands_response::Response { cmd });
        self.refusals = Some(Answers::Same { response, request_ids });
    }

    /// Hands the requests of a message to the store, or holds the message until there is room for its answers.
    fn accept(&mut self, mut batch: Requests) {
        self.gate.is_light = self.sink.is_light_with(batch.count());
        if !self.sink.expect(batch.count()) {
            if self.sink.waiting() > 0 {
                self.held = Some(batch);
                return;
            }
            let text = "the store is busy: too many answers wait for their clients";
            self.state = StreamState::Ending(Some(Status::unavailable(text)));
            return;
        }
        let mut work = Work {
            arrived: self.process.callers.on_arrival(),
            request_count: batch.count(),
            proposals: Vec::new(),
            reads: Vec::new(),
            counts: Vec::new(),
        };
        for (id, dropped) in batch.take_dropped() {
            self.on_dropped(id, dropped, &mut work);
        }
        for (id, request) in batch.decode() {
            match request {
                Ok(request) => self.on_request(id, request.cmd, &mut work),
                Err(error) => {
                    self.sink.push(id, None);
                    self.reject(error.to_string());
                }
            }
        }
        for (method, count) in work.counts {
            counter!(names::SERVER_REQUESTS, "method" => method).increment(count);
        }
        // Each list has room for the whole message, and may wait in a queue of the store.
        work.proposals.shrink_to(2 * work.proposals.len());
        work.reads.shrink_to(2 * work.reads.len());
        if !work.proposals.is_empty() {
            self.store.submit(work.proposals);
        }
        if !work.reads.is_empty() {
            self.store.read(work.reads);
        }
    }

    /// Returns the response to a request that was dropped when its message arrived.
    fn refuse_dropped<R: Response>(&self, Dropped { head, size_bytes }: Dropped) -> R {
        let refusal = if size_bytes > REQUEST_BYTES_MAX as u64 {
            Refusal::text(format!("the request has {size_bytes} bytes, and {REQUEST_BYTES_MAX} are allowed"))
        } else {
            let reason = "the store has no memory for all requests of the message";
            Refusal::of(store::Error::Busy { reason, retry_after: NO_ROOM_RETRY_AFTER }, head.region_id)
        };
        R::refused(self.gate.refusal(refusal))
    }

    /// Answers a command that only tests the connection, after the delay that it asks for.
    fn answer_empty(&self, id: u64, request: &BatchCommandsEmptyRequest) {
        let response = Reply::Empty(BatchCommandsEmptyResponse { test_id: request.test_id });
        let delay = Duration::from_millis(request.delay_time).min(EMPTY_DELAY_MAX);
        if delay.is_zero() {
            self.sink.push(id, Some(response));
        } else {
            let sink = Arc::clone(&self.sink);
            tokio::spawn(async move {
                sleep(delay).await;
                sink.push(id, Some(response));
            });
        }
    }

    fn write<W: Write>(&self, id: u64, mut request: W, wrap: fn(W::Response) -> Reply, work: &mut Work) {
        work.count(W::NAME);
        let view = self.caller.region_view(&self.store, self.gate.key_mode);
        let context = view.real_context(request.take_context());
        let sign = self.gate.signer(wants_token(context.as_ref()));
        let taken =
            self.gate.write(context, |holder| self.caller.permit_write(W::NAME, holder, request.command()));
        let admitted = taken.and_then(|(context, request)| {
            let ticket =
                self.share.admit(W::METHOD, context.region_id, request.command.size_bytes(), work.arrived);
            Ok((context, request, ticket.map_err(Refusal::over_quota)?))
        });
        let (context, request, ticket) = match admitted {
            Ok(admitted) => admitted,
            Err(refusal) => return self.sink.push(id, Some(wrap(W::Response::refused(refusal)))),
        };
        let (sink, region_id, delay) = (Arc::clone(&self.sink), context.region_id, ticket.delay());
        let limited = self.caller.is_limited().then(|| Arc::clone(&self.caller));
        let failure_of = self.gate.failure_of(&request.command);
        let answer = move |sink: Arc<Sink>, result: store::Result<_>, token: Option<Token>, bytes| {
            if let Some(status) = failure_of(&result) {
                return sink.fail(status);
            }
            let result = result
                .map(|outcome| {
                    for_client(outcome, limited.as_deref().map(Caller::ranges).unwrap_or_default())
                })
                .map_err(|error| Refusal::of(view.show_error(error), region_id));
            sink.push_or(id, bytes, Some(wrap(written::<W>(result, sign(token)))), || {
                Some(wrap(W::Response::refused(Refusal::of(no_room(), region_id))))
            });
        };
        let responder = ticket.responder(sink, |sink| sink.is_closed(), Outcome::shown_bytes, answer);
        let proposal = Proposal { context, request, responder };
        let Some(proposal) = super::guards::pass(&self.process, &self.store, self.gate.client, proposal)
        else {
            return;
        };
        if let Some(cost) = delay {
            return self.share.delay(&self.store, Waiting::Write(proposal), cost, work.arrived);
        }
        work.proposals.reserve_exact(work.request_count - work.proposals.len());
        work.proposals.push(proposal);
    }

    fn finish<W: Write>(&self, id: u64, request: W, wrap: fn(W::Response) -> Reply, work: &mut Work) {
        self.write(id, request, wrap, work);
    }

    fn read<R: Read>(&self, id: u64, mut request: R, wrap: fn(R::Response) -> Reply, work: &mut Work) {
        work.count(R::NAME);
        let view = self.caller.region_view(&self.store, self.gate.key_mode);
        let context = view.real_context(request.take_context());
        let sign = self.gate.signer(wants_token(context.as_ref()));
        let taken = self.gate.read(context, || self.caller.permit_read(R::NAME, request.query()));
        let admitted = taken.and_then(|(context, query)| {
            let ticket = self.share.admit(R::METHOD, context.region_id, 0, work.arrived);
            Ok((context, query, ticket.map_err(Refusal::over_quota)?))
        });
        let (context, query, ticket) = match admitted {
            Ok(admitted) => admitted,
            Err(refusal) => {
                return self.sink.push(id, Some(wrap(R::Response::refused(self.gate.refusal(refusal)))));
            }
        };
        let (sink, region_id, gate, delay) =
            (Arc::clone(&self.sink), context.region_id, self.gate, ticket.delay());
        let limited = self.caller.is_limited().then(|| Arc::clone(&self.caller));
        let answer = move |sink: Arc<Sink>, result: store::Result<_>, token: Option<Token>, bytes| {
            let own = limited.as_deref().map(Caller::ranges).unwrap_or_default();
            let result = result
                .map(|answer| answer_for_client(gate.answer(answer), own))
                .map_err(|error| gate.refusal(Refusal::of(view.show_error(error), region_id)));
            sink.push_or(id, bytes, Some(wrap(answered::<R>(result, sign(token)))), || {
                Some(wrap(R::Response::refused(Refusal::of(no_room(), region_id))))
            });
        };
        let responder = ticket.responder(sink, |sink| sink.is_closed(), answer_bytes, answer);
        let read = ReadRequest { context, query, responder };
        if let Some(cost) = delay {
            return self.share.delay(&self.store, Waiting::Read(read), cost, work.arrived);
        }
        work.reads.reserve_exact(work.request_count - work.reads.len());
        work.reads.push(read);
    }

    fn poll_answers(&mut self, context: &Context<'_>) -> Poll<Option<Result<Answers, Status>>> {
        if let Some(refusals) = self.refusals.take() {
            return Poll::Ready(Some(Ok(refusals)));
        }
        if !self.has_yielded && self.sink.has_answers() {
            // The store answers a whole round at once, so one turn of the runtime later there are more answers.
            self.has_yielded = true;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if let Poll::Ready(Batch { request_ids, responses }) = self.sink.poll_take(context) {
            self.has_yielded = false;
            let health_feedback = self.feedback.beside(&responses, &self.store);
            let message = BatchCommandsResponse {
                responses,
                request_ids,
                health_feedback,
                ..BatchCommandsResponse::default()
            };
            return Poll::Ready(Some(Ok(Answers::Each(message))));
        }
        if let Some(status) = self.sink.take_failure() {
            self.state = StreamState::Ending(Some(status));
        }
        match &mut self.state {
            StreamState::Open => Poll::Pending,
            StreamState::HalfClosed | StreamState::Ending(_) if self.sink.waiting() > 0 => Poll::Pending,
            StreamState::HalfClosed => Poll::Ready(None),
            StreamState::Ending(status) => Poll::Ready(status.take().map(Err)),
        }
    }
}

/// The store's check for overload, by the kind of a method.
macro_rules! refusal_of {
    (write) => {
        Store::refusal_of_writes
    };
    (finish) => {
        |_, _, _| None
    };
    (read) => {
        Store::refusal_of_reads
    };
}

macro_rules! commands {
    ($($method:ident: $kind:ident $request:ident => $response:ident, $text:ident $(, in $arm:ident)?;)*) => {
        impl BatchStream {
            fn on_request(&self, id: u64, cmd: Option<RequestCmd>, work: &mut Work) {
                match cmd {
                    $($(Some(RequestCmd::$arm(request)) => self.$kind(id, request, Reply::$arm, work),)?)*
                    Some(RequestCmd::GetHealthFeedback(_)) => {
                        self.sink.push(id, Some(Reply::GetHealthFeedback(feedback::response(&self.store))));
                    }
                    Some(RequestCmd::Empty(request)) => self.answer_empty(id, &request),
                    Some(other) => self.sink.push(id, unsupported::reply(&other)),
                    None => self.sink.push(id, None),
                }
            }

            fn on_dropped(&self, id: u64, dropped: Dropped, work: &mut Work) {
                match dropped.head.blank_request().cmd {
                    $($(Some(RequestCmd::$arm(_)) => {
                        work.count(stringify!($method));
                        self.sink.push(id, Some(Reply::$arm(self.refuse_dropped(dropped))));
                    })?)*
                    blank @ (Some(_) | None) => self.on_request(id, blank, work),
                }
            }

            /// Refuses the requests with this head if the store would refuse them all.
            fn shed(&mut self, head: Head, batch: &mut Requests) {
                let is_light = self.sink.is_light_with(batch.count());
                match head.blank_request().cmd {
                    $($(Some(RequestCmd::$arm(_)) => {
                        if let Some(error) = refusal_of!($kind)(&self.store, head.region_id, is_light) {
                            self.refuse_all(head, batch, error, stringify!($method), Reply::$arm);
                        }
                    })?)*
                    Some(_) | None => {}
                }
            }
        }
    };
}

proto::data_methods!(commands);

impl Stream for BatchStream {
    type Item = Result<Encoded, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        this.poll_requests(context);
        let mut polled = this.poll_answers(context);
        match &polled {
            Poll::Ready(Some(Ok(answers))) => {
                this.metrics.batches_sent.increment(1);
                this.metrics.answers_sent.increment(answers.count() as u64);
            }
            Poll::Ready(Some(Err(_)) | None) => {}
            Poll::Pending => {
                this.turn_count = 0;
                if this.arrivals.as_mut().is_some_and(|it| it.poll_progress(context).is_ready()) {
                    polled = Poll::Ready(Some(Ok(Answers::Each(BatchCommandsResponse::default()))));
                }
            }
        }
        let encode = |answers: Answers| {
            Encoded::new(this.has_checksums, |bytes| answers.encode(bytes, Vec::reserve_exact))
        };
        polled.map(|next| next.map(|answers| answers.and_then(encode)))
    }
}

impl Drop for BatchStream {
    fn drop(&mut self) {
        self.sink.close();
        self.metrics.streams.decrement(1);
    }
}
