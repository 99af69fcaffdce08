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
        ("shop", 0),
        ("shop", 0),
        ("early --id 1", 0),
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
        assert_eq!(client.checksum(KeyRange::ALL).await?.total_pairs, 10);
    }
    Ok(())
}
