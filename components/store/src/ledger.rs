//! The ledger of the store's memory (decision 0025): every client's request, log entry, part of a snapshot and message
//! has a reservation here before it is kept in memory.
//!
//! An entry's reservation is part of its payload, and ends when the last queue drops the payload: the log in memory,
//! the log writer, an applier or the transport. So no hand-over between them can lose a byte or count one twice, and an
//! idle store has reserved nothing.
//!
//! Nothing is reserved beyond the limit. Shares decide which requests are refused first. New writes of clients may use
//! half of it, and entries of other stores' leaders three quarters. Work that frees memory may use seven eighths:
//! entries that are read back to be applied or sent, and snapshots for lagging peers. The bytes above a share drain by
//! themselves, for entries go to the disk, are applied, and can then be read back.
//!
//! Requests that are still arriving, and answers that are still leaving, drain only as fast as a client sends and
//! reads. So they count against no share of the other accounts, which divide what these two leave. Each of the two has
//! a bound of its own, of which a single reservation leaves a part to others. A larger one takes its excess from a
//! common pool. Bounds and pool add up to less than the limit, so writes always have memory.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use bytes::{Buf, Bytes};
use types::Entry;

use crate::limits::{EXCESS_SIXTEENTHS, GATHERED_BYTES_MAX, OTHERS_LEDGER_PART, SLICE_LEDGER_PART};

/// The purpose of a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Account {
    /// Writes of clients that are not in an entry yet.
    Proposals,
    /// Writes of the placement group, which must not wait for those of clients.
    Control,
    /// Entries that leaders of this store have made.
    Entries,
    /// Entries that came from leaders of other stores.
    Received,
    /// Entries and journal rows read back from disk, to be applied or sent.
    Reread,
    /// Parts of snapshots that wait to be sent.
    SnapshotsSent,
    /// Parts of snapshots that came and are not staged yet.
    SnapshotsReceived,
    /// Messages that wait to be sent, without the entries and parts of snapshots in them.
    Transport,
    /// Requests of clients that have arrived in part, or wait for a guard of their transaction.
    Requests,
    /// Answers to clients that have not left for the network.
    Answers,
}

impl Account {
    /// Every account.
    pub const ALL: [Account; 10] = [
        Account::Proposals,
        Account::Control,
        Account::Entries,
        Account::Received,
        Account::Reread,
        Account::SnapshotsSent,
        Account::SnapshotsReceived,
        Account::Transport,
        Account::Requests,
        Account::Answers,
    ];

    /// Returns its name in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Account::Proposals => "proposals",
            Account::Control => "control",
            Account::Entries => "entries",
            Account::Received => "received",
            Account::Reread => "reread",
            Account::SnapshotsSent => "snapshots_sent",
            Account::SnapshotsReceived => "snapshots_received",
            Account::Transport => "transport",
            Account::Requests => "requests",
            Account::Answers => "answers",
        }
    }

    /// Returns the eighths of the limit to which a reservation for this account may raise the sum of all accounts.
    fn share_eighths(self) -> u64 {
        match self {
            Account::Proposals | Account::Entries => 4,
            Account::Received => 6,
            Account::Control
            | Account::Reread
            | Account::SnapshotsSent
            | Account::SnapshotsReceived
            | Account::Requests
            | Account::Answers => 7,
            Account::Transport => 8,
        }
    }

    /// Returns the sixteenths of the limit that the account itself may reach, if it drains at the pace of clients.
    fn paced_sixteenths(self) -> Option<u64> {
        match self {
            Account::Requests => Some(3),
            Account::Answers => Some(4),
            Account::Proposals
            | Account::Control
            | Account::Entries
            | Account::Received
            | Account::Reread
            | Account::SnapshotsSent
            | Account::SnapshotsReceived
            | Account::Transport => None,
        }
    }

    fn place(self) -> usize {
        match self {
            Account::Proposals => 0,
            Account::Control => 1,
            Account::Entries => 2,
            Account::Received => 3,
            Account::Reread => 4,
            Account::SnapshotsSent => 5,
            Account::SnapshotsReceived => 6,
            Account::Transport => 7,
            Account::Requests => 8,
            Account::Answers => 9,
        }
    }
}

/// The ledger of one store.
#[derive(Debug)]
pub struct Ledger {
    limit_bytes: u64,
    total_bytes: AtomicU64,
    accounts: [AtomicU64; Account::ALL.len()],
    /// The bytes of requests and of answers that count against the bound of their account.
    bounded: [AtomicU64; Account::ALL.len()],
    /// The bytes of large requests and answers beyond what counts against the bound of their account.
    excess_bytes: AtomicU64,
    refusals: [AtomicU64; Account::ALL.len()],
    /// True after another store's entries were refused, until the workers have dropped the entries that can be read
    /// back.
    wants_relief: AtomicBool,
}

/// Bytes that are reserved, until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    ledger: Arc<Ledger>,
    account: Account,
    bytes: u64,
}

/// A payload that holds its own reservation.
struct Held {
    payload: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.payload
    }
}

impl Ledger {
    /// Returns a ledger with this limit, in bytes.
    #[must_use]
    pub fn new(limit_bytes: u64) -> Arc<Ledger> {
        Arc::new(Ledger {
            limit_bytes,
            total_bytes: AtomicU64::new(0),
            accounts: Default::default(),
            bounded: Default::default(),
            excess_bytes: AtomicU64::new(0),
            refusals: Default::default(),
            wants_relief: AtomicBool::new(false),
        })
    }

    /// Returns the bytes that all reservations together may have.
    #[must_use]
    pub fn limit_bytes(&self) -> u64 {
        self.limit_bytes
    }

    /// Returns the part of an account's bound that one client may take. The rest is for others.
    #[must_use]
    pub fn client_part_bytes(&self, account: Account) -> u64 {
        let part = |own| self.sixteenths(own) - self.limit_bytes / OTHERS_LEDGER_PART;
        account.paced_sixteenths().map_or(self.limit_bytes, part)
    }

    /// Returns the part of that which a single reservation takes. A slow upload leaves half to the writes of its own host.
    #[must_use]
    pub fn single_part_bytes(&self, account: Account) -> u64 {
        self.client_part_bytes(account) / if account == Account::Requests { 2 } else { 1 }
    }

    /// Returns the size above which a request or an answer never fits.
    #[must_use]
    pub fn single_bytes_max(&self, account: Account) -> u64 {
        self.single_part_bytes(account) + self.sixteenths(EXCESS_SIXTEENTHS)
    }

    /// Returns the size for the slices of a long task: the wanted one, or less if the limit is small.
    pub(crate) fn slice_bytes(&self, wanted: usize) -> usize {
        wanted.min(usize::try_from(self.limit_bytes / SLICE_LEDGER_PART).unwrap_or(usize::MAX))
    }

    /// Returns the bytes that are reserved now.
    #[must_use]
    pub fn reserved_bytes(&self) -> u64 {
        self.total_bytes.load(Ordering::Acquire)
    }

    /// Returns the bytes that are reserved for one purpose.
    #[must_use]
    pub fn account_bytes(&self, account: Account) -> u64 {
        self.accounts[account.place()].load(Ordering::Acquire)
    }

    /// Returns the number of refused reservations for one purpose.
    #[must_use]
    pub fn refusal_count(&self, account: Account) -> u64 {
        self.refusals[account.place()].load(Ordering::Relaxed)
    }

    /// Reserves bytes; `None` if they would exceed the account's share of the limit.
    #[must_use]
    pub fn reserve(self: &Arc<Self>, account: Account, bytes: usize) -> Option<Reservation> {
        let mut reservation = self.empty(account);
        reservation.grow(bytes).then_some(reservation)
    }

    /// Returns a reservation of zero bytes, to grow and shrink.
    #[must_use]
    pub fn empty(self: &Arc<Self>, account: Account) -> Reservation {
        Reservation { ledger: Arc::clone(self), account, bytes: 0 }
    }

    /// Moves the payloads of entries into one copy, which holds a reservation for all of them. A slice of a large frame would keep
    /// the whole frame in memory. Returns `false`, and changes nothing, if there is no room.
    #[must_use]
    pub(crate) fn copy(self: &Arc<Self>, account: Account, entries: &mut [&mut Entry]) -> bool {
        let Some(reservation) = self.reserve(account, entries.iter().map(|entry| entry.size_bytes()).sum())
        else {
            return false;
        };
        let mut block = Vec::with_capacity(entries.iter().map(|entry| entry.payload.len()).sum());
        entries.iter().for_each(|entry| block.extend_from_slice(&entry.payload));
        let (block, mut end) = (reservation.hold(block.into()), 0);
        for Entry { payload, .. } in entries.iter_mut().map(|entry| &mut **entry) {
            let len = std::mem::replace(payload, block.clone()).len();
            end += len;
            // An empty payload keeps the reservation only if it gets empty by advancing.
            payload.truncate(end.max(1));
            payload.advance(payload.len() - len);
        }
        true
    }

    /// Returns the bytes that are left for this purpose.
    pub(crate) fn room(&self, account: Account) -> usize {
        usize::try_from(self.ceiling(account).saturating_sub(self.reserved_bytes())).unwrap_or(usize::MAX)
    }

    /// Returns whether a quarter of the limit is in use: then groups keep no entries in memory that they can read back.
    pub(crate) fn is_tight(&self) -> bool {
        self.reserved_bytes() > self.limit_bytes / 4
    }

    /// Returns whether followers may keep committed entries for a later hand-over. They stop long before memory is tight.
    pub(crate) fn has_room_to_gather(&self) -> bool {
        self.account_bytes(Account::Received) <= GATHERED_BYTES_MAX
            && self.reserved_bytes() <= self.limit_bytes / 8
    }

    /// Asks the raft workers for memory. Returns `true` for the first caller since they last freed some.
    pub(crate) fn request_relief(&self) -> bool {
        !self.wants_relief.swap(true, Ordering::AcqRel)
    }

    /// Notes that the raft workers free memory.
    pub(crate) fn on_relief(&self) {
        self.wants_relief.store(false, Ordering::Release);
    }

    fn sixteenths(&self, count: u64) -> u64 {
        self.limit_bytes / 8 * count / 2
    }

    /// Returns the sum to which a reservation for this account may raise all accounts.
    fn ceiling(&self, account: Account) -> u64 {
        let paced_bytes = match account.paced_sixteenths() {
            Some(_) => 0,
            None => self.account_bytes(Account::Requests) + self.account_bytes(Account::Answers),
        };
        paced_bytes + (self.limit_bytes - paced_bytes) / 8 * account.share_eighths()
    }

    /// Returns the sums in which the bytes of a reservation count that lie above `below_bytes`: each with its part of
    /// them, and its bound.
    fn sums(&self, account: Account, below_bytes: u64, bytes: u64) -> [(&AtomicU64, u64, u64); 3] {
        let (own, within_bytes, excess_bytes) = account.paced_sixteenths().map_or((0, 0, 0), |own| {
            let within_bytes = bytes.min(self.single_part_bytes(account).saturating_sub(below_bytes));
            (own, within_bytes, bytes - within_bytes)
        });
        [
            (&self.bounded[account.place()], within_bytes, self.sixteenths(own)),
            (&self.excess_bytes, excess_bytes, self.sixteenths(EXCESS_SIXTEENTHS)),
            (&self.total_bytes, bytes, self.ceiling(account)),
        ]
    }

    /// Adds to a reservation that has `reserved_bytes` already.
    fn try_add(&self, account: Account, reserved_bytes: u64, bytes: u64) -> bool {
        let sums = self.sums(account, reserved_bytes, bytes);
        let Some(refused) = sums.iter().position(|(sum, part, bound)| !add_within(sum, *part, *bound)) else {
            self.accounts[account.place()].fetch_add(bytes, Ordering::AcqRel);
            return true;
        };
        sums[..refused].iter().for_each(|(sum, part, _)| take_from(sum, *part));
        self.refusals[account.place()].fetch_add(1, Ordering::Relaxed);
        false
    }

    /// Takes from a reservation that keeps `kept_bytes`.
    fn subtract(&self, account: Account, kept_bytes: u64, bytes: u64) {
        take_from(&self.accounts[account.place()], bytes);
        self.sums(account, kept_bytes, bytes).into_iter().for_each(|(sum, part, _)| take_from(sum, part));
    }
}

/// Adds `bytes` if the sum stays within its bound.
fn add_within(sum: &AtomicU64, bytes: u64, bound: u64) -> bool {
    let add = |sum: u64| sum.checked_add(bytes).filter(|sum| *sum <= bound);
    bytes == 0 || sum.fetch_update(Ordering::AcqRel, Ordering::Acquire, add).is_ok()
}

fn take_from(sum: &AtomicU64, bytes: u64) {
    if bytes > 0 {
        let before = sum.fetch_sub(bytes, Ordering::AcqRel);
        assert!(before >= bytes, "what is given back was reserved");
    }
}

impl Reservation {
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Reserves more bytes. Returns `false`, and changes nothing, if they would exceed the share.
    #[must_use]
    pub fn grow(&mut self, bytes: usize) -> bool {
        let bytes = bytes as u64;
        let is_added = bytes == 0 || self.ledger.try_add(self.account, self.bytes, bytes);
        if is_added {
            self.bytes += bytes;
        }
        is_added
    }

    /// Gives back what exceeds `bytes`.
    pub fn shrink_to(&mut self, bytes: u64) {
        if bytes < self.bytes {
            self.ledger.subtract(self.account, bytes, self.bytes - bytes);
            self.bytes = bytes;
        }
    }

    /// Takes over another reservation of the same ledger and account.
    pub(crate) fn absorb(&mut self, mut other: Reservation) {
        assert_eq!(self.account, other.account, "bytes stay in their account");
        self.assert_unpaced();
        self.bytes += std::mem::take(&mut other.bytes);
    }

    /// Takes out a part; `None` if the reservation is smaller.
    pub(crate) fn split(&mut self, bytes: u64) -> Option<Reservation> {
        self.assert_unpaced();
        self.bytes = self.bytes.checked_sub(bytes)?;
        Some(Reservation { ledger: Arc::clone(&self.ledger), account: self.account, bytes })
    }

    /// Moves the bytes to another account. This never fails: an admitted request is not refused on its way.
    pub(crate) fn move_to(&mut self, account: Account) {
        self.assert_unpaced();
        self.ledger.accounts[account.place()].fetch_add(self.bytes, Ordering::AcqRel);
        self.ledger.accounts[self.account.place()].fetch_sub(self.bytes, Ordering::AcqRel);
        self.account = account;
    }

    fn assert_unpaced(&self) {
        assert!(
            self.account.paced_sixteenths().is_none(),
            "the excess of a request or an answer follows its size"
        );
    }

    /// Ties this reservation to a payload: it ends when the payload's last clone is dropped.
    pub(crate) fn hold(self, payload: Bytes) -> Bytes {
        assert!(self.bytes >= payload.len() as u64, "a payload is reserved before it is held");
        Bytes::from_owner(Held { payload, _reservation: self })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_dropped_is_given_back() {
        let ledger = Ledger::new(800);
        let mut one = ledger.reserve(Account::Proposals, 100).expect("there is room");
        let other = ledger.reserve(Account::Proposals, 50).expect("there is room");
        one.absorb(other);
        assert_eq!((one.bytes(), ledger.reserved_bytes()), (150, 150));
        one.move_to(Account::Entries);
        assert_eq!(ledger.account_bytes(Account::Proposals), 0);
        one.shrink_to(60);
        let part = one.split(20).expect("it has as much");
        assert!(one.split(41).is_none());
        assert_eq!(ledger.account_bytes(Account::Entries), 60);
        drop(one);
        assert_eq!(ledger.reserved_bytes(), 20);
        drop(part);
        assert_eq!(ledger.reserved_bytes(), 0);
        assert!(Account::ALL.iter().all(|account| ledger.account_bytes(*account) == 0));
    }

    #[test]
    fn a_payload_is_reserved_until_its_last_clone_and_slice_is_gone() {
        let ledger = Ledger::new(8_000);
        let texts = ["", "payload", "", "next"];
        let (index, term, chain) = Default::default();
        let entry = |text: &'static str| Entry {
            index,
            term,
            kind: types::EntryKind::Command,
            payload: text.into(),
            chain,
        };
        for kept in 0..texts.len() {
            let mut entries = texts.map(entry);
            assert!(ledger.copy(Account::Received, &mut entries.each_mut()));
            assert_eq!(entries, texts.map(entry));
            let payload = entries[kept].payload.clone();
            let part = if payload.is_empty() { payload } else { { payload }.slice(2..4) };
            drop(entries);
            assert_eq!(
                ledger.reserved_bytes(),
                11 + 4 * Entry::OVERHEAD_BYTES as u64,
                "a part keeps all in memory"
            );
            drop(part);
            assert_eq!(ledger.reserved_bytes(), 0);
        }
    }

    #[test]
    fn clients_are_refused_before_other_stores_and_those_before_what_drains() {
        let ledger = Ledger::new(800);
        let proposals = ledger.reserve(Account::Proposals, 400).expect("half is theirs");
        assert!(ledger.reserve(Account::Proposals, 1).is_none());
        assert_eq!(ledger.room(Account::Received), 200);
        let received = ledger.reserve(Account::Received, 200).expect("three quarters");
        assert!(ledger.reserve(Account::Received, 1).is_none());
        let reread = ledger.reserve(Account::Reread, 100).expect("seven eighths");
        assert!(ledger.reserve(Account::SnapshotsSent, 1).is_none());
        let messages = ledger.reserve(Account::Transport, 100).expect("all of it");
        assert!(ledger.reserve(Account::Transport, 1).is_none());
        assert_eq!(ledger.reserved_bytes(), ledger.limit_bytes());
        assert_eq!(ledger.refusal_count(Account::Proposals), 1);
        drop((proposals, received, reread, messages));
        assert_eq!(ledger.reserved_bytes(), 0);
    }

    #[test]
    fn clients_that_stand_still_leave_room_for_writes() {
        let ledger = Ledger::new(800);
        let (requests, answers) = (fill(&ledger, Account::Requests), fill(&ledger, Account::Answers));
        assert_eq!((requests.len(), answers.len()), (150, 200), "three sixteenths, and a quarter");
        let writes = fill(&ledger, Account::Proposals);
        assert_eq!(writes.len(), 224, "half of the rest");
        drop((requests, answers, writes));
        let mut large = ledger.reserve(Account::Answers, 400).expect("a single one may be larger");
        assert!(large.grow(50) && !large.grow(1), "also when it grows");
        assert_eq!(large.bytes(), ledger.single_bytes_max(Account::Answers));
        assert_eq!(fill(&ledger, Account::Answers).len(), 50);
        large.shrink_to(100);
        assert_eq!(fill(&ledger, Account::Answers).len(), 100);
        assert!(ledger.reserve(Account::Requests, 350).is_some(), "its excess is given back");
        drop(large);
        assert_eq!((ledger.reserved_bytes(), ledger.account_bytes(Account::Answers)), (0, 0));
    }

    /// Reserves all that is left, in single bytes.
    fn fill(ledger: &Arc<Ledger>, account: Account) -> Vec<Reservation> {
        std::iter::from_fn(|| ledger.reserve(account, 1)).collect()
    }

    #[test]
    fn no_request_or_answer_of_any_size_stops_the_writes_of_others() {
        for (request_bytes, answer_bytes) in (0..=64).flat_map(|one| (0..=64).map(move |other| (one, other)))
        {
            let ledger = Ledger::new(640);
            let _slow = [(Account::Requests, request_bytes), (Account::Answers, answer_bytes)]
                .map(|(account, bytes)| ledger.reserve(account, bytes * 10));
            // A write of another client arrives, is answered, and goes through each stage.
            let _others = [Account::Requests, Account::Answers].map(|account| {
                let others = fill(&ledger, account);
                assert!(others.len() >= 40, "{account:?} beside {request_bytes} and {answer_bytes}");
                others
            });
            let stages = [Account::Proposals, Account::Received, Account::Reread, Account::Transport]
                .map(|account| fill(&ledger, account));
            let rooms = stages.each_ref().map(Vec::len);
            assert!(rooms[0] >= 60 && rooms.iter().all(|room| *room >= 15), "{rooms:?}");
            assert!(ledger.reserved_bytes() <= 640);
        }
    }

    #[test]
    fn relief_is_asked_for_once() {
        let ledger = Ledger::new(800);
        assert!(ledger.request_relief());
        assert!(!ledger.request_relief());
        ledger.on_relief();
        assert!(ledger.request_relief());
    }
}
