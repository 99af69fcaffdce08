//! The deletion of ranges in which a scan finds nothing.

use anyhow::{Context, Result, ensure};
use client::core::txn::Cluster as _;
use proto::{
    admin::{VitalsRequest, inspect_client::InspectClient},
    kvrpcpb::UnsafeDestroyRangeRequest,
    tikvpb::tikv_client::TikvClient,
};

use super::{get_at, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_versions_are_destroyed_and_an_empty_range_costs_no_entry() -> Result<()> {
    let cluster = start(1).await?;
    let (client, channel) = (cluster.client().await?, cluster.channel(0).await?);
    let destroy = async || {
        let request = UnsafeDestroyRangeRequest { context: None, start_key: "a".into(), end_key: "c".into() };
        let answer = TikvClient::new(channel.clone()).unsafe_destroy_range(request).await?.into_inner();
        ensure!(answer.error.is_empty(), "{answer:?}");
        Ok(())
    };
    let applied_index = async || {
        let request = VitalsRequest { region_id: 2, ..VitalsRequest::default() };
        InspectClient::new(channel.clone())
            .get_vitals(request)
            .await?
            .into_inner()
            .applied_index
            .context("no replica")
    };
    client.batch_put([("b", "old"), ("c", "outside")]).await?;
    let ts = client.timestamp().await?;
    client.delete("b").await?;
    assert_eq!(get_at(&client, "b", ts).await?.as_deref(), Some("old"));
    destroy().await?;
    assert_eq!(get_at(&client, "b", ts).await?, None);

    let before = applied_index().await?;
    for _ in 0..40 {
        destroy().await?;
    }
    // Background jobs make entries too.
    let entry_count = applied_index().await? - before;
    ensure!(entry_count < 20, "{entry_count} entries");
    Ok(())
}
