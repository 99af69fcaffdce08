//! Transactions in a feed: beside range deletions, and with a long life.

use anyhow::{Result, ensure};
use client::{
    Client, Edit, KeyError, KeyRange, Timestamp, Watch, WatchError,
    core::txn::{Cluster as _, destroy, end_transaction},
};
use tests::Cluster;
use tokio::time::timeout;
use types::{
    memcomparable::encode_key,
    txn::{Commit, Prewrite, TxnCommand, TxnOutcome},
};

use super::{TIMEOUT, divided, get_at, prewrite, step};

async fn watched() -> Result<(Cluster, Client, Watch)> {
    let (cluster, client) = divided(3).await?;
    cluster.sheaf("feed create all --yes", 0).await?;
    let mut watch = client.watch(KeyRange::ALL, None);
    watch.next().await?;
    Ok((cluster, client, watch))
}

/// Locks two keys for an hour, and returns the start timestamp. The first key is the primary.
async fn lock(client: &Client, keys: [&str; 2], is_async: bool) -> Result<Timestamp> {
    let start_ts = client.timestamp().await?;
    for key in keys {
        let request = Prewrite {
            ttl_ms: 3_600_000,
            min_commit_ts: start_ts.next(),
            is_async,
            secondaries: Vec::from_iter((is_async && key == keys[0]).then(|| encode_key(keys[1].as_bytes()))),
            ..prewrite(start_ts, key, keys[0])
        };
        ensure!(step(client, TxnCommand::Prewrite(request)).await?.first_error().is_none());
    }
    Ok(start_ts)
}

/// Commits one key. Like a client, it takes a new timestamp if a push has overtaken the last one.
async fn commit(client: &Client, key: &str, start_ts: Timestamp) -> Result<TxnOutcome> {
    loop {
        let (keys, commit_ts) = (vec![encode_key(key.as_bytes())], client.timestamp().await?);
        let outcome = step(client, TxnCommand::Commit(Commit { keys, start_ts, commit_ts })).await?;
        if !matches!(outcome.first_error(), Some(KeyError::CommitTsExpired { .. })) {
            return Ok(outcome);
        }
    }
}

/// Returns the keys that are put up to now, ascending.
async fn puts(client: &Client, watch: &mut Watch) -> Result<Vec<String>> {
    let (now, mut keys) = (client.timestamp().await?, Vec::new());
    loop {
        let next = match watch.next().await {
            Err(WatchError::Unavailable(_)) => continue,
            next => next?,
        };
        for change in next.changes {
            if let Edit::Put { key, .. } = change.edit {
                keys.push(key.escape_ascii().to_string());
            }
        }
        if next.cursor.position.resolved_ts() >= now {
            keys.sort();
            return Ok(keys);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_range_deletion_leaves_whole_transactions_to_a_watch() -> Result<()> {
    let (_cluster, client, mut watch) = watched().await?;
    lock(&client, ["a1", "h1"], true).await?;
    lock(&client, ["h2", "a2"], true).await?;
    let undecided = lock(&client, ["a6", "h6"], false).await?;
    let bystander = lock(&client, ["a7", "z7"], false).await?;
    let mut unfinished = Vec::new();
    for (keys, is_async, committed) in
        [(["a3", "h3"], true, "h3"), (["a4", "h4"], false, "a4"), (["h5", "a5"], false, "h5")]
    {
        let start_ts = lock(&client, keys, is_async).await?;
        commit(&client, committed, start_ts).await?;
        unfinished.push(start_ts);
    }
    destroy(&client, KeyRange::new(encode_key(b"h"), encode_key(b"i"))).await?;

    // The lock resolver would do this once their locks have expired.
    for start_ts in unfinished {
        end_transaction(&client, KeyRange::ALL, start_ts).await?;
    }
    ensure!(commit(&client, "a6", undecided).await?.first_error().is_some());
    assert_eq!(commit(&client, "a7", bystander).await?, TxnOutcome::Done);
    let keys = timeout(TIMEOUT, puts(&client, &mut watch)).await??;
    assert_eq!(keys.join(" "), "a1 a2 a3 a4 a5 a7 h1 h2 h3 h4 h5 z7");
    let now = client.timestamp().await?;
    for (key, value) in [("a2", Some("dead")), ("a5", Some("dead")), ("h1", None), ("h4", None)] {
        assert_eq!(get_at(&client, key, now).await?.as_deref(), value, "{key}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_passes_a_live_transaction_and_gets_it_when_it_commits() -> Result<()> {
    let (_cluster, client, mut watch) = watched().await?;
    let start_ts = lock(&client, ["a", "z"], false).await?;
    client.put("h", "later").await?;
    assert_eq!(timeout(TIMEOUT, puts(&client, &mut watch)).await??, ["h"]);
    commit(&client, "a", start_ts).await?;
    assert_eq!(timeout(TIMEOUT, puts(&client, &mut watch)).await??, ["a", "z"]);
    Ok(())
}
