//! The thread that gives the space of deleted data back (decision 0044).
//!
//! RocksDB compacts only when levels outgrow their sizes, so an idle database keeps what was deleted. This thread passes over
//! the keys every few seconds, and compacts each [piece](pieces) that is [due](choice). It judges by an account of the [dead
//! bytes](dead), which survives a restart. Meanwhile it steers the collection of [blob files](blobs). On a device without
//! room for an ordinary compaction it does both in [small steps](steps).
//!
//! The account rests on [samples](sample), which may miss a few large values among thousands of other writes. Such values lie in
//! blob files, and their keys are cheap to rewrite. So a full pass compacts all keys from time to time, if blob files hold most bytes.
//!
//! **Invariant:** a pass only moves forward through the keys, and begins no compaction for which the device lacks free space.
//!
//! # Caveats
//!
//! Only [`Reclaim::All`] finds missed values in a store whose tables are larger than its blob files.
#![allow(clippy::disallowed_types, reason = "I/O shell: it paces itself by the clock")]
#![allow(clippy::cast_precision_loss, reason = "shares of dead data are estimates")]

mod blobs;
mod choice;
mod clearing;
mod dead;
mod pieces;
mod sample;
mod small;
mod steps;
mod tables;

use std::{
    io,
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
    thread::{self, JoinHandle},
    time::{Duration, Instant, UNIX_EPOCH},
};

use engine::{DiskAction, Error, KvStats, Pace, Reclaim, Result};
use parking_lot::{Condvar, Mutex};
use rocksdb::{BottommostLevelCompaction, CompactOptions, properties};

pub(super) use self::dead::DeadBytes;
use self::{
    blobs::{Collection, Collector},
    choice::Scope,
    clearing::Clearing,
    pieces::Piece,
};
use super::{
    Database,
    intake::Intake,
    spans::{Span, Spans},
    throttle::Throttle,
};
use crate::{
    Options,
    error::{self, Health},
    rocks::Db,
};

const PASS_INTERVAL: Duration = Duration::from_secs(5);
/// A store is idle if it needs longer than this to write these bytes. RocksDB's own compactions are then hours apart.
const IDLE_TIME: Duration = Duration::from_secs(30);
const IDLE_BYTES: u64 = 1 << 20;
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
    /// The usual work without a rest, because files wait for it.
    Clearing,
    Urgent,
    All,
}

/// The parts that the thread shares with the engine.
struct Work {
    database: Arc<Database>,
    intake: Arc<Intake>,
    throttle: Arc<Throttle>,
    health: Arc<Health>,
    options: Options,
    /// The pieces that were due when a compaction in small steps began. It splits tables, and leaves most parts without a sample.
    owed: Mutex<Spans>,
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
    clearing: Clearing,
}

impl Reclaimer {
    pub(super) fn start(
        intake: Arc<Intake>,
        database: Arc<Database>,
        throttle: Arc<Throttle>,
        health: Arc<Health>,
        options: &Options,
    ) -> io::Result<Reclaimer> {
        let work = Arc::new(Work {
            database,
            intake,
            throttle,
            health,
            options: options.clone(),
            owed: Mutex::default(),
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
        KvStats {
            is_reclaiming: asked.max(running) == Some(Effort::All),
            lacked_room,
            oldest_snapshot: oldest_snapshot_age(&self.work.database.db),
            ..KvStats::default()
        }
    }
}

impl Drop for Reclaimer {
    /// Ends the compaction under way, and waits for the thread, which keeps the database's folder locked.
    fn drop(&mut self) {
        self.work.state.lock().is_stopping = true;
        self.work.changed.notify_one();
        self.work.database.db.cancel_background_work();
        drop(self.thread.take().map(JoinHandle::join));
    }
}

impl Work {
    fn run(&self) {
        let (mut effort, mut busy_at, mut busy_bytes) = (Effort::Usual, Instant::now(), 0);
        let mut full_pass_at = Instant::now();
        loop {
            self.wait(PASS_INTERVAL, effort, |state| state.asked.is_some());
            let written_bytes = self.intake.written_bytes.load(Relaxed);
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
            let is_full = effort == Effort::All
                || (effort != Effort::Clearing && self.is_full_pass_due(effort, full_pass_at.elapsed()));
            let is_whole = self.pass(effort, is_full);
            if is_full {
                full_pass_at = Instant::now();
                self.intake.dead.may_miss.fetch_or(!is_whole, Relaxed);
            }
            if effort == Effort::All {
                self.await_collection();
                effort = own;
            } else if effort == Effort::Urgent {
                self.collect_in_steps(effort);
            } else if effort != Effort::Clearing {
                self.merge_small_tables(effort);
            }
            self.state.lock().running = None;
        }
    }

    /// Compacts the pieces that are worth it, from the first key to the last. Returns whether nothing has hindered it.
    fn pass(&self, effort: Effort, is_full: bool) -> bool {
        let (db, dead) = (&self.database.db, &self.intake.dead);
        let (mut from, idle_bytes) = (Vec::new(), self.intake.written_bytes.load(Relaxed) + IDLE_BYTES);
        dead.save();
        let flushes = is_full || effort == Effort::Clearing || self.is_flush_due(effort);
        if flushes && self.health.report_later(self.intake.flush()).is_none() {
            return false;
        }
        dead.may_miss.fetch_and(!is_full, Relaxed);
        if self.find_due(&[], effort, Scope { is_full, has_ranges: true }).is_empty() {
            return true;
        }
        let mut is_whole = self.await_snapshots(effort);
        let scope = Scope { is_full: is_full && (is_whole || effort == Effort::All), has_ranges: is_whole };
        // A backlog of ordinary compactions goes first.
        while self.wait(self.rest(effort), effort, |state| state.asked > Some(effort))
            && (effort != Effort::Idle || self.intake.written_bytes.load(Relaxed) < idle_bytes)
            && (effort >= Effort::Urgent || self.throttle.backlog(db).rate.is_none())
        {
            // Each compaction moves writes nearer to the pairs that they hide, and so corrects the estimates.
            let due = self.find_due(&from, effort, scope);
            let Some(piece) = due.first() else {
                if is_whole {
                    *self.owed.lock() = Spans::default();
                }
                return is_whole;
            };
            if self.has_room_for(piece) {
                let Some(end) = self.attempt(effort, || self.compact_first(&due)) else { return false };
                assert!(end > from, "each compaction advances the pass");
                from = end;
            } else {
                self.state.lock().lacked_room |= effort == Effort::All;
                (from, is_whole) = (piece.span.end.clone(), false);
            }
        }
        false
    }

    /// Runs a compaction. A later pass repeats one that has met a temporary limit; any other failure is reported.
    fn attempt<T>(&self, effort: Effort, compact: impl FnOnce() -> Result<T>) -> Option<T> {
        // A flush that meets a limit poisons the engine.
        let is_temporary = |error: &Error| {
            (error.is_limit() || matches!(error, Error::WouldWait)) && self.health.check().is_ok()
        };
        match self.charged(effort, compact) {
            Err(error) if is_temporary(&error) => {
                self.state.lock().lacked_room |= effort == Effort::All;
                None
            }
            result => self.health.report_later(result),
        }
    }

    /// Compacts the first of the pieces that are due, in the way for which the device has room. Returns the key at which to go on.
    fn compact_first(&self, due: &[Piece]) -> Result<Vec<u8>> {
        if self.database.files.allow_compactions(&self.database.db) {
            return self.compact(&due[0].span).map(|()| due[0].span.end.clone());
        }
        due.iter().for_each(|piece| self.owed.lock().insert(piece.span.clone()));
        self.compact_in_steps(&due[0].span, 0)
    }

    /// Compacts a span whose end is its last key and a zero. After a failure its dead bytes stay in the account.
    fn compact(&self, span: &Span) -> Result<()> {
        let last_key = span.end.strip_suffix(&[0]).expect("a piece ends right behind its last key");
        let (db, dead) = (&self.database.db, &self.intake.dead);
        let sequence = db.latest_sequence_number().min(oldest_snapshot(db));
        let ranges = Vec::from_iter(dead.ranges.lock().overlapping(&span.start, &span.end).cloned());
        // They go first, so that a range that is deleted meanwhile stays.
        dead.forget_ranges(span, sequence);
        let mut options = CompactOptions::default();
        // So it needs neither a thread nor room on the disk beyond those of ordinary compactions.
        options.set_exclusive_manual_compaction(true);
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        if let Err(failure) = db.compact_keys(&span.start, Some(last_key), &options) {
            ranges.into_iter().for_each(|range| dead.ranges.lock().insert(range));
            return Err(error::of(DiskAction::Write, failure));
        }
        dead.forget(span, sequence);
        self.owed.lock().remove(&span.start, &span.end);
        Ok(())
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
        while (self.collect_in_steps(Effort::All) || self.steer(Effort::All) == Collection::Running)
            && self.wait(LOOK_INTERVAL, Effort::All, |_| false)
        {}
        let collection = self.steer(Effort::All);
        self.state.lock().lacked_room |= collection == Collection::NoRoom;
    }

    fn steer(&self, effort: Effort) -> Collection {
        if self.health.check().is_err() {
            return Collection::Needless;
        }
        self.collector.lock().steer(&self.database, effort, !self.rest(effort).is_zero())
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
            } else if db.property(properties::NUM_RUNNING_COMPACTIONS) > 0 {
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
        self.pace.get().filter(|_| effort < Effort::Clearing).map_or(Duration::ZERO, |pace| pace.rest())
    }

    fn charged<T>(&self, effort: Effort, work: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let result = work();
        if let Some(pace) = self.pace.get() {
            pace.charge(began.elapsed(), effort >= Effort::Clearing);
        }
        result
    }
}

/// Returns the sequence number of the oldest snapshot, or the greatest one if there is none.
fn oldest_snapshot(db: &Db) -> u64 {
    Some(db.property("rocksdb.oldest-snapshot-sequence")).filter(|it| *it > 0).unwrap_or(u64::MAX)
}

fn oldest_snapshot_age(db: &Db) -> Duration {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let taken_at = Some(db.property("rocksdb.oldest-snapshot-time")).filter(|it| *it > 0);
    Duration::from_secs(now.saturating_sub(taken_at.unwrap_or(now)))
}
