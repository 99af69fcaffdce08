//! The view of a region: a small record that its raft worker and its apply worker write, and that read workers,
//! services and placement read. It carries the lease (decision 0023).

mod time;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use dashmap::DashMap;
use foldhash::fast::FixedState;
use parking_lot::Mutex;
use types::{Index, Instant, LogPosition, PeerIdentity, Region, RegionId, RegionSize, StoreId, Term};

use self::time::TimeView;
use crate::{
    admission::policy::Overload,
    journal::JournalState,
    lease::view::{LeaseView, ReceivedSupport, Supporters},
    merge_part::MergePart,
};

/// Every region's view, by id.
#[derive(Default)]
pub(crate) struct Views {
    regions: DashMap<RegionId, Arc<RegionView>, FixedState>,
}

/// One region's view.
pub(crate) struct RegionView {
    state: Mutex<ViewState>,
    /// The index from which on no restore has closed keys of the region. The highest number until the applier knows one.
    open_since: AtomicU64,
}

/// The content of a view.
#[derive(Clone, Debug)]
pub(crate) struct ViewState {
    pub(crate) region_id: RegionId,
    /// This store's peer.
    pub(crate) peer: PeerIdentity,
    /// The applied descriptor; `None` before the first snapshot.
    pub(crate) region: Option<Arc<Region>>,
    /// The part of the region in a merge. It changes only together with `region`.
    pub(crate) merge_part: Option<Arc<MergePart>>,
    /// It changes before the engine does, so a reader looks at it after taking its snapshot.
    pub(crate) journal: Option<Arc<JournalState>>,
    /// The leader, if this peer knows it.
    pub(crate) leader: Option<PeerIdentity>,
    pub(crate) term: Term,
    /// The lease that recent answers give this leader.
    pub(crate) lease: Option<LeaseView>,
    /// The stores whose support gives it a lease without answers.
    pub(crate) supporters: Option<Arc<Supporters>>,
    /// The highest index that this peer knows to be committed. It is written before any message that carries it leaves
    /// the store.
    pub(crate) commit_index: Index,
    /// The end of the peer's log in memory, not all of which may be durable.
    pub(crate) last: LogPosition,
    /// The last applied position.
    pub(crate) applied: LogPosition,
    pub(crate) time: TimeView,
    /// An estimate.
    pub(crate) size: RegionSize,
    /// No read is served under the lease until this index is applied: an entry up to it changes range, epoch or peers.
    pub(crate) lease_blocked_to: Index,
    /// The data is between two states until this index is applied: a snapshot, a split or a load is being put in place.
    pub(crate) installing_to: Index,
    /// A copy of the peer's: the number of the tenure in which it may choose commit timestamps.
    pub(crate) max_ts_raised_in: u64,
    /// True if the region was read without a read index since its peer looked last. Such reads do not reach the raft worker,
    /// and have to keep the region awake.
    pub(crate) was_read: bool,
    /// True if a client that also reads from followers has come since the region last fell asleep.
    pub(crate) has_replica_readers: bool,
    pub(crate) is_asleep: bool,
    pub(crate) is_quarantined: bool,
    pub(crate) overload: Overload,
}

/// An index that includes every write that was acknowledged before some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConfirmedIndex {
    /// The time at which this store asked for it. No clock of another store is involved.
    pub(crate) asked_at: Instant,
    pub(crate) index: Index,
}

/// A copy of a region's view, for services and operators.
#[derive(Clone, Debug)]
pub struct RegionStatus {
    pub id: RegionId,
    /// This store's peer.
    pub peer: PeerIdentity,
    /// The applied descriptor; `None` before the first snapshot.
    pub region: Option<Arc<Region>>,
    /// The leader, if this peer knows it.
    pub leader: Option<PeerIdentity>,
    pub term: Term,
    /// The highest index that this peer knows to be committed.
    pub commit_index: Index,
    /// The end of the peer's log in memory, not all of which may be durable.
    pub last: LogPosition,
    /// The last applied position.
    pub applied: LogPosition,
    /// This peer's estimate.
    pub size: RegionSize,
    /// The end of the lease, if this peer has one.
    pub lease_until: Option<Instant>,
    pub is_asleep: bool,
    pub is_quarantined: bool,
    /// True while the data may be ahead of `applied`.
    pub is_installing: bool,
}

impl ViewState {
    /// Returns the view of a peer that has nothing yet.
    pub(crate) fn new(region_id: RegionId, peer: PeerIdentity) -> ViewState {
        ViewState {
            region_id,
            peer,
            region: None,
            merge_part: None,
            journal: None,
            leader: None,
            term: Term::default(),
            lease: None,
            supporters: None,
            commit_index: Index::default(),
            last: LogPosition::default(),
            applied: LogPosition::default(),
            time: TimeView::default(),
            size: RegionSize::default(),
            lease_blocked_to: Index::default(),
            installing_to: Index::default(),
            max_ts_raised_in: 0,
            was_read: false,
            has_replica_readers: false,
            is_asleep: false,
            is_quarantined: false,
            overload: Overload::None,
        }
    }

    /// Returns the lease that ends last.
    pub(crate) fn last_lease(&self, support: &ReceivedSupport) -> Option<LeaseView> {
        let supported =
            self.supporters.as_deref().and_then(|supporters| support.lease_of(supporters, self.term));
        self.lease.into_iter().chain(supported).max_by_key(|lease| lease.until)
    }

    /// Returns whether the peer takes a snapshot from a store. A stranger's heartbeats come first, and make it the leader
    /// here once the peer believes them.
    pub(crate) fn believes(&self, store: StoreId) -> bool {
        self.region.as_ref().is_none_or(|region| region.find_peer_on(store).is_some())
            || self.leader.is_some_and(|leader| leader.store_id == store)
    }

    /// Returns whether a merge has frozen the region: its neighbour may have its keys by now.
    pub(crate) fn is_frozen(&self) -> bool {
        self.merge_part.as_ref().is_some_and(|part| part.is_frozen())
    }

    /// Returns whether only a read index can prove a read: a committed change is not applied, or the data is between two states.
    pub(crate) fn is_changing(&self) -> bool {
        self.applied.index < self.lease_blocked_to || self.is_installing()
    }

    /// Returns whether a snapshot is being put in place.
    pub(crate) fn is_installing(&self) -> bool {
        self.applied.index < self.installing_to
    }
}

impl Views {
    pub(crate) fn find(&self, id: RegionId) -> Option<Arc<RegionView>> {
        self.regions.get(&id).map(|view| Arc::clone(&view))
    }

    pub(crate) fn remove(&self, id: RegionId) {
        self.regions.remove(&id);
    }

    pub(crate) fn len(&self) -> usize {
        self.regions.len()
    }

    pub(crate) fn insert(&self, id: RegionId, view: Arc<RegionView>) {
        self.regions.insert(id, view);
    }

    /// Returns every view, in order of id.
    #[allow(clippy::disallowed_methods, reason = "sorted before anyone sees the order")]
    pub(crate) fn all(&self) -> Vec<Arc<RegionView>> {
        let mut views: Vec<_> =
            self.regions.iter().map(|entry| (*entry.key(), Arc::clone(entry.value()))).collect();
        views.sort_unstable_by_key(|(id, _)| *id);
        views.into_iter().map(|(_, view)| view).collect()
    }
}

impl RegionView {
    pub(crate) fn new(state: ViewState) -> Arc<RegionView> {
        Arc::new(RegionView { state: Mutex::new(state), open_since: AtomicU64::new(u64::MAX) })
    }

    pub(crate) fn set_open_since(&self, index: Option<Index>) {
        self.open_since.store(index.map_or(u64::MAX, |index| index.0), Ordering::Release);
    }

    /// Returns whether an engine snapshot may have closed keys of the region. The caller has seen `applied` before it took the
    /// snapshot, and asks afterwards. So it also notices a restore that has begun or ended in between.
    pub(crate) fn may_be_closed(&self, applied: Index) -> bool {
        applied.0 < self.open_since.load(Ordering::Acquire)
    }

    /// Reads the state. The closure runs under the lock, so it must be short, and must not call other actors or take
    /// any lock but that of [`ReceivedSupport`].
    pub(crate) fn read<T>(&self, read: impl FnOnce(&ViewState) -> T) -> T {
        read(&self.state.lock())
    }

    /// Changes the state, likewise.
    pub(crate) fn update<T>(&self, update: impl FnOnce(&mut ViewState) -> T) -> T {
        update(&mut self.state.lock())
    }

    pub(crate) fn region(&self) -> Option<Arc<Region>> {
        self.read(|state| state.region.clone())
    }

    pub(crate) fn led_term(&self) -> Option<Term> {
        self.read(|state| state.leader.is_some_and(|leader| leader.id == state.peer.id).then_some(state.term))
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.led_term().is_some()
    }

    pub(crate) fn status(&self, support: &ReceivedSupport) -> RegionStatus {
        self.read(|state| RegionStatus {
            id: state.region_id,
            peer: state.peer,
            region: state.region.clone(),
            leader: state.leader,
            term: state.term,
            commit_index: state.commit_index,
            last: state.last,
            applied: state.applied,
            size: state.size,
            lease_until: state.last_lease(support).map(|lease| lease.until),
            is_asleep: state.is_asleep,
            is_quarantined: state.is_quarantined,
            is_installing: state.is_installing(),
        })
    }
}

types::prefetch! { RegionView {} }
