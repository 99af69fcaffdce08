//! The thread that gives the space of deleted data back (decision 0044).
//!
//! RocksDB compacts only when levels outgrow their sizes, so an idle database keeps what was deleted. This thread passes over
//! the keys every few seconds, and compacts each [piece](pieces) of which enough is dead. It judges by an account of the [dead
//! bytes](dead), which survives a restart. Meanwhile it steers the collection of [blob files](blobs).
//!
//! The account rests on [samples](sample), which may miss a few large values among thousands of other writes. Such values lie in
//! blob files, and their keys are cheap to rewrite. So a full pass compacts all keys from time to time, if blob files hold most bytes.
//!
//! # Caveats
//!
//! Only [`Reclaim::All`] finds missed values in a store whose tables are larger than its blob files.
#![allow(clippy::disallowed_types, reason = "I/O shell: it paces itself by the clock")]
#![allow(clippy::cast_precision_loss, reason = "shares of dead data are estimates")]

mod blobs;
mod dead;
mod pieces;
mod sample;
mod tables;

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use engine::{KvStats, Pace, Reclaim};
use parking_lot::{Condvar, Mutex};
use rocksdb::{BottommostLevelCompaction, CompactOptions, DB, Range, properties};

pub(super) use self::dead::DeadBytes;
use self::{
    blobs::{Collection, Collector},
    pieces::Piece,
    sample::Dead,
};
use super::{Database, intake::Intake, spans::Spans, throttle::Throttle};
use crate::{Options, error::Health, files, folder};

const PASS_INTERVAL: Duration = Duration::from_secs(5);
/// The dead share from which a piece is compacted. So each dead byte costs at most three that are rewritten ...
const DEAD_SHARE: f64 = 0.25;
/// ... or fifteen, on a full disk or an idle store.
const DEAD_SHARE_URGENT: f64 = 0.0625;
/// The least dead bytes that are worth a flush or a compaction.
const DEAD_BYTES_MIN: f64 = 1_048_576.0;
/// A store is idle if it needs longer than this to write these bytes. RocksDB's own compactions are then hours apart.
const IDLE_TIME: Duration = Duration::from_secs(30);
const IDLE_BYTES: u64 = 1 << 20;
/// The least time between two full passes, and the bytes of tables that add a second to it ...
const FULL_PASS_PACE: (Duration, u64) = (Duration::from_secs(60), 128 << 10);
/// ... and those on a full disk.
const FULL_PASS_PACE_URGENT: (Duration, u64) = (Duration::from_secs(5), 16 << 20);
/// The interval at which a wait measures the samples, so that few reads are left for a flush or a writer.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait for the snapshots that still show deleted data. Reads release theirs in 30 s.
const SNAPSHOT_WAIT_MAX: Duration = Duration::from_secs(60);
/// The interval at which a wait looks at the snapshots, or at a running collection.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Reclaimer {
    work: Arc<Work>,
    thread: Option<JoinHandle<()>>,
}

/// The effort of a pass.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effort {
    /// It leaves replaced values in tables to the compactions that their successors cause.
    Usual,
    Idle,
    Urgent,
    All,
}

/// The pieces that a pass compacts, beside those whose estimates are worth it.
#[derive(Clone, Copy)]
struct Scope {
    /// All that may hold dead data.
    is_full: bool,
    /// Those with enough bytes in deleted ranges.
    has_ranges: bool,
}

/// The parts that the thread shares with the engine.
struct Work {
    database: Arc<Database>,
    intake: Arc<Intake>,
    throttle: Arc<Throttle>,
    health: Arc<Health>,
    folder: PathBuf,
    collector: Mutex<Collector>,
    pace: OnceLock<Arc<dyn Pace>>,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The effort of the next pass, if one was asked for, and that of the running pass.
    asked: Option<Effort>,
    running: Option<Effort>,
    is_stopping: bool,
    lacked_room: bool,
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
        let work = Arc::new(Work {
            database,
            intake,
            throttle,
            health,
            folder: folder.to_owned(),
            collector: Mutex::new(Collector::new(options)),
            pace: OnceLock::new(),
            state: Mutex::default(),
            changed: Condvar::new(),
        });
        let shared = Arc::clone(&work);
        let thread = thread::Builder::new().name("reclaimer".to_owned()).spawn(move || shared.run())?;
        Ok(Reclaimer { work, thread: Some(thread) })
    }

    pub(super) fn request(&self, effort: Reclaim) {
        let mut state = self.work.state.lock();
        state.asked = state.asked.max(Some(match effort {
            Reclaim::Urgent => Effort::Urgent,
            Reclaim::All => Effort::All,
        }));
        state.lacked_room &= effort != Reclaim::All;
        self.work.changed.notify_one();
    }

    pub(super) fn set_pace(&self, pace: Arc<dyn Pace>) {
        self.work.pace.get_or_init(|| pace);
    }

    pub(super) fn stats(&self) -> KvStats {
        let State { asked, running, lacked_room, .. } = *self.work.state.lock();
        KvStats { is_reclaiming: asked.max(running) == Some(Effort::All), lacked_room, ..KvStats::default() }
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
        let (mut effort, mut busy_at, mut busy_bytes) = (Effort::Usual, Instant::now(), 0);
        let mut full_pass_at = Instant::now();
        loop {
            self.wait(PASS_INTERVAL, effort, |state| state.asked.is_some());
            let written_bytes = self.intake.dead.written_bytes.load(Relaxed);
            if written_bytes >= busy_bytes + IDLE_BYTES {
                (busy_at, busy_bytes) = (Instant::now(), written_bytes);
            }
            let mut state = self.state.lock();
            if state.is_stopping {
                return;
            }
            let own = if busy_at.elapsed() >= IDLE_TIME { Effort::Idle } else { Effort::Usual };
            effort = state.asked.take().unwrap_or(own);
            state.running = Some(effort);
            drop(state);
            let is_full = effort == Effort::All || self.is_full_pass_due(effort, full_pass_at.elapsed());
            let is_whole = self.pass(effort, is_full);
            if is_full {
                full_pass_at = Instant::now();
                self.intake.dead.may_miss.fetch_or(!is_whole, Relaxed);
            }
            if effort == Effort::All {
                self.await_collection();
                effort = own;
            }
            self.state.lock().running = None;
        }
    }

    fn is_full_pass_due(&self, effort: Effort, since_last: Duration) -> bool {
        let db = &self.database.db;
        let (time, bytes) = if effort == Effort::Urgent { FULL_PASS_PACE_URGENT } else { FULL_PASS_PACE };
        let table_bytes = files::property(db, properties::LIVE_SST_FILES_SIZE);
        self.intake.dead.may_miss.load(Relaxed)
            && files::blob_bytes(db) as f64 >= DEAD_BYTES_MIN.max(table_bytes as f64)
            && since_last >= time + Duration::from_secs(table_bytes / bytes)
    }

    /// Compacts the pieces that are worth it, from the first key to the last. Returns whether nothing has hindered it.
    fn pass(&self, effort: Effort, is_full: bool) -> bool {
        let (db, dead) = (&self.database.db, &self.intake.dead);
        let (mut from, idle_bytes) = (Vec::new(), dead.written_bytes.load(Relaxed) + IDLE_BYTES);
        dead.save();
        if (is_full || self.is_flush_due(effort)) && self.health.report_later(self.intake.flush()).is_none() {
            return false;
        }
        dead.may_miss.fetch_and(!is_full, Relaxed);
        if self.find_next(&[], effort, Scope { is_full, has_ranges: true }).is_none() {
            return true;
        }
        let mut is_whole = self.await_snapshots(effort);
        let scope = Scope { is_full: is_full && (is_whole || effort == Effort::All), has_ranges: is_whole };
        // A backlog of ordinary compactions goes first.
        while self.wait(self.rest(effort), effort, |state| state.asked > Some(effort))
            && (effort != Effort::Idle || dead.written_bytes.load(Relaxed) < idle_bytes)
            && (effort >= Effort::Urgent || self.throttle.backlog(db).rate.is_none())
        {
            // Each compaction moves writes nearer to the pairs that they hide, and so corrects the estimates.
            let Some(piece) = self.find_next(&from, effort, scope) else { return is_whole };
            if folder::free_bytes(&self.folder) > piece.room_bytes + files::memtable_bytes(db) {
                self.charged(effort, || self.compact(&piece));
            } else {
                self.state.lock().lacked_room |= effort == Effort::All;
                is_whole = false;
            }
            from = piece.span.end;
        }
        false
    }

    /// Returns whether the writes in memory hide enough.
    fn is_flush_due(&self, effort: Effort) -> bool {
        let db = &self.database.db;
        let size_bytes = files::property(db, properties::LIVE_SST_FILES_SIZE) as f64 * blob_factor(db);
        effort.is_worth(effort.bytes_of(self.intake.dead.unflushed()) as f64, size_bytes)
    }

    /// Returns the first piece that ends behind `from` and is worth a compaction.
    fn find_next(&self, from: &[u8], effort: Effort, scope: Scope) -> Option<Piece> {
        let (db, dead) = (&self.database.db, &self.intake.dead);
        let flushed = self.intake.flushed_sequence.load(Relaxed);
        let tables = tables::list(db).or_else(|| tables::list(db))?;
        let hidden = dead.hidden_by(&tables, flushed, oldest_snapshot(db));
        self.health.check().ok()?;
        let ranges = if scope.has_ranges { dead.ranges.lock().clone() } else { Spans::default() };
        let factor = blob_factor(db);
        let pieces = pieces::divide(&tables, hidden.into_iter().map(|dead| effort.bytes_of(dead)));
        pieces.into_iter().filter(|piece| piece.span.end.as_slice() > from).find(|piece| {
            let size_bytes = piece.size_bytes * factor;
            let dead_bytes = piece.dead_bytes + covered_share(db, piece, &ranges) * size_bytes;
            effort.is_worth(dead_bytes, size_bytes) || (scope.is_full && piece.may_hold_dead)
        })
    }

    fn compact(&self, piece: &Piece) {
        let (db, span) = (&self.database.db, &piece.span);
        let sequence = db.latest_sequence_number().min(oldest_snapshot(db));
        if self.intake.dead.ranges_sequence.load(Relaxed) <= sequence {
            self.intake.dead.ranges.lock().remove(&span.start, &span.end);
        }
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
        self.intake.dead.forget(span, sequence);
    }

    /// Waits for the end of the snapshots that exist now: a compaction would keep what they show. Returns whether it has come.
    fn await_snapshots(&self, effort: Effort) -> bool {
        let db = &self.database.db;
        let (sequence, deadline) = (db.latest_sequence_number(), Instant::now() + SNAPSHOT_WAIT_MAX);
        while oldest_snapshot(db) < sequence
            && Instant::now() < deadline
            && self.wait(LOOK_INTERVAL, effort, |_| false)
        {}
        oldest_snapshot(db) >= sequence
    }

    fn await_collection(&self) {
        while self.steer(Effort::All) == Collection::Running
            && self.wait(LOOK_INTERVAL, Effort::All, |_| false)
        {}
        let collection = self.steer(Effort::All);
        self.state.lock().lacked_room |= collection == Collection::NoRoom;
    }

    fn steer(&self, effort: Effort) -> Collection {
        if self.health.check().is_err() {
            return Collection::Needless;
        }
        self.collector.lock().steer(&self.database.db, &self.folder, effort, !self.rest(effort).is_zero())
    }

    /// Waits for a time, and meanwhile measures the samples and steers the collection. Returns `false` at once if the engine stops
    /// or the wait `ends`.
    fn wait(&self, time: Duration, effort: Effort, ends: impl Fn(&State) -> bool) -> bool {
        let (db, deadline) = (&self.database.db, Instant::now() + time);
        let goes_on = |state: &mut State| !state.is_stopping && !ends(state);
        let sleep = |step: Duration| {
            self.changed.wait_while_until(
                &mut self.state.lock(),
                goes_on,
                deadline.min(Instant::now() + step),
            );
        };
        loop {
            self.intake.dead.measure(db);
            if self.steer(effort) != Collection::Running {
                sleep(MEASURE_INTERVAL);
            } else if files::property(db, properties::NUM_RUNNING_COMPACTIONS) > 0 {
                self.charged(effort, || sleep(LOOK_INTERVAL));
            } else {
                sleep(LOOK_INTERVAL);
            }
            let goes_on = goes_on(&mut self.state.lock());
            if !goes_on || Instant::now() >= deadline {
                return goes_on;
            }
        }
    }

    fn rest(&self, effort: Effort) -> Duration {
        self.pace.get().filter(|_| effort < Effort::Urgent).map_or(Duration::ZERO, |pace| pace.rest())
    }

    fn charged(&self, effort: Effort, work: impl FnOnce()) {
        let began = Instant::now();
        work();
        if let Some(pace) = self.pace.get() {
            pace.charge(began.elapsed(), effort >= Effort::Urgent);
        }
    }
}

impl Effort {
    fn bytes_of(self, dead: Dead) -> u64 {
        if self == Effort::Usual { dead.unmatched_bytes } else { dead.all_bytes }
    }

    fn is_worth(self, dead_bytes: f64, size_bytes: f64) -> bool {
        match self {
            Effort::Usual => dead_bytes >= DEAD_BYTES_MIN.max(DEAD_SHARE * size_bytes),
            Effort::Idle | Effort::Urgent => dead_bytes >= DEAD_BYTES_MIN.max(DEAD_SHARE_URGENT * size_bytes),
            Effort::All => dead_bytes > 0.0,
        }
    }
}

/// Returns the sequence number of the oldest snapshot, or the greatest one if there is none.
fn oldest_snapshot(db: &DB) -> u64 {
    Some(files::property(db, "rocksdb.oldest-snapshot-sequence")).filter(|it| *it > 0).unwrap_or(u64::MAX)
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
