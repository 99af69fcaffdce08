//! Conversions between the client's types and the public protocol: calls become requests, and responses become replies.

use std::time::Duration;

use bytes::Bytes;
use proto::{
    convert::{self, ApiVersion, Decoded, RequestContext},
    errorpb::{self, sheaf_session_refused::Reason},
    kvrpcpb::{self as wire, KvPair},
    tikvpb::{
        batch_commands_request::request::Cmd as RequestCmd,
        batch_commands_response::response::Cmd as ResponseCmd,
    },
};
use types::{
    Answer, ClusterId, CompareAndSwap, KeyRange, Outcome, Pair, PeerIdentity, Region, Scan, SessionRefusal,
    Token, memcomparable,
};

use crate::core::{Attempt, Call, CallError, CallResult, RegionError, Reply, Work, txn::TxnWork};

/// The state that a response names.
type WireToken = Option<Box<wire::SheafToken>>;

/// A call as it is sent.
pub(super) enum Outgoing {
    /// In the stream of the store, together with other calls.
    Batched(RequestCmd),
    /// As a call of its own, because the stream has no such command.
    Alone(Unary),
}

/// The commands that the batch stream lacks.
pub(super) enum Unary {
    CompareAndSwap(wire::RawCasRequest),
    KeyTtl(wire::RawGetKeyTtlRequest),
    Checksum(wire::RawChecksumRequest),
}

/// Returns a gRPC request with the header by which a store knows this client.
pub(super) fn named<T>(body: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(body);
    request.metadata_mut().insert(proto::OWN_CLIENT, 1.into());
    request
}

/// Converts a call to a request of the protocol. After `timeout` the client no longer waits for the answer.
pub(super) fn encode(
    mut call: Call,
    attempt: Option<&Attempt>,
    timeout: Duration,
    has_keyspaces: bool,
    driver: &super::Driver,
) -> Result<Outgoing, CallError> {
    let (owner, is_load) = (driver.owner, driver.is_loading && call.work.may_be_load());
    let holder = driver.placement.session_holder.unwrap_or_default();
    let session = call.stamp.map(|stamp| types::SessionStamp { holder, ..stamp });
    let mut context =
        RequestContext { owner, is_load, session, ..context(&call, attempt, driver.cluster_id(), timeout) };
    if has_keyspaces {
        context.api_version = ApiVersion::V2;
        decode_keys(&mut call.work);
    }
    let (context, cf) = (Some(context.into()), String::new());
    Ok(Outgoing::Batched(match call.work {
        Work::Txn(work) => txn_request(work, context)?,
        Work::Get { key } => RequestCmd::RawGet(wire::RawGetRequest { context, key, cf }),
        Work::BatchGet { keys } => RequestCmd::RawBatchGet(wire::RawBatchGetRequest { context, keys, cf }),
        Work::Scan(scan) => RequestCmd::RawScan(scan_request(context, scan)),
        Work::Put(Pair { key, value, ttl_seconds }) => RequestCmd::RawPut(wire::RawPutRequest {
            context,
            key,
            value,
            cf,
            ttl: ttl_seconds,
            for_cas: false,
        }),
        Work::BatchPut { pairs } => RequestCmd::RawBatchPut(batch_put_request(context, pairs)),
        Work::Delete { key } => {
            RequestCmd::RawDelete(wire::RawDeleteRequest { context, key, cf, for_cas: false })
        }
        Work::BatchDelete { keys } => {
            RequestCmd::RawBatchDelete(wire::RawBatchDeleteRequest { context, keys, cf, for_cas: false })
        }
        Work::DeleteRange { range: KeyRange { start_key, end_key } } => {
            RequestCmd::RawDeleteRange(wire::RawDeleteRangeRequest { context, start_key, end_key, cf })
        }
        Work::KeyTtl { key } => {
            return Ok(Outgoing::Alone(Unary::KeyTtl(wire::RawGetKeyTtlRequest { context, key, cf })));
        }
        Work::Checksum { range: KeyRange { start_key, end_key } } => {
            return Ok(Outgoing::Alone(Unary::Checksum(wire::RawChecksumRequest {
                context,
                algorithm: wire::ChecksumAlgorithm::Crc64Xor.into(),
                ranges: vec![wire::KeyRange { start_key, end_key }],
            })));
        }
        Work::CompareAndSwap(swap) => {
            return Ok(Outgoing::Alone(Unary::CompareAndSwap(cas_request(context, swap))));
        }
    }))
}

/// Converts a step of a transaction, with its keys as the wire has them.
fn txn_request(work: TxnWork, context: Option<wire::Context>) -> Result<RequestCmd, CallError> {
    let on_key = |key: &mut Bytes| {
        memcomparable::decode_in_place(key);
        Ok::<(), CallError>(())
    };
    let on_range = |range: &mut KeyRange| {
        memcomparable::decode_range(range);
    };
    let request = match work {
        TxnWork::Write(mut command) => {
            command.change_keys(on_key, on_range)?;
            convert::txn_request(*command, context)
        }
        TxnWork::Read(mut query) => {
            query.change_keys(on_key, on_range)?;
            convert::txn_query_request(*query, context)
        }
    };
    request.ok_or_else(|| CallError::Refused("the protocol has no such request".to_owned()))
}

/// Converts the response to a step of a transaction, with its keys as they are stored.
fn txn_reply(response: ResponseCmd) -> CallResult {
    let on_key = |key: &mut Bytes| *key = memcomparable::encode_key(key);
    let reply = match convert::decode_txn_response(response)
        .map_err(|error| CallError::Unanswered(error.to_string()))?
    {
        Decoded::RegionError(error) => return Err(CallError::Region(region_error_of(*error))),
        Decoded::Outcome(mut outcome) => {
            outcome.change_keys(&on_key);
            Reply::Written(outcome.into())
        }
        Decoded::Answer(mut answer) => {
            answer.change_keys(&on_key);
            Reply::Read(Answer::Txn(answer))
        }
    };
    Ok((reply, None))
}

/// Gives stored raw keys the form that API V2 has on the wire.
fn decode_keys(work: &mut Work) {
    work.change_raw_keys(memcomparable::decode_in_place, |range| {
        // A scan continues at its last key with a zero byte appended, which is no encoding.
        if let Some(last_key) = range.start_key.strip_suffix(&[0])
            && memcomparable::decode_key(last_key).is_some()
        {
            range.start_key = memcomparable::next_key(last_key);
        }
        memcomparable::decode_range(range);
    });
}

/// Gives the raw keys in an answer of API V2 their stored form.
pub(super) fn encode_keys(result: &mut CallResult) {
    if let Ok((Reply::Read(Answer::Pairs(pairs)), _)) = result {
        pairs.iter_mut().for_each(|(key, _)| *key = memcomparable::encode_key(key));
    }
}

fn context(
    call: &Call,
    attempt: Option<&Attempt>,
    cluster_id: ClusterId,
    timeout: Duration,
) -> RequestContext {
    let replica_read = attempt.and_then(|attempt| attempt.replica_read);
    let demands = replica_read.unwrap_or_default();
    RequestContext {
        region_id: call.region.id,
        epoch: call.region.epoch,
        peer: Some(attempt.map_or(call.peer, |attempt| attempt.peer)),
        term: None,
        cluster_id: Some(cluster_id),
        api_version: ApiVersion::V1,
        is_replica_read: replica_read.is_some(),
        // Only a session wants to know the state that an answer shows.
        token: attempt.map(|_| demands.token.unwrap_or_default()),
        staleness_max: demands.staleness_max,
        is_stale_read: false,
        session: None,
        owner: 0,
        is_load: false,
        timeout: Some(timeout),
    }
}

fn scan_request(context: Option<wire::Context>, scan: Scan) -> wire::RawScanRequest {
    let KeyRange { start_key, end_key } = scan.range;
    // A reverse scan names its upper bound first.
    let (start_key, end_key) = if scan.is_reverse { (end_key, start_key) } else { (start_key, end_key) };
    wire::RawScanRequest {
        context,
        start_key,
        limit: scan.limit,
        key_only: scan.is_key_only,
        cf: String::new(),
        reverse: scan.is_reverse,
        end_key,
    }
}

fn batch_put_request(context: Option<wire::Context>, pairs: Vec<Pair>) -> wire::RawBatchPutRequest {
    let first_ttl = pairs.first().map_or(0, |pair| pair.ttl_seconds);
    let ttls = if pairs.iter().all(|pair| pair.ttl_seconds == first_ttl) {
        if first_ttl == 0 { Vec::new() } else { vec![first_ttl] }
    } else {
        pairs.iter().map(|pair| pair.ttl_seconds).collect()
    };
    let pairs =
        pairs.into_iter().map(|pair| KvPair { key: pair.key, value: pair.value, ..KvPair::default() });
    wire::RawBatchPutRequest { context, pairs: pairs.collect(), ttls, ..wire::RawBatchPutRequest::default() }
}

fn cas_request(context: Option<wire::Context>, swap: CompareAndSwap) -> wire::RawCasRequest {
    wire::RawCasRequest {
        context,
        key: swap.key,
        delete: swap.replacement.is_none(),
        value: swap.replacement.unwrap_or_default(),
        previous_not_exist: swap.expected.is_none(),
        previous_value: swap.expected.unwrap_or_default(),
        cf: String::new(),
        ttl: swap.ttl_seconds,
    }
}

/// Converts a response of the batch stream.
pub(super) fn decode(response: Option<ResponseCmd>) -> CallResult {
    let Some(response) = response else {
        return Err(CallError::Refused("the store does not know the command".to_owned()));
    };
    match response {
        ResponseCmd::RawPut(response) => written(response.region_error, response.error, response.sheaf_token),
        ResponseCmd::RawBatchPut(response) => {
            written(response.region_error, response.error, response.sheaf_token)
        }
        ResponseCmd::RawDelete(response) => {
            written(response.region_error, response.error, response.sheaf_token)
        }
        ResponseCmd::RawBatchDelete(response) => {
            written(response.region_error, response.error, response.sheaf_token)
        }
        ResponseCmd::RawDeleteRange(response) => {
            written(response.region_error, response.error, response.sheaf_token)
        }
        ResponseCmd::RawGet(response) => {
            check(response.region_error, response.error)?;
            let value = (!response.not_found).then_some(response.value);
            Ok((Reply::Read(Answer::Value(value)), token_of(response.sheaf_token)))
        }
        ResponseCmd::RawBatchGet(response) => {
            pairs(response.region_error, response.pairs, response.sheaf_token)
        }
        ResponseCmd::RawScan(response) => pairs(response.region_error, response.kvs, response.sheaf_token),
        ResponseCmd::RawBatchScan(response) => {
            pairs(response.region_error, response.kvs, response.sheaf_token)
        }
        ResponseCmd::Scan(_)
        | ResponseCmd::Prewrite(_)
        | ResponseCmd::Commit(_)
        | ResponseCmd::BatchGet(_)
        | ResponseCmd::BatchRollback(_)
        | ResponseCmd::ScanLock(_)
        | ResponseCmd::ResolveLock(_)
        | ResponseCmd::DeleteRange(_)
        | ResponseCmd::PessimisticLock(_)
        | ResponseCmd::PessimisticRollback(_)
        | ResponseCmd::CheckTxnStatus(_)
        | ResponseCmd::TxnHeartBeat(_)
        | ResponseCmd::CheckSecondaryLocks(_) => txn_reply(response),
        ResponseCmd::Get(_)
        | ResponseCmd::Cleanup(_)
        | ResponseCmd::Import(_)
        | ResponseCmd::Gc(_)
        | ResponseCmd::Coprocessor(_)
        | ResponseCmd::RawCoprocessor(_)
        | ResponseCmd::FlashbackToVersion(_)
        | ResponseCmd::PrepareFlashbackToVersion(_)
        | ResponseCmd::Flush(_)
        | ResponseCmd::BufferBatchGet(_)
        | ResponseCmd::BroadcastTxnStatus(_)
        | ResponseCmd::GetHealthFeedback(_)
        | ResponseCmd::Empty(_) => {
            // Some stores answer like this to a request that they cannot parse. In any case they did not carry it out.
            Err(CallError::Refused("the answer belongs to another kind of request".to_owned()))
        }
    }
}

/// Converts the response to a compare-and-swap.
pub(super) fn decode_swap(response: wire::RawCasResponse) -> CallResult {
    check(response.region_error, response.error)?;
    let previous = (!response.previous_not_exist).then_some(response.previous_value);
    let outcome = Outcome::Swapped { is_swapped: response.succeed, previous };
    Ok((Reply::Written(outcome), token_of(response.sheaf_token)))
}

/// Converts the response to a query for a TTL.
pub(super) fn decode_ttl(response: wire::RawGetKeyTtlResponse) -> CallResult {
    check(response.region_error, response.error)?;
    let ttl = (!response.not_found).then_some(response.ttl);
    Ok((Reply::Read(Answer::Ttl(ttl)), token_of(response.sheaf_token)))
}

/// Converts the response to a query for a checksum.
pub(super) fn decode_checksum(response: wire::RawChecksumResponse) -> CallResult {
    check(response.region_error, response.error)?;
    let answer = Answer::Checksum {
        checksum: response.checksum,
        total_pairs: response.total_kvs,
        total_bytes: response.total_bytes,
    };
    Ok((Reply::Read(answer), token_of(response.sheaf_token)))
}

fn written(region_error: Option<Box<errorpb::Error>>, error: String, token: WireToken) -> CallResult {
    check(region_error, error)?;
    Ok((Reply::Written(Outcome::Done), token_of(token)))
}

fn pairs(region_error: Option<Box<errorpb::Error>>, pairs: Vec<KvPair>, token: WireToken) -> CallResult {
    // These responses have no field for a text, and no read is too large for the log: this marks a permanent refusal.
    if let Some(error) = region_error.as_ref().filter(|error| error.raft_entry_too_large.is_some()) {
        return Err(CallError::Refused(error.message.clone()));
    }
    check(region_error, String::new())?;
    let pairs = pairs.into_iter().map(|pair| (pair.key, pair.value)).collect();
    Ok((Reply::Read(Answer::Pairs(pairs)), token_of(token)))
}

fn token_of(token: WireToken) -> Option<Token> {
    token.map(|token| Token::from(*token))
}

fn check(region_error: Option<Box<errorpb::Error>>, error: String) -> Result<(), CallError> {
    if let Some(error) = region_error {
        return Err(CallError::Region(region_error_of(*error)));
    }
    if error.is_empty() { Ok(()) } else { Err(CallError::Refused(error)) }
}

/// Converts an error of the protocol. With an error that this client does not know, it looks up the region again.
fn region_error_of(error: errorpb::Error) -> RegionError {
    if let Some(unknown) = error.undetermined_result {
        return RegionError::Undetermined(unknown.message);
    }
    if let Some(not_leader) = error.not_leader {
        // Some servers send an empty peer if they do not know the leader.
        return RegionError::NotLeader {
            leader: not_leader.leader.and_then(|peer| PeerIdentity::try_from(peer).ok()),
        };
    }
    if let Some(epoch) = error.epoch_not_match {
        // A malformed descriptor is ignored, and the region is looked up.
        let current = epoch.current_regions.into_iter().map(Region::try_from).collect::<Result<_, _>>();
        return RegionError::EpochNotMatch { current: current.unwrap_or_default() };
    }
    if let Some(busy) = error.server_is_busy {
        let millis = busy.backoff_ms.max(u64::from(busy.estimated_wait_ms));
        return RegionError::Busy { reason: busy.reason, retry_after: Duration::from_millis(millis) };
    }
    if let Some(too_large) = error.raft_entry_too_large {
        return RegionError::EntryTooLarge { size_bytes: too_large.entry_size };
    }
    if let Some(refusal) = error.sheaf_session_refused.and_then(|refused| refusal_of(refused.reason())) {
        return RegionError::Session(refusal);
    }
    let is = [
        (error.region_not_found.is_some(), RegionError::RegionNotFound),
        (error.key_not_in_region.is_some(), RegionError::KeyNotInRegion),
        (error.stale_command.is_some(), RegionError::StaleTerm),
        (error.store_not_match.is_some(), RegionError::StoreNotMatch),
        (error.mismatch_peer_id.is_some(), RegionError::PeerMismatch),
        (error.region_not_initialized.is_some(), RegionError::NotInitialized),
        (error.read_index_not_ready.is_some(), RegionError::ReadIndexNotReady),
        (error.data_is_not_ready.is_some(), RegionError::DataNotReady),
        (error.disk_full.is_some(), RegionError::DiskFull),
    ];
    let known = is.into_iter().find(|(is_set, _)| *is_set).map(|(_, error)| error);
    known.unwrap_or(RegionError::Other(error.message))
}

fn refusal_of(reason: Reason) -> Option<SessionRefusal> {
    match reason {
        Reason::Unknown => None,
        Reason::Expired => Some(SessionRefusal::Expired),
        Reason::Acknowledged => Some(SessionRefusal::Acknowledged),
        Reason::OutsideWindow => Some(SessionRefusal::OutsideWindow),
        Reason::ValueNotKept => Some(SessionRefusal::ValueNotKept),
    }
}
