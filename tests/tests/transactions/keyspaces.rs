//! Applications that share a cluster through keyspaces.

use anyhow::{Result, ensure};
use client::{KeyMode, TxnOptions};
use serde_json::json;
use tests::{Cluster, Options, eventually};
use tikv_client::{Config, TransactionClient};

use super::TIMEOUT;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stock_clients_find_their_keys_by_name_also_after_a_restart() -> Result<()> {
    let mut cluster =
        Cluster::start(Options { stores: 1, keys: KeyMode::Keyspaces, ..Options::default() }).await?;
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
