//! The store as the rest of the process sees it: most calls enqueue, run at most one short round, and return.

mod cut;
mod disk;
mod entries;
mod health;
mod journal;
mod restore;
pub(crate) mod time;
mod txn;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use actor::Now;
use bytes::Bytes;
use engine::StoreIdent;
use types::{ClusterVersion, Outcome, Region, RegionId, RegionSize, SizeEffect, StoreId};

use crate::{
    admission::{
        policy::{Overload, refuses_unseen},
        waiting::refuse_late,
    },
    error::Error,
    health::state::{fitness::LeaderPreference, own::StoreCondition},
    ledger::{Account, Ledger},
    load::LoadMeter,
    mail::{
        CollectorMail, DestroyStage, LivenessMail, OperationMail, RaftMail, SizeMail, SnapshotMail,
        Unreachable, UpkeepMail,
    },
    message::{SnapshotChunk, SnapshotMessage, StoreMessage},
    request::{
        Proposal, ReadRequest, RequestContext, Responder,
        admin::{AdminRequest, Compaction, SplitKeys},
        check::{check_peer, no_peer},
        read::{ReadMail, is_of_one_key},
    },
    router::Router,
    shared::Shared,
    stages::Stages,
    view::RegionStatus,
};

// These texts are short, because an overloaded store sends each of them twice with most of its answers.
const WRITES_OVERLOADED: &str = "too many writes wait";
const READS_OVERLOADED: &str = "too many reads wait";

/// A running store. Clones share it.
#[derive(Clone)]
pub struct Store {
    pub(crate) inner: Arc<Shared>,
}

impl Store {
    #[must_use]
    pub fn ident(&self) -> StoreIdent {
        self.inner.ident
    }

    /// Proposes writes. The responder of each answers once the write is applied or refused. A write for which the store
    /// has no memory is refused at once.
    pub fn submit(&self, mut proposals: Vec<Proposal>) {
        let router = &self.inner.router;
        let arrived = self.inner.clock.monotonic();
        let may_leave = |it: &Proposal| it.request.command.txn().is_some() || self.is_too_new(it);
        // The filter copies each proposal several times.
        if proposals.iter().any(may_leave) {
            proposals = proposals
                .into_iter()
                .filter_map(|proposal| self.admit_txn_write(self.admit_for_version(proposal)?))
                .collect();
        }
        let (overloaded, proposals) = self.partition_overloaded(proposals);
        if !overloaded.is_empty() {
            refuse_late(overloaded, &Error::late(WRITES_OVERLOADED));
        }
        let mut admitted = Vec::with_capacity(proposals.len());
        admitted
            .extend(proposals.into_iter().filter_map(|proposal| proposal.admit(arrived, &self.inner.ledger)));
        if admitted.iter().any(|it| self.needs_time_check(&it.proposal)) {
            let writes = admitted.extract_if(.., |it| self.needs_time_check(&it.proposal)).collect();
            router.liveness.send_or_run(1, LivenessMail::TtlWrites(writes));
        }
        router.send_loads(&mut admitted);
        for (at, group) in
            Router::by_worker(router.raft.len(), admitted, |admitted| admitted.proposal.context.region_id)
        {
            router.raft[at].send_or_run(group.len(), RaftMail::Propose(group));
        }
    }

    /// Returns the error with which [`Store::submit`] would now refuse every write of a client to a region. The caller can then
    /// refuse such writes before it decodes them.
    #[must_use]
    pub fn refusal_of_writes(&self, region_id: RegionId, is_light: bool) -> Option<Error> {
        let overload = || {
            self.inner.views.find(region_id).map_or(Overload::None, |view| view.read(|state| state.overload))
        };
        refuses_unseen(is_light, overload).then(|| Error::late(WRITES_OVERLOADED))
    }

    /// Returns the error with which [`Store::read`] would now refuse every read of a client from a region.
    #[must_use]
    pub fn refusal_of_reads(&self, region_id: RegionId, is_light: bool) -> Option<Error> {
        self.refuses_reads(region_id, is_light).then(|| Error::late(READS_OVERLOADED))
    }

    fn refuses_reads(&self, region_id: RegionId, is_light: bool) -> bool {
        let router = &self.inner.router;
        let is_full = || router.is_read_overloaded[router.read_at(region_id)].load(Ordering::Relaxed);
        refuses_unseen(is_light, || Overload::of_shared_queue(is_full(), region_id))
    }

    /// Separates the writes of regions that cannot carry out all waiting writes in time. Most calls have writes of one
    /// region.
    fn partition_overloaded(&self, mut proposals: Vec<Proposal>) -> (Vec<Responder<Outcome>>, Vec<Proposal>) {
        let mut overloads = Vec::with_capacity(proposals.len());
        for run in proposals.chunk_by(|one, other| one.context.region_id == other.context.region_id) {
            let overload = self
                .inner
                .views
                .find(run[0].context.region_id)
                .map_or(Overload::None, |view| view.update(|state| state.overload.arrive(run.len())));
            overloads.extend(run.iter().map(|_| overload));
        }
        let mut overloads = overloads.into_iter();
        let is_refused = |proposal: &mut Proposal| {
            let size_bytes = || kv::command::size_bytes(&proposal.request.command);
            overloads.next().is_some_and(|overload| overload.refuses(proposal.context.is_light, size_bytes))
                && !matches!(proposal.request.command.size_effect(), SizeEffect::Finishes | SizeEffect::None)
        };
        let overloaded = proposals.extract_if(.., is_refused);
        (overloaded.map(|proposal| proposal.responder).collect(), proposals)
    }

    /// Answers reads, linearizably.
    pub fn read(&self, reads: Vec<ReadRequest>) {
        let mut reads: Vec<_> = reads.into_iter().filter_map(|read| self.admit_txn_read(read)).collect();
        let router = &self.inner.router;
        let arrived = self.inner.clock.monotonic();
        let is_refused =
            |read: &mut ReadRequest| self.refuses_reads(read.context.region_id, read.context.is_light);
        let overloaded: Vec<_> = reads.extract_if(.., is_refused).map(|read| read.responder).collect();
        if !overloaded.is_empty() {
            refuse_late(overloaded, &Error::late(READS_OVERLOADED));
        }
        for (at, reads) in Router::by_worker(router.read.len(), reads, |read| read.context.region_id) {
            if reads.iter().all(|read| is_of_one_key(&read.query)) {
                router.read[at].send_or_run(reads.len(), ReadMail::Read { reads, arrived });
            } else {
                router.read[at].send(ReadMail::Read { reads, arrived });
            }
        }
    }

    /// Carries out a request of an operator or of placement about one region.
    pub fn admin(&self, request: AdminRequest) {
        self.inner.router.send_operation(request.region_id, OperationMail::Admin(request));
    }

    /// Flushes the data, and truncates the log of a region's peer here up to the last entry that it has applied. The answer is
    /// the number of dropped entries. A follower that lacks them gets a snapshot.
    pub fn compact(&self, region_id: RegionId, responder: Responder<u64>) {
        self.inner.router.upkeep.send(UpkeepMail::Compact(Compaction { region_id, responder }));
    }

    /// Finds keys at which a region with a peer here can be divided into 2 to 256 equal parts. It reads the whole
    /// region, a slice at a time, so the answer may take seconds; it does not hold up anything else.
    pub fn find_split_keys(&self, region_id: RegionId, part_count: u32, responder: Responder<SplitKeys>) {
        self.inner.router.sizer.send(SizeMail::Find {
            region_id,
            part_count: u64::from(part_count),
            responder,
        });
    }

    /// Takes a batch of messages from another store. Those that name a third store as their sender are refused, and so
    /// is everything from a store that was declared lost.
    pub fn receive(&self, from: StoreId, mut messages: Vec<StoreMessage>) {
        let now = self.inner.clock.monotonic();
        if self.inner.lost_stores.note(now, from) {
            let refused = metrics::counter!(telemetry::names::RAFT_MESSAGES_REFUSED, "reason" => "lost");
            return refused.increment(messages.len() as u64);
        }
        let router = &self.inner.router;
        let part =
            self.inner.witnesses.hear(now, from, &messages, &*self.inner.log, &self.inner.error_handler);
        let is_for_peer = |message: &mut StoreMessage| {
            message.sender() == Some(from)
                && part.allows(message)
                && message.envelope().is_some_and(entries::are_readable)
        };
        let mut barriers = Vec::new();
        for message in messages.extract_if(.., |message| !is_for_peer(message)) {
            if message.sender().is_some_and(|sender| sender != from) {
                metrics::counter!(telemetry::names::RAFT_MESSAGES_REFUSED, "reason" => "sender").increment(1);
                continue;
            }
            match message {
                ref message if !part.allows(message) => {}
                // Its entries cannot be read.
                StoreMessage::Raft(_) => {}
                StoreMessage::Heartbeat(heartbeat) => {
                    router.liveness.send_or_run(1, LivenessMail::Heartbeat { from, heartbeat })
                }
                StoreMessage::Snapshot(SnapshotMessage::Chunk(chunk)) => self.take_chunk(from, chunk),
                StoreMessage::Snapshot(SnapshotMessage::Header(header)) => {
                    router.snapshot.send(SnapshotMail::Header(from, header));
                }
                StoreMessage::Snapshot(SnapshotMessage::Ack(ack)) => {
                    router.snapshot.send(SnapshotMail::Ack(from, ack));
                }
                StoreMessage::Membership(message) => {
                    router.send_operation(
                        message.region_id(),
                        OperationMail::Destroy(DestroyStage::Heard(from, message)),
                    );
                }
                StoreMessage::DeadRows(rows) => router.collector.send(CollectorMail::Passed(rows)),
                StoreMessage::Probe(probe) => router.liveness.send(LivenessMail::Probe { from, probe }),
                StoreMessage::Barrier(message) => barriers.push(message),
                StoreMessage::Support(message) => router.send_support(from, message),
                StoreMessage::Sleep(message) => router.send_sleep(from, message),
                StoreMessage::Placement(message) => self.inner.placement.receive(from, message),
            }
        }
        self.receive_barriers(from, barriers);
        self.take_entries(&mut messages);
        // The ledger does not count spare capacity, so little of it may wait in a mailbox.
        if messages.len() < messages.capacity() / 4 {
            messages.shrink_to_fit();
        }
        let region_of = |it: &StoreMessage| it.envelope().expect("only Raft messages are left").region_id;
        for (at, group) in Router::by_worker(router.raft.len(), messages, region_of) {
            if !group.is_empty() {
                router.raft[at].send_or_run(group.len(), RaftMail::Messages(group));
            }
        }
    }

    /// Reserves memory for a part of a snapshot. If there is none, the part is dropped: the sender repeats it.
    fn take_chunk(&self, from: StoreId, chunk: SnapshotChunk) {
        match self.inner.ledger.reserve(Account::SnapshotsReceived, chunk.size_bytes()) {
            Some(reservation) => {
                self.inner.router.snapshot.send(SnapshotMail::Chunk(from, chunk, reservation));
            }
            None => metrics::counter!(telemetry::names::SNAPSHOT_CHUNKS_IGNORED).increment(1),
        }
    }

    /// The transport could not deliver to a store. A refused reconnect is evidence that it is down.
    pub fn on_unreachable(&self, store: StoreId, how: Unreachable) {
        self.inner.router.on_unreachable(store);
        self.inner.router.liveness.send(LivenessMail::Unreachable { store, how });
    }

    /// Sets the stores of the cluster, with which this one exchanges store heartbeats. The list may name this store, and
    /// lost ones.
    pub fn set_stores(&self, mut stores: Vec<StoreId>) {
        stores.retain(|store| !self.inner.lost_stores.is_lost(*store));
        self.inner.router.liveness.send(LivenessMail::Stores(stores));
    }

    /// Sets the time without a write after which a client's session expires. It is a setting of the cluster, and takes effect
    /// for the regions that this store leads.
    pub fn set_session_life(&self, life: Duration) {
        self.inner.session_life.set(life);
    }

    /// Lets this store's peers campaign before or after those of other stores. No preference blocks an election.
    pub fn set_leader_preference(&self, preference: LeaderPreference) {
        self.inner.router.broadcast_raft(|| RaftMail::Preference(preference));
        self.inner.router.liveness.send(LivenessMail::Preference(preference));
    }

    /// Returns the applied descriptor that covers `key` among the regions with a peer here.
    #[must_use]
    pub fn find_region(&self, key: &[u8]) -> Option<Arc<Region>> {
        self.inner.directory.find(key).and_then(|id| self.inner.views.find(id)).and_then(|view| view.region())
    }

    /// Returns a region with a peer here.
    #[must_use]
    pub fn region(&self, id: RegionId) -> Option<RegionStatus> {
        self.inner.views.find(id).map(|view| view.status(&self.inner.health.support))
    }

    /// Checks that the peer which a request names is here. A caller that acts on a request before it submits it needs this,
    /// because the request may be meant for another cluster.
    pub fn check_peer(&self, context: &RequestContext) -> Result<(), Error> {
        let store_id = self.inner.ident.store_id;
        match self.inner.views.find(context.region_id) {
            Some(view) => check_peer(store_id, view.read(|state| state.peer), context),
            None if context.peer.is_some() => Err(no_peer(store_id, context)),
            None => Ok(()),
        }
    }

    /// Returns every region with a peer here, in order of id.
    #[must_use]
    pub fn regions(&self) -> Vec<RegionStatus> {
        self.inner.views.all().iter().map(|view| view.status(&self.inner.health.support)).collect()
    }

    /// Returns the number of regions with a peer here.
    #[must_use]
    pub fn region_count(&self) -> usize {
        self.inner.views.len()
    }

    /// Returns the size above which this store splits a region; zero if it splits none.
    #[must_use]
    pub fn region_split_bytes(&self) -> u64 {
        self.inner.split_limit.get().size_bytes
    }

    /// Returns the same for the number of keys.
    #[must_use]
    pub fn region_split_keys(&self) -> u64 {
        self.inner.split_limit.get().key_count
    }

    /// Returns the parts of these two limits that come from the automatic region size.
    #[must_use]
    pub fn split_growth(&self) -> RegionSize {
        RegionSize {
            size_bytes: self.region_split_bytes() - self.inner.config.region_split_bytes,
            key_count: self.region_split_keys() - self.inner.config.region_split_keys,
        }
    }

    /// Takes the region size that placement has chosen for the cluster's data.
    pub fn set_auto_region_bytes(&self, bytes: u64) {
        self.inner.split_limit.set_auto_bytes(bytes);
    }

    /// Returns the bytes that this store keeps free beside those for its flushes and compactions.
    #[must_use]
    pub fn reserve_bytes(&self) -> u64 {
        self.inner.config.reserve_bytes
    }

    /// Returns the monotonic clock, and the [store's time](Store::time), which one wrong wall clock does not change.
    #[must_use]
    pub fn now(&self) -> Now {
        let monotonic = self.inner.clock.monotonic();
        Now { monotonic, wall: self.time(monotonic) }
    }

    /// Hands over all leaderships, for the store is about to stop. Poll [`Store::leader_count`] for the end.
    pub fn drain(&self) {
        self.inner.router.liveness.send(LivenessMail::Stopping);
    }

    /// Hands over all leaderships and takes none, until this is undone or the store restarts.
    pub fn set_resigned(&self, is_resigned: bool) {
        self.inner.router.liveness.send(LivenessMail::Resigned(is_resigned));
    }

    /// Sets whether this store hands over its leaderships while its disk is much slower than those of the others.
    pub fn set_hands_over_when_slow(&self, does: bool) {
        self.inner.router.liveness.send(LivenessMail::HandsOverWhenSlow(does));
    }

    #[must_use]
    pub fn condition(&self) -> StoreCondition {
        self.inner.health.condition.lock().clone()
    }

    #[must_use]
    pub fn stages(&self) -> &Stages {
        &self.inner.stages
    }

    /// Returns a new meter of the regions' load. It lasts as long as the store, so each consumer asks once.
    #[must_use]
    pub fn meter_load(&self) -> LoadMeter {
        LoadMeter::new(&self.inner.loads)
    }

    /// Returns whether placement may let this store lead regions: it is fit to, and has been for a while (see
    /// [`crate::Reason`]).
    #[must_use]
    pub fn may_lead(&self) -> bool {
        self.inner.health.may_lead(self.inner.clock.monotonic())
    }

    /// Returns the bytes of snapshots that this store has staged since its start.
    #[must_use]
    pub fn received_snapshot_bytes(&self) -> u64 {
        self.inner.health.snapshot_bytes.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Returns the regions whose snapshots this store is receiving, each with the bytes so far.
    #[must_use]
    pub fn arriving_snapshots(&self) -> Vec<(RegionId, u64)> {
        self.inner.health.arriving.lock().clone()
    }

    /// Returns the number of regions whose log here was found to differ from their leader's since the store has
    /// started.
    #[must_use]
    pub fn diverged_region_count(&self) -> u64 {
        self.inner.error_handler.diverged_region_count()
    }

    /// Returns whether a peer has heard of its removal since the last call, but from too few stores to believe it.
    #[must_use]
    pub fn take_unconfirmed_removal(&self) -> bool {
        self.inner.health.take_unconfirmed_removal()
    }

    /// Returns the number of regions that this store leads.
    #[must_use]
    pub fn leader_count(&self) -> usize {
        self.inner.views.all().iter().filter(|view| view.is_leader()).count()
    }

    /// Returns the account of the memory that proposals, entries, snapshots and messages take.
    #[must_use]
    pub fn ledger(&self) -> &Arc<Ledger> {
        &self.inner.ledger
    }

    /// Makes all data durable, so that a restart replays nothing. Blocks.
    pub fn flush(&self) -> engine::Result<()> {
        self.inner.kv.flush()
    }

    /// Returns the keys of some of the requests to each region since the last call.
    #[must_use]
    pub fn take_sampled_keys(&self) -> BTreeMap<RegionId, VecDeque<Bytes>> {
        self.inner.loads.take_samples()
    }

    /// Returns the version up to which this store may write and send features.
    #[must_use]
    pub fn cluster_version(&self) -> ClusterVersion {
        self.inner.version.get()
    }

    /// Lets the store use a version that placement has made active. A lower one has no effect.
    pub fn raise_version(&self, version: ClusterVersion) {
        assert!(version.is_known(), "a store uses no version that its binary does not know");
        if version > self.cluster_version() {
            self.inner.router.upkeep.send(UpkeepMail::RaiseVersion(version));
        }
    }
}
