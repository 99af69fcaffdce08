//! The same programs with API V2, for each client that has it.

use anyhow::Result;
use client::KeyMode;
use tests::{Cluster, Options};

use super::{Program, installed, java, java_class, with, work_through_faults};

pub(super) async fn start() -> Result<Cluster> {
    Cluster::start(Options { keys: KeyMode::Keyspaces, ..Options::default() }).await
}

/// Runs a program through all faults. The prefix begins with the four bytes of its keyspace.
async fn work_in(keyspace: &str, words: Vec<String>, prefix: &str) -> Result<()> {
    let cluster = start().await?;
    cluster.sheaf("keyspace create shop --id 7 --yes", 0).await?;
    let program = Program::start(&with(&format!("KEYSPACE={keyspace}"), words), cluster.addresses())?;
    work_through_faults(cluster, program, prefix).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_go_raw() -> Result<()> {
    work_in("shop", vec![installed("go-client")?], "r\0\0\x07go").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_go_newest_raw() -> Result<()> {
    work_in("shop", vec![installed("go-client-newest")?], "r\0\0\x07go").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_go_transactions() -> Result<()> {
    work_in("shop", vec![installed("go-txn")?], "x\0\0\x07go").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_go_newest_transactions() -> Result<()> {
    work_in("shop", vec![installed("go-txn-newest")?], "x\0\0\x07go").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn surrealdb_fork_raw() -> Result<()> {
    work_in("shop", vec![installed("surreal-raw")?], "r\0\0\x07rs").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn surrealdb_fork_transactions() -> Result<()> {
    work_in("shop", vec![installed("surreal-txn")?], "x\0\0\x07rs").await
}

/// This client knows no other keyspace.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_java_raw() -> Result<()> {
    work_in("DEFAULT", java()?, "r\0\0\0java").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_java_transactions() -> Result<()> {
    work_in("DEFAULT", java_class("Bank")?, "x\0\0\0java").await
}
