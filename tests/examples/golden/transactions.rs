//! A cluster with transactions: versions, locks, archived deletions, a rollback and a safe point. It also has an open restore
//! with its fence, and a quarantine.

use std::{collections::BTreeMap, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use client::{Client, CommitMode, KeyMode, Loader, Pair, TxnOptions, core::txn::Cluster as _};
use engine::KvEngine;
use engine_rocks::RocksKv;
use kv::keys::TxnRow;
use proto::admin::{FenceRequest, backup_client::BackupClient};
use proto::pdpb::{RequestHeader, UpdateServiceGcSafePointRequest, pd_client::PdClient};
use proto::placement::ChangeSettings;
use tests::{Cluster, Golden, Options, eventually, flip_in_file, noise};
use types::txn::{LockKeys, Mutation, Prewrite, Rollback, TxnCommand};
use types::{
    KeyRange, OpenRestore,
    memcomparable::{encode_key, encode_range},
};

use crate::{TIMEOUT, back_up, begin_feed, end_feed, use_settings};

const CENTURY_MS: u64 = 100 * 365 * 86_400_000;

pub(crate) async fn write(options: Options, name: &str) -> Result<()> {
    let (mut cluster, mut golden) = (Cluster::start(options).await?, Golden::default());
    cluster.settle(3).await?;
    let client = cluster.client().await?;
    let key = |name| Golden::txn_key(&client, name);
    // With keyspaces a client names regions by stored keys.
    let bound = |name| {
        if client.key_mode() == KeyMode::Keyspaces {
            encode_key(key(name).as_bytes())
        } else {
            key(name).into()
        }
    };
    keep_versions(&cluster, &client).await?;
    ensure!(client.split(["key-020", "key-040", "z"].map(bound)).await?.finished_percent == 100);
    use_settings(&cluster, &mut golden).await?;
    let mut txn = client.begin_transaction(Golden::txn_options()).await?;
    txn.put(key("restored"), "value");
    txn.put(key("z"), noise(2, 2_000));
    txn.commit().await?;
    if client.key_mode() == KeyMode::Keyspaces {
        cluster.sheaf("keyspace create shop --id 1 --yes", 0).await?;
        golden.expect("keyspace list", &["shop"]);
        let loader =
            Loader::connect(&cluster.addresses(), client::Options::default(), KeyMode::Keyspaces).await?;
        let key = encode_key(Golden::RAW_KEY.as_bytes());
        loader.put(vec![Pair { key, value: "raw".into(), ttl_seconds: 0 }]).run().await?;
    }

    let (cursor, mut pairs) = (begin_feed(&cluster).await?, BTreeMap::new());
    for (step, mode) in [(1, CommitMode::TwoPhase), (2, CommitMode::Async), (59, CommitMode::OnePhase)] {
        let options = TxnOptions { commit_mode: mode, awaits_cleanup: true, ..Golden::txn_options() };
        let mut txn = client.begin_transaction(options).await?;
        for at in (1..60).step_by(step) {
            // Some values are large enough for blob files.
            let value = (at % 7 != step).then(|| format!("{step}-{at} ").repeat(10 * at));
            let key = Golden::txn_key(&client, &format!("key-{at:03}"));
            txn.set(key.clone(), value.clone().map(Into::into));
            pairs.insert(key, value);
        }
        txn.commit().await?;
        let live = pairs.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
        golden.snapshots.insert(client.timestamp().await?.0, live.collect());
    }
    archive_deletions(&mut cluster, &client, &mut golden).await?;
    end_feed(&cluster, &mut golden, &cursor).await?;
    back_up(&cluster, &mut golden).await?;
    leave_restore(&cluster, &client, &key("restored")).await?;
    leave_locks(&client, &mut golden, "flushed").await?;

    for at in 0..3 {
        cluster.restart(at).await?;
    }
    leave_locks(&client, &mut golden, "logged").await?;
    leave_quarantine(&mut cluster, client.find_region(bound("z")).await?.id.0).await?;
    golden.pack(&cluster, name)
}

/// Sets a safe point that never expires, so that old versions and locks are there in any year.
async fn keep_versions(cluster: &Cluster, client: &Client) -> Result<()> {
    let request = UpdateServiceGcSafePointRequest {
        header: Some(RequestHeader::default()),
        service_id: "golden".into(),
        ttl: i64::MAX,
        safe_point: client.timestamp().await?.0,
    };
    PdClient::new(cluster.channel(0).await?).update_service_gc_safe_point(request).await?;
    Ok(())
}

/// Writes and deletes enough keys for a scan to have their deletions archived. One snapshot lies before the deletions.
async fn archive_deletions(cluster: &mut Cluster, client: &Client, golden: &mut Golden) -> Result<()> {
    let prefix = Golden::txn_key(client, "key-queue-");
    let others = golden.snapshots.values().last().context("a snapshot")?.clone();
    for value in [Some("queued".to_owned()), None] {
        let options = TxnOptions { awaits_cleanup: true, ..Golden::txn_options() };
        let (mut txn, mut live) = (client.begin_transaction(options).await?, others.clone());
        for key in (0..100).map(|at| format!("{prefix}{at:03}")) {
            txn.set(key.clone(), value.clone().map(Into::into));
            live.extend(value.clone().map(|value| (key, value)));
        }
        txn.commit().await?;
        golden.snapshots.insert(client.timestamp().await?.0, live);
    }
    let row = TxnRow::Archived.key(&encode_key(format!("{prefix}000").as_bytes()));
    eventually("the deletions to be archived", 3 * TIMEOUT, async || {
        let mut txn = client.begin_transaction(Golden::txn_options()).await?;
        ensure!(txn.scan(KeyRange::with_prefix(prefix.as_bytes()), 1).await?.is_empty());
        ensure!(has_row(cluster, &row).await?, "the first store has no such row");
        Ok(())
    })
    .await
}

/// Restarts the first store, and looks into a copy of its data: only the released binary may write to the directory.
async fn has_row(cluster: &mut Cluster, key: &[u8]) -> Result<bool> {
    let folder = tempfile::tempdir()?;
    let copy = folder.path().join("store");
    cluster.stop(0).await?;
    ensure!(Command::new("cp").arg("-r").arg(cluster.data_dir(0)).arg(&copy).status()?.success());
    cluster.resume(0).await?;
    let data = RocksKv::open(&copy.join("kv"), &engine_rocks::Options::default())?;
    let row = data.snapshot().get(key)?;
    Ok(row.is_some())
}

/// Leaves a prewritten lock, a pessimistic one and a rollback.
async fn leave_locks(client: &Client, golden: &mut Golden, name: &str) -> Result<()> {
    let start_ts = client.timestamp().await?;
    let [primary, pessimistic, undone] = Golden::lock_keys(client, name);
    let of = |key| vec![Mutation { key, value: name.repeat(300).into(), ..Mutation::default() }];
    let (mutations, ttl_ms) = (of(primary.clone()), CENTURY_MS);
    let prewrite = Prewrite { mutations, primary: primary.clone(), start_ts, ttl_ms, ..Prewrite::default() };
    let mutations = of(pessimistic);
    let lock =
        LockKeys { mutations, primary, start_ts, ttl_ms, for_update_ts: start_ts, ..LockKeys::default() };
    let rollback = Rollback { keys: vec![undone], start_ts };
    for command in
        [TxnCommand::Prewrite(prewrite), TxnCommand::LockKeys(lock), TxnCommand::Rollback(rollback)]
    {
        client.carry_out(command.into()).await?;
    }
    golden.locks.insert(name.to_owned(), start_ts.0);
    Ok(())
}

/// Leaves a restore open, as a command does that is killed.
async fn leave_restore(cluster: &Cluster, client: &Client, prefix: &str) -> Result<()> {
    let mut txn = client.begin_transaction(Golden::txn_options()).await?;
    txn.delete(prefix.to_owned());
    txn.commit().await?;
    let mut range = KeyRange::with_prefix(prefix.as_bytes());
    encode_range(&mut range);
    let open = OpenRestore { range, owner: client.timestamp().await?.0, ..OpenRestore::default() };
    let fence = FenceRequest {
        cluster_id: client.cluster_id().0,
        range: Some(open.range.clone().into()),
        least_owner: open.owner,
        closed: Some(open.range.clone().into()),
    };
    let begin = ChangeSettings {
        begun_restore: Some(open.into()),
        seen_restore_revision: Some(0),
        ..ChangeSettings::default()
    };
    cluster.operate(async |mut admin| admin.change_settings(begin.clone()).await).await?;
    let mut fenced = Vec::new();
    for at in 0..3 {
        let mut store = BackupClient::new(cluster.channel(at).await?);
        fenced.extend(store.fence(fence.clone()).await?.into_inner().ranges);
    }
    ensure!(!fenced.is_empty(), "no region has the fence");
    let is_open =
        async || cluster.json("status", 0).await?["restore"].as_object().map(drop).context("there is none");
    eventually("an open restore", TIMEOUT, is_open).await
}

/// Kills all stores while the last one has a peer in quarantine.
async fn leave_quarantine(cluster: &mut Cluster, region_id: u64) -> Result<()> {
    cluster.whole(3).await?;
    flip_in_file(cluster, 2, &noise(2, 2_000))?;
    let (line, has_words) = (format!("region verify {region_id}"), |words| cluster.log(2).contains(words));
    let (verified, stopped) =
        tokio::join!(tokio::time::timeout(Duration::from_secs(5), cluster.sheaf(&line, 11)), async {
            let is_there = async || has_words("is in quarantine").then_some(()).context("the log has none");
            eventually("a quarantine", TIMEOUT, is_there).await?;
            (0..2).try_for_each(|at| cluster.signal(at, rustix::process::Signal::STOP))
        });
    stopped.with_context(|| format!("{verified:?}"))?;
    ensure!(!has_words("it was removed from its region"), "the peer was removed too early: run this again");
    (0..3).try_for_each(|at| cluster.kill(at))
}
