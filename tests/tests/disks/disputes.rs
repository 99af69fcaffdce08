//! A wrong value with a valid checksum, as faulty memory writes it.

use anyhow::{Result, ensure};
use engine::{KvBatch, KvEngine};
use engine_rocks::RocksKv;
use tests::{Cluster, Options, Verb, eventually};

use super::{
    TIMEOUT,
    corruption::await_soundness,
    key,
    last_replica::{check_values, filled},
};

/// Replaces a value in the files of a store that is down.
fn overwrite(cluster: &Cluster, at: usize, key: &[u8], value: &[u8]) -> Result<()> {
    let data = RocksKv::open(&cluster.data_dir(at).join("kv"), &engine_rocks::Options::default())?;
    let mut batch = KvBatch::new();
    batch.put(&kv::keys::user_key(key), &[b"\0", value]);
    Ok(data.write(&batch).and_then(|()| data.flush())?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dispute_names_its_keys_and_sources_and_marks_backups_and_exports() -> Result<()> {
    let (mut cluster, client) = filled(Options::default(), 10).await?;
    let vault = cluster.folder().join("vault").display().to_string();
    cluster.sheaf(&format!("backup create {vault}"), 0).await?;
    // The third replica comes back as a snapshot, so the first two have no majority of witnesses against each other.
    let (wrong, copied) = (cluster.store_id(1).await?, cluster.store_id(2).await?);
    cluster.sheaf(&format!("region remove-peer 2 --on {copied} --yes"), 0).await?;
    cluster.settle(3).await?;
    cluster.kill(1)?;
    overwrite(&cluster, 1, &key(7), b"wrong")?;
    cluster.resume(1).await?;

    let source = format!("store {copied} was copied from store ");
    eventually("the verdict with its keys", TIMEOUT, async || {
        let said = cluster.sheaf("region verify 2", 11).await?.output;
        ensure!(said.contains(&source) && said.contains("differ in 1 key"), "{said}");
        ensure!(said.contains(&format!("\"key-000007\" on store {wrong}: 5 bytes, \"wrong\"")), "{said}");
        Ok(())
    })
    .await?;
    let other = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    for line in [
        &format!("key compare --system sheaf --source {} --prefix none/", other.addresses()[0]),
        &format!("backup create {vault} --verify"),
        "key export",
        &format!("backup restore {vault} --replace --dry-run"),
    ] {
        let said = cluster.sheaf(line, 11).await?.error;
        ensure!(said.contains("1 disputed region (2)"), "{line}: {said}");
    }
    let said = other
        .sheaf(&format!("key copy --system sheaf --source {} --yes", cluster.addresses()[0]), 11)
        .await?
        .error;
    ensure!(said.contains("the source may have wrong values"), "{said}");
    let verified = Verb::run(&["backup", "verify", &vault]).await?;
    ensure!(verified.code == Some(11) && verified.output.contains("disputed"), "{verified:?}");

    let said = cluster.sheaf(&format!("region remove-peer 2 --on {wrong} --yes"), 0).await?.error;
    ensure!(said.contains("region 2 is disputed") && said.contains("copied from"), "{said}");
    await_soundness(&cluster).await?;
    cluster.sheaf(&format!("backup create {vault} --verify"), 0).await?;
    check_values(&client, 0..100, 10).await
}
