//! Conversions of placement's answers to PD's protocol.

use placement::{OperationKind, OperationState, OperationStatus};
use proto::{metapb, pdpb};
use transport::Credentials;
use types::{
    ClusterId, PeerId, RegionRoute, StoreRecord, StoreState, StoreStatus, WallTime, txn::SafePoints,
};

/// The version of TiKV whose interface the store serves. Clients compare it with the version that they need.
pub(crate) const PUBLIC_VERSION: &str = "8.5.0";

/// Returns the header of a response.
pub(crate) fn header(cluster_id: ClusterId) -> pdpb::ResponseHeader {
    pdpb::ResponseHeader { cluster_id: cluster_id.0, error: None }
}

/// Returns the header of a response with an error.
pub(crate) fn refusal(cluster_id: ClusterId, kind: pdpb::ErrorType, message: String) -> pdpb::ResponseHeader {
    let error = pdpb::Error { r#type: kind.into(), message };
    pdpb::ResponseHeader { cluster_id: cluster_id.0, error: Some(error) }
}

/// Converts a store to a member of PD. Its address is a URL, which some clients need here.
pub(crate) fn member(record: &StoreRecord, credentials: &Credentials) -> pdpb::Member {
    let url = credentials.url(&record.address);
    pdpb::Member {
        name: format!("store-{}", record.id),
        member_id: record.id.0,
        peer_urls: vec![url.clone()],
        client_urls: vec![url],
    }
}

/// Converts a store. Its address has no scheme, which some clients need here.
pub(crate) fn store(status: StoreStatus) -> metapb::Store {
    let StoreStatus { record, last_heard, .. } = status;
    let (state, stage) = match record.state {
        StoreState::Up => (metapb::StoreState::Up, metapb::NodeState::Serving),
        StoreState::Draining => (metapb::StoreState::Offline, metapb::NodeState::Removing),
        StoreState::Removed => (metapb::StoreState::Tombstone, metapb::NodeState::Removed),
    };
    let labels = record.labels.into_iter().map(|(key, value)| metapb::StoreLabel { key, value });
    metapb::Store {
        id: record.id.0,
        peer_address: record.address.clone(),
        address: record.address,
        state: state.into(),
        labels: labels.collect(),
        version: PUBLIC_VERSION.to_owned(),
        status_address: record.status_address,
        git_hash: format!("sheaf-{}", record.version),
        start_timestamp: i64::try_from(record.started.as_secs()).unwrap_or(i64::MAX),
        last_heartbeat: i64::try_from(last_heard.0.saturating_mul(1_000_000)).unwrap_or(i64::MAX),
        node_state: stage.into(),
    }
}

/// Converts a store's load.
pub(crate) fn stats(status: &StoreStatus) -> Option<pdpb::StoreStats> {
    status.load.map(|load| pdpb::StoreStats {
        store_id: status.record.id.0,
        capacity: load.capacity_bytes,
        available: load.available_bytes,
        region_count: u32::try_from(load.region_count).unwrap_or(u32::MAX),
    })
}

/// Returns a region with its leader. Like PD, it names the last leader while there is none. Some clients never look up
/// a region again that had no leader, and every client corrects a wrong leader after `not_leader`.
pub(crate) fn region(route: RegionRoute) -> pdpb::Region {
    let (down_peers, pending_peers) = peers_of(&route);
    pdpb::Region {
        leader: route.leader_or_stand_in().map(Into::into),
        region: Some(route.region.into()),
        down_peers,
        pending_peers,
    }
}

/// The same, as the answer to a question for one region.
pub(crate) fn region_response(
    header: pdpb::ResponseHeader,
    route: Option<RegionRoute>,
) -> pdpb::GetRegionResponse {
    let found = route.map(region).unwrap_or_default();
    pdpb::GetRegionResponse {
        header: Some(header),
        region: found.region,
        leader: found.leader,
        down_peers: found.down_peers,
        pending_peers: found.pending_peers,
    }
}

/// The same, in the answer to many questions.
pub(crate) fn queried_region(route: RegionRoute) -> pdpb::RegionResponse {
    let found = region(route);
    pdpb::RegionResponse {
        region: found.region,
        leader: found.leader,
        down_peers: found.down_peers,
        pending_peers: found.pending_peers,
    }
}

/// Returns an operation in the form of `GetOperator`.
pub(crate) fn operator(header: pdpb::ResponseHeader, status: &OperationStatus) -> pdpb::GetOperatorResponse {
    let state = match status.state {
        OperationState::Running => pdpb::OperatorStatus::Running,
        OperationState::Done => pdpb::OperatorStatus::Success,
        OperationState::Cancelled | OperationState::Failed => pdpb::OperatorStatus::Cancel,
    };
    let (kind, desc) = match status.kind() {
        OperationKind::MovePeers => ("move-peers", status.reason.clone()),
        OperationKind::TransferLeader => ("transfer-leader", status.reason.clone()),
        OperationKind::Merge => ("merge", status.reason.clone()),
        // Clients that wait for a region to be scattered look for these very words.
        OperationKind::Scatter => ("scatter", "scatter-region".to_owned()),
    };
    pdpb::GetOperatorResponse {
        header: Some(header),
        region_id: status.operation.region_id.0,
        desc: desc.into(),
        status: state.into(),
        kind: kind.into(),
    }
}

/// Returns the safe points of the services that have not expired.
pub(crate) fn barriers(points: &SafePoints, now: WallTime) -> Vec<pdpb::GcBarrierInfo> {
    let live = points.services.iter().filter(|(_, point)| point.expires > now);
    live.map(|(name, point)| pdpb::GcBarrierInfo {
        barrier_id: name.clone(),
        barrier_ts: point.ts.0,
        ttl_seconds: i64::try_from((point.expires.0 - now.0) / 1_000).unwrap_or(i64::MAX),
    })
    .collect()
}

fn peers_of(route: &RegionRoute) -> (Vec<pdpb::PeerStats>, Vec<metapb::Peer>) {
    let find = |ids: &[PeerId]| -> Vec<metapb::Peer> {
        ids.iter().filter_map(|id| route.region.find_peer(*id)).map(Into::into).collect()
    };
    // How long a peer has been down is its leader's knowledge; clients only look whether it is named.
    let down =
        find(&route.down_peers).into_iter().map(|peer| pdpb::PeerStats { peer: Some(peer), down_seconds: 0 });
    (down.collect(), find(&route.pending_peers))
}
