//! Conversions of placement's answers to the operators' protocol.

use proto::{
    admin,
    placement::{OperationKind, OperationRow, OperationState, RegionView},
};
use types::{Region, RegionId, StoreId};

use crate::{
    local_operations::{OperationSummary, Subject},
    operator::{ClusterSummary, OperationList, Problem, RegionHealth, Share, take_sizes},
    stats::sampler::sum_loads,
};

/// Returns the state of the cluster as the store `own` answers it.
pub(crate) fn status_response(
    status: ClusterSummary,
    placement_group: Option<Region>,
    own: StoreId,
) -> admin::ClusterStatusResponse {
    let ClusterSummary { cluster, stores, health, has_only_own_regions, replicas_wanted, warnings } = status;
    let by_store =
        |part: fn(&Share) -> u64| health.shares.iter().map(|(id, share)| (id.0, part(share))).collect();
    let txn_range = cluster.settings.key_mode.txn_range();
    let largest_region = health.largest.as_ref().map(|route| admin::LargestRegion {
        region_id: route.region.id.0,
        size_bytes: route.size.size_bytes,
        has_versions: txn_range.is_some_and(|range| range.overlaps(&route.region.range)),
    });
    admin::ClusterStatusResponse {
        settings: Some(cluster.settings.into()),
        placement_group: placement_group.map(Into::into),
        placement_leader_store_id: cluster.placement_leader.map_or(0, |store| store.0),
        region_count: health.region_count,
        regions_without_leader_count: health.count(Problem::NoLeader),
        regions_without_majority_count: health.count(Problem::NoMajority),
        regions_without_writes_count: health.count(Problem::NoWrites),
        regions_without_reads_count: health.count(Problem::NoReads),
        regions_with_few_copies_count: health.count(Problem::FewReplicas),
        regions_damaged_count: health.count(Problem::Corrupt),
        regions_unverified_count: health.unverified_count,
        regions_verified_count: health.verified_count,
        copies_wanted: narrow(replicas_wanted),
        copy_count_min: narrow(health.replica_count_min.unwrap_or_default()),
        placement_group_problems: numbers(&health.placement_group_problems),
        vital_zones: health.vital_zones.iter().cloned().collect(),
        machines: Some(admin::Machines {
            count: narrow(stores.machine_count()),
            vital: health.vital_machines.iter().cloned().collect(),
        }),
        is_from_memory: stores.is_from_memory,
        stores: stores.statuses.into_iter().map(Into::into).collect(),
        warnings,
        has_only_own_regions,
        answered_by_store_id: own.0,
        placement_heard_at_millis: cluster.heard_at.0,
        used_bytes: by_store(|share| share.size_bytes),
        region_counts: by_store(|share| share.region_count),
        leader_counts: by_store(|share| share.leader_count),
        pinned_counts: by_store(|share| share.pinned_count),
        largest_region,
        ..Default::default()
    }
}

/// Returns the problems of a region.
pub(crate) fn region_problems(region_id: RegionId, health: &RegionHealth) -> admin::RegionProblems {
    let (problems, copy_count) = (numbers(&health.problems), Some(narrow(health.replica_count)));
    admin::RegionProblems { region_id: region_id.0, problems, copy_count }
}

fn narrow(count: usize) -> u32 {
    count.try_into().unwrap_or(u32::MAX)
}

fn numbers(problems: &[Problem]) -> Vec<i32> {
    let number = |problem: &Problem| {
        i32::from(match problem {
            Problem::NoMajority => admin::RegionProblem::NoMajority,
            Problem::NoWrites => admin::RegionProblem::NoWrites,
            Problem::NoReads => admin::RegionProblem::NoReads,
            Problem::NoLeader => admin::RegionProblem::NoLeader,
            Problem::Corrupt => admin::RegionProblem::Damaged,
            Problem::FewReplicas => admin::RegionProblem::FewCopies,
            Problem::Behind => admin::RegionProblem::Behind,
        })
    };
    problems.iter().map(number).collect()
}

/// Returns the operations of a cluster, in order of id.
pub(crate) fn operations_response(list: OperationList) -> admin::ListOperationsResponse {
    let OperationList { of_regions, drains, is_from_memory } = list;
    let mut operations: Vec<_> =
        of_regions.into_iter().map(OperationRow::from).chain(drains.into_iter().map(operation_row)).collect();
    operations.sort_unstable_by_key(|row| row.id);
    admin::ListOperationsResponse { operations, is_from_memory }
}

pub(crate) fn operation_row(summary: OperationSummary) -> OperationRow {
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

/// Adds the stats of the stores to a status, and fills in each store's rates.
#[expect(clippy::cast_possible_truncation, reason = "rates are rounded, and far below 2^53")]
pub(crate) fn add_stats(status: &mut admin::ClusterStatusResponse, all: Vec<admin::Vitals>) {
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

/// Adds to each region its load on all stores, and the size that its leader estimates now.
pub(crate) fn add_loads(regions: &mut [RegionView], mut all: Vec<admin::Vitals>) {
    let sizes = take_sizes(&mut all);
    let loads = sum_loads(all.iter().flat_map(|vitals| &vitals.regions));
    for view in regions {
        if let Some(size) = view.region.as_ref().and_then(|region| sizes.get(&RegionId(region.id))) {
            (view.size_bytes, view.key_count) = (size.size_bytes, size.key_count);
        }
        if let Some(load) = view.region.as_ref().and_then(|region| loads.get(&region.id)) {
            (view.write_count_per_second, view.write_bytes_per_second) = (load.writes, load.written_bytes);
            (view.read_count_per_second, view.read_bytes_per_second) = (load.reads, load.read_bytes);
        }
    }
}
