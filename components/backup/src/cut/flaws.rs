//! Corrupt and disputed replicas in a cut. A cut proves that a replica is up to date, not that its data is correct, so it also asks
//! [`types::ReplicaSet`]. A disputed region is still copied, because one wrong value must not stop the backups of all other keys.

use types::{KeyRange, RegionRoute};

use super::Reports;
use crate::{Result, Stores};

/// The end of the state of a piece that may have come from a wrong replica. With it the state equals none of an undisputed
/// region, so no later backup of any version takes its chunks for correct ones.
const DISPUTED: &str = "/disputed";

/// The same for a piece of which nobody could say whether it is disputed.
pub(crate) const UNCHECKED: &str = "/unchecked";

/// The regions that are disputed or have a corrupt replica.
#[derive(Default)]
pub(crate) struct Flaws(Vec<RegionRoute>);

impl Flaws {
    pub(crate) async fn fetch(stores: &impl Stores, range: &KeyRange) -> Result<Flaws> {
        stores.flawed_regions(range).await.map(Flaws)
    }

    /// Removes the peers that must not be read.
    pub(super) fn drop_corrupt(&self, taken: &mut Reports) {
        let heard: Vec<_> = taken.keys().copied().collect();
        for route in &self.0 {
            let replicas = route.replicas(|store_id| heard.contains(&store_id));
            for peer in route.region.peers.iter().filter(|peer| !replicas.may_read(peer)) {
                if let Some(report) = taken.get_mut(&peer.store_id) {
                    report.peers.retain(|it| it.region.find_peer(peer.id).is_none());
                }
            }
        }
    }

    /// Marks the state of a piece if some of its keys are disputed. The region may have split since, so ids would not do.
    pub(crate) fn mark(&self, keys: &KeyRange, state: &mut String) {
        if !state.ends_with(DISPUTED) && self.disputed().any(|route| route.region.range.overlaps(keys)) {
            state.push_str(DISPUTED);
        }
    }

    pub(super) fn disputed(&self) -> impl Iterator<Item = &RegionRoute> {
        self.0.iter().filter(|route| route.replicas(|_| true).is_disputed)
    }
}

/// Returns the id of the region in a state, if the state is marked as disputed.
pub(crate) fn disputed_region(state: &str) -> Option<u64> {
    state.strip_suffix(DISPUTED)?.split('/').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use types::{
        BackupPeer, CutReport, Epoch, LogPosition, PeerId, PeerIdentity, PeerRole, Region, RegionId,
        RegionSize, Soundness, StoreId,
    };

    use super::*;

    #[test]
    fn a_corrupt_replica_is_read_only_if_no_healthy_one_answers() {
        let peers =
            [1, 2, 3].map(|id| PeerIdentity { id: PeerId(id), store_id: StoreId(id), role: PeerRole::Voter });
        let region =
            Region { id: RegionId::FIRST, range: KeyRange::ALL, epoch: Epoch::FIRST, peers: peers.into() };
        let peer = BackupPeer {
            region: region.clone(),
            applied: LogPosition::default(),
            is_frozen: false,
            size_bytes: 0,
        };
        let flaws = Flaws(vec![RegionRoute {
            region,
            leader: None,
            stand_in: None,
            down_peers: Vec::new(),
            pending_peers: Vec::new(),
            size: RegionSize::default(),
            soundness: Soundness { corrupt_peers: vec![PeerId(1), PeerId(2)], ..Soundness::default() },
            pins: Vec::new(),
        }]);
        let sources = |answering: &[u64]| {
            let report = || CutReport { peers: vec![peer.clone()], ..CutReport::default() };
            let mut taken: Reports = answering.iter().map(|id| (StoreId(*id), report())).collect();
            flaws.drop_corrupt(&mut taken);
            Vec::from_iter(taken.iter().filter(|(_, it)| !it.peers.is_empty()).map(|(id, _)| id.0))
        };
        assert_eq!(sources(&[1, 2, 3]), [3]);
        assert_eq!(sources(&[1, 2]), [1, 2]);
    }
}
