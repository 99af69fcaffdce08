//! A snapshot replaces the data of a peer that needs log entries which its leader has truncated.
//!
//! 1. Raft asks for the snapshot, and the leader's peer tells the snapshot worker of its store.
//! 2. [`send`] and [`receive`]: the two snapshot workers transfer the data in chunks, on a lane of its own.
//! 3. [`accept`]: Raft on the receiving store decides whether the snapshot replaces the log, and its peer records it.
//! 4. [`install`]: the applier replaces the data.
//!
//! ```text
//! sender                         receiver
//!   Header ───────────────────────▶ admission: room, few transfers, no other region with these keys
//!   ◀──────────────── Ack(Continue 0)
//!   Chunk 0 … window ─────────────▶ check, stage
//!   ◀──────────────── Ack(Continue n)
//!   Chunk last ───────────────────▶ stage, sync, offer to the peer
//!   ◀──────────────────── Ack(Done)
//! ```
//!
//! The files of a [`load`] travel in the same way.

mod accept;
mod install;
mod load;
mod load_files;
mod places;
mod queue;
mod receive;
mod room;
mod send;
mod source;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use actor::{Clock, Now, Worker};
use engine::KvEngine;
use kv::rows::Walk;
use types::{Instant, KeyRange, Pacer, RegionId, StoreId};

pub(crate) use self::install::delete_stray_files;
pub(super) use self::{
    accept::{
        Incoming, accept_snapshot, drop_refused_snapshot, finish_install, install_recorded, send_snapshot,
    },
    install::{check_files, write_effect},
};
use self::{
    load::Loads, load_files::LoadFiles, queue::Queue, receive::Receiving, room::Lacks, send::Sending,
};
use super::{Context, Host, Peers};
use crate::{
    background::Background,
    config::Config,
    directory::RegionDirectory,
    disk::{load_file::LoadFile, reclaim::Reclaiming, version::ActiveVersion},
    error_handler::ErrorHandler,
    health::state::own::OwnHealth,
    ledger::{Account, Ledger},
    mail::{SnapshotMail, SnapshotStage},
    message::{Lane, SnapshotMessage, StoreMessage},
    outbox::Outbox,
    ports::Transport,
    router::Router,
    shared::{Shared, parts},
    txn::Txns,
    view::Views,
};

parts! {
    background: Background,
    clock: dyn Clock,
    config: Config,
    error_handler: ErrorHandler,
    health: OwnHealth,
    kv: dyn KvEngine,
    ledger: Ledger,
    directory: RegionDirectory,
    reclaiming: Reclaiming,
    router: Router,
    txns: Txns,
    version: ActiveVersion,
    views: Views,
}

impl Parts {
    /// Returns the free bytes of the disk beyond those that the store needs to take writes.
    fn spare_bytes(&self) -> u64 {
        let needed_bytes =
            self.config.reserve_bytes.saturating_add(self.reclaiming.state.lock().working_bytes);
        self.kv.free_bytes().saturating_sub(needed_bytes)
    }
}

/// Takes a snapshot from one stage to the next. Each comment names the work of others up to the next arm.
pub(super) fn step(host: &mut Host<'_, impl Peers>, now: Instant, region_id: RegionId, stage: SnapshotStage) {
    match stage {
        // Raft asks for the snapshot (`send_snapshot`), and the two snapshot workers transfer the data.
        SnapshotStage::Began(to, index) => host.with_peer(region_id, |peer, _| peer.keep_log_for(to, index)),
        SnapshotStage::Sent(to, outcome) => {
            host.with_peer(region_id, |peer, _| peer.report_snapshot(now, to, outcome));
        }
        SnapshotStage::Received(received) => accept::on_received(host, now, received),
        // Raft accepts it (`accept_snapshot`), and the log writer syncs the record (`install_recorded`).
        SnapshotStage::Closed(closed) => {
            host.with_peer(region_id, |peer, out| accept::on_absorbed_closed(peer, closed, out))
        } // Once no absorbed peer is left, `ApplyWorker::install_snapshot` replaces the data.
    }
}

/// The actor that transfers snapshots.
pub(crate) struct SnapshotWorker {
    parts: Parts,
    transport: Arc<dyn Transport>,
    store_id: StoreId,
    /// Names the next transfer. It begins at the incarnation, so that no two runs share a name.
    next_id: u64,
    sending: BTreeMap<u64, Sending>,
    queue: Queue,
    /// The regions whose last transfer met rows that it could not read, each with its range then, and the position.
    unreadable: BTreeMap<RegionId, (KeyRange, Walk)>,
    receiving: BTreeMap<(StoreId, u64), Receiving>,
    /// The last transfers that other stores have begun: a header that arrives twice must not begin one again.
    begun: VecDeque<(StoreId, u64)>,
    lacks: Lacks,
    loads: Loads,
    load_files: LoadFiles,
    /// True while this store refuses new transfers from others.
    is_disk_full: bool,
    rate: Pacer,
    /// The earliest time of the next chunk that is no repair.
    next_slice: Instant,
    /// The time at which a transfer that had to wait for either goes on.
    resumes_at: Option<Instant>,
    /// The transfer whose chunk left last.
    last_served: u64,
    outbox: Outbox,
}

impl SnapshotWorker {
    pub(crate) fn new(shared: &Shared, transport: Arc<dyn Transport>) -> SnapshotWorker {
        let next_id = shared.ident.incarnation.0 << 32;
        let kept = shared.error_handler.or_fatal("list the files of loads", LoadFile::list(&*shared.kv));
        SnapshotWorker {
            parts: Parts::of(shared),
            transport,
            store_id: shared.ident.store_id,
            next_id,
            sending: BTreeMap::new(),
            queue: Queue::default(),
            unreadable: BTreeMap::new(),
            receiving: BTreeMap::new(),
            begun: VecDeque::new(),
            lacks: Lacks::default(),
            loads: Loads::default(),
            load_files: LoadFiles::new(kept.unwrap_or_default()),
            is_disk_full: false,
            rate: Pacer::default(),
            next_slice: Instant::ZERO,
            resumes_at: None,
            last_served: 0,
            outbox: Outbox::default(),
        }
    }

    fn on_mail(&mut self, now: Instant, mail: SnapshotMail) {
        match mail {
            SnapshotMail::Send(wanted) => self.queue.push(wanted),
            SnapshotMail::Awaited(regions) => self.queue.put_first(&regions),
            SnapshotMail::Header(from, header) => self.on_header(now, from, *header),
            SnapshotMail::Chunk(from, chunk, _reservation) => {
                self.on_chunk(now, from, chunk);
                // The sender reads the next chunk while the others of this round are staged.
                self.outbox.send(&*self.transport);
            }
            SnapshotMail::Ack(from, ack) => self.on_ack(now, from, ack),
            SnapshotMail::Finished { files } => self.delete_files(&files),
            SnapshotMail::Load(batch) => self.loads.waiting.push_back(*batch),
            SnapshotMail::Loaded(region_id, overtaken) => self.on_loaded(now, region_id, overtaken),
            SnapshotMail::DiskFull(is_full) => self.is_disk_full = is_full,
        }
    }

    fn delete_files(&self, files: &[String]) {
        for file in files {
            self.parts.error_handler.or_fatal("delete a snapshot's file", self.parts.kv.stage_delete(file));
        }
    }

    fn send(&mut self, to: StoreId, message: SnapshotMessage) {
        if to != self.store_id {
            return self.outbox.push(to, Lane::Snapshot, StoreMessage::Snapshot(message));
        }
        self.parts.router.snapshot.send(match message {
            SnapshotMessage::Header(header) => SnapshotMail::Header(to, header),
            // The sender's reservation covers it.
            SnapshotMessage::Chunk(chunk) => {
                SnapshotMail::Chunk(to, chunk, self.parts.ledger.empty(Account::SnapshotsReceived))
            }
            SnapshotMessage::Ack(ack) => SnapshotMail::Ack(to, ack),
        });
    }
}

impl Worker for SnapshotWorker {
    type Mail = SnapshotMail;

    fn round(&mut self, now: Now, mail: &mut Vec<SnapshotMail>) {
        let now = now.monotonic;
        for mail in mail.drain(..) {
            self.on_mail(now, mail);
        }
        self.expire(now);
        let arriving: Vec<_> = self.receiving.values().filter_map(Receiving::progress).collect();
        let lack = self.lacks.refresh(now, |region_id| arriving.iter().any(|(id, _)| *id == region_id));
        *self.parts.reclaiming.snapshot_lack.lock() = lack;
        *self.parts.health.arriving.lock() = arriving;
        self.sweep_load_files(now);
        self.yield_spools();
        self.resend(now);
        self.start_queued(now);
        self.start_loads(now);
        self.pump(now);
        self.spool_overdue(now);
        self.parts
            .health
            .sends_snapshots
            .store(!self.sending.is_empty(), std::sync::atomic::Ordering::Relaxed);
        self.outbox.send(&*self.transport);
    }

    fn deadline(&self) -> Option<Instant> {
        let sending = self.sending.values().map(Sending::deadline);
        let receiving = self.receiving.values().map(Receiving::deadline);
        let others = [
            self.resumes_at,
            self.queue.deadline(),
            self.lacks.deadline(),
            self.loads.next_look,
            self.load_files.deadline(),
        ];
        sending.chain(receiving).chain(others.into_iter().flatten()).min()
    }
}
