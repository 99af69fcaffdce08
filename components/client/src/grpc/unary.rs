//! The calls that the stream of a store lacks.

use proto::tikvpb::tikv_client::TikvClient;
use tonic::{Code, Status, transport::Channel};

use super::message::{self, Unary, named};
use crate::{
    core::{CallError, CallResult},
    limits,
};

pub(super) async fn send(channel: Channel, unary: Unary) -> CallResult {
    let mut client = TikvClient::new(channel).max_decoding_message_size(limits::MESSAGE_DECODE_BYTES_MAX);
    match unary {
        Unary::CompareAndSwap(request) => {
            let response =
                client.raw_compare_and_swap(named(request)).await.map_err(|status| call_error(&status))?;
            message::decode_swap(response.into_inner())
        }
        Unary::KeyTtl(request) => {
            let response =
                client.raw_get_key_ttl(named(request)).await.map_err(|status| call_error(&status))?;
            message::decode_ttl(response.into_inner())
        }
        Unary::Checksum(request) => {
            let response = client.raw_checksum(named(request)).await.map_err(|status| call_error(&status))?;
            message::decode_checksum(response.into_inner())
        }
    }
}

/// Returns the error for a gRPC status, depending on whether the request may have been applied.
fn call_error(status: &Status) -> CallError {
    if status.metadata().contains_key(proto::NOT_BEGUN) {
        return CallError::NotSent(status.message().to_owned());
    }
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return CallError::NotSent(status.message().to_owned());
        }
        source = error.source();
    }
    let refusals =
        [Code::InvalidArgument, Code::Unimplemented, Code::PermissionDenied, Code::Unauthenticated];
    if refusals.contains(&status.code()) {
        return CallError::Refused(status.message().to_owned());
    }
    CallError::Unanswered(status.to_string())
}
