//! A bank through kills, power losses, splits by size, merges, backups and a recovery.

use std::cell::Cell;

use anyhow::{Result, ensure};
use client::{Client, KeyMode, KeyRange, Transaction, TxnOptions, core::txn::Cluster as _};
use futures::future::join_all;
use tests::{Cluster, Options, Tail, eventually};
use types::txn::TxnCommand;

use super::{TIMEOUT, divided, get_at, prewrite, start, step};
use crate::protocol::merge_at;

const ACCOUNT_COUNT: usize = 40;

/// The transfers that were acknowledged. Each has written a receipt.
#[derive(Default)]
struct Bank {
    transfer_count: Cell<usize>,
    is_closed: Cell<bool>,
}

impl Bank {
    async fn work(&self, client: &Client) {
        let teller = async |first: usize| {
            for turn in (first..).step_by(4).take_while(|_| !self.is_closed.get()) {
                let transfer = async |txn: &mut Transaction| -> Result<()> {
                    for (at, amount) in [(turn * 7, -1), (turn * 13 + 1, 1)] {
                        let key = format!("account/{:02}", at % ACCOUNT_COUNT);
                        let value = if first.is_multiple_of(2) {
                            txn.get(key.clone()).await?
                        } else {
                            txn.get_for_update(key.clone()).await?
                        };
                        txn.put(key, (balance(&value.unwrap_or_default()) + amount).to_string());
                    }
                    txn.put(format!("receipt/{turn}"), vec![0; 1 << 10]);
                    Ok(())
                };
                if client.transact(TxnOptions::default(), transfer).await.is_ok() {
                    self.transfer_count.update(|count| count + 1);
                }
            }
        };
        join_all((0..4).map(teller)).await;
    }

    /// Waits for some more transfers. Returns the number of all.
    async fn go_on(&self) -> Result<usize> {
        let wanted = self.transfer_count.get() + 50;
        eventually("more transfers", TIMEOUT, async || {
            ensure!(self.transfer_count.get() >= wanted);
            Ok(())
        })
        .await?;
        Ok(wanted)
    }

    /// Runs `faults` beside the transfers, and checks the accounts afterwards.
    async fn through(client: &Client, faults: impl AsyncFnOnce(&Bank) -> Result<()>) -> Result<()> {
        let bank = Bank::default();
        let harm = async {
            let result = faults(&bank).await;
            bank.is_closed.set(true);
            result
        };
        tokio::join!(Box::pin(bank.work(client)), Box::pin(harm)).1?;
        audit(client, bank.transfer_count.get()).await
    }
}

fn balance(value: &[u8]) -> i64 {
    String::from_utf8_lossy(value).parse().unwrap_or(0)
}

async fn audit(client: &Client, acknowledged_count: usize) -> Result<()> {
    let pairs = client.scan(KeyRange::ALL, u32::MAX).await?;
    assert_eq!(pairs.iter().map(|(_, value)| balance(value)).sum::<i64>(), 0);
    ensure!(pairs.iter().filter(|(key, _)| key.starts_with(b"receipt/")).count() >= acknowledged_count);
    Ok(())
}

fn borders() -> Vec<String> {
    ["account/10", "account/20", "account/30"].map(str::to_owned).into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfers_hold_through_splits_merges_kills_and_power_losses() -> Result<()> {
    let configuration = "region_split_size = \"1MiB\"".to_owned();
    let options = Options { keys: KeyMode::Txn, has_power_supply: true, configuration, ..Options::default() };
    let mut cluster = Cluster::start(options).await?;
    let client = cluster.client().await?;
    client.batch_put((0..3_000).map(|at| (format!("archive/{at}"), vec![0; 1 << 10]))).await?;
    Bank::through(&client, async |bank| {
        cluster.split_at(&borders()).await?;
        for at in 0..3 {
            bank.go_on().await?;
            cluster.kill(at)?;
            bank.go_on().await?;
            cluster.spawn(at)?;
        }
        cluster.lose_power(Tail::Zeros)?;
        (0..3).try_for_each(|at| cluster.spawn(at))?;
        bank.go_on().await?;
        merge_at(&cluster, &borders()[..2]).await?;
        eventually("a split by size", TIMEOUT, async || {
            ensure!(client.regions(KeyRange::with_prefix(b"archive/")).await?.len() > 1);
            Ok(())
        })
        .await?;
        bank.go_on().await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_beside_transfers_is_one_snapshot() -> Result<()> {
    let (cluster, copy) = tokio::try_join!(start(3), start(1))?;
    let repository = cluster.folder().join("backups").display().to_string();
    cluster.split_at(&borders()).await?;
    Bank::through(&cluster.client().await?, async |bank| {
        for flags in ["", "--per-region", ""] {
            let acknowledged_count = bank.go_on().await?;
            cluster.sheaf(&format!("backup create {repository} {flags}"), 0).await?;
            let restored = copy.sheaf(&format!("backup restore {repository} --replace --yes"), 0).await?;
            ensure!(format!("{restored:?}").contains("It is a snapshot"), "{restored:?}");
            audit(&copy.client().await?, acknowledged_count).await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_survivor_goes_on_with_the_versions_and_ends_the_locks() -> Result<()> {
    let (mut cluster, client) = divided(3).await?;
    cluster.whole(3).await?;
    // With one store down, the survivor is in every majority.
    cluster.kill(2)?;
    client.batch_put([("a", "old"), ("z", "old")]).await?;
    let before = client.timestamp().await?;
    step(&client, TxnCommand::Prewrite(prewrite(before, "h", "h"))).await?;
    cluster.kill(1)?;
    let plan = cluster.folder().join("plan.json").display().to_string();
    eventually("a plan", TIMEOUT, async || {
        cluster.sheaf(&format!("recover plan --out {plan}"), 0).await.map(drop)
    })
    .await?;
    ensure!(cluster.sheaf(&format!("recover show {plan}"), 0).await?.output.contains("may be torn"));
    cluster.sheaf(&format!("recover apply {plan} --yes"), 0).await?;
    let client = cluster.client().await?;
    client.batch_put([("a", "new"), ("h", "new")]).await?;
    assert_eq!(get_at(&client, "a", before).await?.as_deref(), Some("old"));
    let values: Vec<_> = client.scan(KeyRange::ALL, 9).await?.into_iter().map(|(_, value)| value).collect();
    assert_eq!(values, ["new", "new", "old"]);
    Ok(())
}
