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
use futures::FutureExt;
use types::{
    BackupPeer, BackupRead, CutReport, CutStep, Epoch, Index, Instant, KeyRange, LogEnd, LogPosition,
    OpenRestore, Page, Pair, PeerId, PeerIdentity, PeerRole, Random, Region, RegionId, RegionRoute, Restores,
    StoreId, StoredPair, WallTime, txn::Timestamp,
};

use crate::{Error, Objects, Repository, Result, Stores, Target, finish_promotion};

const ONLY_PEER: PeerIdentity = PeerIdentity { id: PeerId(1), store_id: StoreId(1), role: PeerRole::Voter };
const PAGE_PAIRS: usize = 64;

/// Pairs by their keys.
pub type Pairs = BTreeMap<Bytes, StoredPair>;

/// The mean number of chances from one fault to the next.
const FAULT_PERIOD: u64 = 12;

/// Objects in a map. Clones share it. Each call yields once, so that its caller can be overtaken or dropped there.
#[derive(Clone, Default)]
pub struct MemObjects(pub Rc<RefCell<BTreeMap<String, Bytes>>>);

/// A cluster of one store with one region. Each request yields once, likewise.
#[derive(Clone, Default)]
pub struct MemCluster {
    pub pairs: RefCell<Pairs>,
    pub snapshots: RefCell<BTreeMap<u64, (Index, Pairs)>>,
    /// The time of both clocks. Only a sleep that ends moves it.
    pub now: Cell<Instant>,
    pub restores: RefCell<Restores>,
    pub flawed_regions: RefCell<Vec<RegionRoute>>,
    pub lacks_placement: Cell<bool>,
    /// The least owner that may write.
    pub fence: Cell<u64>,
    /// True while the fence keeps clients out.
    pub is_closed: Cell<bool>,
    /// With this, some writes of keys and of the record fail: before their effect, after it, or with an effect that comes later.
    pub faults: RefCell<Option<Random>>,
    /// The writes that are still under way, with their owners.
    late: RefCell<Vec<(u64, Write)>>,
    applied: Cell<Index>,
    last_id: Cell<u64>,
}

type Write = Rc<dyn Fn(&mut Pairs)>;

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

    /// Lets the writes arrive whose callers have had an error.
    pub fn deliver_late(&self) {
        self.late.take().iter().for_each(|(owner, write)| drop(self.apply(*owner, write)));
    }

    fn has_fault(&self) -> bool {
        self.faults.borrow_mut().as_mut().is_some_and(|random| random.below(FAULT_PERIOD) == 0)
    }

    async fn change(&self, owner: u64, write: impl Fn(&mut Pairs) + 'static) -> Result<()> {
        yield_once().await;
        let write: Write = Rc::new(write);
        if self.has_fault() {
            self.late.borrow_mut().push((owner, write));
            return Err(Error::port("the write has no answer"));
        }
        let applied = self.apply(owner, &write);
        if self.has_fault() {
            self.deliver_late();
            return Err(Error::port("the answer is lost"));
        }
        applied
    }

    fn apply(&self, owner: u64, write: &Write) -> Result<()> {
        if (1..self.fence.get()).contains(&owner) {
            return Err(Error::port("the write is fenced"));
        }
        self.applied.update(Index::next);
        write(&mut self.pairs.borrow_mut());
        Ok(())
    }
}

impl Stores for MemCluster {
    fn find(&self) -> impl Future<Output = Result<Vec<StoreId>>> {
        ready(Ok(vec![ONLY_PEER.store_id]))
    }

    async fn restores(&self) -> Result<Restores> {
        yield_once().await;
        Ok(self.restores.borrow().clone())
    }

    fn flawed_regions(&self, range: &KeyRange) -> impl Future<Output = Result<Vec<RegionRoute>>> {
        let routes = self.flawed_regions.borrow();
        ready(Ok(routes.iter().filter(|route| route.region.range.overlaps(range)).cloned().collect()))
    }

    fn lacks_placement(&self) -> bool {
        self.lacks_placement.get()
    }

    fn settle(&self, _: &KeyRange) -> impl Future<Output = Result<Option<(KeyRange, Timestamp)>>> {
        ready(Ok(None))
    }

    fn timestamp(&self) -> impl Future<Output = Result<Timestamp>> {
        ready(Ok(Timestamp::at(self.wall())))
    }

    async fn step(&self, _: StoreId, step: CutStep, cut_id: u64) -> Result<CutReport> {
        yield_once().await;
        let (mut snapshots, last_index) = (self.snapshots.borrow_mut(), self.applied.get());
        match step {
            CutStep::Snapshot => drop(snapshots.insert(cut_id, (last_index, self.pairs.borrow().clone()))),
            CutStep::Discard => drop(snapshots.remove(&cut_id)),
            CutStep::Look | CutStep::Hold(_) | CutStep::Confirm | CutStep::Release => {}
        }
        let peer = snapshots.get(&cut_id).map(|(index, _)| BackupPeer {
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
        Ok(CutReport {
            wall: self.wall(),
            lagging_count: 0,
            has_snapshot: peer.is_some(),
            log_ends: vec![LogEnd { region_id: RegionId::FIRST, peer_id: ONLY_PEER.id, last_index }],
            peers: peer.into_iter().collect(),
        })
    }

    async fn read(&self, _: StoreId, read: BackupRead) -> Result<Page> {
        yield_once().await;
        let page = self.snapshots.borrow().get(&read.cut_id).map(|(_, pairs)| {
            let from = pairs.range(read.range.start_key.clone()..).map(|(_, pair)| pair.clone());
            let mut rest = from.take_while(|pair| read.range.contains_key(&pair.key));
            Page {
                pairs: rest.by_ref().take(PAGE_PAIRS).collect(),
                next_key: rest.next().map(|pair| pair.key),
            }
        });
        page.ok_or_else(|| Error::port("there is no such snapshot"))
    }

    fn now(&self) -> Instant {
        self.now.get()
    }

    async fn sleep(&self, time: Duration) {
        let end = self.now.get() + time;
        yield_once().await;
        self.now.update(|now| now.max(end));
    }

    fn draw_id(&self) -> u64 {
        self.last_id.update(|id| id + 1);
        self.last_id.get()
    }
}

impl Target for MemCluster {
    async fn draw_owner(&self) -> Result<u64> {
        yield_once().await;
        Ok(self.draw_id())
    }

    async fn record(&self, seen: &Restores, open: Option<OpenRestore>) -> Result<Restores> {
        yield_once().await;
        let mut restores = self.restores.borrow_mut();
        let is_recorded = !self.has_fault() && restores.compare_and_set(seen.revision, open);
        let is_answered = is_recorded && !self.has_fault();
        is_answered
            .then(|| restores.clone())
            .ok_or_else(|| Error::port("the record has changed, or has no answer"))
    }

    fn closes_ranges(&self) -> bool {
        true
    }

    async fn fence(
        &self,
        _: StoreId,
        range: &KeyRange,
        least_owner: u64,
        closed: Option<&KeyRange>,
    ) -> Result<Vec<KeyRange>> {
        yield_once().await;
        let (least_owner, is_closed) =
            (self.fence.get(), self.is_closed.get()).max((least_owner, closed.is_some()));
        self.fence.set(least_owner);
        self.is_closed.set(is_closed);
        Ok(vec![range.clone()])
    }

    /// The only region stays whole.
    fn split(&self, _: Vec<Bytes>) -> impl Future<Output = Result<()>> {
        ready(Ok(()))
    }

    async fn put(&self, restore: &OpenRestore, pairs: Vec<Pair>) -> Result<()> {
        let stored = pairs.into_iter().map(|Pair { key, value, ttl_seconds }| {
            let expires = (ttl_seconds > 0).then(|| WallTime(self.wall().0 + 1_000 * ttl_seconds));
            (key.clone(), StoredPair { key, value, expires })
        });
        let stored = Vec::from_iter(stored);
        self.change(restore.owner, move |pairs| pairs.extend(stored.iter().cloned())).await
    }

    async fn remove(&self, restore: &OpenRestore, keys: Vec<Bytes>) -> Result<()> {
        self.change(restore.owner, move |pairs| keys.iter().for_each(|key| drop(pairs.remove(key)))).await
    }

    async fn delete(&self, restore: &OpenRestore, range: KeyRange) -> Result<()> {
        self.change(restore.owner, move |pairs| pairs.retain(|key, _| !range.contains_key(key))).await
    }
}

/// Promotes a standby as an operator would, who repeats the command after a fault. Returns its time.
pub async fn promote(repository: &Repository<MemObjects>, standby: &MemCluster) -> Result<Timestamp> {
    let mut at = None;
    loop {
        let seen = standby.restores().await?;
        if let Some(at) = at.filter(|_| seen.open.is_none()) {
            standby.deliver_late();
            return Ok(at);
        }
        let attempt = async {
            if finish_promotion(standby, &seen).await? {
                return Ok(());
            }
            let mut follower = repository.follower(standby, seen).await?;
            at = Some(follower.catch_up().await?);
            follower.promote().await
        };
        match Box::pin(attempt).await {
            Ok(()) => {}
            Err(Error::Port(_) | Error::RestoreChanged) if standby.faults.borrow().is_some() => {}
            Err(error) => return Err(error),
        }
    }
}

/// Polls a future at most this often, and then drops it, as a kill would.
pub fn run_for<T>(poll_count: u64, future: impl Future<Output = T>) -> Option<T> {
    let mut future = Box::pin(future);
    (0..poll_count).find_map(|_| future.as_mut().now_or_never())
}
