//! `sheaf bench` and `sheaf key copy` against TiKV. `make tikv` runs these tests, with the `tikv-server` and `pd-server` that are on the `PATH`.

use std::{fs, path::Path, process::Command, time::Duration};

use anyhow::{Result, ensure};
use bench::Child;
use client::{KeyMode, Ttl};
use tests::{Cluster, Options, Verb, eventually, free_address};

use crate::{
    bench::{Bench, check_verified, outlive_store_faults},
    clients::systems::run_workloads,
};

#[tokio::test]
async fn tikv_takes_every_workload() -> Result<()> {
    run_workloads("tikv").await
}

#[tokio::test]
async fn tikv_takes_the_faults_of_stores() -> Result<()> {
    outlive_store_faults("tikv").await
}

#[tokio::test]
async fn tikv_is_split_before_and_during_a_run() -> Result<()> {
    let line = "mixed --keys 1k --rate 200 --duration 5s --regions 12 --fault split_at_1s --verify --system tikv --spawn 3";
    let report = Bench::run(line, 0).await?;
    assert!(
        report["meta"]["regions"] == 12 && report["faults"][0]["error"].is_null(),
        "{:#}",
        report["faults"]
    );
    check_verified(&report)
}

/// Transactions meet the locks of others, and resolve them.
#[tokio::test]
async fn tikv_keeps_the_sums_of_a_bank_over_many_regions() -> Result<()> {
    let line = "run --txn --workload bank --keys 100 --concurrency 32 --duration 5s --regions 12 --verify --system tikv --spawn 3";
    let report = Bench::run(line, 0).await?;
    assert!(report["ops"]["transfer"]["count"].as_u64() > Some(0), "{:#}", report["ops"]);
    Ok(())
}

/// Starts PD at `address`, and one store.
fn start_tikv(folder: &Path, address: &str, has_ttl: bool) -> Result<[Child; 2]> {
    let settings = format!(
        "[storage]\nenable-ttl = {has_ttl}\nreserve-space = 0\nreserve-raft-space = 0\n\
         [rocksdb]\nmax-open-files = 256\n[raftdb]\nmax-open-files = 256\n"
    );
    fs::write(folder.join("tikv.toml"), settings)?;
    let start = |program: &str, line: String| {
        let log = folder.join(format!("{program}.log"));
        Child::start(Command::new(program).args(line.split(' ')).current_dir(folder), &log)
    };
    let [peer, store, status] = [free_address()?, free_address()?, free_address()?];
    Ok([
        start(
            "pd-server",
            format!("--data-dir pd --client-urls http://{address} --peer-urls http://{peer}"),
        )?,
        start(
            "tikv-server",
            format!(
                "--data-dir tikv --config tikv.toml --addr {store} --status-addr {status} --pd-endpoints {address}"
            ),
        )?,
    ])
}

#[tokio::test]
async fn every_kind_of_keys_is_copied_from_tikv() -> Result<()> {
    for (kind, flags, keys) in
        [("raw", "", KeyMode::Raw), ("raw-ttl", "--ttl 1h", KeyMode::Raw), ("txn", "--txn", KeyMode::Txn)]
    {
        let cluster = Cluster::start(Options { stores: 1, keys, ..Options::default() }).await?;
        let address = free_address()?;
        let _tikv = start_tikv(cluster.folder(), &address, kind == "raw-ttl")?;
        let load = async |count: &str| {
            let line = format!("bench load --system tikv --addr {address} --keys {count} {flags}");
            let ended = Verb::run(&Vec::from_iter(line.split_whitespace())).await?;
            ensure!(ended.code == Some(0), "{}", ended.error);
            Ok(())
        };
        eventually("TiKV", Duration::from_secs(60), async || load("3000").await).await?;

        let source = format!("--source {address} --system tikv --source-keys {kind}");
        let copied = cluster.sheaf(&format!("key copy {source} --yes"), 0).await?.output;
        ensure!(copied.contains("Copied 3,000 keys"), "{kind}: {copied}");
        cluster.sheaf(&format!("key compare {source}"), 0).await?;
        if kind == "raw-ttl" {
            let client = cluster.client().await?;
            let first = client.scan_keys(types::KeyRange::default(), 1).await?.remove(0);
            let ttl = client.ttl(first).await?;
            ensure!(matches!(ttl, Ttl::Left(left) if (3_000..3_610).contains(&left.as_secs())), "{ttl:?}");
        }
        load("3001").await?;
        cluster.sheaf(&format!("key compare {source}"), 11).await?;
    }
    Ok(())
}
