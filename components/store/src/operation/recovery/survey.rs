//! The survey: everything that this store knows about its peers, for the plan of a recovery.

use std::collections::BTreeMap;

use types::{PeerSurvey, StoreRecord, StoreSurvey};

use crate::{Store, codec::ApplyState, operation::MergePart};

impl Store {
    /// Returns the report of this store, with the process's address book. It reads the engines, and so blocks.
    pub fn survey(&self, address_book: Vec<StoreRecord>) -> engine::Result<StoreSurvey> {
        let addresses: BTreeMap<_, _> =
            address_book.into_iter().map(|store| (store.id, store.address)).collect();
        Ok(StoreSurvey {
            cluster_id: self.ident().cluster_id,
            store_id: self.ident().store_id,
            lost_stores: self.lost_stores(),
            heard_stores: addresses.keys().copied().filter(|id| self.may_live(*id)).collect(),
            addresses,
            peers: self.survey_peers()?,
        })
    }

    fn survey_peers(&self) -> engine::Result<Vec<PeerSurvey>> {
        let mut states: BTreeMap<_, _> = self.inner.log.raft_states_with_ends()?.into_iter().collect();
        let mut surveys = Vec::new();
        for picture in self.regions() {
            let region_id = picture.id;
            // A peer without data may have no state yet. Its answer to a vote request counts all the same.
            let state = states.remove(&region_id).filter(|state| state.peer_id == picture.peer.id);
            let (last, peers) = state.map_or_else(Default::default, |state| {
                let peers = state.configurations.into_iter().last().map(|(_, last)| last.peers);
                ((state.last.term, state.last.index), peers.unwrap_or_default())
            });
            let applied = ApplyState::read(region_id, |key| self.inner.kv.get(key))?;
            let leads = picture.leader.is_some_and(|leader| leader.id == picture.peer.id);
            surveys.push(PeerSurvey {
                region_id,
                peer_id: picture.peer.id,
                region: picture.region.map(|region| (*region).clone()),
                peers,
                last,
                written_at: applied.map(|state| state.region_clock).unwrap_or_default(),
                is_merging: MergePart::read(region_id, |key| self.inner.kv.get(key))?.is_some(),
                is_serving: leads && picture.applied.term == picture.term,
            });
        }
        Ok(surveys)
    }
}
