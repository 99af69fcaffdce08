//! Routes to regions, as placement answers stores and operators, and the reports of leaders from which it makes them.

use types::{LeaderReport, PeerId, Region, RegionRoute, RegionSize, Soundness, Term, WallTime};

use super::{Error, Result, all, required};
use crate::placement as wire;

message_fields! { RegionRoute => wire::RegionView, LeaderReport => wire::LeaderReport }

impl From<RegionRoute> for wire::RegionView {
    fn from(route: RegionRoute) -> wire::RegionView {
        wire::RegionView {
            region: Some(route.region.into()),
            leader_peer_id: route.leader.map_or(0, |leader| leader.id.0),
            stand_in_peer_id: route.stand_in.map_or(0, |peer| peer.id.0),
            down_peers: route.down_peers.into_iter().map(Into::into).collect(),
            pending_peers: route.pending_peers.into_iter().map(|id| id.0).collect(),
            size_bytes: route.size.size_bytes,
            key_count: route.size.key_count,
            verified_at_millis: route.soundness.verified.0,
            is_disputed: route.soundness.is_disputed,
            pins: route.pins.into_iter().map(Into::into).collect(),
            damaged_peers: route.soundness.corrupt_peers.into_iter().map(|id| id.0).collect(),
            ..Default::default()
        }
    }
}

impl TryFrom<wire::RegionView> for RegionRoute {
    type Error = Error;

    fn try_from(view: wire::RegionView) -> Result<RegionRoute> {
        let region = Region::try_from(required(view.region, "RegionView", "region")?)?;
        Ok(RegionRoute {
            leader: region.find_peer(PeerId(view.leader_peer_id)),
            stand_in: region.find_peer(PeerId(view.stand_in_peer_id)),
            region,
            down_peers: view.down_peers.into_iter().map(Into::into).collect(),
            pending_peers: view.pending_peers.into_iter().map(PeerId).collect(),
            size: RegionSize { size_bytes: view.size_bytes, key_count: view.key_count },
            pins: all(view.pins)?,
            soundness: Soundness {
                verified: WallTime(view.verified_at_millis),
                is_disputed: view.is_disputed,
                corrupt_peers: view.damaged_peers.into_iter().map(PeerId).collect(),
            },
        })
    }
}

impl From<LeaderReport> for wire::LeaderReport {
    fn from(lead: LeaderReport) -> wire::LeaderReport {
        wire::LeaderReport {
            region: Some(lead.region.into()),
            leader_peer_id: lead.leader.id.0,
            term: lead.term.0,
            down_peers: lead.down_peers.into_iter().map(Into::into).collect(),
            pending_peers: lead.pending_peers.into_iter().map(|id| id.0).collect(),
            size_bytes: lead.size.size_bytes,
            key_count: lead.size.key_count,
            ..Default::default()
        }
    }
}

impl TryFrom<wire::LeaderReport> for LeaderReport {
    type Error = Error;

    fn try_from(lead: wire::LeaderReport) -> Result<LeaderReport> {
        let region = Region::try_from(required(lead.region, "LeaderReport", "region")?)?;
        let leader = region.find_peer(PeerId(lead.leader_peer_id)).ok_or(Error::Inconsistent {
            message: "LeaderReport",
            reason: "the leader is not a peer of its region",
        })?;
        Ok(LeaderReport {
            region,
            leader,
            term: Term(lead.term),
            down_peers: lead.down_peers.into_iter().map(Into::into).collect(),
            pending_peers: lead.pending_peers.into_iter().map(PeerId).collect(),
            size: RegionSize { size_bytes: lead.size_bytes, key_count: lead.key_count },
        })
    }
}

impl From<PeerId> for wire::DownPeer {
    fn from(id: PeerId) -> wire::DownPeer {
        wire::DownPeer { peer_id: id.0, down_seconds: 0 }
    }
}

impl From<wire::DownPeer> for PeerId {
    fn from(peer: wire::DownPeer) -> PeerId {
        PeerId(peer.peer_id)
    }
}
