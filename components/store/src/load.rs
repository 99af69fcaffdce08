//! The load of each region: the clients' requests that this store has answered with success.
//!
//! A worker counts in a [`Tally`] of its own, and hands it in once a round. Each consumer has a [`LoadMeter`]. No peer keeps
//! a count, so a region without requests costs nothing.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::Arc,
};

use actor::give_back;
use bytes::Bytes;
use foldhash::fast::FixedState;
use kv::read::Reading;
use parking_lot::Mutex;
use types::{Answer, Command, RegionId, SizeEffect};

use crate::limits::{SAMPLE_STRIDE, SAMPLES_MAX};

/// The requests to one region on one store. A write counts on its leader, and a read where it is answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegionLoad {
    pub write_count: u64,
    pub read_count: u64,
    /// The sizes of the commands, as [`kv::command::size_bytes`] counts them.
    pub written_bytes: u64,
    /// Bytes of the keys and values in the answers.
    pub read_bytes: u64,
    /// The requests among these that only pass through: deletions of ranges, and reads of many keys that return none. Each
    /// region in their way costs one more, so they are no reason to keep regions apart.
    pub passing_count: u64,
}

/// One consumer's counts. They grow with the regions that have had requests, until the consumer takes them.
pub struct LoadMeter {
    loads: Arc<Loads>,
    at: usize,
}

/// The counts of every meter of a store.
#[derive(Default)]
pub(crate) struct Loads {
    meters: Mutex<Vec<HashMap<RegionId, RegionLoad, FixedState>>>,
    /// The last sampled keys of each region.
    samples: Mutex<BTreeMap<RegionId, VecDeque<Bytes>>>,
}

/// The counts of one worker's round.
#[derive(Default)]
pub(crate) struct Tally {
    counts: Vec<(RegionId, RegionLoad)>,
    samples: Vec<(RegionId, Bytes)>,
    /// The requests since the last sample.
    passed_count: u32,
}

impl Loads {
    pub(crate) fn take_samples(&self) -> BTreeMap<RegionId, VecDeque<Bytes>> {
        std::mem::take(&mut self.samples.lock())
    }
}

impl LoadMeter {
    /// Returns a meter that counts from now on, for as long as the store runs.
    pub(crate) fn new(loads: &Arc<Loads>) -> LoadMeter {
        let mut meters = loads.meters.lock();
        meters.push(HashMap::default());
        LoadMeter { loads: Arc::clone(loads), at: meters.len() - 1 }
    }

    /// Returns the load since the last call, of the regions that had any.
    #[must_use]
    pub fn take(&self) -> BTreeMap<RegionId, RegionLoad> {
        let loads = std::mem::take(&mut self.loads.meters.lock()[self.at]);
        loads.into_iter().collect()
    }
}

impl Tally {
    pub(crate) fn count_write(&mut self, region_id: RegionId, command: &Command) {
        let written_bytes = kv::command::size_bytes(command) as u64;
        let passing_count = u64::from(matches!(command.size_effect(), SizeEffect::RemovesRange));
        self.add(
            region_id,
            RegionLoad { write_count: 1, written_bytes, passing_count, ..RegionLoad::default() },
        );
    }

    pub(crate) fn count_read(&mut self, region_id: RegionId, reading: &Reading, answer: &Answer) {
        let bytes = match answer {
            Answer::Value(value) => value.as_ref().map_or(0, |value| value.len()),
            Answer::Pairs(pairs) => pairs.iter().map(|(key, value)| key.len() + value.len()).sum(),
            Answer::Txn(answer) => answer.size_bytes(),
            Answer::Ttl(_) | Answer::Checksum { .. } => 0,
        };
        let (read_bytes, passing_count) = (bytes as u64, u64::from(bytes == 0 && !reading.is_short()));
        self.add(region_id, RegionLoad { read_count: 1, read_bytes, passing_count, ..RegionLoad::default() });
    }

    /// Keeps the key of some requests. It is a copy, which keeps no message or entry in memory.
    pub(crate) fn sample<'a>(&mut self, region_id: RegionId, key: impl FnOnce() -> Option<&'a Bytes>) {
        self.passed_count = (self.passed_count + 1) % SAMPLE_STRIDE;
        if self.passed_count == 0 {
            self.samples.extend(key().map(|key| (region_id, Bytes::copy_from_slice(key))));
        }
    }

    /// Moves the counts to every meter.
    pub(crate) fn hand_in(&mut self, loads: &Loads) {
        if !self.samples.is_empty() {
            let mut samples = loads.samples.lock();
            for (region_id, key) in self.samples.drain(..) {
                let keys = samples.entry(region_id).or_default();
                keys.drain(..keys.len().saturating_sub(SAMPLES_MAX - 1));
                keys.push_back(key);
            }
        }
        let count = self.counts.len();
        if count == 0 {
            return;
        }
        for meter in loads.meters.lock().iter_mut() {
            self.counts.iter().for_each(|(region_id, load)| meter.entry(*region_id).or_default().add(*load));
        }
        self.counts.clear();
        give_back(&mut self.counts, count);
    }

    fn add(&mut self, region_id: RegionId, load: RegionLoad) {
        match self.counts.last_mut() {
            Some((last_id, sum)) if *last_id == region_id => sum.add(load),
            // No client reaches placement's rows.
            _ if region_id == RegionId::PLACEMENT => {}
            _ => self.counts.push((region_id, load)),
        }
    }
}

impl RegionLoad {
    fn add(&mut self, other: RegionLoad) {
        self.write_count += other.write_count;
        self.read_count += other.read_count;
        self.written_bytes += other.written_bytes;
        self.read_bytes += other.read_bytes;
        self.passing_count += other.passing_count;
    }
}
