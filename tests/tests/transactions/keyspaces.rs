//! Applications that share a cluster through keyspaces.

use anyhow::{Result, ensure};
use client::{Bytes, KeyMode, KeyRange, KeyspacePart, TxnOptions};
use serde_json::json;
use tests::{Cluster, Options, eventually};
use tikv_client::{Config, TransactionClient};

use super::TIMEOUT;

async fn start() -> Result<Cluster> {
    Cluster::start(Options { stores: 1, keys: KeyMode::Keyspaces, ..Options::default() }).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stock_clients_find_their_keys_by_name_also_after_a_restart() -> Result<()> {
    let mut cluster = start().await?;
    let mut txn = cluster
        .client()
        .await?
        .begin_transaction(TxnOptions { keyspace: Some(1), ..TxnOptions::default() })
        .await?;
    txn.put("owner", "early");
    txn.commit().await?;
    for (words, code) in [
        ("shop", 5),
        ("early --id 1", 0),
        ("shop", 0),
        ("shop", 0),
        ("default", 5),
        ("Shop --id 3", 5),
        ("tax --id 2", 5),
        ("shop --id 9", 5),
        ("a/b", 5),
        ("tax --id 0", 2),
    ] {
        cluster.sheaf(&format!("keyspace create {words} --yes"), code).await?;
    }
    cluster.kill(0)?;
    cluster.spawn(0)?;
    eventually("the list", TIMEOUT, async || {
        let all = json!([{ "id": 0, "name": "DEFAULT" }, { "id": 1, "name": "early" }, { "id": 2, "name": "shop" }]);
        ensure!(cluster.json("keyspace list", 0).await?["keyspaces"] == all);
        Ok(())
    }).await?;

    let connect = async |name| {
        TransactionClient::new_with_config(
            cluster.addresses(),
            Config::default().with_keyspace(name).with_timeout(TIMEOUT),
        )
        .await
    };
    ensure!(connect("tax").await.is_err());
    for (name, is_written) in [("shop", false), ("DEFAULT", false), ("early", true), ("shop", true)] {
        let mut txn = connect(name).await?.begin_optimistic().await?;
        assert_eq!(txn.get("owner".to_owned()).await?, is_written.then(|| name.into()));
        txn.put("owner".to_owned(), name).await?;
        txn.commit().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_in_a_keyspace_has_its_own_keys_across_pages_and_regions() -> Result<()> {
    let cluster = start().await?;
    let (all, mut written) = (cluster.client().await?, Vec::new());
    for part in [KeyspacePart::raw(1), KeyspacePart::raw(2), KeyspacePart::txn(1)] {
        let client = all.in_keyspace(part)?;
        let pairs: Vec<_> =
            (0..1_500).map(|at| (Bytes::from(format!("user/{at:04}")), part.full_key(b""))).collect();
        client.batch_put(pairs.clone()).await?;
        client.split(["user/1400"]).await?;
        written.push((client, pairs));
    }
    for (client, pairs) in written {
        ensure!(client.scan(KeyRange::ALL, u32::MAX).await? == pairs);
        ensure!(client.scan_reverse(KeyRange::ALL, u32::MAX).await?.iter().eq(pairs.iter().rev()));
        ensure!(client.batch_get(["user/1399", "user/1400"]).await? == pairs[1_399..=1_400]);
        assert_eq!(client.find_region("z").await?.range, KeyRange::new("user/1400", ""));
        client.delete_range(KeyRange::new("user/0010", "")).await?;
        let sum = client.checksum(KeyRange::ALL).await?;
        assert_eq!((sum.total_pairs, sum.total_bytes), (10, 130));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_take_the_keys_of_an_application() -> Result<()> {
    let cluster = start().await?;
    cluster.sheaf("keyspace create shop --yes", 0).await?;
    for (kind, part) in [("raw", KeyspacePart::raw(1)), ("txn", KeyspacePart::txn(1))] {
        let run = async |line: &str, code| {
            let ended = cluster.sheaf(&format!("{line} --keyspace shop --kind {kind}"), code).await;
            ended.map(|ended| ended.output)
        };
        let file = cluster.folder().join(kind).display().to_string();
        run("key get user/900", 4).await?;
        run(&format!("key put user/900 {kind} --if-absent --yes"), 0).await?;
        run("key put user/100 first --yes", 0).await?;
        run("region split --at user/500 --yes", 0).await?;
        let stored = part.stored_key(b"user/900");
        let id = cluster.client().await?.find_region(stored.clone()).await?.id.0;
        ensure!(run("region find user/900", 0).await?.starts_with(&format!("region {id} ")));
        ensure!(!run("region find user/100", 0).await?.starts_with(&format!("region {id} ")));
        for key in [part.full_key(b"user/900"), stored] {
            assert_eq!(cluster.json(&format!("region find {}", key.escape_ascii()), 0).await?["id"], id);
        }
        ensure!(run("region list --prefix user/", 0).await?.starts_with("2 regions"));
        ensure!(run("region map --from user/6", 0).await?.starts_with("1 of "));
        run(&format!("key export --out {file}"), 0).await?;
        ensure!(run("key delete --prefix user/ --yes", 0).await?.contains("Deleted 2 keys"));
        ensure!(run("key count", 0).await?.starts_with("0 keys"));
        run(&format!("key import {file} --yes"), 0).await?;
        assert_eq!(run("key get user/900 --raw", 0).await?, kind);
        ensure!(
            run("key scan --limit 1", 0)
                .await?
                .contains(&format!("--from='user/900' --keyspace=shop --kind {kind}"))
        );
    }
    for line in ["key scan", "key export", "region find user/900"] {
        ensure!(cluster.sheaf(line, 5).await?.error.contains("--keyspace"), "{line}");
    }
    ensure!(cluster.sheaf("key count --keyspace shop", 0).await?.error.contains("--kind txn"));
    cluster.sheaf("region list --keyspace tax", 4).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_can_be_limited_to_a_keyspace() -> Result<()> {
    let options = Options { stores: 1, keys: KeyMode::Keyspaces, has_tls: true, ..Options::default() };
    let cluster = Cluster::start(options).await?;
    cluster.sheaf("keyspace create shop --yes", 0).await?;
    cluster.cert("client app --keyspace 0")?;
    let put = async |words: &str, code| {
        for kind in ["raw", "txn"] {
            cluster.sheaf_as("app", &format!("key put {words} --kind {kind} --yes"), code).await?;
        }
        anyhow::Ok(())
    };
    put("a/1 v --keyspace DEFAULT", 0).await?;
    put("a/1 v --keyspace shop", 5).await?;
    ensure!(
        cluster.sheaf("role grant app client --prefix a/ --dry-run", 0).await?.error.contains("--keyspace")
    );
    cluster.sheaf("role grant app client --keyspace shop --prefix a/ --yes", 0).await?;
    eventually("the new role", TIMEOUT, async || put("a/1 v --keyspace shop", 0).await).await?;
    put("b/1 v --keyspace shop", 5).await?;
    put("a/1 v --keyspace DEFAULT", 5).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_benchmark_runs_in_a_keyspace_or_not_at_all() -> Result<()> {
    let cluster = start().await?;
    let load = "bench load --keys 20 --allow-debug --quiet";
    ensure!(cluster.sheaf(load, 5).await?.error.contains("--keyspace"));
    for (flag, kind) in [("", "raw"), ("--txn", "txn")] {
        cluster.sheaf(&format!("{load} --keyspace DEFAULT {flag}"), 0).await?;
        let cleaned =
            cluster.sheaf(&format!("bench clean --keyspace DEFAULT --kind {kind} --yes"), 0).await?;
        ensure!(cleaned.output.contains("Deleted 20 keys"), "{cleaned:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_brings_the_names_of_its_keyspaces() -> Result<()> {
    let (lost, new, other) = tokio::try_join!(start(), start(), start())?;
    let places = ["shop --kind txn", "tax --kind raw", "tax --kind txn"];
    for name in ["shop", "tax"] {
        lost.sheaf(&format!("keyspace create {name} --yes"), 0).await?;
    }
    for (at, place) in places.iter().enumerate() {
        lost.sheaf(&format!("key put owner {at} --keyspace {place} --yes"), 0).await?;
    }
    let repository = lost.folder().join("backups").display().to_string();
    lost.sheaf(&format!("backup create {repository}"), 0).await?;
    let restore = |flags: &str| format!("backup restore {repository} {flags}");

    ensure!(
        new.sheaf(&restore("--dry-run"), 0).await?.output.contains("creates 2 keyspaces: shop (1), tax (2)")
    );
    new.sheaf(&restore("--prefix reports/ --yes"), 5).await?;
    ensure!(new.sheaf(&restore("--prefix shop --yes"), 5).await?.error.contains("--keyspace"));
    ensure!(new.sheaf(&restore("--keyspace tax --yes"), 5).await?.error.contains("restore twice"));
    ensure!(new.sheaf("keyspace list", 0).await?.output.starts_with("1 keyspace"));
    new.sheaf(&restore("--yes"), 0).await?;
    for (at, place) in places.iter().enumerate() {
        assert_eq!(
            new.sheaf(&format!("key get owner --raw --keyspace {place}"), 0).await?.output,
            at.to_string()
        );
    }

    other.sheaf("keyspace create mail --id 2 --yes", 0).await?;
    ensure!(other.sheaf(&restore("--yes"), 5).await?.error.contains("mail has the number 2"));
    other.sheaf(&restore("--keyspace shop --yes"), 0).await?;
    other.sheaf("key get owner --keyspace shop --kind txn", 0).await?;
    other.sheaf(&restore("--keyspace shop --replace --dry-run"), 0).await?;
    other.sheaf("key put newer 1 --keyspace shop --kind raw --yes", 0).await?;
    ensure!(other.sheaf(&restore("--keyspace shop --replace --yes"), 5).await?.error.contains("--kind"));
    other.sheaf("key get owner --keyspace mail --kind txn", 4).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_refuses_older_snapshots_of_the_keys_that_it_replaces() -> Result<()> {
    let cluster = start().await?;
    let (all, mut older) = (cluster.client().await?, Vec::new());
    for id in 0..3 {
        let client = all.in_keyspace(KeyspacePart::txn(id))?;
        client.put("a", "1").await?;
        older.push((client.begin_transaction(TxnOptions::default()).await?, client));
    }
    let repository = cluster.folder().join("backups").display().to_string();
    cluster.sheaf(&format!("backup create {repository}"), 0).await?;
    cluster.sheaf(&format!(r"backup restore {repository} --prefix x\x00\x00\x01 --replace --yes"), 0).await?;
    for (id, (mut txn, client)) in older.into_iter().enumerate() {
        let read = txn.get("a").await;
        if id == 1 {
            ensure!(read.as_ref().is_err_and(|error| error.to_string().contains("safe point")), "{read:?}");
        } else {
            assert_eq!(read?, Some("1".into()), "the neighbour {id}");
        }
        assert_eq!(client.get("a").await?, Some("1".into()));
    }
    Ok(())
}
