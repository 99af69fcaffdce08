//! The unmodified crate `tikv-client` against real stores.

use std::{cell::Cell, time::Duration};

use anyhow::Result;
use futures::FutureExt;
use tests::{Cluster, Options};
use tikv_client::{KvPair, RawClient};

use crate::protocol::merge_at;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_raw_call_of_the_stock_client_works() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    every_call(&RawClient::new(cluster.addresses()).await?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_raw_call_of_the_stock_client_works_in_a_keyspace() -> Result<()> {
    let options = Options { stores: 1, keys: client::KeyMode::Keyspaces, ..Options::default() };
    let cluster = Cluster::start(options).await?;
    let config = tikv_client::Config::default().with_default_keyspace().with_timeout(Duration::from_secs(60));
    every_call(&RawClient::new_with_config(cluster.addresses(), config).await?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_stock_client_connects_with_tls() -> Result<()> {
    let cluster = Cluster::start(Options { has_tls: true, ..Options::default() }).await?;
    cluster.cert("client app")?;
    let [ca, certificate, key] = ["ca.crt", "tls.crt", "tls.key"].map(|file| cluster.certs("app").join(file));
    let config = tikv_client::Config::default().with_security(ca, certificate, key);
    points(&RawClient::new_with_config(cluster.addresses(), config).await?).await
}

/// This client's scans over several regions are correct if they end before the last region, which here begins after the
/// data.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scans_of_the_stock_client_span_regions_that_split_and_merge() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    let client = RawClient::new(cluster.addresses()).await?;
    let key = |at: usize| format!("many-{at:03}");
    let pairs: Vec<_> = (0..1_000).map(|at| KvPair::new(key(at), format!("value-{at}"))).collect();
    cluster.split_at(&["nothing".to_owned()]).await?;
    client.batch_put(pairs.clone()).await?;
    for first in [500, 60, 10] {
        let keys: Vec<String> = (first..1_000).step_by(100).map(key).collect();
        let has_changed = Cell::new(false);
        let changing = async {
            cluster.split_at(&keys).await?;
            merge_at(&cluster, &keys[1..3]).await
        };
        let scanning = async {
            let mut is_last = false;
            while !std::mem::replace(&mut is_last, has_changed.get()) {
                let found = client.scan("many-".to_owned().."many-~".to_owned(), 2_000).await?;
                anyhow::ensure!(found == pairs, "{} of {} pairs", found.len(), pairs.len());
                let mut found = client.batch_get((0..1_000).step_by(7).map(key).collect::<Vec<_>>()).await?;
                found.sort_by(|left, right| left.key().cmp(right.key()));
                anyhow::ensure!(found.iter().eq(pairs.iter().step_by(7)), "{} pairs", found.len());
            }
            Ok(())
        };
        let (changed, scanned) = tokio::join!(changing.inspect(|_| has_changed.set(true)), scanning);
        changed?;
        scanned?;
    }
    Ok(())
}

async fn every_call(client: &RawClient) -> Result<()> {
    points(client).await?;
    batches_and_scans(client).await?;
    swaps(&client.with_atomic_for_cas()).await
}

async fn points(client: &RawClient) -> Result<()> {
    assert_eq!(client.get("absent".to_owned()).await?, None);
    client.put("a".to_owned(), "1".to_owned()).await?;
    assert_eq!(client.get("a".to_owned()).await?, Some(b"1".to_vec()));
    client.put_with_ttl("brief".to_owned(), "2".to_owned(), 10_000).await?;
    let left = client.get_key_ttl_secs("brief".to_owned()).await?;
    assert!(matches!(left, Some(9_900..=10_000)), "{left:?}");
    client.delete("a".to_owned()).await?;
    assert_eq!(client.get("a".to_owned()).await?, None);
    Ok(())
}

async fn batches_and_scans(client: &RawClient) -> Result<()> {
    let pairs: Vec<_> =
        (0..100).map(|at| KvPair::new(format!("scan-{at:03}"), format!("value-{at}"))).collect();
    client.batch_put(pairs.clone()).await?;
    let keys: Vec<_> = (0..3).map(|at| format!("scan-{at:03}")).collect();
    let mut found = client.batch_get(keys.clone()).await?;
    found.sort_by(|left, right| left.key().cmp(right.key()));
    assert_eq!(found, pairs[..3]);
    // The scan reaches its limit, which avoids the client's own error in scans up to the last region's end.
    let scanned = client.scan("scan-".to_owned().."scan-~".to_owned(), 50).await?;
    assert_eq!(scanned, pairs[..50]);
    client.batch_delete(keys).await?;
    let scanned = client.scan("scan-".to_owned().."scan-~".to_owned(), 97).await?;
    assert_eq!(scanned, pairs[3..]);
    client.delete_range("scan-".to_owned().."scan-~".to_owned()).await?;
    assert_eq!(client.get("scan-050".to_owned()).await?, None);
    Ok(())
}

async fn swaps(client: &RawClient) -> Result<()> {
    let (previous, is_swapped) = client.compare_and_swap("cas".to_owned(), None, "1".to_owned()).await?;
    assert_eq!((previous, is_swapped), (None, true));
    let (previous, is_swapped) =
        client.compare_and_swap("cas".to_owned(), Some(b"0".to_vec()), "2".to_owned()).await?;
    assert_eq!((previous, is_swapped), (Some(b"1".to_vec()), false));
    let (_, is_swapped) =
        client.compare_and_swap("cas".to_owned(), Some(b"1".to_vec()), "2".to_owned()).await?;
    assert!(is_swapped);
    assert_eq!(client.get("cas".to_owned()).await?, Some(b"2".to_vec()));
    Ok(())
}
