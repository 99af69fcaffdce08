//! The metrics, the alert rules and the dashboard, as `promtool` judges them.

use std::{fs, process::Command};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests::{Cluster, Options, Verb};

use super::installed;

const FIRING: &str = r#"count by (alertname) (ALERTS{alertstate="firing"})"#;

/// Returns a panel's query as Grafana would send it.
pub(super) fn query_of(panel: &Value, cluster: &str) -> String {
    let query = panel["targets"][0]["expr"].as_str().unwrap_or_default();
    query.replace("$cluster", cluster).replace("$__rate_interval", "1m")
}

/// Runs `promtool` in a directory with these files.
fn promtool(arguments: &str, files: &[(&str, &str)]) -> Result<()> {
    let folder = tempfile::tempdir()?;
    files.iter().try_for_each(|(name, text)| fs::write(folder.path().join(name), text))?;
    let ended = Command::new("sh")
        .args(["-c", &format!("{} {arguments}", installed("promtool")?)])
        .current_dir(&folder)
        .output()?;
    ensure!(ended.status.success(), "{ended:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prometheus_takes_the_metrics() -> Result<()> {
    let cluster = Cluster::start(Options { has_tls: true, ..Options::default() }).await?;
    let client = cluster.client().await?;
    client.put("key", "value").await?;
    client.get("key").await?;
    for at in 0..3 {
        promtool("check metrics <page", &[("page", &cluster.get(at, "/metrics").await?)])?;
    }
    Ok(())
}

#[tokio::test]
async fn every_alert_fires_when_it_should_and_every_query_is_valid() -> Result<()> {
    let (alerts, cases) =
        (Verb::run(&["generate", "alerts"]).await?.output, include_str!("../../clients/alerts-test.yml"));
    assert_eq!(alerts.matches("- alert:").count(), cases.matches("- alertname:").count());
    promtool("test rules cases.yml", &[("alerts.yml", &alerts), ("cases.yml", cases)])?;

    let dashboard: Value = serde_json::from_str(&Verb::run(&["generate", "dashboard"]).await?.output)?;
    let rule = |panel: &Value| json!({ "record": format!("panel_{}", panel["id"]), "expr": query_of(panel, "prod") });
    let rules: Vec<_> = dashboard["panels"].as_array().context("panels")?.iter().map(rule).collect();
    let rules = json!({ "groups": [{ "name": "panels", "rules": rules }] }).to_string();
    promtool("check rules panels.yml", &[("panels.yml", &rules)])?;

    let both = alerts + &rules;
    for name in both
        .split(|letter: char| !letter.is_alphanumeric() && letter != '_')
        .filter(|word| word.starts_with("sheaf_"))
    {
        let name = name.trim_end_matches("_bucket").trim_end_matches("_sum").trim_end_matches("_count");
        assert!(
            include_str!("../../../docs/reference/metrics.md").contains(&format!("`{name}`")),
            "{name} is no metric"
        );
    }
    Ok(())
}

/// Returns the series that `commands/health.rs` finds in a store with this reason, phase or error, and its values.
fn series_of(word: &str) -> (String, &'static str) {
    let (series, values) = match word {
        "opening" | "waiting for init" | "starting" | "draining" | "stopping error" => {
            ("sheaf_store_serving", "0+0x30")
        }
        "serving" => ("sheaf_store_serving", "1+0x30"),
        "closing" => ("up{job=\"sheaf\",instance=\"ill\"}", "0+0x30"),
        "server_is_busy error" => ("sheaf_server_overload_refusals_total", "0+600x30"),
        "disk_full error" => ("sheaf_store_regions_without_writes", "1+0x30"),
        "not_leader error" => ("sheaf_store_regions_without_majority", "1+0x30"),
        _ => match word.strip_suffix(" error") {
            Some(error) => return (format!("sheaf_server_refused_total{{error=\"{error}\"}}"), "0+600x30"),
            None => return (format!("sheaf_store_unfit{{reason=\"{word}\"}}"), "1+0x30"),
        },
    };
    (series.to_owned(), values)
}

/// The server's tests ensure that the tables have each reason, phase and error.
#[tokio::test]
async fn every_trouble_of_a_store_fires_the_documented_alert_and_no_other() -> Result<()> {
    let mut cases = Vec::new();
    let page = include_str!("../../../docs/reference/health.md");
    for section in page.split("\n## ").filter(|section| section.starts_with("A store ")) {
        let kind = if section.starts_with("A store refuses") { " error" } else { "" };
        for row in section.lines().filter(|line| line.starts_with("| `")) {
            let word = row.split('`').nth(1).context("a word")?.to_owned() + kind;
            let alert = row.rsplit('|').nth(1).context("an alert")?.trim().trim_matches('`');
            let fired = (alert != "none")
                .then(|| json!({ "labels": format!("{{alertname=\"{alert}\"}}"), "value": 1 }));
            let (series, values) = series_of(&word);
            cases.push(json!({
                "name": word,
                "interval": "1m",
                "input_series": [
                    { "series": series, "values": values },
                    { "series": "up{job=\"sheaf\",instance=\"well\"}", "values": "1+0x30" },
                    { "series": "sheaf_store_serving{instance=\"well\"}", "values": "1+0x30" },
                ],
                "promql_expr_test": [{ "expr": FIRING, "eval_time": "20m", "exp_samples": Vec::from_iter(fired) }],
            }));
        }
    }
    assert!(cases.len() >= 19);
    let alerts = Verb::run(&["generate", "alerts"]).await?.output;
    let cases = json!({ "rule_files": ["alerts.yml"], "tests": cases }).to_string();
    promtool("test rules cases.yml", &[("alerts.yml", &alerts), ("cases.yml", &cases)])?;

    for name in page.split('`').filter(|word| word.starts_with("Sheaf")) {
        assert!(alerts.contains(&format!("- alert: {name}\n")), "{name} is no alert");
    }
    Ok(())
}
