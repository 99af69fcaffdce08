//! Rows and messages as bytes: the only module of this crate that knows protobuf. It checks input from disk and network once,
//! and returns an [`Error`] for malformed input.

mod reports;
mod requests;
mod rows;

use bytes::Bytes;
use proto::{
    Message as _,
    convert::{Error, Field, Result, has_id, is_set, required},
    placement::{self as wire, request::Request as WireRequest, response::Response as WireResponse},
};
use types::{RegionId, StoreId, StoreRecord};

use super::api::{
    self, ScatterRequest, Timestamp,
    protocol::{Arrival, Message, OrphanPeer, ReportAnswer, Request, Response, StoreReport, Traffic},
    request::{
        AllocateIds, AllocateTimestamps, CancelOperation, ChangeSettings, FinalizeUpgrade, GetAllStores,
        GetRestores, GetStore, LeaderAnswer, LeaderCall, ListOperations, MoveSafePoints, PinRegions, Records,
        RegisterStore, Registered, ReportWait, RetireLostStore, RouteAnswer, ScanPage, Scattered,
        SetStoreState, SplitRegions, Verification, VerifyRegion,
    },
};

proto::messages! {
    AllocateTimestamps => wire::AllocateTimestamps { count }
    Timestamp => wire::AllocateTimestampsResponse { physical_ms as physical_millis, logical }
    AllocateIds => wire::AllocateIds { count }
    RouteAnswer => wire::GetRegionResponse { route as region, next as current }
    ScanPage => wire::ScanRegions { range, limit }
    GetAllStores => wire::GetAllStores { has_removed }
    GetRestores => wire::GetRestores {}
    Records => wire::Restores { open, revision, settings }
    GetStore => wire::GetStore { store_id }
    RegisterStore => wire::RegisterStore { record as store }
    Registered => wire::RegisterStoreResponse { store_id if is_set, settings, stores if have_ids }
    ScatterRequest => wire::ScatterRegions { region_ids, group }
    PinRegions => wire::PinRegions { region_ids, kinds, time, author }
    Scattered => wire::ScatterRegionsResponse { begun, missing }
    SplitRegions => wire::SplitRegionResponse { change_id if is_set, regions }
    SetStoreState => wire::SetStoreState { store_id, state, author }
    RetireLostStore => wire::RetireLostStore { store_id }
    FinalizeUpgrade => wire::FinalizeUpgrade { version, author }
    CancelOperation => wire::CancelOperation { operation_id }
    ListOperations => wire::ListOperations { region_id }
    ChangeSettings => wire::ChangeSettings {
        is_balancing, replace_after as replace_after_millis, session_life as session_life_millis,
        merge_after as merge_after_millis, leader_zones, grant, new_keyspace, expected_revision, author,
        backup_max_age as backup_max_age_millis, last_backup, begun_restore, ended_restore, seen_restore_revision,
        version_life as version_life_millis, voter_count, balance_by, scrub_every as scrub_every_millis,
        feeds, change_life as change_life_millis, quota, log_filter,
    }
    MoveSafePoints => wire::MoveSafePoints { txn, gc, service, service_ts, service_life as service_life_millis }
    ReportWait => wire::ReportWait { waiter, holder, key, is_over }
    StoreReport => wire::StoreReport {
        record as store if has_id, number, follows, is_full, has_more, load as stats, leads, leads_no_longer,
        siblings, orphan_peers, used_regions as used_region_ids, traffic, corrupt_peers as damaged_peers, digests,
        unreachable as unreachable_store_ids, arrivals, book_hash,
    }
    Arrival => wire::Arrival { region_id, received_bytes }
    Traffic => wire::Traffic { regions, other_rate }
    VerifyRegion => wire::VerifyRegion { region_id, since as since_millis }
    Verification => wire::Verification { since as since_millis, verdict, text }
    OrphanPeer => wire::OrphanPeer { region_id if is_set, peer_id if is_set, epoch, start_key }
    ReportAnswer => wire::StoreReportResponse {
        placement_term, number, is_full_wanted, goals, destroys, absorbed as absorbed_region_ids, wanted,
        stores if have_ids, settings, orders,
    }
}

/// Returns a hash of an address book. With it, the answers to all reports grow with the number of stores, and not with its square.
pub(crate) fn hash_book<'a>(stores: impl Iterator<Item = &'a StoreRecord>) -> u64 {
    let rows = stores.map(|record| wire::StoreRow::from(record.clone()).encode_to_vec());
    rows.fold(1, |hash, row| xxhash_rust::xxh3::xxh3_64_with_seed(&row, hash))
}

/// Converts between an answer and its message. The message is the answer's own, or is named with its one field, or is empty.
macro_rules! answer {
    ($answer:ident into) => {
        $answer.into_wire()
    };
    ($answer:ident into $message:ident { $field:ident }) => {
        wire::$message { $field: $answer.into_wire(), ..Default::default() }
    };
    ($answer:ident into $message:ident {}) => {{
        let () = $answer;
        wire::$message {}
    }};
    ($wire:ident from) => {
        Field::from_wire($wire, "Response", "response")
    };
    ($wire:ident from $message:ident { $field:ident }) => {
        Field::from_wire($wire.$field, stringify!($message), stringify!($field))
    };
    ($wire:ident from $message:ident {}) => {{
        let wire::$message {} = $wire;
        Result::Ok(())
    }};
}

/// Declares the four conversions of messages and responses. A line is a call, its arm on the wire, and the form of its answer.
macro_rules! placement_leader_calls {
    ($($call:ident as $arm:ident $(=> $message:ident $fields:tt)?,)*) => {
        /// Returns the body of a message.
        pub(crate) fn encode_request(message: Message) -> Bytes {
            let request = match message {
                $(Message::ToLeader(Request::Call(LeaderCall::$call(args))) => WireRequest::$arm(args.into()),)*
                Message::ToLeader(Request::Report(report)) => WireRequest::StoreReport(report.into_wire()),
                Message::Split(request) => WireRequest::SplitRegion(request.into()),
            };
            wire::Request { request: Some(request) }.encode_to_vec().into()
        }

        /// Reads the body of a message.
        pub(crate) fn decode_request(body: Bytes) -> Result<Message> {
            Ok(match required(wire::Request::decode(body)?.request, "Request", "request")? {
                $(WireRequest::$arm(args) => Message::ToLeader(Request::Call(LeaderCall::$call(args.try_into()?))),)*
                WireRequest::StoreReport(report) => Message::ToLeader(Request::Report(Box::new(report_from(report)?))),
                WireRequest::SplitRegion(split) => Message::Split(split.try_into()?),
            })
        }

        /// Returns the body of a response.
        #[allow(clippy::needless_update, reason = "only some messages have further fields")]
        pub(crate) fn encode_response(response: Response) -> Bytes {
            let response = match response {
                $(Response::Answer(LeaderAnswer::$call(it)) => WireResponse::$arm(answer!(it into $($message $fields)?)),)*
                Response::Report(answer) => WireResponse::StoreReport(answer.into_wire()),
                Response::Split(split) => WireResponse::SplitRegion(split.into()),
                Response::Failed(error) => WireResponse::Error(error_to(error)),
            };
            wire::Response { response: Some(response) }.encode_to_vec().into()
        }

        /// Reads the body of a response.
        pub(crate) fn decode_response(body: Bytes) -> Result<Response> {
            Ok(match required(wire::Response::decode(body)?.response, "Response", "response")? {
                WireResponse::AllocateIds(wire::AllocateIdsResponse { first_id: 0, .. }) => {
                    return Err(Error::Missing { message: "AllocateIdsResponse", field: "first_id" });
                }
                $(WireResponse::$arm(it) => Response::Answer(LeaderAnswer::$call(answer!(it from $($message $fields)?)?)),)*
                WireResponse::StoreReport(answer) => Response::Report(Box::new(answer.try_into()?)),
                WireResponse::SplitRegion(split) => Response::Split(split.try_into()?),
                WireResponse::Error(error) => Response::Failed(error_from(error)?),
            })
        }
    };
}

placement_leader_calls! {
    AllocateTimestamps as AllocateTimestamps,
    AllocateIds as AllocateIds => AllocateIdsResponse { first_id },
    LookUp as GetRegion,
    ScanPage as ScanRegions => ScanRegionsResponse { regions },
    GetStore as GetStore => GetStoreResponse { store },
    GetAllStores as GetAllStores => GetAllStoresResponse { stores },
    RegisterStore as RegisterStore,
    ChangeRegion as StartOperation => StartOperationResponse { operation_id },
    ScatterRegions as ScatterRegions,
    SetStoreState as SetStoreState => SetStoreStateResponse {},
    RetireLostStore as RetireLostStore => RetireLostStoreResponse {},
    ChangeSettings as ChangeSettings => ChangeSettingsResponse {},
    FinalizeUpgrade as FinalizeUpgrade => FinalizeUpgradeResponse {},
    Rehearse as Rehearse => RehearseResponse {},
    CancelOperation as CancelOperation => CancelOperationResponse {},
    ListOperations as ListOperations => ListOperationsResponse { operations },
    MoveSafePoints as MoveSafePoints,
    ReportWait as ReportWait,
    VerifyRegion as VerifyRegion,
    GetRestores as GetRestores,
    PinRegions as PinRegions => PinRegionsResponse {},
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
        api::Error::Unready { region_id, .. } => {
            wire::Error { region_id: region_id.0, ..of(Kind::Unavailable, 0) }
        }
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
            current: required(error.epoch, "Error", "epoch")?.into(),
        },
        Kind::Changing => api::Error::Changing {
            region_id: RegionId(error.region_id),
            operation_id: error.subject_id,
            stage: reason,
        },
        Kind::Unavailable if error.region_id == 0 => api::Error::Unavailable { reason },
        Kind::Unavailable => api::Error::Unready { region_id: RegionId(error.region_id), reason },
        Kind::Unspecified => return Err(unknown("Error", "kind", error.kind)),
    })
}

fn unknown(message: &'static str, field: &'static str, number: i32) -> Error {
    Error::UnknownNumber { message, field, number: number.into() }
}

#[cfg(test)]
mod properties;
#[cfg(test)]
mod tests;
