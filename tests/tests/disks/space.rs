//! The space of dead data comes back, by itself and on request.

use std::{ops::Range, time::Duration};

use anyhow::{Result, ensure};
use client::{Client, KeyRange};
use futures::{StreamExt, TryStreamExt, stream};
use tests::{Cluster, Options, eventually};

use super::{TIMEOUT, key, value};

const VALUE_BYTES: usize = 16 << 10;
const KEY_COUNT: u64 = 1_000;
const FILLED_BYTES: f64 = (KEY_COUNT * VALUE_BYTES as u64) as f64;

/// Starts stores that flush after each mebibyte, so that the data is in table files.
async fn start(stores: usize) -> Result<(Cluster, Client)> {
    let configuration = "flush_size = \"1MiB\"\n".to_owned();
    let cluster = Cluster::start(Options { stores, configuration, ..Options::default() }).await?;
    let client = cluster.client().await?;
    Ok((cluster, client))
}

async fn fill(client: &Client, numbers: Range<u64>, ttl: Duration) -> Result<()> {
    let puts =
        stream::iter(numbers).map(|number| client.put_with_ttl(key(number), value(number, VALUE_BYTES), ttl));
    Ok(puts.buffer_unordered(32).try_collect().await?)
}

/// Waits until the data of these stores takes a share of the filled bytes.
async fn await_share(cluster: &Cluster, stores: Range<usize>, shares: Range<f64>) -> Result<()> {
    eventually("the data to take its share of the disk", TIMEOUT, async || {
        for at in stores.clone() {
            let [all, trash] = cluster.metrics(at, ["sheaf_kv_disk_bytes", "sheaf_trash_bytes"]).await?;
            ensure!(
                shares.contains(&((all - trash) / FILLED_BYTES)),
                "store {at} has {all} bytes, {trash} in its trash"
            );
        }
        Ok(())
    })
    .await
}

async fn assert_first_tenth_is_left(client: &Client) -> Result<()> {
    let pairs = client.scan(KeyRange::ALL, 1_000).await?;
    ensure!(
        pairs.into_iter().eq((0..KEY_COUNT / 10).map(|number| (key(number), value(number, VALUE_BYTES))))
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_values_leave_every_disk_of_an_idle_cluster() -> Result<()> {
    let (cluster, client) = start(3).await?;
    fill(&client, 0..KEY_COUNT / 10, Duration::ZERO).await?;
    fill(&client, KEY_COUNT / 10..KEY_COUNT, Duration::from_secs(5)).await?;
    await_share(&cluster, 0..3, 0.0..0.3).await?;
    eventually("the removal to be counted", TIMEOUT, async || {
        let mut removed_bytes = 0.0;
        for at in 0..3 {
            removed_bytes += cluster.metrics(at, ["sheaf_expiry_removed_bytes_total"]).await?[0];
        }
        ensure!(removed_bytes > 0.7 * FILLED_BYTES, "{removed_bytes} bytes");
        Ok(())
    })
    .await?;
    eventually("the last values to expire", TIMEOUT, async || assert_first_tenth_is_left(&client).await).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_keys_and_ranges_leave_the_disk() -> Result<()> {
    let (cluster, client) = start(1).await?;
    fill(&client, 0..KEY_COUNT, Duration::ZERO).await?;
    await_share(&cluster, 0..1, 0.9..2.0).await?;
    client.delete_range(KeyRange::new(key(KEY_COUNT / 2), "")).await?;
    // Up to three tenths of the files may stay garbage.
    await_share(&cluster, 0..1, 0.0..0.75).await?;
    client.batch_delete((KEY_COUNT / 10..KEY_COUNT / 2).map(key)).await?;
    await_share(&cluster, 0..1, 0.0..0.2).await?;
    assert_first_tenth_is_left(&client).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_of_a_peer_that_has_left_leaves_the_disk_and_its_trash_on_request() -> Result<()> {
    let (cluster, client) = start(4).await?;
    cluster.settle(3).await?;
    cluster.set_balancing(false).await?;
    cluster.ended(cluster.move_peers(2, &[1, 2, 4]).await?).await?;
    let leaving = cluster.find_store(4).await?;
    fill(&client, 0..KEY_COUNT, Duration::ZERO).await?;
    await_share(&cluster, leaving..leaving + 1, 0.9..2.0).await?;
    cluster.ended(cluster.move_peers(2, &[1, 2, 3]).await?).await?;
    let file = cluster.trash_file(leaving, 2).await?;
    await_share(&cluster, leaving..leaving + 1, -0.1..0.1).await?;
    let output = cluster.sheaf("store reclaim 4 --yes", 0).await?.output;
    ensure!(output.contains("--trash deletes it") && file.exists(), "{output}");
    let output = cluster.sheaf("store reclaim 4 --trash --yes", 0).await?.output;
    ensure!(!output.contains("trash") && !file.exists(), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_gets_the_space_of_replaced_values_back() -> Result<()> {
    let (mut cluster, client) = start(3).await?;
    fill(&client, 0..KEY_COUNT, Duration::ZERO).await?;
    client.batch_put((0..KEY_COUNT).map(|number| (key(number), "small"))).await?;
    let output = cluster.sheaf("store reclaim 2 --yes", 0).await?.output;
    ensure!(output.starts_with("store 2 has freed "), "{output}");
    let at = cluster.find_store(2).await?;
    let [bytes] = cluster.metrics(at, ["sheaf_kv_disk_bytes"]).await?;
    ensure!(bytes < 0.1 * FILLED_BYTES, "{bytes} bytes");
    ensure!(client.checksum(KeyRange::ALL).await?.total_pairs == KEY_COUNT);

    cluster.sheaf("store reclaim 9 --yes", 4).await?;
    cluster.kill(at)?;
    eventually("a refusal", TIMEOUT, async || {
        let error = cluster.sheaf("store reclaim 2 --yes", 10).await?.error;
        ensure!(error.contains("store 2 does not answer"), "{error}");
        Ok(())
    })
    .await
}
