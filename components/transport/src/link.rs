//! The task behind one lane to one other store. It connects, opens the lane, sends, and begins anew after a failure.

use std::{
    hash::{BuildHasher, RandomState},
    mem,
    sync::Arc,
    time::Duration,
};

use net::{Certificate, Credentials, DialError};
use proto::{
    convert::Field,
    raft::{self as wire, store_transport_client::StoreTransportClient},
};
use store::{Lane, Store, Unreachable};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::{Code, Request, Status, transport::Channel};
use types::{Backoff, StoreId};

use crate::{
    frames::{FrameMaker, Window},
    lane_metrics::LaneMetrics,
    limits::{BACKOFF_MAX, BACKOFF_MIN, CONNECT_TIMEOUT, PING_INTERVAL, PING_TIMEOUT, http2_window_bytes},
    membership::says_removed,
    queue::LaneQueue,
    transport::Shared,
};

const BACKOFF: Backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);

/// Opens an HTTP/2 connection to `host:port`. Its streams may have `window_bytes` in flight.
pub async fn dial(
    credentials: &Credentials,
    address: &str,
    window_bytes: u32,
) -> Result<(Channel, Option<Certificate>), DialError> {
    credentials.dial(address, &connection_limits(window_bytes)).await
}

/// Returns the times and sizes of a connection between stores.
#[must_use]
pub fn connection_limits(window_bytes: u32) -> net::Limits {
    net::Limits {
        connect_timeout: CONNECT_TIMEOUT,
        window_bytes,
        ping_interval: PING_INTERVAL,
        ping_timeout: PING_TIMEOUT,
    }
}

/// The task behind one lane to one store.
pub(crate) struct Link {
    pub(crate) shared: Arc<Shared>,
    pub(crate) to: StoreId,
    pub(crate) lane: Lane,
    pub(crate) queue: Arc<LaneQueue>,
    pub(crate) metrics: Arc<LaneMetrics>,
    /// The address of the store. The channel closes when the store is forgotten.
    pub(crate) address: watch::Receiver<String>,
    /// Changes when the store has shown that it is alive.
    pub(crate) signs: watch::Receiver<u64>,
}

/// The reason why a connection ended.
enum End {
    /// The store has a new address, or was forgotten.
    Moved,
    /// The connection was not established.
    NotOpened(DialError),
    /// The connection broke, before or after the lane was open.
    Broken { status: Box<Status>, was_open: bool },
}

impl Link {
    /// Runs until the store is forgotten.
    pub(crate) async fn run(mut self) {
        let (mut backoff, mut was_refused) = (BACKOFF, false);
        loop {
            let address = self.address.borrow_and_update().clone();
            self.signs.mark_unchanged();
            let end = self.connect_and_send(&address).await;
            if self.address.has_changed().is_err() {
                return;
            }
            self.queue.on_down();
            let pause = self.on_end(&address, end, &mut backoff, &mut was_refused);
            // If the store has a new address, or has just been heard, the next attempt follows at once.
            tokio::select! {
                () = sleep(pause) => {}
                _ = self.address.changed() => {}
                Ok(()) = self.signs.changed() => backoff = BACKOFF,
            }
        }
    }

    async fn connect_and_send(&mut self, address: &str) -> End {
        let generation = self.queue.on_connecting();
        let limits = connection_limits(http2_window_bytes(self.lane));
        let meter = self.queue.meter.clone();
        let (channel, certificate) = match self.shared.credentials.dial_metered(address, &limits, meter).await
        {
            Ok(dialed) => dialed,
            Err(error) => return End::NotOpened(error),
        };
        let check_receiver = || self.shared.membership.check_receiver(certificate.as_ref(), self.to);
        if let Err(status) = check_receiver() {
            return End::Broken { status: Box::new(status), was_open: false };
        }
        let window = Arc::new(Window::default());
        let frames = FrameMaker::new(
            Arc::clone(&self.queue),
            Arc::clone(&self.metrics),
            Arc::clone(&window),
            generation,
            self.open(),
        );
        let mut client = StoreTransportClient::new(channel);
        let opened = timeout(CONNECT_TIMEOUT, client.lane(Request::new(frames.into_stream()))).await;
        let mut acks = match opened {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => return End::Broken { status: Box::new(status), was_open: false },
            Err(_) => {
                let status = Box::new(Status::deadline_exceeded("the lane was not opened in time"));
                return End::Broken { status, was_open: false };
            }
        };
        self.queue.on_open();
        self.metrics.connects.increment(1);
        tracing::debug!(store = self.to.0, lane = self.lane.name(), address, "lane is open");
        loop {
            let ack = tokio::select! {
                ack = acks.message() => ack,
                _ = self.address.changed() => return End::Moved,
            };
            // Once more, so that a revoked store gets at most one further window.
            match check_receiver().and(ack) {
                Ok(Some(ack)) => {
                    self.queue.on_acknowledged();
                    window.on_acknowledged(ack.sequence);
                }
                Ok(None) => {
                    let status = Box::new(Status::unavailable("the other store has closed the lane"));
                    return End::Broken { status, was_open: true };
                }
                Err(status) => return End::Broken { status: Box::new(status), was_open: true },
            }
        }
    }

    fn open(&self) -> wire::LaneOpen {
        wire::LaneOpen {
            lane: self.lane.into_wire(),
            cluster_id: self.shared.identity.cluster_id.0,
            from_store_id: self.shared.identity.store_id.0,
            from_incarnation: self.shared.identity.incarnation.0,
            to_store_id: self.to.0,
            to_incarnation: 0,
            cluster_version: self.shared.store().map(Store::cluster_version).unwrap_or_default().0,
            from_run: self.shared.identity.run,
        }
    }

    /// Reports the end of a connection to the store, and returns the pause before the next attempt. Only the first refusal
    /// since the lane was open is a warning.
    fn on_end(&self, address: &str, end: End, backoff: &mut Backoff, was_refused: &mut bool) -> Duration {
        let (how, was_open) = match &end {
            End::Moved => return Duration::ZERO,
            End::NotOpened(error) if error.is_refused() => (Unreachable::Refused, false),
            End::NotOpened(_) => (Unreachable::Broken, false),
            End::Broken { was_open, .. } => (Unreachable::Broken, *was_open),
        };
        self.metrics.on_failure(match how {
            Unreachable::Refused => "refused",
            Unreachable::Broken => "broken",
        });
        let lane = self.lane.name();
        // The other store's message is more useful than the network's error, because it names the mistake in the
        // configuration.
        match &end {
            End::Broken { status, .. } if says_removed(status, &self.shared.identity) => {
                self.shared.membership.on_removed(self.to);
            }
            End::Broken { status, .. } if status.code() == Code::AlreadyExists => {
                tracing::debug!(store = self.to.0, lane, address, reason = status.message(), "lane refused");
                self.shared.membership.on_twin();
            }
            End::Broken { status, .. } if is_refusal(status) => {
                if !mem::replace(was_refused, true) {
                    tracing::warn!(
                        store = self.to.0,
                        lane,
                        address,
                        reason = status.message(),
                        "lane refused"
                    );
                }
            }
            End::Broken { status, .. } => {
                tracing::debug!(store = self.to.0, lane, address, reason = status.message(), "lane broke");
            }
            End::NotOpened(error) if error.is_of_tls() => {
                if !mem::replace(was_refused, true) {
                    tracing::warn!(store = self.to.0, lane, %error, "lane refused");
                }
            }
            End::NotOpened(error) => tracing::debug!(store = self.to.0, lane, %error, "lane not opened"),
            End::Moved => {}
        }
        self.shared.on_unreachable(self.to, how);
        if was_open {
            // The next attempt shows at once whether the other store is still there.
            (*backoff, *was_refused) = (BACKOFF, false);
            return Duration::ZERO;
        }
        // The operating system provides the keys of a hasher, so the lanes of many stores do not retry in step.
        backoff.jittered_pause(RandomState::new().hash_one(()))
    }
}

/// Returns whether the other store has refused the stream.
fn is_refusal(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::FailedPrecondition | Code::InvalidArgument | Code::Unauthenticated | Code::PermissionDenied
    )
}
