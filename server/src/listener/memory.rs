//! The memory of one connection's requests and answers on their way, and the number of its pending requests.
//!
//! Each connection may use a little memory without a reservation, so that small requests pass whatever others do. It reserves more in
//! the store's ledger, and only a part of that.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

use store::{Account, Reservation};

use crate::state::LedgerSlot;

/// Bytes that a connection may use without a reservation: a batch of small requests, and its answers.
const OWN_BYTES_MAX: usize = 256 << 10;

/// The part of the ledger's limit that one connection may reserve. A single request or answer may take more.
const LEDGER_PART: u64 = 8;

/// The memory account of one connection.
pub(crate) struct ConnectionMemory {
    ledger: LedgerSlot,
    own_bytes: AtomicUsize,
    reserved_bytes: AtomicU64,
    pending_count: AtomicUsize,
}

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
    pub(super) fn new(ledger: LedgerSlot) -> Arc<ConnectionMemory> {
        let (own_bytes, reserved_bytes) = (AtomicUsize::new(0), AtomicU64::new(0));
        Arc::new(ConnectionMemory { ledger, own_bytes, reserved_bytes, pending_count: AtomicUsize::new(0) })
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
        let add = |own: usize| own.checked_add(bytes).filter(|own| *own <= OWN_BYTES_MAX);
        self.own_bytes.fetch_update(Ordering::AcqRel, Ordering::Acquire, add).is_ok()
    }

    /// Counts bytes before their reservation. Returns `false` if the connection would exceed its part.
    fn take_part(&self, bytes: u64, part_bytes: u64) -> bool {
        let add = |reserved: u64| {
            let sum = reserved.checked_add(bytes)?;
            (reserved == 0 || sum <= part_bytes).then_some(sum)
        };
        self.reserved_bytes.fetch_update(Ordering::AcqRel, Ordering::Acquire, add).is_ok()
    }
}

impl PendingRequests {
    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    pub(crate) fn add(&self, count: usize) {
        self.count.fetch_add(count, Ordering::AcqRel);
        self.memory.pending_count.fetch_add(count, Ordering::AcqRel);
    }

    pub(crate) fn remove(&self, count: usize) {
        self.count.fetch_sub(count, Ordering::AcqRel);
        self.memory.pending_count.fetch_sub(count, Ordering::AcqRel);
    }

    /// Returns whether the whole connection is light, even with `new_count` further requests.
    pub(crate) fn is_light_with(&self, new_count: usize) -> bool {
        store::is_light_client(self.memory.pending_count.load(Ordering::Acquire) + new_count)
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
        let Some(ledger) = self.memory.ledger.get() else { return true };
        if !self.memory.take_part(bytes as u64, ledger.limit_bytes() / LEDGER_PART) {
            return false;
        }
        let is_reserved = self.reservation.get_or_insert_with(|| ledger.empty(self.account)).grow(bytes);
        if !is_reserved {
            self.memory.reserved_bytes.fetch_sub(bytes as u64, Ordering::AcqRel);
        }
        is_reserved
    }

    /// Releases bytes, reserved ones first, so that an idle connection has no reservation.
    pub(crate) fn shrink(&mut self, bytes: usize) {
        let mut left = bytes;
        if let Some(reservation) = &mut self.reservation {
            let given_back = reservation.bytes().min(left as u64);
            reservation.shrink_to(reservation.bytes() - given_back);
            self.memory.reserved_bytes.fetch_sub(given_back, Ordering::AcqRel);
            left -= usize::try_from(given_back).unwrap_or(left);
        }
        let own_bytes = left.min(self.own_bytes);
        self.memory.own_bytes.fetch_sub(own_bytes, Ordering::AcqRel);
        self.own_bytes -= own_bytes;
    }
}

#[cfg(test)]
impl ConnectionMemory {
    /// Makes an account for tests, at a store with this `memory_limit`.
    pub(crate) fn for_tests(limit_bytes: u64) -> Arc<ConnectionMemory> {
        ConnectionMemory::new(Arc::new(store::Ledger::new(limit_bytes).into()))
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
        let ledger = store::Ledger::new(8 << 20);
        let slot: LedgerSlot = Arc::new(Arc::clone(&ledger).into());
        let greedy = ConnectionMemory::new(Arc::clone(&slot));
        let (mut first, mut second) = (greedy.hold(Account::Answers), greedy.hold(Account::Answers));
        assert!(first.grow(4 << 20), "a single answer may be larger than a connection's part");
        assert!(!second.grow(1 << 20));
        assert!(second.grow(1 << 10), "it has room of its own");
        let light = ConnectionMemory::new(slot);
        let mut small = light.hold(Account::Answers);
        assert!(small.grow(OWN_BYTES_MAX));
        assert!(!small.grow(1), "the account is full");
        first.shrink(4 << 20);
        assert!(small.grow(1));
        drop((first, second, small));
        assert_eq!(ledger.reserved_bytes(), 0);
        assert_eq!(greedy.reserved_bytes.load(Ordering::Acquire), 0);
        assert_eq!(greedy.own_bytes.load(Ordering::Acquire), 0);
    }
}
