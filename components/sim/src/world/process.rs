//! The process of a store. It has the same parts as the one that `server` assembles in production.

use std::{collections::BTreeMap, sync::Arc};

use actor::{Actor, ActorId, Mailbox, Runnable, Scheduler};
use engine::{KvEngine, LogEngine, StoreIdent};
use parking_lot::Mutex;
use placement::{Client, DiskSpace, PlacementEvents, PlacementSetup, PlacementWorker, RelayedChange};
use store::{AdminRequest, Lane, Proposal, ReadRequest, Store, StoreMessage, Transport};
use types::{ClusterId, ClusterSettings, ClusterVersion, Incarnation, KeyMode, Query, StoreId, StoreRecord};

use super::{
    AnswerBody, Call, CallBody, CallId,
    call::Answers,
    clock::MachineClock,
    pool::{SimPool, Wakes},
    scans::OpenScan,
    versions::Marker,
};

/// The state that a process finds when it starts.
pub(super) struct Birth {
    pub(super) binary: ClusterVersion,
    pub(super) marker: Arc<Marker>,
    pub(super) config: store::Config,
    pub(super) clock: Arc<MachineClock>,
    pub(super) log: Arc<dyn LogEngine>,
    pub(super) kv: Arc<dyn KvEngine>,
    /// The way in which the disk gets a store, if it has none yet.
    pub(super) origin: Origin,
    /// The address book.
    pub(super) known_stores: Vec<StoreRecord>,
    pub(super) address: String,
    pub(super) zone: Option<String>,
}

/// The way in which a machine gets a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// It bootstraps the cluster, at this version.
    Init(ClusterId, ClusterVersion),
    /// The cluster has given it this id, and has this version.
    Join(ClusterId, StoreId, ClusterVersion),
}

impl Origin {
    pub(super) fn version(self) -> ClusterVersion {
        let (Origin::Init(_, version) | Origin::Join(.., version)) = self;
        version
    }
}

pub(super) struct Process {
    pub(super) store: Store,
    pub(super) pool: SimPool,
    pub(super) wire: Arc<Wire>,
    pub(super) answers: Answers,
    pub(super) news: Arc<News>,
    pub(super) log: Arc<dyn LogEngine>,
    pub(super) kv: Arc<dyn KvEngine>,
    pub(super) scans: BTreeMap<CallId, OpenScan>,
    placement: Client,
}

/// The messages that a store has sent. The world takes them after each event.
#[derive(Default)]
pub(super) struct Wire {
    sent: Mutex<Vec<(StoreId, Lane, Vec<StoreMessage>)>>,
    pub(super) progress: Mutex<std::collections::BTreeMap<(StoreId, Lane), u64>>,
}

/// The notices of a store and its placement to their process.
#[derive(Default)]
pub(super) struct News {
    fatal: Mutex<Option<String>>,
    stores: Mutex<Option<Vec<StoreRecord>>>,
    marker: Arc<Marker>,
    /// The space that the store reports to placement, if a scenario has set it.
    pub(super) space: Mutex<Option<DiskSpace>>,
    pub(super) settings: KnownSettings,
}

/// The settings that a process has heard last.
pub(crate) type KnownSettings = Arc<Mutex<ClusterSettings>>;

impl Process {
    /// Starts the store on a disk that has joined a cluster.
    pub(super) fn start(birth: Birth) -> Result<(Process, StoreId), String> {
        let (log, kv) = (birth.log, birth.kv);
        let ident = identity(&*log, birth.origin).map_err(|error| error.to_string())?;
        let wakes = Arc::new(Wakes::default());
        let scheduler: Arc<dyn Scheduler> = Arc::clone(&wakes) as Arc<dyn Scheduler>;
        let wire = Arc::new(Wire::default());
        let news = Arc::new(News { marker: birth.marker, ..News::default() });
        // Placement is actor 0, because the store needs its mailbox.
        let mailbox = Mailbox::new(ActorId(0), Arc::clone(&scheduler));
        let placement = Client::new(Arc::clone(&mailbox));
        let fatal = Arc::clone(&news);
        let ports = store::Ports {
            log: Arc::clone(&log),
            kv: Arc::clone(&kv),
            transport: Arc::clone(&wire) as Arc<dyn Transport>,
            placement: Arc::new(placement.clone()),
            clock: birth.clock,
            scheduler,
            fatal: Arc::new(move |reason| *fatal.fatal.lock() = Some(reason.to_owned())),
        };
        let seed = birth.config.seed;
        let (store, actors) =
            Store::open(birth.config, ident, ports, ActorId(1)).map_err(|error| error.to_string())?;
        let worker = PlacementWorker::new(PlacementSetup {
            store: store.clone(),
            transport: Arc::clone(&wire) as Arc<dyn Transport>,
            mailbox: Arc::clone(&mailbox),
            self_record: StoreRecord {
                labels: birth.zone.into_iter().map(|zone| ("zone".to_owned(), zone)).collect(),
                data_format: news.marker.format(),
                ..record(birth.address, ident.store_id, ident.incarnation, birth.binary)
            },
            known_stores: birth.known_stores,
            key_mode: KeyMode::Raw,
            events: Arc::clone(&news) as Arc<dyn PlacementEvents>,
            seed,
        });
        let mut all: Vec<Box<dyn Runnable>> = vec![Box::new(Actor::new("placement", mailbox, worker))];
        all.extend(actors);
        let pool = SimPool::new(wakes, all);
        let process = Process {
            store,
            pool,
            wire,
            answers: Answers::default(),
            news,
            log,
            kv,
            scans: BTreeMap::new(),
            placement,
        };
        Ok((process, ident.store_id))
    }

    /// Passes a client's call to the part of the store to which `server` would pass it.
    pub(super) fn call(&mut self, call: Call) {
        let id = call.id;
        match call.body {
            CallBody::Write(context, request) => {
                let responder = self.answers.responder(id, AnswerBody::written);
                self.store.submit(vec![Proposal { context, request, responder }]);
            }
            CallBody::Read(context, query) => {
                if let Query::Scan(scan) = &query {
                    self.scans.insert(id, OpenScan::Asked(context, scan.clone()));
                }
                let responder = self.answers.responder(id, AnswerBody::Read);
                self.store.read(vec![ReadRequest { context, query, responder }]);
            }
            CallBody::Compact(region_id) => self
                .store
                .compact(region_id, self.answers.responder(id, |result| AnswerBody::Admin(result.map(drop)))),
            CallBody::Recover(order) => {
                self.answers.responder(id, AnswerBody::Admin).reply(self.store.recover(order))
            }
            CallBody::Cut(step, cut_id) => {
                self.answers.responder(id, AnswerBody::Cut).reply(Ok(self.store.cut(step, cut_id)))
            }
            CallBody::ReadBackup(read) => {
                self.answers.responder(id, AnswerBody::Page).reply(self.store.read_backup(&read))
            }
            CallBody::Journal(call) => {
                self.store.ask_journal(call, self.answers.responder(id, AnswerBody::Journal))
            }
            CallBody::Placement(call) => self.placement.call(call, self.answers.placement_responder(id)),
            CallBody::Admin(region_id, action) => {
                let responder = self.answers.responder(id, AnswerBody::Admin);
                self.store.admin(AdminRequest { region_id, action, responder });
            }
        }
    }
}

/// Returns the identity of the store on this disk, for the run that begins now.
fn identity(log: &dyn LogEngine, origin: Origin) -> engine::Result<StoreIdent> {
    if log.ident()?.is_none() {
        store::version::save(log, origin.version())?;
    }
    let ident = match origin {
        Origin::Init(cluster_id, _) => {
            store::bootstrap::init(log, cluster_id, StoreId(store::bootstrap::FIRST_ID))?
        }
        Origin::Join(cluster_id, store_id, _) => store::bootstrap::join(log, cluster_id, store_id)?,
    };
    Ok(store::bootstrap::start(log)?.unwrap_or(ident))
}

/// Returns the record with which a store describes itself.
pub(crate) fn record(
    address: String,
    id: StoreId,
    incarnation: Incarnation,
    binary: ClusterVersion,
) -> StoreRecord {
    StoreRecord {
        id,
        address,
        incarnation,
        cluster_version_max: binary,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ..StoreRecord::default()
    }
}

impl Wire {
    pub(super) fn take(&self) -> Vec<(StoreId, Lane, Vec<StoreMessage>)> {
        std::mem::take(&mut *self.sent.lock())
    }
}

impl Transport for Wire {
    fn send(&self, to: StoreId, lane: Lane, messages: Vec<StoreMessage>) {
        self.sent.lock().push((to, lane, messages));
    }

    fn progress(&self, to: StoreId, lane: Lane) -> u64 {
        self.progress.lock().get(&(to, lane)).copied().unwrap_or_default()
    }
}

impl News {
    /// Returns the reason why the store cannot continue, if it has reported one.
    pub(super) fn take_fatal(&self) -> Option<String> {
        self.fatal.lock().take()
    }

    /// Returns the address book, if it has changed.
    pub(super) fn take_stores(&self) -> Option<Vec<StoreRecord>> {
        self.stores.lock().take()
    }
}

impl PlacementEvents for News {
    fn known_settings(&self) -> ClusterSettings {
        self.settings.lock().clone()
    }

    fn on_settings(&self, settings: ClusterSettings) {
        *self.settings.lock() = settings;
    }

    fn on_relayed(&self, _: RelayedChange) {}

    fn on_stores(&self, stores: Vec<StoreRecord>) {
        *self.stores.lock() = Some(stores);
    }

    fn raise_format(&self, format: ClusterVersion) -> bool {
        self.marker.raise(format);
        true
    }

    fn on_unreadable_rows(&self, reason: Option<String>) {
        assert_eq!(reason, None, "no fault damages a row of placement");
    }

    fn disk_space(&self) -> DiskSpace {
        self.space.lock().unwrap_or(DiskSpace { capacity_bytes: 1 << 40, available_bytes: 1 << 39 })
    }
}
