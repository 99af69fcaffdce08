//! The receiver of a snapshot checks and stages each chunk, and offers the snapshot to the peer once all of it is
//! durable.

use bytes::Bytes;
use engine::KvEngine;
use kv::rows::RegionRows;
use types::{Instant, PeerRole, RegionId, RegionSize, StoreId};

use super::{
    SnapshotWorker,
    install::WITH_PAIRS,
    load_files::file_of,
    places::{Transfer, has_place, is_stalled},
    queue,
};
use crate::{
    limits::{
        SNAPSHOT_CHUNK_BYTES, SNAPSHOT_FILE_CHUNKS, SNAPSHOT_STALL_MAX, SNAPSHOTS_REMEMBERED_MAX,
        SNAPSHOTS_WAITING_MAX,
    },
    mail::{OperationMail, ReceivedSnapshot, SnapshotStage},
    message::{SnapshotAck, SnapshotChunk, SnapshotHeader, SnapshotMessage, SnapshotStatus},
};

/// An incoming transfer.
pub(super) struct Receiving {
    header: SnapshotHeader,
    /// The staged files. The last one is being written, and has this many bytes.
    files: Vec<String>,
    file_bytes: usize,
    next_chunk: u64,
    rows: RegionRows,
    /// The last key that has arrived.
    last_key: Bytes,
    /// The size of the rows that have arrived. A user key counts once for each of its rows: an estimate may be too high.
    size: RegionSize,
    moved_at: Instant,
    /// A time at which the sender had chunks waiting in its lane.
    queued_at: Instant,
}

impl Receiving {
    pub(super) fn deadline(&self) -> Instant {
        self.moved_at.max(self.queued_at) + SNAPSHOT_STALL_MAX
    }

    /// Returns the region and the bytes so far, unless it is a load.
    pub(super) fn progress(&self) -> Option<(RegionId, u64)> {
        (!self.header.is_load()).then_some((self.header.region.id, self.size.size_bytes))
    }

    /// Checks that the keys ascend and belong to the region, and returns the size that the rows add to it. Other keys
    /// would replace data of other regions, or of the store itself.
    fn check_rows(&self, pairs: &[(Bytes, Bytes)]) -> Result<RegionSize, &'static str> {
        let mut last_key: &[u8] = &self.last_key;
        let mut size = RegionSize::default();
        for (key, value) in pairs {
            let kind = self.rows.find_kind(key).ok_or("a key is not the region's")?;
            if self.header.is_load() && kind.size_bytes.is_none() {
                return Err("a load has only the keys of clients");
            }
            if key.as_ref() <= last_key {
                return Err("the keys do not ascend");
            }
            last_key = key;
            if let Some(size_bytes) = kind.size_bytes {
                size += RegionSize { size_bytes: size_bytes(key, value), key_count: 1 };
            }
        }
        Ok(size)
    }

    /// Writes a chunk, and makes the snapshot durable with the last one.
    fn stage(
        &mut self,
        kv: &dyn KvEngine,
        chunk: &SnapshotChunk,
        file_bytes_max: usize,
    ) -> engine::Result<()> {
        if self.header.is_load() {
            self.append(kv, &chunk.pairs)?;
            return if chunk.is_last { kv.stage_sync(self.file()) } else { Ok(()) };
        }
        // Sessions lie far from the data. A file with both overlaps those of all other regions, and so has to be compacted.
        let is_data =
            |(key, _): &(Bytes, Bytes)| self.rows.find_kind(key).is_some_and(|it| it.size_bytes.is_some());
        let is_before_data = self.size.key_count == 0 && !chunk.is_last;
        let data_at = if is_before_data { chunk.pairs.iter().position(is_data) } else { None };
        let (head, rest) = chunk.pairs.split_at(data_at.unwrap_or(0));
        self.append(kv, head)?;
        if !rest.is_empty() && self.file_bytes >= if data_at.is_some() { 1 } else { file_bytes_max } {
            kv.stage_sync(self.file())?;
            let stem = self.files[0].trim_end_matches(WITH_PAIRS);
            self.files.push(format!("{stem}-{}{WITH_PAIRS}", self.files.len()));
            self.file_bytes = 0;
            kv.stage_create(self.file())?;
        }
        self.append(kv, rest)?;
        if chunk.is_last { kv.stage_sync(self.file()) } else { Ok(()) }
    }

    fn append(&mut self, kv: &dyn KvEngine, pairs: &[(Bytes, Bytes)]) -> engine::Result<()> {
        self.file_bytes += pairs.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
        if pairs.is_empty() { Ok(()) } else { kv.stage_append(self.file(), pairs) }
    }

    fn file(&self) -> &str {
        self.files.last().expect("a transfer begins with a file")
    }
}

impl SnapshotWorker {
    pub(super) fn on_header(&mut self, now: Instant, from: StoreId, header: SnapshotHeader) {
        let id = header.id;
        // A header that arrives twice must not begin a second transfer: the file of the first may wait to be put in
        // place.
        if let Some(receiving) = self.receiving.get(&(from, id)) {
            let next_chunk = receiving.next_chunk;
            return self.ack(from, id, SnapshotStatus::Continue { next_chunk });
        }
        if self.begun.contains(&(from, id)) {
            return;
        }
        if let Err(reason) = self.admit(now, &header) {
            return self.ack(from, id, SnapshotStatus::Refused(reason));
        }
        let file = match header.is_load() {
            true => file_of(&header).name(),
            false => format!("snapshot-{}-{from}-{id}{WITH_PAIRS}", header.region.id),
        };
        let created = self.parts.kv.stage_create(&file);
        if let Err(error) = created {
            return self.ack(from, id, SnapshotStatus::Refused(error.to_string()));
        }
        if !header.is_load() {
            tracing::info!(region = header.region.id.0, from = from.0, "receive snapshot");
            self.begun.truncate(SNAPSHOTS_REMEMBERED_MAX - 1);
            self.begun.push_front((from, id));
        }
        let receiving = Receiving {
            rows: RegionRows::new(header.region.id, &header.region.range),
            header,
            files: vec![file],
            file_bytes: 0,
            next_chunk: 0,
            last_key: Bytes::new(),
            size: RegionSize::default(),
            moved_at: now,
            queued_at: Instant::ZERO,
        };
        self.receiving.insert((from, id), receiving);
        self.ack(from, id, SnapshotStatus::Continue { next_chunk: 0 });
    }

    /// Checks before any data is sent that the engine has room, that few transfers are under way, and that no other
    /// region has these keys.
    fn admit(&mut self, now: Instant, header: &SnapshotHeader) -> Result<(), String> {
        if header.to.store_id != self.store_id {
            return Err(format!("this is store {}", self.store_id));
        }
        if header.region.find_peer(header.from.id).is_none_or(|peer| peer.store_id != header.from.store_id) {
            return Err(format!("peer {} is none of the region's", header.from.id));
        }
        // The reserve is for data that this store has already accepted.
        if self.is_disk_full {
            return Err(queue::DISK_FULL.to_owned());
        }
        if self.parts.kv.stats().is_crowded {
            return Err(queue::COMPACTING.to_owned());
        }
        if header.is_load() {
            return self.admit_load(header);
        }
        if self.parts.directory.reserved_count() >= SNAPSHOTS_WAITING_MAX {
            return Err(queue::NOT_INSTALLED.to_owned());
        }
        let region_id = header.region.id;
        if let Some(view) = self.parts.views.find(region_id) {
            let mine = view.read(|state| state.peer.id);
            if mine != header.to.id {
                return Err(format!("peer {mine} of the region lives here"));
            }
            if !view.read(|state| state.believes(header.from.store_id)) {
                return Err(format!(
                    "the peer here does not know store {} as a member yet",
                    header.from.store_id
                ));
            }
        }
        if region_id != RegionId::PLACEMENT
            && let Some(other) = self.parts.directory.find_obstacle(&header.region)
        {
            return Err(format!("region {other} has some of these keys here"));
        }
        // A newer transfer for the same peer replaces an older one, which its sender has ended.
        let same =
            |receiving: &Receiving| receiving.header.to.id == header.to.id && !receiving.header.is_load();
        let older: Vec<_> =
            self.receiving.iter().filter(|(_, other)| same(other)).map(|(key, _)| *key).collect();
        older.into_iter().for_each(|key| self.cancel(key));
        // A backlog in the sender's lane holds no place, because the sender may have restarted, or ended this transfer.
        let transfer = |it: &Receiving| Transfer {
            is_repair: is_for_voter(&it.header),
            holds_place: !is_stalled(now, it.moved_at),
        };
        let others = self.receiving.values().filter(|it| !it.header.is_load());
        if !has_place(others.clone().map(transfer), is_for_voter(header)) {
            return Err(queue::TOO_MANY.to_owned());
        }
        let coming = others.map(|it| it.header.size_bytes.saturating_sub(it.size.size_bytes));
        // The trash gives way.
        let trash_bytes = self.parts.reclaiming.state.lock().trash_bytes;
        let room_bytes =
            coming.fold(self.parts.spare_bytes().saturating_add(trash_bytes), u64::saturating_sub);
        self.lacks.check(now, region_id, header.size_bytes, room_bytes)
    }

    pub(super) fn on_chunk(&mut self, now: Instant, from: StoreId, chunk: SnapshotChunk) {
        let key = (from, chunk.id);
        let Some(receiving) = self.receiving.get_mut(&key) else {
            return self.ack(from, chunk.id, SnapshotStatus::Refused("no such transfer".to_owned()));
        };
        let is_whole = chunk.checksum == SnapshotChunk::checksum_of(chunk.number, &chunk.pairs);
        if chunk.number != receiving.next_chunk || !is_whole {
            // The chunk is staged already, or one before it was lost. The sender goes on from `next_chunk` after a
            // while.
            metrics::counter!(telemetry::names::SNAPSHOT_CHUNKS_IGNORED).increment(1);
            let next_chunk = receiving.next_chunk;
            return self.ack(from, chunk.id, SnapshotStatus::Continue { next_chunk });
        }
        // Only the disk bounds a transfer, which ends when the reserve is reached.
        let checked =
            if self.is_disk_full { Err(queue::DISK_FULL) } else { receiving.check_rows(&chunk.pairs) };
        let size = match checked {
            Ok(size) => size,
            Err(reason) => {
                let region_id = receiving.header.region.id;
                tracing::warn!(region = region_id.0, from = from.0, reason, "refuse a snapshot");
                if reason == queue::DISK_FULL
                    && let Some((_, staged_bytes)) = receiving.progress()
                {
                    self.lacks.on_full(now, region_id, receiving.header.size_bytes, staged_bytes);
                }
                self.cancel(key);
                return self.ack(from, chunk.id, SnapshotStatus::Refused(reason.to_owned()));
            }
        };
        if let Some((last_key, _)) = chunk.pairs.last() {
            receiving.last_key = Bytes::copy_from_slice(last_key);
        }
        let file_bytes_max = SNAPSHOT_FILE_CHUNKS * self.parts.ledger.slice_bytes(SNAPSHOT_CHUNK_BYTES);
        let staged = receiving.stage(&*self.parts.kv, &chunk, file_bytes_max);
        receiving.next_chunk += 1;
        receiving.size += size;
        receiving.moved_at = now;
        let next_chunk = receiving.next_chunk;
        if !receiving.header.is_load() {
            let bytes = chunk.size_bytes() as u64;
            metrics::counter!(telemetry::names::SNAPSHOT_RECEIVED_BYTES).increment(bytes);
            self.parts.health.snapshot_bytes.fetch_add(bytes, std::sync::atomic::Ordering::Relaxed);
        }
        if let Err(error) = staged {
            if !error.is_limit() {
                // The engine refuses all writes from now on: a store that went on would acknowledge entries that it
                // cannot apply.
                self.parts.error_handler.end_store("stage a snapshot", &error);
            }
            self.cancel(key);
            return self.ack(from, chunk.id, SnapshotStatus::Refused(error.to_string()));
        }
        if chunk.is_last {
            self.finish(key);
        } else {
            self.ack(from, chunk.id, SnapshotStatus::Continue { next_chunk });
        }
    }

    /// Offers a snapshot to its peer once all data is durable.
    fn finish(&mut self, key: (StoreId, u64)) {
        let Some(receiving) = self.receiving.remove(&key) else { return };
        self.ack(key.0, key.1, SnapshotStatus::Done);
        if receiving.header.is_load() {
            self.load_files.kept.insert(file_of(&receiving.header));
            return;
        }
        metrics::counter!(telemetry::names::SNAPSHOTS_RECEIVED).increment(1);
        let region_id = receiving.header.region.id;
        self.lacks.on_received(region_id);
        let Receiving { header, mut files, size, last_key, .. } = receiving;
        if last_key.is_empty() {
            self.delete_files(&std::mem::take(&mut files));
        }
        let received = ReceivedSnapshot { header, files, size, ended: Vec::new() };
        let mail = OperationMail::Snapshot(SnapshotStage::Received(Box::new(received)));
        self.parts.router.send_operation(region_id, mail);
    }

    fn cancel(&mut self, key: (StoreId, u64)) {
        if let Some(receiving) = self.receiving.remove(&key) {
            let failed = metrics::counter!(telemetry::names::SNAPSHOTS_FAILED, "side" => "receiver");
            failed.increment((!receiving.header.is_load()).into());
            self.delete_files(&receiving.files);
        }
    }

    pub(super) fn expire_receiving(&mut self, now: Instant) {
        for ((from, _), receiving) in self.receiving.iter_mut().filter(|(_, it)| it.deadline() <= now) {
            // The next chunk may wait behind those of other transfers.
            receiving.queued_at = self.parts.health.snapshot_lanes(*from).queued_there_at;
        }
        let late: Vec<_> = self
            .receiving
            .iter()
            .filter(|(_, receiving)| receiving.deadline() <= now)
            .map(|(key, _)| *key)
            .collect();
        late.into_iter().for_each(|key| self.cancel(key));
    }

    fn ack(&mut self, to: StoreId, id: u64, status: SnapshotStatus) {
        self.send(to, SnapshotMessage::Ack(SnapshotAck { id, status }));
    }
}

/// Returns whether a quorum may wait for a snapshot. Those of moves are for learners.
fn is_for_voter(header: &SnapshotHeader) -> bool {
    header.region.find_peer(header.to.id).is_some_and(|peer| peer.role != PeerRole::Learner)
}
