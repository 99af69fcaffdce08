//! The transactions of the crate `client`.

use anyhow::{Result, ensure};
use client::{Bytes, CommitMode, KeyError, KeyMode, KeyRange, Transaction, TxnError, TxnOptions, TxnResult};
use futures::future::try_join_all;
use tests::{Cluster, Options};

use super::{divided, get_at};

fn text(pairs: &[(Bytes, Bytes)]) -> String {
    pairs.iter().map(|(key, value)| format!("{}={} ", key.escape_ascii(), value.escape_ascii())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_mode_commits_all_or_nothing_and_keeps_old_snapshots() -> Result<()> {
    let (_cluster, client) = divided(1).await?;
    let mut commits = Vec::new();
    for commit_mode in [CommitMode::TwoPhase, CommitMode::Async, CommitMode::OnePhase] {
        for keys in [&["a", "b"][..], &["a", "h", "z"]] {
            let (options, value) =
                (TxnOptions { commit_mode, ..TxnOptions::default() }, commits.len().to_string());
            let (mut winner, mut loser) =
                (client.begin_transaction(options).await?, client.begin_transaction(options).await?);
            keys.iter().for_each(|key| winner.put(*key, value.clone()));
            ["n", keys[1]].into_iter().for_each(|key| loser.put(key, "lost"));
            commits.push((winner.commit().await?, value));
            let error = loser.commit().await.expect_err("a conflict");
            ensure!(
                matches!(&error, TxnError::Conflict(KeyError::Conflict(it)) if it.key == keys[1]),
                "{error}"
            );
        }
    }
    for (commit_ts, value) in commits {
        assert_eq!(get_at(&client, "a", commit_ts).await?, Some(value));
    }
    let mut txn = client.begin_transaction(TxnOptions::default()).await?;
    client.put("c", "later").await?;
    txn.delete("b");
    txn.put("i", "own");
    assert_eq!(text(&txn.scan(KeyRange::ALL, 10).await?), "a=5 h=5 i=own z=5 ");
    assert_eq!(text(&txn.scan_reverse(KeyRange::new("", "z"), 2).await?), "i=own h=5 ");
    assert_eq!(text(&txn.batch_get(["z", "b", "a", "n"]).await?), "a=5 z=5 ");
    txn.insert("z", "again");
    assert_eq!(txn.commit().await, Err(TxnError::Refused(KeyError::Exists { key: "z".into() })));
    assert_eq!(text(&client.scan(KeyRange::ALL, 10).await?), "a=5 b=4 c=later h=5 z=5 ");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closure_is_repeated_until_no_increment_is_lost() -> Result<()> {
    let (_cluster, client) = divided(3).await?;
    let count = async |client: client::Client, is_locking: bool| {
        let increment = async move |txn: &mut Transaction| -> Result<()> {
            for key in ["a", "z"] {
                let value = if is_locking { txn.get_for_update(key).await? } else { txn.get(key).await? };
                txn.put(key, vec![0; value.unwrap_or_default().len() + 1]);
            }
            Ok(())
        };
        for _ in 0..20 {
            client
                .transact(TxnOptions { timeout: super::TIMEOUT, ..TxnOptions::default() }, increment)
                .await?;
        }
        anyhow::Ok(())
    };
    let tasks = [false, true, false, true].map(|is_locking| tokio::spawn(count(client.clone(), is_locking)));
    try_join_all(tasks).await?.into_iter().collect::<Result<()>>()?;
    ensure!(client.batch_get(["a", "z"]).await?.iter().map(|(_, value)| value.len()).eq([80, 80]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_may_be_larger_than_an_entry_but_no_value() -> Result<()> {
    let (_cluster, client) = divided(1).await?;
    let write = async |count: usize, value_bytes: usize| -> TxnResult<()> {
        let mut txn =
            client.begin_transaction(TxnOptions { awaits_cleanup: true, ..TxnOptions::default() }).await?;
        (0..count).for_each(|at| txn.put(format!("k{at:05}"), vec![7; value_bytes]));
        txn.commit().await.map(drop)
    };
    write(10_000, 10).await?;
    write(40, 1 << 20).await?;
    write(40, 1 << 20).await?;
    let error = write(1, 7 << 20).await.expect_err("too large");
    ensure!(!error.is_undetermined(), "{error}");
    let sum = client.checksum(KeyRange::ALL).await?;
    assert_eq!((sum.total_pairs, sum.total_bytes), (10_000, 60_000 + 99_600 + (40 << 20)));
    client.delete_range(KeyRange::new("k00001", "")).await?;
    assert_eq!(client.scan_keys(KeyRange::ALL, 10).await?, ["k00000"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keyspaces_keep_their_transactions_apart_also_in_a_backup() -> Result<()> {
    let options = || Options { stores: 1, keys: KeyMode::Keyspaces, ..Options::default() };
    let (cluster, copy) = tokio::try_join!(Cluster::start(options()), Cluster::start(options()))?;
    let (client, of) =
        (cluster.client().await?, |number| TxnOptions { keyspace: Some(number), ..TxnOptions::default() });
    for number in [0, 1] {
        let mut txn = client.begin_transaction(of(number)).await?;
        txn.put("a", number.to_string());
        txn.commit().await?;
    }
    let repository = cluster.folder().join("backups").display().to_string();
    cluster.sheaf(&format!("backup create {repository}"), 0).await?;
    copy.sheaf(&format!("backup restore {repository} --yes"), 0).await?;
    for client in [client, copy.client().await?] {
        for (number, expected) in [(0, "a=0 "), (1, "a=1 "), (2, "")] {
            assert_eq!(
                text(&client.begin_transaction(of(number)).await?.scan(KeyRange::ALL, 10).await?),
                expected
            );
        }
    }
    Ok(())
}
