//! The start of a store's engines, of the store, of placement, and of their threads.

use std::sync::{Arc, atomic::AtomicBool};

use actor::{
    Actor, ActorId, Clock, Mailbox, Scheduler,
    pool::{Pool, ThreadScheduler},
};
use engine::{KvEngine, LogEngine, StoreIdent};
use engine_rocks::{BlockCache, Options, RocksKv, RocksLog};
use parking_lot::Mutex;
use placement::{Client, PlacementSetup, PlacementWorker};
use store::{OpenError, Ports, Store, Transport};
use tokio::{runtime::Handle, sync::watch, task::spawn_blocking};
use transport::{GrpcTransport, Identity, Membership};
use types::ClusterSettings;

use super::{events::Events, fatal, files::Files, migrate, open_files, salvage};
use crate::{
    book::AddressBook,
    config::EngineSettings,
    failure::{Code, Failure, KEEP_DATA, OLDER_COPY, Result},
    local_rows::LocalRows,
    machine,
    random::random_number,
    service::Services,
    state::{Running, State},
};

/// The least `flush_size` on a small device, which is also the least that the configuration accepts.
const FLUSH_BYTES_MIN: u64 = 1 << 20;

/// Both engines, and the log's local rows when it was opened.
#[derive(Clone)]
pub(super) struct Engines {
    pub(super) log: Arc<dyn LogEngine>,
    pub(super) kv: Arc<dyn KvEngine>,
    /// `flush_size`, fitted to the device.
    flush_bytes: u64,
}

/// The threads of a running store.
pub(super) struct Threads {
    pub(super) ident: StoreIdent,
    pub(super) pool: Pool,
}

/// Opens both engines, migrates an old directory, and reads the table of roles.
pub(super) async fn engines(state: &Arc<State>) -> Result<(Engines, Files)> {
    let data_dir = &state.data_dir;
    let options =
        options(&state.settings.engines).fit_to(machine::disk_space(data_dir.path()).capacity_bytes);
    let flush_bytes =
        fit_flush(state.settings.store.flush_bytes, state.settings.engines.kv_memtable_bytes, &options);
    let (log_path, kv_path) = (data_dir.log(), data_dir.kv());
    let failed = |what: &str, error: &engine::Error| {
        Failure::new(Code::Failed, format!("open the {what} engine in {}", data_dir.path().display()))
            .because(error)
            .hint(open_files::hint_for(&error.to_string()))
    };
    let log_options = options.clone();
    let log = blocking(move || {
        // An operator deletes the note to do without the store's last writes.
        let is_loss_accepted = !RocksLog::has_note(&log_path);
        let log = RocksLog::open(&log_path, &log_options)?;
        if is_loss_accepted {
            store::accept_lost_writes(&log)?;
        }
        Ok(Arc::new(log))
    });
    let log = log.await?.map_err(|error| failed("log", &error))?;
    state.access.set_settings(LocalRows::read(&*log).map_err(|error| failed("log", &error))?.settings);
    migrate::run(state, Arc::clone(&log) as _).await?;
    let salvage_log = Arc::clone(&log);
    let kv = blocking(move || {
        salvage::run(&*salvage_log, &kv_path, &options);
        RocksKv::open(&kv_path, &options)
    });
    let kv = kv.await?.map_err(|error| failed("data", &error))?;
    if !kv.is_new() && log.ident().map_err(|error| failed("log", &error))?.is_none() {
        let text = format!(
            "{} has data, and {} belongs to no store",
            data_dir.kv().display(),
            data_dir.log().display()
        );
        return Err(Failure::new(Code::Failed, text).hint(KEEP_DATA));
    }
    let files = Files { log, kv: Arc::new(kv) };
    Ok((Engines { log: Arc::clone(&files.log) as _, kv: Arc::clone(&files.kv) as _, flush_bytes }, files))
}

/// Shrinks `flush_size` by as much as a small device has shrunk the configured memtable. The log keeps every entry until a
/// flush, so it would otherwise take a large part of that device.
fn fit_flush(flush_bytes: u64, memtable_bytes: usize, fitted: &Options) -> u64 {
    let bytes = u128::from(flush_bytes) * fitted.kv_memtable_bytes as u128 / memtable_bytes as u128;
    u64::try_from(bytes).unwrap_or(flush_bytes).max(FLUSH_BYTES_MIN)
}

/// Begins a run of the store: raises its incarnation, starts its actors and their threads, and accepts lanes of other stores.
pub(super) async fn store(state: &Arc<State>, engines: &Engines, services: &Services) -> Result<Threads> {
    let runtime = Handle::current();
    let parts = Parts {
        state: Arc::clone(state),
        engines: engines.clone(),
        path: state.data_dir.path().to_owned(),
        runtime: runtime.clone(),
    };
    let (threads, running, transport) = blocking(move || parts.open()).await??;
    state.set_ident(threads.ident);
    services.transport.attach(transport.clone());
    runtime.spawn(keep_book(
        Arc::clone(&state.book),
        running.store.clone(),
        transport,
        Arc::clone(&engines.log),
    ));
    runtime.spawn(keep_settings(state.access.settings.subscribe(), Arc::clone(&engines.log)));
    state.set_running(running);
    Ok(threads)
}

/// The parts of a store.
struct Parts {
    state: Arc<State>,
    engines: Engines,
    path: std::path::PathBuf,
    runtime: Handle,
}

impl Parts {
    fn open(self) -> Result<(Threads, Running, GrpcTransport)> {
        let failed = |error: &(dyn std::error::Error + 'static)| {
            Failure::new(Code::Failed, format!("open the store in {}", self.path.display())).because(error)
        };
        let ident = store::bootstrap::start(&*self.engines.log)
            .map_err(|error| failed(&error))?
            .ok_or_else(|| Failure::new(Code::Failed, "the store has no identity"))?;
        let rows = LocalRows::read(&*self.engines.log).map_err(|error| failed(&error))?;
        let (seed, flush_bytes) = (random_number(), self.engines.flush_bytes);
        let config = store::Config { seed, flush_bytes, ..self.state.settings.store.clone() };
        let actor_count = Store::actor_count(&config);
        let scheduler = ThreadScheduler::new(actor_count + 1);
        let clock: Arc<dyn Clock> = Arc::clone(&self.state.clock) as Arc<dyn Clock>;
        let identity = Identity {
            cluster_id: ident.cluster_id,
            store_id: ident.store_id,
            incarnation: ident.incarnation,
            run: random_number(),
        };
        let events = Arc::new(Events {
            state: Arc::clone(&self.state),
            claims: Mutex::default(),
            has_format_failed: AtomicBool::new(false),
        });
        let membership = Arc::clone(&events) as Arc<dyn Membership>;
        let transport =
            GrpcTransport::new(identity, self.state.credentials.clone(), membership, self.runtime.clone());
        let placement_id = ActorId(actor_count);
        let mailbox = Mailbox::new(placement_id, Arc::clone(&scheduler) as Arc<dyn Scheduler>);
        let client = Client::new(Arc::clone(&mailbox));
        let (log_format, fatal_path) = (self.state.settings.log_format, self.path.clone());
        let ports = Ports {
            log: Arc::clone(&self.engines.log),
            kv: Arc::clone(&self.engines.kv),
            transport: Arc::new(transport.clone()),
            placement: Arc::new(client.clone()),
            clock: Arc::clone(&clock),
            scheduler: Arc::clone(&scheduler) as Arc<dyn Scheduler>,
            fatal: Arc::new(move |message: &str| {
                fatal(log_format, &fatal_path, message, open_files::hint_for(message))
            }),
        };
        let (store, mut actors) =
            Store::open(config, ident, ports, ActorId(0)).map_err(|error| not_opened(&self.path, &error))?;
        proto::checksum::send_as_store();
        // The marker may be an older copy.
        self.state.data_dir.raise_format(store.cluster_version()).map_err(|error| failed(&error))?;
        let key_mode = rows.key_mode.unwrap_or_default();
        self.state.book.load(rows.records.clone());

        let worker = PlacementWorker::new(PlacementSetup {
            store: store.clone(),
            transport: Arc::new(transport.clone()) as Arc<dyn Transport>,
            mailbox: Arc::clone(&mailbox),
            self_record: self.state.record(
                ident.store_id,
                ident.incarnation,
                rows.registration_nonce.unwrap_or_default(),
            ),
            known_stores: rows.records,
            key_mode,
            events,
            seed: random_number(),
        });
        actors.push(Box::new(Actor::new("placement", mailbox, worker)));
        transport.attach(store.clone());
        transport.set_addresses(self.state.book.addresses());
        let pool = Pool::start(scheduler, &clock, actors).map_err(|error| failed(&error))?;
        let (load, placement, log) = (store.meter_load(), client, Arc::clone(&self.engines.log));
        let running = Running { ident, store, log, load, placement, transport: transport.clone(), key_mode };
        Ok((Threads { ident, pool }, running, transport))
    }
}

fn not_opened(path: &std::path::Path, error: &OpenError) -> Failure {
    let with = |code| Failure::new(code, format!("open the store in {}", path.display())).because(error);
    match error {
        OpenError::Outdated(_) => with(Code::Refused).hint(OLDER_COPY),
        OpenError::Engine(_) | OpenError::Corrupt { .. } => with(Code::Failed),
    }
}

/// Passes each change of the address book to the transport and the store, and writes the book.
async fn keep_book(book: Arc<AddressBook>, store: Store, transport: GrpcTransport, log: Arc<dyn LogEngine>) {
    let mut changes = book.changes();
    loop {
        transport.set_addresses(book.addresses());
        store.set_stores(book.records().into_iter().map(|record| record.id).collect());
        let (book, log) = (Arc::clone(&book), Arc::clone(&log));
        match spawn_blocking(move || LocalRows::write_book(&*log, book.records())).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "the address book was not written"),
            Err(error) => tracing::error!(%error, "the task that writes the address book failed"),
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Writes each change of the settings: a store that restarts needs them before placement answers.
async fn keep_settings(mut changes: watch::Receiver<ClusterSettings>, log: Arc<dyn LogEngine>) {
    let mut written = ClusterSettings::default();
    loop {
        let Ok(settings) =
            changes.wait_for(|settings| *settings != written).await.map(|settings| settings.clone())
        else {
            return;
        };
        written.clone_from(&settings);
        let log = Arc::clone(&log);
        if let Ok(Err(error)) = spawn_blocking(move || LocalRows::write_settings(&*log, settings)).await {
            tracing::warn!(%error, "the settings of the cluster were not written");
        }
    }
}

fn options(settings: &EngineSettings) -> Options {
    Options {
        block_cache: BlockCache::new(settings.block_cache_bytes),
        log_memtable_bytes: settings.log_memtable_bytes,
        kv_memtable_bytes: settings.kv_memtable_bytes,
        open_files_max: settings.open_files_max,
        compaction_thread_count: settings.compaction_thread_count,
        blob_bytes_min: settings.blob_bytes_min,
        has_synced_file: true,
        ..Options::default()
    }
}

/// Runs blocking work on a thread of its own.
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    spawn_blocking(work).await.map_err(|error| Failure::new(Code::Failed, "run a task").because(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_device_is_flushed_before_its_memtable_is_full() {
        let mebibytes = |flush: u64, device: u64| {
            fit_flush(flush << 20, 64 << 20, &Options::default().fit_to(device << 20)) >> 20
        };
        assert_eq!([0, 256, 1_024, 100_000].map(|device| mebibytes(48, device)), [48, 3, 12, 48]);
        assert_eq!(mebibytes(1, 256), 1);
    }
}
