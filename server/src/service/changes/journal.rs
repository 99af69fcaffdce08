//! The calls between stores for a watch: the service that answers them, and the port that makes them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use actor::Clock as _;
use parking_lot::Mutex;
use placement::AllocateTimestamps;
use proto::admin::{self, journal_client::JournalClient, journal_server};
use store::{Account, Reservation, Responder};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore, oneshot};
use tonic::{Request, Response, Status, transport::Channel};
use types::{
    Feature, Instant, OtherCluster, StoreId,
    feed::{JournalAnswer, JournalCall, JournalStep, Position},
    txn::Timestamp,
};

use crate::{
    service::{
        limits::{WATCH_HOLD_PAUSE, WATCH_PAGE_BYTES_MIN, WATCH_PAGES_MAX},
        status::Reply,
    },
    state::{Running, State},
};

pub(crate) struct Journal(pub(crate) Arc<State>);

/// The journals of all stores.
pub(super) struct Journals {
    pub(super) state: Arc<State>,
    /// All watches share one connection to a store.
    channels: Mutex<BTreeMap<StoreId, Arc<OnceCell<Channel>>>>,
    pages: Arc<Semaphore>,
    /// The time and the position of the last hold that was sent to each store.
    holds: Mutex<BTreeMap<StoreId, (Instant, Position)>>,
}

#[tonic::async_trait]
impl journal_server::Journal for Journal {
    async fn ask(&self, request: Request<admin::JournalCall>) -> Reply<admin::JournalAnswer> {
        let (running, call) = (self.0.started()?, request.into_inner());
        let (meant, own) = (call.cluster_id, running.ident.cluster_id.0);
        if meant != own {
            return Err(Status::failed_precondition(OtherCluster { meant, own }.to_string()));
        }
        let call =
            JournalCall::try_from(call).map_err(|error| Status::invalid_argument(error.to_string()))?;
        if call.part.is_empty() {
            return Err(Status::invalid_argument("the call names no keys"));
        }
        // A timestamp that placement has not given out would hide later commits from their readers.
        if call.upto.ts > running.store.newest_timestamp() && call.upto.ts > timestamp(running).await? {
            return Err(Status::invalid_argument(format!("timestamp {} is in the future", call.upto.ts)));
        }
        Ok(Response::new(ask_here(running, call).await?.into()))
    }
}

impl Journals {
    pub(super) fn new(state: Arc<State>) -> Journals {
        Journals {
            state,
            channels: Mutex::default(),
            holds: Mutex::default(),
            pages: Arc::new(Semaphore::new(WATCH_PAGES_MAX)),
        }
    }

    /// Returns whether no hold has just asked that store for as much. An overload holds all watches back, and must not multiply their calls.
    fn is_new_hold(&self, store_id: StoreId, after: Position) -> bool {
        let (now, mut holds) = (self.state.clock.monotonic(), self.holds.lock());
        let is_new =
            holds.get(&store_id).is_none_or(|(at, sent)| now.since(*at) >= WATCH_HOLD_PAUSE || after < *sent);
        if is_new {
            holds.insert(store_id, (now, after));
        }
        is_new
    }

    async fn ask_at(&self, store_id: StoreId, call: JournalCall) -> Result<JournalAnswer, Status> {
        let running = self.state.started()?;
        if call.step == JournalStep::Hold
            && !(running.store.cluster_version().has(Feature::JournalHolds)
                && self.is_new_hold(store_id, call.after))
        {
            return Ok(JournalAnswer::default());
        }
        if store_id == running.ident.store_id {
            return ask_here(running, call).await;
        }
        let dial = async || {
            let address = self.state.book.address_of(store_id).unwrap_or_default();
            self.state.dial(store_id, &address).await.map(|(channel, _)| channel)
        };
        let shared = Arc::clone(self.channels.lock().entry(store_id).or_default());
        let mut client = JournalClient::new(shared.get_or_try_init(dial).await?.clone())
            .max_decoding_message_size(usize::MAX);
        let answer =
            client.ask(admin::JournalCall { cluster_id: running.ident.cluster_id.0, ..call.into() }).await;
        // A channel does not connect again. Only the refusal of a running store shows that this one still serves.
        if answer.as_ref().is_err_and(|status| status.code() != tonic::Code::Aborted) {
            self.channels.lock().retain(|_, known| !Arc::ptr_eq(known, &shared));
        }
        JournalAnswer::try_from(answer?.into_inner()).map_err(|error| Status::internal(error.to_string()))
    }
}

impl watch::Stores for Journals {
    type Room = (OwnedSemaphorePermit, Option<Reservation>);

    fn ids(&self) -> Vec<StoreId> {
        let Some(running) = self.state.running() else { return Vec::new() };
        let (own, lost) = (running.ident.store_id, running.store.lost_stores());
        // The book of a new cluster's only store is empty.
        let others = self
            .state
            .book
            .addresses()
            .into_iter()
            .map(|(id, _)| id)
            .filter(|id| *id != own && !lost.contains(id));
        others.chain([own]).collect()
    }

    async fn timestamp(&self) -> Result<Timestamp, String> {
        async { timestamp(self.state.started()?).await }.await.map_err(|status| status.message().to_owned())
    }

    async fn ask(&self, store_id: StoreId, call: JournalCall) -> Result<JournalAnswer, String> {
        Box::pin(self.ask_at(store_id, call)).await.map_err(|status| status.message().to_owned())
    }

    async fn room(&self, wanted_bytes: usize) -> (Self::Room, usize) {
        let permit = Arc::clone(&self.pages).acquire_owned().await.expect("nothing closes the semaphore");
        let mut bytes = wanted_bytes;
        loop {
            // The page, and the answers from which it is made.
            let reserved =
                self.state.memory.ledger.get().and_then(|it| it.reserve(Account::Answers, 2 * bytes));
            if reserved.is_some() || bytes <= WATCH_PAGE_BYTES_MIN {
                return ((permit, reserved), bytes);
            }
            bytes /= 4;
        }
    }

    fn now(&self) -> Instant {
        self.state.clock.monotonic()
    }

    fn sleep(&self, time: Duration) -> impl Future<Output = ()> {
        tokio::time::sleep(time)
    }
}

pub(super) async fn timestamp(running: &Running) -> Result<Timestamp, Status> {
    let answer = running.call(AllocateTimestamps { count: 1 }).await;
    Ok(Timestamp(answer.map_err(|error| Status::aborted(error.to_string()))?.version()))
}

async fn ask_here(running: &Running, call: JournalCall) -> Result<JournalAnswer, Status> {
    let (sender, answer) = oneshot::channel();
    let responder = Responder::for_client(sender, oneshot::Sender::is_closed, |sender, result, _| {
        drop(sender.send(result))
    });
    running.store.ask_journal(call, responder);
    answer.await.unwrap_or(Err(store::Error::Stopping)).map_err(|error| Status::aborted(error.to_string()))
}
