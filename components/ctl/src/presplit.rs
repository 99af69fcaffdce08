//! The regions that a restore or an import creates before it writes, so that all stores share the work and the data.

use std::time::Duration;

use client::Bytes;
use proto::{
    admin::ClusterStatusResponse,
    pdpb::{RequestHeader, SplitAndScatterRegionsRequest, pd_client::PdClient},
};
use types::{ClusterId, RegionSize};

use crate::{Context, Result, keyspace_args::settings_of};

/// The longest wait for a split with its scatter.
const SPLIT_TIMEOUT: Duration = Duration::from_secs(90);

/// The keys of one call that splits regions.
const SPLIT_KEYS_MAX: usize = 1_024;

/// Returns the size of each region for this much new data. Half of the size at which a store splits leaves room to grow.
pub(crate) fn region_bytes(status: &ClusterStatusResponse, data_bytes: u64) -> u64 {
    let split_bytes =
        status.stores.iter().filter_map(|view| view.stats).map(|stats| stats.region_split_bytes);
    let split_bytes = split_bytes.filter(|bytes| *bytes > 0).min().unwrap_or(RegionSize::AUTO_MIN.size_bytes);
    let voter_count = u64::from(settings_of(status).voter_count);
    let store_bytes = data_bytes / (status.stores.len() as u64).max(voter_count).max(1) * voter_count;
    split_bytes.max(RegionSize::auto_bytes(store_bytes)) / 2
}

/// Splits regions at these stored keys, and scatters the new ones. Returns whether one begins at each key. Stores split a region
/// that this has missed by its size, and placement balances it.
pub(crate) async fn split(
    context: &Context,
    cluster_id: ClusterId,
    group: &str,
    keys: &[Bytes],
) -> Result<bool> {
    let mut is_complete = true;
    for keys in keys.chunks(SPLIT_KEYS_MAX) {
        let request = SplitAndScatterRegionsRequest {
            header: Some(RequestHeader { cluster_id: cluster_id.0, sender_id: 0 }),
            split_keys: keys.to_vec(),
            group: group.to_owned(),
            retry_limit: 0,
        };
        let question =
            async |channel| PdClient::new(channel).split_and_scatter_regions(request.clone()).await;
        is_complete &=
            context.call(SPLIT_TIMEOUT, "split the range", question).await?.split_finished_percentage == 100;
    }
    Ok(is_complete)
}
