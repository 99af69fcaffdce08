//! Surveys, plans and orders of a recovery.

use types::{
    ClusterId, Index, PeerId, PeerSurvey, PlacementSurvey, RecoveryOrder, RecoveryPlan, RegionId, StoreId,
    StoreSurvey, StrandedRegion, Term, WallTime,
};

use super::{Error, Field, Result, all, required};
use crate::admin::{
    self as wire,
    recovery_order::{Force, Ids, Order, Regions, Stores},
};

messages! {
    RecoveryPlan => wire::RecoveryPlan { cluster_id, lost_stores as lost_store_ids, regions, lost_ranges }
    PlacementSurvey => wire::PlacementSurvey { stores as store_ids, regions }
}

message_fields! { StrandedRegion => wire::StrandedRegion }

fn each<A, B>(items: Vec<A>, convert: impl Fn(A) -> B) -> Vec<B> {
    items.into_iter().map(convert).collect()
}

impl From<StoreSurvey> for wire::StoreSurvey {
    fn from(survey: StoreSurvey) -> wire::StoreSurvey {
        wire::StoreSurvey {
            cluster_id: survey.cluster_id.0,
            store_id: survey.store_id.0,
            addresses: survey.addresses.into_iter().map(|(id, address)| (id.0, address)).collect(),
            lost_store_ids: survey.lost_stores.into_wire(),
            heard_store_ids: survey.heard_stores.into_wire(),
            peers: each(survey.peers, Into::into),
            record: survey.record.map(Into::into),
            placement: survey.placement.map(Into::into),
            settings: survey.settings.map(|settings| (*settings).into()),
        }
    }
}

impl TryFrom<wire::StoreSurvey> for StoreSurvey {
    type Error = Error;

    fn try_from(survey: wire::StoreSurvey) -> Result<StoreSurvey> {
        Ok(StoreSurvey {
            cluster_id: ClusterId(survey.cluster_id),
            store_id: StoreId(survey.store_id),
            addresses: survey.addresses.into_iter().map(|(id, address)| (StoreId(id), address)).collect(),
            lost_stores: each(survey.lost_store_ids, StoreId),
            heard_stores: each(survey.heard_store_ids, StoreId),
            peers: all(survey.peers)?,
            record: survey.record.map(TryInto::try_into).transpose()?,
            placement: survey.placement.map(TryInto::try_into).transpose()?,
            settings: survey.settings.map(TryInto::try_into).transpose()?.map(Box::new),
        })
    }
}

impl From<PeerSurvey> for wire::PeerSurvey {
    fn from(peer: PeerSurvey) -> wire::PeerSurvey {
        let (Term(last_term), Index(last_index)) = peer.last;
        wire::PeerSurvey {
            region_id: peer.region_id.0,
            peer_id: peer.peer_id.0,
            region: peer.region.map(Into::into),
            peers: each(peer.peers, Into::into),
            last_term,
            last_index,
            written_at_millis: peer.written_at.0,
            after_merges: each(peer.after_merges, Into::into),
            is_serving: peer.is_serving,
            is_merging: peer.is_merging,
        }
    }
}

impl TryFrom<wire::PeerSurvey> for PeerSurvey {
    type Error = Error;

    fn try_from(peer: wire::PeerSurvey) -> Result<PeerSurvey> {
        Ok(PeerSurvey {
            region_id: RegionId(peer.region_id),
            peer_id: PeerId(peer.peer_id),
            region: peer.region.map(TryInto::try_into).transpose()?,
            peers: all(peer.peers)?,
            last: (Term(peer.last_term), Index(peer.last_index)),
            written_at: WallTime(peer.written_at_millis),
            after_merges: all(peer.after_merges)?,
            is_serving: peer.is_serving,
            is_merging: peer.is_merging,
        })
    }
}

impl From<StrandedRegion> for wire::StrandedRegion {
    fn from(region: StrandedRegion) -> wire::StrandedRegion {
        let (Term(last_term), Index(last_index)) = region.last;
        wire::StrandedRegion {
            region_id: region.region_id.0,
            range: Some(region.range.into()),
            winner_store_id: region.winner.0,
            last_term,
            last_index,
            written_at_millis: region.written_at.0,
        }
    }
}

impl TryFrom<wire::StrandedRegion> for StrandedRegion {
    type Error = Error;

    fn try_from(region: wire::StrandedRegion) -> Result<StrandedRegion> {
        Ok(StrandedRegion {
            region_id: RegionId(region.region_id),
            range: required(region.range, "StrandedRegion", "range")?.into(),
            winner: StoreId(region.winner_store_id),
            last: (Term(region.last_term), Index(region.last_index)),
            written_at: WallTime(region.written_at_millis),
        })
    }
}

impl From<RecoveryOrder> for Order {
    fn from(order: RecoveryOrder) -> Order {
        match order {
            RecoveryOrder::Fence(stores) => Order::Fence(Ids { ids: stores.into_wire() }),
            RecoveryOrder::Force(regions) => {
                let regions = regions.into_iter().map(|(id, peers)| (id.0, Ids { ids: peers.into_wire() }));
                Order::Force(Force { absent_peers: regions.collect() })
            }
            RecoveryOrder::Discard(regions) => Order::Discard(Ids { ids: regions.into_wire() }),
            RecoveryOrder::Found(regions) => Order::Found(Regions { regions: each(regions, Into::into) }),
            RecoveryOrder::Register(stores) => Order::Register(Stores { stores: each(stores, Into::into) }),
            RecoveryOrder::DropFeeds(ids) => Order::DropFeeds(Ids { ids }),
            RecoveryOrder::Settings(settings) => Order::Settings(Box::new((*settings).into())),
        }
    }
}

impl TryFrom<wire::RecoveryOrder> for RecoveryOrder {
    type Error = Error;

    fn try_from(message: wire::RecoveryOrder) -> Result<RecoveryOrder> {
        Ok(match required(message.order, "RecoveryOrder", "order")? {
            Order::Fence(stores) => RecoveryOrder::Fence(each(stores.ids, StoreId)),
            Order::Force(force) => {
                let regions = force.absent_peers.into_iter();
                RecoveryOrder::Force(
                    regions.map(|(id, peers)| (RegionId(id), each(peers.ids, PeerId))).collect(),
                )
            }
            Order::Discard(regions) => RecoveryOrder::Discard(each(regions.ids, RegionId)),
            Order::Found(found) => RecoveryOrder::Found(all(found.regions)?),
            Order::Register(unknown) => RecoveryOrder::Register(all(unknown.stores)?),
            Order::DropFeeds(feeds) => RecoveryOrder::DropFeeds(feeds.ids),
            Order::Settings(row) => RecoveryOrder::Settings(Box::new((*row).try_into()?)),
        })
    }
}
