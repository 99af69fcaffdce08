//! Rows and messages as bytes: the only room of this crate that knows protobuf. It checks input from disk and network once,
//! and returns an [`Error`] for malformed input.

mod changes;
mod rows;

use bytes::Bytes;
use proto::placement::get_region::By;
use proto::{Message as _, convert, placement as wire};
use types::{
    KeyRange, LeaderReport, PeerId, Region, RegionId, RegionRoute, RegionSize, StoreId, StoreLoad,
    StorePicture, Term,
};

use super::{
    api::{self, ScatterRequest, Timestamp},
    ask::{
        AllocateIds, AllocateTimestamps, CancelOperation, ChangeSettings, FindRegion, Found, GetAllStores,
        GetStore, HostAnswer, HostCall, ListOperations, LookUp, RegisterStore, Registered, RetireLostStore,
        ScanPage, Scattered, SetStoreState, SplitRegions,
    },
    protocol::{Message, OrphanPeer, RegionGoal, ReportAnswer, Request, Response, StoreReport},
};

use self::changes::{change_from, change_to, split_from, split_to};
use self::rows::{operation_from, store_from};
pub use proto::convert::Error;

type Result<T> = std::result::Result<T, Error>;

/// Returns the body of a message.
#[must_use]
pub fn encode_request(message: Message) -> Bytes {
    use wire::request::Request as Wire;
    let request = match message {
        Message::ToHost(Request::Call(call)) => call_to(call),
        Message::ToHost(Request::Report(report)) => Wire::StoreReport(report_to(*report)),
        Message::Split(request) => Wire::SplitRegion(split_to(request)),
    };
    wire::Request { request: Some(request) }.encode_to_vec().into()
}

/// Reads the body of a message.
pub fn decode_request(body: Bytes) -> Result<Message> {
    use wire::request::Request as Wire;
    let call = match convert::required(wire::Request::decode(body)?.request, "Request", "request")? {
        Wire::StoreReport(report) => {
            return Ok(Message::ToHost(Request::Report(Box::new(report_from(report)?))));
        }
        Wire::SplitRegion(split) => return Ok(Message::Split(split_from(split)?)),
        Wire::AllocateTimestamps(ask) => AllocateTimestamps { count: ask.count }.into(),
        Wire::AllocateIds(ask) => AllocateIds { count: ask.count }.into(),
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
        Wire::GetStore(ask) => GetStore { store_id: StoreId(ask.store_id) }.into(),
        Wire::GetAllStores(ask) => GetAllStores { is_without_removed: !ask.has_removed }.into(),
        Wire::RegisterStore(ask) => {
            let record = convert::required(ask.store, "RegisterStore", "store")?.try_into()?;
            RegisterStore { record }.into()
        }
        Wire::StartOperation(ask) => change_from(ask)?.into(),
        Wire::ScatterRegions(ask) => ScatterRequest {
            region_ids: ask.region_ids.into_iter().map(RegionId).collect(),
            group: ask.group,
        }
        .into(),
        Wire::SetStoreState(ask) => {
            SetStoreState { store_id: StoreId(ask.store_id), state: convert::store_state_of(ask.state)? }
                .into()
        }
        Wire::ChangeSettings(ask) => ChangeSettings::from(ask).into(),
        Wire::RetireLostStore(ask) => RetireLostStore { store_id: StoreId(ask.store_id) }.into(),
        Wire::CancelOperation(ask) => CancelOperation { operation_id: ask.operation_id }.into(),
        Wire::ListOperations(ask) => {
            ListOperations { region_id: (ask.region_id != 0).then_some(RegionId(ask.region_id)) }.into()
        }
    };
    Ok(Message::ToHost(Request::Call(call)))
}

/// Returns the body of a response.
#[must_use]
pub fn encode_response(response: Response) -> Bytes {
    use wire::response::Response as Wire;
    let response = match response {
        Response::Failed(error) => Wire::Error(error_to(error)),
        Response::Report(answer) => Wire::StoreReport(report_answer_to(*answer)),
        Response::Split(split) => Wire::SplitRegion(wire::SplitRegionResponse {
            change_id: split.change_id,
            regions: split.regions.into_iter().map(Into::into).collect(),
        }),
        Response::Answer(answer) => answer_to(answer),
    };
    wire::Response { response: Some(response) }.encode_to_vec().into()
}

/// Reads the body of a response.
pub fn decode_response(body: Bytes) -> Result<Response> {
    use wire::response::Response as Wire;
    let answer = match convert::required(wire::Response::decode(body)?.response, "Response", "response")? {
        Wire::Error(error) => return Ok(Response::Failed(error_from(error)?)),
        Wire::StoreReport(answer) => return Ok(Response::Report(Box::new(report_answer_from(answer)?))),
        Wire::SplitRegion(split) => {
            return Ok(Response::Split(SplitRegions {
                change_id: convert::non_zero(split.change_id, "SplitRegionResponse", "change_id")?,
                regions: all(split.regions, Region::try_from)?,
            }));
        }
        Wire::AllocateTimestamps(last) => HostAnswer::AllocateTimestamps(Timestamp {
            physical_ms: last.physical_millis,
            logical: u32::try_from(last.logical).map_err(|_| Error::Inconsistent {
                message: "AllocateTimestampsResponse",
                reason: "its logical part is too large",
            })?,
        }),
        Wire::AllocateIds(ids) => {
            HostAnswer::AllocateIds(convert::non_zero(ids.first_id, "AllocateIdsResponse", "first_id")?)
        }
        Wire::GetRegion(found) => HostAnswer::LookUp(Box::new(Found {
            route: found.region.map(RegionRoute::try_from).transpose()?,
            next: found.current.map(RegionRoute::try_from).transpose()?,
        })),
        Wire::ScanRegions(page) => HostAnswer::ScanPage(all(page.regions, RegionRoute::try_from)?),
        Wire::GetStore(found) => HostAnswer::GetStore(found.store.map(StorePicture::try_from).transpose()?),
        Wire::GetAllStores(found) => HostAnswer::GetAllStores(all(found.stores, StorePicture::try_from)?),
        Wire::RegisterStore(wire::RegisterStoreResponse { store_id, settings, stores }) => {
            let message = "RegisterStoreResponse";
            HostAnswer::RegisterStore(Registered {
                store_id: StoreId(convert::non_zero(store_id, message, "store_id")?),
                settings: convert::required(settings, message, "settings")?.try_into()?,
                stores: all(stores, store_from)?,
            })
        }
        Wire::StartOperation(started) => HostAnswer::ChangeRegion(started.operation_id),
        Wire::ScatterRegions(scattered) => HostAnswer::ScatterRegions(Scattered {
            begun: scattered.begun.into_iter().map(RegionId).collect(),
            missing: scattered.missing.into_iter().map(RegionId).collect(),
        }),
        Wire::SetStoreState(wire::SetStoreStateResponse {}) => HostAnswer::SetStoreState(()),
        Wire::ChangeSettings(wire::ChangeSettingsResponse {}) => HostAnswer::ChangeSettings(()),
        Wire::CancelOperation(wire::CancelOperationResponse {}) => HostAnswer::CancelOperation(()),
        Wire::RetireLostStore(wire::RetireLostStoreResponse {}) => HostAnswer::RetireLostStore(()),
        Wire::ListOperations(list) => HostAnswer::ListOperations(all(list.operations, operation_from)?),
    };
    Ok(Response::Answer(answer))
}

fn call_to(call: HostCall) -> wire::request::Request {
    use wire::request::Request as Wire;
    match call {
        HostCall::AllocateTimestamps(AllocateTimestamps { count }) => {
            Wire::AllocateTimestamps(wire::AllocateTimestamps { count })
        }
        HostCall::AllocateIds(AllocateIds { count }) => Wire::AllocateIds(wire::AllocateIds { count }),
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
        HostCall::GetStore(GetStore { store_id }) => Wire::GetStore(wire::GetStore { store_id: store_id.0 }),
        HostCall::GetAllStores(GetAllStores { is_without_removed }) => {
            Wire::GetAllStores(wire::GetAllStores { has_removed: !is_without_removed })
        }
        HostCall::RegisterStore(RegisterStore { record }) => {
            Wire::RegisterStore(wire::RegisterStore { store: Some(record.into()) })
        }
        HostCall::ChangeRegion(request) => Wire::StartOperation(change_to(request)),
        HostCall::ScatterRegions(ScatterRequest { region_ids, group }) => {
            let region_ids = region_ids.into_iter().map(|id| id.0).collect();
            Wire::ScatterRegions(wire::ScatterRegions { region_ids, group })
        }
        HostCall::SetStoreState(SetStoreState { store_id, state }) => {
            Wire::SetStoreState(wire::SetStoreState {
                store_id: store_id.0,
                state: wire::StoreState::from(state).into(),
            })
        }
        HostCall::RetireLostStore(ask) => {
            Wire::RetireLostStore(wire::RetireLostStore { store_id: ask.store_id.0 })
        }
        HostCall::ChangeSettings(ask) => Wire::ChangeSettings(ask.into()),
        HostCall::CancelOperation(CancelOperation { operation_id }) => {
            Wire::CancelOperation(wire::CancelOperation { operation_id })
        }
        HostCall::ListOperations(ListOperations { region_id }) => {
            let region_id = region_id.map_or(0, |id| id.0);
            Wire::ListOperations(wire::ListOperations { region_id, has_ended: true, operation_id: 0 })
        }
    }
}

fn answer_to(answer: HostAnswer) -> wire::response::Response {
    use wire::response::Response as Wire;
    match answer {
        HostAnswer::AllocateTimestamps(last) => Wire::AllocateTimestamps(wire::AllocateTimestampsResponse {
            physical_millis: last.physical_ms,
            logical: last.logical.into(),
            count: 0,
        }),
        HostAnswer::AllocateIds(first_id) => {
            Wire::AllocateIds(wire::AllocateIdsResponse { first_id, count: 0 })
        }
        HostAnswer::LookUp(found) => Wire::GetRegion(wire::GetRegionResponse {
            region: found.route.map(Into::into),
            current: found.next.map(Into::into),
        }),
        HostAnswer::ScanPage(page) => Wire::ScanRegions(wire::ScanRegionsResponse {
            regions: page.into_iter().map(Into::into).collect(),
        }),
        HostAnswer::GetStore(store) => {
            Wire::GetStore(wire::GetStoreResponse { store: store.map(Into::into) })
        }
        HostAnswer::GetAllStores(stores) => Wire::GetAllStores(wire::GetAllStoresResponse {
            stores: stores.into_iter().map(Into::into).collect(),
        }),
        HostAnswer::RegisterStore(Registered { store_id, settings, stores }) => {
            Wire::RegisterStore(wire::RegisterStoreResponse {
                store_id: store_id.0,
                settings: Some(settings.into()),
                stores: stores.into_iter().map(Into::into).collect(),
            })
        }
        HostAnswer::ChangeRegion(operation_id) => {
            Wire::StartOperation(wire::StartOperationResponse { operation_id })
        }
        HostAnswer::ScatterRegions(Scattered { begun, missing }) => {
            Wire::ScatterRegions(wire::ScatterRegionsResponse {
                begun: begun.into_iter().map(|id| id.0).collect(),
                missing: missing.into_iter().map(|id| id.0).collect(),
            })
        }
        HostAnswer::SetStoreState(()) => Wire::SetStoreState(wire::SetStoreStateResponse {}),
        HostAnswer::ChangeSettings(()) => Wire::ChangeSettings(wire::ChangeSettingsResponse {}),
        HostAnswer::CancelOperation(()) => Wire::CancelOperation(wire::CancelOperationResponse {}),
        HostAnswer::RetireLostStore(()) => Wire::RetireLostStore(wire::RetireLostStoreResponse {}),
        HostAnswer::ListOperations(operations) => Wire::ListOperations(wire::ListOperationsResponse {
            operations: operations.into_iter().map(Into::into).collect(),
        }),
    }
}

fn report_to(report: StoreReport) -> wire::StoreReport {
    wire::StoreReport {
        store_id: report.record.id.0,
        incarnation: report.record.incarnation.0,
        number: report.number,
        is_full: report.is_full,
        follows: report.follows,
        has_more: report.has_more,
        stats: Some(report.load.into()),
        leads: report.leads.into_iter().map(lead_to).collect(),
        leads_no_longer: report.leads_no_longer.into_iter().map(|id| id.0).collect(),
        orphan_peers: report.orphan_peers.into_iter().map(orphan_to).collect(),
        used_region_ids: report.used_regions.into_iter().map(|id| id.0).collect(),
        store: Some(report.record.into()),
        siblings: report.siblings.into_iter().map(Into::into).collect(),
    }
}

fn report_from(report: wire::StoreReport) -> Result<StoreReport> {
    // While a region's peers change, its leader may have applied a descriptor that does not name it. The descriptor counts all
    // the same. The leader itself follows in a later report, once a descriptor names it.
    let (leads, unsettled): (Vec<_>, Vec<_>) = report.leads.into_iter().partition(names_its_leader);
    let siblings = report.siblings.into_iter().chain(unsettled.into_iter().filter_map(|lead| lead.region));
    Ok(StoreReport {
        record: store_from(convert::required(report.store, "StoreReport", "store")?)?,
        number: report.number,
        is_full: report.is_full,
        follows: report.follows,
        has_more: report.has_more,
        load: StoreLoad::from(report.stats.unwrap_or_default()),
        leads: all(leads, lead_from)?,
        leads_no_longer: report.leads_no_longer.into_iter().map(RegionId).collect(),
        siblings: all(siblings.collect(), Region::try_from)?,
        used_regions: report.used_region_ids.into_iter().map(RegionId).collect(),
        orphan_peers: all(report.orphan_peers, orphan_from)?,
    })
}

fn orphan_to(orphan: OrphanPeer) -> wire::OrphanPeer {
    wire::OrphanPeer {
        region_id: orphan.region_id.0,
        peer_id: orphan.peer_id.0,
        epoch: Some(orphan.epoch.into()),
    }
}

fn orphan_from(orphan: wire::OrphanPeer) -> Result<OrphanPeer> {
    Ok(OrphanPeer {
        region_id: RegionId(convert::non_zero(orphan.region_id, "OrphanPeer", "region_id")?),
        peer_id: PeerId(convert::non_zero(orphan.peer_id, "OrphanPeer", "peer_id")?),
        epoch: convert::required(orphan.epoch, "OrphanPeer", "epoch")?.into(),
    })
}

fn lead_to(lead: LeaderReport) -> wire::LeaderReport {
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

fn names_its_leader(lead: &wire::LeaderReport) -> bool {
    lead.region.as_ref().is_some_and(|region| region.peers.iter().any(|peer| peer.id == lead.leader_peer_id))
}

fn lead_from(lead: wire::LeaderReport) -> Result<LeaderReport> {
    let region = Region::try_from(convert::required(lead.region, "LeaderReport", "region")?)?;
    let leader = region.find_peer(PeerId(lead.leader_peer_id)).ok_or(Error::Inconsistent {
        message: "LeaderReport",
        reason: "the leader is no peer of its region",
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

fn report_answer_to(answer: ReportAnswer) -> wire::StoreReportResponse {
    wire::StoreReportResponse {
        placement_term: answer.placement_term.0,
        number: answer.number,
        is_full_wanted: answer.is_full_wanted,
        goals: answer.goals.into_iter().map(goal_to).collect(),
        destroys: answer.destroys.into_iter().map(Into::into).collect(),
        wanted: answer.wanted.into_iter().map(Into::into).collect(),
        stores: answer.stores.into_iter().map(Into::into).collect(),
        settings: answer.settings.map(Into::into),
    }
}

fn report_answer_from(answer: wire::StoreReportResponse) -> Result<ReportAnswer> {
    Ok(ReportAnswer {
        placement_term: Term(answer.placement_term),
        number: answer.number,
        is_full_wanted: answer.is_full_wanted,
        goals: all(answer.goals, goal_from)?,
        destroys: all(answer.destroys, Region::try_from)?,
        wanted: answer.wanted.into_iter().map(KeyRange::from).collect(),
        stores: all(answer.stores, store_from)?,
        settings: answer.settings.map(TryInto::try_into).transpose()?,
    })
}

fn goal_to(RegionGoal { region_id, epoch, operation_id, goal }: RegionGoal) -> wire::Goal {
    wire::Goal {
        region_id: region_id.0,
        expected_epoch: Some(epoch.into()),
        peers: goal.peers.into_iter().map(Into::into).collect(),
        leader_store_id: goal.leader.map_or(0, |id| id.0),
        absorbs: goal.absorbs.map(rows::source_to),
        operation_id,
    }
}

fn goal_from(goal: wire::Goal) -> Result<RegionGoal> {
    Ok(RegionGoal {
        region_id: RegionId(convert::non_zero(goal.region_id, "Goal", "region_id")?),
        epoch: convert::required(goal.expected_epoch, "Goal", "expected_epoch")?.into(),
        operation_id: convert::non_zero(goal.operation_id, "Goal", "operation_id")?,
        goal: rows::goal_from(goal.peers, goal.leader_store_id, goal.absorbs)?,
    })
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
            wire::Error { leader_store_id: hint.map_or(0, |id| id.0), ..of(Kind::NotLeader, 0) }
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
        Kind::Invalid | Kind::NotFound => api::Error::Invalid(reason),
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
        Kind::Unavailable | Kind::NotInitialized | Kind::Undetermined => api::Error::Unavailable { reason },
        Kind::Unspecified => return Err(unknown("Error", "kind", error.kind)),
    })
}

fn all<A, B>(items: Vec<A>, convert: impl Fn(A) -> Result<B>) -> Result<Vec<B>> {
    items.into_iter().map(convert).collect()
}

fn unknown(message: &'static str, field: &'static str, number: i32) -> Error {
    Error::UnknownNumber { message, field, number: number.into() }
}

#[cfg(test)]
mod tests;
