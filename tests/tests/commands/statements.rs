//! The answers of commands agree with the cluster, and with the command before them.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::{Cluster, Options, eventually};

use super::END_TIMEOUT;

/// Returns a field of each row of an answer.
fn column(answer: &Value, rows: &str, field: &str) -> Result<Vec<u64>> {
    let rows = answer[rows].as_array().context("rows")?;
    rows.iter().map(|row| row[field].as_u64().with_context(|| format!("{field} of {row}"))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_says_whether_a_zone_may_fail() -> Result<()> {
    let labels = vec!["zone=a", "zone=a", "zone=b", "Zone=c"];
    let mut cluster = Cluster::start(Options { labels, ..Options::default() }).await?;
    let says = async |cluster: &Cluster, may_fail: bool, words: &str, finding: &str| {
        eventually(words, END_TIMEOUT, async || {
            let status = cluster.json("status", 0).await?;
            ensure!(
                status["may_any_zone_fail"] == may_fail && status["summary"].to_string().contains(words),
                "{status}"
            );
            let checked = cluster.sheaf("check --only config", 11).await?.output;
            ensure!(checked.contains(finding) && checked.contains("would stop") != may_fail, "{checked}");
            Ok(())
        })
        .await
    };
    says(&cluster, false, "Not every zone may: the loss of zone a", "the loss of zone a would stop regions")
        .await?;
    // The store has no zone, and so is in a third one.
    cluster.add_store()?;
    says(&cluster, true, "Any one zone may fail.", "has the label Zone, which placement ignores").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_says_whether_a_machine_may_fail() -> Result<()> {
    // The stores without a host share the machine of their addresses.
    let mut cluster = Cluster::start(Options {
        labels: vec!["rack=1", "rack=1", "host=b", "host=c"],
        ..Options::default()
    })
    .await?;
    let says = async |cluster: &Cluster, may_fail: bool, words: &str| {
        eventually(words, END_TIMEOUT, async || {
            let status = cluster.json("status", 0).await?;
            ensure!(
                status["may_any_machine_fail"] == may_fail && status["summary"].to_string().contains(words),
                "{status}"
            );
            Ok(())
        })
        .await
    };
    says(&cluster, false, "Not every machine may: the loss of machine 1/localhost would stop regions.")
        .await?;
    cluster.add_store()?;
    says(&cluster, true, "Any one machine may fail.").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_after_a_wait_shows_what_the_wait_has_said() -> Result<()> {
    let mut cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    for _ in 0..2 {
        cluster.add_store()?;
    }
    let waited = cluster.sheaf("init --wait-for 3", 0).await?.output;
    ensure!(waited.contains("Every region has its replicas, on 3 stores"), "{waited}");
    let status = cluster.json("status", 0).await?;
    assert_eq!(column(&status, "stores", "regions")?, [1, 1, 1]);
    assert_eq!(column(&status, "stores", "leads")?.iter().sum::<u64>(), 1);

    cluster.add_store()?;
    assert!(cluster.sheaf("store drain 1 --yes", 0).await?.output.starts_with("store 1 is empty"));
    let empty = &cluster.json("status", 0).await?["stores"][0];
    assert!(["regions", "leads", "used_bytes"].iter().all(|field| empty[field] == 0), "{empty}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sizes_follow_small_writes_and_are_marked_as_estimates() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    cluster.sheaf("region split 2 --at m --yes", 0).await?;
    // Placement hears of no change as small as this one.
    let pairs = (0..300).map(|at| (format!("{}-{at}", if at < 100 { "a" } else { "z" }), vec![7; 100]));
    cluster.client().await?.batch_put(pairs).await?;
    eventually("the sizes", END_TIMEOUT, async || {
        let (listed, status) = (cluster.json("region list", 0).await?, cluster.json("status", 0).await?);
        ensure!(column(&listed, "regions", "key_count")? == [100, 200], "{listed}");
        ensure!((30_000..40_000).contains(&column(&status, "stores", "used_bytes")?[0]), "{status}");
        Ok(())
    })
    .await?;
    for (line, words) in [
        ("region list", "2 regions, ~3"),
        ("region list --columns keys", "~200"),
        ("region show 2", "~100 keys"),
        ("region merge 2 --dry-run", "~200 keys"),
        ("status --columns used", "~3"),
    ] {
        let output = cluster.sheaf(line, 0).await?.output;
        ensure!(output.contains(words), "{line}: {output}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_verbs_of_keys_say_what_is_missing_and_what_they_did() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    cluster.client().await?.batch_put((100..201).map(|at| (format!("k{at}"), "v"))).await?;
    for flags in ["-o jsonl", "--no-header"] {
        let cut = cluster.sheaf(&format!("key scan {flags}"), 0).await?;
        ensure!(cut.output.lines().count() == 100, "{cut:?}");
        ensure!(
            cut.error.starts_with("There are more: sheaf key scan --from") && cut.error.contains("k200"),
            "{cut:?}"
        );
        let whole = cluster.sheaf(&format!("key scan --limit 101 {flags}"), 0).await?;
        ensure!(whole.output.lines().count() == 101 && whole.error.is_empty(), "{whole:?}");
    }

    let absent = cluster.sheaf("key delete nope --yes", 0).await?;
    let id = cluster.client().await?.cluster_id();
    let said = format!("key \"nope\" does not exist, so there is nothing to delete\nTarget cluster: {id}\n");
    assert_eq!(absent.error, said);
    assert_eq!(absent.output, "key \"nope\" does not exist\n");
    assert_eq!(cluster.sheaf("key delete k100 --yes", 0).await?.output, "key \"k100\" is deleted\n");

    let empty = tests::Verb::run(&["key", "get", "", "--addr", &cluster.addresses()[0]]).await?;
    ensure!(empty.code == Some(2) && empty.error.starts_with("error: the key is empty"), "{empty:?}");
    let long = cluster.sheaf(&format!("key put {} v --yes", "k".repeat(20_000)), 5).await?.error;
    ensure!(!long.contains("failed:") && !long.contains("sheaf status"), "{long}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_role_of_an_unknown_name_gets_a_warning() -> Result<()> {
    let cluster = Cluster::start(Options { has_tls: true, ..Options::default() }).await?;
    cluster.cert("client shop")?;
    cluster.sheaf_as("shop", "key put a 1 --yes", 0).await?;
    // The second time, the table has the name.
    for line in ["role revoke shpo --yes", "role revoke shpo --yes", "role grant shpo reader --dry-run"] {
        let error = cluster.sheaf(line, 0).await?.error;
        ensure!(error.starts_with("warning: no store has seen a certificate named \"shpo\""), "{error}");
        ensure!(error.contains("operator, shop"), "{error}");
    }
    let error = cluster.sheaf("role revoke shop --yes", 0).await?.error;
    ensure!(!error.contains("warning"), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_of_transfers_is_one_line_of_the_events() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    cluster.settle(3).await?;
    cluster.split_at(&["b", "c", "d", "e", "f"].map(str::to_owned)).await?;
    cluster.whole(3).await?;
    let listed = cluster.json("region list", 0).await?;
    let (ids, leaders) = (column(&listed, "regions", "id")?, column(&listed, "regions", "leader")?);
    let to =
        (1..=3).min_by_key(|id| leaders.iter().filter(|leader| *leader == id).count()).context("stores")?;
    let moved: Vec<_> =
        ids.iter().zip(&leaders).filter(|(_, leader)| **leader != to).map(|(id, _)| id).collect();
    let lead = async |id| cluster.sheaf(&format!("region lead {id} --on {to} --yes"), 0).await;
    futures::future::try_join_all(moved.iter().map(lead)).await?;

    let words = format!("store {to} leads region");
    let (text, rows) =
        (cluster.sheaf("events", 0).await?.output, cluster.sheaf("events -o jsonl", 0).await?.output);
    ensure!(rows.matches(&words).count() >= moved.len(), "programs get each event: {rows}");
    ensure!(text.lines().any(|line| line.contains(&words) && line.contains("; the same for")), "{text}");
    ensure!(text.matches(&words).count() < moved.len(), "{text}");
    let last = moved.last().context("a region")?;
    let one = cluster.sheaf(&format!("events --region {last}"), 0).await?.output;
    ensure!(one.contains(&format!("{words} {last}\n")), "{one}");
    Ok(())
}
