//! `UnsafeDestroyRange`. TiKV deletes the range from one store's disk. Here replicas must stay equal, so the store deletes it
//! through each region's log, as a client would.

use client::core::txn;
use proto::kvrpcpb as wire;
use types::{ClusterId, KeyRange, memcomparable::encode_range, txn::TxnCommand};

use super::gate::Gate;
use crate::{
    access::{Caller, range_target},
    state::State,
};

pub(super) const NAME: &str = "unsafe_destroy_range";

/// Returns the range of a request, for the audit trail.
pub(super) fn target(request: &wire::UnsafeDestroyRangeRequest) -> String {
    range_target(&request.start_key, &request.end_key)
}

pub(super) async fn destroy(
    state: &State,
    gate: Gate,
    caller: &Caller,
    request: wire::UnsafeDestroyRangeRequest,
) -> Result<(), String> {
    gate.check_kind(true)?;
    gate.check_cluster(ClusterId(request.context.map_or(0, |context| context.cluster_id)))?;
    let mut range = KeyRange { start_key: request.start_key, end_key: request.end_key };
    // A field that a program has left out must not mean all keys.
    if range == KeyRange::ALL {
        return Err(
            "UnsafeDestroyRange without a start key and an end key would delete everything: name a bound"
                .to_owned(),
        );
    }
    caller.check_write(NAME, None, &mut TxnCommand::DeleteRange(range.clone()).into())?;
    encode_range(&mut range);
    let range = range.intersection(&gate.key_mode.txn_range().unwrap_or_default());
    let client = state.client.get().await.map_err(|error| error.to_string())?;
    tracing::warn!(name: telemetry::THROTTLED, caller = ?caller.name(), "a client destroys a range of keys: `sheaf events --audit` names it");
    txn::destroy(client, range)
        .await
        .map_err(|error| format!("{error}. A part of the deletion may be done, or still go on: repeat it"))
}
