//! The metrics, the alert rules and the dashboard, as `promtool` judges them.

use std::{fs, process::Command};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests::{Cluster, Options, Verb};

use super::installed;

const FIRING: &str = r#"count by (alertname) (ALERTS{alertstate="firing"})"#;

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
        let response = cluster.get(at, "/metrics").await?;
        let (_, page) = response.split_once("\r\n\r\n").context("a head and a page")?;
        promtool("check metrics <page", &[("page", page)])?;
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
    let rule = |panel: &Value| json!({ "record": format!("panel_{}", panel["id"]), "expr": panel["targets"][0]["expr"] });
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
            include_str!("../../../docs/metrics.md").contains(&format!("`{name}`")),
            "{name} is no metric"
        );
    }
    Ok(())
}

/// The server's tests ensure that this table has each reason for which a store is unfit.
#[tokio::test]
async fn every_reason_of_a_store_fires_the_documented_alert_and_no_other() -> Result<()> {
    let (_, section) =
        include_str!("../../../docs/health.md").split_once("## A store is unfit").context("a section")?;
    let rows =
        section.lines().take_while(|line| !line.starts_with("## ")).filter(|line| line.starts_with("| `"));
    let case = |row: &str| {
        let cells: Vec<_> = row.split('|').map(|cell| cell.trim().trim_matches('`')).collect();
        let fired = (cells[6] != "none")
            .then(|| json!({ "labels": format!("{{alertname=\"{}\"}}", cells[6]), "value": 1 }));
        json!({
            "name": cells[1],
            "interval": "1m",
            "input_series": [{ "series": format!("sheaf_store_unfit{{reason=\"{}\"}}", cells[1]), "values": "1+0x30" }],
            "promql_expr_test": [{ "expr": FIRING, "eval_time": "20m", "exp_samples": Vec::from_iter(fired) }],
        })
    };
    let cases: Vec<_> = rows.map(case).collect();
    assert!(cases.len() >= 7);
    let alerts = Verb::run(&["generate", "alerts"]).await?.output;
    let cases = json!({ "rule_files": ["alerts.yml"], "tests": cases }).to_string();
    promtool("test rules cases.yml", &[("alerts.yml", &alerts), ("cases.yml", &cases)])?;

    let page = include_str!("../../../docs/health.md");
    for name in page.split('`').filter(|word| word.starts_with("Sheaf")) {
        assert!(alerts.contains(&format!("- alert: {name}\n")), "{name} is no alert");
    }
    Ok(())
}
