//! The implementation of the store's port to the network.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Instant,
};

use net::Credentials;
use parking_lot::{Mutex, RwLock};
use store::{Lane, Store, StoreMessage, Transport, Unreachable};
use tokio::{runtime::Handle, sync::watch};
use types::{ClusterId, Incarnation, StoreId};

use crate::{
    Membership,
    lane_metrics::{DropReason, LaneMetrics, place_of},
    limits::UNHEARD_AFTER,
    link::Link,
    queue::LaneQueue,
    runs::{NotHeard, Run, Runs},
};

/// The identity of a transport's store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Messages of other clusters are refused.
    pub cluster_id: ClusterId,
    pub store_id: StoreId,
    /// The number of the store's starts.
    pub incarnation: Incarnation,
    /// A random number that identifies the process.
    pub run: u64,
}

/// The transport of a store. It has one connection for each other store and lane. Clones share it.
#[derive(Clone)]
pub struct GrpcTransport {
    pub(crate) shared: Arc<Shared>,
}

/// The state that all lanes share.
pub(crate) struct Shared {
    pub(crate) identity: Identity,
    pub(crate) credentials: Credentials,
    pub(crate) membership: Arc<dyn Membership>,
    pub(crate) metrics: [Arc<LaneMetrics>; Lane::ALL.len()],
    runtime: Handle,
    links: RwLock<BTreeMap<StoreId, StoreLinks>>,
    store: OnceLock<Store>,
    runs: Mutex<Runs>,
}

/// The lanes to one store. Their tasks end when this value is dropped.
struct StoreLinks {
    address: watch::Sender<String>,
    /// Counts the signs that the store is alive. Each of them ends a pause between two attempts.
    signs: watch::Sender<u64>,
    queues: [Arc<LaneQueue>; Lane::ALL.len()],
    known_since: Instant,
}

impl GrpcTransport {
    /// Returns a transport for the store `identity`, which knows no other store yet. Its tasks run on `runtime`.
    #[must_use]
    pub fn new(
        identity: Identity,
        credentials: Credentials,
        membership: Arc<dyn Membership>,
        runtime: Handle,
    ) -> GrpcTransport {
        let shared = Shared {
            identity,
            credentials,
            membership,
            metrics: Lane::ALL.map(|lane| Arc::new(LaneMetrics::new(lane))),
            runtime,
            links: RwLock::default(),
            store: OnceLock::new(),
            runs: Mutex::default(),
        };
        GrpcTransport { shared: Arc::new(shared) }
    }

    /// Attaches the store that gets the received messages. Until then lanes of other stores are refused. Only the first
    /// call has an effect.
    pub fn attach(&self, store: Store) {
        if self.shared.store.set(store).is_err() {
            tracing::error!("a second store was attached to the transport and is ignored");
        }
    }

    /// Sets the addresses of the other stores, as `host:port`. This opens lanes to new stores, reopens those to stores
    /// with a new address, and closes those to stores that are no longer listed.
    pub fn set_addresses(&self, addresses: Vec<(StoreId, String)>) {
        let mut links = self.shared.links.write();
        let own_id = self.shared.identity.store_id;
        let wanted: BTreeMap<_, _> = addresses.into_iter().filter(|(id, _)| *id != own_id).collect();
        links.retain(|id, _| wanted.contains_key(id));
        for (id, address) in wanted {
            match links.get(&id) {
                Some(link) => {
                    link.address.send_if_modified(|current| {
                        let has_moved = *current != address;
                        *current = address;
                        has_moved
                    });
                }
                None => {
                    links.insert(id, self.start(id, address));
                }
            }
        }
    }

    /// Returns the stores of which no message has arrived for seconds. They are down, or their link to this store is broken.
    #[must_use]
    pub fn unheard_stores(&self) -> Vec<StoreId> {
        let known: Vec<_> =
            self.shared.links.read().iter().map(|(id, links)| (*id, links.known_since)).collect();
        let runs = self.shared.runs.lock();
        let is_unheard =
            |(id, since): &(StoreId, Instant)| runs.heard_at(*id).unwrap_or(*since).elapsed() > UNHEARD_AFTER;
        known.into_iter().filter(is_unheard).map(|(id, _)| id).collect()
    }

    /// Returns whether this store is `id`, or all its lanes to that store are open at this address.
    #[must_use]
    pub fn reaches(&self, id: StoreId, address: &str) -> bool {
        let is_up = |links: &StoreLinks| {
            *links.address.borrow() == address && links.queues.iter().all(|queue| queue.is_open())
        };
        id == self.shared.identity.store_id || self.shared.links.read().get(&id).is_some_and(is_up)
    }

    fn start(&self, to: StoreId, address: String) -> StoreLinks {
        let (sender, receiver) = watch::channel(address);
        let signs = watch::Sender::new(0);
        let queues = Lane::ALL.map(|lane| {
            let metrics = Arc::clone(&self.shared.metrics[place_of(lane)]);
            let queue = Arc::new(LaneQueue::new(lane, Arc::clone(&metrics)));
            let link = Link {
                shared: Arc::clone(&self.shared),
                to,
                lane,
                queue: Arc::clone(&queue),
                metrics,
                address: receiver.clone(),
                signs: signs.subscribe(),
            };
            self.shared.runtime.spawn(link.run());
            queue
        });
        StoreLinks { address: sender, signs, queues, known_since: Instant::now() }
    }
}

impl Transport for GrpcTransport {
    fn send(&self, to: StoreId, lane: Lane, messages: Vec<StoreMessage>) {
        let queue = self.shared.links.read().get(&to).map(|link| Arc::clone(&link.queues[place_of(lane)]));
        match queue {
            Some(queue) => queue.push(messages, self.shared.store().map(Store::ledger)),
            None => self.shared.metrics[place_of(lane)].on_dropped(DropReason::Unknown, messages.len()),
        }
    }

    fn progress(&self, to: StoreId, lane: Lane) -> u64 {
        self.shared.links.read().get(&to).map_or(0, |link| link.queues[place_of(lane)].progress())
    }
}

impl Shared {
    /// Returns the attached store, if there is one.
    pub(crate) fn store(&self) -> Option<&Store> {
        self.store.get()
    }

    pub(crate) fn on_unreachable(&self, to: StoreId, how: Unreachable) {
        if let Some(store) = self.store.get() {
            store.on_unreachable(to, how);
        }
    }

    pub(crate) fn knows(&self, id: StoreId) -> bool {
        self.links.read().contains_key(&id)
    }

    /// Ends the pauses between attempts to reach a store, because it has just opened a lane to this one.
    pub(crate) fn on_sign_of_life(&self, from: StoreId) {
        if let Some(link) = self.links.read().get(&from) {
            link.signs.send_modify(|count| *count += 1);
        }
    }

    /// Decides whether messages of a run of another store are accepted.
    pub(crate) fn admit(&self, from: StoreId, run: Run) -> Result<(), NotHeard> {
        self.runs.lock().admit(Instant::now(), from, run)
    }
}
