//! Conversions of placement's answers to the operators' protocol.

use proto::admin;
use types::{Region, RegionId, StoreId};

use crate::operator::{ClusterStatus, Problem};

/// Returns the state of the cluster as the store `own` answers it.
pub(super) fn status_response(
    status: ClusterStatus,
    placement_group: Option<Region>,
    own: StoreId,
) -> admin::ClusterStatusResponse {
    let ClusterStatus { cluster, stores, health, used_bytes, warnings } = status;
    admin::ClusterStatusResponse {
        settings: Some(cluster.settings.into()),
        placement_group: placement_group.map(Into::into),
        placement_leader_store_id: cluster.placement_leader.map_or(0, |store| store.0),
        region_count: health.region_count as u64,
        regions_without_leader_count: health.without_leader_count as u64,
        regions_without_majority_count: health.without_majority_count as u64,
        regions_with_few_copies_count: health.few_copies_count as u64,
        is_from_memory: stores.is_from_memory,
        stores: stores.pictures.into_iter().map(Into::into).collect(),
        warnings,
        answered_by_store_id: own.0,
        used_bytes: used_bytes.into_iter().map(|(id, bytes)| (id.0, bytes)).collect(),
    }
}

/// Returns the problems of a region.
pub(super) fn region_problems(region_id: RegionId, problems: &[Problem]) -> admin::RegionProblems {
    let number = |problem: &Problem| {
        i32::from(match problem {
            Problem::NoMajority => admin::RegionProblem::NoMajority,
            Problem::NoLeader => admin::RegionProblem::NoLeader,
            Problem::FewCopies => admin::RegionProblem::FewCopies,
            Problem::Behind => admin::RegionProblem::Behind,
        })
    };
    admin::RegionProblems { region_id: region_id.0, problems: problems.iter().map(number).collect() }
}
