//! The address book: the addresses of the cluster's stores, by which they find one another also while placement is silent. It is
//! kept on disk, in the [local rows](crate::local_rows).
//!
//! Placement replaces the book, and a store that answers at an address corrects it. An address that a third party names is a
//! hint: this process asks there before it believes it.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use placement::limits::RECORD_TEXT_BYTES_MAX;
use tokio::sync::{Notify, watch};
use types::{Incarnation, StoreId, StoreRecord};

/// Pending hints: each costs a connection. The next hello repeats a hint that finds no room.
const HINTS_MAX: usize = 64;

/// Starts of a store since the book last heard of it, up to which a new address is believed at once.
pub(crate) const STARTS_MAX: u64 = 64;

#[derive(Default)]
pub(crate) struct AddressBook {
    entries: Mutex<Entries>,
    changes: watch::Sender<u64>,
    /// Notified when there is a hint.
    hinted: Notify,
}

#[derive(Default)]
struct Entries {
    records: BTreeMap<StoreId, StoreRecord>,
    /// The records are placement's. Then no other store belongs to the cluster, even if it says so: a removed store may still run.
    is_placements: bool,
    /// Stores that have answered at the address that the book has for them.
    reached: BTreeSet<StoreId>,
    /// Addresses that third parties have named.
    hints: BTreeSet<String>,
}

impl AddressBook {
    /// Returns every store, in order of id.
    pub(crate) fn records(&self) -> Vec<StoreRecord> {
        self.entries.lock().records.values().cloned().collect()
    }

    /// Returns the address of every store that has a known one.
    pub(crate) fn addresses(&self) -> Vec<(StoreId, String)> {
        let entries = self.entries.lock();
        let known = entries.records.values().filter(|record| !record.address.is_empty());
        known.map(|record| (record.id, record.address.clone())).collect()
    }

    pub(crate) fn address_of(&self, id: StoreId) -> Option<String> {
        self.entries
            .lock()
            .records
            .get(&id)
            .map(|record| record.address.clone())
            .filter(|address| !address.is_empty())
    }

    /// Returns whether a store was registered under this certificate's name, or under none that the book knows.
    pub(crate) fn fits_certificate(&self, id: StoreId, name: &str) -> bool {
        self.entries
            .lock()
            .records
            .get(&id)
            .is_none_or(|record| ["", name].contains(&record.certificate_name.as_str()))
    }

    /// Returns a receiver that is notified of every change. The number only counts them.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Replaces the records with those of the last run, or of the cluster that this store joins.
    pub(crate) fn load(&self, stores: Vec<StoreRecord>) {
        self.entries.lock().records = stores.into_iter().map(|record| (record.id, record)).collect();
        self.changes.send_modify(|count| *count += 1);
    }

    /// Replaces the records with placement's. A store that has answered after a later start than placement knows keeps its
    /// address.
    pub(crate) fn replace(&self, stores: Vec<StoreRecord>) {
        {
            let mut entries = self.entries.lock();
            entries.is_placements = true;
            let mut next: BTreeMap<_, _> = stores.into_iter().map(|record| (record.id, record)).collect();
            let Entries { records, reached, .. } = &mut *entries;
            reached.retain(|id| {
                let (Some(known), Some(record)) = (records.get(id), next.get_mut(id)) else { return false };
                if known.incarnation > record.incarnation {
                    record.address.clone_from(&known.address);
                    record.incarnation = known.incarnation;
                }
                known.address == record.address
            });
            if entries.records == next {
                return;
            }
            entries.records = next;
        }
        self.changes.send_modify(|count| *count += 1);
    }

    /// Takes placement's records, and keeps those that placement lacks.
    pub(crate) fn extend(&self, mut stores: Vec<StoreRecord>) {
        let mut own = self.records();
        own.retain(|known| stores.iter().all(|record| record.id != known.id));
        stores.append(&mut own);
        self.replace(stores);
    }

    /// Takes an address that a hello names for a store. The store itself makes it a hint unless it has answered there. Another
    /// store makes it one if it is new, and the store has answered nowhere.
    pub(crate) fn hint(&self, id: StoreId, address: &str, is_of_itself: bool) {
        let mut entries = self.entries.lock();
        let is_reached = entries.reached.contains(&id);
        let is_news = match entries.records.get(&id) {
            // Only an answer keeps the address when placement has an older one.
            Some(record) if is_of_itself => record.address != address || !is_reached,
            Some(record) => record.address != address && !is_reached,
            None => !entries.is_placements,
        };
        let has_room = entries.hints.len() < HINTS_MAX && address.len() <= RECORD_TEXT_BYTES_MAX;
        if is_news && has_room && !address.is_empty() {
            entries.hints.insert(address.to_owned());
            self.hinted.notify_one();
        }
    }

    /// Takes the pending hints.
    pub(crate) fn take_hints(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.entries.lock().hints)
    }

    /// Returns when there is a hint.
    pub(crate) async fn hinted(&self) {
        self.hinted.notified().await;
    }

    /// Takes the address at which a store has answered. If the book has another address, from a start that does not fit this
    /// one, nothing changes and the other address is returned: the store may answer there as well.
    pub(crate) fn learn(&self, id: StoreId, address: &str, incarnation: Incarnation) -> Option<String> {
        let known = self.entries.lock().records.get(&id).cloned().unwrap_or_default();
        let is_elsewhere = !known.address.is_empty() && known.address != address;
        let starts = incarnation.0.saturating_sub(known.incarnation.0);
        if is_elsewhere && !(1..=STARTS_MAX).contains(&starts) {
            return Some(known.address);
        }
        self.correct(id, address, incarnation);
        None
    }

    /// Takes the address at which a store answers, when it answers nowhere else. Later starts in the book were never true.
    pub(crate) fn correct(&self, id: StoreId, address: &str, incarnation: Incarnation) {
        {
            let mut entries = self.entries.lock();
            if entries.is_placements && !entries.records.contains_key(&id) {
                return;
            }
            entries.reached.insert(id);
            let record =
                entries.records.entry(id).or_insert_with(|| StoreRecord { id, ..StoreRecord::default() });
            if record.address == address && record.incarnation == incarnation {
                return;
            }
            address.clone_into(&mut record.address);
            record.incarnation = incarnation;
        }
        self.changes.send_modify(|count| *count += 1);
    }
}

#[cfg(test)]
mod tests {

    use types::StoreState;

    use super::*;

    fn record(id: u64, address: &str, incarnation: u64) -> StoreRecord {
        StoreRecord {
            id: StoreId(id),
            address: address.to_owned(),
            incarnation: Incarnation(incarnation),
            labels: vec![("zone".to_owned(), "a".to_owned())],
            state: StoreState::Draining,
            registration_nonce: 7,
            ..StoreRecord::default()
        }
    }

    #[test]
    fn a_store_that_answers_corrects_its_address() {
        let book = AddressBook::default();
        book.load(vec![record(1, "a:1", 3), record(2, "b:1", 1)]);
        assert_eq!(book.learn(StoreId(1), "old:1", Incarnation(2)).as_deref(), Some("a:1"));
        assert_eq!(book.address_of(StoreId(1)).as_deref(), Some("a:1"));
        assert_eq!(book.learn(StoreId(1), "forged:1", Incarnation(u64::MAX)).as_deref(), Some("a:1"));
        assert_eq!(book.learn(StoreId(1), "a:2", Incarnation(4)), None);
        assert_eq!(book.address_of(StoreId(1)).as_deref(), Some("a:2"));
        // Placement has not heard of the newer start yet.
        book.replace(vec![record(1, "a:1", 3)]);
        assert_eq!(book.addresses(), [(StoreId(1), "a:2".to_owned())]);
        book.replace(vec![record(1, "a:5", 5)]);
        assert_eq!(book.addresses(), [(StoreId(1), "a:5".to_owned())]);
    }

    #[test]
    fn nobody_is_there_but_whom_placement_names() {
        let book = AddressBook::default();
        assert_eq!(book.learn(StoreId(9), "z:1", Incarnation(1)), None);
        assert_eq!(book.address_of(StoreId(9)).as_deref(), Some("z:1"));
        book.replace(vec![record(1, "a:1", 3)]);
        assert_eq!(book.learn(StoreId(9), "z:1", Incarnation(1)), None);
        assert_eq!(book.address_of(StoreId(9)), None);
    }

    #[test]
    fn hints_of_other_stores_change_no_address() {
        let book = AddressBook::default();
        book.load(vec![record(1, "a:1", 3), record(2, "b:1", 1)]);
        book.hint(StoreId(1), "x:1", false);
        book.hint(StoreId(1), "a:1", false);
        assert_eq!(book.address_of(StoreId(1)).as_deref(), Some("a:1"));
        assert_eq!(book.take_hints(), BTreeSet::from(["x:1".to_owned()]));
        // Of a store that has answered only itself says something new.
        assert_eq!(book.learn(StoreId(1), "a:1", Incarnation(3)), None);
        book.hint(StoreId(1), "x:1", false);
        book.hint(StoreId(1), "a:1", true);
        assert_eq!(book.take_hints().len(), 0);
        book.hint(StoreId(1), "c:1", true);
        assert_eq!(book.take_hints(), BTreeSet::from(["c:1".to_owned()]));
        (0..2 * HINTS_MAX).for_each(|at| book.hint(StoreId(2), &format!("x:{at}"), false));
        assert_eq!(book.take_hints().len(), HINTS_MAX);
    }

    /// The store was still starting when this one said hello, and placement has not heard of its move.
    #[test]
    fn a_store_that_starts_later_keeps_its_new_address() {
        let book = AddressBook::default();
        book.load(vec![record(1, "new:1", 2)]);
        book.hint(StoreId(1), "new:1", true);
        book.replace(vec![record(1, "old:1", 1)]);
        for address in book.take_hints() {
            assert_eq!(book.learn(StoreId(1), &address, Incarnation(3)), None);
        }
        book.replace(vec![record(1, "old:1", 1)]);
        assert_eq!(book.address_of(StoreId(1)).as_deref(), Some("new:1"));
    }

    /// A book on disk may hold an address that was never checked.
    #[test]
    fn placement_replaces_an_address_at_which_nobody_has_answered() {
        let book = AddressBook::default();
        book.load(vec![record(1, "forged:1", u64::MAX)]);
        book.replace(vec![record(1, "a:1", 3)]);
        assert_eq!(book.address_of(StoreId(1)).as_deref(), Some("a:1"));
    }
}
