//! The writes that wait in the host's queue. Each drafts its rows and its answer when a transaction takes it.

use types::{Drain, StoreId, StoreRecord, StoreState};

use super::{serving::Serving, settings, transact::Transaction};
use crate::core::{
    api::{ChangeRequest, Error, OperationState, RegionChange},
    ask::{
        AllocateIds, Call, CancelOperation, ChangeSettings, HostAnswer, RegisterStore, Registered, Rehearse,
        RetireLostStore, SetStoreState,
    },
    limits::HOST_WAITING_MAX,
    protocol::Caller,
    rows::Row,
};

/// A requested change of placement's rows.
#[derive(Clone, Debug)]
pub(super) enum Write {
    AllocateIds(AllocateIds),
    /// The record of a process that needs a store id, or of a store that differs from its row.
    Register(StoreRecord),
    SetStoreState(SetStoreState),
    RetireLostStore(StoreId),
    ChangeSettings(ChangeSettings),
    ChangeRegion(ChangeRequest),
    CancelOperation(CancelOperation),
}

impl Write {
    /// Returns the call that the audit trail shows for the write. Stores lease ids all the time, so those have none.
    pub(super) fn into_audited(self) -> Option<Call> {
        match self {
            Write::AllocateIds(_) => None,
            Write::Register(record) => Some(RegisterStore { record }.into()),
            Write::SetStoreState(ask) => Some(ask.into()),
            Write::RetireLostStore(store_id) => Some(RetireLostStore { store_id }.into()),
            Write::ChangeSettings(ask) => Some(ask.into()),
            Write::ChangeRegion(request) => Some(request.into()),
            Write::CancelOperation(ask) => Some(ask.into()),
        }
    }

    /// Returns whether the write must not be drafted before this transaction is committed: it depends on rows that the
    /// transaction changes. Operations that end hold up no change of a store, which could otherwise wait for ever.
    pub(super) fn depends_on(&self, txn: &Transaction) -> bool {
        match self {
            Write::AllocateIds(_) => false,
            Write::CancelOperation(CancelOperation { operation_id }) => {
                txn.operations().any(|picture| picture.operation.id == *operation_id)
            }
            Write::ChangeRegion(ChangeRequest { region_id, change, .. }) => {
                let is_named = |id| id == *region_id || *change == RegionChange::Merge(id);
                txn.changes_stores()
                    || txn.operations().any(|picture| picture.operation.region_ids().any(is_named))
            }
            Write::Register(_)
            | Write::SetStoreState(_)
            | Write::RetireLostStore(_)
            | Write::ChangeSettings(_) => txn.changes_stores() || txn.begun().next().is_some(),
        }
    }
}

impl Serving {
    /// Puts a write at the end of the queue; `None`: no caller waits for it.
    pub(super) fn enqueue(&mut self, caller: Option<Caller>, write: Write) -> Result<(), Error> {
        check_room(self.queue.len())?;
        self.queue.push_back((caller, write));
        Ok(())
    }

    /// Adds the rows of a write to a transaction and returns its answer. `None`: it needs ids that come with this transaction.
    pub(super) fn draft_write(
        &mut self,
        write: &Write,
        txn: &mut Transaction,
    ) -> Result<Option<HostAnswer>, Error> {
        match write {
            Write::AllocateIds(ask) => Ok(Some(HostAnswer::AllocateIds(txn.lease(ask.count)))),
            Write::Register(record) => {
                Ok(Some(HostAnswer::RegisterStore(self.draft_registration(record, txn)?)))
            }
            Write::ChangeRegion(request) => self.draft_change(request, txn),
            Write::SetStoreState(SetStoreState { store_id, state, author }) => {
                let check_unneeded = || self.check_unneeded(*store_id);
                let mut change = self.registry.set_state(*store_id, *state, check_unneeded)?;
                change.records.iter_mut().for_each(|record| self.note_drain(record, author, txn));
                txn.add_stores(change);
                Ok(Some(HostAnswer::SetStoreState(())))
            }
            Write::RetireLostStore(id) => {
                self.retire_lost(*id, txn)?;
                Ok(Some(HostAnswer::RetireLostStore(())))
            }
            Write::ChangeSettings(ask) => {
                txn.add(Row::Settings(settings::changed(&self.settings, ask.clone(), self.now.wall)?));
                Ok(Some(HostAnswer::ChangeSettings(())))
            }
            Write::CancelOperation(CancelOperation { operation_id: id }) => {
                let operation = self.operations.find(*id).ok_or(Error::OperationNotFound(*id))?;
                if operation.goal.absorbs.is_some() {
                    return Err(Error::Invalid(
                        "a merge cannot be cancelled: it ends within seconds".to_owned(),
                    ));
                }
                let reason = "an operator cancelled it".to_owned();
                self.draft_end(operation, OperationState::Cancelled, reason, txn);
                Ok(Some(HostAnswer::CancelOperation(())))
            }
        }
    }

    /// Makes the checks that [`Serving::draft_write`] would make now.
    pub(super) fn rehearse(&self, ask: Rehearse) -> Result<(), Error> {
        match ask {
            Rehearse::ChangeRegion(request) => self.check_change(&request, 0).map(drop),
            Rehearse::SetStoreState(SetStoreState { store_id, state, .. }) => {
                self.registry.set_state(store_id, state, || self.check_unneeded(store_id)).map(drop)
            }
            Rehearse::ChangeSettings(ask) => {
                self.check_settings(&ask)?;
                settings::changed(&self.settings, ask, self.now.wall).map(drop)
            }
        }
    }

    /// Notes the beginning or the end of a drain in the record of a store whose state changes.
    fn note_drain(&self, record: &mut StoreRecord, author: &str, txn: &mut Transaction) {
        let regions = self.all_regions();
        let peer_count = regions.filter(|region| region.find_peer_on(record.id).is_some()).count() as u64;
        match record.state {
            StoreState::Draining => {
                let (operation_id, author, began) = (txn.lease(1), author.to_owned(), self.now.wall);
                record.drain =
                    Some(Box::new(Drain { operation_id, author, began, peer_count, kept_count: 0 }));
            }
            StoreState::Up => record.drain.iter_mut().for_each(|drain| drain.kept_count = peer_count),
            StoreState::Removed => {}
        }
    }

    fn draft_registration(&self, record: &StoreRecord, txn: &mut Transaction) -> Result<Registered, Error> {
        // No other registration is in this transaction, so no other store gets this id.
        let new_id = self.registry.next_id();
        let keeps_address = |id| self.keeps_address(id, record.id);
        let (store_id, change) = self.registry.register(record, new_id, keeps_address)?;
        self.check_unheard(store_id)?;
        let mut registry = self.registry.clone();
        registry.commit(change.clone());
        txn.add_stores(change);
        Ok(Registered { store_id, settings: self.settings.clone(), stores: registry.address_book() })
    }
}

pub(super) fn check_room(waiting_count: usize) -> Result<(), Error> {
    if waiting_count < HOST_WAITING_MAX {
        return Ok(());
    }
    Err(Error::Busy { reason: format!("{waiting_count} requests wait at the placement leader") })
}
