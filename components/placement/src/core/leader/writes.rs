//! Writes: the calls that wait in the placement leader's queue. Each drafts its rows and its answer when a transaction takes it.

use types::{Drain, StoreId, StoreRecord, StoreState};

use super::{
    check_room, cluster::settings, pins::checks::pins_for, serving::Serving, transaction::Transaction,
};
use crate::core::{
    api::{
        Result,
        protocol::Caller,
        request::{LeaderAnswer, LeaderCall, Registered, Rehearse, SetStoreState},
    },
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
            LeaderCall::PinRegions(call) => return self.pins.draft_request(&self.cluster, call, txn),
            LeaderCall::CancelOperation(call) => return self.cluster.draft_cancel(call.operation_id, txn),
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
                LeaderAnswer::RetireLostStore(self.cluster.retire_lost(call.store_id, txn)?)
            }
            LeaderCall::SetStoreState(SetStoreState { store_id, state, author }) => {
                let mut change = self.cluster.change_state(*store_id, *state)?;
                change.records.iter_mut().for_each(|record| self.note_drain(record, author, txn));
                txn.add_stores(change);
                LeaderAnswer::SetStoreState(())
            }
            LeaderCall::ChangeSettings(call) => {
                txn.add(Row::Settings(settings::changed(
                    &self.cluster.settings,
                    call.clone(),
                    self.cluster.now.wall,
                )?));
                LeaderAnswer::ChangeSettings(())
            }
            LeaderCall::GetRestores(_) => {
                txn.add(Row::Settings(self.cluster.settings.clone()));
                LeaderAnswer::GetRestores(Box::new(self.cluster.settings.clone().into()))
            }
            LeaderCall::MoveSafePoints(call) => LeaderAnswer::MoveSafePoints(
                self.cluster.draft_safe_points(call, &self.timestamps.tso, txn)?,
            ),
            LeaderCall::FinalizeUpgrade(call) => {
                LeaderAnswer::FinalizeUpgrade(self.cluster.draft_target(call, txn)?)
            }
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
            Rehearse::PinRegions(call) => pins_for(&self.cluster, &call).map(drop),
            Rehearse::SetStoreState(call) => self.cluster.change_state(call.store_id, call.state).map(drop),
            Rehearse::ChangeSettings(call) => {
                self.cluster.check_settings(&call)?;
                settings::changed(&self.cluster.settings, call, self.cluster.now.wall).map(drop)
            }
        }
    }

    /// Notes the beginning or the end of a drain in the record of a store whose state changes.
    fn note_drain(&self, record: &mut StoreRecord, author: &str, txn: &mut Transaction) {
        let regions = self.cluster.all_regions();
        let peer_count = regions.filter(|region| region.find_peer_on(record.id).is_some()).count() as u64;
        match record.state {
            StoreState::Draining => {
                let (operation_id, author, began) = (txn.lease(1), author.to_owned(), self.cluster.now.wall);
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
            self.cluster.check_binary(record)?;
        }
        // No other registration is in this transaction, so no other store gets this id.
        let new_id = self.cluster.registry.next_id();
        let keeps_address = |id| self.cluster.keeps_address(id, record.id);
        let (store_id, change) = self.cluster.registry.register(record, new_id, keeps_address)?;
        self.cluster.check_unheard(store_id)?;
        let mut registry = self.cluster.registry.clone();
        registry.commit(change.clone());
        txn.add_stores(change);
        Ok(Registered {
            store_id,
            settings: self.cluster.settings.clone(),
            stores: registry.members().cloned().collect(),
        })
    }
}
