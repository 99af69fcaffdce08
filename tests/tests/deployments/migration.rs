//! The manual's move from a real etcd, and its way back.

use std::{fs, path::Path, process::Command};

use anyhow::{Result, ensure};
use bench::Child;
use client::Ttl;
use tests::{Cluster, Options, eventually, free_address};

use super::{TIMEOUT, block, shell};
use crate::commands::Running;

fn start_etcd(folder: &Path, address: &str, peer: &str) -> Result<Child> {
    let line = format!(
        "--data-dir etcd --listen-client-urls http://{address} --advertise-client-urls http://{address} --listen-peer-urls http://{peer} \
         --initial-advertise-peer-urls http://{peer} --initial-cluster default=http://{peer}"
    );
    Child::start(Command::new("etcd").args(line.split(' ')).current_dir(folder), &folder.join("etcd.log"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_application_moves_from_etcd_and_back() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let (client, folder, address, peer) =
        (cluster.client().await?, cluster.folder(), free_address()?, free_address()?);
    let etcd = start_etcd(folder, &address, &peer)?;
    let variables = format!("export SHEAF_CLUSTER={} ETCDCTL_ENDPOINTS={address}", cluster.addresses()[0]);
    let run = |lines: &str| shell(folder, &format!("{variables}\n{lines}"));
    let step = |heading| block("migrate.md", heading).map(|lines| lines.replace("127.0.0.1:2379", &address));
    eventually("etcd", TIMEOUT, async || run("etcdctl put other 1").map(drop)).await?;
    run(r#"for at in $(seq 40); do etcdctl put "app/$at" 1; done
           etcdctl put app/brief 1 --lease "$(etcdctl lease grant 3600 | cut -d ' ' -f 2)""#)?;

    let revision = || run("etcdctl get other -w fields | grep '\"Revision'");
    let (before, copied) = (revision()?, run(&step("Copy")?)?);
    ensure!(
        copied.contains("Copied 41 keys") && copied.contains("leases") && revision()? == before,
        "{copied}"
    );
    ensure!(
        matches!(client.ttl("app/brief").await?, Ttl::Left(left) if (3_000..3_610).contains(&left.as_secs()))
    );
    ensure!(client.get("other").await?.is_none());

    let line = step("Follow the changes")?;
    let copy = Running::start(&cluster, line.trim().trim_start_matches("sheaf "))?;
    copy.prints(|line| line.starts_with("following, ")).await?;
    drop(etcd);
    let _etcd = start_etcd(folder, &address, &peer)?;
    let changes = "etcdctl put app/new 1; etcdctl del --prefix app/2; etcdctl lease revoke \"$(etcdctl lease list | tail -n 1)\"";
    eventually("etcd's return", TIMEOUT, async || run(changes).map(drop)).await?;
    let compare = step("Switch")?;
    eventually("the changes", TIMEOUT, async || run(&compare).map(drop)).await?;
    ensure!(client.get("app/new").await?.is_some() && client.get("app/brief").await?.is_none());
    drop(copy);

    run(&step("Keep a way back")?)?;
    client.put("app/later", "2").await?;
    run(&step("Go back")?)?;
    ensure!(
        fs::read_to_string(folder.join("changes.jsonl"))?.contains("app/later") && run(&compare).is_err()
    );
    run(&format!("etcdctl put app/later 2\n{compare}")).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_that_is_renewed_outlasts_a_slow_comparison() -> Result<()> {
    let options = Options { stores: 1, keys: client::KeyMode::Keyspaces, ..Options::default() };
    let cluster = Cluster::start(options).await?;
    let (folder, address) = (cluster.folder(), free_address()?);
    let _etcd = start_etcd(folder, &address, &free_address()?)?;
    let run = |lines: &str| shell(folder, &format!("export ETCDCTL_ENDPOINTS={address}\n{lines}"));
    let values =
        r#"for at in $(seq 10 39); do head -c 20000 /dev/zero | tr '\0' x | etcdctl put "m$at"; done"#;
    eventually("etcd", TIMEOUT, async || run(values).map(drop)).await?;
    let flags = format!("--source {address} --system etcd --keyspace DEFAULT --kind txn");
    cluster.sheaf(&format!("key copy {flags} --yes"), 0).await?;
    let lease = run("etcdctl lease grant 7 | cut -d ' ' -f 2")?;
    let mut renewal = Command::new("etcdctl");
    let _renewal = Child::start(
        renewal.args(["--endpoints", &address, "lease", "keep-alive", lease.trim()]),
        &folder.join("renewal.log"),
    )?;
    run(&format!("etcdctl put a 1 --lease {0}; etcdctl put z 1 --lease {0}", lease.trim()))?;
    assert_eq!(cluster.json(&format!("key compare {flags} --rate 64KiB"), 11).await?["differing"], 2);
    // Transactions have no TTL, and every run says so.
    for _ in 0..2 {
        ensure!(
            cluster
                .sheaf(&format!("key copy {flags} --replace --yes"), 11)
                .await?
                .error
                .contains("keys with a TTL will not expire")
        );
    }
    assert_eq!(cluster.json(&format!("key compare {flags}"), 11).await?["differing"], 2);
    Ok(())
}
