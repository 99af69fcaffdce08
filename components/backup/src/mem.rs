//! The ports in memory, for tests and for the simulator.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::{poll_fn, ready},
    rc::Rc,
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use types::{
    CutReport, CutStep, Epoch, Index, Instant, KeyRange, LogEnd, LogPosition, Page, Pair, PeerId,
    PeerIdentity, PeerRole, PinRead, PinnedPeer, Region, RegionId, StoreId, StoredPair, WallTime,
    txn::Timestamp,
};

use crate::{Error, Objects, Result, Stores, Target};

const ONLY_PEER: PeerIdentity = PeerIdentity { id: PeerId(1), store_id: StoreId(1), role: PeerRole::Voter };
const PAGE_PAIRS: usize = 64;

/// Pairs by their keys.
pub type Pairs = BTreeMap<Bytes, StoredPair>;

/// Objects in a map. Clones share it. Each call yields once, so that its caller can be overtaken or dropped there.
#[derive(Clone, Default)]
pub struct MemObjects(pub Rc<RefCell<BTreeMap<String, Bytes>>>);

/// A cluster of one store with one region.
#[derive(Default)]
pub struct MemCluster {
    pub pairs: RefCell<Pairs>,
    pub pins: RefCell<BTreeMap<u64, (Index, Pairs)>>,
    /// The time of both clocks. Only a sleep that ends moves it.
    pub now: Cell<Instant>,
    applied: Cell<Index>,
    last_pin_id: Cell<u64>,
}

/// Lets the caller poll other futures first.
pub async fn yield_once() {
    let mut has_yielded = false;
    poll_fn(|context| {
        context.waker().wake_by_ref();
        if std::mem::replace(&mut has_yielded, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

impl Objects for MemObjects {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        yield_once().await;
        self.0.borrow_mut().insert(name.to_owned(), bytes);
        Ok(())
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        yield_once().await;
        Ok(self.0.borrow().get(name).cloned())
    }

    async fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>> {
        yield_once().await;
        let objects = self.0.borrow();
        let below = objects.iter().filter(|(name, _)| name.starts_with(folder));
        Ok(below.map(|(name, bytes)| (name.clone(), bytes.len() as u64)).collect())
    }

    async fn delete(&self, name: &str) -> Result<()> {
        yield_once().await;
        self.0.borrow_mut().remove(name);
        Ok(())
    }
}

impl MemCluster {
    #[must_use]
    pub fn wall(&self) -> WallTime {
        WallTime(self.now.get().0 / 1_000_000)
    }

    fn change(&self, change: impl FnOnce(&mut Pairs)) -> Result<()> {
        self.applied.update(Index::next);
        change(&mut self.pairs.borrow_mut());
        Ok(())
    }
}

impl Stores for MemCluster {
    fn find(&self) -> impl Future<Output = Result<Vec<StoreId>>> {
        ready(Ok(vec![ONLY_PEER.store_id]))
    }

    fn settle(&self, _: &KeyRange) -> impl Future<Output = Result<Option<(KeyRange, Timestamp)>>> {
        ready(Ok(None))
    }

    fn step(&self, _: StoreId, step: CutStep, pin_id: u64) -> impl Future<Output = Result<CutReport>> {
        let (mut pins, last_index) = (self.pins.borrow_mut(), self.applied.get());
        match step {
            CutStep::Pin => drop(pins.insert(pin_id, (last_index, self.pairs.borrow().clone()))),
            CutStep::Unpin => drop(pins.remove(&pin_id)),
            CutStep::Look | CutStep::Hold | CutStep::Confirm | CutStep::Release => {}
        }
        let peer = pins.get(&pin_id).map(|(index, _)| PinnedPeer {
            region: Region {
                id: RegionId::FIRST,
                range: KeyRange::ALL,
                epoch: Epoch::FIRST,
                peers: vec![ONLY_PEER],
            },
            applied: LogPosition { index: *index, ..LogPosition::default() },
            is_frozen: false,
            size_bytes: 0,
        });
        ready(Ok(CutReport {
            wall: self.wall(),
            lagging_count: 0,
            has_pin: peer.is_some(),
            log_ends: vec![LogEnd { region_id: RegionId::FIRST, peer_id: ONLY_PEER.id, last_index }],
            peers: peer.into_iter().collect(),
        }))
    }

    fn read(&self, _: StoreId, read: PinRead) -> impl Future<Output = Result<Page>> {
        let page = self.pins.borrow().get(&read.pin_id).map(|(_, pairs)| {
            let from = pairs.range(read.range.start_key.clone()..).map(|(_, pair)| pair.clone());
            let mut rest = from.take_while(|pair| read.range.contains_key(&pair.key));
            Page {
                pairs: rest.by_ref().take(PAGE_PAIRS).collect(),
                next_key: rest.next().map(|pair| pair.key),
            }
        });
        ready(page.ok_or_else(|| Error::port("there is no such pin")))
    }

    fn now(&self) -> Instant {
        self.now.get()
    }

    async fn sleep(&self, time: Duration) {
        let end = self.now.get() + time;
        yield_once().await;
        self.now.update(|now| now.max(end));
    }

    fn draw_pin_id(&self) -> u64 {
        self.last_pin_id.update(|id| id + 1);
        self.last_pin_id.get()
    }
}

impl Target for MemCluster {
    /// The only region stays whole.
    fn split(&self, _: Vec<Bytes>) -> impl Future<Output = Result<()>> {
        ready(Ok(()))
    }

    async fn put(&self, pairs: Vec<Pair>) -> Result<()> {
        yield_once().await;
        let stored = pairs.into_iter().map(|Pair { key, value, ttl_seconds }| {
            let expires = (ttl_seconds > 0).then(|| WallTime(self.wall().0 + 1_000 * ttl_seconds));
            (key.clone(), StoredPair { key, value, expires })
        });
        self.change(|pairs| pairs.extend(stored))
    }

    async fn delete(&self, range: KeyRange) -> Result<()> {
        yield_once().await;
        self.change(|pairs| pairs.retain(|key, _| !range.contains_key(key)))
    }
}
