//! The thread that gives the space of deleted data back (decision 0044).
//!
//! RocksDB compacts only when levels outgrow their sizes, so an idle database keeps what was deleted. This thread passes over
//! the keys every few seconds, and compacts each [piece](pieces) of which enough is dead. It judges by the tables' own counts
//! and by the [deleted ranges](deletions), so it goes on after a restart. Meanwhile it steers the collection of [blob
//! files](blobs).
//!
//! # Caveats
//!
//! It counts pairs, not bytes: a few large values among many small ones look like little. A value that a smaller one has
//! replaced does not look dead at all. [`Reclaim::All`] covers both.
#![allow(clippy::disallowed_types, reason = "I/O shell: it paces itself by the clock")]
#![allow(clippy::cast_precision_loss, reason = "shares of dead data are estimates")]

mod blobs;
mod deletions;
mod pieces;

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use engine::{KvStats, Reclaim};
use parking_lot::{Condvar, Mutex};
use rocksdb::{BottommostLevelCompaction, CompactOptions, DB, Range, properties};

pub(super) use self::deletions::Deletions;
use self::{
    blobs::{Collection, Collector},
    pieces::Piece,
};
use super::{Database, intake::Intake, spans::Spans, throttle::Throttle};
use crate::{Options, error::Health, files, folder};

const PASS_INTERVAL: Duration = Duration::from_secs(5);
/// The dead share from which a piece is compacted. So each dead byte costs at most three that are rewritten ...
const DEAD_SHARE: f64 = 0.25;
/// ... or fifteen, on a full disk.
const DEAD_SHARE_URGENT: f64 = 0.0625;
/// The least dead bytes that are worth a flush or a compaction.
const DEAD_BYTES_MIN: f64 = 1_048_576.0;
/// The pause after a compaction, in multiples of its length: other compactions wait while it runs.
const PAUSE_FACTOR: u32 = 3;
/// The longest wait for the snapshots that still show deleted data. Reads release theirs in 30 s.
const SNAPSHOT_WAIT_MAX: Duration = Duration::from_secs(60);
/// The interval at which a wait looks at the snapshots, or at a running collection.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Reclaimer {
    work: Arc<Work>,
    thread: Option<JoinHandle<()>>,
}

/// The parts that the thread shares with the engine.
struct Work {
    database: Arc<Database>,
    intake: Arc<Intake>,
    throttle: Arc<Throttle>,
    health: Arc<Health>,
    folder: PathBuf,
    collector: Mutex<Collector>,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The effort of the next pass, if one was asked for, and that of the running pass.
    asked: Option<Reclaim>,
    running: Option<Reclaim>,
    is_stopping: bool,
    lacked_room: bool,
    /// The deleted ranges in the file.
    saved: Spans,
}

impl Reclaimer {
    pub(super) fn start(
        intake: Arc<Intake>,
        database: Arc<Database>,
        throttle: Arc<Throttle>,
        health: Arc<Health>,
        folder: &Path,
        options: &Options,
    ) -> io::Result<Reclaimer> {
        let saved = deletions::load(folder);
        intake.deletions.lock().ranges = saved.clone();
        let state = Mutex::new(State { saved, ..State::default() });
        let work = Arc::new(Work {
            database,
            intake,
            throttle,
            health,
            folder: folder.to_owned(),
            collector: Mutex::new(Collector::new(options)),
            state,
            changed: Condvar::new(),
        });
        let shared = Arc::clone(&work);
        let thread = thread::Builder::new().name("reclaimer".to_owned()).spawn(move || shared.run())?;
        Ok(Reclaimer { work, thread: Some(thread) })
    }

    pub(super) fn ask(&self, effort: Reclaim) {
        let mut state = self.work.state.lock();
        state.asked = state.asked.max(Some(effort));
        state.lacked_room &= effort != Reclaim::All;
        self.work.changed.notify_one();
    }

    /// Saves the deleted ranges, before a flush makes their tombstones durable.
    pub(super) fn save_ranges(&self) {
        self.work.save_ranges();
    }

    pub(super) fn stats(&self) -> KvStats {
        let State { asked, running, lacked_room, .. } = *self.work.state.lock();
        KvStats { is_reclaiming: asked.max(running) == Some(Reclaim::All), lacked_room, ..KvStats::default() }
    }
}

impl Drop for Reclaimer {
    /// Ends the compaction under way, and waits for the thread, which keeps the database's folder locked.
    fn drop(&mut self) {
        self.work.state.lock().is_stopping = true;
        self.work.changed.notify_one();
        self.work.database.db.cancel_all_background_work(false);
        drop(self.thread.take().map(JoinHandle::join));
    }
}

impl Work {
    fn run(&self) {
        let mut effort = None;
        loop {
            self.wait(PASS_INTERVAL, effort, |state| state.asked.is_some());
            let mut state = self.state.lock();
            if state.is_stopping {
                return;
            }
            effort = state.asked.take();
            state.running = effort;
            drop(state);
            self.pass(effort);
            if effort == Some(Reclaim::All) {
                self.await_collection();
                effort = None;
            }
            self.state.lock().running = None;
        }
    }

    /// Compacts the pieces that are worth it, from the first key to the last.
    fn pass(&self, effort: Option<Reclaim>) {
        let db = &self.database.db;
        self.save_ranges();
        if self.is_flush_due(effort) && self.health.report_later(self.intake.flush()).is_none() {
            return;
        }
        if self.find_next(&[], effort).is_none() {
            return;
        }
        self.await_snapshots(effort);
        let mut from = Vec::new();
        // Each compaction moves tombstones nearer to their pairs, and so corrects the estimates.
        while let Some(piece) = self.find_next(&from, effort) {
            let began = Instant::now();
            if folder::free_bytes(&self.folder) > piece.room_bytes + files::memtable_bytes(db) {
                self.compact(&piece);
            } else {
                self.state.lock().lacked_room |= effort == Some(Reclaim::All);
            }
            let pause = if effort.is_some() { Duration::ZERO } else { began.elapsed() * PAUSE_FACTOR };
            if !self.wait(pause, effort, |state| state.asked > effort) {
                return;
            }
            from = piece.span.end;
        }
    }

    /// Returns whether the tombstones in memory may delete enough, if pairs are of about equal size.
    fn is_flush_due(&self, effort: Option<Reclaim>) -> bool {
        let deleted_count = self.intake.deletions.lock().unflushed_count;
        if effort == Some(Reclaim::All) || deleted_count == 0 {
            return effort == Some(Reclaim::All);
        }
        let tables = self.database.db.live_files().unwrap_or_default();
        let pair_count: u64 = tables.iter().map(pieces::pair_count).sum();
        let size_bytes: usize = tables.iter().map(|table| table.size).sum();
        let share = deleted_count as f64 / pair_count.max(1) as f64;
        is_worth(2.0 * share, size_bytes as f64 * blob_factor(&self.database.db), effort)
    }

    /// Returns the first piece that ends behind `from` and is worth a compaction. A backlog of ordinary compactions goes first.
    fn find_next(&self, from: &[u8], effort: Option<Reclaim>) -> Option<Piece> {
        let db = &self.database.db;
        if self.health.check().is_err() || (effort.is_none() && self.throttle.backlog(db).rate.is_some()) {
            return None;
        }
        let ranges = self.intake.deletions.lock().ranges.clone();
        let (pieces, factor) = (pieces::divide(&db.live_files().ok()?), blob_factor(db));
        pieces.into_iter().filter(|piece| piece.span.end.as_slice() > from).find(|piece| {
            let share = piece.deleted_share + covered_share(db, piece, &ranges);
            match effort {
                Some(Reclaim::All) => share > 0.0 || piece.table_count > 1,
                Some(Reclaim::Urgent) | None => is_worth(share, piece.size_bytes * factor, effort),
            }
        })
    }

    fn compact(&self, piece: &Piece) {
        let (db, span) = (&self.database.db, &piece.span);
        self.intake.deletions.lock().ranges.remove(&span.start, &span.end);
        let mut options = CompactOptions::default();
        // So it needs neither a thread nor room on the disk beyond those of ordinary compactions.
        options.set_exclusive_manual_compaction(true);
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        // RocksDB includes the end. A failure makes the next write fail.
        db.compact_range_opt(
            Some(&span.start),
            span.end.split_last().map(|(_, last_key)| last_key),
            &options,
        );
    }

    /// Waits for the end of the snapshots that exist now: a compaction would keep what they show.
    fn await_snapshots(&self, effort: Option<Reclaim>) {
        let db = &self.database.db;
        let (sequence, deadline) = (db.latest_sequence_number(), Instant::now() + SNAPSHOT_WAIT_MAX);
        let oldest = || db.property_int_value("rocksdb.oldest-snapshot-sequence").ok().flatten().unwrap_or(0);
        while (1..sequence).contains(&oldest())
            && Instant::now() < deadline
            && self.wait(LOOK_INTERVAL, effort, |_| false)
        {}
    }

    fn await_collection(&self) {
        while self.steer(Some(Reclaim::All)) == Collection::Running
            && self.wait(LOOK_INTERVAL, Some(Reclaim::All), |_| false)
        {}
        let collection = self.steer(Some(Reclaim::All));
        self.state.lock().lacked_room |= collection == Collection::NoRoom;
    }

    fn steer(&self, effort: Option<Reclaim>) -> Collection {
        if self.health.check().is_err() {
            return Collection::Needless;
        }
        self.collector.lock().steer(&self.database.db, &self.folder, effort)
    }

    /// Waits for a time, and steers the collection meanwhile. Returns `false` at once if the engine stops or the wait `ends`.
    fn wait(&self, time: Duration, effort: Option<Reclaim>, ends: impl Fn(&State) -> bool) -> bool {
        let (deadline, goes_on) =
            (Instant::now() + time, |state: &mut State| !state.is_stopping && !ends(state));
        loop {
            let step = if self.steer(effort) == Collection::Running { LOOK_INTERVAL } else { PASS_INTERVAL };
            let mut state = self.state.lock();
            self.changed.wait_while_until(&mut state, goes_on, deadline.min(Instant::now() + step));
            if !goes_on(&mut state) || Instant::now() >= deadline {
                return goes_on(&mut state);
            }
        }
    }

    fn save_ranges(&self) {
        let mut state = self.state.lock();
        let ranges = self.intake.deletions.lock().ranges.clone();
        // After a failure, the next pass tries again.
        if !state.saved.iter().eq(ranges.iter()) && deletions::save(&self.folder, &ranges).is_ok() {
            state.saved = ranges;
        }
    }
}

fn is_worth(dead_share: f64, size_bytes: f64, effort: Option<Reclaim>) -> bool {
    dead_share >= if effort.is_some() { DEAD_SHARE_URGENT } else { DEAD_SHARE }
        && dead_share.min(1.0) * size_bytes >= DEAD_BYTES_MIN
}

/// Returns the bytes of all files for each byte of the tables.
fn blob_factor(db: &DB) -> f64 {
    1.0 + files::blob_bytes(db) as f64 / files::property(db, properties::LIVE_SST_FILES_SIZE).max(1) as f64
}

/// Returns the share of a piece's bytes that lie in deleted ranges.
fn covered_share(db: &DB, Piece { span, .. }: &Piece, ranges: &Spans) -> f64 {
    let overlapping = ranges.overlapping(&span.start, &span.end);
    let mut asked: Vec<_> = overlapping
        .map(|range| Range::new((&range.start).max(&span.start), (&range.end).min(&span.end)))
        .collect();
    if asked.is_empty() {
        return 0.0;
    }
    asked.push(Range::new(&span.start, &span.end));
    let mut sizes = db.get_approximate_sizes(&asked);
    let whole_bytes = sizes.pop().unwrap_or(0);
    sizes.iter().sum::<u64>() as f64 / whole_bytes.max(1) as f64
}
