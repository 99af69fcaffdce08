//! The slowing of writes while flushes or compactions are behind (decision 0045).
//!
//! RocksDB's own write stall comes abruptly, and blocks apply for all regions. The throttle slows writers gradually before
//! that. For each kind of debt it measures how fast RocksDB retires it, and how many written bytes cause it. Their product is
//! the rate that the store sustains. Writers get somewhat more while the debt is small, and less as it nears the stall.
//!
//! **Invariant:** the throttle never stops writes: the rate has a minimum, and the delay of one write a maximum.
#![allow(clippy::disallowed_types, reason = "I/O shell: it paces writes by the clock")]
#![allow(clippy::cast_precision_loss, reason = "rates are estimates")]

use std::{
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rocksdb::properties;

use crate::{Options, files, rocks::Db};

/// The files in level 0 at which the slowing begins, and at which it is greatest. A compaction takes 8.
const LEVEL0_COUNTS: (f64, f64) = (20.0, 52.0);
/// The files from which snapshots wait. Slowed writers settle below it, so they starve no repair.
pub(super) const LEVEL0_CROWDED: u64 = 36;
/// The slowing also begins when compactions owe this many table files, or half of all data if that is more. It is greatest at
/// four times as much.
const OWED_TABLES: u64 = 64;
/// The same bounds as shares of all memtables. RocksDB stalls when three of four are full.
const MEMTABLE_SHARES: (f64, f64) = (0.42, 0.68);
/// The writers' rate at the beginning of the slowing, in multiples of the sustained one.
const FIRST_FACTOR: f64 = 1.5;
const BYTES_PER_SECOND_MIN: f64 = 1e6;
/// The time in which a measurement loses two thirds of its weight. It spans several compactions.
const MEMORY_SECONDS: f64 = 60.0;
/// The debt that a table's bytes cause, and that a second retires, until measurements outweigh this guess.
const GUESSED_DEBT: f64 = 1.0 / 32.0;
/// The longest delay of one write. A store whose apply takes much longer counts as stuck.
const DELAY_MAX: Duration = Duration::from_millis(500);
/// The delay of a batch of the advised size.
const BATCH_SECONDS: f64 = 0.1;
/// A write that takes this long beside a backlog has waited for RocksDB. Without one, it has waited for a CPU.
const STALL_MIN: Duration = Duration::from_millis(100);
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// The work that compactions owe.
#[derive(Clone, Copy, Default)]
pub(super) struct Backlog {
    pub(super) level0_count: u64,
    pub(super) pending_bytes: u64,
    /// The bytes a second that writers may write; `None`: any number.
    pub(super) rate: Option<f64>,
}

pub(super) struct Throttle {
    table_bytes: u64,
    memtables_bytes: usize,
    memtable_count: u8,
    state: Mutex<State>,
}

struct State {
    backlog: Backlog,
    /// Level 0, the other levels, and the memtables.
    debts: [Debt; 3],
    looked_at: Instant,
    /// The bytes since the last look.
    written_bytes: usize,
    /// The time until which the writes so far have used the rate up.
    busy_until: Instant,
    stalled: Duration,
}

/// One kind of debt, with sums of its recent changes.
#[derive(Default)]
struct Debt {
    /// From 0, where the slowing begins, to 1, where it is greatest.
    level: Option<f64>,
    written_bytes: f64,
    added: f64,
    working_seconds: f64,
    retired: f64,
}

impl Throttle {
    pub(super) fn new(options: &Options) -> Throttle {
        let (now, (backlog, debts, written_bytes, stalled)) = (Instant::now(), Default::default());
        Throttle {
            table_bytes: options.table_bytes,
            memtables_bytes: options.kv_memtable_bytes * usize::from(options.kv_memtable_count),
            memtable_count: options.kv_memtable_count,
            state: Mutex::new(State {
                backlog,
                debts,
                looked_at: now,
                written_bytes,
                busy_until: now,
                stalled,
            }),
        }
    }

    pub(super) fn backlog(&self, db: &Db) -> Backlog {
        let mut state = self.state.lock();
        // A burst must not fill the memtables between two looks.
        if state.looked_at.elapsed() >= LOOK_INTERVAL || state.written_bytes >= self.memtables_bytes / 64 {
            self.look(db, &mut state);
        }
        state.backlog
    }

    /// Returns the size of a batch whose delay is short.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a rate is positive")]
    pub(super) fn batch_bytes_max(&self) -> Option<usize> {
        self.state.lock().backlog.rate.map(|rate| (rate * BATCH_SECONDS) as usize)
    }

    /// Returns the time for which writes were held back, in all.
    pub(super) fn stalled(&self) -> Duration {
        self.state.lock().stalled
    }

    /// Carries out a write when the rate allows it.
    pub(super) fn pace<T>(&self, db: &Db, size_bytes: usize, write: impl FnOnce() -> T) -> T {
        let rate = self.backlog(db).rate;
        if let Some(rate) = rate {
            assert!(rate >= BYTES_PER_SECOND_MIN, "the throttle never stops writes");
            let (now, mut state) = (Instant::now(), self.state.lock());
            // The time between two writes counts, so that writers below the rate do not wait.
            let from = state.busy_until.max(now.checked_sub(LOOK_INTERVAL).unwrap_or(now));
            let until = (from + Duration::from_secs_f64(size_bytes as f64 / rate)).min(now + DELAY_MAX);
            state.busy_until = until;
            state.stalled += until.saturating_duration_since(from.max(now));
            drop(state);
            thread::sleep(until.saturating_duration_since(now));
        }
        let began = Instant::now();
        let result = write();
        let (took, mut state) = (began.elapsed(), self.state.lock());
        state.written_bytes += size_bytes;
        if took >= STALL_MIN && rate.is_some() {
            state.stalled += took;
        }
        result
    }

    fn look(&self, db: &Db, state: &mut State) {
        let level0_count = db.property(properties::num_files_at_level(0));
        let pending_bytes = files::pending_compaction_bytes(db);
        let all_bytes = db.property(properties::LIVE_SST_FILES_SIZE);
        let owed_bytes = (OWED_TABLES * self.table_bytes).max(all_bytes / 2) as f64;
        let is_compacting = db.property(properties::NUM_RUNNING_COMPACTIONS) > 0;
        let sealed_count = db.property(properties::NUM_IMMUTABLE_MEM_TABLE);
        let readings = [
            (level0_count as f64, LEVEL0_COUNTS, is_compacting),
            (pending_bytes as f64, (owed_bytes, 4.0 * owed_bytes), is_compacting),
            (self.memtable_share(db, sealed_count), MEMTABLE_SHARES, sealed_count > 0),
        ];
        let seconds = std::mem::replace(&mut state.looked_at, Instant::now()).elapsed().as_secs_f64();
        let written_bytes = std::mem::take(&mut state.written_bytes) as f64;
        for (debt, (value, (from, to), is_worked_on)) in state.debts.iter_mut().zip(readings) {
            debt.note(seconds, written_bytes, (value - from) / (to - from), is_worked_on);
        }
        let rate = state.debts.iter().filter_map(|debt| debt.rate(self.table_bytes as f64)).reduce(f64::min);
        state.backlog = Backlog { level0_count, pending_bytes, rate };
    }

    /// Returns the share of all memtables that is taken. A flush may seal a memtable that is nearly empty, but RocksDB stalls by
    /// their number. So they count as full as soon as the next one would begin the stall.
    fn memtable_share(&self, db: &Db, sealed_count: u64) -> f64 {
        let share = |bytes: u64| bytes as f64 / self.memtables_bytes as f64;
        if sealed_count + 2 < self.memtable_count.into() {
            return share(files::memtable_bytes(db));
        }
        let active_bytes = db.property(properties::CUR_SIZE_ACTIVE_MEM_TABLE);
        sealed_count as f64 / f64::from(self.memtable_count) + share(active_bytes)
    }
}

impl Debt {
    /// Takes the level after some seconds. Those in which RocksDB had nothing to do say nothing of its speed.
    fn note(&mut self, seconds: f64, written_bytes: f64, level: f64, is_worked_on: bool) {
        let change = level - self.level.replace(level).unwrap_or(level);
        let working_seconds = if is_worked_on { seconds } else { 0.0 };
        let [kept, kept_of_work] = [seconds, working_seconds].map(|time| (-time / MEMORY_SECONDS).exp());
        self.written_bytes = self.written_bytes * kept + written_bytes;
        self.added = self.added * kept + change.max(0.0);
        self.working_seconds = self.working_seconds * kept_of_work + working_seconds;
        self.retired = self.retired * kept_of_work - change.min(0.0);
    }

    /// Returns the bytes a second that this debt allows, if it limits them.
    fn rate(&self, table_bytes: f64) -> Option<f64> {
        let level = self.level.filter(|level| *level >= 0.0)?.min(1.0);
        let bytes_per_debt = (self.written_bytes + table_bytes) / (self.added + GUESSED_DEBT);
        let retired_per_second = (self.retired + GUESSED_DEBT) / (self.working_seconds + 1.0);
        Some((bytes_per_debt * retired_per_second * FIRST_FACTOR * (1.0 - level)).max(BYTES_PER_SECOND_MIN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the rate of an eager writer in each second, and the highest level. A compaction ends every five seconds.
    fn run(sustained: impl Fn(u32) -> f64) -> (Vec<f64>, f64) {
        let (mut debt, mut level, mut highest, mut rates) = (Debt::default(), -0.6, 0.0, Vec::new());
        for second in 0..1_200 {
            let rate = debt.rate(64e6).unwrap_or(f64::MAX).min(2.0 * sustained(0));
            let retired = if second % 5 == 4 { 5.0 * sustained(second) } else { 0.0 };
            level += (rate - retired) / 1_536e6;
            debt.note(1.0, rate, level, true);
            highest = level.max(highest);
            rates.push(rate);
        }
        (rates, highest)
    }

    #[test]
    fn a_long_write_without_a_backlog_is_no_stall() {
        let (folder, options) = (tempfile::tempdir().unwrap(), Options::default());
        let (db, throttle) =
            (Db::open_writable(&options.kv().unwrap(), folder.path()).unwrap(), Throttle::new(&options));
        throttle.pace(&db, 1, || thread::sleep(STALL_MIN));
        assert_eq!(throttle.stalled(), Duration::ZERO);
    }

    #[test]
    fn writers_settle_at_the_rate_of_any_disk_with_the_same_debt() {
        for sustained in [3e6, 15e6, 60e6] {
            let (rates, highest) = run(|_| sustained);
            assert!(rates[1_000..].iter().all(|rate| (0.8..1.2).contains(&(rate / sustained))), "{rates:?}");
            assert!((0.25..0.6).contains(&highest), "{highest}");
        }
    }

    #[test]
    fn writers_follow_a_disk_that_becomes_slow_without_a_stall() {
        let (rates, highest) = run(|second| if second < 300 { 40e6 } else { 8e6 });
        assert!(highest < 0.9 && rates[300..].iter().all(|rate| *rate > 4e6), "{highest} {rates:?}");
        assert!((7e6..9e6).contains(&rates[1_199]));
    }
}
