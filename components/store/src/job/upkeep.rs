//! Upkeep of a store's disk: flushes the KV engine, removes the records and logs that a flush makes unnecessary, watches
//! the free space, and fills and empties the trash.

use std::{sync::atomic::Ordering, time::Duration};

use actor::{Clock, Now, Worker};
use engine::{KvEngine, KvStats, LifecycleRecord, LogBatch, LogEngine, Reclaim, Written};
use kv::keys;
use telemetry::names;
use types::{Instant, StoreLoad};

use crate::{
    background::Background,
    config::Config,
    cut::BackupSnapshots,
    disk::{
        reclaim::{DiskState, Reclaiming},
        space::{Space, margin},
        version::ActiveVersion,
    },
    error_handler::ErrorHandler,
    journal::Journals,
    ledger::{Account, Ledger},
    limits::{
        DISK_CHECK_INTERVAL, DISK_CHECK_INTERVAL_LOW, FLUSH_INTERVAL, ROOM_WINDOW, SLOWING_WARNING_INTERVAL,
        SPACE_AMPLE_BYTES,
    },
    mail::{LivenessMail, LogTask, RaftMail, SnapshotMail, UpkeepMail},
    operation::{Trash, finish_record, remove_record},
    request::admin::Compaction,
    router::Router,
    shared::{Shared, parts},
};

parts! {
    background: Background,
    clock: dyn Clock,
    config: Config,
    error_handler: ErrorHandler,
    journals: Journals,
    kv: dyn KvEngine,
    ledger: Ledger,
    log: dyn LogEngine,
    backup_snapshots: BackupSnapshots,
    reclaiming: Reclaiming,
    router: Router,
    version: ActiveVersion,
}

/// The actor for slow disk work that no region waits for.
pub(crate) struct Upkeep {
    parts: Parts,
    next_check: Instant,
    next_count: Instant,
    last_flush: Instant,
    space: Space,
    /// The most free bytes beyond the reserve that a check has wanted, in this window and in the one before.
    working_bytes: [u64; 2],
    next_window: Instant,
    next_slowing_warning: Instant,
    trash: Trash,
    /// Records whose effect is written. The next flush makes them unnecessary.
    applied_records: Vec<LifecycleRecord>,
}

impl Upkeep {
    pub(crate) fn new(shared: &Shared, applied_records: Vec<LifecycleRecord>, trash: Trash) -> Upkeep {
        Upkeep {
            parts: Parts::of(shared),
            next_check: Instant::ZERO,
            next_count: Instant::ZERO,
            last_flush: Instant::ZERO,
            space: Space::Ample,
            working_bytes: [0; 2],
            next_window: Instant::ZERO,
            next_slowing_warning: Instant::ZERO,
            trash,
            applied_records,
        }
    }

    fn flush(&mut self, now: Instant, compactions: Vec<Compaction>) {
        self.last_flush = now;
        let records = std::mem::take(&mut self.applied_records);
        let began = self.parts.clock.monotonic();
        let result = self.parts.kv.flush();
        if self.parts.error_handler.or_fatal("flush the data", result).is_none() {
            return;
        }
        metrics::counter!(names::KV_FLUSHES).increment(1);
        metrics::histogram!(names::KV_FLUSH_SECONDS).record(self.parts.clock.monotonic().since(began));
        self.forget(records);
        for compaction in compactions {
            self.parts.router.send_raft(compaction.region_id, RaftMail::Compact(compaction));
        }
        self.parts.router.broadcast_raft(|| RaftMail::Flushed);
    }

    /// Removes records whose mark is flushed, and then the files that only their replay needed.
    fn forget(&mut self, records: Vec<LifecycleRecord>) {
        let mut removed = Vec::new();
        for record in records {
            let mark = self.parts.kv.get_flushed(&keys::lifecycle_mark_key(record.sequence));
            match self.parts.error_handler.or_fatal("read a lifecycle mark", mark) {
                Some(Some(_)) => removed.push(record),
                Some(None) => self.applied_records.push(record),
                None => return,
            }
        }
        if removed.is_empty() {
            return;
        }
        let mut batch = LogBatch::default();
        removed.iter().for_each(|record| remove_record(record, &mut batch));
        // Not synced: a record that comes back after a crash finds its mark and is removed again.
        self.parts.router.log_writer.send(LogTask { batch, ..LogTask::default() });
        // After the removal, so that a region's worker writes to its log only behind the deletion.
        removed.into_iter().for_each(|record| finish_record(record, &self.parts.router));
    }

    #[expect(clippy::cast_precision_loss, reason = "a gauge of bytes may be off by one in 2^53")]
    fn count(&mut self, now: Instant, unflushed_bytes: u64) {
        let (log, kv) = (&self.parts.log, &self.parts.kv);
        let working_bytes = self.working_bytes[0].max(self.working_bytes[1]);
        if now >= self.next_window {
            (self.working_bytes, self.next_window) = ([0, self.working_bytes[0]], now + ROOM_WINDOW);
        }
        // The sizes come second, so that they show the result of a compaction that has ended.
        let (stats, kv_bytes, log_bytes) = (kv.stats(), kv.disk_bytes(), log.disk_bytes());
        *self.parts.reclaiming.state.lock() = DiskState {
            used_bytes: kv_bytes + log_bytes,
            trash_bytes: self.trash.size_bytes(),
            working_bytes,
            kv: stats,
        };
        let KvStats { level0_count, pending_compaction_bytes, is_slowing, .. } = stats;
        if is_slowing && now >= self.next_slowing_warning {
            self.next_slowing_warning = now + SLOWING_WARNING_INTERVAL;
            tracing::warn!(
                level0_files = level0_count,
                pending_compaction_bytes,
                "compactions are behind, so writes are slowed: write less, or add stores"
            );
        }
        metrics::gauge!(names::KV_LEVEL0_FILES).set(level0_count as f64);
        metrics::gauge!(names::KV_OLDEST_SNAPSHOT_SECONDS).set(stats.oldest_snapshot.as_secs_f64());
        metrics::gauge!(names::KV_UNFLUSHED_BYTES).set(unflushed_bytes as f64);
        metrics::gauge!(names::KV_DISK_BYTES).set(kv_bytes as f64);
        metrics::gauge!(names::TRASH_BYTES).set(self.trash.size_bytes() as f64);
        metrics::gauge!(names::LOG_DISK_BYTES).set(log_bytes as f64);
        metrics::gauge!(names::KV_PENDING_COMPACTION_BYTES).set(pending_compaction_bytes as f64);
        metrics::gauge!(names::LOG_PENDING_COMPACTION_BYTES).set(log.pending_compaction_bytes() as f64);
        let free_bytes = kv.free_bytes();
        let reserve_bytes = self.parts.config.reserve_bytes;
        let load =
            StoreLoad { available_bytes: free_bytes, reserve_bytes, working_bytes, ..StoreLoad::default() };
        metrics::gauge!(names::STORE_AVAILABLE_BYTES).set(free_bytes as f64);
        metrics::gauge!(names::STORE_ROOM_BYTES).set(load.room_bytes() as f64);
        count_written(log.written(), stats.written);
        self.parts.background.publish(now);
        let ledger = &self.parts.ledger;
        metrics::gauge!(names::LEDGER_LIMIT_BYTES).set(ledger.limit_bytes() as f64);
        for account in Account::ALL {
            metrics::gauge!(names::LEDGER_BYTES, "account" => account.name())
                .set(ledger.account_bytes(account) as f64);
            metrics::counter!(names::LEDGER_REFUSED, "account" => account.name())
                .absolute(ledger.refusal_count(account));
        }
        metrics::gauge!(names::LIFECYCLE_UNFLUSHED).set(self.applied_records.len() as f64);
    }

    /// Returns the bytes that have to stay free. Data that is not flushed needs room as well as the reserve.
    fn needed_bytes(&self) -> u64 {
        let engines = self.parts.kv.flush_room_bytes().saturating_add(self.parts.log.room_bytes());
        self.parts.config.reserve_bytes.saturating_add(engines)
    }

    /// Checks the free space. Returns the time until the next check.
    fn check_space(&mut self) -> Duration {
        let reserve = self.parts.config.reserve_bytes;
        let compaction = self.parts.kv.compaction_room_bytes();
        let (free, needed) = (self.parts.kv.free_bytes(), self.needed_bytes());
        let before = self.space;
        self.space = Space::judge(before, free, needed, reserve, compaction);
        if self.space != before {
            let space = self.space;
            self.parts.router.broadcast_raft(|| RaftMail::Space(space));
            self.parts.router.liveness.send(LivenessMail::Space(space));
        }
        let is_full = self.space.is_full();
        let working_bytes = (needed - reserve).saturating_add(compaction + margin(is_full, reserve));
        self.working_bytes[0] = self.working_bytes[0].max(working_bytes);
        if is_full != before.is_full() {
            self.parts.background.set_space_scarce(is_full);
            self.parts.journals.is_disk_full.store(is_full, Ordering::Relaxed);
            let news = if is_full {
                "is full: free up space on it, or drain the store"
            } else {
                "has free space again"
            };
            tracing::warn!(free_bytes = free, reserve_bytes = reserve, "the disk {news}");
            self.parts.router.snapshot.send(SnapshotMail::DiskFull(is_full));
        }
        if free < needed.saturating_add(compaction + SPACE_AMPLE_BYTES) {
            DISK_CHECK_INTERVAL_LOW
        } else {
            DISK_CHECK_INTERVAL
        }
    }
}

fn count_written(log: Written, data: Written) {
    for (source, bytes) in [
        ("log_entries", log.entry_bytes),
        ("log_states", log.state_bytes),
        ("log_flushes", log.flush_bytes),
        ("log_compactions", log.compaction_bytes),
        ("data_flushes", data.flush_bytes),
        ("data_compactions", data.compaction_bytes),
    ] {
        metrics::counter!(names::ENGINE_WRITTEN_BYTES, "source" => source).absolute(bytes);
    }
}

impl Worker for Upkeep {
    type Mail = UpkeepMail;

    fn round(&mut self, now: Now, mail: &mut Vec<UpkeepMail>) {
        let now = now.monotonic;
        let (mut compactions, mut reclaim_count) = (Vec::new(), 0);
        for mail in mail.drain(..) {
            match mail {
                UpkeepMail::RecordApplied(record) => self.applied_records.push(*record),
                UpkeepMail::Compact(compaction) => compactions.push(compaction),
                UpkeepMail::Reclaim { empties_trash } => {
                    reclaim_count += 1;
                    if empties_trash {
                        self.trash.empty();
                    }
                }
                UpkeepMail::Removed(removed) => self.trash.push(*removed),
                UpkeepMail::RaiseVersion(version) => {
                    let saved = self.parts.version.raise(&*self.parts.log, version);
                    self.parts.error_handler.or_fatal("save the cluster version", saved);
                }
            }
        }
        // The trash goes first, so that it yields its room before the disk counts as full.
        if !self.trash.is_empty() {
            let needed_bytes = self.needed_bytes().saturating_add(self.parts.kv.compaction_room_bytes());
            let spare_bytes = self.parts.kv.free_bytes().saturating_sub(needed_bytes);
            self.trash.advance(now, spare_bytes);
        }
        let mut is_flush_due = !compactions.is_empty() || reclaim_count > 0;
        if now >= self.next_check {
            let (space_before, was_full) = (self.space, self.space.is_full());
            self.next_check = now + self.check_space();
            // A backup snapshot that is taken on a full disk stays, so that such a cluster can still be backed up.
            let snapshot_count =
                self.parts.backup_snapshots.expire(now, self.space.is_full() && self.space != space_before);
            metrics::gauge!(names::BACKUP_PINS).set(snapshot_count as f64);
            let unflushed = self.parts.kv.unflushed_bytes();
            if now >= self.next_count {
                self.next_count = now + DISK_CHECK_INTERVAL;
                self.count(now, unflushed);
                if self.space.is_full() {
                    self.parts.kv.reclaim(Reclaim::Urgent);
                }
            }
            is_flush_due |= unflushed >= self.parts.config.flush_bytes;
            is_flush_due |= now.since(self.last_flush) >= FLUSH_INTERVAL && unflushed > 0;
            is_flush_due |= !self.applied_records.is_empty() && !self.parts.kv.stats().is_crowded;
            // The flush lets logs be truncated, which makes room.
            is_flush_due |= self.space.is_full() && !was_full && unflushed > 0;
        }
        if is_flush_due {
            self.flush(now, compactions);
        } else if now.since(self.last_flush) >= FLUSH_INTERVAL {
            // Nothing was written, but entries that the logs keep for a while may have become too old.
            self.last_flush = now;
            self.parts.router.broadcast_raft(|| RaftMail::Flushed);
        }
        if reclaim_count > 0 {
            self.parts.kv.reclaim(Reclaim::All);
            self.count(now, self.parts.kv.unflushed_bytes());
            self.parts.reclaiming.compactions_left.fetch_sub(reclaim_count, Ordering::SeqCst);
        }
    }

    fn deadline(&self) -> Option<Instant> {
        Some(self.trash.deadline().map_or(self.next_check, |at| at.min(self.next_check)))
    }
}
