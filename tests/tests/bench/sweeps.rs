//! Sweeps and repeated runs, and the files that are made of them.

use std::fs;

use anyhow::{Context, Result};
use serde_json::Value;
use tests::{Cluster, Options, Verb};

use super::Bench;

/// Returns a field of each point.
fn of_points(sweep: &Value, pointer: &str) -> Result<Vec<Value>> {
    let points = sweep["points"].as_array().context("points")?;
    points.iter().map(|point| point.pointer(pointer).cloned().context("a field")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sweep_varies_its_setting_and_ends_at_the_limit() -> Result<()> {
    let regions = Bench::run("sweep --over regions --values 3,1 --spawn 1 --ops 50", 0).await?;
    assert_eq!(of_points(&regions, "/runs/0/meta/regions")?, [1, 3]);

    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let sweep = async |flags: &str, code| {
        Bench::run(&format!("sweep {flags} --addr {}", cluster.addresses()[0]), code).await
    };
    let sizes = sweep("--over value-size --values 1KiB,10 --ops 50 --runs 2", 0).await?;
    assert_eq!(of_points(&sizes, "/runs/1/ops/put/bytes")?, [50 * (22 + 10), 50 * (22 + 1_024)]);
    let loops = sweep("--over concurrency --values 1,8 --ops 1000 --p99 1h", 0).await?;
    assert_eq!(of_points(&loops, "/runs/0/meta/loop_kind")?, ["closed, 1 at a time", "closed, 8 at a time"]);
    assert!(loops["best_value"].is_number());
    let never = sweep("--p99 1h --rate 4 --ops 1", 1).await?;
    assert!(
        of_points(&never, "/value")?.iter().all(|rate| rate.as_u64() >= Some(4))
            && never["best_value"].is_null()
    );
    // No cluster reaches the second rate.
    let rates = sweep("--values 100,1G --ops 1000 --p99 1h", 0).await?;
    assert_eq!(of_points(&rates, "/is_kept")?, [true, false]);
    assert!(rates["next_limit"].to_string().contains("the longest stage of a write"), "{rates}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_are_compared_and_exported_unless_they_do_not_fit() -> Result<()> {
    let (cluster, folder) =
        (Cluster::start(Options { stores: 1, ..Options::default() }).await?, tempfile::tempdir()?);
    let (dir, address) = (folder.path().display(), &cluster.addresses()[0]);
    for (name, flags) in [("a", "put"), ("b", "put --no-sessions"), ("c", "get")] {
        Bench::run(
            &format!("{flags} --keys 10 --ops 50 --runs 2 --report {dir}/{name}.json --addr {address}"),
            0,
        )
        .await?;
    }
    let whole = fs::read(folder.path().join("a.json"))?;
    fs::write(folder.path().join("cut.json"), &whole[..whole.len() / 2])?;
    for (line, code, words) in [
        ("compare D/a.json D/a.json", 0, "within the noise"),
        ("compare D/a.json D/b.json", 0, "differs in client: none → no sessions"),
        ("compare D/a.json D/c.json", 5, "requests: put → get"),
        ("compare D/a.json D/cut.json", 1, "it is truncated"),
        ("report D/a.json D/cut.json --html D/never.html", 1, "it is truncated"),
        ("report D/a.json --csv D/a.json", 2, "named twice"),
        (
            "report D/a.json D/c.json --html D/page.html --csv D/seconds.csv --csv-runs D/runs.csv --hdr D/log.hlog",
            0,
            "ops/s",
        ),
    ] {
        let line = format!("bench {}", line.replace("D/", &format!("{dir}/")));
        let ended = Verb::run(&line.split(' ').collect::<Vec<_>>()).await?;
        assert!(
            ended.code == Some(code) && (ended.output.contains(words) || ended.error.contains(words)),
            "{line}: {ended:?}"
        );
    }
    let read = |name: &str| fs::read_to_string(folder.path().join(name));
    assert!(read("never.html").is_err() && read("page.html")?.contains("c.json, run 2"));
    assert!(read("runs.csv")?.lines().count() == 5 && read("log.hlog")?.contains("Tag=run4,"));
    Ok(())
}
