//! The workloads in transactions.

use anyhow::{Result, ensure};
use tests::eventually;

use super::{Bench, TIMEOUT, check_verified, finding};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bank_keeps_its_sums_through_faults() -> Result<()> {
    let load = "--spawn 3 --keys 100 --regions 4 --concurrency 8 --duration 6s --verify";
    for workload in ["bank", "bank-locking"] {
        let faults = "--fault kill_leader_at_1s_for_2s --fault split_at_4s";
        let audits = &Bench::run(&format!("run --workload {workload} {load} {faults}"), 0).await?["audits"];
        ensure!(
            audits["violation"].is_null() && audits["acknowledged_transfer_count"].as_u64() > Some(0),
            "{audits}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_audit_finds_money_from_nowhere_and_check_names_the_contention() -> Result<()> {
    let cluster = crate::transactions::start(1).await?;
    let address = &cluster.addresses()[0];
    let mut bench =
        Bench::start(&format!("run --workload bank --keys 2 --duration 1h --verify --addr {address}"))?;
    bench.prints_second(true).await?;
    cluster.client().await?.put("bench/1", "account 5 0 ").await?;
    eventually("check to name the contention", TIMEOUT, async || {
        ensure!(cluster.json("check --only transactions", 11).await?["problems"][0]["code"] == "contention");
        Ok(())
    })
    .await?;
    bench.signal(super::Signal::INT)?;
    assert_eq!(finding(&bench.report(13).await?, "wrong_sum"), Some("violation"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_other_workloads_run_as_transactions() -> Result<()> {
    for workload in ["mixed", "batch-put --batch 4", "cas", "queue"] {
        let line =
            format!("run --workload {workload} --txn --spawn 1 --keys 50 --ops 200 --concurrency 4 --verify");
        check_verified(&Bench::run(&line, 0).await?)?;
    }
    Ok(())
}
