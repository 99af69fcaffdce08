//! A real Prometheus that scrapes two clusters by the manual's configuration.

use std::{fs, os::unix::fs::symlink, process::Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::{Cluster, Load, Options, Verb, eventually, free_address, items};
use tokio::process::{Child, Command};

use super::{TIMEOUT, installed, prometheus::query_of};

/// The alerts that fire, or only wait for their time to pass.
const CRITICAL: &str = r#"group by (cluster, alertname) (ALERTS{severity="critical"})"#;

struct Prometheus {
    address: String,
    _process: Child,
    _folder: tempfile::TempDir,
}

impl Prometheus {
    async fn start(clusters: [(&str, &Cluster); 2]) -> Result<Prometheus> {
        let page = include_str!("../../../docs/manual/monitor.md");
        let (_, rest) = page.split_once("```yaml\n").context("the configuration")?;
        let mut configuration = rest.split_once("```").context("its end")?.0.replace("15s", "2s");
        let folder = tempfile::tempdir()?;
        for ((name, cluster), host) in clusters.into_iter().zip(["db", "test"]) {
            cluster.cert("reader prometheus")?;
            symlink(cluster.certs("prometheus"), folder.path().join(name))?;
            for (number, address) in (1..).zip(cluster.own_addresses()) {
                configuration = configuration.replace(&format!("{host}{number}.example.com:20160"), &address);
            }
        }
        ensure!(!configuration.contains("example.com"), "{configuration}");
        fs::write(folder.path().join("prometheus.yml"), configuration)?;
        fs::write(folder.path().join("sheaf-alerts.yml"), Verb::run(&["generate", "alerts"]).await?.output)?;
        let (address, mut command) = (free_address()?, Command::new(installed("prometheus")?));
        command.args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            "--web.listen-address",
            &address,
        ]);
        let _process = command.current_dir(&folder).stderr(Stdio::null()).kill_on_drop(true).spawn()?;
        Ok(Prometheus { address, _process, _folder: folder })
    }

    async fn query(&self, query: &str) -> Result<Vec<Value>> {
        let mut command = Command::new(installed("promtool")?);
        let ended = command
            .args(["query", "instant", "-o", "json", &format!("http://{}", self.address), query])
            .output()
            .await?;
        ensure!(ended.status.success(), "{query}: {ended:?}");
        Ok(items(&serde_json::from_slice(&ended.stdout)?).to_vec())
    }

    async fn await_series(&self, query: &str) -> Result<()> {
        eventually(query, TIMEOUT, async || self.query(query).await?.first().map(drop).context("no series"))
            .await
    }

    async fn await_critical(&self, expected: &[&str]) -> Result<()> {
        eventually("the critical alerts", TIMEOUT, async || {
            let word = |it: &Value| {
                format!("{} {}", it["metric"]["cluster"], it["metric"]["alertname"]).replace('"', "")
            };
            let found = Vec::from_iter(self.query(CRITICAL).await?.iter().map(word));
            ensure!(found == expected, "{found:?}");
            Ok(())
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn panels_keep_clusters_apart_and_only_an_outage_is_critical() -> Result<()> {
    let start = || Cluster::start(Options { has_tls: true, has_wires: true, ..Options::default() });
    let (mut prod, test) = (start().await?, start().await?);
    let prometheus = Prometheus::start([("prod", &prod), ("test", &test)]).await?;
    let load = Load::start(prod.client().await?, 2, 20);
    let dashboard: Value = serde_json::from_str(&Verb::run(&["generate", "dashboard"]).await?.output)?;
    // These show troubles only.
    let may_be_empty =
        ["Errors", "Refused callers", "Findings of sheaf check", "Unfit stores", "Age of the last backup"];
    for panel in items(&dashboard["panels"])
        .iter()
        .filter(|it| !may_be_empty.iter().any(|title| it["title"] == *title))
    {
        prometheus.await_series(&query_of(panel, "prod")).await?;
        ensure!(
            prometheus.query(&query_of(panel, "none")).await?.is_empty(),
            "{} mixes clusters",
            panel["title"]
        );
    }
    load.finish().await?;
    prometheus.await_critical(&[]).await?;

    prod.set_cut_off(0, true)?;
    prometheus.await_series(r#"sheaf_store_regions_without_majority{cluster="prod"} > 0"#).await?;
    prometheus.await_series(r#"ALERTS{cluster="prod", alertname="SheafFewCopies"}"#).await?;
    prometheus.await_critical(&[]).await?;
    prod.set_cut_off(0, false)?;

    (0..2).try_for_each(|at| prod.kill(at))?;
    prometheus.await_series(r#"ALERTS{cluster="prod", alertname="SheafRegionsUnavailable"}"#).await?;
    prod.kill(2)?;
    prometheus.await_critical(&["prod SheafClusterDown"]).await?;
    prometheus
        .await_series(r#"ALERTS{cluster="prod", alertname="SheafClusterDown", alertstate="firing"}"#)
        .await
}
