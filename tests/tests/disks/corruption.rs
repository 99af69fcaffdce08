//! Bits flip in tables and blob files. No client gets a wrong value, and the replicas are rebuilt without a command.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::PathBuf,
};

use anyhow::{Context, Result, bail, ensure};
use client::Client;
use tests::{Cluster, Load, Options, eventually};

use super::{TIMEOUT, key, value};

const REGION: u64 = 2;
/// The values together, which are larger than the cache.
const TOTAL_BYTES: usize = 6 << 20;

/// Returns a cluster with small files, and the number of its keys.
async fn filled(stores: usize, value_bytes: usize) -> Result<(Cluster, Client, u64)> {
    let configuration = "block_cache_size = \"1MiB\"\nkv_memtable_size = \"1MiB\"\n".to_owned();
    let cluster = Cluster::start(Options { stores, configuration, ..Options::default() }).await?;
    cluster.set_balancing(false).await?;
    let (client, key_count) = (cluster.client().await?, (TOTAL_BYTES / value_bytes) as u64);
    cluster.split_at(&[1, 2, 3].map(|part| format!("key-{:06}", key_count * part / 4))).await?;
    write_all(&client, key_count, value_bytes).await?;
    Ok((cluster, client, key_count))
}

async fn write_all(client: &Client, key_count: u64, value_bytes: usize) -> Result<()> {
    for first in 0..16 {
        client
            .batch_put((first..key_count).step_by(16).map(|number| (key(number), value(number, value_bytes))))
            .await?;
    }
    Ok(())
}

/// Returns a store's large files with this ending, the oldest first.
fn files(cluster: &Cluster, at: usize, ending: &str) -> Result<Vec<PathBuf>> {
    let paths = fs::read_dir(cluster.data_dir(at).join("kv"))?.flatten().map(|file| file.path());
    let is_wanted = |path: &PathBuf| {
        path.extension().is_some_and(|own| own == ending)
            && path.metadata().is_ok_and(|file| file.len() > 100 << 10)
    };
    let mut paths: Vec<_> = paths.filter(is_wanted).collect();
    paths.sort();
    Ok(paths)
}

fn flip(path: Option<&PathBuf>) -> Result<()> {
    let (file, mut byte) = (File::options().read(true).write(true).open(path.context("a file")?)?, [0]);
    let middle = file.metadata()?.len() / 2;
    file.read_exact_at(&mut byte, middle)?;
    Ok(file.write_all_at(&[byte[0] ^ 1], middle)?)
}

/// Corrupts a table, and works until the store has removed it. A compaction that has read the table already may delete it first.
async fn corrupt_table(
    cluster: &Cluster,
    at: usize,
    is_oldest: bool,
    work: impl AsyncFn() -> Result<()>,
) -> Result<()> {
    let mut corrupt: Option<PathBuf> = None;
    eventually("the store to find the damage", TIMEOUT, async || {
        let is_gone = corrupt.as_ref().is_none_or(|table| !table.exists());
        if cluster.log(at).contains("restarting the store to remove it") {
            return Ok(());
        } else if is_gone {
            let tables = files(cluster, at, "sst")?;
            let table = if is_oldest { tables.first() } else { tables.last() };
            corrupt = flip(table).map(|()| table.cloned())?;
        }
        work().await?;
        bail!("it has not")
    })
    .await?;
    await_log(cluster, at, "this store has restarted to remove a corrupt file").await
}

async fn read_all(client: &Client, key_count: u64, value_bytes: usize) -> Result<()> {
    for first in (0..key_count).step_by(64) {
        let numbers = first..key_count.min(first + 64);
        let mut found = Vec::new();
        eventually("a sound copy to answer", TIMEOUT, async || {
            found =
                futures::future::try_join_all(numbers.clone().map(|number| client.get(key(number)))).await?;
            Ok(())
        })
        .await?;
        ensure!(
            found.into_iter().eq(numbers.map(|number| Some(value(number, value_bytes)))),
            "a value from {first} on"
        );
    }
    Ok(())
}

pub(super) async fn await_log(cluster: &Cluster, at: usize, words: &str) -> Result<()> {
    eventually(words, TIMEOUT, async || {
        cluster.log(at).contains(words).then_some(()).context("it is not in the log")
    })
    .await
}

pub(crate) async fn await_soundness(cluster: &Cluster) -> Result<()> {
    eventually("three equal copies", TIMEOUT, async || {
        for region in cluster.regions().await?.into_iter().filter_map(|view| view.region) {
            let said = cluster.sheaf(&format!("region verify {}", region.id), 0).await?.output;
            ensure!(said.contains("is healthy: its 3 replicas are equal"), "{said}");
        }
        Ok(())
    })
    .await
}

/// The oldest table lies in the last level, and the newest one in level 0.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scrub_finds_bad_blocks_and_three_stores_repair_them_under_load() -> Result<()> {
    let (cluster, client, key_count) = filled(3, 896).await?;
    let load = Load::start(client.clone(), 2, 12);
    cluster.sheaf("setting set scrub_every 10s --yes", 0).await?;
    for at in [0, 1] {
        corrupt_table(&cluster, at, at == 0, async || Ok(())).await?;
        read_all(&client, key_count, 896).await?;
        await_soundness(&cluster).await?;
    }
    let events = cluster.sheaf("events", 0).await?.output;
    ensure!(events.contains("is corrupt, and 2 replicas are healthy"), "{events}");
    let listed = cluster.json("region list", 0).await?;
    ensure!(listed["regions"][0]["verified"].is_string(), "{listed}");
    load.finish().await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_goes_on_after_a_compaction_has_met_a_bad_block() -> Result<()> {
    let (cluster, client, key_count) = filled(3, 896).await?;
    corrupt_table(&cluster, 2, true, async || write_all(&client, key_count, 896).await).await?;
    await_soundness(&cluster).await?;
    read_all(&client, key_count, 896).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_meets_a_bad_blob_and_a_sound_replica_serves() -> Result<()> {
    let (mut cluster, client, key_count) = filled(3, 64 << 10).await?;
    let corrupt = cluster.leader_of(REGION).await?;
    cluster.restart(corrupt).await?;
    for region in cluster.regions().await?.into_iter().filter_map(|view| view.region) {
        cluster.transfer_leader(region.id, corrupt).await?;
    }
    flip(files(&cluster, corrupt, "blob")?.first())?;
    read_all(&client, key_count, 64 << 10).await?;
    await_log(&cluster, corrupt, "is in quarantine until it is replaced").await?;
    await_soundness(&cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_replica_is_never_given_up() -> Result<()> {
    let (cluster, client, key_count) = filled(1, 64 << 10).await?;
    flip(files(&cluster, 0, "blob")?.first())?;
    cluster.sheaf("setting set scrub_every 10s --yes", 0).await?;
    eventually("`check` to name the damage", TIMEOUT, async || {
        let said = cluster.sheaf("check -o wide", 10).await?.output;
        said.contains("damaged").then_some(()).context(said)
    })
    .await?;
    let corrupt = cluster.json("region list --problem damaged", 0).await?;
    let said = cluster.sheaf(&format!("region verify {}", corrupt["regions"][0]["id"]), 11).await?.output;
    ensure!(said.contains("no healthy majority is up") && !cluster.log(0).contains("quarantine"), "{said}");
    let mut read_count = 0;
    for number in 0..key_count {
        read_count += u64::from(
            client.get(key(number)).await.is_ok_and(|found| found == Some(value(number, 64 << 10))),
        );
    }
    ensure!(read_count == key_count - 1, "{read_count} of {key_count} keys can be read");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_names_an_overdue_scrub_until_all_replicas_can_be_compared() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.whole(3).await?;
    cluster.kill(2)?;
    cluster.sheaf("setting set scrub_every 10s --yes", 0).await?;
    eventually("`check` to name the scrub", TIMEOUT, async || {
        let said = cluster.sheaf("check --only regions", 11).await?.output;
        said.contains("1 of 1 regions has not been verified").then_some(()).context(said)
    })
    .await?;
    let said = cluster.sheaf("region verify 2", 6).await?.output;
    ensure!(said.contains("is unverified: store"), "{said}");
    cluster.spawn(2)?;
    eventually("the scrub to catch up", TIMEOUT, async || {
        cluster.sheaf("check --only regions", 0).await.map(drop)
    })
    .await
}
