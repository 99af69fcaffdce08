//! The map, the heat map, the history, and the findings of `check` as a metric.

use std::fs;

use anyhow::{Context, Result, ensure};
use proto::admin::{
    ClusterStatusRequest, HistoryRequest, MapRequest, admin_client::AdminClient,
    inspect_client::InspectClient,
};
use rustix::process::Signal;
use tests::{Cluster, Options, eventually, items};
use tonic::Code;

use super::END_TIMEOUT;

/// Stops the only store, which `ok-to-stop` would never allow.
fn stop(cluster: &mut Cluster) -> Result<()> {
    cluster.signal(0, Signal::TERM)?;
    ensure!(cluster.wait(0)?.success());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hot_spot_moves_through_the_heat_map_and_a_restart_keeps_it() -> Result<()> {
    let mut cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let bench = "bench put --keys 1000 --ops 1000 --rate 50 --warmup 0s --regions 4 --dist sequential --key-order ordered";
    cluster.sheaf(&format!("{bench} --yes --allow-debug"), 0).await?;
    let shows_it = async |cluster: &Cluster| {
        let heat = cluster.json("region heat", 0).await?;
        let last_time_of = |column: usize| {
            items(&heat["steps"]).iter().rposition(|step| step["rates"][column].as_f64() > Some(10.0))
        };
        let times: Option<Vec<_>> = (0..4).map(last_time_of).collect();
        ensure!(times.is_some_and(|times| times.is_sorted() && times[0] < times[3]), "{heat}");
        ensure!(cluster.sheaf("region heat", 0).await?.output.contains('@'));
        ensure!(!cluster.sheaf("region heat --by reads --no-header", 0).await?.output.contains('@'));

        let history = cluster.json("history --since 1h", 0).await?;
        let busy =
            items(&history["steps"]).iter().rfind(|step| step["writes"]["per_second"].as_f64() > Some(0.0));
        let busy = busy.context("a step with writes")?;
        let [p50, p99] = ["p50_seconds", "p99_seconds"].map(|name| busy["writes"][name].as_f64());
        ensure!(Some(0.0) < p50 && p50 < p99 && busy["used_bytes"].as_u64() > Some(0), "{busy}");
        Ok(())
    };
    eventually("the hot spot", END_TIMEOUT, async || shows_it(&cluster).await).await?;
    stop(&mut cluster)?;
    cluster.resume(0).await?;
    eventually("the hot spot after a restart", END_TIMEOUT, async || shows_it(&cluster).await).await?;

    stop(&mut cluster)?;
    fs::write(cluster.data_dir(0).join("history"), "damaged")?;
    cluster.resume(0).await?;
    assert!(shows_it(&cluster).await.is_err());
    cluster.sheaf("history", 0).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_map_shows_dead_stores_and_bad_questions_are_refused() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.settle(3).await?;
    cluster.split_at(&["g", "m", "t"].map(String::from)).await?;
    let draws = async |cluster: &Cluster, flags: &str, wanted: [&str; 3]| {
        eventually("the map", END_TIMEOUT, async || {
            let map =
                cluster.sheaf(&format!("region map {flags} --no-header --columns replicas"), 0).await?.output;
            ensure!(map.split_whitespace().eq(wanted), "{map}");
            Ok(())
        })
        .await
    };
    draws(&cluster, "", ["===="; 3]).await?;
    draws(&cluster, "--from h --to n", ["=="; 3]).await?;
    for (line, code) in [("history --since 2d", 2), ("region map --width 0", 2), ("history --store 99", 4)] {
        cluster.sheaf(line, code).await?;
    }
    let channel = cluster.channel(0).await?;
    let request = ClusterStatusRequest { map: Some(MapRequest::default()), vitals: None };
    let refused = AdminClient::new(channel.clone()).cluster_status(request).await.err();
    assert_eq!(refused.map(|status| status.code()), Some(Code::InvalidArgument));
    for (span_millis, start_keys) in
        [(u64::MAX, vec![]), (0, vec!["b".into(), "a".into()]), (0, vec!["a".into(); 1_027])]
    {
        let request = HistoryRequest { span_millis, start_keys, is_local: false };
        let refused = InspectClient::new(channel.clone()).get_history(request).await.err();
        assert_eq!(refused.map(|status| status.code()), Some(Code::InvalidArgument));
    }

    let [second, third] = [cluster.find_store(2).await?, cluster.find_store(3).await?];
    cluster.kill(third)?;
    draws(&cluster, "--width 2", ["~~", "~~", "xx"]).await?;
    ensure!(cluster.json("history", 6).await?["silent_stores"][0] == 3);
    cluster.kill(second)?;
    draws(&cluster, "--width 1", ["!", "x", "x"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_gets_every_view_of_the_console_and_no_gap() -> Result<()> {
    let cluster = Cluster::start(Options { has_tls: true, ..Options::default() }).await?;
    cluster.cert("reader reader")?;
    for view in [
        "cluster",
        "heat",
        "history",
        "events",
        "store&store=1",
        "region&region=2",
        "find",
        "operations",
        "upgrade",
    ] {
        eventually(view, END_TIMEOUT, async || {
            let page = cluster.get_as("reader", 0, &format!("/console/answer?view={view}")).await?;
            ensure!(page.status == 200 && page.body.contains(r#""gaps":[]"#), "{page:?}");
            Ok(())
        })
        .await?;
    }
    for query in ["view=init", "view=heat&since=2d", "view=cluster&addr=elsewhere"] {
        assert_eq!(
            cluster.get_as("reader", 0, &format!("/console/answer?{query}")).await?.status,
            400,
            "{query}"
        );
    }
    Ok(())
}

/// No store can see by itself that only some stores have a zone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_finding_of_check_becomes_a_metric() -> Result<()> {
    let cluster = Cluster::start(Options { labels: vec!["zone=a", "zone=b"], ..Options::default() }).await?;
    eventually("the finding", 2 * END_TIMEOUT, async || {
        let mut pages = String::new();
        for at in 0..3 {
            pages += &cluster.get(at, "/metrics").await?;
        }
        ensure!(pages.contains("sheaf_check_findings{code=\"labels\",severity=\"wrong\"} 1\n"));
        Ok(())
    })
    .await
}
