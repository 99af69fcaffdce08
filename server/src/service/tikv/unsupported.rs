//! The methods of TiKV that Sheaf lacks. client-go takes a failed call, and an answer without a command, for a broken connection,
//! and retries until its backoff ends. So each method gets its own response, with an error that the client shows at once.

use metrics::counter;
use proto::{
    convert::abort,
    kvrpcpb as wire,
    tikvpb::{batch_commands_request::request::Cmd, batch_commands_response::response::Cmd as Reply},
};
use telemetry::names;

/// Calls `$callback!` with a line for each method: `method: Request in Arm => Response { its error }`. Only a method of
/// `BatchCommands` has an arm.
macro_rules! methods {
    ($callback:ident) => {
        $callback! {
            kv_import: ImportRequest in Import => ImportResponse {
                error: lacks("KvImport", "imports through this method")
            }
            kv_gc: GcRequest in Gc => GcResponse {
                error: Some(abort(lacks("KvGC", "garbage collection on request")).into())
            }
            coprocessor: CoprocessorRequest in Coprocessor => CoprocessorResponse {
                other_error: lacks("Coprocessor", "a coprocessor")
            }
            raw_coprocessor: RawCoprocessorRequest in RawCoprocessor => RawCoprocessorResponse {
                error: lacks("RawCoprocessor", "a coprocessor")
            }
            kv_flashback_to_version: FlashbackToVersionRequest in FlashbackToVersion => FlashbackToVersionResponse {
                error: lacks("KvFlashbackToVersion", "flashback")
            }
            kv_prepare_flashback_to_version: PrepareFlashbackToVersionRequest in PrepareFlashbackToVersion => PrepareFlashbackToVersionResponse {
                error: lacks("KvPrepareFlashbackToVersion", "flashback")
            }
            kv_flush: FlushRequest in Flush => FlushResponse {
                errors: vec![abort(lacks("KvFlush", "pipelined transactions"))]
            }
            kv_buffer_batch_get: BufferBatchGetRequest in BufferBatchGet => BufferBatchGetResponse {
                error: Some(abort(lacks("KvBufferBatchGet", "pipelined transactions")).into())
            }
            // A hint for a cache of statuses. Its response has no error, and nothing depends on it.
            broadcast_txn_status: BroadcastTxnStatusRequest in BroadcastTxnStatus => BroadcastTxnStatusResponse {}
            mvcc_get_by_key: MvccGetByKeyRequest => MvccGetByKeyResponse {
                error: lacks("MvccGetByKey", "the inspection of MVCC records")
            }
            mvcc_get_by_start_ts: MvccGetByStartTsRequest => MvccGetByStartTsResponse {
                error: lacks("MvccGetByStartTs", "the inspection of MVCC records")
            }
            get_lock_wait_info: GetLockWaitInfoRequest => GetLockWaitInfoResponse {
                error: lacks("GetLockWaitInfo", "this list of waits: run `sheaf lock list`")
            }
        }
    };
}

pub(super) use methods;

macro_rules! responses {
    ($($method:ident: $request:ident $(in $arm:ident)? => $response:ident { $($field:ident: $error:expr)? })*) => {
        $(pub(super) fn $method() -> wire::$response {
            wire::$response { $($field: $error)? }
        })*

        /// Returns the answer to a request of a stream; `None` if it is none of these.
        pub(super) fn reply(cmd: &Cmd) -> Option<Reply> {
            $($(if let Cmd::$arm(_) = cmd {
                return Some(Reply::$arm($method()));
            })?)*
            None
        }
    };
}

methods!(responses);

/// Counts a refusal, and returns its text.
fn lacks(method: &str, feature: &str) -> String {
    counter!(names::SERVER_REFUSED, "error" => "invalid").increment(1);
    format!("{method}: Sheaf does not support {feature}")
}
