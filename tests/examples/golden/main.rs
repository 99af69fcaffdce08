#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "I/O shell: real processes, real time"
)]
//! Writes `tests/golden/format-N-KEYS.tar.gz` for each form of keys, with the binary of a release that `SHEAF_BIN` names.

mod raw;
mod transactions;

use std::time::Duration;

use anyhow::Result;
use client::{KeyMode, core::txn::Cluster as _};
use tests::{Cluster, Golden, GoldenFeed, Options, Verb};
use types::ClusterVersion;

const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<()> {
    let version: serde_json::Value =
        serde_json::from_str(&Verb::run(&["version", "-o", "json"]).await?.output)?;
    let format = ClusterVersion(serde_json::from_value(version["cluster_version"].clone())?);
    for keys in [KeyMode::Raw, KeyMode::Txn, KeyMode::Keyspaces] {
        let name = Golden::name(format, keys);
        // The stores of a test dial these addresses until they know better, so no other test may have them.
        let addresses = (1..=4).map(|number| format!("127.0.83.{number}:7160")).collect();
        let options = Options { keys, addresses, ..Options::default() };
        match keys {
            _ if Golden::exists(&name) => {}
            KeyMode::Raw => raw::write(options, &name).await?,
            KeyMode::Txn | KeyMode::Keyspaces => transactions::write(options, &name).await?,
        }
    }
    Ok(())
}

/// Writes roles, settings, and the result of a scrub.
async fn use_settings(cluster: &Cluster, golden: &mut Golden) -> Result<()> {
    cluster.sheaf("role grant shop client --prefix shop/ --yes", 0).await?;
    cluster.sheaf("role revoke mallory --yes", 0).await?;
    golden.expect("role list", &["shop", "client", "shop/", "mallory"]);
    for (name, value) in [
        ("replace_after", "3h"),
        ("session_life", "7h"),
        ("merge_after", "100d"),
        ("backup_max_age", "200d"),
        ("version_life", "250d"),
        ("scrub_every", "300d"),
        ("balance_by", "leaders"),
        ("copies", "3"),
    ] {
        cluster.sheaf(&format!("setting set {name} {value} --yes"), 0).await?;
        golden.expect(&format!("setting get {name}"), &[value]);
    }
    cluster.sheaf("region verify 2", 0).await?;
    golden.expect("region show 2 -o json", &["\"verified\":\"20"]);
    Ok(())
}

/// Begins a continuous backup with its feed. Returns the cursor of a watch.
async fn begin_feed(cluster: &Cluster) -> Result<String> {
    follow(cluster).await?;
    Ok(GoldenFeed::watch(&cluster.client().await?, None).next().await?.cursor.to_string())
}

/// Saves the changes since then in the continuous backup, and in the record.
async fn end_feed(cluster: &Cluster, golden: &mut Golden, cursor: &str) -> Result<()> {
    let client = cluster.client().await?;
    golden.feed = Some(GoldenFeed::read(&client, cursor, client.timestamp().await?.0).await?);
    golden.expect("feed list", &["backup"]);
    follow(cluster).await
}

async fn follow(cluster: &Cluster) -> Result<()> {
    let repository = Golden::continuous_repository(cluster);
    cluster.sheaf(&format!("backup follow {repository} --exit-after 15s"), 0).await.map(drop)
}

/// Makes the backups that the archive has beside the directories.
async fn back_up(cluster: &Cluster, golden: &mut Golden) -> Result<()> {
    Cluster::run_well(&["backup", "keygen", &Golden::key_file(cluster)])?;
    cluster.sheaf(&format!("backup create {}", Golden::encrypted_repository(cluster)), 0).await?;
    golden.has_encrypted_backup = true;
    let repository = Golden::repository(cluster);
    cluster.sheaf(&format!("backup create {repository}"), 0).await?;
    let verdict: serde_json::Value =
        serde_json::from_str(&Verb::run(&["backup", "verify", &repository, "-o", "json"]).await?.output)?;
    golden.last_backup = verdict["sound"][0].as_str().map(str::to_owned);
    anyhow::ensure!(golden.last_backup.is_some());
    Ok(())
}
