//! The golden clusters with transactions, and their backups.

use anyhow::{Context, Result, ensure};
use client::{Client, KeyMode, KeyRange, Timestamp, TxnOptions, core::txn::Cluster as _};
use proto::{kvrpcpb, tikvpb::tikv_client::TikvClient};
use tests::{Cluster, Golden, eventually, noise};
use types::txn::{Commit, Mutation, Prewrite, TxnCommand, TxnOutcome};

use super::{
    TIMEOUT, finalize_with_kills,
    golden::{compare_outputs, repositories, restored},
};
use crate::{disks::await_soundness, transactions::step};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_transactions_of_format_2_open_whole_and_their_backup_is_restored() -> Result<()> {
    open_and_use("format-2-txn").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keyspaces_of_format_2_open_whole_and_their_backup_is_restored() -> Result<()> {
    open_and_use("format-2-keyspaces").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_transactions_of_format_3_open_whole_and_their_backups_are_restored() -> Result<()> {
    open_and_use("format-3-txn").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keyspaces_of_format_3_open_whole_and_their_backups_are_restored() -> Result<()> {
    open_and_use("format-3-keyspaces").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_transactions_of_format_4_open_whole_and_their_backups_are_restored() -> Result<()> {
    open_and_use("format-4-txn").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keyspaces_of_format_4_open_whole_and_their_backups_are_restored() -> Result<()> {
    open_and_use("format-4-keyspaces").await
}

async fn open_and_use(name: &str) -> Result<()> {
    let (golden, mut machines) = Golden::unpack_in_its_time(name)?;
    let cluster = &mut machines.cluster;
    eventually("the peer in quarantine to end", TIMEOUT, async || {
        let log = cluster.log(2);
        ensure!(log.contains("is in quarantine") && log.contains("this replica is destroyed"), "{log}");
        Ok(())
    })
    .await?;
    cluster.whole(3).await?;
    eventually("the open restore", TIMEOUT, async || {
        cluster.json("status", 0).await?["restore"].as_object().map(drop).context("there is none")
    })
    .await?;
    cluster.sheaf("backup abandon --yes", 0).await?;
    compare_outputs(cluster, &golden).await?;
    compare_versions(cluster, &golden).await?;
    await_soundness(cluster).await?;

    finalize_with_kills(cluster).await?;
    let client = cluster.client().await?;
    ensure!(golden.locks.len() == 2);
    for (name, start_ts) in &golden.locks {
        finish(&client, name, Timestamp(*start_ts)).await?;
    }
    compare_versions(cluster, &golden).await?;
    let newest = golden.snapshots.values().last().context("a snapshot")?;
    for repository in repositories(cluster, &golden) {
        compare(&restored(&repository, client.key_mode()).await?, None, newest).await?;
    }
    Ok(())
}

async fn compare_versions(cluster: &Cluster, golden: &Golden) -> Result<()> {
    for (ts, pairs) in &golden.snapshots {
        compare(cluster, Some(Timestamp(*ts)), pairs).await?;
    }
    Ok(())
}

async fn compare(cluster: &Cluster, start_ts: Option<Timestamp>, pairs: &[(String, String)]) -> Result<()> {
    let client = cluster.client().await?;
    let mut txn = client.begin_transaction(TxnOptions { start_ts, ..Golden::txn_options() }).await?;
    let found = txn.scan(KeyRange::with_prefix(Golden::txn_key(&client, "key-").as_bytes()), 1_000).await?;
    let wanted = pairs.iter().cloned().map(|(key, value)| (key.into(), value.into()));
    ensure!(found.into_iter().eq(wanted), "the keys at {start_ts:?} differ");
    ensure!(txn.get(Golden::txn_key(&client, "z")).await? == Some(noise(2, 2_000)));
    if client.key_mode() != KeyMode::Keyspaces {
        return Ok(());
    }
    eventually("the raw key", TIMEOUT, async || {
        let region = client.find_region(Golden::RAW_KEY).await?;
        let (region_id, region_epoch) = (region.id.0, Some(region.epoch.into()));
        let context =
            Some(kvrpcpb::Context { region_id, region_epoch, api_version: 2, ..Default::default() });
        let request = kvrpcpb::RawGetRequest { context, key: Golden::RAW_KEY.into(), ..Default::default() };
        let leader = cluster.channel(cluster.leader_of(region_id).await?).await?;
        let answer = TikvClient::new(leader).raw_get(request).await?.into_inner();
        ensure!(answer.value == "raw", "{answer:?}");
        Ok(())
    })
    .await
}

/// Checks that the pessimistic lock and the rollback of an open transaction hold, and commits its prewrite.
async fn finish(client: &Client, name: &str, start_ts: Timestamp) -> Result<()> {
    let ([primary, pessimistic, undone], now) = (Golden::lock_keys(client, name), client.timestamp().await?);
    for (key, start_ts) in [(pessimistic, now), (undone, start_ts)] {
        let mutations = vec![Mutation { key: key.clone(), ..Mutation::default() }];
        let prewrite = Prewrite { mutations, primary: key, start_ts, ..Prewrite::default() };
        let outcome = step(client, TxnCommand::Prewrite(prewrite)).await?;
        ensure!(matches!(outcome, TxnOutcome::Refused(_)), "{outcome:?}");
    }
    step(client, TxnCommand::Commit(Commit { keys: vec![primary], start_ts, commit_ts: now })).await?;
    let mut txn = client.begin_transaction(Golden::txn_options()).await?;
    ensure!(txn.get(Golden::txn_key(client, name)).await? == Some(name.repeat(300).into()));
    Ok(())
}
