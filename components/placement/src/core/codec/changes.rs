//! The bytes of requests to change and split regions.

use proto::{convert, placement as wire};
use types::{Epoch, RegionId, StoreId};

use super::{Error, Field, Result, unknown};
use crate::core::api::{ChangeRequest, RegionChange, SplitAt, SplitRequest};

pub(super) fn change_to(request: ChangeRequest) -> wire::StartOperation {
    use wire::ChangeKind as Kind;
    let neighbour_id = if let RegionChange::Merge(id) = request.change { id.0 } else { 0 };
    let (kind, store_ids) = match request.change {
        RegionChange::Merge(_) => (Kind::Merge, Vec::new()),
        RegionChange::SetStores(store_ids) => (Kind::SetStores, store_ids),
        RegionChange::AddPeer(store_id) => (Kind::AddPeer, vec![store_id]),
        RegionChange::RemovePeer(store_id) => (Kind::RemovePeer, vec![store_id]),
        RegionChange::AddLearner(store_id) => (Kind::AddLearner, vec![store_id]),
        RegionChange::PromoteLearner(store_id) => (Kind::PromoteLearner, vec![store_id]),
        RegionChange::TransferLeader(store_id) => (Kind::TransferLeader, vec![store_id]),
    };
    wire::StartOperation {
        region_id: request.region_id.0,
        kind: kind.into(),
        neighbour_id,
        store_ids: store_ids.into_wire(),
        epoch: request.epoch.map(Into::into),
        change_id: request.change_id,
        deadline_millis: request.deadline.into_wire(),
        author: request.author,
    }
}

pub(super) fn change_from(start: wire::StartOperation) -> Result<ChangeRequest> {
    use wire::ChangeKind as Kind;
    let store_ids: Vec<StoreId> = start.store_ids.iter().map(|id| StoreId(*id)).collect();
    let one = || match store_ids.as_slice() {
        [id] => Ok(*id),
        _ => Err(wrong_stores()),
    };
    let change = match Kind::try_from(start.kind) {
        Ok(Kind::SetStores) => RegionChange::SetStores(store_ids),
        Ok(Kind::AddPeer) => RegionChange::AddPeer(one()?),
        Ok(Kind::RemovePeer) => RegionChange::RemovePeer(one()?),
        Ok(Kind::AddLearner) => RegionChange::AddLearner(one()?),
        Ok(Kind::PromoteLearner) => RegionChange::PromoteLearner(one()?),
        Ok(Kind::TransferLeader) => RegionChange::TransferLeader(one()?),
        Ok(Kind::Merge) => RegionChange::Merge(RegionId(start.neighbour_id)),
        Ok(Kind::Unspecified) | Err(_) => return Err(unknown("StartOperation", "kind", start.kind)),
    };
    Ok(ChangeRequest {
        region_id: RegionId(start.region_id),
        change,
        epoch: start.epoch.map(Epoch::from),
        change_id: start.change_id,
        author: start.author,
        deadline: Field::from_wire(start.deadline_millis, "StartOperation", "deadline_millis")?,
    })
}

pub(super) fn split_to(request: SplitRequest) -> wire::SplitRegion {
    let (keys, part_count) = match request.at {
        SplitAt::Keys(keys) => (keys, 0),
        SplitAt::Parts(count) => (Vec::new(), count),
    };
    wire::SplitRegion {
        region_id: request.region_id.0,
        keys,
        part_count,
        epoch: request.epoch.map(Into::into),
        change_id: request.change_id,
        first_leader_store_id: request.first_leader.into_wire(),
    }
}

pub(super) fn split_from(split: wire::SplitRegion) -> Result<SplitRequest> {
    let at = match (split.keys, split.part_count) {
        (keys, 0) => SplitAt::Keys(keys),
        (keys, count) if keys.is_empty() => SplitAt::Parts(count),
        _ => {
            let reason = "it names its keys in two ways";
            return Err(Error::Inconsistent { message: "SplitRegion", reason });
        }
    };
    Ok(SplitRequest {
        region_id: RegionId(split.region_id),
        at,
        epoch: split.epoch.map(Epoch::from),
        change_id: convert::non_zero(split.change_id, "SplitRegion", "change_id")?,
        first_leader: (split.first_leader_store_id != 0).then_some(StoreId(split.first_leader_store_id)),
    })
}

fn wrong_stores() -> Error {
    Error::Inconsistent { message: "StartOperation", reason: "it has the wrong number of stores" }
}
