//! The command line in a cluster with transactions.

use std::{fs, process::Stdio};

use anyhow::{Result, ensure};
use client::{KeyRange, core::txn::Cluster as _};
use tests::Verb;
use tokio::io::AsyncReadExt;
use types::txn::{Prewrite, TxnCommand};

use super::{divided, prewrite, start, step};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_and_regions_are_named_as_clients_name_them() -> Result<()> {
    let (cluster, copy) = tokio::try_join!(start(1), start(1))?;
    for line in [
        "put fruit apple",
        "put fruit pear --expect apple",
        "put nut hazel --if-absent",
        "put old/a 1",
        "delete --prefix old/",
    ] {
        cluster.sheaf(&format!("key {line} --yes"), 0).await?;
    }
    cluster.sheaf("key put fruit plum --expect apple --yes", 5).await?;
    cluster.sheaf("key put fruit plum --ttl 1h --yes", 5).await?;
    ensure!(cluster.sheaf("region split 2 --at nut --yes", 0).await?.output.contains("\"nut\""));
    assert_eq!(cluster.json("region find nut", 0).await?["start_key"], "nut");
    assert_eq!(cluster.json("region find nus", 0).await?["end_key"], "nut");
    assert_eq!(cluster.sheaf("key get fruit", 0).await?.output, "pear\n");
    assert_eq!(cluster.json("key count", 0).await?["keys"], 2);

    let file = cluster.folder().join("keys.csv").display().to_string();
    cluster.sheaf(&format!("key export --from fruit --out {file}"), 0).await?;
    copy.sheaf(&format!("key import {file} --yes"), 0).await?;
    assert_eq!(copy.json("key scan", 0).await?["pairs"], cluster.json("key scan", 0).await?["pairs"]);
    fs::write(&file, "key,value,ttl\nherb,sage,\nspice,clove,60\n")?;
    ensure!(copy.sheaf(&format!("key import {file} --yes"), 5).await?.error.contains("expire"));
    assert_eq!(copy.json("key count", 0).await?["keys"], 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_trash_gives_back_the_newest_values_and_names_the_locks() -> Result<()> {
    let ((mut cluster, client), copy) = tokio::try_join!(divided(3), start(1))?;
    client.batch_put([("a", "old"), ("b", "2"), ("c", "3")]).await?;
    let large = "1".repeat(5_000);
    client.put("a", large.clone()).await?;
    client.delete("c").await?;
    let lock = Prewrite { ttl_ms: 600_000, ..prewrite(client.timestamp().await?, "d", "d") };
    step(&client, TxnCommand::Prewrite(lock)).await?;
    cluster.set_balancing(false).await?;
    let (region_id, at) = (client.find_region("a").await?.id.0, cluster.add_store()?);
    let leader = cluster.leader_of(region_id).await?;
    let mut stores = Vec::new();
    for at in (0..=at).filter(|at| *at != leader) {
        stores.push(cluster.store_id(at).await?);
    }
    cluster.ended(cluster.move_peers(region_id, &stores).await?).await?;
    let file = cluster.trash_file(leader, region_id).await?;
    let restored = copy.sheaf(&format!("trash restore {} --yes", file.display()), 0).await?;
    ensure!(restored.output.contains("to \"d\", which had not ended"), "{restored:?}");
    assert_eq!(
        copy.client().await?.scan(KeyRange::ALL, 10).await?,
        [("a".into(), large.into()), ("b".into(), "2".into())]
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_demo_writes_in_transactions() -> Result<()> {
    let mut command = Verb::command()?;
    command.args("demo --keys txn --stores 1 --load-seconds 600".split(' ')).stdout(Stdio::piped());
    let folder = tempfile::tempdir()?;
    let mut demo = command.env("TMPDIR", folder.path()).spawn()?;
    ensure!(crate::demo::read_to(&mut demo, "clients write").await?.contains("for transactions"));
    assert_eq!(Verb::run(&["demo", "--keys", "keyspaces"]).await?.code, Some(2));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_keeps_its_snapshot_through_a_restart() -> Result<()> {
    let mut cluster = start(1).await?;
    let client = cluster.client().await?;
    client.batch_put((0..20).map(|at| (format!("m{at}"), vec![b'x'; 512 << 10]))).await?;
    client.put("z", "old").await?;
    let mut command = Verb::command()?;
    let mut export =
        command.args(["key", "export", "--addr", &cluster.addresses()[0]]).stdout(Stdio::piped()).spawn()?;
    // The full pipe then holds the export up.
    export.stdout.as_mut().expect("it is piped").read_u8().await?;
    cluster.kill(0)?;
    cluster.spawn(0)?;
    tests::eventually("a write", super::TIMEOUT, async || Ok(client.put("z", "new").await?)).await?;
    let output = export.wait_with_output().await?;
    ensure!(output.status.success() && String::from_utf8(output.stdout)?.contains("\"old\""));
    Ok(())
}
