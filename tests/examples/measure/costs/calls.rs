//! The calls of applications, through client-go and the Rust client.

use std::{collections::BTreeMap, path::Path, process::Stdio, time::Instant};

use anyhow::{Context, Result};
use client::KeyMode;
use serde::Serialize;
use tests::{Cluster, results::Table};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, Command},
};

use super::{arrow, cpu_time_when_still, data, rust::Clients};
use crate::systems::header;

/// The bytes of the values in a set of pairs, and their usual size.
const SET_BYTES: usize = 30_000_000;
const VALUE_BYTES: usize = 300;

/// The name of each call, its usual number of keys, and its plainest relative. With one key, the value grows tenfold.
const CALLS: [(&str, usize, &str); 26] = [
    ("get", 1, "get"),
    ("TTL", 1, "get"),
    ("txn get", 1, "get"),
    ("txn get on a follower", 1, "txn get"),
    ("scan", 50, "scan"),
    ("reverse scan", 50, "scan"),
    ("key-only scan", 50, "scan"),
    ("checksum", 50, "scan"),
    ("batch get", 50, "scan"),
    ("txn scan", 50, "scan"),
    ("txn reverse scan", 50, "scan"),
    ("txn batch get", 50, "batch get"),
    ("put", 1, "put"),
    ("put with TTL", 1, "put"),
    ("compare-and-swap", 1, "put"),
    ("delete", 1, "put"),
    ("one-phase commit", 1, "put"),
    ("async commit", 1, "put"),
    ("two-phase commit", 1, "put"),
    ("pessimistic commit", 1, "put"),
    ("batch put", 50, "batch put"),
    ("batch delete", 50, "batch put"),
    ("range deletion", 50, "batch delete"),
    ("batch commit", 50, "batch put"),
    ("large batch put", 5_000, "batch put"),
    ("large commit", 5_000, "large batch put"),
];

/// The repetitions of one call. Turn `n` takes the keys of slot `n × stride % slots`, so concurrent calls share none.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Order {
    pub(super) call: &'static str,
    pub(super) prefix: String,
    pub(super) keys: usize,
    pub(super) slots: usize,
    pub(super) stride: usize,
    pub(super) calls_max: usize,
    pub(super) callers: usize,
    pub(super) millis: u64,
    pub(super) values: Vec<String>,
}

impl Order {
    fn new(call: &'static str, usual_keys: usize, factor: usize) -> Order {
        let (keys, value_bytes) =
            if usual_keys == 1 { (1, factor * VALUE_BYTES) } else { (factor * usual_keys, VALUE_BYTES) };
        let (slots, values) = (SET_BYTES / value_bytes / keys, data::values(value_bytes));
        let prefix = format!("shop/eu-west/orders-{value_bytes}");
        // A write has each key once, so that no deletion finds its work done, and no transaction meets another.
        let calls_max = if is_write(call) { slots } else { 1 << 40 };
        let callers = (slots / 2).min(if usual_keys == 1 { 64 } else { 8 });
        Order { call, prefix, keys, slots, stride: 7_919, calls_max, callers, millis: 2_000, values }
    }
}

fn is_write(call: &str) -> bool {
    ["put", "swap", "delet", "commit"].iter().any(|word| call.contains(word))
}

/// The microseconds for each key: those that pass, and those of the stores' CPU time.
type Cost = [f64; 2];

pub(super) async fn measure(go: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<Table> {
    let mut table = header(
        "call | keys | beside | client-go: time | stores' CPU | ratio | Rust client: time | stores' CPU | ratio",
    );
    let is_needed = |name| CALLS.iter().any(|it| is_wanted(it.0) && (it.0 == name || it.2 == name));
    let calls = Vec::from_iter(CALLS.into_iter().filter(|it| is_needed(it.0)));
    let mut columns = Vec::new();
    for go in [Some(go), None] {
        columns.push(Box::pin(measure_client(go, &calls)).await?);
    }
    for (name, keys, plainest) in calls {
        let mut row = vec![name.to_owned(), keys.to_string(), plainest.replace(name, "")];
        for costs in &columns {
            let cells = costs.get(name).zip(costs.get(plainest)).map(|(own, plain)| {
                let ratio = arrow([0, 1].map(|size| own[size][1] / plain[size][1]), "");
                let [time, cpu] = [0, 1].map(|kind| arrow(own.map(|cost| cost[kind]), " µs"));
                [time, cpu, if name == plainest { String::new() } else { ratio }]
            });
            row.extend(cells.unwrap_or_default());
        }
        table.push(row);
    }
    println!("{}", tests::results::markdown(&table));
    Ok(table)
}

/// Returns the costs of each call at both sizes, on new stores.
async fn measure_client(
    go: Option<&Path>,
    calls: &[(&'static str, usize, &str)],
) -> Result<BTreeMap<&'static str, [Cost; 2]>> {
    let mut costs = BTreeMap::new();
    if calls.is_empty() {
        return Ok(costs);
    }
    let cluster = Cluster::start(tests::Options { keys: KeyMode::Keyspaces, ..Default::default() }).await?;
    cluster.whole(3).await?;
    let rust = Clients::new(&cluster.client().await?)?;
    let mut go = go.map(|path| spawn(path, &cluster)).transpose()?;
    let fill = async |call, factor| {
        let Order { prefix, slots, values, .. } = Order::new("put", 1, factor);
        let whole = Order { prefix, slots: slots / 500, values, ..Order::new(call, 500, 1) };
        rust.repeat(&Order { calls_max: whole.slots, millis: 600_000, ..whole }).await
    };
    for (call, factor) in [("batch put", 1), ("batch put", 10), ("batch commit", 1), ("batch commit", 10)] {
        fill(call, factor).await?;
    }
    // The Rust client reads no transaction from a follower.
    let has_follower_reads = go.is_some();
    for &(call, keys, _) in calls.iter().filter(|it| has_follower_reads || !it.0.contains("follower")) {
        let mut pair = [[0.0; 2]; 2];
        for (cost, factor) in pair.iter_mut().zip([1, 10]) {
            let order = Order::new(call, keys, factor);
            let (before, began) = (cpu_time_when_still(&cluster).await?, Instant::now());
            let count = match &mut go {
                Some(go) => ask(go, &order).await?,
                None => rust.repeat(&order).await?,
            };
            let times = [began.elapsed(), cpu_time_when_still(&cluster).await? - before];
            *cost = times.map(|time| 1e6 * time.as_secs_f64() / (count * order.keys) as f64);
            if call.contains("delet") {
                fill("batch put", if keys == 1 { factor } else { 1 }).await?;
            }
        }
        costs.insert(call, pair);
    }
    Ok(costs)
}

fn spawn(path: &Path, cluster: &Cluster) -> Result<Child> {
    let mut command = Command::new(std::path::absolute(path)?);
    command.args(cluster.addresses()).stdin(Stdio::piped()).stdout(Stdio::piped());
    Ok(command.kill_on_drop(true).spawn()?)
}

/// Returns the number of calls that the Go program has made for an order. The lines before it are the client's log.
async fn ask(go: &mut Child, order: &Order) -> Result<usize> {
    go.stdin.as_mut().context("no input")?.write_all(&serde_json::to_vec(order)?).await?;
    let mut lines = BufReader::new(go.stdout.as_mut().context("no output")?).lines();
    loop {
        if let Ok(count) = lines.next_line().await?.context("the Go program has failed")?.parse() {
            return Ok(count);
        }
    }
}
