//! Opening a store: replay of lifecycle records, then peers, then actors.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize},
    },
};

use actor::{Actor, ActorId, Clock, Mailbox, Runnable, Scheduler};
use engine::{KvEngine, LogEngine, RaftState, StoreIdent};
use raft::{InitialState, RaftGroup};
use types::{Index, PeerId, PeerIdentity, PeerRole, RegionId};

use crate::{
    apply::ApplyWorker,
    background::Background,
    config::Config,
    directory::RegionDirectory,
    disk::load_file::LoadFile,
    disk::{
        codec::{ApplyState, RegionRow},
        version::ActiveVersion,
    },
    error::OpenError,
    error_handler::{ErrorHandler, Fatal},
    handle::Store,
    health::{
        state::{lost_stores::LostStores, own::OwnHealth},
        worker::Liveness,
    },
    job::{
        collector::Collector, expiry::Remover, journal::JournalWorker, scrub::Scrubber, sizer::Sizer,
        upkeep::Upkeep,
    },
    ledger::Ledger,
    log_writer::LogWriter,
    mail::ApplyMail,
    merge_part::MergePart,
    message::SyncMark,
    operation::{
        self, Trash, delete_stray_files, ending_peers, last_sequence, quarantine, replay,
        snapshot::SnapshotWorker,
    },
    peer::Peer,
    ports::{PlacementClient, Transport},
    read::{DiskReader, ReadWorker},
    replica::{PeerStart, Replica, behaviour, options},
    round::{RaftWorker, saved_disputes},
    router::{DiskReaders, Router},
    session_life::SessionLife,
    shared::Shared,
    size::SplitLimit,
    view::{RegionView, ViewState, Views},
};

/// The ports of a store.
pub struct Ports {
    pub log: Arc<dyn LogEngine>,
    pub kv: Arc<dyn KvEngine>,
    pub transport: Arc<dyn Transport>,
    pub placement: Arc<dyn PlacementClient>,
    pub clock: Arc<dyn Clock>,
    pub scheduler: Arc<dyn Scheduler>,
    /// Called once when the store has to stop.
    pub fatal: Fatal,
}

impl Store {
    /// Returns the number of actors of a store.
    #[must_use]
    pub fn actor_count(config: &Config) -> usize {
        config.raft_worker_count
            + config.apply_worker_count
            + config.read_worker_count
            + config.disk_reader_count
            + 9
    }

    /// Opens a store whose engines are open and whose run has begun ([`crate::disk::bootstrap::start`]). Its actors have the
    /// ids from `first_actor` on, in the order in which they are returned; nothing happens until they are run.
    pub fn open(
        config: Config,
        ident: StoreIdent,
        ports: Ports,
        first_actor: ActorId,
    ) -> Result<(Store, Vec<Box<dyn Runnable>>), OpenError> {
        let records = ports.log.lifecycle_records()?;
        replay(&*ports.kv, &*ports.log, ident.cluster_id, &records)?;
        delete_stray_files(&*ports.kv, &records)?;
        let last_record = last_sequence(&*ports.kv, &records)?;
        let lost_stores = LostStores::load(&*ports.log, ports.clock.monotonic())?;
        let version = ActiveVersion::load(&*ports.log)?;
        let transport = Arc::clone(&ports.transport);
        let shared = share(config, ident, ports, first_actor, last_record, lost_stores, version);
        let endings = ending_peers(&records);
        let mut peers = load_peers(&shared, &endings)?;
        await_witnesses(&shared, &peers)?;
        quarantine::resume(&shared, &mut peers)?;
        let store = Store { inner: Arc::clone(&shared) };
        let trash = Trash::open(&shared)?;
        let upkeep = Upkeep::new(&shared, records, trash);
        let disputes = saved_disputes(&*shared.log)?;
        Ok((store, make_actors(&shared, &transport, peers, &endings, &disputes, upkeep)))
    }
}

/// Lets the peers wait for the stores with which they share a region.
fn await_witnesses(shared: &Shared, peers: &[Peer]) -> Result<(), OpenError> {
    let members =
        peers.iter().filter_map(|peer| peer.group().configurations().last()).flat_map(|(_, it)| &it.peers);
    let mut awaited: BTreeSet<_> = members.map(|peer| peer.store_id).collect();
    awaited.retain(|id| *id != shared.ident.store_id && !shared.lost_stores.is_lost(*id));
    let own = SyncMark { incarnation: shared.ident.incarnation, count: 0, nonce: shared.config.seed };
    shared.witnesses.start(&*shared.log, shared.clock.monotonic(), own, awaited)
}

fn share(
    config: Config,
    ident: StoreIdent,
    ports: Ports,
    first_actor: ActorId,
    last_record: u64,
    lost_stores: LostStores,
    version: ActiveVersion,
) -> Arc<Shared> {
    let mut next = first_actor.0;
    let mut id = || {
        next += 1;
        ActorId(next - 1)
    };
    let scheduler = &ports.scheduler;
    let router = Arc::new(Router {
        raft: (0..config.raft_worker_count).map(|_| Mailbox::new(id(), Arc::clone(scheduler))).collect(),
        apply: (0..config.apply_worker_count).map(|_| Mailbox::new(id(), Arc::clone(scheduler))).collect(),
        read: (0..config.read_worker_count).map(|_| Mailbox::new(id(), Arc::clone(scheduler))).collect(),
        is_read_overloaded: (0..config.read_worker_count).map(|_| AtomicBool::new(false)).collect(),
        unconfirmed_counts: (0..config.read_worker_count).map(|_| AtomicUsize::new(0)).collect(),
        log_writer: Mailbox::new(id(), Arc::clone(scheduler)),
        snapshot: Mailbox::new(id(), Arc::clone(scheduler)),
        liveness: Mailbox::new(id(), Arc::clone(scheduler)),
        upkeep: Mailbox::new(id(), Arc::clone(scheduler)),
        sizer: Mailbox::new(id(), Arc::clone(scheduler)),
        remover: Mailbox::new(id(), Arc::clone(scheduler)),
        collector: Mailbox::new(id(), Arc::clone(scheduler)),
        scrubber: Mailbox::new(id(), Arc::clone(scheduler)),
        journal: Mailbox::new(id(), Arc::clone(scheduler)),
        disk_readers: DiskReaders::new(
            (0..config.disk_reader_count).map(|_| Mailbox::new(id(), Arc::clone(scheduler))).collect(),
        ),
    });
    let ledger = Ledger::new(config.memory_limit_bytes);
    let health = Arc::new(OwnHealth::new(ports.clock.now()));
    let background = Arc::new(Background::new(Arc::clone(&ports.clock), config.raft_worker_count));
    ports.kv.set_pace(Arc::<Background>::clone(&background));
    let shared = Shared {
        split_limit: Arc::new(SplitLimit::new(&config)),
        background,
        vote_not_before: ports.clock.monotonic() + raft::PROMISE,
        behaviour: Arc::new(behaviour(&config)),
        config: Arc::new(config),
        ident,
        log: ports.log,
        kv: ports.kv,
        placement: ports.placement,
        clock: ports.clock,
        router,
        views: Arc::new(Views::default()),
        directory: Arc::new(RegionDirectory::default()),
        ledger,
        health,
        stages: Arc::default(),
        loads: Arc::default(),
        session_life: Arc::new(SessionLife::new()),
        error_handler: Arc::new(ErrorHandler::new(ports.fatal)),
        lost_stores: Arc::new(lost_stores),
        witnesses: Arc::default(),
        version: Arc::new(version),
        reclaiming: Arc::default(),
        hold: Arc::default(),
        backup_snapshots: Arc::default(),
        txns: Arc::default(),
        journals: Arc::default(),
        last_record: AtomicU64::new(last_record),
    };
    Arc::new(shared)
}

fn load_peers(shared: &Shared, endings: &BTreeMap<RegionId, PeerId>) -> Result<Vec<Peer>, OpenError> {
    let (mut peers, mut loads) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    LoadFile::list(&*shared.kv)?
        .into_iter()
        .for_each(|it| loads.entry(it.region_id).or_default().push(it.index));
    for (region_id, state) in shared.log.raft_states_with_ends()? {
        if endings.contains_key(&region_id) {
            continue;
        }
        // The data may have the pairs of loads that the applied index has not reached.
        let logged =
            loads.remove(&region_id).into_iter().flatten().filter(|index| *index <= state.last.index);
        let installing_to = logged.max().unwrap_or_default();
        peers.push(load_peer(shared, region_id, state, installing_to)?);
    }
    Ok(peers)
}

fn load_peer(
    shared: &Shared,
    region_id: RegionId,
    mut state: RaftState,
    installing_to: Index,
) -> Result<Peer, OpenError> {
    let row = RegionRow::read(region_id, |key| shared.kv.get(key)).map_err(loss)?;
    let (region, last_split) = row.map(|row| (row.region, row.last_split)).unzip();
    let applied = ApplyState::read(region_id, |key| shared.kv.get(key)).map_err(loss)?.unwrap_or_default();
    if applied.position.index > state.last.index || applied.position.index < state.truncated.index {
        let message = format!(
            "applied index {} is not between the log's ends {} and {}",
            applied.position.index, state.truncated.index, state.last.index
        );
        return Err(OpenError::Corrupt { region_id, message });
    }
    // Only committed entries are applied: the durable commit index may lag behind what that shows.
    state.hard_state.commit = state.hard_state.commit.max(applied.position.index);
    let merge_part = MergePart::read(region_id, |key| shared.kv.get(key)).map_err(loss)?.map(Arc::new);
    let me = identity_of(shared, &state);
    let region = region.map(Arc::new);
    let view = RegionView::new(ViewState {
        region: region.clone(),
        merge_part,
        term: state.hard_state.term,
        last: state.last,
        applied: applied.position,
        size: applied.size.estimate(),
        commit_index: state.hard_state.commit,
        // Any entry in the log may change the region.
        lease_blocked_to: state.last.index,
        installing_to,
        ..ViewState::new(region_id, me)
    });
    shared.views.insert(region_id, Arc::clone(&view));
    if let Some(region) = &region {
        shared.directory.set(region);
        shared.router.send_apply(region_id, ApplyMail::Open(region_id));
    }
    let now = shared.clock.monotonic();
    let initial = InitialState {
        hard_state: state.hard_state,
        truncated: state.truncated,
        last: state.last,
        configurations: state.configurations,
        applied: applied.position.index,
        vote_not_before: shared.vote_not_before,
    };
    let group = RaftGroup::new(options(shared, me, region_id), initial, now);
    let mut peer = Peer::new(
        now,
        PeerStart {
            region_id,
            me,
            group,
            view,
            region,
            announced_range: None,
            applied_term: applied.position.term,
            last_command: last_split.flatten().map(|split| split.change_id),
        },
    );
    operation::resume_merge(&mut peer, now);
    Ok(peer)
}

/// Turns corruption of a region's rows into the error that tells the operator about the loss.
fn loss(error: engine::Error) -> OpenError {
    if let engine::Error::Corruption { region: Some(region_id), message, .. } = error {
        return OpenError::Corrupt { region_id, message };
    }
    error.into()
}

/// Returns this store's peer, with the role that the last configuration of its log gives it.
fn identity_of(shared: &Shared, state: &RaftState) -> PeerIdentity {
    let last = state.configurations.last();
    let named =
        last.and_then(|(_, change)| change.peers.iter().find(|peer| peer.id == state.peer_id)).copied();
    named.unwrap_or(PeerIdentity {
        id: state.peer_id,
        store_id: shared.ident.store_id,
        role: PeerRole::Learner,
    })
}

fn make_actors(
    shared: &Arc<Shared>,
    transport: &Arc<dyn Transport>,
    peers: Vec<Peer>,
    endings: &BTreeMap<RegionId, PeerId>,
    disputes: &[RegionId],
    upkeep: Upkeep,
) -> Vec<Box<dyn Runnable>> {
    let router = &shared.router;
    let mut actors: Vec<Box<dyn Runnable>> = Vec::new();
    let mut groups: Vec<Vec<Peer>> = router.raft.iter().map(|_| Vec::new()).collect();
    for peer in peers {
        groups[router.raft_at(peer.region_id())].push(peer);
    }
    for (at, (mailbox, peers)) in router.raft.iter().zip(groups).enumerate() {
        let mut worker = RaftWorker::new(at, Arc::clone(shared), Arc::clone(transport), peers);
        worker.resume(endings, disputes);
        actors.push(Box::new(Actor::new(format!("raft-{at}"), Arc::clone(mailbox), worker)));
    }
    for (at, mailbox) in router.apply.iter().enumerate() {
        let worker = ApplyWorker::new(at, shared);
        actors.push(Box::new(Actor::new(format!("apply-{at}"), Arc::clone(mailbox), worker)));
    }
    for (at, mailbox) in router.read.iter().enumerate() {
        let worker = ReadWorker::new(at, shared, Arc::clone(transport));
        actors.push(Box::new(Actor::new(format!("read-{at}"), Arc::clone(mailbox), worker)));
    }
    let log_writer = LogWriter::new(shared, Arc::clone(transport));
    actors.push(Box::new(Actor::new("log-writer", Arc::clone(&router.log_writer), log_writer)));
    let snapshot = SnapshotWorker::new(shared, Arc::clone(transport));
    actors.push(Box::new(Actor::new("snapshot", Arc::clone(&router.snapshot), snapshot)));
    let liveness = Liveness::new(shared, Arc::clone(transport));
    actors.push(Box::new(Actor::new("liveness", Arc::clone(&router.liveness), liveness)));
    actors.push(Box::new(Actor::new("upkeep", Arc::clone(&router.upkeep), upkeep)));
    let sizer = Sizer::new(shared);
    actors.push(Box::new(Actor::new("sizer", Arc::clone(&router.sizer), sizer)));
    let remover = Remover::new(shared);
    actors.push(Box::new(Actor::new("remover", Arc::clone(&router.remover), remover)));
    let collector = Collector::new(shared, Arc::clone(transport));
    actors.push(Box::new(Actor::new("collector", Arc::clone(&router.collector), collector)));
    let scrubber = Scrubber::new(shared);
    actors.push(Box::new(Actor::new("scrubber", Arc::clone(&router.scrubber), scrubber)));
    let journal = JournalWorker::new(shared, Arc::clone(transport));
    actors.push(Box::new(Actor::new("journal", Arc::clone(&router.journal), journal)));
    for (at, mailbox) in router.disk_readers.mailboxes.iter().enumerate() {
        let reader = DiskReader::new(shared, at);
        actors.push(Box::new(Actor::new(format!("disk-read-{at}"), Arc::clone(mailbox), reader)));
    }
    actors
}
