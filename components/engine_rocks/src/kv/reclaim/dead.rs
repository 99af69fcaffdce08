//! The account of the dead bytes that no compaction has met.
//!
//! A tombstone takes a few bytes, and RocksDB does not know how many it hides. So the engine records each deleted range, and
//! estimates from [samples](super::sample) what the writes of single keys replace. Both survive a restart in files.
//!
//! **Invariant:** the account is only a hint. A wrong entry causes a compaction, and a lost one delays some.

use std::{
    fs, io,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use engine::{KvBatch, KvOp};
use parking_lot::Mutex;
use types::Random;

use super::{
    sample::{self, Dead, Sample},
    tables::Table,
};
use crate::{
    kv::spans::{Span, Spans},
    rocks::Db,
};

/// The file of the ranges has pairs of keys, each behind its length in four bytes. That of the estimates has one such key for
/// each, and four numbers.
const RANGES_FILE: &str = "deleted-ranges";
const ESTIMATES_FILE: &str = "dead-bytes";

/// The most bytes of all estimates, a hundredth of a flush. Beyond it one of each two neighbours stands for both.
const ESTIMATES_BYTES_MAX: usize = 512 << 10;

pub(in crate::kv) struct DeadBytes {
    folder: PathBuf,
    /// The size from which values go to blob files.
    blob_bytes_min: u64,
    /// The deleted ranges that no compaction has followed.
    pub(super) ranges: Mutex<Spans>,
    /// The sequence number of the last of them.
    pub(super) ranges_sequence: AtomicU64,
    /// True if values in blob files may be dead without an estimate: those outside a sample, in a range, or of an earlier run.
    pub(super) may_miss: AtomicBool,
    /// Puts and deletions have a sample each, so that a few deletions count among many puts.
    samples: Mutex<[Sample; 2]>,
    /// The sequence number at which the samples began.
    sampled_from: AtomicU64,
    estimates: Mutex<Vec<Estimate>>,
    /// The contents of both files.
    saved: Mutex<[Vec<u8>; 2]>,
}

/// A sampled write. It counts while a table has its key and one of its possible sequence numbers.
#[derive(Clone)]
struct Estimate {
    key: Vec<u8>,
    sequences: RangeInclusive<u64>,
    dead: Dead,
}

impl DeadBytes {
    /// Reads the files of a folder, as far as it can.
    pub(in crate::kv) fn load(db: &Db, blob_bytes_min: u64) -> DeadBytes {
        let folder = db.path();
        let saved = [RANGES_FILE, ESTIMATES_FILE].map(|name| fs::read(folder.join(name)).unwrap_or_default());
        let (mut rest, mut ranges) = (saved[0].as_slice(), Spans::default());
        while let (Some(start), Some(end)) = (take_key(&mut rest), take_key(&mut rest)) {
            ranges.insert(Span::new(start, end));
        }
        let (mut rest, sequence) = (saved[1].as_slice(), db.latest_sequence_number());
        // Writes that a crash has lost come again.
        let estimates =
            std::iter::from_fn(|| Estimate::take(&mut rest)).filter(|it| *it.sequences.start() <= sequence);
        DeadBytes {
            folder: folder.to_owned(),
            blob_bytes_min: if blob_bytes_min == 0 { u64::MAX } else { blob_bytes_min },
            ranges: Mutex::new(ranges),
            ranges_sequence: sequence.into(),
            may_miss: true.into(),
            samples: Mutex::default(),
            sampled_from: sequence.into(),
            estimates: Mutex::new(estimates.collect()),
            saved: Mutex::new(saved),
        }
    }

    pub(in crate::kv) fn note(&self, batch: &KvBatch, db: &Db) {
        let [puts, deletions] = &mut *self.samples.lock();
        for op in batch.ops() {
            match op {
                KvOp::Put { key, value } => puts.note(key, value.len()),
                KvOp::Delete { key } => deletions.note(key, 0),
                KvOp::DeleteRange { start_key, end_key } => {
                    self.ranges_sequence.store(db.latest_sequence_number(), Relaxed);
                    self.ranges.lock().insert(Span::new(start_key, end_key));
                    self.may_miss.store(true, Relaxed);
                }
            }
        }
        self.may_miss.fetch_or(!puts.is_complete() || !deletions.is_complete(), Relaxed);
    }

    /// Reads the pairs that the sampled writes replace. It must come before each flush, which hides them.
    pub(in crate::kv) fn measure(&self, db: &Db) {
        for at in 0..2 {
            let mut neighbours = Vec::new();
            for key in std::iter::from_fn(|| self.samples.lock()[at].next_unread()).take(sample::KEYS_MAX) {
                let old = sample::read_old(db, &key, self.blob_bytes_min, &mut neighbours);
                let sample = &mut self.samples.lock()[at];
                sample.set_old(&key, old);
                self.may_miss.fetch_or(!sample.is_complete(), Relaxed);
            }
        }
    }

    /// Returns the bytes that unflushed writes make dead, as far as they are measured.
    pub(super) fn unflushed(&self) -> Dead {
        let mut sum = Dead::default();
        for sample in &*self.samples.lock() {
            sample.estimates(self.blob_bytes_min).for_each(|(_, dead)| sum += dead);
        }
        sum
    }

    /// Ends the samples before a flush. The database has all their writes, up to this sequence number.
    pub(in crate::kv) fn seal(&self, sequence: u64) {
        let sequences = self.sampled_from.swap(sequence, Relaxed) + 1..=sequence;
        let samples = self.samples.lock().each_mut().map(|sample| sample.take(sequence));
        let mut estimates = self.estimates.lock();
        for (key, dead) in samples.iter().flat_map(|it| it.estimates(self.blob_bytes_min)) {
            estimates.push(Estimate { key: key.to_vec(), sequences: sequences.clone(), dead });
        }
        while estimates.len() > 1
            && estimates.iter().map(|it| it.key.len() + 36).sum::<usize>() > ESTIMATES_BYTES_MAX
        {
            halve(&mut estimates, &mut Random::new(sequence));
        }
    }

    /// Returns the bytes that each table's writes hide, apart from those that a snapshot up to `visible` still shows. Forgets the
    /// writes up to `flushed` that hide nothing.
    pub(super) fn hidden_by(&self, tables: &[Table], flushed: u64, visible: u64) -> Vec<Dead> {
        // The tables of level 0 overlap, and those of each other level are sorted.
        let runs: Vec<_> =
            tables.chunk_by(|left, right| left.level > 0 && left.level == right.level).collect();
        let mut hidden = vec![Dead::default(); tables.len()];
        self.estimates.lock().retain(|estimate| {
            let place = estimate.find_in(&runs);
            if let Some(at) = place.filter(|_| *estimate.sequences.end() <= visible) {
                hidden[at] += estimate.dead;
            }
            place.is_some() || *estimate.sequences.end() > flushed
        });
        hidden
    }

    /// Forgets the writes up to a sequence number in keys that a compaction has brought to the last level.
    pub(super) fn forget(&self, span: &Span, sequence: u64) {
        self.estimates.lock().retain(|it| !span.contains(&it.key) || *it.sequences.end() > sequence);
    }

    /// Forgets the deleted ranges in a span, unless one has come after a sequence number.
    pub(super) fn forget_ranges(&self, span: &Span, sequence: u64) {
        let mut ranges = self.ranges.lock();
        if self.ranges_sequence.load(Relaxed) <= sequence {
            ranges.remove(&span.start, &span.end);
        }
    }

    /// Does the same for all keys from `start` on.
    pub(super) fn forget_ranges_from(&self, start: &[u8], sequence: u64) {
        let end = self.ranges.lock().iter().last().map(|range| range.end.clone());
        if let Some(end) = end.filter(|end| start < end.as_slice()) {
            self.forget_ranges(&Span::new(start, &end), sequence);
        }
    }

    /// Writes the files that have changed. After a failure, the next call tries again.
    pub(in crate::kv) fn save(&self) {
        let (mut saved, mut ranges, mut estimates) = (self.saved.lock(), Vec::new(), Vec::new());
        self.ranges
            .lock()
            .iter()
            .flat_map(|it| [&it.start, &it.end])
            .for_each(|key| put_key(key, &mut ranges));
        self.estimates.lock().iter().for_each(|estimate| estimate.put(&mut estimates));
        for (saved, (name, bytes)) in
            saved.iter_mut().zip([(RANGES_FILE, ranges), (ESTIMATES_FILE, estimates)])
        {
            if *saved != bytes && replace(&self.folder.join(name), &bytes).is_ok() {
                *saved = bytes;
            }
        }
    }
}

impl Estimate {
    /// Returns the place of the table with this write among all.
    fn find_in(&self, runs: &[&[Table]]) -> Option<usize> {
        let mut passed_count = 0;
        runs.iter().find_map(|run| {
            let at = run.partition_point(|table| table.last_key < self.key);
            let place = passed_count + at;
            passed_count += run.len();
            let Table { first_key, sequences, .. } = run.get(at)?;
            let overlaps =
                sequences.start() <= self.sequences.end() && self.sequences.start() <= sequences.end();
            (*first_key <= self.key && overlaps).then_some(place)
        })
    }

    fn put(&self, bytes: &mut Vec<u8>) {
        put_key(&self.key, bytes);
        let numbers =
            [*self.sequences.start(), *self.sequences.end(), self.dead.all_bytes, self.dead.unmatched_bytes];
        bytes.extend(numbers.into_iter().flat_map(u64::to_be_bytes));
    }

    fn take(bytes: &mut &[u8]) -> Option<Estimate> {
        let key = take_key(bytes)?.to_vec();
        let mut number = || Some(u64::from_be_bytes(bytes.split_off(..8)?.try_into().ok()?));
        let sequences = number()?..=number()?;
        Some(Estimate { key, sequences, dead: Dead { all_bytes: number()?, unmatched_bytes: number()? } })
    }
}

/// Keeps one of each two neighbours, drawn by their bytes, and gives it the bytes of both.
fn halve(estimates: &mut Vec<Estimate>, random: &mut Random) {
    estimates.sort_by(|left, right| left.key.cmp(&right.key));
    let join = |two: &[Estimate]| {
        let mut dead = Dead::default();
        two.iter().for_each(|estimate| dead += estimate.dead);
        let is_first = random.below(dead.all_bytes.max(1)) < two[0].dead.all_bytes;
        Estimate { dead, ..two[if is_first { 0 } else { two.len() - 1 }].clone() }
    };
    *estimates = estimates.chunks(2).map(join).collect();
}

fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let new = path.with_extension("new");
    fs::write(&new, bytes).and_then(|()| fs::rename(&new, path))
}

fn put_key(key: &[u8], bytes: &mut Vec<u8>) {
    bytes.extend(u32::try_from(key.len()).expect("a key is shorter than its batch").to_be_bytes());
    bytes.extend(key);
}

fn take_key<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = u32::from_be_bytes(bytes.split_off(..4)?.try_into().ok()?);
    bytes.split_off(..usize::try_from(len).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn halving_keeps_the_sum_and_the_place_of_the_bytes() {
        let estimate = |key: u8| {
            let all_bytes = if key == 7 { 1 << 40 } else { 1 };
            Estimate { key: vec![key], sequences: 1..=1, dead: Dead { all_bytes, unmatched_bytes: 1 } }
        };
        let mut estimates: Vec<_> = (0..11).map(estimate).collect();
        (0..4).for_each(|seed| halve(&mut estimates, &mut Random::new(seed)));
        let [Estimate { key, dead, .. }] = &estimates[..] else { panic!("one is left") };
        assert_eq!((key[0], dead.all_bytes, dead.unmatched_bytes), (7, (1 << 40) + 10, 11));
    }
}
