//! The results of calls, and placement's errors in gRPC.

use std::collections::HashMap;

use placement::Error;
use tonic::{Code, Response, Status};
use tonic_types::{ErrorDetails, StatusExt};

pub(crate) type Reply<T> = Result<Response<T>, Status>;

/// Converts an error of placement to a status that clients know. An error that may pass is "unavailable". `admin.proto` explains
/// the reasons.
pub(crate) fn status_of(error: Error) -> Status {
    let text = error.to_string();
    match error {
        // PD's clients look for these first words.
        Error::NotLeader { .. } | Error::Unavailable { .. } => {
            refusal(Code::Unavailable, format!("no leader: {text}"), "PLACEMENT_UNAVAILABLE", &[])
        }
        Error::Unready { .. } => refusal(Code::Unavailable, text, "REPLICAS_NOT_READY", &[]),
        Error::Busy { .. } => refusal(Code::ResourceExhausted, text, "BUSY", &[]),
        Error::Invalid(_) => invalid(text),
        Error::StoreNotFound(_) => refusal(Code::NotFound, text, "STORE_NOT_FOUND", &[]),
        Error::RegionNotFound(_) => refusal(Code::NotFound, text, "REGION_NOT_FOUND", &[]),
        Error::OperationNotFound(_) => refusal(Code::NotFound, text, "OPERATION_NOT_FOUND", &[]),
        Error::StoreRemoved(_) => refusal(Code::FailedPrecondition, text, "STORE_REMOVED", &[]),
        Error::EpochNotMatch { current, .. } => {
            let epoch = [("conf_version", current.conf_version), ("version", current.version)];
            refusal(Code::FailedPrecondition, text, "EPOCH_NOT_MATCH", &epoch)
        }
        Error::Changing { operation_id, .. } => {
            refusal(Code::FailedPrecondition, text, "OPERATION_RUNNING", &[("operation_id", operation_id)])
        }
    }
}

pub(crate) fn invalid(flaw: impl ToString) -> Status {
    refusal(Code::InvalidArgument, flaw.to_string(), "INVALID", &[])
}

/// Returns the refusal of a request that is well-formed, and that no retry will make succeed.
pub(crate) fn forbidden(text: impl Into<String>) -> Status {
    refusal(Code::FailedPrecondition, text.into(), "INVALID", &[])
}

pub(crate) fn busy(text: impl Into<String>) -> Status {
    refusal(Code::Unavailable, text.into(), "BUSY", &[])
}

/// Returns a status with a `google.rpc.ErrorInfo`, which every gRPC library can read.
pub(crate) fn refusal(code: Code, text: String, reason: &str, numbers: &[(&str, u64)]) -> Status {
    let metadata: HashMap<_, _> =
        numbers.iter().map(|(name, it)| ((*name).to_owned(), it.to_string())).collect();
    Status::with_error_details(code, text, ErrorDetails::with_error_info(reason, "sheaf", metadata))
}
