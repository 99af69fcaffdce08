//! `sheaf bench` against etcd, whose program `make clients` puts on the `PATH`.

use anyhow::{Context, Result, ensure};

use crate::bench::{Bench, WORKLOADS, check_costs, check_verified, outlive_store_faults};

/// Runs every workload against started stores of a system. `--verify` then shows that its driver is right.
pub(crate) async fn run_workloads(system: &str) -> Result<()> {
    for (flags, kinds, _) in WORKLOADS {
        let line =
            format!("run --workload {flags} --keys 50 --ops 2k --concurrency 8 --system {system} --spawn 1");
        let report = Bench::run(&line, 0).await?;
        ensure!(
            report["meta"]["system"] == system
                && report["ops"].as_object().context("requests")?.keys().eq(kinds)
        );
        check_costs(&report, &["/total/disk_bytes"])?;
        if flags.ends_with("--verify") {
            check_verified(&report)?;
        }
    }
    // Some reads come after the end of their value.
    let expiring =
        Bench::run(&format!("get --keys 10 --ttl 1s --rate 20 --duration 6s --system {system} --spawn 1"), 0)
            .await?;
    ensure!(expiring["ops"]["get"]["missing"].as_u64() > Some(0), "{}", expiring["verdict"]);
    Ok(())
}

#[tokio::test]
async fn etcd_takes_every_workload() -> Result<()> {
    run_workloads("etcd").await
}

#[tokio::test]
async fn etcd_takes_the_faults_of_stores() -> Result<()> {
    outlive_store_faults("etcd").await
}
