//! `UnsafeDestroyRange`. TiKV deletes the range from one store's disk. Here replicas must stay equal, so the store deletes it
//! through each region's log, as a client would.

use client::core::txn;
use proto::kvrpcpb as wire;
use types::{KeyRange, memcomparable::encode_range, txn::TxnCommand};

use super::gate::Gate;
use crate::{access::Caller, state::State};

pub(super) const NAME: &str = "unsafe_destroy_range";

pub(super) async fn destroy(
    state: &State,
    gate: Gate,
    caller: &Caller,
    request: wire::UnsafeDestroyRangeRequest,
) -> Result<(), String> {
    gate.check_kind(true)?;
    let mut range = KeyRange { start_key: request.start_key, end_key: request.end_key };
    caller.permit_write(NAME, false, Ok(TxnCommand::DeleteRange(range.clone()).into()))?;
    encode_range(&mut range);
    let range = range.intersection(&gate.key_mode.txn_range().unwrap_or_default());
    let client = state.client().await.map_err(|error| error.to_string())?;
    txn::destroy(client, range).await.map_err(|error| error.to_string())
}
