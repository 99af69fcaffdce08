//! The surroundings of the stores: a virtual clock, timestamps, and lanes without sockets.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use actor::{ActorId, Clock, Scheduler};
use anyhow::{Result, ensure};
use bytes::Bytes;
use parking_lot::Mutex;
use proto::{Message, checksum, raft::Frame};
use store::{
    Lane, LeadChanges, Ledger, OversizedRegion, PlacementClient, PlacementMessage, Responder, Store,
    StoreMessage, Transport,
};
use transport::MemoryLane;
use types::{
    Digest, Instant, StoreId, Term, WallTime,
    txn::{KeyWait, Timestamp, WaitVerdict},
};

const WALL_START_MS: u64 = 1_800_000_000_000;

/// The clock of all stores, and a placement that only gives out timestamps.
#[derive(Default)]
pub(crate) struct World {
    pub(crate) millis: AtomicU64,
    timestamp: AtomicU64,
}

/// The lanes from one store to the others.
#[derive(Default)]
pub(crate) struct Lanes {
    pub(crate) ledger: OnceLock<Arc<Ledger>>,
    lanes: Mutex<BTreeMap<(StoreId, Lane), MemoryLane>>,
    filled: Mutex<Vec<(StoreId, Lane)>>,
}

impl World {
    pub(crate) fn timestamp(&self) -> u64 {
        self.timestamp.fetch_max(Timestamp::at(self.wall()).0, Ordering::Relaxed);
        self.timestamp.fetch_add(1, Ordering::Relaxed)
    }
}

impl Clock for World {
    fn monotonic(&self) -> Instant {
        Instant::from_millis(self.millis.load(Ordering::Relaxed))
    }

    fn wall(&self) -> WallTime {
        WallTime(WALL_START_MS + self.millis.load(Ordering::Relaxed))
    }
}

/// The cluster looks at every mailbox.
impl Scheduler for World {
    fn wake(&self, _: ActorId) {}
}

impl PlacementClient for World {
    fn ask_timestamp(&self, responder: Responder<u64>) {
        responder.reply(Ok(self.timestamp()));
    }

    fn report(&self, _: LeadChanges) {}
    fn on_placement_leader(&self, _: Option<StoreId>, _: Option<Term>) {}
    fn split_wanted(&self, _: OversizedRegion) {}
    fn report_digest(&self, _: Digest) {}
    fn report_wait(&self, _: KeyWait, _: Option<Responder<WaitVerdict>>) {}
    fn receive(&self, _: StoreId, _: PlacementMessage) {}
}

impl Transport for Lanes {
    fn send(&self, to: StoreId, lane: Lane, messages: Vec<StoreMessage>) {
        self.filled.lock().push((to, lane));
        self.lanes
            .lock()
            .entry((to, lane))
            .or_insert_with(|| MemoryLane::new(lane))
            .push(messages, self.ledger.get());
    }
}

impl Lanes {
    pub(crate) fn is_empty(&self) -> bool {
        self.filled.lock().is_empty()
    }

    /// Encodes, checks and decodes the waiting frames, and hands their messages to the stores.
    pub(crate) fn deliver(&self, from: StoreId, stores: &BTreeMap<StoreId, Store>) -> Result<()> {
        let filled = std::mem::take(&mut *self.filled.lock());
        for (to, lane) in filled {
            for frame in std::iter::from_fn(|| self.lanes.lock().get_mut(&(to, lane))?.take_frame()) {
                let sent = frame.encode_to_vec();
                let received = Bytes::copy_from_slice(&sent);
                ensure!(checksum::field_for(&sent) == checksum::field_for(&received), "a frame is corrupt");
                stores[&to].receive(from, MemoryLane::messages_of(Frame::decode(received)?)?);
            }
        }
        Ok(())
    }
}
