//! The fake cluster's answers to requests for data: the checks of the route, a map, and the requested faults.

use std::{ops::Bound, pin::Pin};

use bytes::Bytes;
use proto::{
    batch::{Answers, Requests},
    convert::RequestContext,
    errorpb, kvrpcpb as wire,
    tikvpb::{
        BatchCommandsResponse,
        batch_commands_request::request::Cmd,
        batch_commands_response::{Response as BatchResponse, response::Cmd as ResponseCmd},
        tikv_server::Tikv,
    },
};
use tokio_stream::{Stream, StreamExt, wrappers::ReceiverStream};
use tonic::{Request, Response, Status, Streaming};
use types::{Answer, Command, KeyRange, Outcome, Query, StoreId};

use super::{Cluster, Fault, Reply, State};

pub struct Store {
    pub id: StoreId,
    pub cluster: Cluster,
}

/// The reaction of a stream to a command.
enum Step {
    Answer(ResponseCmd),
    Silence,
    Break,
}

/// Methods that the client does not use.
macro_rules! unused {
    ($($method:ident($request:ident) -> $response:ident;)*) => {
        #[tonic::async_trait]
        impl Tikv for Store {
            type BatchCommandsStream = Pin<Box<dyn Stream<Item = Result<Answers, Status>> + Send>>;

            async fn batch_commands(
                &self,
                request: Request<Streaming<Requests>>,
            ) -> Reply<Self::BatchCommandsStream> {
                let mut requests = request.into_inner();
                let (sender, responses) = tokio::sync::mpsc::channel(16);
                let (id, cluster) = (self.id, self.cluster.clone());
                tokio::spawn(async move {
                    while let Some(Ok(message)) = requests.next().await {
                        let stopped = check_stop(&mut cluster.state());
                        if let Err(status) = stopped {
                            return drop(sender.send(Err(status)).await);
                        }
                        let Some(response) = answer_message(&mut cluster.state(), id, message) else { return };
                        if sender.send(Ok(response)).await.is_err() {
                            return;
                        }
                    }
                });
                Ok(Response::new(Box::pin(ReceiverStream::new(responses))))
            }

            async fn raw_compare_and_swap(
                &self,
                request: Request<wire::RawCasRequest>,
            ) -> Reply<wire::RawCasResponse> {
                let mut request = request.into_inner();
                let (key, context) = (request.key.clone(), request.context.take());
                let stamp = stamp_of(context.as_ref());
                let mut state = self.cluster.state();
                check_stop(&mut state)?;
                let fault = state.faults.pop_front();
                if fault.as_ref().is_some_and(|fault| *fault != Fault::ApplyAndBreak) {
                    return Err(Status::unavailable("it broke"));
                }
                if let Some(region_error) = check(&state, self.id, context, &key) {
                    return Ok(Response::new(wire::RawCasResponse {
                        region_error: Some(Box::new(region_error)),
                        ..Default::default()
                    }));
                }
                let outcome = write(&mut state, stamp, request.try_into().unwrap());
                if fault.is_some() {
                    return Err(Status::unavailable("it broke"));
                }
                Ok(Response::new(outcome.try_into().unwrap()))
            }

            async fn raw_get_key_ttl(
                &self,
                request: Request<wire::RawGetKeyTtlRequest>,
            ) -> Reply<wire::RawGetKeyTtlResponse> {
                let has_key = self.cluster.state().pairs.contains_key(&request.get_ref().key);
                Ok(Response::new(Answer::Ttl(has_key.then_some(0)).try_into().unwrap()))
            }

            async fn split_region(
                &self,
                _: Request<wire::SplitRegionRequest>,
            ) -> Reply<wire::SplitRegionResponse> {
                Err(Status::unimplemented("the client asks placement to split"))
            }

            /// The result is not a checksum. It counts the pairs, and adds up their lengths.
            async fn raw_checksum(
                &self,
                request: Request<wire::RawChecksumRequest>,
            ) -> Reply<wire::RawChecksumResponse> {
                let delay = self.cluster.state().checksum_delay;
                tokio::time::sleep(delay).await;
                let mut request = request.into_inner();
                let context = RequestContext::try_from(request.context.take()).unwrap();
                let state = self.cluster.state();
                let region = state.regions.iter().find(|region| region.id == context.region_id).unwrap();
                let range = request.ranges.pop().unwrap();
                let range = KeyRange::new(range.start_key, range.end_key);
                assert!(region.range.contains_range(&range));
                let pairs: Vec<_> = state.pairs.iter().filter(|(key, _)| range.contains_key(key)).collect();
                let total_pairs = u64::try_from(pairs.len()).unwrap();
                let answer =
                    Answer::Checksum { checksum: 1 << region.id.0, total_pairs, total_bytes: 2 * total_pairs };
                Ok(Response::new(answer.try_into().unwrap()))
            }

            async fn raw_get(
                &self,
                _: Request<wire::RawGetRequest>,
            ) -> Reply<wire::RawGetResponse> {
                Err(Status::unimplemented("the client batches"))
            }
            async fn raw_batch_get(
                &self,
                _: Request<wire::RawBatchGetRequest>,
            ) -> Reply<wire::RawBatchGetResponse> {
                Err(Status::unimplemented("the client batches"))
            }
            async fn raw_put(
                &self,
                _: Request<wire::RawPutRequest>,
            ) -> Reply<wire::RawPutResponse> {
                Err(Status::unimplemented("the client batches"))
            }
            async fn raw_batch_put(
                &self,
                _: Request<wire::RawBatchPutRequest>,
            ) -> Reply<wire::RawBatchPutResponse> {
                Err(Status::unimplemented("the client batches"))
            }
            async fn raw_delete(
                &self,
                _: Request<wire::RawDeleteRequest>,
            ) -> Reply<wire::RawDeleteResponse> {
                Err(Status::unimplemented("the client batches"))
            }
            async fn raw_batch_delete(
                &self,
                _: Request<wire::RawBatchDeleteRequest>,
            ) -> Reply<wire::RawBatchDeleteResponse> {
                Err(Status::unimplemented("the client batches"))
            }
            async fn raw_scan(
                &self,
                _: Request<wire::RawScanRequest>,
            ) -> Reply<wire::RawScanResponse> {
                Err(Status::unimplemented("the client batches"))
            }
            async fn raw_delete_range(
                &self,
                _: Request<wire::RawDeleteRangeRequest>,
            ) -> Reply<wire::RawDeleteRangeResponse> {
                Err(Status::unimplemented("the client batches"))
            }
            async fn raw_batch_scan(
                &self,
                _: Request<wire::RawBatchScanRequest>,
            ) -> Reply<wire::RawBatchScanResponse> {
                Err(Status::unimplemented("the client batches"))
            }

            $(async fn $method(&self, _: Request<wire::$request>) -> Reply<wire::$response> {
                Err(Status::unimplemented(stringify!($method)))
            })*
        }
    };
}

unused! {
    kv_get(GetRequest) -> GetResponse;
    kv_scan(ScanRequest) -> ScanResponse;
    kv_prewrite(PrewriteRequest) -> PrewriteResponse;
    kv_commit(CommitRequest) -> CommitResponse;
    kv_cleanup(CleanupRequest) -> CleanupResponse;
    kv_batch_get(BatchGetRequest) -> BatchGetResponse;
    kv_batch_rollback(BatchRollbackRequest) -> BatchRollbackResponse;
    kv_scan_lock(ScanLockRequest) -> ScanLockResponse;
    kv_resolve_lock(ResolveLockRequest) -> ResolveLockResponse;
    kv_delete_range(DeleteRangeRequest) -> DeleteRangeResponse;
    kv_pessimistic_lock(PessimisticLockRequest) -> PessimisticLockResponse;
    kv_pessimistic_rollback(PessimisticRollbackRequest) -> PessimisticRollbackResponse;
    kv_check_txn_status(CheckTxnStatusRequest) -> CheckTxnStatusResponse;
    kv_txn_heart_beat(TxnHeartBeatRequest) -> TxnHeartBeatResponse;
    kv_check_secondary_locks(CheckSecondaryLocksRequest) -> CheckSecondaryLocksResponse;
    unsafe_destroy_range(UnsafeDestroyRangeRequest) -> UnsafeDestroyRangeResponse;
    get_store_safe_ts(StoreSafeTsRequest) -> StoreSafeTsResponse;
    get_health_feedback(GetHealthFeedbackRequest) -> GetHealthFeedbackResponse;
    kv_import(ImportRequest) -> ImportResponse;
    kv_gc(GcRequest) -> GcResponse;
    coprocessor(CoprocessorRequest) -> CoprocessorResponse;
    raw_coprocessor(RawCoprocessorRequest) -> RawCoprocessorResponse;
    kv_flashback_to_version(FlashbackToVersionRequest) -> FlashbackToVersionResponse;
    kv_prepare_flashback_to_version(PrepareFlashbackToVersionRequest) -> PrepareFlashbackToVersionResponse;
    kv_flush(FlushRequest) -> FlushResponse;
    kv_buffer_batch_get(BufferBatchGetRequest) -> BufferBatchGetResponse;
    broadcast_txn_status(BroadcastTxnStatusRequest) -> BroadcastTxnStatusResponse;
    mvcc_get_by_key(MvccGetByKeyRequest) -> MvccGetByKeyResponse;
    mvcc_get_by_start_ts(MvccGetByStartTsRequest) -> MvccGetByStartTsResponse;
    get_lock_wait_info(GetLockWaitInfoRequest) -> GetLockWaitInfoResponse;
}

fn check_stop(state: &mut State) -> Result<(), Status> {
    if state.faults.pop_front_if(|fault| *fault == Fault::Stop).is_none() {
        return Ok(());
    }
    let mut status = Status::unavailable("the store is stopping");
    status.metadata_mut().insert(proto::NOT_BEGUN, 1.into());
    Err(status)
}

/// Returns the answer to a message, or `None` if the stream must end.
fn answer_message(state: &mut State, id: StoreId, message: Requests) -> Option<Answers> {
    state.message_sizes.push(message.count());
    let mut response = BatchCommandsResponse::default();
    for (number, request) in message.decode() {
        match step(state, id, request.unwrap().cmd.unwrap()) {
            Step::Answer(cmd) => {
                response.responses.push(BatchResponse { cmd: Some(cmd) });
                response.request_ids.push(number);
            }
            Step::Silence => {}
            Step::Break => return None,
        }
    }
    Some(Answers::Each(response))
}

/// Each line has a command or query, its context, the key that selects its region, and the response that takes a region
/// error.
macro_rules! dispatch {
    ($state:ident, $id:ident, $request:ident, $do:ident, $arm:ident, $response:ident, $key:expr) => {{
        let mut request = $request;
        let key: Bytes = $key(&request);
        let stamp = stamp_of(request.context.as_ref());
        let fault = $state.faults.pop_front();
        let error = fault.as_ref().and_then(|fault| error_of($state, $id, fault, &key));
        let context = request.context.take();
        let wants_token = context.as_ref().is_some_and(|context| context.sheaf_token.is_some());
        let error = error.or_else(|| check($state, $id, context, &key));
        if fault == Some(Fault::Silence) {
            return Step::Silence;
        }
        if fault == Some(Fault::Break) {
            return Step::Break;
        }
        let response = match error {
            Some(region_error) => {
                wire::$response { region_error: Some(Box::new(region_error)), ..Default::default() }
            }
            None => {
                let answer = $do($state, stamp, request.try_into().unwrap());
                let sheaf_token = wants_token.then(|| Box::new($state.token(&key).into()));
                wire::$response { sheaf_token, ..answer.try_into().unwrap() }
            }
        };
        if fault == Some(Fault::ApplyAndBreak) {
            return Step::Break;
        }
        Step::Answer(ResponseCmd::$arm(response))
    }};
}

fn step(state: &mut State, id: StoreId, cmd: Cmd) -> Step {
    match cmd {
        Cmd::RawGet(request) => {
            let count_and_read = |state: &mut State, stamp: Option<(u64, u64)>, query: Query| {
                *state.read_counts.entry(id).or_default() += 1;
                read(state, stamp, query)
            };
            dispatch!(
                state,
                id,
                request,
                count_and_read,
                RawGet,
                RawGetResponse,
                |r: &wire::RawGetRequest| r.key.clone()
            )
        }
        Cmd::RawBatchGet(request) => {
            dispatch!(
                state,
                id,
                request,
                read,
                RawBatchGet,
                RawBatchGetResponse,
                |r: &wire::RawBatchGetRequest| r.keys[0].clone()
            )
        }
        Cmd::RawPut(request) if request.key.is_empty() => {
            let error = "a key must not be empty".to_owned();
            Step::Answer(ResponseCmd::RawPut(wire::RawPutResponse { error, ..Default::default() }))
        }
        Cmd::RawPut(request) => {
            dispatch!(state, id, request, write, RawPut, RawPutResponse, |r: &wire::RawPutRequest| r
                .key
                .clone())
        }
        Cmd::RawBatchPut(request) => {
            dispatch!(
                state,
                id,
                request,
                write,
                RawBatchPut,
                RawBatchPutResponse,
                |r: &wire::RawBatchPutRequest| r.pairs[0].key.clone()
            )
        }
        Cmd::RawDelete(request) => {
            dispatch!(
                state,
                id,
                request,
                write,
                RawDelete,
                RawDeleteResponse,
                |r: &wire::RawDeleteRequest| r.key.clone()
            )
        }
        Cmd::RawBatchDelete(request) => {
            dispatch!(
                state,
                id,
                request,
                write,
                RawBatchDelete,
                RawBatchDeleteResponse,
                |r: &wire::RawBatchDeleteRequest| { r.keys[0].clone() }
            )
        }
        Cmd::RawScan(request) => {
            dispatch!(state, id, request, read, RawScan, RawScanResponse, |r: &wire::RawScanRequest| {
                if r.reverse { r.end_key.clone() } else { r.start_key.clone() }
            })
        }
        Cmd::RawDeleteRange(request) => {
            dispatch!(
                state,
                id,
                request,
                write,
                RawDeleteRange,
                RawDeleteRangeResponse,
                |r: &wire::RawDeleteRangeRequest| { r.start_key.clone() }
            )
        }
        Cmd::Import(_)
        | Cmd::Gc(_)
        | Cmd::Coprocessor(_)
        | Cmd::RawCoprocessor(_)
        | Cmd::FlashbackToVersion(_)
        | Cmd::PrepareFlashbackToVersion(_)
        | Cmd::Flush(_)
        | Cmd::BufferBatchGet(_)
        | Cmd::BroadcastTxnStatus(_)
        | Cmd::RawBatchScan(_)
        | Cmd::GetHealthFeedback(_)
        | Cmd::Empty(_) => Step::Silence,
        Cmd::Get(_)
        | Cmd::Scan(_)
        | Cmd::Prewrite(_)
        | Cmd::Commit(_)
        | Cmd::Cleanup(_)
        | Cmd::BatchGet(_)
        | Cmd::BatchRollback(_)
        | Cmd::ScanLock(_)
        | Cmd::ResolveLock(_)
        | Cmd::DeleteRange(_)
        | Cmd::PessimisticLock(_)
        | Cmd::PessimisticRollback(_)
        | Cmd::CheckTxnStatus(_)
        | Cmd::TxnHeartBeat(_)
        | Cmd::CheckSecondaryLocks(_) => unreachable!("the fake has no transactions"),
    }
}

fn error_of(state: &State, _id: StoreId, fault: &Fault, key: &[u8]) -> Option<errorpb::Error> {
    let mut error = errorpb::Error { message: "as asked".to_owned(), ..Default::default() };
    match fault {
        Fault::Busy(backoff_ms) => {
            error.server_is_busy = Some(errorpb::ServerIsBusy {
                reason: "ledger".to_owned(),
                backoff_ms: *backoff_ms,
                ..Default::default()
            });
        }
        Fault::Undetermined => error.undetermined_result = Some(errorpb::UndeterminedResult::default()),
        Fault::NoHint => {
            let region_id = state.find(key).unwrap().id.0;
            error.not_leader = Some(errorpb::NotLeader { region_id, leader: None });
        }
        Fault::Break | Fault::ApplyAndBreak | Fault::Stop | Fault::Silence => return None,
    }
    Some(error)
}

/// Returns a region error if the client has sent the request to the wrong place.
fn check(state: &State, id: StoreId, context: Option<wire::Context>, key: &[u8]) -> Option<errorpb::Error> {
    let context = RequestContext::try_from(context).unwrap();
    assert_eq!(context.cluster_id.unwrap().0, super::CLUSTER_ID);
    assert_eq!(context.peer.unwrap().store_id, id);
    let mut error = errorpb::Error { message: "no".to_owned(), ..Default::default() };
    let Some(region) = state.regions.iter().find(|region| region.id == context.region_id) else {
        error.region_not_found = Some(errorpb::RegionNotFound { region_id: context.region_id.0 });
        return Some(error);
    };
    let leader = state.leader(region);
    let is_leader = leader.is_some_and(|leader| leader.store_id == id);
    if context.is_replica_read && state.behind.contains(&id) {
        error.data_is_not_ready = Some(errorpb::DataIsNotReady::default());
        return Some(error);
    }
    if !is_leader && !context.is_replica_read {
        error.not_leader =
            Some(errorpb::NotLeader { region_id: region.id.0, leader: leader.map(Into::into) });
        return Some(error);
    }
    if region.epoch != context.epoch {
        let mut current_regions = vec![region.clone().into()];
        let neighbours = state.regions.iter().filter(|other| other.range.end_key == region.range.start_key);
        current_regions.extend(neighbours.cloned().map(Into::into));
        error.epoch_not_match = Some(errorpb::EpochNotMatch { current_regions });
        return Some(error);
    }
    assert!(region.range.contains_key(key));
    None
}

/// Returns the client and the number of a write that belongs to a session.
fn stamp_of(context: Option<&wire::Context>) -> Option<(u64, u64)> {
    context
        .map(|context| (context.sheaf_client_id, context.sheaf_sequence))
        .filter(|(client_id, _)| *client_id != 0)
}

/// Applies a write, or returns the first answer if it was applied before.
fn write(state: &mut State, stamp: Option<(u64, u64)>, command: Command) -> Outcome {
    let Some(stamp) = stamp else { return apply(state, command) };
    if let Some(answer) = state.answers.get(&stamp) {
        return answer.clone();
    }
    let answer = apply(state, command);
    state.answers.insert(stamp, answer.clone());
    answer
}

fn apply(state: &mut State, command: Command) -> Outcome {
    state.write_count += 1;
    match command {
        Command::Put(pair) => drop(state.pairs.insert(pair.key, pair.value)),
        Command::BatchPut { pairs } => {
            state.pairs.extend(pairs.into_iter().map(|pair| (pair.key, pair.value)))
        }
        Command::Delete { key } => drop(state.pairs.remove(&key)),
        Command::BatchDelete { keys } => state.pairs.retain(|key, _| !keys.contains(key)),
        Command::DeleteRange { range } => state.pairs.retain(|key, _| !range.contains_key(key)),
        Command::CompareAndSwap(swap) => {
            let previous = state.pairs.get(&swap.key).cloned();
            let is_swapped = previous == swap.expected;
            if is_swapped {
                match swap.replacement {
                    Some(value) => drop(state.pairs.insert(swap.key, value)),
                    None => drop(state.pairs.remove(&swap.key)),
                }
            }
            return Outcome::Swapped { is_swapped, previous };
        }
        Command::Placement(_)
        | Command::Fence { .. }
        | Command::Feeds(_)
        | Command::RemoveExpired { .. }
        | Command::Load(_)
        | Command::Txn(_) => {
            unreachable!("not sent here")
        }
    }
    Outcome::Done
}

fn read(state: &mut State, _: Option<(u64, u64)>, query: Query) -> Answer {
    match query {
        Query::Get { key } => Answer::Value(state.pairs.get(&key).cloned()),
        Query::BatchGet { keys } => {
            let found = keys
                .into_iter()
                .filter_map(|key| state.pairs.get(&key).map(|value| (key.clone(), value.clone())));
            Answer::Pairs(found.collect())
        }
        Query::Scan(scan) => {
            let from = Bound::Included(scan.range.start_key.clone());
            let pairs =
                state.pairs.range((from, Bound::Unbounded)).map(|(key, value)| (key.clone(), value.clone()));
            let mut pairs: Vec<_> = pairs.take_while(|(key, _)| scan.range.contains_key(key)).collect();
            if scan.is_reverse {
                pairs.reverse();
            }
            pairs.truncate(scan.limit as usize);
            Answer::Pairs(pairs)
        }
        Query::BatchScan { .. }
        | Query::KeyTtl { .. }
        | Query::Checksum { .. }
        | Query::DecodedChecksum { .. }
        | Query::PlacementRows { .. }
        | Query::Txn(_) => {
            unreachable!("not asked here")
        }
    }
}
