//! The sender of a snapshot reads one [state of the region](super::source) and sends a window of chunks at a time, while the region applies
//! further entries.

use std::collections::VecDeque;

use engine::KvSnapshot;
use kv::rows::{RegionRows, Walk};
use raft::SnapshotOutcome;
use types::{ConfigurationChange, Index, Instant, PeerIdentity, Reason, RegionId, StoreId};

use super::{
    SnapshotWorker,
    places::{self, Transfer, is_stalled},
    queue,
    source::{Source, SourceError},
};
use crate::{
    background::{Job, Priority},
    disk::codec::{ApplyState, RegionRow},
    ledger::{Account, Reservation},
    limits::{
        ENGINE_SNAPSHOT_OVERDUE, SNAPSHOT_BURST, SNAPSHOT_BYTES_PER_SECOND, SNAPSHOT_CHUNK_BYTES,
        SNAPSHOT_RESEND_AFTER, SNAPSHOT_STALL_MAX, SNAPSHOT_STALLED_AFTER, SNAPSHOT_WINDOW_CHUNKS,
    },
    mail::{OperationMail, SnapshotStage, Wanted},
    message::{SnapshotAck, SnapshotChunk, SnapshotHeader, SnapshotMessage, SnapshotStatus},
};

/// An outgoing transfer.
pub(super) struct Sending {
    header: SnapshotHeader,
    is_repair: bool,
    source: Source,
    /// The time from which the remaining chunks go to a spool; `None` once that has ended or failed.
    spools_at: Option<Instant>,
    stage: SendStage,
    /// The last time at which the receiver made progress.
    moved_at: Instant,
    /// The time at which the header, or the oldest chunk without an answer, is repeated.
    resend_at: Instant,
    /// The time of the last header or chunk.
    sent_at: Instant,
    /// Memory for the chunks without an answer.
    reservation: Reservation,
}

/// A chunk that was sent and is not acknowledged.
struct Unacked {
    number: u64,
    bytes: u64,
}

/// The progress of a transfer.
enum SendStage {
    /// The receiver has not answered the header.
    Offered,
    /// Chunks are being sent.
    Streaming {
        /// The next chunk to send.
        next_chunk: u64,
        /// Chunks without an answer, ascending.
        unacked: VecDeque<Unacked>,
    },
}

impl Sending {
    pub(super) fn to_store(&self) -> StoreId {
        self.header.to.store_id
    }

    pub(super) fn deadline(&self) -> Instant {
        self.times_out_at().min(self.resend_at).min(self.spools_at.unwrap_or(Instant::MAX))
    }

    fn times_out_at(&self) -> Instant {
        // A client waits for a load, which has another way.
        self.moved_at + if self.header.is_load() { SNAPSHOT_STALLED_AFTER } else { SNAPSHOT_STALL_MAX }
    }

    fn wanted(&self) -> Wanted {
        let SnapshotHeader { ref region, from, to, term, .. } = self.header;
        Wanted { region_id: region.id, from, to, term, is_repair: self.is_repair }
    }

    /// Notes that the receiver has staged every chunk below this one.
    fn on_staged(&mut self, now: Instant, staged: u64) {
        let SendStage::Streaming { unacked, .. } = &mut self.stage else {
            self.stage = SendStage::Streaming { next_chunk: 0, unacked: VecDeque::new() };
            (self.moved_at, self.resend_at) = (now, now + SNAPSHOT_RESEND_AFTER);
            return;
        };
        while let Some(chunk) = unacked.pop_front_if(|chunk| chunk.number < staged) {
            self.source.forget_oldest();
            self.reservation.shrink_to(self.reservation.bytes().saturating_sub(chunk.bytes));
            (self.moved_at, self.resend_at) = (now, now + SNAPSHOT_RESEND_AFTER);
        }
    }

    /// Goes back to the oldest chunk without an answer, for messages may have been lost.
    fn rewind(&mut self) {
        if let SendStage::Streaming { next_chunk, unacked } = &mut self.stage
            && let Some(oldest) = unacked.pop_front()
        {
            *next_chunk = oldest.number;
            unacked.clear();
            self.reservation.shrink_to(0);
        }
    }
}

impl SnapshotWorker {
    pub(super) fn start_queued(&mut self, now: Instant) {
        self.queue.end_pauses(now, |store| {
            let unfit_stores = &self.parts.health.condition.lock().unfit_stores;
            unfit_stores.iter().any(|(id, unfitness)| *id == store && unfitness.has(Reason::DiskFull))
        });
        while let Some(wanted) = self.take_next(now) {
            self.start(now, wanted);
        }
    }

    fn take_next(&mut self, now: Instant) -> Option<Wanted> {
        // A stalled transfer keeps out those to the same store, which would stall as well.
        let has_place = |to: Option<StoreId>, is_repair| {
            let transfer = |it: &Sending| Transfer {
                is_repair: it.is_repair,
                holds_place: !is_stalled(now, it.moved_at) || to == Some(it.to_store()),
            };
            places::has_place(
                self.sending.values().filter(|it| !it.header.is_load()).map(transfer),
                is_repair,
            )
        };
        // The queue may hold every region of the store.
        if !has_place(None, true) {
            return None;
        }
        let sending_count = |to| self.sending.values().filter(|sending| sending.to_store() == to).count();
        self.queue.take_fairest(|it| has_place(Some(it.to.store_id), it.is_repair), sending_count)
    }

    fn start(&mut self, now: Instant, wanted: Wanted) {
        // The receiver drops an older transfer. Raft would take the report of that for a failure of this one, and begin a third.
        let is_older = |it: &SnapshotHeader| (it.region.id, it.to.id) == (wanted.region_id, wanted.to.id);
        self.sending.retain(|_, it| it.header.is_load() || !is_older(&it.header));
        let snapshot = self.parts.kv.bulk_snapshot();
        self.next_id += 1;
        let header = read_header(self.next_id, &wanted, &*snapshot)
            .and_then(|header| header.map(|it| self.retry_unreadable(it, &*snapshot)).transpose());
        match header {
            Ok(Some(header)) => {
                tracing::info!(
                    region = wanted.region_id.0,
                    to = wanted.to.store_id.0,
                    index = header.position.index.0,
                    "send snapshot"
                );
                let began = SnapshotStage::Began(wanted.to.id, header.position.index);
                self.parts.router.send_operation(wanted.region_id, OperationMail::Snapshot(began));
                let source = Source::new(snapshot, self.begin_walk(&header), self.chunk_bytes());
                self.offer(now, header, source, wanted.is_repair);
            }
            Ok(None) => self.report(wanted.region_id, wanted.to, SnapshotOutcome::Failed),
            Err(error) => {
                self.parts.error_handler.note(wanted.region_id, &error);
                self.report(wanted.region_id, wanted.to, SnapshotOutcome::Failed);
            }
        }
    }

    /// Begins a transfer.
    pub(super) fn offer(&mut self, now: Instant, header: SnapshotHeader, source: Source, is_repair: bool) {
        self.send(header.to.store_id, SnapshotMessage::Header(Box::new(header.clone())));
        let sending = Sending {
            spools_at: (!header.is_load()).then_some(now + ENGINE_SNAPSHOT_OVERDUE),
            header,
            is_repair,
            source,
            stage: SendStage::Offered,
            moved_at: now,
            resend_at: now + SNAPSHOT_RESEND_AFTER,
            sent_at: now,
            reservation: self.parts.ledger.empty(Account::SnapshotsSent),
        };
        self.sending.insert(sending.header.id, sending);
    }

    /// Reads the chunk at which the region's last transfer failed. Otherwise each attempt would send all rows before it again.
    fn retry_unreadable(
        &mut self,
        header: SnapshotHeader,
        snapshot: &dyn KvSnapshot,
    ) -> Result<SnapshotHeader, kv::Error> {
        let region = &header.region;
        if let Some((_, walk)) = self.unreadable.get(&region.id).filter(|(range, _)| *range == region.range) {
            walk.clone().read(snapshot, self.chunk_bytes())?;
        }
        self.unreadable.remove(&region.id);
        Ok(header)
    }

    /// Returns the walk over the rows to send. A value is left out only if it has expired by both clocks, for either may be
    /// ahead. One that goes by the present time is never left out: that time may go back, and every peer must then have
    /// the value.
    fn begin_walk(&self, header: &SnapshotHeader) -> Walk {
        let wall = self.parts.health.time(self.parts.clock.monotonic()).wall;
        let time = kv::RegionTime { clock: header.region_clock.min(wall), present: types::WallTime(0) };
        RegionRows::new(header.region.id, &header.region.range).walk_live(time)
    }

    pub(super) fn on_ack(&mut self, now: Instant, from: StoreId, ack: SnapshotAck) {
        let Some(sending) = self.sending.get_mut(&ack.id) else { return };
        if sending.to_store() != from {
            return;
        }
        match ack.status {
            SnapshotStatus::Continue { .. }
                if sending.header.is_load() && matches!(sending.stage, SendStage::Offered) =>
            {
                for id in self.loads.on_accepted(sending.header.region.id, ack.id) {
                    self.sending.entry(id).and_modify(|it| it.on_staged(now, 0));
                }
            }
            SnapshotStatus::Continue { next_chunk } => sending.on_staged(now, next_chunk),
            SnapshotStatus::Done if sending.header.is_load() => {
                let region_id = sending.header.region.id;
                self.sending.remove(&ack.id);
                self.on_file_staged(now, region_id, ack.id);
            }
            SnapshotStatus::Refused(reason) if sending.header.is_load() => self.fail(ack.id, &reason),
            SnapshotStatus::Done => {
                self.queue.on_sent(from);
                if let Some(sending) = self.sending.remove(&ack.id) {
                    metrics::counter!(telemetry::names::SNAPSHOTS_SENT).increment(1);
                    let header = sending.header;
                    self.report(header.region.id, header.to, SnapshotOutcome::Sent(header.position.index));
                }
            }
            SnapshotStatus::Refused(reason) => {
                self.queue.on_refused(now, from, &reason);
                if !queue::is_busy(&reason) {
                    self.fail(ack.id, &reason);
                } else if let Some(wanted) = self.end_unsent(ack.id, &reason) {
                    self.queue.put_back(wanted);
                }
            }
        }
    }

    /// Repeats headers and chunks without an answer: a message may be lost, or the receiver may have had no memory for
    /// it. Messages that are still on their way are not repeated, and their time does not count as a stall.
    pub(super) fn resend(&mut self, now: Instant) {
        let due = self.sending.iter_mut().filter(|(_, sending)| sending.resend_at <= now);
        let mut offers = Vec::new();
        for sending in due.map(|(_, sending)| sending) {
            sending.resend_at = now + SNAPSHOT_RESEND_AFTER;
            let lanes = self.parts.health.snapshot_lanes(sending.to_store());
            if lanes.delivered_until.is_some_and(|until| until <= sending.sent_at)
                || now < lanes.queued_there_at + SNAPSHOT_RESEND_AFTER
            {
                sending.moved_at += SNAPSHOT_RESEND_AFTER;
                continue;
            }
            sending.sent_at = now;
            match sending.stage {
                SendStage::Offered => offers.push(sending.header.clone()),
                SendStage::Streaming { .. } => sending.rewind(),
            }
        }
        for header in offers {
            self.send(header.to.store_id, SnapshotMessage::Header(Box::new(header)));
        }
    }

    /// Sends as many chunks as the windows, the rate, the budget and the ledger allow, one of each transfer in turn.
    pub(super) fn pump(&mut self, now: Instant) {
        self.resumes_at = None;
        // A repair may wait for the place of a move.
        let is_urgent = self.sending.values().any(|it| it.is_repair) || self.queue.has_repair();
        // Go on behind the transfer that was served last. If the rate allows one chunk at a time, each transfer gets
        // its turn.
        let behind = self.sending.range(self.last_served.saturating_add(1)..);
        let mut ids: Vec<_> =
            behind.chain(self.sending.range(..=self.last_served)).map(|(id, _)| *id).collect();
        while !ids.is_empty() {
            ids.retain(|id| {
                // A load is the work of a client, who sets its rate.
                if self.sending.get(id).is_some_and(|it| it.header.is_load()) {
                    return self.send_chunk(now, *id).is_some();
                }
                let began = self.parts.clock.monotonic();
                let ready_at = self.rate.ready_at().max(if is_urgent { began } else { self.next_slice });
                if ready_at > began {
                    self.resumes_at = Some(ready_at);
                    return false;
                }
                let Some(bytes) = self.send_chunk(now, *id) else { return false };
                self.next_slice =
                    self.parts.background.charge(Job::Snapshots, Priority::urgent_if(is_urgent), began);
                self.rate.charge_bytes(began - SNAPSHOT_BURST, bytes, SNAPSHOT_BYTES_PER_SECOND);
                self.last_served = *id;
                metrics::counter!(telemetry::names::SNAPSHOT_SENT_BYTES).increment(bytes);
                true
            });
        }
    }

    /// Sends the next chunk of a transfer, if it may. Returns its bytes.
    fn send_chunk(&mut self, now: Instant, id: u64) -> Option<u64> {
        let chunk = self.next_chunk(now, id)?;
        let sending = self.sending.get_mut(&id)?;
        sending.sent_at = now;
        let (to, bytes) = (sending.to_store(), chunk.size_bytes() as u64);
        self.send(to, SnapshotMessage::Chunk(chunk));
        // The receiver stages this chunk while the next one is read.
        self.outbox.send(&*self.transport);
        Some(bytes)
    }

    /// Ends the transfers whose spools the disk needs. Their next attempts find no room for one.
    pub(super) fn yield_spools(&mut self) {
        let spooled = self.sending.iter().filter(|(_, it)| matches!(it.source, Source::Spool(_)));
        for id in Vec::from_iter(spooled.map(|(id, _)| *id)) {
            if self.parts.spare_bytes() == 0 {
                self.fail(id, "the disk needs the space of its spool");
            }
        }
    }

    /// Copies a chunk of each transfer whose engine snapshot is overdue.
    pub(super) fn spool_overdue(&mut self, now: Instant) {
        let parts = &self.parts;
        for sending in self.sending.values_mut().filter(|it| it.spools_at.is_some_and(|at| at <= now)) {
            let began = parts.clock.monotonic();
            match sending.source.spool_next(&*parts.kv, parts.spare_bytes()) {
                Ok(false) => {}
                Ok(true) => sending.spools_at = None,
                // The transfer goes on, for a full store must be able to move its regions away.
                Err(error) => {
                    let region = sending.header.region.id.0;
                    tracing::warn!(region, %error, "a slow snapshot keeps replaced values on the disk until it is sent");
                    sending.spools_at = None;
                }
            }
            parts.background.charge(Job::Snapshots, Priority::Urgent, began);
        }
    }

    pub(super) fn chunk_bytes(&self) -> usize {
        self.parts.ledger.slice_bytes(SNAPSHOT_CHUNK_BYTES)
    }

    fn next_chunk(&mut self, now: Instant, id: u64) -> Option<SnapshotChunk> {
        let chunk_bytes = self.chunk_bytes();
        let sending = self.sending.get_mut(&id)?;
        // A stalled transfer leaves its memory to the one that takes its place.
        let window_chunks = if is_stalled(now, sending.moved_at) { 1 } else { SNAPSHOT_WINDOW_CHUNKS };
        let SendStage::Streaming { next_chunk, unacked } = &mut sending.stage else {
            return None;
        };
        // A large value enlarges its chunk. If the window counted chunks, a stalled transfer could take the writes' memory.
        let reserved_bytes = sending.reservation.bytes();
        if reserved_bytes >= (window_chunks * chunk_bytes) as u64 || !sending.source.has(*next_chunk) {
            return None;
        }
        // Without memory for a chunk, the transfer goes on after the next acknowledgement, or after a while.
        if !sending.reservation.grow(chunk_bytes) {
            return None;
        }
        let number = *next_chunk;
        match sending.source.read(number) {
            Ok(pairs) => {
                let checksum = SnapshotChunk::checksum_of(number, &pairs);
                *next_chunk += 1;
                let is_last = !sending.source.has(*next_chunk);
                let chunk = SnapshotChunk { id, number, pairs, checksum, is_last };
                // The last pair may exceed what was reserved, by less than a value.
                let excess_bytes = chunk.size_bytes().saturating_sub(chunk_bytes);
                if !sending.reservation.grow(excess_bytes) {
                    tracing::debug!(excess_bytes, "a chunk exceeds the memory limit for snapshots");
                }
                let bytes = sending.reservation.bytes() - reserved_bytes;
                unacked.push_back(Unacked { number, bytes });
                Some(chunk)
            }
            Err(error) => {
                if let SourceError::Rows(error, walk) = &error {
                    let region = &sending.header.region;
                    self.parts.error_handler.note(region.id, error);
                    self.unreadable.insert(region.id, (region.range.clone(), Walk::clone(walk)));
                }
                self.fail(id, &error.to_string());
                None
            }
        }
    }

    fn fail(&mut self, id: u64, reason: &str) {
        if let Some(load) = self.sending.get(&id).filter(|it| it.header.is_load()) {
            self.on_file_failed(load.header.region.id, reason);
        } else if let Some(wanted) = self.end_unsent(id, reason) {
            self.report(wanted.region_id, wanted.to, SnapshotOutcome::Failed);
        }
    }

    fn end_unsent(&mut self, id: u64, reason: &str) -> Option<Wanted> {
        let wanted = self.sending.remove(&id)?.wanted();
        tracing::info!(
            region = wanted.region_id.0,
            to = wanted.to.store_id.0,
            reason,
            "snapshot was not sent"
        );
        metrics::counter!(telemetry::names::SNAPSHOTS_FAILED, "side" => "sender").increment(1);
        Some(wanted)
    }

    fn report(&self, region_id: RegionId, to: PeerIdentity, outcome: SnapshotOutcome) {
        let mail = OperationMail::Snapshot(SnapshotStage::Sent(to.id, outcome));
        self.parts.router.send_operation(region_id, mail);
    }

    pub(super) fn expire(&mut self, now: Instant) {
        let reason_to_end = |sending: &Sending| {
            let SnapshotHeader { region: sent, to, .. } = &sending.header;
            let region = self.parts.views.find(sent.id).and_then(|view| view.region());
            if region.is_some_and(|it| {
                it.epoch.conf_version > sent.epoch.conf_version && it.find_peer(to.id).is_none()
            }) {
                return Some("its replica was removed");
            }
            (sending.times_out_at() <= now).then_some("no answer in time")
        };
        let ended =
            Vec::from_iter(self.sending.iter().filter_map(|(id, it)| Some((*id, reason_to_end(it)?))));
        ended.into_iter().for_each(|(id, reason)| self.fail(id, reason));
        self.expire_receiving(now);
    }
}

/// Returns the header of a region's snapshot; `None` if the region has no data here, or none yet with which the
/// receiver can begin.
pub(super) fn read_header(
    id: u64,
    wanted: &Wanted,
    snapshot: &dyn KvSnapshot,
) -> Result<Option<SnapshotHeader>, kv::Error> {
    let row = RegionRow::read(wanted.region_id, |key| snapshot.get(key))?;
    let state = ApplyState::read(wanted.region_id, |key| snapshot.get(key))?;
    let (Some(RegionRow { region, last_split }), Some(state)) = (row, state) else { return Ok(None) };
    // The applied data may be older than the entry that adds the receiver. A peer that began with it would find entries
    // in its log that were never meant for it, such as a split that gives its store no part of the region.
    if region.find_peer(wanted.to.id).is_none() {
        return Ok(None);
    }
    // The applied descriptor names the configuration at the applied index. Behind the snapshot the index of its entry
    // does not matter, so it gets the snapshot's own index.
    let configuration = ConfigurationChange { peers: region.peers.clone(), change_id: 0 };
    let index: Index = state.position.index;
    Ok(Some(SnapshotHeader {
        id,
        from: wanted.from,
        to: wanted.to,
        term: wanted.term,
        position: state.position,
        configuration: (index, configuration),
        region_clock: state.region_clock,
        region,
        last_split,
        size_bytes: state.size.estimate().size_bytes,
        load_id: 0,
    }))
}
