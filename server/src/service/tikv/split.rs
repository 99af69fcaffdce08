//! The split of one region.

use std::time::Duration;

use bytes::Bytes;
use placement::{Error, SplitRequest};
use proto::{errorpb, kvrpcpb};
use store::Error as StoreError;
use types::{KeyMode, Region, RegionId, memcomparable};

use super::{gate::Gate, region_error::Refusal};
use crate::state::Running;

/// Splits the region that a client of the data service names, at keys in the client's form.
pub(crate) async fn split_for_client(
    running: &Running,
    gate: Gate,
    mut request: kvrpcpb::SplitRegionRequest,
) -> kvrpcpb::SplitRegionResponse {
    let refused = |refusal: Refusal| kvrpcpb::SplitRegionResponse {
        region_error: Some(gate.refusal(refusal).into_region_error()),
        ..kvrpcpb::SplitRegionResponse::default()
    };
    let context = match gate.context(request.context.take()) {
        Ok(context) => context,
        Err(refusal) => return refused(refusal),
    };
    if gate.key_mode == KeyMode::Raw && !request.is_raw_kv {
        return refused(Refusal::text("the keys of this cluster are raw: say so with is_raw_kv"));
    }
    if let Err(error) = running.store.check_peer(&gate.store_context(&context)) {
        return refused(Refusal::of(error, context.region_id));
    }
    if request.split_keys.is_empty() {
        request.split_keys.push(request.split_key);
    }
    let keys = request.split_keys.into_iter().map(|key| match gate.key_mode {
        KeyMode::Raw => key,
        KeyMode::Txn | KeyMode::Keyspaces => memcomparable::encode_key(&key),
    });
    let mut keys: Vec<Bytes> = keys.collect();
    keys.sort_unstable();
    keys.dedup();
    let request = SplitRequest { epoch: Some(context.epoch), ..SplitRequest::new(context.region_id, keys) };
    match running.call(request).await {
        Ok(split) => response_of(split.regions),
        Err(error) => refused(refusal_of(running, error, context.region_id)),
    }
}

fn response_of(mut regions: Vec<Region>) -> kvrpcpb::SplitRegionResponse {
    regions.sort_unstable_by(|a, b| a.range.start_key.cmp(&b.range.start_key));
    let regions: Vec<_> = regions.into_iter().map(proto::metapb::Region::from).collect();
    let (left, right) = match regions.as_slice() {
        [left, right] => (Some(left.clone()), Some(right.clone())),
        _ => (None, None),
    };
    kvrpcpb::SplitRegionResponse { region_error: None, left, right, regions }
}

/// Converts placement's error for the data service.
fn refusal_of(running: &Running, error: Error, region_id: RegionId) -> Refusal {
    let message = error.to_string();
    match error {
        Error::EpochNotMatch { .. } => {
            let current = running.store.region(region_id).and_then(|status| status.region);
            let current = current.into_iter().map(|region| Region::clone(&region)).collect();
            Refusal::of(StoreError::EpochNotMatch { current }, region_id)
        }
        Error::RegionNotFound(id) => Refusal::of(StoreError::RegionNotFound(id), region_id),
        Error::Busy { .. } => {
            let reason = "too many splits are running";
            Refusal::of(StoreError::Busy { reason, retry_after: Duration::from_millis(50) }, region_id)
        }
        Error::Invalid(_) => Refusal::text(message),
        Error::NotLeader { .. }
        | Error::Unavailable { .. }
        | Error::Unready { .. }
        | Error::StoreNotFound(_)
        | Error::StoreRemoved(_)
        | Error::Changing { .. }
        | Error::OperationNotFound(_) => {
            Refusal::Region(Box::new(errorpb::Error { message, ..errorpb::Error::default() }))
        }
    }
}
