//! The settings and ids with which a cluster begins.

use types::{ClusterId, ClusterSettings, ClusterVersion, KeyMode, Region, StoreId, StoreRecord, WallTime};

use crate::core::limits::{FIRST_ID, MERGE_AFTER, REPLACE_AFTER, SESSION_LIFE};

/// Voters of a region of a new cluster.
const VOTER_COUNT: u32 = 3;

/// The facts that the agent and the placement leader of a store know without any row.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub cluster_id: ClusterId,
    /// The key mode from `init`.
    pub key_mode: KeyMode,
    /// The version that the store had saved at its start. That of the bootstrap store is the first one of the cluster.
    pub version: ClusterVersion,
    pub record: StoreRecord,
    /// Seeds request ids and the scheduler.
    pub seed: u64,
}

impl Identity {
    /// Returns the settings that an agent assumes until a placement leader has answered.
    pub(crate) fn assumed_settings(&self) -> ClusterSettings {
        ClusterSettings {
            cluster_id: self.cluster_id,
            key_mode: self.key_mode,
            cluster_version: self.version,
            target_version: self.version,
            is_balancing: true,
            replace_after: REPLACE_AFTER,
            session_life: SESSION_LIFE,
            ..ClusterSettings::default()
        }
    }

    /// Returns the settings that the first placement leader ever writes.
    pub(crate) fn first_settings(&self, created: WallTime) -> ClusterSettings {
        ClusterSettings {
            created,
            voter_count: VOTER_COUNT,
            merge_after: MERGE_AFTER,
            ..self.assumed_settings()
        }
    }
}

/// Returns the first id above those of the first store and its regions.
pub(crate) fn first_free_id(cluster_id: ClusterId, store_id: StoreId, regions: &[Region]) -> u64 {
    let used = regions.iter().flat_map(|region| {
        region
            .peers
            .iter()
            .flat_map(|peer| [cluster_id.number_of(peer.id), peer.store_id.0])
            .chain([region.id.0])
    });
    used.chain([store_id.0]).fold(FIRST_ID - 1, u64::max) + 1
}

#[cfg(test)]
mod tests {
    use types::{Epoch, KeyRange, PeerId, PeerIdentity, PeerRole, RegionId};

    use super::*;

    #[test]
    fn free_ids_begin_above_everything() {
        let region = |id: u64, peer_id: u64| Region {
            id: RegionId(id),
            range: KeyRange::ALL,
            epoch: Epoch::FIRST,
            peers: vec![PeerIdentity {
                id: PeerId(peer_id),
                store_id: StoreId(1_000),
                role: PeerRole::Voter,
            }],
        };
        let cluster_id = ClusterId(u64::MAX);
        let long = cluster_id.peer_id(1_002).0;
        assert_eq!(first_free_id(cluster_id, StoreId(1), &[region(2, long)]), 1_003, "other ids stay short");
        assert_eq!(first_free_id(cluster_id, StoreId(1_000), &[region(1, 1_001), region(2, 1_002)]), 1_003);
        assert_eq!(first_free_id(cluster_id, StoreId(5_000), &[region(1, 1_001)]), 5_001);
        assert_eq!(first_free_id(cluster_id, StoreId(0), &[]), FIRST_ID);
    }
}
