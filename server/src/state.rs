//! The state that all services of the process share: its identity, its phase, and the store once it runs.

use std::{
    sync::{Arc, OnceLock, atomic::AtomicBool},
    time::Duration,
};

use actor::Clock as _;
use client::Client;
use engine::{LogEngine, StoreIdent};
use net::Certificate;
use parking_lot::Mutex;
use placement::{Bootstrapping, PlacementRequest};
use proto::raft::{Hello, StoreAddress};
use store::Store;
use telemetry::{Exporter, Journal};
use tokio::{
    sync::{Notify, OnceCell, mpsc, oneshot, watch},
    time::timeout,
};
use tonic::{Status, transport::Channel};
use transport::{Credentials, GrpcTransport, HelloError};
use types::{
    ClusterId, ClusterVersion, Incarnation, KeyMode, RegionId, StoreId, StoreRecord, WallTime, txn::Timestamp,
};

use crate::{
    access::Access,
    book::AddressBook,
    callers::Callers,
    clock::SystemClock,
    config::Settings,
    connections::{Connections, StoreMemory},
    data_dir::DataDir,
    local_operations::LocalOperations,
    stats::{history::History, sampler::Sampler},
};

/// The longest time for which `init` waits until the store is open.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// The version of this binary.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The oldest transaction with a lock at the lock resolver's last look, and its age then.
pub(crate) type OldestLock = Arc<Mutex<Option<(Timestamp, Duration)>>>;

/// The phase of the process, from its start to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// It opens its engines.
    Opening,
    /// It belongs to no cluster yet.
    WaitingForInit,
    /// It belongs to a cluster, and opens the store.
    Starting,
    /// It serves.
    Serving,
    /// It hands its leaderships over, and tells clients the new leaders.
    Draining,
    /// It closes its connections and stops.
    Closing,
}

impl Phase {
    /// Describes the store in this phase, after its name.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Phase::Opening | Phase::Starting => "is opening its data",
            Phase::WaitingForInit => "has not started yet: it waits for `sheaf init`, or for its cluster",
            Phase::Serving => "is serving",
            Phase::Draining | Phase::Closing => "is stopping",
        }
    }

    /// Returns the status of a call that the store does not take in this phase.
    pub(crate) fn refusal(self) -> Status {
        let mut status = not_begun(self.text());
        if matches!(self, Phase::Opening | Phase::Starting) {
            status.metadata_mut().insert(proto::OPENING, 1.into());
        }
        status
    }
}

/// Returns the status of a call whose unanswered requests the store has not begun, so that the client may repeat them.
pub(crate) fn not_begun(condition: &str) -> Status {
    let mut status = Status::unavailable(format!("the store {condition}"));
    status.metadata_mut().insert(proto::NOT_BEGUN, 1.into());
    status
}

pub(crate) struct State {
    pub(crate) settings: Settings,
    /// The address at which others reach this process, `host:port`.
    pub(crate) address: String,
    /// The commit from which this binary was built; empty if it is not known.
    commit: &'static str,
    pub(crate) credentials: Credentials,
    pub(crate) data_dir: Arc<DataDir>,
    pub(crate) started: WallTime,
    pub(crate) clock: Arc<SystemClock>,
    pub(crate) book: Arc<AddressBook>,
    pub(crate) access: Arc<Access>,
    pub(crate) connections: Arc<Connections>,
    pub(crate) callers: Callers,
    pub(crate) exporter: Exporter,
    pub(crate) journal: Journal,
    pub(crate) sampler: Mutex<Sampler>,
    pub(crate) history: Arc<Mutex<History>>,
    pub(crate) operations: Mutex<LocalOperations>,
    /// The reason why this store, which leads placement, cannot read its rows.
    pub(crate) unreadable_rows: Mutex<Option<String>>,
    pub(crate) oldest_lock: OldestLock,
    phase: watch::Sender<Phase>,
    ident: OnceLock<StoreIdent>,
    /// The nonce under which this process asks for an id.
    registration_nonce: OnceLock<u64>,
    running: OnceLock<Arc<Running>>,
    pub(crate) client: Arc<LazyClient>,
    /// Connections reserve memory for requests and answers in it.
    pub(crate) memory: Arc<StoreMemory>,
    init: mpsc::Sender<InitRequest>,
    /// Notified when a store of a cluster says hello to this process, which belongs to none.
    pub(crate) cluster_seen: Notify,
    /// Notified when another process seems to run as this store.
    pub(crate) twin_heard: Notify,
    /// True once the store has made up for the time before its start. Later lag does not take it out of service.
    pub(crate) has_caught_up: AtomicBool,
}

/// The parts of a store that serves.
pub(crate) struct Running {
    pub(crate) ident: StoreIdent,
    pub(crate) store: Store,
    /// The engine that has the rows of the process.
    pub(crate) log: Arc<dyn LogEngine>,
    pub(crate) load: store::LoadMeter,
    pub(crate) placement: placement::Client,
    pub(crate) transport: GrpcTransport,
    pub(crate) key_mode: KeyMode,
}

/// A client of this cluster with the store's certificate. It connects when it is first needed.
pub(crate) struct LazyClient {
    address: String,
    credentials: Credentials,
    client: OnceCell<Client>,
}

/// A request of `sheaf init`.
pub(crate) struct InitRequest {
    pub(crate) key_mode: KeyMode,
    pub(crate) is_dry_run: bool,
    /// Takes the cluster and whether it was there before, or the reason why there is none.
    pub(crate) answer: oneshot::Sender<Result<(ClusterId, bool), String>>,
}

impl State {
    pub(crate) fn new(
        settings: Settings,
        address: String,
        commit: &'static str,
        credentials: Credentials,
        (exporter, journal): (Exporter, Journal),
        data_dir: DataDir,
        connections: Arc<Connections>,
    ) -> (Arc<State>, mpsc::Receiver<InitRequest>) {
        // Further calls of `init` wait until there is room.
        let (init, requests) = mpsc::channel(16);
        let clock = Arc::new(SystemClock::new());
        let book = Arc::default();
        let client = LazyClient {
            address: address.clone(),
            credentials: credentials.clone(),
            client: OnceCell::new(),
        };
        let state = State {
            settings,
            address,
            commit,
            credentials,
            started: clock.wall(),
            callers: Callers::new(Arc::clone(&clock)),
            clock,
            access: Arc::new(Access::new(&data_dir.audit(), Arc::clone(&book))),
            data_dir: Arc::new(data_dir),
            book,
            connections,
            exporter,
            journal,
            sampler: Mutex::default(),
            history: Arc::default(),
            operations: Mutex::default(),
            unreadable_rows: Mutex::default(),
            oldest_lock: Arc::default(),
            phase: watch::Sender::new(Phase::Opening),
            ident: OnceLock::new(),
            registration_nonce: OnceLock::new(),
            running: OnceLock::new(),
            client: Arc::new(client),
            memory: Arc::default(),
            init,
            cluster_seen: Notify::new(),
            twin_heard: Notify::new(),
            has_caught_up: AtomicBool::new(false),
        };
        (Arc::new(state), requests)
    }

    pub(crate) fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    pub(crate) fn phases(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }

    /// Returns when the process is in this phase, or in a later one.
    pub(crate) fn reached(&self, phase: Phase) -> impl Future<Output = ()> + use<> {
        let mut phases = self.phases();
        async move { drop(phases.wait_for(|current| *current >= phase).await) }
    }

    /// Enters a later phase. An earlier one has no effect.
    pub(crate) fn enter(&self, phase: Phase) {
        self.phase.send_if_modified(|current| {
            let is_later = *current < phase;
            *current = (*current).max(phase);
            is_later
        });
    }

    /// Returns the identity of this store, once it is known.
    pub(crate) fn ident(&self) -> Option<StoreIdent> {
        self.ident.get().copied()
    }

    /// Only the first call counts.
    pub(crate) fn set_ident(&self, ident: StoreIdent) {
        if self.ident.set(ident).is_err() {
            tracing::error!("the store has an identity already");
        }
    }

    /// The decisions of this process while it belongs to no cluster.
    pub(crate) fn bootstrapping(&self) -> Bootstrapping {
        Bootstrapping::new(&self.address, &self.settings.join, ClusterVersion::LATEST)
    }

    /// Sets the nonce under which this process asks for an id. The store that it asks says hello to it, and expects this nonce. Only the
    /// first call counts.
    pub(crate) fn set_registration_nonce(&self, nonce: u64) {
        self.registration_nonce.get_or_init(|| nonce);
    }

    /// Returns the store, once it runs.
    pub(crate) fn running(&self) -> Option<&Arc<Running>> {
        self.running.get()
    }

    /// Returns the store, or the answer of every service until it runs.
    pub(crate) fn started(&self) -> Result<&Running, Status> {
        // The phase is read first: the store runs before the process says that it serves.
        let phase = self.phase();
        self.running().map(Arc::as_ref).ok_or_else(|| phase.refusal())
    }

    /// Only the first call counts.
    pub(crate) fn set_running(&self, running: Running) {
        let ledger = Arc::clone(running.store.ledger());
        if self.memory.ledger.set(ledger).is_err() || self.running.set(Arc::new(running)).is_err() {
            tracing::error!("the store runs already");
        }
    }

    /// Asks the bootstrap task for a cluster. Returns its id, and whether it existed before. Fails if it has keys of another form.
    pub(crate) async fn init(
        &self,
        key_mode: KeyMode,
        is_dry_run: bool,
    ) -> Result<(ClusterId, bool), String> {
        let (answer, answered) = oneshot::channel();
        let is_sent = self.init.send(InitRequest { key_mode, is_dry_run, answer }).await.is_ok();
        let answer = if is_sent { answered.await.ok().transpose()? } else { None };
        if let Some((cluster_id, false)) = answer {
            return Ok((cluster_id, false));
        }
        // The bootstrap task ends when the store belongs to a cluster. Then the store is being opened.
        drop(timeout(OPEN_TIMEOUT, self.reached(Phase::Serving)).await);
        if let Some(running) = self.running()
            && running.key_mode != key_mode
        {
            let (cluster_id, there, wanted) =
                (running.ident.cluster_id, running.key_mode.name(), key_mode.name());
            return Err(format!(
                "cluster {cluster_id} is already initialized, with --keys {there}: this never changes, so there are no {wanted} keys"
            ));
        }
        let cluster_id = answer.map(|(cluster_id, _)| cluster_id).or_else(|| Some(self.ident()?.cluster_id));
        let cluster_id = cluster_id
            .ok_or_else(|| "the store belongs to a cluster and is still being opened".to_owned())?;
        Ok((cluster_id, true))
    }

    /// Returns the record with which this store registers.
    pub(crate) fn record(
        &self,
        id: StoreId,
        incarnation: Incarnation,
        registration_nonce: u64,
    ) -> StoreRecord {
        StoreRecord {
            id,
            address: self.address.clone(),
            status_address: self.address.clone(),
            version: VERSION.to_owned(),
            commit: self.commit.to_owned(),
            cluster_version_min: ClusterVersion::OLDEST_RUNNING,
            cluster_version_max: ClusterVersion::LATEST,
            data_format: self.data_dir.format(),
            labels: self.settings.labels.clone(),
            incarnation,
            started: self.started,
            certificate_name: self.credentials.tls().map(|tls| tls.certificate().name).unwrap_or_default(),
            registration_nonce,
            ..StoreRecord::default()
        }
    }

    /// Connects to the store `id`, or with zero to any store. Returns its certificate, too.
    pub(crate) async fn dial(
        &self,
        id: StoreId,
        address: &str,
    ) -> Result<(Channel, Option<Certificate>), Status> {
        self.dial_metered(id, address, net::Meter::default()).await
    }

    /// Connects like [`State::dial`], and counts the bytes.
    pub(crate) async fn dial_metered(
        &self,
        id: StoreId,
        address: &str,
        meter: net::Meter,
    ) -> Result<(Channel, Option<Certificate>), Status> {
        let (channel, certificate) = self
            .credentials
            .dial_metered(address, &transport::connection_limits(1 << 20), meter)
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        self.access.check_answer(certificate.as_ref(), id)?;
        Ok((channel, certificate))
    }

    /// Says hello to an address. An answer counts only with the certificate of the store that it claims to come from.
    pub(crate) async fn greet(&self, address: &str) -> Result<Hello, HelloError> {
        let (answer, certificate) = transport::hello(&self.credentials, address, self.hello()).await?;
        self.access
            .check_answer(certificate.as_ref(), StoreId(answer.store_id))
            .map_err(|status| HelloError::Refused(Box::new(status)))?;
        Ok(answer)
    }

    /// Returns the hello of this process.
    pub(crate) fn hello(&self) -> Hello {
        let ident = self.ident();
        let nonce = self.registration_nonce.get().copied();
        let address_book = self.book.records().into_iter().map(|record| StoreAddress {
            store_id: record.id.0,
            address: record.address,
            incarnation: record.incarnation.0,
        });
        let lost_stores = self.running().into_iter().flat_map(|running| running.store.lost_stores());
        Hello {
            lost_store_ids: lost_stores.map(|id| id.0).collect(),
            binary_version: VERSION.to_owned(),
            cluster_version_min: ClusterVersion::OLDEST_RUNNING.0,
            cluster_version_max: ClusterVersion::LATEST.0,
            cluster_version: self.running().map_or(0, |running| running.store.cluster_version().0),
            cluster_id: ident.map_or(0, |ident| ident.cluster_id.0),
            store_id: ident.map_or(0, |ident| ident.store_id.0),
            incarnation: ident.map_or(0, |ident| ident.incarnation.0),
            address: self.address.clone(),
            address_book: if ident.is_some() { address_book.collect() } else { Vec::new() },
            registration_nonce: if ident.is_some() { 0 } else { nonce.unwrap_or_default() },
            founder: if self.phase() == Phase::WaitingForInit {
                self.bootstrapping().bootstrap_store().to_owned()
            } else {
                String::new()
            },
        }
    }

    /// Takes the hello of another process. A process without a cluster learns that there is one; a store gets hints of addresses.
    pub(crate) fn on_hello(&self, hello: &Hello) {
        let Some(ident) = self.ident() else {
            if hello.cluster_id != 0 {
                self.cluster_seen.notify_one();
            }
            return;
        };
        if hello.cluster_id != ident.cluster_id.0 || hello.store_id == 0 {
            return;
        }
        if hello.store_id == ident.store_id.0 {
            self.twin_heard.notify_one();
            return;
        }
        let said = hello.address_book.iter().map(|entry| (StoreId(entry.store_id), &entry.address));
        for (id, address) in said.chain([(StoreId(hello.store_id), &hello.address)]) {
            if id != ident.store_id && id != StoreId(0) {
                self.book.hint(id, address, id.0 == hello.store_id);
            }
        }
    }
}

impl LazyClient {
    pub(crate) async fn get(&self) -> client::Result<&Client> {
        let options = client::Options { credentials: self.credentials.clone(), ..client::Options::default() };
        self.client
            .get_or_try_init(|| Client::connect_with(std::slice::from_ref(&self.address), options))
            .await
    }
}

impl Running {
    pub(crate) fn leads_placement(&self) -> bool {
        let group = self.store.region(RegionId::PLACEMENT);
        group.is_some_and(|here| here.leader.is_some_and(|leader| leader.id == here.peer.id))
    }

    /// Sends a request to placement and waits for the answer.
    pub(crate) async fn call<C: PlacementRequest>(&self, request: C) -> placement::Result<C::Answer>
    where
        C::Answer: Send,
    {
        let (sender, receiver) = oneshot::channel();
        let responder = placement::Responder::new(move |result| {
            // The caller may have gone away.
            drop(sender.send(result));
        });
        self.placement.request(request, responder);
        receiver.await.unwrap_or_else(|_| {
            Err(placement::Error::Unavailable { reason: "the store is stopping".to_owned() })
        })
    }
}
