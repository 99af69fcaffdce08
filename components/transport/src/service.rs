//! The receiving side: it checks the sender of a lane, and hands the messages to the store.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{Arc, OnceLock},
};

use futures::{Stream, stream};
use metrics::counter;
use net::Arrivals;
use proto::{
    Message,
    raft::{
        Frame, FrameAck, Hello, HelloRequest, HelloResponse, LaneOpen,
        store_transport_server::{StoreTransport, StoreTransportServer},
    },
};
use store::StoreMessage;
use telemetry::names;
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};
use types::{ClusterVersion, Incarnation, StoreId};

use crate::{
    codec::{decode_into, decode_lane},
    lane_metrics::{LaneMetrics, place_of},
    limits::{ACK_EVERY_BYTES, CONNECT_TIMEOUT, REQUEST_BYTES_MAX},
    membership::{RemovalCheck, removed},
    runs::Run,
    transport::{GrpcTransport, Shared},
};

/// A function that answers a Hello. It gets the other side's introduction, and returns this one's.
pub type HelloAnswer = Arc<dyn Fn(Hello) -> Hello + Send + Sync>;

/// A function that refuses the ids for which a caller may not speak. The listener adds it to the extensions of a request.
pub type SenderCheck = Arc<dyn Fn(StoreId) -> Result<(), Status> + Send + Sync>;

/// The service `StoreTransport`. It answers Hello from the start, and accepts lanes once a transport is attached.
#[derive(Clone)]
pub struct Service {
    hello: HelloAnswer,
    transport: Arc<OnceLock<GrpcTransport>>,
}

/// The receiver of another store's lane.
struct Receiver {
    shared: Arc<Shared>,
    metrics: Arc<LaneMetrics>,
    from: StoreId,
    check_sender: SenderCheck,
    run: Run,
    sequence: u64,
    unacknowledged_bytes: usize,
    frames: Streaming<Frame>,
    arrivals: Arrivals,
    removal: RemovalCheck,
    has_ended: bool,
}

type Acks = Pin<Box<dyn Stream<Item = Result<FrameAck, Status>> + Send>>;

impl Service {
    /// Returns a service that answers Hello with `hello`.
    #[must_use]
    pub fn new(hello: HelloAnswer) -> Service {
        Service { hello, transport: Arc::default() }
    }

    /// Attaches the transport for whose store lanes are accepted. Only the first call has an effect.
    pub fn attach(&self, transport: GrpcTransport) {
        if self.transport.set(transport).is_err() {
            tracing::error!("a second transport was attached to the service and is ignored");
        }
    }

    /// Returns the gRPC server.
    #[must_use]
    pub fn into_server(self) -> StoreTransportServer<Service> {
        StoreTransportServer::new(self).max_decoding_message_size(REQUEST_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl StoreTransport for Service {
    type LaneStream = Acks;

    async fn hello(&self, request: Request<HelloRequest>) -> Result<Response<HelloResponse>, Status> {
        let check_sender = sender_check(&request);
        let other = request.into_inner().hello.unwrap_or_default();
        check_sender(StoreId(other.store_id))?;
        Ok(Response::new(HelloResponse { hello: Some((self.hello)(other)) }))
    }

    async fn lane(&self, request: Request<Streaming<Frame>>) -> Result<Response<Acks>, Status> {
        let shared = match self.transport.get() {
            Some(transport) if transport.shared.store().is_some() => Arc::clone(&transport.shared),
            Some(_) | None => {
                return Err(refuse("not_started", Status::unavailable("the store has not started yet")));
            }
        };
        let check_sender = sender_check(&request);
        let meter = request.extensions().get().cloned().unwrap_or_default();
        let mut frames = request.into_inner();
        let first = timeout(CONNECT_TIMEOUT, frames.message())
            .await
            .map_err(|_| refuse("silent", Status::deadline_exceeded("no frame came")))??
            .ok_or_else(|| refuse("empty", Status::invalid_argument("the stream has no frame")))?;
        let receiver = Receiver::accept(shared, check_sender, frames, meter, first)?;
        Ok(Response::new(Box::pin(receiver.into_stream())))
    }
}

impl Receiver {
    /// Checks the sender of a stream by its first frame.
    fn accept(
        shared: Arc<Shared>,
        check_sender: SenderCheck,
        frames: Streaming<Frame>,
        meter: net::Meter,
        first: Frame,
    ) -> Result<Receiver, Status> {
        let open = first.open.ok_or_else(|| {
            refuse("unnamed", Status::invalid_argument("the first frame does not name its sender"))
        })?;
        let lane = decode_lane(open.lane)
            .map_err(|error| refuse("malformed", Status::invalid_argument(error.to_string())))?;
        check(&shared, &open).map_err(|(reason, text)| refuse(reason, Status::failed_precondition(text)))?;
        let (from, run) = (StoreId(open.from_store_id), run_of(&open));
        tracing::debug!(
            store = from.0,
            incarnation = run.incarnation.0,
            lane = lane.name(),
            "lane of another store"
        );
        shared.on_sign_of_life(from);
        let mut receiver = Receiver {
            metrics: Arc::clone(&shared.metrics[place_of(lane)]),
            shared,
            from,
            check_sender,
            run,
            sequence: 0,
            unacknowledged_bytes: 0,
            frames,
            arrivals: Arrivals::new(meter),
            removal: RemovalCheck::None,
            has_ended: false,
        };
        receiver.take(Frame { open: None, ..first })?;
        Ok(receiver)
    }

    /// Returns the acknowledgements of the frames that were read. If an error ends the stream, it is the last item.
    fn into_stream(self) -> impl Stream<Item = Result<FrameAck, Status>> + Send {
        stream::unfold(self, |mut receiver| async move {
            if receiver.has_ended {
                return None;
            }
            match receiver.read().await {
                Ok(Some(ack)) => Some((Ok(ack), receiver)),
                Ok(None) => None,
                Err(status) => {
                    receiver.has_ended = true;
                    Some((Err(status), receiver))
                }
            }
        })
    }

    /// Reads until an acknowledgement is due. Returns `None` at the end of the stream.
    async fn read(&mut self) -> Result<Option<FrameAck>, Status> {
        loop {
            let frame = tokio::select! {
                frame = self.frames.message() => frame.map_err(|status| self.on_failure(status))?,
                () = poll_fn(|cx| self.arrivals.poll_progress(cx)) => return Ok(Some(FrameAck { sequence: self.sequence })),
                () = self.removal.confirmed() => return Err(refuse("removed", self.removed())),
            };
            let Some(frame) = frame else { return Ok(None) };
            self.take(frame)?;
            if self.unacknowledged_bytes >= ACK_EVERY_BYTES {
                self.unacknowledged_bytes = 0;
                return Ok(Some(FrameAck { sequence: self.sequence }));
            }
        }
    }

    /// Counts a corrupt frame. The sender opens the lane anew, and Raft repeats what was lost.
    fn on_failure(&self, status: Status) -> Status {
        if status.code() != tonic::Code::DataLoss {
            return status;
        }
        let store = self.from.0;
        tracing::warn!(store, "a message of store {store} was corrupted in transit: check the network");
        refuse("damaged", status)
    }

    fn removed(&self) -> Status {
        removed(self.shared.identity.cluster_id, self.from)
    }

    /// Hands a frame's messages to the store. Malformed messages do not keep the others from arriving.
    fn take(&mut self, frame: Frame) -> Result<(), Status> {
        if frame.sequence != self.sequence + 1 {
            let text = format!("frame {} follows frame {}", frame.sequence, self.sequence);
            return Err(refuse("out_of_sequence", Status::invalid_argument(text)));
        }
        if frame.open.is_some() {
            return Err(refuse("malformed", Status::invalid_argument("the lane is already open")));
        }
        // With every frame: this store may learn of a new one only after the lane is open.
        (self.check_sender)(self.from)?;
        if let Err(error) = self.shared.admit(self.from, self.run) {
            return Err(refuse("other_run", Status::already_exists(error.to_string())));
        }
        self.removal.on_heard(self.from, self.shared.knows(self.from), &*self.shared.membership);
        self.sequence = frame.sequence;
        let bytes = frame.encoded_len();
        self.unacknowledged_bytes += bytes;
        self.metrics.frames_received.increment(1);

        self.metrics.bytes_received.increment(bytes as u64);
        let mut malformed = None;
        let mut messages = Vec::with_capacity(frame.messages.len());
        for message in frame.messages {
            if let Err(error) = decode_into(message, &mut messages) {
                malformed = Some(error.to_string());
            }
        }
        self.metrics.messages_received.increment(messages.len() as u64);
        if messages.extract_if(.., |message| !is_of(message, self.run)).count() > 0 {
            malformed = Some("a message names another incarnation than its lane".to_owned());
        }
        self.deliver(messages);
        match malformed {
            None => Ok(()),
            Some(text) => Err(refuse("malformed", Status::invalid_argument(text))),
        }
    }

    fn deliver(&self, messages: Vec<StoreMessage>) {
        if let Some(store) = self.shared.store()
            && !messages.is_empty()
        {
            store.receive(self.from, messages);
        }
    }
}

fn sender_check<T>(request: &Request<T>) -> SenderCheck {
    request.extensions().get::<SenderCheck>().cloned().unwrap_or_else(|| Arc::new(|_| Ok(())))
}

/// Checks that the stream is meant for this store.
fn check(shared: &Shared, open: &LaneOpen) -> Result<(), (&'static str, String)> {
    let own = shared.identity;
    if open.cluster_id != own.cluster_id.0 {
        let text =
            format!("this store belongs to cluster {}, not to cluster {}", own.cluster_id, open.cluster_id);
        return Err(("other_cluster", text));
    }
    if open.to_store_id != own.store_id.0 {
        return Err((
            "other_store",
            format!("this is store {}, not store {}", own.store_id, open.to_store_id),
        ));
    }
    if open.from_store_id == own.store_id.0 || open.from_store_id == 0 {
        return Err(("other_store", format!("store {} cannot open a lane to this one", open.from_store_id)));
    }
    let (first, latest, other) =
        (ClusterVersion::OLDEST_RUNNING, ClusterVersion::LATEST, ClusterVersion(open.cluster_version));
    if !(first..=latest).contains(&other) {
        let text = format!("this store accepts messages of version {first} to {latest}, not {other}");
        return Err(("other_version", text));
    }
    Ok(())
}

fn run_of(open: &LaneOpen) -> Run {
    Run { incarnation: Incarnation(open.from_incarnation), nonce: open.from_run }
}

/// Returns whether a message belongs to the run that has opened its lane. Store heartbeats and probes name their run.
fn is_of(message: &StoreMessage, run: Run) -> bool {
    match message {
        StoreMessage::Heartbeat(heartbeat) => heartbeat.incarnation == run.incarnation,
        StoreMessage::Probe(probe) => probe.incarnation == run.incarnation,
        StoreMessage::Sleep(_)
        | StoreMessage::Support(_)
        | StoreMessage::Barrier(_)
        | StoreMessage::Raft(_)
        | StoreMessage::Snapshot(_)
        | StoreMessage::Membership(_)
        | StoreMessage::DeadRows(_)
        | StoreMessage::Placement(_) => true,
    }
}

/// Counts a refusal, and returns its status.
fn refuse(reason: &'static str, status: Status) -> Status {
    counter!(names::TRANSPORT_REFUSED, "reason" => reason).increment(1);
    status
}
