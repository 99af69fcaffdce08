//! The four reports of a cluster's health, for each trouble that a test can bring about: `status` with the console, `check`,
//! `/readyz`, and the metrics that the alert rules read. `clients/prometheus.rs` tests the rules themselves.

use std::{
    fs,
    hash::{BuildHasher, RandomState},
    os::unix::fs::FileExt,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use client::{
    Cause, KeyRange,
    core::{RegionError, RetryPolicy},
};
use proto::{kvrpcpb, tikvpb::tikv_client::TikvClient};
use rustix::process::Signal;
use serde_json::Value;
use tests::{Cluster, FaultyMachines, Fsync, Options, Verb, eventually, items, region_context};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::{
    END_TIMEOUT,
    dry_runs::{prints, start},
};

/// The reports that one store should give.
struct Reports {
    verdict: &'static str,
    /// Words of the summary.
    words: &'static str,
    /// Codes that `check` shows, among others.
    codes: &'static [&'static str],
    /// The check of `/readyz` that fails.
    failed_check: Option<&'static str>,
    /// Series that are above zero.
    series: &'static [&'static str],
}

const HEALTHY: Reports = Reports {
    verdict: "healthy",
    words: "Healthy.",
    codes: &[],
    failed_check: None,
    series: &["sheaf_store_serving"],
};

const FEW_COPIES: &str = "sheaf_store_regions_with_few_copies";
const WITHOUT_MAJORITY: &str = "sheaf_store_regions_without_majority";
const WITHOUT_WRITES: &str = "sheaf_store_regions_without_writes";

impl Reports {
    async fn wait(&self, cluster: &Cluster, at: usize) -> Result<()> {
        eventually(self.words, END_TIMEOUT, async || self.compare(cluster, at).await).await
    }

    /// Asks for all reports at once, since some troubles pass soon.
    async fn compare(&self, cluster: &Cluster, at: usize) -> Result<()> {
        let address = &cluster.addresses()[at];
        let run = async |verb| Verb::run(&[verb, "-o", "json", "--addr", address]).await;
        let page = async |path| cluster.get_as("operator", at, path).await;
        let (status, check, overview, ready, metrics) = tokio::try_join!(
            run("status"),
            run("check"),
            page("/console/overview"),
            page("/readyz"),
            page("/metrics")
        )?;

        let is_unavailable = self.verdict == "unavailable";
        ensure!(status.code == Some(if is_unavailable { 10 } else { 0 }), "{status:?}");
        let overview: Value = serde_json::from_str(&overview.body)?;
        for status in [&serde_json::from_str(&status.output)?, &overview["status"]] {
            let summary = status["summary"].as_str().context("a summary")?;
            ensure!(status["verdict"] == self.verdict && summary.contains(self.words), "{summary}");
        }
        // A busy machine gives `check` something to say about any cluster.
        ensure!(
            self.codes.is_empty() || check.code == Some(if is_unavailable { 10 } else { 11 }),
            "{check:?}"
        );
        for code in self.codes {
            ensure!(check.output.contains(&format!("\"code\":\"{code}\"")), "{code}: {check:?}");
        }
        let (http_status, words) = self.failed_check.map_or((200, "ready"), |name| (503, name));
        ensure!(ready.status == http_status && ready.body.contains(words), "{ready:?}");
        let is_set = |series: &str| {
            metrics
                .body
                .lines()
                .any(|line| line.rsplit_once(' ').is_some_and(|(name, value)| name == series && value != "0"))
        };
        for series in self.series.iter().chain(&[FEW_COPIES, WITHOUT_WRITES]) {
            ensure!(is_set(series) == self.series.contains(series), "{series} is wrong");
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disks_degrade_a_cluster_and_then_stop_its_writes() -> Result<()> {
    let script = r#"if [ -e "$DATA_DIR.reserve" ]; then export SHEAF_RESERVE_SPACE=$(cat "$DATA_DIR.reserve"); fi; exec "$@""#;
    let launcher = ["sh", "-c", script, "sh"].map(str::to_owned).to_vec();
    let mut cluster = Cluster::start(Options { launcher, ..Options::default() }).await?;
    HEALTHY.wait(&cluster, 0).await?;
    cluster.client().await?.put("key", "value").await?;
    let free_bytes = cluster.json("store show 1", 0).await?["free_bytes"].as_u64().context("free bytes")?;
    // The store has then used a third of its reserve.
    let reserve = format!("{}MiB", (free_bytes + free_bytes / 2) >> 20);
    let restart = |cluster: &mut Cluster, at: usize, is_full: bool| {
        let file = cluster.data_dir(at).with_extension("reserve");
        if is_full { fs::write(file, &reserve) } else { fs::remove_file(file) }?;
        cluster.kill(at)?;
        cluster.spawn(at)
    };

    restart(&mut cluster, 2, true)?;
    let one = Reports {
        verdict: "degraded",
        words: "The disk is full on store ",
        codes: &["few-copies", "unfit"],
        failed_check: None,
        series: &[FEW_COPIES, "sheaf_store_unfit{reason=\"disk_full\"}"],
    };
    one.wait(&cluster, 2).await?;
    cluster.client().await?.put("key", "other").await?;

    restart(&mut cluster, 1, true)?;
    let most = Reports {
        verdict: "unavailable",
        words: "1 of 1 regions cannot be written. The disk is full on stores ",
        codes: &["no-writes", "unfit"],
        failed_check: None,
        series: &[FEW_COPIES, WITHOUT_WRITES],
    };
    most.wait(&cluster, 0).await?;
    assert!(cluster.sheaf("region list --problem no-writes", 0).await?.output.starts_with("1 region,"));
    let client = cluster.client_with(RetryPolicy { backoffs_max: 3, ..RetryPolicy::default() }).await?;
    eventually("a client to find the same", END_TIMEOUT, async || {
        let error = client.put("key", "third").await.err().context("it is written")?;
        ensure!(*error.cause() == Cause::Region(RegionError::DiskFull), "{error}");
        Ok(())
    })
    .await?;

    (1..3).try_for_each(|at| restart(&mut cluster, at, false))?;
    HEALTHY.wait(&cluster, 0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hanging_disks_degrade_a_cluster_and_then_stop_its_writes() -> Result<()> {
    let cluster = Cluster::start(Options { has_power_supply: true, ..Options::default() }).await?;
    HEALTHY.wait(&cluster, 0).await?;
    let client = cluster.client().await?;
    cluster.set_fsync(2, Fsync::Hangs).await?;
    client.put("key", "value").await?;
    let one = Reports {
        verdict: "degraded",
        words: "Disk writes hang on store ",
        codes: &["few-copies", "unfit"],
        failed_check: Some("disk-responds"),
        series: &[FEW_COPIES, "sheaf_store_unfit{reason=\"log_stuck\"}"],
    };
    one.wait(&cluster, 2).await?;

    cluster.set_fsync(1, Fsync::Hangs).await?;
    let pending = tokio::spawn(async move { client.put("key", "other").await });
    let most = Reports {
        verdict: "unavailable",
        words: "1 of 1 regions cannot be written. Disk writes hang on stores ",
        codes: &["no-writes", "unfit"],
        failed_check: Some("disk-responds"),
        series: &[FEW_COPIES, WITHOUT_WRITES],
    };
    most.wait(&cluster, 1).await?;
    pending.abort();

    for at in 1..3 {
        cluster.set_fsync(at, Fsync::GoesOn).await?;
    }
    HEALTHY.wait(&cluster, 1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_engine_that_stalls_degrades_a_cluster() -> Result<()> {
    let configuration = "kv_memtable_size = '1MiB'".to_owned();
    let machines = FaultyMachines::start(Options { configuration, ..Options::default() }).await?;
    let (cluster, client) = (&machines.cluster, machines.cluster.client().await?);
    cluster.transfer_leader(2, 0).await?;
    machines.set_data_hangs(2, true)?;
    let stuck = Reports {
        verdict: "degraded",
        words: "Writes of the data engine hang on store ",
        codes: &["few-copies", "unfit"],
        failed_check: Some("disk-responds"),
        series: &[FEW_COPIES, "sheaf_store_unfit{reason=\"apply_stuck\"}"],
    };
    eventually("its memtables to fill", END_TIMEOUT, async || {
        client.put("key", vec![7; 2 << 20]).await?;
        stuck.compare(cluster, 2).await
    })
    .await?;
    machines.set_data_hangs(2, false)?;
    HEALTHY.wait(cluster, 2).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_wrong_clock_leaves_a_cluster_healthy() -> Result<()> {
    let mut machines = FaultyMachines::start(Options::default()).await?;
    machines.restart_ahead(2, 10)?;
    Reports { codes: &["unfit"], series: &["sheaf_store_unfit{reason=\"clock_off\"}"], ..HEALTHY }
        .wait(&machines.cluster, 2)
        .await?;
    Ok(machines.cluster.client().await?.put("key", "value").await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_opens_or_closes_its_data_says_so_and_degrades_a_cluster() -> Result<()> {
    let mut machines = FaultyMachines::start(Options::default()).await?;
    let address = machines.cluster.addresses().remove(2);
    let says = async |verb: &str, code, text| prints(&format!("{verb} --addr {address}"), code, text).await;
    let absent = Reports {
        verdict: "degraded",
        words: "fewer replicas",
        codes: &["few-copies"],
        failed_check: None,
        series: &[FEW_COPIES],
    };
    HEALTHY.wait(&machines.cluster, 0).await?;

    // The last flush hangs, after the listener has closed. It needs a write that no earlier flush has taken.
    machines.set_data_hangs(2, true)?;
    let applied = async || machines.cluster.metrics(2, ["sheaf_apply_requests_total"]).await;
    let before = applied().await?;
    machines.cluster.client().await?.put("key", "value").await?;
    eventually("the store to apply it", END_TIMEOUT, async || {
        ensure!(applied().await? > before, "it has not");
        Ok(())
    })
    .await?;
    machines.cluster.signal(2, Signal::TERM)?;
    says("status", 3, "").await?;
    says("check", 3, "").await?;
    absent.wait(&machines.cluster, 0).await?;
    assert!(machines.cluster.try_wait(2)?.is_none(), "the store is still closing");
    assert!(machines.cluster.get(2, "/metrics").await.is_err(), "Prometheus finds it down");

    machines.cluster.kill(2)?;
    machines.cluster.spawn(2)?;
    says("status", 10, "is opening its data").await?;
    says("check", 10, "is opening its data").await?;
    let ready = machines.cluster.get_as("operator", 2, "/readyz").await?;
    assert!(ready.status == 503 && ready.body.contains("is opening its data"), "{ready:?}");
    assert!(machines.cluster.get(2, "/metrics").await?.contains("\nsheaf_store_serving 0\n"));
    absent.wait(&machines.cluster, 0).await?;

    machines.set_data_hangs(2, false)?;
    HEALTHY.wait(&machines.cluster, 2).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outdated_routes_and_wrong_requests_leave_a_cluster_healthy() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    cluster.settle(3).await?;
    cluster.transfer_leader(2, 0).await?;
    let region = cluster.client().await?.find_region("key").await?;
    let right = region_context(&region);
    let elsewhere = proto::metapb::Peer { id: 4_711, store_id: 4_711, ..Default::default() };
    let store = TikvClient::new(cluster.channel(0).await?);
    let [overloaded] = cluster.metrics(0, ["sheaf_server_overload_refusals_total"]).await?;
    for (error, context, value_bytes) in [
        ("region_not_found", kvrpcpb::Context { region_id: 4_711, ..right.clone() }, 1),
        ("epoch_not_match", kvrpcpb::Context { region_epoch: Some(Default::default()), ..right.clone() }, 1),
        ("store_not_match", kvrpcpb::Context { peer: Some(elsewhere), ..right.clone() }, 1),
        ("raft_entry_too_large", right, 7 << 20),
    ] {
        let value = vec![7; value_bytes].into();
        let put =
            kvrpcpb::RawPutRequest { context: Some(context), key: "key".into(), value, ..Default::default() };
        for _ in 0..10 {
            store.clone().raw_put(put.clone()).await?;
        }
        let series = format!("sheaf_server_refused_total{{error=\"{error}\"}} 10");
        assert!(cluster.get(0, "/metrics").await?.contains(&series), "{series}");
    }
    assert_eq!(cluster.metrics(0, ["sheaf_server_overload_refusals_total"]).await?, [overloaded]);
    HEALTHY.wait(&cluster, 0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_answers_busy_is_overloaded_and_stays_ready() -> Result<()> {
    let cluster = Cluster::start(Options { has_power_supply: true, ..Options::with_little_memory() }).await?;
    cluster.settle(3).await?;
    cluster.transfer_leader(2, 0).await?;
    let region = cluster.client().await?.find_region("key").await?;
    let context = Some(region_context(&region));
    let put = kvrpcpb::RawPutRequest {
        context,
        key: "key".into(),
        value: vec![7; 256 << 10].into(),
        ..Default::default()
    };
    let store = TikvClient::new(cluster.channel(0).await?);
    for at in 0..3 {
        cluster.set_fsync(at, Fsync::Slow).await?;
    }
    let mut flood = tokio::task::JoinSet::new();
    for _ in 0..400 {
        let (mut store, put) = (store.clone(), put.clone());
        flood.spawn(async move {
            loop {
                drop(store.raw_put(put.clone()).await);
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        });
    }
    let series =
        &["sheaf_server_overload_refusals_total", "sheaf_server_refused_total{error=\"server_is_busy\"}"];
    Reports {
        verdict: "degraded",
        words: "requests are refused as busy on store ",
        codes: &["overloaded"],
        failed_check: None,
        series,
    }
    .wait(&cluster, 0)
    .await?;
    flood.shutdown().await;
    HEALTHY.wait(&cluster, 0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_data_fails_the_reads_of_a_lone_store() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    cluster.settle(1).await?;
    let client = cluster.client_with(RetryPolicy { backoffs_max: 3, ..RetryPolicy::default() }).await?;
    let noise = |at: u64| {
        (0..64).flat_map(|part| RandomState::new().hash_one((at, part)).to_le_bytes()).collect::<Vec<_>>()
    };
    cluster.client().await?.batch_put((0..1_000).map(|at| (format!("key-{at}"), noise(at)))).await?;
    cluster.sheaf("region compact 2 --yes", 0).await?;
    let at = cluster.leader_of(2).await?;
    let files = fs::read_dir(cluster.data_dir(at).join("kv"))?.flatten().map(|file| file.path());
    let tables = files.filter(|path| path.extension().is_some_and(|end| end == "sst"));
    let (length, table) =
        tables.filter_map(|path| Some((path.metadata().ok()?.len(), path))).max().context("a table")?;
    fs::File::options().write(true).open(table)?.write_all_at(&[0; 64], length / 2)?;

    let series = &[FEW_COPIES, "sheaf_store_unfit{reason=\"damaged\"}"];
    let corrupt = Reports {
        verdict: "unavailable",
        words: "1 of 1 regions may fail reads. Data is corrupt on store 1.",
        codes: &["no-reads", "damaged"],
        failed_check: Some("data-undamaged"),
        series,
    };
    eventually("a read to meet the damage", END_TIMEOUT, async || {
        drop(client.scan(KeyRange::ALL, 1_000).await);
        corrupt.compare(&cluster, at).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_stores_degrade_a_cluster_and_then_take_its_majority() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.settle(3).await?;
    // The last store then remembers itself as the leader of both.
    for region_id in [1, 2] {
        cluster.transfer_leader(region_id, 0).await?;
    }
    HEALTHY.wait(&cluster, 0).await?;
    cluster.kill(2)?;
    let one = Reports {
        verdict: "degraded",
        words: "1 of 1 has fewer replicas than configured",
        codes: &["few-copies", "down"],
        failed_check: None,
        series: &[FEW_COPIES],
    };
    one.wait(&cluster, 0).await?;
    await_gauges(&cluster, [2.0, 0.0]).await?;

    cluster.kill(1)?;
    let most = Reports {
        verdict: "unavailable",
        words: "1 of 1 regions can be neither read nor written",
        codes: &["no-majority", "down"],
        failed_check: Some("placement-leader-known"),
        series: &[FEW_COPIES, WITHOUT_MAJORITY],
    };
    most.wait(&cluster, 0).await?;
    assert_eq!(
        cluster.json("region show 2", 0).await?["leader"],
        Value::Null,
        "no copy leads without a majority"
    );
    let stores = cluster.json("status", 10).await?["stores"].take();
    let own = items(&stores).iter().find(|store| store["address"] == cluster.addresses()[0]);
    ensure!(own.is_some_and(|store| store["state"] == "up"), "{stores}");
    await_gauges(&cluster, [2.0, 2.0]).await?;

    cluster.spawn(1)?;
    one.wait(&cluster, 1).await
}

/// Waits until the first store has the wanted counts of regions with few replicas, and without a majority. The placement group is one.
async fn await_gauges(cluster: &Cluster, wanted: [f64; 2]) -> Result<()> {
    eventually("the gauges", END_TIMEOUT, async || {
        let counts = cluster.metrics(0, [FEW_COPIES, WITHOUT_MAJORITY]).await?;
        ensure!(counts == wanted, "{counts:?}, not {wanted:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_store_degrades_a_cluster_and_is_not_ready() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let stopping = Reports {
        verdict: "degraded",
        words: "The process is stopping on store ",
        codes: &["few-copies", "unfit"],
        failed_check: Some("the store is stopping"),
        series: &[FEW_COPIES, "sheaf_store_unfit{reason=\"stopping\"}"],
    };
    // A store is in this phase for about a second, which a busy machine may spend on other work.
    eventually("a look at the store while it stops", END_TIMEOUT, async || {
        HEALTHY.wait(&cluster, 2).await?;
        cluster.signal(2, Signal::TERM)?;
        let seen =
            eventually("its reports", Duration::from_secs(3), async || stopping.compare(&cluster, 2).await)
                .await;
        cluster.wait(2)?;
        cluster.spawn(2)?;
        seen
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_whose_leaders_are_drained_leaves_a_cluster_healthy() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    cluster.sheaf(&format!("store drain {} --leaders-only --yes", cluster.store_id(0).await?), 0).await?;
    Reports { codes: &["unfit"], series: &["sheaf_store_unfit{reason=\"resigned\"}"], ..HEALTHY }
        .wait(&cluster, 0)
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_refuses_connections_is_overloaded_and_stays_ready() -> Result<()> {
    let launcher = ["sh", "-c", "ulimit -n 512 && exec \"$@\"", "sh"].map(str::to_owned).to_vec();
    let cluster = Cluster::start(Options { launcher, ..Options::default() }).await?;
    HEALTHY.wait(&cluster, 0).await?;
    let overloaded = Reports {
        verdict: "degraded",
        words: "requests are refused as busy on store ",
        codes: &["overloaded"],
        failed_check: None,
        series: &["sheaf_server_overload_refusals_total"],
    };
    eventually("the reports after a flood of connections", END_TIMEOUT, async || {
        let mut flood = Vec::new();
        for _ in 0..250 {
            flood.push(TcpStream::connect(&cluster.addresses()[0]).await?);
        }
        // The store accepts connections in order, so it has met the whole flood when it has refused or answered this one.
        drop(cluster.get(0, "/livez").await);
        drop(flood);
        let look = async || overloaded.compare(&cluster, 0).await;
        eventually("its reports", Duration::from_secs(5), look).await
    })
    .await?;
    HEALTHY.wait(&cluster, 0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_store_that_waits_for_others_is_degraded() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let alone = Reports {
        verdict: "degraded",
        words: "The cluster has 1 store for 3 replicas: add 2 more.",
        codes: &["few-copies"],
        failed_check: None,
        series: &[FEW_COPIES],
    };
    alone.wait(&cluster, 0).await?;
    let listed = cluster.sheaf("region list --problem few-copies", 0).await?.output;
    ensure!(listed.starts_with("1 region,") && listed.contains("1 of 3"), "{listed}");

    let warned = cluster.sheaf("setting set replicas 5 --yes", 0).await?.error;
    ensure!(warned.contains("Warning: the cluster has 1 store for 5 replicas"), "{warned}");
    Reports { words: "1 store for 5 replicas", ..alone }.wait(&cluster, 0).await
}

#[tokio::test]
async fn one_replica_is_healthy_by_choice_but_not_after_a_recovery() -> Result<()> {
    let (folder, first) = (tempfile::tempdir()?, tests::free_address()?);
    let says = async |line: &str, code, text| prints(&format!("{line} --addr {first}"), code, text).await;
    let _first = start(folder.path(), &first, &[])?;
    says("status", 10, "belongs to no cluster yet").await?;
    says("check", 10, "sheaf init").await?;
    for (path, words) in
        [("/readyz", "not ready: waiting for `sheaf init`"), ("/metrics", "\nsheaf_store_serving 0\n")]
    {
        let (mut stream, mut page) = (TcpStream::connect(&first).await?, String::new());
        stream
            .write_all(
                format!("GET {path} HTTP/1.1\r\nHost: {first}\r\nConnection: close\r\n\r\n").as_bytes(),
            )
            .await?;
        stream.read_to_string(&mut page).await?;
        ensure!(page.contains(words), "{page}");
    }
    says("init --wait-for 1", 0, "Every region has its replicas, on 1 store.").await?;
    says("status", 0, "Healthy. Every region can be read and written. No store may fail: the cluster")
        .await?;
    says("check --only regions", 0, "Nothing needs attention").await?;
    says("region list", 0, "1 of 1").await?;

    let mut joined = Vec::new();
    for (count, words) in [(2, "only 1 of its 3 replicas, on 2 stores."), (3, "its replicas, on 3 stores.")] {
        joined.push(start(folder.path(), &tests::free_address()?, std::slice::from_ref(&first))?);
        says(&format!("init --wait-for {count}"), 0, words).await?;
    }

    drop(joined);
    let plan = folder.path().join("plan.json").display().to_string();
    says(&format!("recover plan --out {plan}"), 0, "").await?;
    says(&format!("recover apply {plan} --yes"), 0, "").await?;
    says("status", 0, "Degraded. Every region can be read and written, but 1 of 1 has fewer replicas")
        .await?;
    says("status", 0, "1 store for 3 replicas").await?;
    says("check --only regions", 11, "fewer replicas").await
}
