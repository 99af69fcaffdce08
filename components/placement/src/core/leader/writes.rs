//! Writes: the calls that wait in the placement leader's queue. Each drafts its rows and its answer when a transaction takes it.

use types::{Drain, StoreId, StoreRecord, StoreState};

use super::{cluster::settings, serving::Serving, transact::Transaction};
use crate::core::{
    api::{
        Error, Result,
        protocol::Caller,
        request::{LeaderAnswer, LeaderCall, Registered, Rehearse, SetStoreState},
    },
    limits::PLACEMENT_LEADER_WAITING_MAX,
    state::rows::Row,
};

impl Serving {
    /// Puts a write at the end of the queue; `None`: no caller waits for it.
    pub(super) fn enqueue(&mut self, caller: Option<Caller>, write: LeaderCall) -> Result<()> {
        check_room(self.queue.len())?;
        self.queue.push_back((caller, write));
        Ok(())
    }

    /// Adds the rows of a write to a transaction and returns its answer. `None`: the write waits for the commit, because it
    /// depends on rows or ids that come with this transaction.
    pub(super) fn draft_write(
        &mut self,
        write: &LeaderCall,
        txn: &mut Transaction,
    ) -> Result<Option<LeaderAnswer>> {
        let answer = match write {
            LeaderCall::AllocateIds(call) => LeaderAnswer::AllocateIds(txn.lease(call.count)),
            LeaderCall::ChangeRegion(request) => return self.draft_change(request, txn),
            LeaderCall::PinRegions(call) => return self.draft_pins(call, txn),
            LeaderCall::CancelOperation(call) => return self.draft_cancel(call.operation_id, txn),
            LeaderCall::RegisterStore(_)
            | LeaderCall::RetireLostStore(_)
            | LeaderCall::SetStoreState(_)
            | LeaderCall::ChangeSettings(_)
            | LeaderCall::GetRestores(_)
            | LeaderCall::FinalizeUpgrade(_)
            | LeaderCall::MoveSafePoints(_)
                if txn.changes_status() =>
            {
                return Ok(None);
            }
            LeaderCall::RegisterStore(call) => {
                LeaderAnswer::RegisterStore(self.draft_registration(&call.record, txn)?)
            }
            LeaderCall::RetireLostStore(call) => {
                LeaderAnswer::RetireLostStore(self.retire_lost(call.store_id, txn)?)
            }
            LeaderCall::SetStoreState(SetStoreState { store_id, state, author }) => {
                let mut change = self.change_state(*store_id, *state)?;
                change.records.iter_mut().for_each(|record| self.note_drain(record, author, txn));
                txn.add_stores(change);
                LeaderAnswer::SetStoreState(())
            }
            LeaderCall::ChangeSettings(call) => {
                txn.add(Row::Settings(settings::changed(&self.settings, call.clone(), self.now.wall)?));
                LeaderAnswer::ChangeSettings(())
            }
            LeaderCall::GetRestores(_) => {
                txn.add(Row::Settings(self.settings.clone()));
                LeaderAnswer::GetRestores(Box::new(self.settings.restores()))
            }
            LeaderCall::MoveSafePoints(call) => {
                LeaderAnswer::MoveSafePoints(self.draft_safe_points(call, txn)?)
            }
            LeaderCall::FinalizeUpgrade(call) => LeaderAnswer::FinalizeUpgrade(self.draft_target(call, txn)?),
            LeaderCall::AllocateTimestamps(_)
            | LeaderCall::LookUp(_)
            | LeaderCall::ScanPage(_)
            | LeaderCall::GetStore(_)
            | LeaderCall::GetAllStores(_)
            | LeaderCall::ScatterRegions(_)
            | LeaderCall::Rehearse(_)
            | LeaderCall::ReportWait(_)
            | LeaderCall::VerifyRegion(_)
            | LeaderCall::ListOperations(_) => unreachable!("the queue holds only writes"),
        };
        Ok(Some(answer))
    }

    /// Makes the checks that [`Serving::draft_write`] would make now.
    pub(super) fn rehearse(&self, call: Rehearse) -> Result<()> {
        match call {
            Rehearse::ChangeRegion(request) => self.check_change(&request, 0).map(drop),
            Rehearse::PinRegions(call) => self.pins_for(&call).map(drop),
            Rehearse::SetStoreState(call) => self.change_state(call.store_id, call.state).map(drop),
            Rehearse::ChangeSettings(call) => {
                self.check_settings(&call)?;
                settings::changed(&self.settings, call, self.now.wall).map(drop)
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

    fn draft_registration(&self, record: &StoreRecord, txn: &mut Transaction) -> Result<Registered> {
        // The row of a member has to show its binary, also after a rollback.
        if record.id == StoreId(0) {
            self.check_binary(record)?;
        }
        // No other registration is in this transaction, so no other store gets this id.
        let new_id = self.registry.next_id();
        let keeps_address = |id| self.keeps_address(id, record.id);
        let (store_id, change) = self.registry.register(record, new_id, keeps_address)?;
        self.check_unheard(store_id)?;
        let mut registry = self.registry.clone();
        registry.commit(change.clone());
        txn.add_stores(change);
        Ok(Registered {
            store_id,
            settings: self.settings.clone(),
            stores: registry.members().cloned().collect(),
        })
    }
}

pub(super) fn check_room(waiting_count: usize) -> Result<()> {
    if waiting_count < PLACEMENT_LEADER_WAITING_MAX {
        return Ok(());
    }
    Err(Error::Busy { reason: format!("{waiting_count} requests wait at the placement leader") })
}
