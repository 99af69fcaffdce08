//! The texts that commands print: rows, columns, filters and the next command.

use anyhow::{Context, Result, ensure};
use tests::{Cluster, Options, eventually};

use super::{DONE, END_TIMEOUT, Running, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_command_of_a_scan_continues_it_to_the_end_of_its_range() -> Result<()> {
    let (cluster, folder) =
        (Cluster::start(Options { stores: 1, ..Options::default() }).await?, tempfile::tempdir()?);
    cluster.client().await?.batch_put(["-a/1", "-a/it's", "-a/z", "b"].map(|key| (key, "v"))).await?;
    for (flags, wanted) in [
        ("--prefix=-a/", ["-a/1", "-a/it's", "-a/z"]),
        ("--to 62 --key-format hex", ["2d612f31", "2d612f69742773", "2d612f7a"]),
    ] {
        let (mut next, mut keys) = (Some(format!("sheaf key scan {flags} --limit 1")), Vec::new());
        while let Some(line) = next {
            let page = run(&cluster, folder.path(), &line).await?;
            ensure!(page.code == DONE && keys.len() <= wanted.len(), "{line}: {page:?}");
            let row = page.output.lines().skip_while(|line| !line.starts_with("KEY")).nth(1);
            keys.extend(row.and_then(|row| row.split(' ').next()).map(str::to_owned));
            let last = page.output.lines().last().context("an answer")?;
            next = last.strip_prefix("There are more: ").map(str::to_owned);
        }
        assert_eq!(keys, wanted);
    }
    Ok(())
}

/// Commands with the beginnings of lines that they print, in order. Two spaces stand for the gap between columns.
const OUTPUTS: &[(&str, i32, &[&str])] = &[
    ("status", 0, &["Degraded.", "STORE  ADDRESS  ZONE  STATE  REGIONS  LEADS  USED  FREE  WRITES/S  P99"]),
    (
        "store list --state up",
        0,
        &["2 stores", "STORE  ADDRESS  ZONE  STATE  REGIONS  LEADS  USED  FREE  WRITES/S  P99"],
    ),
    ("store list --state down --columns store,zone,state", 0, &["1 store", "3  -  down"]),
    ("store list --state draining", 0, &["0 stores"]),
    (
        "check --only stores",
        11,
        &["1 thing", "SEVERITY  WHAT  SINCE  NEXT", "wrong  store 3 does not answer"],
    ),
    ("events --store 3", 6, &["TIME  WHAT", "To see what needs attention now: sheaf check"]),
    (
        "region list",
        0,
        &["3 regions", "REGION  FROM  SIZE  KEYS  REPLICAS  STORES  LEADER  VERIFIED  PROBLEM"],
    ),
    ("region list --from h --to n --columns from", 0, &["2 regions", "\"g\"", "\"m\""]),
    ("region list --from 6d --key-format hex --columns from", 0, &["1 region,", "\"6d\""]),
    ("region list --problem large --columns from", 0, &["1 region,", "\"m\""]),
    ("region top --by size", 0, &["region ", "REGION  FROM  LEADER  WRITES/S  READS/S  MB/S  SIZE  SHARE"]),
    ("region show 2", 0, &["region 2", "REPLICA ON  ROLE  STATE  BEHIND", "store 3  voter  down"]),
    ("op list --ended", 0, &["OP  WHAT  BY  STATE  DONE  LEFT  WAITS FOR"]),
    ("setting list", 0, &["SETTING  VALUE  DEFAULT  CHANGED  BY"]),
    ("setting list --columns setting,value,by", 0, &["balancing  off  anonymous", "replace_after  30min  -"]),
    ("key get apple", 0, &["red"]),
    ("key get 6170706c65 --key-format hex", 0, &["726564"]),
    ("key scan --to g", 0, &["3 keys", "KEY  VALUE", "apple  red", "bench  mine", "cherry  \\x00"]),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_print_their_columns_and_obey_their_filters() -> Result<()> {
    let configuration = "region_split_size = \"64KiB\"".to_owned();
    let mut cluster = Cluster::start(Options { configuration, ..Options::default() }).await?;
    cluster.settle(3).await?;
    cluster.sheaf("region split 2 --at g --at m --yes", 0).await?;
    // A region with one key cannot be split, so it stays large.
    let large = "x".repeat(200_000);
    let pairs = [("apple", "red"), ("bench", "mine"), ("cherry", "\0"), ("melon", large.as_str())];
    cluster.client().await?.batch_put(pairs.map(|(key, value)| (key, value.to_owned()))).await?;
    cluster.sheaf("bench load --keys 10 --quiet --allow-debug", 0).await?;
    let cleaned = cluster.sheaf("bench clean --yes", 0).await?;
    assert!(
        cleaned.output.starts_with("Deleted 10 keys") && !format!("{cleaned:?}").contains("setting set"),
        "{cleaned:?}"
    );
    cluster.kill(cluster.find_store(3).await?)?;

    for (line, code, beginnings) in OUTPUTS {
        eventually(line, END_TIMEOUT, async || {
            let output = cluster.sheaf(line, *code).await?.output;
            let cells = |line: &str| {
                line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect::<Vec<_>>().join("  ")
            };
            let mut lines = output.lines().map(cells);
            ensure!(beginnings.iter().all(|wanted| lines.any(|line| line.starts_with(wanted))), "{output}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_shows_in_a_watch_and_in_all_four_stages() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    cluster.sheaf("key put fruit apple --yes", 0).await?;
    let watch = Running::start(&cluster, "key get fruit --watch")?;
    watch.prints(|line| line == "apple").await?;
    cluster.sheaf("key put fruit pear --yes", 0).await?;
    watch.prints(|line| line == "pear").await?;
    assert!(watch.interrupt().await?.starts_with("apple\n"));

    let mut pages = String::new();
    for at in 0..3 {
        pages += &cluster.get(at, "/metrics").await?;
    }
    for stage in ["queue", "log", "replication", "apply"] {
        let series = format!("stage_seconds_count{{stage=\"{stage}\"}} ");
        assert!(pages.lines().any(|line| line.contains(&series) && !line.ends_with(" 0")), "{stage}");
    }
    Ok(())
}
