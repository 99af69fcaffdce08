//! The directories of `tests/golden`. Each was written by the binary of a release, which was then killed.

use std::{collections::BTreeMap, time::SystemTime};

use anyhow::{Context, Result, ensure};
use client::{KeyMode, KeyRange, Ttl};
use tests::{Cluster, Golden, GoldenFeed, GoldenValue, Load, Options, eventually};
use tokio::time::timeout;
use types::ClusterVersion;

use super::{TIMEOUT, finalize_with_kills};
use crate::disks::await_soundness;

/// The seconds by which an expiry may differ from the record. Neither the writer nor this test reads the clock of the store.
const EXPIRY_ERROR_MAX: u64 = 30;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_of_7a8f4d8_opens_whole() -> Result<()> {
    open_and_use("7a8f4d8").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_of_6edfa72_opens_whole() -> Result<()> {
    open_and_use("6edfa72").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_raw_keys_of_format_2_open_whole_and_their_backup_is_restored() -> Result<()> {
    open_and_use("format-2-raw").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_raw_keys_of_format_3_open_whole_and_their_backups_are_restored() -> Result<()> {
    open_and_use("format-3-raw").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_raw_keys_of_format_4_open_whole_and_their_backups_are_restored() -> Result<()> {
    open_and_use("format-4-raw").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_watches_of_format_4_resume() -> Result<()> {
    for keys in [KeyMode::Raw, KeyMode::Txn, KeyMode::Keyspaces] {
        let name = Golden::name(ClusterVersion(4), keys);
        // At the present time the stores would trim the journals.
        let (golden, machines) = Golden::unpack_in_its_time(&name)?;
        machines.cluster.whole(3).await?;
        let (client, feed) = (machines.cluster.client().await?, golden.feed.context("a feed")?);
        let read = timeout(TIMEOUT, GoldenFeed::read(&client, &feed.cursor, feed.last_ts)).await??;
        ensure!(!feed.changes.is_empty() && read == feed, "the changes of {name} differ");
    }
    Ok(())
}

/// Without such entries, the tests above would not show that old entries are applied by their own rules.
#[test]
fn each_released_format_has_archives_with_entries_that_a_start_must_apply() -> Result<()> {
    let forms =
        |format| [KeyMode::Raw, KeyMode::Txn, KeyMode::Keyspaces].map(|keys| Golden::name(format, keys));
    let later = (2..ClusterVersion::LATEST.0).map(ClusterVersion).flat_map(forms);
    for name in ["7a8f4d8", "6edfa72"].map(str::to_owned).into_iter().chain(later) {
        let counts = Golden::unapplied_counts(&name)?;
        ensure!(counts.iter().any(|count| *count > 0), "{name} has {counts:?} unapplied entries");
    }
    Ok(())
}

/// Returns the repositories of a golden cluster, as arguments of a command.
pub(super) fn repositories(cluster: &Cluster, golden: &Golden) -> Vec<String> {
    let plain = golden.last_backup.is_some().then(|| Golden::repository(cluster));
    let encrypted = golden.has_encrypted_backup.then(|| Golden::encrypted_repository(cluster));
    let continuous = golden.feed.as_ref().map(|_| Golden::continuous_repository(cluster) + " --at latest");
    [plain, encrypted, continuous].into_iter().flatten().collect()
}

/// Returns a new cluster with the keys of a repository's backup.
pub(super) async fn restored(repository: &str, keys: KeyMode) -> Result<Cluster> {
    let copy = Cluster::start(Options { stores: 1, keys, ..Options::default() }).await?;
    copy.sheaf(&format!("backup restore {repository} --yes"), 0).await?;
    Ok(copy)
}

async fn open_and_use(name: &str) -> Result<()> {
    let (mut golden, mut cluster) = Golden::unpack(name)?;
    cluster.whole(3).await?;
    compare_keys(&cluster, &golden).await?;
    compare_placement(&cluster, &golden).await?;
    // This comes before any other write, which would let the region forget so old a session.
    if let Some(client_id) = golden.session {
        ensure!(Golden::swap(&cluster, client_id).await?, "a repeated swap gets its first answer");
    }

    await_soundness(&cluster).await?;
    for repository in repositories(&cluster, &golden) {
        compare_keys(&restored(&repository, KeyMode::Raw).await?, &golden).await?;
    }

    let load = Load::over(cluster.client().await?, 4, (0..8).map(|at| format!("load-{at}")).collect());
    load.run_for(100).await?;
    cluster.split_at(&["key-333".to_owned(), "load-4".to_owned()]).await?;
    finalize_with_kills(&mut cluster).await?;
    let newcomer = cluster.add_store()?;
    let stores = [cluster.store_id(0).await?, cluster.store_id(1).await?, cluster.store_id(newcomer).await?];
    cluster.ended(cluster.move_peers(2, &stores).await?).await?;
    cluster.transfer_leader(2, newcomer).await?;
    load.run_for(100).await?;
    load.finish().await?;

    let client = cluster.client().await?;
    client.delete_range(KeyRange::with_prefix(b"load-")).await?;
    let (key, first) = &mut golden.pairs[0];
    *first = GoldenValue { value: "again".into(), expires_at: None };
    client.put(key.clone(), "again").await?;
    compare_keys(&cluster, &golden).await
}

pub(super) async fn compare_keys(cluster: &Cluster, golden: &Golden) -> Result<()> {
    let client = cluster.client().await?;
    let found = client.scan(KeyRange::ALL, u32::MAX).await?;
    ensure!(found.len() == golden.pairs.len(), "{} keys, not {}", found.len(), golden.pairs.len());
    for ((key, value), (wanted_key, wanted)) in found.into_iter().zip(&golden.pairs) {
        ensure!(key == wanted_key && value == wanted.value, "{key:?} is {value:?}");
        let (ttl, now) = (client.ttl(key.clone()).await?, SystemTime::UNIX_EPOCH.elapsed()?);
        let is_right = match (ttl, wanted.expires_at) {
            (Ttl::Left(left), Some(end)) => (now + left).as_secs().abs_diff(end) <= EXPIRY_ERROR_MAX,
            (ttl, end) => ttl == Ttl::Never && end.is_none(),
        };
        ensure!(is_right, "{key:?} has {ttl:?}, and should end at {:?}", wanted.expires_at);
    }
    Ok(())
}

async fn compare_placement(cluster: &Cluster, golden: &Golden) -> Result<()> {
    let mut start_keys = Vec::new();
    for view in cluster.regions().await? {
        start_keys.push(view.region.and_then(|region| region.range).context("a range")?.start_key);
    }
    ensure!(start_keys == golden.start_keys, "{start_keys:?}");
    let operations = cluster.operations().await?.into_iter();
    let leaders: BTreeMap<_, _> = operations.map(|row| (row.id, row.goal_leader_store_id)).collect();
    ensure!(!golden.leaders.is_empty());
    ensure!(golden.leaders.iter().all(|(id, store)| leaders.get(id) == Some(store)), "{leaders:?}");
    compare_outputs(cluster, golden).await
}

/// Returns this binary's words for those that a frozen archive has recorded.
fn reworded(words: &str) -> &str {
    match words {
        "is to absorb" => "merge region",
        "copies" => "replicas",
        same => same,
    }
}

pub(super) async fn compare_outputs(cluster: &Cluster, golden: &Golden) -> Result<()> {
    // A store that has just started may not have heard the settings.
    eventually("the settings and the roles", TIMEOUT, async || {
        for (line, words) in &golden.outputs {
            let output = cluster.sheaf(line, 0).await?.output;
            ensure!(words.iter().all(|word| output.contains(reworded(word))), "{line}: {output}");
        }
        let status = cluster.json("status", 0).await?;
        ensure!(status["last_backup"]["id"].as_str() == golden.last_backup.as_deref(), "{status}");
        Ok(())
    })
    .await
}
