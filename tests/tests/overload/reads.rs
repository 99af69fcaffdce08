//! Reads that take many seconds.

use std::time::Duration;

use anyhow::{Result, ensure};
use proto::{
    kvrpcpb::{KeyRange, RawChecksumRequest, RawScanRequest},
    tikvpb::tikv_client::TikvClient,
};

use super::{
    answers::{context_of, fill},
    flood::{FLOOD_TIME, Flood},
    watch::{Watch, small_stores},
};

/// A request of a few dozen bytes makes the store read 64 MB sixty times.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_checksum_of_sixty_equal_ranges_holds_up_no_other_client() -> Result<()> {
    let cluster = small_stores(3).await?;
    fill(&cluster, 16_000, 4_000).await?;
    let context = context_of(&cluster, "pair-").await?;
    let ranges = vec![KeyRange::default(); 60];
    let request = RawChecksumRequest { context, ranges, ..RawChecksumRequest::default() };
    let watch = Watch::start(&cluster).await?;
    let attack = async {
        let answer = TikvClient::new(cluster.channel(cluster.leader().await?).await?)
            .raw_checksum(request)
            .await?
            .into_inner();
        // The answer is complete, or the store has ended the read after its time limit.
        ensure!(answer.region_error.is_some() || answer.total_kvs >= 60 * 16_000, "{answer:?}");
        Ok(())
    };
    watch.during(&cluster, attack).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twenty_checksums_at_once_hold_up_no_other_client() -> Result<()> {
    let cluster = small_stores(3).await?;
    fill(&cluster, 4_000, 4_000).await?;
    let context = context_of(&cluster, "pair-").await?;
    let ranges = vec![KeyRange::default()];
    let request = RawChecksumRequest { context, ranges, ..RawChecksumRequest::default() };
    let flood = Flood { client_count: 20, requests_at_once: 1, time: Duration::ZERO, slack_bytes: 0 };
    flood
        .run(&cluster, async |mut store| {
            Ok(store.raw_checksum(request.clone()).await?.into_inner().region_error)
        })
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_scanners_hold_up_no_other_client() -> Result<()> {
    let cluster = small_stores(3).await?;
    fill(&cluster, 11_000, 1_000).await?;
    let context = context_of(&cluster, "pair-").await?;
    let request = RawScanRequest { context, limit: 10_240, ..RawScanRequest::default() };
    let flood = Flood { client_count: 50, requests_at_once: 1, time: FLOOD_TIME, slack_bytes: 0 };
    flood
        .run(&cluster, async |mut store| Ok(store.raw_scan(request.clone()).await?.into_inner().region_error))
        .await
}
