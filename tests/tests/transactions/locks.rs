//! Waits for locks, deadlocks, and the locks of dead clients.

use anyhow::{Result, ensure};
use client::{KeyError, TxnError, TxnOptions, core::txn::Cluster as _};
use serde_json::json;
use tests::eventually;
use types::{
    WallTime,
    memcomparable::encode_key,
    txn::{Commit, Heartbeat, Prewrite, Timestamp, TxnCommand, TxnOutcome},
};

use super::{TIMEOUT, divided, prewrite, step};

fn patient() -> TxnOptions {
    TxnOptions { timeout: TIMEOUT, ..TxnOptions::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_sees_a_wait_and_the_waiter_gets_the_new_value() -> Result<()> {
    let (cluster, client) = divided(3).await?;
    let (mut holder, mut waiter) =
        (client.begin_transaction(patient()).await?, client.begin_transaction(patient()).await?);
    holder.get_for_update("h\x1b").await?;
    let holder_ts = holder.start_ts().to_string();
    let release = async {
        eventually("the wait to show", TIMEOUT, async || {
            let list = cluster.json("lock list --older-than 4s", 0).await?;
            let [lock, wait] = [0, 1].map(|at| &list["locks"][at]);
            ensure!(lock["key"] == json!(r"h\x1b") && lock["transaction"] == holder_ts, "{list}");
            ensure!(wait["state"] == "waiting" && wait["waits_for"] == holder_ts, "{list}");
            Ok(())
        })
        .await?;
        // Only heartbeats have kept the lock for so long.
        holder.put("h\x1b", "new");
        anyhow::Ok(holder.commit().await?)
    };
    let (released, value) = tokio::join!(release, waiter.get_for_update("h\x1b"));
    released?;
    assert_eq!(value?, Some("new".into()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deadlock_over_three_stores_ends_one_transaction() -> Result<()> {
    let (cluster, client) = divided(3).await?;
    cluster.settle(3).await?;
    cluster.set_balancing(false).await?;
    let (keys, mut txns) = (["a", "h", "z"], Vec::new());
    for (at, key) in keys.into_iter().enumerate() {
        cluster.transfer_leader(client.find_region(key).await?.id.0, at).await?;
        txns.push(client.begin_transaction(patient()).await?);
        txns[at].get_for_update(key).await?;
    }
    let ends = txns.into_iter().enumerate().map(async |(at, mut txn)| {
        txn.get_for_update(keys[(at + 1) % 3]).await?;
        txn.commit().await
    });
    let errors: Vec<_> = futures::future::join_all(ends).await.into_iter().filter_map(Result::err).collect();
    ensure!(matches!(errors[..], [TxnError::Conflict(KeyError::Deadlock { .. })]), "{errors:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lock_resolver_finishes_what_dead_clients_have_decided_and_rolls_back_the_rest() -> Result<()> {
    let (cluster, client) = divided(3).await?;
    let send = async |prewrite| step(&client, TxnCommand::Prewrite(prewrite)).await;
    let asynchronous = |start_ts, key: &str, primary: &str, other: &str| Prewrite {
        is_async: true,
        secondaries: vec![encode_key(other.as_bytes())],
        ..prewrite(start_ts, key, primary)
    };
    // Only a secondary is locked.
    send(prewrite(client.timestamp().await?, "t1", "a1")).await?;
    // The primary is committed.
    let start_ts = client.timestamp().await?;
    send(prewrite(start_ts, "a2", "a2")).await?;
    send(prewrite(start_ts, "t2", "a2")).await?;
    let commit = Commit { keys: vec![encode_key(b"a2")], start_ts, commit_ts: client.timestamp().await? };
    step(&client, TxnCommand::Commit(commit)).await?;
    // An asynchronous commit has all its locks, and another lacks one.
    let start_ts = client.timestamp().await?;
    send(asynchronous(start_ts, "a3", "a3", "t3")).await?;
    send(asynchronous(start_ts, "t3", "a3", "t3")).await?;
    send(asynchronous(client.timestamp().await?, "a4", "a4", "t4")).await?;
    eventually("the locks to go", TIMEOUT, async || {
        let list = cluster.json("lock list --older-than 0s", 0).await?;
        ensure!(list["lock_count"] == 0, "{list}");
        Ok(())
    })
    .await?;
    assert_eq!(client.scan_keys(client::KeyRange::ALL, 10).await?, ["a2", "a3", "t2", "t3"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_locks_of_a_faulty_client_end_by_themselves_or_by_an_operator() -> Result<()> {
    let (cluster, client) = divided(1).await?;
    let send = async |prewrite| step(&client, TxnCommand::Prewrite(prewrite)).await;
    // Two keys name each other as the primary.
    let start_ts = client.timestamp().await?;
    send(prewrite(start_ts, "a1", "t1")).await?;
    send(prewrite(start_ts, "t1", "a1")).await?;
    // The primary is committed too early for a secondary, which a third key takes for the primary.
    let start_ts = client.timestamp().await?;
    send(prewrite(start_ts, "a2", "a2")).await?;
    let commit = Commit { keys: vec![encode_key(b"a2")], start_ts, commit_ts: client.timestamp().await? };
    step(&client, TxnCommand::Commit(commit)).await?;
    send(Prewrite { min_commit_ts: client.timestamp().await?, ..prewrite(start_ts, "h2", "a2") }).await?;
    send(prewrite(start_ts, "t2", "h2")).await?;
    // It has begun two minutes ago, and wants to live for ever.
    let old_ts = Timestamp::at(WallTime(start_ts.time().0 - 120_000));
    send(Prewrite { ttl_ms: u64::MAX, ..prewrite(old_ts, "a3", "a3") }).await?;
    let beat = Heartbeat { primary: encode_key(b"a3"), start_ts: old_ts, ttl_ms: u64::MAX };
    ensure!(matches!(
        step(&client, TxnCommand::Heartbeat(beat)).await?,
        TxnOutcome::Ttl(3_720_000..4_000_000)
    ));

    eventually("one lock to stay", TIMEOUT, async || {
        ensure!(cluster.json("lock list --older-than 0s", 0).await?["lock_count"] == 1);
        ensure!(
            cluster
                .sheaf("check --only transactions", 11)
                .await?
                .output
                .contains(&format!("sheaf lock end {old_ts}"))
        );
        Ok(())
    })
    .await?;
    let mut alive = client.begin_transaction(patient()).await?;
    alive.get_for_update("a4").await?;
    for start_ts in [old_ts, alive.start_ts()] {
        cluster.sheaf(&format!("lock end {start_ts} --yes"), 0).await?;
    }
    ensure!(matches!(alive.commit().await, Err(TxnError::Conflict(_))));
    assert_eq!(client.scan_keys(client::KeyRange::ALL, 10).await?, ["a2", "h2", "t2"]);
    eventually("no finding", TIMEOUT, async || cluster.sheaf("check --only transactions", 0).await.map(drop))
        .await
}
