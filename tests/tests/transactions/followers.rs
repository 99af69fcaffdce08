//! Replica reads and stale reads of transactions.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::{Timestamp, core::txn::Cluster as _};
use proto::{kvrpcpb as kv, tikvpb::tikv_client::TikvClient};
use tests::{Cluster, eventually};

use super::{TIMEOUT, start};

/// Returns the values of `k` that a get, a batch get and a scan find on one store.
async fn read_thrice(
    cluster: &Cluster,
    at: usize,
    context: &kv::Context,
    ts: Timestamp,
) -> Result<Vec<Bytes>> {
    let mut store = TikvClient::new(cluster.channel(at).await?);
    let (context, version) = (|| Some(context.clone()), ts.0);
    let get = kv::GetRequest { context: context(), key: "k".into(), version, ..Default::default() };
    let batch =
        kv::BatchGetRequest { context: context(), keys: vec!["k".into()], version, ..Default::default() };
    let scan = kv::ScanRequest { context: context(), limit: 9, version, ..Default::default() };
    let get = store.kv_get(get).await?.into_inner();
    let batch = store.kv_batch_get(batch).await?.into_inner();
    let scan = store.kv_scan(scan).await?.into_inner();
    let errors = [get.region_error, batch.region_error, scan.region_error];
    ensure!(errors.iter().all(Option::is_none), "{errors:?}");
    Ok(batch.pairs.into_iter().chain(scan.pairs).map(|pair| pair.value).chain([get.value]).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_replica_serves_replica_reads_and_stale_reads() -> Result<()> {
    let cluster = start(3).await?;
    let client = cluster.client().await?;
    let region = cluster.first_region().await?.region.context("a region")?;
    let context =
        kv::Context { region_id: region.id, region_epoch: region.region_epoch, ..Default::default() };
    let mut follower_read_count = 0.0;
    for at in 0..3 {
        client.put("k", "old").await?;
        let earlier = client.timestamp().await?;
        client.put("k", "new").await?;
        for (context, ts, value) in [
            (kv::Context { replica_read: true, ..context.clone() }, client.timestamp().await?, "new"),
            (kv::Context { stale_read: true, ..context.clone() }, earlier, "old"),
        ] {
            // A region error is repeated, as by any client. A wrong value is not.
            eventually("a replica to answer", TIMEOUT, async || {
                assert_eq!(read_thrice(&cluster, at, &context, ts).await?, [value; 3]);
                Ok(())
            })
            .await?;
        }
        follower_read_count += cluster.metrics(at, ["sheaf_read_follower_total"]).await?[0];
    }
    assert!(follower_read_count > 0.0);
    Ok(())
}
