//! Conversions of placement's answers to the operators' protocol.

use proto::{
    admin,
    placement::{OperationKind, OperationRow, OperationState, RegionView},
};
use types::{Region, RegionId, StoreId};

use crate::operator::{ClusterStatus, OperationList, OperationSummary, Problem, Subject, sum_loads};

/// Returns the state of the cluster as the store `own` answers it.
pub(super) fn status_response(
    status: ClusterStatus,
    placement_group: Option<Region>,
    own: StoreId,
) -> admin::ClusterStatusResponse {
    let ClusterStatus { cluster, stores, health, has_only_own_regions, used_bytes, warnings } = status;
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
        has_only_own_regions,
        answered_by_store_id: own.0,
        placement_heard_at_millis: cluster.heard_at.0,
        used_bytes: used_bytes.into_iter().map(|(id, bytes)| (id.0, bytes)).collect(),
        ..Default::default()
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
    admin::RegionProblems { region_id: region_id.0, problems: problems.iter().map(number).collect(), copy_count: None }
}

/// Returns the operations of a cluster, in order of id.
pub(super) fn operations_response(list: OperationList) -> admin::ListOperationsResponse {
    let OperationList { of_regions, drains, is_from_memory } = list;
    let mut operations: Vec<_> =
        of_regions.into_iter().map(OperationRow::from).chain(drains.into_iter().map(operation_row)).collect();
    operations.sort_unstable_by_key(|row| row.id);
    admin::ListOperationsResponse { operations, is_from_memory }
}

pub(super) fn operation_row(summary: OperationSummary) -> OperationRow {
    let OperationSummary { id, subject, state, created, progress_percent, eta_millis, reason, author } =
        summary;
    let (kind, region_id, store_id) = match subject {
        Subject::Split(region_id) => (OperationKind::Split, region_id.0, 0),
        Subject::Drain(store_id) => (OperationKind::Drain, 0, store_id.0),
        Subject::DrainLeaders(store_id) => (OperationKind::DrainLeaders, 0, store_id.0),
    };
    OperationRow {
        id,
        kind: kind.into(),
        state: state.map_or(OperationState::Unspecified, OperationState::from).into(),
        region_id,
        store_id,
        created_at_millis: created.0,
        progress_percent,
        eta_millis,
        reason,
        author,
        ..OperationRow::default()
    }
}

/// Adds vitals to a status, and their rates to the stats of its stores.
#[expect(clippy::cast_possible_truncation, reason = "rates are rounded, and far below 2^53")]
pub(super) fn add_vitals(status: &mut admin::ClusterStatusResponse, all: Vec<admin::Vitals>) {
    let rates = |requests: Option<admin::Requests>| {
        requests.map_or((0, 0), |of| (of.per_second.ceil() as u64, of.bytes_per_second.ceil() as u64))
    };
    for view in &mut status.stores {
        let vitals =
            all.iter().find(|vitals| view.store.as_ref().is_some_and(|row| row.id == vitals.store_id));
        if let (Some(stats), Some(recent)) = (&mut view.stats, vitals.and_then(|vitals| vitals.recent)) {
            (stats.write_count_per_second, stats.write_bytes_per_second) = rates(recent.writes);
            (stats.read_count_per_second, stats.read_bytes_per_second) = rates(recent.reads);
        }
    }
    status.vitals = all;
}

/// Adds to each region its load on all stores.
pub(super) fn add_loads(regions: &mut [RegionView], all: &[admin::Vitals]) {
    let loads = sum_loads(all.iter().flat_map(|vitals| &vitals.regions));
    for view in regions {
        if let Some(load) = view.region.as_ref().and_then(|region| loads.get(&region.id)) {
            (view.write_count_per_second, view.write_bytes_per_second) = (load.writes, load.written_bytes);
            (view.read_count_per_second, view.read_bytes_per_second) = (load.reads, load.read_bytes);
        }
    }
}
