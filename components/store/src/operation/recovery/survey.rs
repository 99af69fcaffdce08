//! The survey: everything that this store knows about its peers, for the plan of a recovery.

use std::collections::{BTreeMap, BTreeSet};

use types::{EntryKind, Index, MergeStep, PeerSurvey, Region, RegionCommand, StoreRecord, StoreSurvey};

use crate::{
    disk::codec::{self, ApplyState, RegionRow},
    handle::Store,
    limits::APPLY_BATCH_BYTES_MAX,
    merge_part::MergePart,
    operation::merge::merged,
};

impl Store {
    /// Returns the report of this store, with the process's address book. It reads the engines, and so blocks.
    pub fn survey(&self, address_book: Vec<StoreRecord>) -> engine::Result<StoreSurvey> {
        let record = address_book.iter().find(|store| store.id == self.ident().store_id).cloned();
        let addresses: BTreeMap<_, _> =
            address_book.into_iter().map(|store| (store.id, store.address)).collect();
        // A store that has joined while this one was away is heard, and is in no book here.
        let mut heard =
            BTreeSet::from_iter(self.inner.lost_stores.heard_stores(self.inner.clock.monotonic()));
        heard.extend(addresses.keys().copied().filter(|id| self.may_live(*id)));
        Ok(StoreSurvey {
            cluster_id: self.ident().cluster_id,
            store_id: self.ident().store_id,
            lost_stores: self.lost_stores(),
            heard_stores: heard.into_iter().collect(),
            addresses,
            peers: self.survey_peers()?,
            record,
            placement: None,
            settings: None,
        })
    }

    fn survey_peers(&self) -> engine::Result<Vec<PeerSurvey>> {
        let mut states: BTreeMap<_, _> = self.inner.log.raft_states_with_ends()?.into_iter().collect();
        let (snapshot, mut surveys) = (self.inner.kv.snapshot(), Vec::new());
        // A peer in quarantine takes no part in its region, and counts as absent.
        for status in self.regions().into_iter().filter(|status| !status.is_quarantined) {
            let region_id = status.id;
            // A peer without data may have no state yet. Its answer to a vote request counts all the same.
            let state = states.remove(&region_id).filter(|state| state.peer_id == status.peer.id);
            let (last, peers) = state.map_or_else(Default::default, |state| {
                let peers = state.configurations.into_iter().last().map(|(_, last)| last.peers);
                ((state.last.term, state.last.index), peers.unwrap_or_default())
            });
            let applied = ApplyState::read(region_id, |key| snapshot.get(key))?;
            let part = MergePart::read(region_id, |key| snapshot.get(key))?;
            let after_merges = match (RegionRow::read(region_id, |key| snapshot.get(key))?, &applied) {
                (Some(row), Some(applied)) => {
                    self.find_merges(row.region, part.as_ref(), applied.position.index, last.1)?
                }
                (None, _) | (_, None) => Vec::new(),
            };
            let leads = status.leader.is_some_and(|leader| leader.id == status.peer.id);
            surveys.push(PeerSurvey {
                region_id,
                peer_id: status.peer.id,
                region: status.region.map(|region| (*region).clone()),
                peers,
                last,
                written_at: applied.map(|state| state.region_clock).unwrap_or_default(),
                is_merging: part.is_some(),
                after_merges,
                is_serving: leads && status.applied.term == status.term,
            });
        }
        Ok(surveys)
    }

    /// Returns the descriptor after each `Absorb` in the log between `applied` and `last`. A forced leader commits them all.
    fn find_merges(
        &self,
        region: Region,
        part: Option<&MergePart>,
        mut applied: Index,
        last: Index,
    ) -> engine::Result<Vec<Region>> {
        let (mut held, mut absorbed) = (BTreeMap::new(), Vec::new());
        if let Some(MergePart::Target { change_id, source }) = part {
            held.insert(*change_id, merged(&region, source));
        }
        while applied < last {
            let entries =
                self.inner.log.read_entries(region.id, applied.next(), last, APPLY_BATCH_BYTES_MAX)?;
            applied = entries.last().map_or(last, |entry| entry.index);
            for entry in entries.into_iter().filter(|entry| entry.kind == EntryKind::Region) {
                let Ok(RegionCommand::Merge(command)) = codec::decode_region_command(entry.payload) else {
                    continue;
                };
                if let MergeStep::Hold { epoch, source } = &command.step {
                    held.insert(
                        command.change_id,
                        merged(&Region { epoch: *epoch, ..region.clone() }, source),
                    );
                } else if let MergeStep::Absorb { .. } = command.step {
                    absorbed.extend(held.remove(&command.change_id));
                }
            }
        }
        Ok(absorbed)
    }
}
