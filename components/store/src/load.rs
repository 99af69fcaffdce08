//! The load of each region: the clients' requests that this store has answered with success.
//!
//! A worker counts in a [`Tally`] of its own, and hands it in once a round. Each consumer has a [`LoadMeter`]. No peer keeps
//! a count, so a region without requests costs nothing.

use std::{collections::BTreeMap, sync::Arc};

use actor::give_back;
use parking_lot::Mutex;
use types::{Answer, RegionId};

/// The requests to one region on one store. A write counts on its leader, and a read where it is answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegionLoad {
    pub write_count: u64,
    pub read_count: u64,
    /// The sizes of the commands, as [`kv::command::size_bytes`] counts them.
    pub written_bytes: u64,
    /// Bytes of the keys and values in the answers.
    pub read_bytes: u64,
}

/// One consumer's counts. They grow with the regions that have had requests, until the consumer takes them.
pub struct LoadMeter {
    loads: Arc<Loads>,
    at: usize,
}

/// The counts of every meter of a store.
#[derive(Default)]
pub(crate) struct Loads(Mutex<Vec<BTreeMap<RegionId, RegionLoad>>>);

/// The counts of one worker's round.
#[derive(Default)]
pub(crate) struct Tally(Vec<(RegionId, RegionLoad)>);

impl LoadMeter {
    /// Returns a meter that counts from now on, for as long as the store runs.
    pub(crate) fn new(loads: &Arc<Loads>) -> LoadMeter {
        let mut meters = loads.0.lock();
        meters.push(BTreeMap::new());
        LoadMeter { loads: Arc::clone(loads), at: meters.len() - 1 }
    }

    /// Returns the load since the last call, of the regions that had any.
    #[must_use]
    pub fn take(&self) -> BTreeMap<RegionId, RegionLoad> {
        std::mem::take(&mut self.loads.0.lock()[self.at])
    }
}

impl Tally {
    pub(crate) fn count_write(&mut self, region_id: RegionId, bytes: usize) {
        self.add(
            region_id,
            RegionLoad { write_count: 1, written_bytes: bytes as u64, ..RegionLoad::default() },
        );
    }

    pub(crate) fn count_read(&mut self, region_id: RegionId, answer: &Answer) {
        let bytes = match answer {
            Answer::Value(value) => value.as_ref().map_or(0, |value| value.len()),
            Answer::Pairs(pairs) => pairs.iter().map(|(key, value)| key.len() + value.len()).sum(),
            Answer::Txn(answer) => answer.size_bytes(),
            Answer::Ttl(_) | Answer::Checksum { .. } => 0,
        };
        self.add(region_id, RegionLoad { read_count: 1, read_bytes: bytes as u64, ..RegionLoad::default() });
    }

    /// Moves the counts to every meter.
    pub(crate) fn hand_in(&mut self, loads: &Loads) {
        let count = self.0.len();
        if count == 0 {
            return;
        }
        for meter in loads.0.lock().iter_mut() {
            self.0.iter().for_each(|(region_id, load)| meter.entry(*region_id).or_default().add(*load));
        }
        self.0.clear();
        give_back(&mut self.0, count);
    }

    fn add(&mut self, region_id: RegionId, load: RegionLoad) {
        match self.0.last_mut() {
            Some((last_id, sum)) if *last_id == region_id => sum.add(load),
            // No client reaches placement's rows.
            _ if region_id == RegionId::PLACEMENT => {}
            _ => self.0.push((region_id, load)),
        }
    }
}

impl RegionLoad {
    fn add(&mut self, other: RegionLoad) {
        self.write_count += other.write_count;
        self.read_count += other.read_count;
        self.written_bytes += other.written_bytes;
        self.read_bytes += other.read_bytes;
    }
}
