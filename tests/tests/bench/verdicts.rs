//! Runs that are no result, or a doubtful one, say so.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tests::{Cluster, Options, eventually};

use super::{Bench, TIMEOUT, check_costs, finding};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_and_a_dead_store_of_a_given_cluster_are_in_the_verdict() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let addresses = cluster.addresses();
    let mut bench = Bench::start(&format!(
        "put --rate 50 --duration 1h --errors-max 1 --strict --addr {}",
        addresses.join(",")
    ))?;
    bench.prints_second(true).await?;
    cluster.kill(2)?;
    cluster.signal(1, Signal::STOP)?;
    for _ in 0..2 {
        bench.prints_second(false).await?;
    }
    cluster.signal(1, Signal::CONT)?;
    bench.prints_second(true).await?;
    bench.signal(Signal::INT)?;
    let report = bench.report(11).await?;
    assert_eq!([finding(&report, "outage"), finding(&report, "store_absent")], [Some("warning"); 2]);
    assert!(
        report["costs"]["absent_stores"]
            .as_array()
            .context("stores")?
            .contains(&addresses[2].as_str().into())
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_that_find_nothing_fail_a_run_and_a_report_has_the_real_regions_and_costs() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let run =
        async |line: &str, code| Bench::run(&format!("{line} --addr {}", cluster.addresses()[0]), code).await;
    assert_eq!(finding(&run("run --workload C --keys 100 --ops 100", 1).await?, "misses"), Some("failed"));
    run("load --keys 100 --regions 5 --yes", 0).await?;
    assert_eq!(finding(&run("run --workload c --keys 10k --ops 100", 1).await?, "misses"), Some("failed"));
    let report = run("run --workload a --keys 100 --ops 5k", 0).await?;
    assert!(finding(&report, "misses").is_none() && report["meta"]["regions"] == 5, "{}", report["meta"]);
    assert!(report["meta"]["date"].as_str().is_some_and(|date| date.ends_with('Z')));
    assert!(
        report["costs"]["read_bytes_per_op"].is_number()
            && report["costs"]["written_bytes_per_op"].is_number()
    );
    check_costs(&report, &[])?;
    let other = run("put --system etcd", 2).await?;
    assert!(other.as_str().is_some_and(|error| error.contains("pass --system sheaf")), "{other}");
    Ok(())
}

/// Returns the stores whose command line names the folder.
fn stores_in(folder: &Path) -> Result<Vec<Pid>> {
    let is_store = |words: &str| words.contains(&format!("--data-dir\0{}", folder.display()));
    let processes = fs::read_dir("/proc")?.flatten();
    let stores = processes
        .filter(|it| fs::read_to_string(it.path().join("cmdline")).is_ok_and(|words| is_store(&words)));
    Ok(stores.filter_map(|it| Pid::from_raw(it.file_name().to_str()?.parse().ok()?)).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_started_store_that_dies_fails_the_run_and_the_report_stays() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let line = format!(
        "put --spawn 3 --rate 50 --duration 1h --errors-max 1 --spawn-dir {}",
        folder.path().display()
    );
    let mut bench = Bench::start(&line)?;
    bench.prints_second(true).await?;
    kill_process(stores_in(folder.path())?[0], Signal::KILL)?;
    for _ in 0..2 {
        bench.prints_second(true).await?;
    }
    bench.signal(Signal::TERM)?;
    let report = bench.report(1).await?;
    assert_eq!(finding(&report, "store_ended"), Some("failed"));
    check_costs(&report, &["/total/disk_bytes"])?;
    assert!(
        report["costs"]["thread_micros_per_op"].as_object().is_some_and(|threads| !threads.is_empty()),
        "{}",
        report["costs"]
    );
    assert!(report["costs"]["total"]["pending_compaction_bytes"].is_number(), "{}", report["costs"]);
    assert_eq!(fs::read_dir(&folder)?.count(), 0, "the files of the stores are removed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn even_a_paused_store_ends_with_a_generator_that_is_killed() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let line = "put --spawn 2 --rate 50 --duration 1h --fault pause_1_at_0s_for_1h --spawn-dir";
    let mut bench = Bench::start(&format!("{line} {}", folder.path().display()))?;
    bench.prints_second(false).await?;
    assert_eq!(stores_in(folder.path())?.len(), 2);
    bench.signal(Signal::KILL)?;
    eventually("the stores to end", TIMEOUT, async || {
        ensure!(stores_in(folder.path())?.is_empty());
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_store_that_cannot_start_is_named_with_its_log() -> Result<()> {
    let error = Bench::run("put --spawn 1 --store-set colour=red", 1).await?;
    assert!(
        error.as_str().is_some_and(|error| error.contains("has exited") && error.contains("colour")),
        "{error}"
    );
    Ok(())
}
