//! The transactions of stock clients. Each program moves money between the accounts `PREFIX/span-NNNN`, and checks their sum.

use anyhow::{Result, ensure};
use tokio::process::Command;

use super::{Program, installed, python, work_through_faults};
use crate::transactions::start;

async fn transact_through_failures(words: &[String], prefix: &str) -> Result<()> {
    let cluster = start(3).await?;
    let program = Program::start(words, cluster.addresses())?;
    work_through_faults(cluster, program, prefix).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_go() -> Result<()> {
    transact_through_failures(&[installed("go-txn")?], "go").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_go_newest() -> Result<()> {
    transact_through_failures(&[installed("go-txn-newest")?], "go").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_java() -> Result<()> {
    transact_through_failures(&super::java_class("Bank")?, "java").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_tikv_client() -> Result<()> {
    transact_through_failures(&python("transactions.py")?, "py").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn surrealdb_fork() -> Result<()> {
    transact_through_failures(&[installed("surreal-txn")?], "rs").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_go_commits_thirty_megabytes() -> Result<()> {
    let cluster = super::keyspaces::start().await?;
    let mut program = Command::new(installed("go-bulk")?);
    let status = program.args(cluster.addresses()).kill_on_drop(true).status().await?;
    ensure!(status.success(), "{status}");
    Ok(())
}

/// It moves no money, but its safe points need a cluster with transactions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_pd_client_of_client_gos_master() -> Result<()> {
    transact_through_failures(&[installed("go-router")?], "go").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_go_goes_on_with_the_bank_of_a_promoted_standby() -> Result<()> {
    let cluster = Box::pin(crate::backups::standby::fail_over()).await?;
    let status =
        Command::new(installed("go-heir")?).args(cluster.addresses()).kill_on_drop(true).status().await?;
    ensure!(status.success(), "{status}");
    Ok(())
}
