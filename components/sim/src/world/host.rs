//! One machine: its disk, its clocks, and its present process.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::mem::{MemCounters, MemDisk};
use types::{ClusterVersion, KeyRange, StoreId, StoreRecord};

use super::{
    CallId, HostId, Moment, Rng,
    agenda::HostEvent,
    clock::MachineClock,
    images::Image,
    network::Site,
    pool::{Work, draw_service_time},
    process::{Origin, Process},
    versions::Marker,
};

/// The length of a hanging sync.
const HANG: Duration = Duration::from_secs(1);

/// The factor by which writes of data take longer than syncs, if the engine's compactions cannot keep up and it stalls
/// its writers.
const STALL_FACTOR: u32 = 10;

pub(crate) struct Host {
    pub(crate) disk: MemDisk,
    pub(crate) marker: Arc<Marker>,
    /// The highest version that the installed binary knows.
    pub(crate) binary: ClusterVersion,
    pub(crate) clock: Arc<MachineClock>,
    /// The way in which the machine gets a store, once that is known.
    pub(crate) origin: Option<Origin>,
    /// The store, once it has started.
    pub(crate) store_id: Option<StoreId>,
    pub(crate) process: Option<Process>,
    /// True if the machine itself runs. A machine without power does not even refuse a connection.
    pub(crate) is_powered: bool,
    /// The number of processes so far.
    pub(crate) generation: u64,
    /// The last generation that used an earlier disk, which is lost.
    pub(crate) lost_generation: u64,
    pub(crate) pause: Option<Pause>,
    pub(crate) pause_count: u64,
    /// Calls of clients that the process has not answered.
    pub(crate) open_calls: BTreeMap<CallId, Site>,
    /// The address book, which survives restarts.
    pub(crate) known_stores: Vec<StoreRecord>,
    pub(crate) started_at: Moment,
    pub(crate) disk_health: DiskHealth,
    pub(crate) reads_hang_until: Moment,
    /// The machine whose address it has taken.
    pub(crate) address_of: Option<HostId>,
    /// True if the disk was told to fail, so that a store may stop by itself.
    pub(crate) is_disk_failing: bool,
    /// True if the disk has no space at all. Then a store does not start, and one that writes stops.
    pub(crate) is_disk_full: bool,
    /// True if a value on the disk was ever corrupt.
    pub(crate) has_had_corruption: bool,
    /// The ranges of the replicas that were ever corrupt here.
    pub(crate) corrupt_ranges: Vec<KeyRange>,
    /// The size of a disk that the data can fill.
    pub(crate) capacity_bytes: Option<u64>,
    pub(crate) image: Image,
    pub(crate) image_count: u64,
    /// The time of its last message, and the end of its last pause.
    pub(crate) sent_at: Moment,
    pub(crate) resumed_at: Moment,
}

/// A pause of a process (SIGSTOP), or the suspension of a machine.
pub(crate) struct Pause {
    pub(crate) number: u64,
    /// The events that wait for the end of the pause.
    pub(crate) held: Vec<HostEvent>,
    /// The clocks that do not count the pause, and its length.
    pub(crate) missed: Option<(Clocks, Duration)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clocks {
    /// The monotonic clock alone, so that the wall clock shows the missed time.
    Monotonic,
    /// Both clocks, so that the machine cannot notice it.
    Both,
}

/// The present speed of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskHealth {
    /// A sync takes up to a few milliseconds.
    Good,
    /// A sync takes up to this long, and a write of data up to [`STALL_FACTOR`] times as long.
    Slow(Duration),
    /// The next sync hangs.
    Hangs,
    /// The next write of data takes this long.
    StallsApplier(Duration),
}

impl Host {
    pub(crate) fn new(clock: Arc<MachineClock>) -> Host {
        Host {
            disk: MemDisk::new(),
            marker: Arc::default(),
            binary: ClusterVersion::LATEST,
            clock,
            origin: None,
            store_id: None,
            process: None,
            is_powered: true,
            generation: 0,
            lost_generation: 0,
            pause: None,
            pause_count: 0,
            open_calls: BTreeMap::new(),
            known_stores: Vec::new(),
            started_at: Moment::default(),
            disk_health: DiskHealth::Good,
            reads_hang_until: Moment::ZERO,
            address_of: None,
            is_disk_failing: false,
            is_disk_full: false,
            has_had_corruption: false,
            corrupt_ranges: Vec::new(),
            capacity_bytes: None,
            image: Image::None,
            image_count: 0,
            sent_at: Moment::ZERO,
            resumed_at: Moment::ZERO,
        }
    }

    /// Returns the process, if it has this generation.
    pub(crate) fn process_of(&mut self, generation: u64) -> Option<&mut Process> {
        self.process.as_mut().filter(|_| self.generation == generation)
    }

    /// Returns a random duration for the next round of an actor.
    pub(crate) fn draw_service_time(&mut self, rng: &mut Rng, work: Work) -> Duration {
        let healthy = draw_service_time(rng, work);
        match (work, self.disk_health) {
            (Work::Compute, _)
            | (Work::Sync | Work::Apply, DiskHealth::Good)
            | (Work::Sync, DiskHealth::StallsApplier(_))
            | (Work::Apply, DiskHealth::Hangs) => healthy,
            (Work::Apply, DiskHealth::StallsApplier(length)) => {
                self.disk_health = DiskHealth::Good;
                length
            }
            (Work::Apply, DiskHealth::Slow(longest)) => {
                rng.skewed(healthy, STALL_FACTOR * longest.max(healthy))
            }
            (Work::Sync, DiskHealth::Slow(longest)) => rng.skewed(healthy, longest.max(healthy)),
            (Work::Sync, DiskHealth::Hangs) => {
                self.disk_health = DiskHealth::Good;
                HANG
            }
        }
    }

    /// Returns the extra time for a round that has flushed or ingested data since the disk had the counters `before`.
    pub(crate) fn draw_flush_time(&self, rng: &mut Rng, before: MemCounters) -> Duration {
        let MemCounters { kv_flushes, kv_ingests, .. } = self.disk.counters();
        match self.disk_health {
            DiskHealth::Slow(longest)
                if (kv_flushes, kv_ingests) != (before.kv_flushes, before.kv_ingests) =>
            {
                rng.skewed(Duration::from_millis(1), STALL_FACTOR * longest)
            }
            DiskHealth::Good | DiskHealth::Slow(_) | DiskHealth::Hangs | DiskHealth::StallsApplier(_) => {
                Duration::ZERO
            }
        }
    }
}
