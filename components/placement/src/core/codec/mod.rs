//! Rows and messages as bytes: the only room of this crate that knows protobuf. It checks input from disk and network once,
//! and returns an [`Error`] for malformed input.

mod changes;
mod rows;

use bytes::Bytes;
use proto::placement::{get_region::By, rehearse::Change};
use proto::{
    Message as _,
    convert::{self, Error, Field, Result, all, has_id, is_set},
    placement as wire,
};
use types::{KeyRange, RegionId, StoreId, StorePicture, StoreRecord};

use super::{
    api::{self, ScatterRequest, Timestamp},
    ask::{
        AllocateIds, AllocateTimestamps, CancelOperation, ChangeSettings, FindRegion, Found, GetAllStores,
        GetStore, HostAnswer, HostCall, ListOperations, LookUp, RegisterStore, Registered, Rehearse,
        RetireLostStore, ScanPage, Scattered, SetStoreState, SplitRegions,
    },
    protocol::{Message, OrphanPeer, ReportAnswer, Request, Response, StoreReport},
};

use self::changes::{change_from, change_to, split_from, split_to};

proto::messages! {
    AllocateTimestamps => wire::AllocateTimestamps { count }
    Timestamp => wire::AllocateTimestampsResponse { physical_ms as physical_millis, logical }
    AllocateIds => wire::AllocateIds { count }
    Found => wire::GetRegionResponse { route as region, next as current }
    GetStore => wire::GetStore { store_id }
    RegisterStore => wire::RegisterStore { record as store }
    Registered => wire::RegisterStoreResponse { store_id if is_set, settings, stores if have_ids }
    ScatterRequest => wire::ScatterRegions { region_ids, group }
    Scattered => wire::ScatterRegionsResponse { begun, missing }
    SplitRegions => wire::SplitRegionResponse { change_id if is_set, regions }
    SetStoreState => wire::SetStoreState { store_id, state, author }
    RetireLostStore => wire::RetireLostStore { store_id }
    CancelOperation => wire::CancelOperation { operation_id }
    ListOperations => wire::ListOperations { region_id }
    ChangeSettings => wire::ChangeSettings {
        is_balancing, replace_after as replace_after_millis, session_life as session_life_millis,
        merge_after as merge_after_millis, leader_zones, grant, expected_revision, author,
    }
    StoreReport => wire::StoreReport {
        record as store if has_id, number, follows, is_full, has_more, load as stats, leads, leads_no_longer,
        siblings, orphan_peers, used_regions as used_region_ids,
    }
    OrphanPeer => wire::OrphanPeer { region_id if is_set, peer_id if is_set, epoch }
    ReportAnswer => wire::StoreReportResponse {
        placement_term, number, is_full_wanted, goals, destroys, wanted, stores if have_ids, settings,
    }
}

impl From<Rehearse> for wire::Rehearse {
    fn from(ask: Rehearse) -> wire::Rehearse {
        let change = match ask {
            Rehearse::ChangeRegion(request) => Change::StartOperation(change_to(request)),
            Rehearse::SetStoreState(ask) => Change::SetStoreState(ask.into()),
            Rehearse::ChangeSettings(ask) => Change::ChangeSettings(ask.into()),
        };
        wire::Rehearse { change: Some(change) }
    }
}

impl TryFrom<wire::Rehearse> for Rehearse {
    type Error = Error;

    fn try_from(ask: wire::Rehearse) -> Result<Rehearse> {
        Ok(match convert::required(ask.change, "Rehearse", "change")? {
            Change::StartOperation(start) => Rehearse::ChangeRegion(change_from(start)?),
            Change::SetStoreState(ask) => Rehearse::SetStoreState(ask.try_into()?),
            Change::ChangeSettings(ask) => Rehearse::ChangeSettings(ask.try_into()?),
        })
    }
}

/// Returns the body of a message.
#[must_use]
pub(crate) fn encode_request(message: Message) -> Bytes {
    use wire::request::Request as Wire;
    let request = match message {
        Message::ToHost(Request::Call(call)) => call_to(call),
        Message::ToHost(Request::Report(report)) => Wire::StoreReport((*report).into()),
        Message::Split(request) => Wire::SplitRegion(split_to(request)),
    };
    wire::Request { request: Some(request) }.encode_to_vec().into()
}

/// Reads the body of a message.
pub(crate) fn decode_request(body: Bytes) -> Result<Message> {
    use wire::request::Request as Wire;
    let call = match convert::required(wire::Request::decode(body)?.request, "Request", "request")? {
        Wire::StoreReport(report) => {
            return Ok(Message::ToHost(Request::Report(Box::new(report_from(report)?))));
        }
        Wire::SplitRegion(split) => return Ok(Message::Split(split_from(split)?)),
        Wire::AllocateTimestamps(ask) => HostCall::AllocateTimestamps(ask.try_into()?),
        Wire::AllocateIds(ask) => HostCall::AllocateIds(ask.try_into()?),
        Wire::GetRegion(ask) => LookUp(match convert::required(ask.by, "GetRegion", "by")? {
            By::Key(key) => FindRegion::ByKey(key),
            By::PreviousToKey(key) => FindRegion::BeforeKey(key),
            By::Id(id) => FindRegion::ById(RegionId(id)),
            By::Awaited(wire::AwaitRegion { region_id, epoch }) => {
                FindRegion::Awaited { region_id: RegionId(region_id), epoch: epoch.map(Into::into) }
            }
        })
        .into(),
        Wire::ScanRegions(ask) => {
            ScanPage { range: ask.range.map(KeyRange::from).unwrap_or_default(), limit: ask.limit }.into()
        }
        Wire::GetStore(ask) => HostCall::GetStore(ask.try_into()?),
        Wire::GetAllStores(ask) => GetAllStores { has_removed: ask.has_removed }.into(),
        Wire::StartOperation(ask) => change_from(ask)?.into(),
        Wire::RegisterStore(ask) => HostCall::RegisterStore(ask.try_into()?),
        Wire::ScatterRegions(ask) => HostCall::ScatterRegions(ask.try_into()?),
        Wire::SetStoreState(ask) => HostCall::SetStoreState(ask.try_into()?),
        Wire::ChangeSettings(ask) => HostCall::ChangeSettings(ask.try_into()?),
        Wire::Rehearse(ask) => HostCall::Rehearse(ask.try_into()?),
        Wire::RetireLostStore(ask) => HostCall::RetireLostStore(ask.try_into()?),
        Wire::CancelOperation(ask) => HostCall::CancelOperation(ask.try_into()?),
        Wire::ListOperations(ask) => HostCall::ListOperations(ask.try_into()?),
    };
    Ok(Message::ToHost(Request::Call(call)))
}

/// Returns the body of a response.
#[must_use]
pub(crate) fn encode_response(response: Response) -> Bytes {
    use wire::response::Response as Wire;
    let response = match response {
        Response::Failed(error) => Wire::Error(error_to(error)),
        Response::Report(answer) => Wire::StoreReport((*answer).into()),
        Response::Split(split) => Wire::SplitRegion(split.into()),
        Response::Answer(answer) => answer_to(answer),
    };
    wire::Response { response: Some(response) }.encode_to_vec().into()
}

/// Reads the body of a response.
pub(crate) fn decode_response(body: Bytes) -> Result<Response> {
    use wire::response::Response as Wire;
    let answer = match convert::required(wire::Response::decode(body)?.response, "Response", "response")? {
        Wire::Error(error) => return Ok(Response::Failed(error_from(error)?)),
        Wire::StoreReport(answer) => return Ok(Response::Report(Box::new(answer.try_into()?))),
        Wire::SplitRegion(split) => return Ok(Response::Split(split.try_into()?)),
        Wire::AllocateTimestamps(last) => HostAnswer::AllocateTimestamps(last.try_into()?),
        Wire::AllocateIds(ids) => {
            HostAnswer::AllocateIds(convert::non_zero(ids.first_id, "AllocateIdsResponse", "first_id")?)
        }
        Wire::GetRegion(found) => HostAnswer::LookUp(Box::new(found.try_into()?)),
        Wire::ScanRegions(page) => HostAnswer::ScanPage(all(page.regions)?),
        Wire::GetStore(found) => HostAnswer::GetStore(found.store.map(StorePicture::try_from).transpose()?),
        Wire::GetAllStores(found) => HostAnswer::GetAllStores(all(found.stores)?),
        Wire::RegisterStore(registered) => HostAnswer::RegisterStore(registered.try_into()?),
        Wire::StartOperation(started) => HostAnswer::ChangeRegion(started.operation_id),
        Wire::ScatterRegions(scattered) => HostAnswer::ScatterRegions(scattered.try_into()?),
        Wire::SetStoreState(wire::SetStoreStateResponse {}) => HostAnswer::SetStoreState(()),
        Wire::ChangeSettings(wire::ChangeSettingsResponse {}) => HostAnswer::ChangeSettings(()),
        Wire::Rehearse(wire::RehearseResponse {}) => HostAnswer::Rehearse(()),
        Wire::CancelOperation(wire::CancelOperationResponse {}) => HostAnswer::CancelOperation(()),
        Wire::RetireLostStore(wire::RetireLostStoreResponse {}) => HostAnswer::RetireLostStore(()),
        Wire::ListOperations(list) => HostAnswer::ListOperations(all(list.operations)?),
    };
    Ok(Response::Answer(answer))
}

fn call_to(call: HostCall) -> wire::request::Request {
    use wire::request::Request as Wire;
    match call {
        HostCall::AllocateTimestamps(ask) => Wire::AllocateTimestamps(ask.into()),
        HostCall::AllocateIds(ask) => Wire::AllocateIds(ask.into()),
        HostCall::LookUp(LookUp(find)) => {
            let by = match find {
                FindRegion::ByKey(key) => By::Key(key),
                FindRegion::BeforeKey(key) => By::PreviousToKey(key),
                FindRegion::ById(id) => By::Id(id.0),
                FindRegion::Awaited { region_id, epoch } => {
                    By::Awaited(wire::AwaitRegion { region_id: region_id.0, epoch: epoch.map(Into::into) })
                }
            };
            Wire::GetRegion(wire::GetRegion { by: Some(by) })
        }
        HostCall::ScanPage(ScanPage { range, limit }) => {
            Wire::ScanRegions(wire::ScanRegions { range: Some(range.into()), limit })
        }
        HostCall::GetStore(ask) => Wire::GetStore(ask.into()),
        HostCall::GetAllStores(GetAllStores { has_removed }) => {
            Wire::GetAllStores(wire::GetAllStores { has_removed })
        }
        HostCall::ChangeRegion(request) => Wire::StartOperation(change_to(request)),
        HostCall::RegisterStore(ask) => Wire::RegisterStore(ask.into()),
        HostCall::ScatterRegions(ask) => Wire::ScatterRegions(ask.into()),
        HostCall::SetStoreState(ask) => Wire::SetStoreState(ask.into()),
        HostCall::ChangeSettings(ask) => Wire::ChangeSettings(ask.into()),
        HostCall::Rehearse(ask) => Wire::Rehearse(ask.into()),
        HostCall::RetireLostStore(ask) => Wire::RetireLostStore(ask.into()),
        HostCall::CancelOperation(ask) => Wire::CancelOperation(ask.into()),
        HostCall::ListOperations(ask) => Wire::ListOperations(ask.into()),
    }
}

fn answer_to(answer: HostAnswer) -> wire::response::Response {
    use wire::response::Response as Wire;
    match answer {
        HostAnswer::AllocateTimestamps(last) => Wire::AllocateTimestamps(last.into()),
        HostAnswer::AllocateIds(first_id) => {
            Wire::AllocateIds(wire::AllocateIdsResponse { first_id, count: 0 })
        }
        HostAnswer::LookUp(found) => Wire::GetRegion((*found).into()),
        HostAnswer::ScanPage(page) => {
            Wire::ScanRegions(wire::ScanRegionsResponse { regions: page.into_wire() })
        }
        HostAnswer::GetStore(store) => Wire::GetStore(wire::GetStoreResponse { store: store.into_wire() }),
        HostAnswer::GetAllStores(stores) => {
            Wire::GetAllStores(wire::GetAllStoresResponse { stores: stores.into_wire() })
        }
        HostAnswer::RegisterStore(registered) => Wire::RegisterStore(registered.into()),
        HostAnswer::ChangeRegion(operation_id) => {
            Wire::StartOperation(wire::StartOperationResponse { operation_id })
        }
        HostAnswer::ScatterRegions(scattered) => Wire::ScatterRegions(scattered.into()),
        HostAnswer::SetStoreState(()) => Wire::SetStoreState(wire::SetStoreStateResponse {}),
        HostAnswer::ChangeSettings(()) => Wire::ChangeSettings(wire::ChangeSettingsResponse {}),
        HostAnswer::Rehearse(()) => Wire::Rehearse(wire::RehearseResponse {}),
        HostAnswer::CancelOperation(()) => Wire::CancelOperation(wire::CancelOperationResponse {}),
        HostAnswer::RetireLostStore(()) => Wire::RetireLostStore(wire::RetireLostStoreResponse {}),
        HostAnswer::ListOperations(operations) => {
            Wire::ListOperations(wire::ListOperationsResponse { operations: operations.into_wire() })
        }
    }
}

fn report_from(mut report: wire::StoreReport) -> Result<StoreReport> {
    // While a region's peers change, its leader may have applied a descriptor that does not name it. The descriptor counts all
    // the same. The leader itself follows in a later report, once a descriptor names it.
    let unsettled = report.leads.extract_if(.., |lead| !names_its_leader(lead));
    report.siblings.extend(unsettled.filter_map(|lead| lead.region));
    report.stats.get_or_insert_default();
    report.try_into()
}

fn have_ids(stores: &[StoreRecord]) -> bool {
    stores.iter().all(has_id)
}

fn names_its_leader(lead: &wire::LeaderReport) -> bool {
    lead.region.as_ref().is_some_and(|region| region.peers.iter().any(|peer| peer.id == lead.leader_peer_id))
}

fn error_to(error: api::Error) -> wire::Error {
    use wire::ErrorKind as Kind;
    let message = error.to_string();
    let of = |kind: Kind, subject_id: u64| wire::Error {
        kind: kind.into(),
        message: message.clone(),
        subject_id,
        ..Default::default()
    };
    match error {
        api::Error::NotLeader { hint } => {
            wire::Error { leader_store_id: hint.into_wire(), ..of(Kind::NotLeader, 0) }
        }
        api::Error::Unavailable { reason } => wire::Error { message: reason, ..of(Kind::Unavailable, 0) },
        api::Error::Busy { reason } => wire::Error { message: reason, ..of(Kind::Busy, 0) },
        api::Error::Invalid(reason) => wire::Error { message: reason, ..of(Kind::Invalid, 0) },
        api::Error::StoreNotFound(id) => of(Kind::StoreNotFound, id.0),
        api::Error::StoreRemoved(id) => of(Kind::StoreRemoved, id.0),
        api::Error::RegionNotFound(id) => of(Kind::RegionNotFound, id.0),
        api::Error::OperationNotFound(id) => of(Kind::OperationNotFound, id),
        api::Error::EpochNotMatch { region_id, current } => {
            wire::Error { region_id: region_id.0, epoch: Some(current.into()), ..of(Kind::EpochNotMatch, 0) }
        }
        api::Error::Changing { region_id, operation_id, stage } => {
            wire::Error { message: stage, region_id: region_id.0, ..of(Kind::Changing, operation_id) }
        }
    }
}

fn error_from(error: wire::Error) -> Result<api::Error> {
    use wire::ErrorKind as Kind;
    let reason = error.message;
    let kind = Kind::try_from(error.kind).map_err(|_| unknown("Error", "kind", error.kind))?;
    Ok(match kind {
        Kind::NotLeader => api::Error::NotLeader {
            hint: (error.leader_store_id != 0).then_some(StoreId(error.leader_store_id)),
        },
        Kind::Busy => api::Error::Busy { reason },
        Kind::Invalid => api::Error::Invalid(reason),
        Kind::StoreNotFound => api::Error::StoreNotFound(StoreId(error.subject_id)),
        Kind::StoreRemoved => api::Error::StoreRemoved(StoreId(error.subject_id)),
        Kind::RegionNotFound => api::Error::RegionNotFound(RegionId(error.subject_id)),
        Kind::OperationNotFound => api::Error::OperationNotFound(error.subject_id),
        Kind::EpochNotMatch => api::Error::EpochNotMatch {
            region_id: RegionId(error.region_id),
            current: convert::required(error.epoch, "Error", "epoch")?.into(),
        },
        Kind::Changing => api::Error::Changing {
            region_id: RegionId(error.region_id),
            operation_id: error.subject_id,
            stage: reason,
        },
        Kind::Unavailable => api::Error::Unavailable { reason },
        Kind::Unspecified => return Err(unknown("Error", "kind", error.kind)),
    })
}

fn unknown(message: &'static str, field: &'static str, number: i32) -> Error {
    Error::UnknownNumber { message, field, number: number.into() }
}

#[cfg(test)]
mod tests;
