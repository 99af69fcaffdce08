//! The commands of an operator, with ten times the keys and with ten times the regions.

use std::{
    fs,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use client::KeyMode;
use tests::{Cluster, Verb, results::Table};

use super::{arrow, cpu_time_when_still, data};
use crate::systems::header;

/// The name of a column, its keys, and their numbers and those of the regions at both sizes.
type Column = (&'static str, KeyMode, [(usize, usize); 2]);

const COLUMNS: [Column; 3] = [
    ("raw keys: 50,000 → 500,000", KeyMode::Raw, [(50_000, 1), (500_000, 1)]),
    ("keys of transactions: 50,000 → 500,000", KeyMode::Txn, [(50_000, 1), (500_000, 1)]),
    ("50,000 keys in 1,000 → 10,000 regions", KeyMode::Raw, [(50_000, 1_000), (50_000, 10_000)]),
];

const PREFIX: &str = "shop/eu-west/orders";
const COUNT: &str = "key count";

/// Each command begins with the keys that the one before it has left.
const COMMANDS: [&str; 14] = [
    "key import sorted.csv",
    COUNT,
    "key get shop/eu-west/orders/000000007/items",
    "key put shop/owner ada",
    "key scan --limit 500000",
    "key export",
    "backup create vault --rate 0",
    "backup verify vault",
    "status",
    "check",
    "region list",
    "key delete --prefix shop/",
    "backup restore vault --replace",
    "key import shuffled.csv",
];

/// The exit code of a check that has findings.
const ATTENTION: i32 = 11;

/// The steps that are no commands.
const SPLIT: &str = "split into the regions";
const RESTART: &str = "start all stores after `kill -9`";

pub(super) async fn measure(is_wanted: impl Fn(&str) -> bool) -> Result<Table> {
    let mut table = header("command");
    let names = [SPLIT.to_owned()].into_iter().chain(COMMANDS.map(|line| format!("`{line}`")));
    table.extend(names.chain([RESTART.to_owned()]).map(|name| vec![name]));
    for (name, keys, [usual, large]) in COLUMNS.into_iter().filter(|column| is_wanted(column.0)) {
        let times = [Box::pin(time_all(keys, usual)).await?, Box::pin(time_all(keys, large)).await?];
        let count_at = 1 + COMMANDS.iter().take_while(|line| **line != COUNT).count();
        table[0].extend([name.to_owned(), "÷ count".to_owned()]);
        for (at, row) in table[1..].iter_mut().enumerate() {
            let seconds = |at: usize| [0, 1].map(|size| times[size][at].as_secs_f64());
            let ratios = [0, 1].map(|size| seconds(at)[size] / seconds(count_at)[size]);
            let cells = [arrow(seconds(at), " s"), arrow(ratios, "")];
            row.extend(if times[0][at].is_zero() { Default::default() } else { cells });
        }
    }
    println!("{}", tests::results::markdown(&table));
    Ok(table)
}

/// Returns the time of each row on new stores. It is zero for a step that is left out.
async fn time_all(keys: KeyMode, (key_count, region_count): (usize, usize)) -> Result<Vec<Duration>> {
    let mut cluster = Cluster::start(tests::Options { keys, ..tests::Options::default() }).await?;
    cluster.whole(3).await?;
    let values = data::values(300);
    for (name, stride) in [("sorted.csv", 1), ("shuffled.csv", 7_919)] {
        let row =
            |at| format!("{},{}\n", data::key(PREFIX, at * stride % key_count), values[at % values.len()]);
        fs::write(
            cluster.folder().join(name),
            "key,value\n".to_owned() + &String::from_iter((0..key_count).map(row)),
        )?;
    }
    let (client, began) = (cluster.client().await?, Instant::now());
    let mut times = vec![Duration::ZERO];
    if region_count > 1 {
        let bounds = (1..region_count).map(|at| data::key(PREFIX, at * key_count / region_count));
        ensure!(client.split(bounds).await?.finished_percent == 100, "some splits have failed");
        times[0] = began.elapsed();
    }
    for line in COMMANDS {
        times.push(time(&cluster, line).await?);
    }
    let began = Instant::now();
    (0..3).try_for_each(|at| cluster.kill(at))?;
    (0..3).try_for_each(|at| cluster.spawn(at))?;
    cluster.whole(3).await?;
    times.push(began.elapsed());
    Ok(times)
}

async fn time(cluster: &Cluster, line: &str) -> Result<Duration> {
    // Only its findings say why a check has failed.
    let output = if line == "check" { Stdio::inherit() } else { Stdio::null() };
    let mut command = Verb::command()?;
    command.args(line.split(' ')).current_dir(cluster.folder()).stdout(output).stderr(Stdio::piped());
    command.env("SHEAF_CLUSTER", cluster.addresses().join(","));
    if ["import", "put", "delete", "restore"].iter().any(|verb| line.contains(verb)) {
        command.arg("--yes");
    }
    let (before, began) = (cpu_time_when_still(cluster).await?, Instant::now());
    let (ended, time) = (command.spawn()?.wait_with_output().await?, began.elapsed());
    // A check may have findings, such as the uneven leaders of new regions.
    let has_findings = line == "check" && ended.status.code() == Some(ATTENTION);
    ensure!(
        ended.status.success() || has_findings,
        "sheaf {line} has ended with {}: {}",
        ended.status,
        String::from_utf8_lossy(&ended.stderr)
    );
    println!(
        "{line}: {time:.2?}, and {:.2?} of the stores' CPU time",
        cpu_time_when_still(cluster).await? - before
    );
    Ok(time)
}
