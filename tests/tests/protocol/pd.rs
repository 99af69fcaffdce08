//! PD's lists, its HTTP API, and the answer to the parts of it that Sheaf lacks.

use anyhow::{Context, Result, ensure};
use client::core::txn::Cluster as _;
use proto::pdpb::{self, pd_client::PdClient};
use tests::{Options, eventually};
use tonic::Code;

use super::{TIMEOUT, alone};

/// Long keys make a large answer of few regions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_of_regions_is_never_cut_short() -> Result<()> {
    let cluster = alone(Options::default()).await?;
    let keys: Vec<_> = (1..120).map(|at| format!("{at:03}0{}", "0".repeat(8_000))).collect();
    cluster.split_at(&keys).await?;
    let mut pd = PdClient::new(cluster.channel(0).await?);
    for (limit, count) in [(0, 120), (-1, 120), (110, 110)] {
        let scan = pdpb::ScanRegionsRequest { limit, ..Default::default() };
        assert_eq!(pd.scan_regions(scan).await?.into_inner().regions.len(), count);
    }
    let range = |start: u32, end: u32| pdpb::KeyRange {
        start_key: format!("{start:04}").into(),
        end_key: format!("{end:04}").into(),
    };
    let batch = |ranges| pdpb::BatchScanRegionsRequest { ranges, ..Default::default() };
    // These are more ranges than placement takes in one call.
    let ranges = (0..2_048).map(|at| range(at, at + 1)).collect();
    assert_eq!(pd.batch_scan_regions(batch(ranges)).await?.into_inner().regions.len(), 120);
    let reversed = pd.batch_scan_regions(batch(vec![range(2, 1)])).await;
    assert_eq!(reversed.err().map(|status| status.code()), Some(Code::InvalidArgument));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_gc_state_lists_the_safe_points_of_services() -> Result<()> {
    let cluster = alone(Options { keys: client::KeyMode::Txn, ..Options::default() }).await?;
    let safe_point = cluster.client().await?.timestamp().await?.0;
    let mut pd = PdClient::new(cluster.channel(0).await?);
    let hold = pdpb::UpdateServiceGcSafePointRequest {
        header: None,
        service_id: "copy".into(),
        ttl: 3_600,
        safe_point,
    };
    pd.update_service_gc_safe_point(hold).await?;
    eventually("the store to know the service", TIMEOUT, async || {
        let state = pd.get_gc_state(pdpb::GetGcStateRequest::default()).await?.into_inner().gc_state;
        let barrier = state.and_then(|mut state| state.gc_barriers.pop()).context("there is no barrier")?;
        ensure!(barrier.barrier_id == "copy" && barrier.barrier_ts == safe_point, "{barrier:?}");
        ensure!((1..=3_600).contains(&barrier.ttl_seconds), "{barrier:?}");
        Ok(())
    })
    .await
}
