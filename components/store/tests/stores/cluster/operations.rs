//! The requests of placement and operators: changes of peers, and splits.

use std::time::Duration;

use bytes::Bytes;
use store::{AdminAction, AdminRequest, Result, SplitKeys};
use types::{Goal, PeerId, PeerIdentity, PeerRole, RegionId, Split, SplitChild, StoreId};

use super::{
    Cluster, FIRST_STORE,
    requests::{Pending, pending},
};

/// The region that [`Cluster::split_at`] makes.
pub(crate) const CHILD: RegionId = RegionId(10);

pub(crate) fn to_peers(peers: Vec<PeerIdentity>, change_id: u64) -> AdminAction {
    AdminAction::Goal { goal: Goal::Peers(peers), epoch: None, change_id }
}

pub(crate) fn led_on(store: StoreId) -> AdminAction {
    AdminAction::Goal { goal: Goal::Leader(store), epoch: None, change_id: 0 }
}

impl Cluster {
    pub(crate) fn admin(&mut self, to: StoreId, action: AdminAction) -> Result<()> {
        let pending = self.start_admin(to, action);
        self.settle();
        self.finish(pending)
    }

    pub(crate) fn start_admin(&mut self, to: StoreId, action: AdminAction) -> Pending<()> {
        let (pending, responder) = pending();
        let request = AdminRequest { region_id: RegionId::FIRST, action, responder };
        self.stores[&to].store.admin(request);
        pending
    }

    /// Sends a request of an operator to a store's peer of a region.
    pub(crate) fn admin_of(&mut self, to: StoreId, region_id: RegionId, action: AdminAction) -> Result<()> {
        let (pending, responder) = pending();
        self.stores[&to].store.admin(AdminRequest { region_id, action, responder });
        self.finish(pending)
    }

    /// Gives region 2 a voter on each of three stores.
    pub(crate) fn grow_to_three_voters(&mut self) {
        let mut peers = self.region(FIRST_STORE).peers.clone();
        peers.extend([1_001, 1_002].map(|store| PeerIdentity {
            id: PeerId(store + 1_000),
            store_id: StoreId(store),
            role: PeerRole::Voter,
        }));
        let action = to_peers(peers.clone(), 1);
        self.admin(FIRST_STORE, action).expect("the leader takes the change on");
        self.advance(Duration::from_secs(2));
        assert_eq!(self.region(FIRST_STORE).peers, peers);
    }

    /// Changes the peers of region 2 to these, and waits for the end of the change.
    pub(crate) fn set_peers(&mut self, leader: StoreId, change_id: u64, peers: &[(u64, StoreId)]) {
        let peers = voters(peers);
        let action = to_peers(peers.clone(), change_id);
        self.admin(leader, action).expect("the leader takes the change on");
        self.advance(Duration::from_secs(2));
        assert_eq!(self.region(leader).peers, peers);
    }

    /// Asks the leader of a region for a change to these peers, and waits for its end.
    pub(crate) fn move_region(&mut self, region_id: RegionId, change_id: u64, peers: &[(u64, StoreId)]) {
        let peers = voters(peers);
        let leader = self.leader(region_id).expect("the region has a leader");
        let action = to_peers(peers.clone(), change_id);
        assert_eq!(self.admin_of(leader, region_id, action), Ok(()));
        self.advance(Duration::from_secs(2));
        let leader = self.leader(region_id).expect("the region has a leader");
        let region = self.status(leader, region_id).and_then(|status| status.region);
        assert_eq!(region.expect("it leads").peers, peers);
    }

    /// Returns a split of region 2 at a key. The child is region 10, and the ids of its peers follow from those of
    /// their stores.
    pub(crate) fn split_at(&self, leader: StoreId, key: &'static str, change_id: u64) -> AdminAction {
        let region = self.region(leader);
        let peer_ids = region.peers.iter().map(|peer| PeerId(peer.store_id.0 * 10)).collect();
        let child = SplitChild { start_key: Bytes::from(key), region_id: CHILD, peer_ids };
        AdminAction::Split(Split {
            change_id,
            epoch: region.epoch,
            leader_stores: vec![leader],
            children: vec![child],
        })
    }

    /// Splits `count` regions off region 2, whose leader is on `leader`. That store also leads the new regions. Waits
    /// until all their peers exist.
    pub(crate) fn split_into(&mut self, leader: StoreId, count: u64) -> Vec<RegionId> {
        if count == 0 {
            return Vec::new();
        }
        self.split_in_turns(leader, count, vec![leader])
    }

    /// Does the same as `split_into`, but the stores in `leaders` take turns to lead the new regions.
    pub(crate) fn split_in_turns(
        &mut self,
        leader: StoreId,
        count: u64,
        leader_stores: Vec<StoreId>,
    ) -> Vec<RegionId> {
        let region = self.region(leader);
        let ids: Vec<_> = (0..count).map(|at| RegionId(100 + at)).collect();
        let child = |id: &RegionId| SplitChild {
            start_key: Bytes::from(format!("k{:06}", id.0)),
            region_id: *id,
            peer_ids: region.peers.iter().map(|peer| PeerId(id.0 * 10_000 + peer.store_id.0)).collect(),
        };
        let split = Split {
            change_id: 99,
            epoch: region.epoch,
            leader_stores,
            children: ids.iter().map(child).collect(),
        };
        self.admin(leader, AdminAction::Split(split)).expect("the split is carried out");
        self.advance(Duration::from_millis(200));
        ids
    }

    pub(crate) fn find_split_keys(
        &mut self,
        to: StoreId,
        region_id: RegionId,
        part_count: u32,
    ) -> Result<SplitKeys> {
        let (pending, responder) = pending();
        self.stores[&to].store.find_split_keys(region_id, part_count, responder);
        self.finish(pending)
    }
}

fn voters(peers: &[(u64, StoreId)]) -> Vec<PeerIdentity> {
    peers
        .iter()
        .map(|&(id, store_id)| PeerIdentity { id: PeerId(id), store_id, role: PeerRole::Voter })
        .collect()
}
