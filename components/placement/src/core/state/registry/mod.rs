//! The stores of the cluster, with the rules for their ids and addresses.
//!
//! An address does not identify a store: a process may start there with an empty disk, and the old disk may return later.
//! So a new data directory gets a new id, and takes an address only from a store that is not live there. An address has one
//! holder, no id is used twice, and no registration retires an id.

use std::collections::BTreeMap;

use types::{StoreId, StoreRecord, StoreState};

use crate::core::{
    api::Error,
    limits::{RECORD_LABELS_MAX, RECORD_TEXT_BYTES_MAX, STORE_IDS_PER_RECOVERY},
};

/// The store rows and the address index.
#[derive(Clone, Debug, Default)]
pub(crate) struct Registry {
    stores: BTreeMap<StoreId, StoreRecord>,
    /// The live store with each address.
    by_address: BTreeMap<String, StoreId>,
    /// The highest id that a store may have without a row, because a recovery has lost it.
    lost_id_max: StoreId,
}

/// New rows of stores and addresses. There are none if the rows are right already.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Change {
    pub records: Vec<StoreRecord>,
    /// Addresses, each with its store from now on.
    pub addresses: Vec<(String, Option<StoreId>)>,
}

impl Registry {
    pub(crate) fn find(&self, id: StoreId) -> Option<&StoreRecord> {
        self.stores.get(&id)
    }

    /// Returns the row of a store that belongs to the cluster: it has registered, and was not removed.
    pub(crate) fn member(&self, id: StoreId) -> Result<&StoreRecord, Error> {
        let row = self.find(id).ok_or(Error::StoreNotFound(id))?;
        if row.state == StoreState::Removed { Err(Error::StoreRemoved(id)) } else { Ok(row) }
    }

    /// Returns the address book: every store that is not removed, in order of id.
    pub(crate) fn members(&self) -> impl Iterator<Item = &StoreRecord> {
        self.records().filter(|record| record.state != StoreState::Removed)
    }

    /// Returns an id that no store has had: rows of removed stores stay. It is small, because operators type it.
    pub(crate) fn next_id(&self) -> StoreId {
        StoreId(self.stores.last_key_value().map_or(0, |(id, _)| id.0).max(self.lost_id_max.0) + 1)
    }

    /// Notes how often the placement group was recovered.
    pub(crate) fn set_recovery_count(&mut self, count: u64) {
        self.lost_id_max = StoreId(count * STORE_IDS_PER_RECOVERY);
    }

    /// Returns whether a recovery may have lost the row of a store.
    pub(crate) fn may_have_lost(&self, id: StoreId) -> bool {
        id != StoreId(0) && id <= self.lost_id_max && self.find(id).is_none()
    }

    /// Returns every row, in order of id.
    pub(crate) fn records(&self) -> impl Iterator<Item = &StoreRecord> {
        self.stores.values()
    }

    /// Returns whether a store is provisional: it has the address of a silent store, which has not returned and whose id is
    /// not retired. That store's disk may only be mounted late; then the data directory of this one lies hidden below the
    /// mount, and its process is gone. A store whose own address another one has is provisional as well.
    pub(crate) fn is_provisional(&self, id: StoreId) -> bool {
        let mut next = self.stores.get(&id);
        while let Some(record) = next {
            if is_displaced(record) {
                return true;
            }
            // Each store replaces an older one, so the loop ends.
            next = self.stores.get(&record.replaces).filter(|replaced| replaced.id < record.id);
        }
        false
    }

    /// Returns the id of a store that registers, and the rows that change. Stores for which `is_live` holds keep their
    /// addresses. `new_id` is for a process without an id. No registration retires an id.
    pub(crate) fn register(
        &self,
        record: &StoreRecord,
        new_id: StoreId,
        is_live: impl Fn(StoreId) -> bool,
    ) -> Result<(StoreId, Change), Error> {
        check_texts(record)?;
        if self.may_have_lost(record.id) {
            return self.register_new(record.clone(), is_live);
        }
        if record.id != StoreId(0) {
            return self.register_known(record, is_live);
        }
        // A nonce is no secret, so it must not replace the certificate of a store that has started.
        let is_bound = |row: &StoreRecord| !row.certificate_name.is_empty() && row.incarnation.0 > 0;
        let nonce = record.registration_nonce;
        match self.members().find(|row| nonce != 0 && row.registration_nonce == nonce) {
            Some(row) if record.incarnation < row.incarnation || is_bound(row) => {
                Err(Error::Invalid(format!("store {} has started again since", row.id)))
            }
            // The same process asks again, because its answer was lost.
            Some(row) => self.register_known(&StoreRecord { id: row.id, ..record.clone() }, is_live),
            None => self.register_new(StoreRecord { id: new_id, ..record.clone() }, is_live),
        }
    }

    /// Returns the rows that change with a store's state. `check_unneeded` runs before an id is retired, and may refuse.
    pub(crate) fn set_state(
        &self,
        id: StoreId,
        state: StoreState,
        check_unneeded: impl FnOnce() -> Result<(), Error>,
    ) -> Result<Change, Error> {
        if self.find(id).is_some_and(|row| row.state == state) {
            return Ok(Change::default());
        }
        let row = self.member(id)?;
        let mut change = Change { records: vec![StoreRecord { state, ..row.clone() }], ..Change::default() };
        if state == StoreState::Removed {
            check_unneeded()?;
            // The address is free for the next process.
            if self.by_address.get(&row.address) == Some(&id) {
                change.addresses.push((row.address.clone(), None));
            }
        }
        Ok(change)
    }

    /// Takes a change that is committed.
    pub(crate) fn commit(&mut self, change: Change) {
        change.records.into_iter().for_each(|record| self.insert(record));
        change.addresses.into_iter().for_each(|(address, holder)| self.set_address(address, holder));
    }

    pub(crate) fn insert(&mut self, record: StoreRecord) {
        self.stores.insert(record.id, record);
    }

    pub(crate) fn set_address(&mut self, address: String, holder: Option<StoreId>) {
        match holder {
            Some(id) => self.by_address.insert(address, id),
            None => self.by_address.remove(&address),
        };
    }

    /// Takes the record of a store with an id. The caller has checked that it comes from the store's current process.
    fn register_known(
        &self,
        record: &StoreRecord,
        is_live: impl Fn(StoreId) -> bool,
    ) -> Result<(StoreId, Change), Error> {
        let row = self.member(record.id)?;
        let new = row.refreshed(record);
        if new == *row {
            return Ok((record.id, Change::default()));
        }
        let mut change = Change::default();
        if self.by_address.get(&record.address) != Some(&record.id) {
            self.take_address(&mut change, record, is_live)?;
            if !row.address.is_empty() && row.address != record.address {
                change.addresses.push((row.address.clone(), None));
            }
        }
        change.records.push(new);
        Ok((record.id, change))
    }

    /// Registers a store without a row, usually one with an empty directory. If a silent store had its address, that store keeps
    /// its id and its peers: its disk may be mounted later, or return elsewhere.
    fn register_new(
        &self,
        record: StoreRecord,
        is_live: impl Fn(StoreId) -> bool,
    ) -> Result<(StoreId, Change), Error> {
        let (id, mut change) = (record.id, Change::default());
        let replaces = self.take_address(&mut change, &record, is_live)?;
        change.records.push(StoreRecord { state: StoreState::Up, replaces, drain: None, ..record });
        Ok((id, change))
    }

    /// Gives an address to the store of `record`. Another store loses it only if it is silent, and then has none until it
    /// reports again. Returns that store, or zero. While it may be alive, the request is refused for now.
    fn take_address(
        &self,
        change: &mut Change,
        record: &StoreRecord,
        is_live: impl Fn(StoreId) -> bool,
    ) -> Result<StoreId, Error> {
        let StoreRecord { id, address, .. } = record;
        change.addresses.push((address.clone(), Some(*id)));
        let Some(other) = self.by_address.get(address).and_then(|id| self.find(*id)) else {
            return Ok(StoreId(0));
        };
        if is_live(other.id) {
            let reason =
                format!("{address} is the address of store {}, which was alive a moment ago", other.id);
            return Err(Error::Busy { reason });
        }
        change.records.push(StoreRecord { address: String::new(), ..other.clone() });
        Ok(other.id)
    }
}

/// Returns whether another store was given the address of this one, which has not come back since.
pub(crate) fn is_displaced(record: &StoreRecord) -> bool {
    record.state != StoreState::Removed && record.address.is_empty()
}

fn check_texts(record: &StoreRecord) -> Result<(), Error> {
    let texts =
        [&record.address, &record.status_address, &record.version, &record.commit, &record.certificate_name];
    let labels = record.labels.iter().flat_map(|(key, value)| [key, value]);
    if record.address.is_empty() {
        return Err(Error::Invalid("a store without an address cannot be reached: give it one".to_owned()));
    }
    if record.labels.len() > RECORD_LABELS_MAX {
        return Err(Error::Invalid(format!("a store may have {RECORD_LABELS_MAX} labels at the most")));
    }
    match texts.into_iter().chain(labels).find(|text| text.len() > RECORD_TEXT_BYTES_MAX) {
        Some(text) => Err(Error::Invalid(format!(
            "{} bytes are too long for an address, version or label: {RECORD_TEXT_BYTES_MAX} are allowed",
            text.len()
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
