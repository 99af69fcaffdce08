//! The bytes of requests whose fields depend on one another: changes, splits and look-ups.

use proto::{
    convert,
    placement::{self as wire, get_region::By, rehearse::Change},
};
use types::{Epoch, RegionId, StoreId};

use super::{Error, Field, Result, unknown};
use crate::core::api::{
    ChangeRequest, RegionChange, SplitAt, SplitRequest,
    request::{FindRegion, LookUp, Rehearse},
};

impl From<ChangeRequest> for wire::StartOperation {
    fn from(request: ChangeRequest) -> wire::StartOperation {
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
            pin: request.pin.into_wire(),
        }
    }
}

impl TryFrom<wire::StartOperation> for ChangeRequest {
    type Error = Error;

    fn try_from(start: wire::StartOperation) -> Result<ChangeRequest> {
        use wire::ChangeKind as Kind;
        let store_ids: Vec<StoreId> = start.store_ids.iter().map(|id| StoreId(*id)).collect();
        let one = || match store_ids.as_slice() {
            [id] => Ok(*id),
            _ => Err(Error::Inconsistent {
                message: "StartOperation",
                reason: "it has the wrong number of stores",
            }),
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
            pin: Field::from_wire(start.pin, "StartOperation", "pin")?,
            deadline: Field::from_wire(start.deadline_millis, "StartOperation", "deadline_millis")?,
        })
    }
}

impl From<Rehearse> for wire::Rehearse {
    fn from(call: Rehearse) -> wire::Rehearse {
        let change = match call {
            Rehearse::ChangeRegion(request) => Change::StartOperation(request.into()),
            Rehearse::PinRegions(call) => Change::PinRegions(call.into()),
            Rehearse::SetStoreState(call) => Change::SetStoreState(call.into()),
            Rehearse::ChangeSettings(call) => Change::ChangeSettings(call.into()),
        };
        wire::Rehearse { change: Some(change) }
    }
}

impl TryFrom<wire::Rehearse> for Rehearse {
    type Error = Error;

    fn try_from(request: wire::Rehearse) -> Result<Rehearse> {
        Ok(match convert::required(request.change, "Rehearse", "change")? {
            Change::StartOperation(start) => Rehearse::ChangeRegion(start.try_into()?),
            Change::PinRegions(request) => Rehearse::PinRegions(request.try_into()?),
            Change::SetStoreState(request) => Rehearse::SetStoreState(request.try_into()?),
            Change::ChangeSettings(request) => Rehearse::ChangeSettings(request.try_into()?),
        })
    }
}

impl From<SplitRequest> for wire::SplitRegion {
    fn from(request: SplitRequest) -> wire::SplitRegion {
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
}

impl TryFrom<wire::SplitRegion> for SplitRequest {
    type Error = Error;

    fn try_from(split: wire::SplitRegion) -> Result<SplitRequest> {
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
}

impl From<LookUp> for wire::GetRegion {
    fn from(LookUp(find): LookUp) -> wire::GetRegion {
        let by = match find {
            FindRegion::ByKey(key) => By::Key(key),
            FindRegion::BeforeKey(key) => By::PreviousToKey(key),
            FindRegion::ById(id) => By::Id(id.0),
            FindRegion::Awaited { region_id, epoch } => {
                By::Awaited(wire::AwaitRegion { region_id: region_id.0, epoch: epoch.map(Into::into) })
            }
        };
        wire::GetRegion { by: Some(by) }
    }
}

impl TryFrom<wire::GetRegion> for LookUp {
    type Error = Error;

    fn try_from(request: wire::GetRegion) -> Result<LookUp> {
        Ok(LookUp(match convert::required(request.by, "GetRegion", "by")? {
            By::Key(key) => FindRegion::ByKey(key),
            By::PreviousToKey(key) => FindRegion::BeforeKey(key),
            By::Id(id) => FindRegion::ById(RegionId(id)),
            By::Awaited(wire::AwaitRegion { region_id, epoch }) => {
                FindRegion::Awaited { region_id: RegionId(region_id), epoch: epoch.map(Into::into) }
            }
        }))
    }
}
