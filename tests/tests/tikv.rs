//! `sheaf bench` against TiKV. `make tikv` runs these tests, with the `tikv-server` and `pd-server` that are on the `PATH`.

use anyhow::Result;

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
