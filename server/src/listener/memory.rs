//! The memory of one connection's requests and answers on their way, and the number of its pending requests.
//!
//! Each connection may use a little memory without a reservation, so that small requests pass whatever others do. It reserves more in
//! the store's ledger, and only a part of that. All connections of one host have a limit too, so that a client cannot take an
//! account for itself by opening more of them. And slow connections reserve nothing for requests while others lack room.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use store::{Account, Ledger, Reservation};

use super::STREAM_WINDOW_BYTES;
use crate::connections::{LastTime, OWN_BYTES_MIN, StoreMemory, Usage};

/// Bytes that a connection may use without a reservation: a batch of small requests, and its answers.
const OWN_BYTES_MAX: usize = 256 << 10;

/// The most connections of one host that get so much. Further ones get [`OWN_BYTES_MIN`].
const LARGE_CONNECTIONS_MAX: usize = 64;

/// The part of the ledger's limit that one connection may reserve. A single request or answer may take more.
const LEDGER_PART: u64 = 8;

/// The time for which slow connections yield after another request has found no room. Clients retry within it.
const SHORTAGE_LIFE: Duration = Duration::from_secs(3);

/// The time for which a connection counts as slow after a slow upload. It doubles with each one that has to yield, so that
/// slow connections do not end each other's uploads for ever.
const SLOWNESS_LIFE: Duration = Duration::from_secs(60);

/// The memory account of one connection.
pub(crate) struct ConnectionMemory {
    store: Arc<StoreMemory>,
    slow_upload: LastTime,
    yield_count: AtomicU32,
    own_bytes: AtomicUsize,
    /// For requests, and for answers.
    reserved_bytes: Mutex<[u64; 2]>,
    pub(crate) usage: Arc<Usage>,
}

/// A stream that waits for memory. It counts for its host until this is dropped.
pub(super) struct Stall(Arc<Usage>);

/// The requests of one call or stream that have no answer yet. They count for their connection until this is dropped.
pub(crate) struct PendingRequests {
    memory: Arc<ConnectionMemory>,
    count: AtomicUsize,
}

/// The bytes that a request or an answer holds. Dropping this releases them.
pub(crate) struct HeldBytes {
    memory: Arc<ConnectionMemory>,
    account: Account,
    own_bytes: usize,
    reservation: Option<Reservation>,
}

impl ConnectionMemory {
    pub(super) fn new(store: Arc<StoreMemory>, usage: Arc<Usage>) -> Arc<ConnectionMemory> {
        let (own_bytes, reserved_bytes) = (AtomicUsize::new(0), Mutex::default());
        Arc::new(ConnectionMemory {
            store,
            slow_upload: LastTime::default(),
            yield_count: AtomicU32::new(0),
            own_bytes,
            reserved_bytes,
            usage,
        })
    }

    pub(crate) fn hold(self: &Arc<Self>, account: Account) -> HeldBytes {
        HeldBytes { memory: Arc::clone(self), account, own_bytes: 0, reservation: None }
    }

    /// Counts requests as pending.
    pub(crate) fn begin(self: &Arc<Self>, count: usize) -> PendingRequests {
        let pending = PendingRequests { memory: Arc::clone(self), count: AtomicUsize::new(0) };
        pending.add(count);
        pending
    }

    fn take_own(&self, bytes: usize) -> bool {
        let own_max =
            if self.usage.earlier_count < LARGE_CONNECTIONS_MAX { OWN_BYTES_MAX } else { OWN_BYTES_MIN };
        let add = |own: usize| own.checked_add(bytes).filter(|own| *own <= own_max);
        self.own_bytes.fetch_update(Ordering::AcqRel, Ordering::Acquire, add).is_ok()
    }

    /// Counts bytes before their reservation. Returns `false` if the connection or its host would exceed its part.
    /// `held_bytes` are those of the reservation that grows.
    fn take_parts(&self, ledger: &Ledger, account: Account, held_bytes: u64, bytes: u64) -> bool {
        let (part, mut reserved) = (ledger.single_part_bytes(account), self.reserved_bytes.lock());
        let (all, own) =
            (reserved.iter().sum::<u64>(), &mut reserved[usize::from(account == Account::Answers)]);
        // The host does not pay for the excess of a single request, or one slow upload would stop its other clients.
        let charge = (*own + bytes).min(part) - (*own).min(part);
        let fits = *own == held_bytes || *own + bytes <= part;
        if all > 0 && (all + bytes > ledger.limit_bytes() / LEDGER_PART || !fits) {
            return false;
        }
        if !add_within(self.usage.host.reserved(account), charge, ledger.client_part_bytes(account)) {
            self.note_shortage(account, &self.usage.host.shortage);
            return false;
        }
        *own += bytes;
        true
    }

    fn is_slow(&self) -> bool {
        let factor = 2_u32.saturating_pow(self.yield_count.load(Ordering::Relaxed));
        self.slow_upload.is_within(SLOWNESS_LIFE * factor)
    }

    /// A slow connection waits its turn instead.
    fn note_shortage(&self, account: Account, shortage: &LastTime) {
        if account == Account::Requests && !self.is_slow() {
            shortage.note();
        }
    }

    fn must_yield(&self) -> bool {
        self.is_slow()
            && [&self.store.shortage, &self.usage.host.shortage].iter().any(|it| it.is_within(SHORTAGE_LIFE))
    }

    fn release_parts(&self, account: Account, bytes: u64) {
        let Some(ledger) = self.store.ledger.get() else { return };
        let (part, mut reserved) = (ledger.single_part_bytes(account), self.reserved_bytes.lock());
        let own = &mut reserved[usize::from(account == Account::Answers)];
        let charge = (*own).min(part) - (*own - bytes).min(part);
        *own -= bytes;
        self.usage.host.reserved(account).fetch_sub(charge, Ordering::AcqRel);
    }
}

impl PendingRequests {
    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    pub(crate) fn add(&self, count: usize) {
        self.count.fetch_add(count, Ordering::AcqRel);
        self.memory.usage.pending_count.fetch_add(count, Ordering::AcqRel);
    }

    pub(crate) fn remove(&self, count: usize) {
        self.count.fetch_sub(count, Ordering::AcqRel);
        self.memory.usage.pending_count.fetch_sub(count, Ordering::AcqRel);
    }

    /// Returns whether the whole connection is light, even with `new_count` further requests.
    pub(crate) fn is_light_with(&self, new_count: usize) -> bool {
        store::is_light_client(self.memory.usage.pending_count.load(Ordering::Acquire) + new_count)
    }
}

impl Drop for PendingRequests {
    fn drop(&mut self) {
        self.remove(self.count());
    }
}

impl HeldBytes {
    /// Takes more bytes. Returns `false`, and takes none, if there is no room.
    #[must_use]
    pub(crate) fn grow(&mut self, bytes: usize) -> bool {
        if self.memory.take_own(bytes) {
            self.own_bytes += bytes;
            return true;
        }
        let Some(ledger) = self.memory.store.ledger.get() else { return true };
        let held_bytes = self.reservation.as_ref().map_or(0, Reservation::bytes);
        if (self.account == Account::Requests && self.memory.must_yield())
            || !self.memory.take_parts(ledger, self.account, held_bytes, bytes as u64)
        {
            return false;
        }
        let is_reserved = self.reservation.get_or_insert_with(|| ledger.empty(self.account)).grow(bytes);
        if !is_reserved {
            self.memory.release_parts(self.account, bytes as u64);
            self.memory.note_shortage(self.account, &self.memory.store.shortage);
        }
        is_reserved
    }

    /// Notes that these bytes arrive slowly. Returns whether they must go, because another request needs their room.
    pub(super) fn on_slow_upload(&self) -> bool {
        self.reservation.as_ref().is_some_and(|it| it.bytes() > 0) && {
            self.memory.slow_upload.note();
            let must_yield = self.memory.must_yield();
            self.memory.yield_count.fetch_add(u32::from(must_yield), Ordering::Relaxed);
            must_yield
        }
    }

    /// Returns the size above which waiting for memory is in vain.
    pub(super) fn bytes_max(&self) -> u64 {
        self.memory.store.ledger.get().map_or(u64::MAX, |ledger| ledger.single_bytes_max(self.account))
    }

    /// Lets a stream wait for memory. Returns `None` if the windows of the host's waiting streams would exceed `memory_limit`.
    pub(super) fn stall(&self) -> Option<Stall> {
        let (usage, ledger) = (&self.memory.usage, self.memory.store.ledger.get()?);
        let count_max = ledger.limit_bytes() / u64::from(STREAM_WINDOW_BYTES);
        add_within(&usage.host.stalled_count, 1, count_max).then(|| Stall(Arc::clone(usage)))
    }

    /// Releases bytes, reserved ones first, so that an idle connection has no reservation.
    pub(crate) fn shrink(&mut self, bytes: usize) {
        let mut left = bytes;
        if let Some(reservation) = &mut self.reservation {
            let given_back = reservation.bytes().min(left as u64);
            reservation.shrink_to(reservation.bytes() - given_back);
            self.memory.release_parts(self.account, given_back);
            left -= usize::try_from(given_back).unwrap_or(left);
        }
        let own_bytes = left.min(self.own_bytes);
        self.memory.own_bytes.fetch_sub(own_bytes, Ordering::AcqRel);
        self.own_bytes -= own_bytes;
    }
}

impl Drop for Stall {
    fn drop(&mut self) {
        self.0.host.stalled_count.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Adds to a sum that is zero, or stays within its limit. Returns whether it has.
fn add_within(sum: &AtomicU64, amount: u64, limit: u64) -> bool {
    let add = |old: u64| old.checked_add(amount).filter(|new| old == 0 || *new <= limit);
    sum.fetch_update(Ordering::AcqRel, Ordering::Acquire, add).is_ok()
}

#[cfg(test)]
impl ConnectionMemory {
    /// Makes an account for tests, at a store with this `memory_limit`.
    pub(crate) fn for_tests(limit_bytes: u64) -> Arc<ConnectionMemory> {
        let store = StoreMemory { ledger: Ledger::new(limit_bytes).into(), ..StoreMemory::default() };
        ConnectionMemory::new(Arc::new(store), Usage::new(Arc::default(), 0))
    }

    /// Makes the account of another connection to the same store.
    pub(super) fn beside(&self, usage: Arc<Usage>) -> Arc<ConnectionMemory> {
        ConnectionMemory::new(Arc::clone(&self.store), usage)
    }
}

#[cfg(test)]
impl HeldBytes {
    pub(crate) fn bytes(&self) -> u64 {
        self.own_bytes as u64 + self.reservation.as_ref().map_or(0, Reservation::bytes)
    }
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        self.shrink(usize::MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_calls_of_a_connection_decide_whether_it_is_light() {
        let memory = ConnectionMemory::for_tests(1 << 20);
        let light_max = (0..).take_while(|count| store::is_light_client(*count)).last().unwrap();
        let (stream, call) = (memory.begin(light_max - 1), memory.begin(1));
        assert!(call.is_light_with(0) && !call.is_light_with(1));
        stream.remove(1);
        assert!(call.is_light_with(1));
        drop(stream);
        assert!(call.is_light_with(light_max - 1), "a stream that ends leaves nothing pending");
    }

    #[test]
    fn small_requests_pass_whatever_others_hold() {
        let greedy = ConnectionMemory::for_tests(8 << 20);
        let (mut first, mut second) = (greedy.hold(Account::Answers), greedy.hold(Account::Answers));
        assert!(first.grow(4 << 20), "a single answer may be larger than a connection's part");
        assert!(!second.grow(1 << 20));
        assert!(second.grow(1 << 10), "it has room of its own");
        let light = greedy.beside(Usage::new(Arc::default(), 0));
        let mut small = light.hold(Account::Answers);
        assert!(small.grow(OWN_BYTES_MAX));
        assert!(small.grow(512 << 10), "a large answer leaves a sixteenth to others");
        assert!(!small.grow(1), "the account is full");
        first.shrink(4 << 20);
        assert!(small.grow(1));
        drop((first, second, small));
        assert_eq!(greedy.store.ledger.get().unwrap().reserved_bytes(), 0);
        assert_eq!(*greedy.reserved_bytes.lock(), [0; 2]);
        assert_eq!(greedy.own_bytes.load(Ordering::Acquire), 0);
    }

    #[test]
    fn the_slow_uploads_of_a_connection_leave_memory_to_its_host_and_to_others() {
        for upload_mib in [1, 3, 8, 28] {
            let far = ConnectionMemory::for_tests(64 << 20);
            let host = Arc::default();
            let [slow, near] = [0, 1].map(|at| far.beside(Usage::new(Arc::clone(&host), at)));
            let mut uploads = [(); 9].map(|()| slow.hold(Account::Requests));
            assert!(uploads.iter_mut().map(|it| usize::from(it.grow(upload_mib << 20))).sum::<usize>() > 0);
            let mut writes = [near, far].map(|it| it.hold(Account::Requests));
            assert!(writes.iter_mut().all(|it| it.grow(4 << 20)), "beside uploads of {upload_mib} MiB");
        }
    }

    #[test]
    fn a_host_with_many_connections_leaves_memory_to_others() {
        for (account, part_mib) in [(Account::Requests, 8), (Account::Answers, 12)] {
            let other = ConnectionMemory::for_tests(64 << 20);
            let host = Arc::default();
            let connect = |at| other.beside(Usage::new(Arc::clone(&host), at));
            let mut held: Vec<_> = (0..100).map(|at| connect(at).hold(account)).collect();
            assert_eq!(held.iter_mut().map(|it| usize::from(it.grow(1 << 20))).sum::<usize>(), part_mib);
            assert!(held[99].grow(OWN_BYTES_MIN) && !held[99].grow(1));
            let stalls: Vec<_> = held.iter().filter_map(HeldBytes::stall).collect();
            assert_eq!(stalls.len(), 16);
            assert!(other.hold(account).grow(4 << 20) && other.hold(account).stall().is_some());
            drop((held, stalls));
            assert_eq!(
                [host.reserved(account), &host.stalled_count].map(|it| it.load(Ordering::Acquire)),
                [0, 0]
            );
        }
    }
}
