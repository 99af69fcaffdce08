//! The lines that deletions of ranges leave in the audit trail.

use anyhow::Result;
use client::{KeyMode, KeyRange};
use tests::{Cluster, Options};

use super::audited;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_deletion_of_a_range_of_raw_keys_is_recorded() -> Result<()> {
    let cluster = super::start(1).await?;
    cluster.client_as("client").await?.delete_range(KeyRange::new("a", "c")).await?;
    cluster.sheaf("key delete --prefix bulk/ --yes", 0).await?;
    let lines = [
        r#"client client raw_delete_range keys from "a" to "c" requested"#,
        r#"operator operator raw_delete_range keys from "bulk/" to "bulk0" requested"#,
    ];
    audited(&cluster, "operator", &lines).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_records_its_deletion_of_a_range_by_transactions() -> Result<()> {
    let options = Options { stores: 1, keys: KeyMode::Txn, has_tls: true, ..Options::default() };
    let cluster = Cluster::start(options).await?;
    cluster.cert("client app")?;
    cluster.client_as("app").await?.delete_range(KeyRange::new("a", "c")).await?;
    audited(&cluster, "operator", &[r#"app client record_deletion keys from "a" to "c" requested"#]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_deletion_of_a_prefix_by_transactions_is_recorded() -> Result<()> {
    for (keys, flags, place) in
        [(KeyMode::Txn, "", ""), (KeyMode::Keyspaces, "--keyspace DEFAULT --kind txn", " in keyspace 0")]
    {
        let cluster =
            Cluster::start(Options { stores: 1, keys, has_tls: true, ..Options::default() }).await?;
        cluster.cert("client app")?;
        cluster.sheaf_as("app", &format!("key put bulk/1 x --yes {flags}"), 0).await?;
        cluster.sheaf_as("app", &format!("key delete --prefix bulk/ --yes {flags}"), 0).await?;
        let line = format!(r#"app client record_deletion keys from "bulk/" to "bulk0"{place} requested"#);
        audited(&cluster, "operator", &[&line]).await?;
    }
    Ok(())
}
