//! `--verify` can fail: it finds the one wrong answer of a proxy, and prints the requests that show it.

use anyhow::{Context, Result};
use tests::{Cluster, Options};
use tokio::task::JoinSet;

use super::{
    Bench, check_verified,
    proxy::{self, Defect},
};

const VIOLATION: i32 = 13;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_write_and_a_stale_read_are_found() -> Result<()> {
    let (cluster, mut proxies) =
        (Cluster::start(Options { stores: 1, ..Options::default() }).await?, JoinSet::new());
    // Only the reading back can find the lost write, because this load reads nothing and writes no key twice.
    let (writes, reads) = ("load --keys 100", "mixed --keys 1 --ops 200");
    for (load, defect, wanted) in [
        (writes, Defect::LosesWrite, &["put \"value 30\" -> done", "get -> nothing"][..]),
        (reads, Defect::ServesStaleRead, &["put \"value", "put \"value", "get -> \"value"]),
        (writes, Defect::None, &[]),
        (reads, Defect::None, &[]),
    ] {
        let address = proxy::start(&cluster.addresses()[0], defect, &mut proxies).await?;
        let line = format!("{load} --concurrency 1 --value-size 16 --verify --addr {address}");
        let report = Bench::run(&line, if wanted.is_empty() { 0 } else { VIOLATION }).await?;
        let history = report["verification"]["smallest_history"].as_array().context("a history")?;
        let fits = history
            .iter()
            .zip(wanted)
            .all(|(line, words)| line.as_str().is_some_and(|line| line.contains(words)));
        assert!(fits && history.len() == wanted.len(), "{defect:?}: {history:#?}");
        if wanted.is_empty() {
            check_verified(&report)?;
        }
    }
    let address = proxy::start(&cluster.addresses()[0], Defect::LosesWrite, &mut proxies).await?;
    let line = format!("bench {writes} --concurrency 1 --verify --quiet --allow-debug --addr {address}");
    let printed = tests::Verb::run(&line.split(' ').collect::<Vec<_>>()).await?.output;
    assert!(
        ["NOT linearizable", "put \"value 30\" -> done", "verdict    violation"]
            .iter()
            .all(|it| printed.contains(it)),
        "{printed}"
    );
    Ok(())
}
