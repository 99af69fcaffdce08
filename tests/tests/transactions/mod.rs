//! Transactions in real clusters.

mod commands;
mod faults;
mod followers;
mod guards;
#[cfg(feature = "stock-client")]
mod keyspaces;
mod locks;
mod own_client;
mod range_deletions;
#[cfg(feature = "stock-client")]
mod refusals;
#[cfg(feature = "stock-client")]
mod stock_client;
mod unknown_outcome;
mod versions;
mod watched;

use std::time::Duration;

use anyhow::{Context, Result, bail};
use client::{
    Client, KeyMode, Outcome, Timestamp, TxnOptions,
    core::{Reply, txn::Cluster as _},
};
use tests::{Cluster, Options};
use types::{
    memcomparable::encode_key,
    txn::{Mutation, Prewrite, TxnCommand, TxnOutcome},
};

const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) async fn start(stores: usize) -> Result<Cluster> {
    Cluster::start(Options { stores, keys: KeyMode::Txn, ..Options::default() }).await
}

/// Returns a cluster whose regions begin at `g`, `m` and `t`, with its client.
async fn divided(stores: usize) -> Result<(Cluster, Client)> {
    let cluster = start(stores).await?;
    cluster.split_at(&["g", "m", "t"].map(str::to_owned)).await?;
    let client = cluster.client().await?;
    Ok((cluster, client))
}

async fn get_at(client: &Client, key: &'static str, ts: Timestamp) -> Result<Option<String>> {
    let mut txn =
        client.begin_transaction(TxnOptions { start_ts: Some(ts), ..TxnOptions::default() }).await?;
    Ok(txn.get(key).await?.map(|value| value.escape_ascii().to_string()))
}

/// Returns the prewrite of one key, as a client sends it that then dies.
fn prewrite(start_ts: Timestamp, key: &str, primary: &str) -> Prewrite {
    Prewrite {
        mutations: vec![Mutation {
            key: encode_key(key.as_bytes()),
            value: "dead".into(),
            ..Mutation::default()
        }],
        primary: encode_key(primary.as_bytes()),
        start_ts,
        ttl_ms: 500,
        ..Prewrite::default()
    }
}

/// Sends one step of a transaction to one region.
pub(crate) async fn step(client: &Client, command: TxnCommand) -> Result<TxnOutcome> {
    let Reply::Parts(mut parts) = client.carry_out(command.into()).await? else { bail!("another reply") };
    let (_, Reply::Written(Outcome::Txn(outcome))) = parts.pop().context("a part")? else {
        bail!("another outcome")
    };
    Ok(*outcome)
}
