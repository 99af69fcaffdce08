//! The results of calls, and placement's errors in gRPC.

use placement::Error;
use tonic::{Response, Status};

pub(crate) type Reply<T> = Result<Response<T>, Status>;

/// Converts an error of placement to a status that clients know. An error that may pass is "unavailable".
pub(crate) fn status_of(error: Error) -> Status {
    let text = error.to_string();
    match error {
        Error::NotLeader { .. } | Error::Unavailable { .. } => {
            Status::unavailable(format!("no leader: {text}"))
        }
        Error::Busy { .. } => Status::resource_exhausted(text),
        Error::Invalid(_) => Status::invalid_argument(text),
        Error::StoreNotFound(_) | Error::RegionNotFound(_) | Error::OperationNotFound(_) => {
            Status::not_found(text)
        }
        Error::StoreRemoved(_) | Error::EpochNotMatch { .. } | Error::Changing { .. } => {
            Status::failed_precondition(text)
        }
    }
}
