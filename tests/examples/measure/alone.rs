//! The tables that have no figures of other systems.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::{Parser, builder::PossibleValuesParser};
use serde_json::Value;
use tests::{
    items,
    results::{Origin, Table},
};

use crate::{
    curve,
    figures::Summary,
    operation::Operation,
    systems::{self, PAGE, RUN_COUNT, grouped, header, median, millis, number},
};

/// The tables of `make bench-alone`. The others take much longer.
const USUAL: [&str; 5] = ["faults", "transactions", "operations", "backups", "watches"];
const LONG: [&str; 3] = ["regions", "bulk", "scale"];

const FAULTS_FLAGS: &str = "put --keys 100k --rate 3k --warmup 2s --duration 10s";
const FAULTS: [(&str, &str); 6] = [
    ("transfer every 2s", "--spawn 3 --regions 32"),
    ("split every 2s", "--spawn 3 --regions 32"),
    ("move every 2s", "--spawn 4 --regions 32"),
    ("pause leader for 4s at 3s", "--spawn 3 --regions 32"),
    ("kill leader for 4s at 3s", "--spawn 3 --regions 32"),
    ("kill leader for 4s at 3s", "--spawn 3 --regions 3000"),
];

const TRANSACTIONS_FLAGS: &str = "--spawn 3 --regions 32 --warmup 2s --duration 6s";
const TRANSACTIONS: [&str; 6] = [
    "put --concurrency 256",
    "put --txn --concurrency 256",
    "run --txn --workload batch-put --batch 4 --concurrency 256",
    "put --txn --concurrency 1",
    "run --txn --workload bank --keys 10k --concurrency 64 --verify",
    "run --txn --workload bank-locking --keys 10k --concurrency 64 --verify",
];

const OPERATIONS: [&str; 3] = ["restart --runs 1", "presplit --runs 1", "idle --seconds 20"];
const WATCHES: [&str; 2] = ["watch --turns 1", "watch --turns 1 --regions 1000"];
const BULK: [&str; 4] = ["moving", "steady --keys 300000 --rounds 3", "steady", "backup"];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The tables to measure.
    #[arg(value_parser = PossibleValuesParser::new(USUAL.into_iter().chain(LONG)), default_values = USUAL)]
    tables: Vec<String>,
    /// The page whose tables are replaced.
    #[arg(long, default_value = PAGE)]
    page: PathBuf,
}

pub(crate) async fn measure(Options { tables, page }: &Options) -> Result<()> {
    for name in tables {
        tests::results::check_place(page, name)?;
        let run_count = if ["bulk", "scale"].contains(&name.as_str()) { 1 } else { RUN_COUNT };
        let of_verbs =
            async |lines| anyhow::Ok(("measure …".to_owned(), operations(lines, run_count).await?));
        let (command, table) = match name.as_str() {
            "regions" => {
                (format!("sheaf bench {} --workload put|get", curve::FLAGS), curve::measure(page).await?)
            }
            "faults" => (format!("sheaf bench {FAULTS_FLAGS} …"), faults().await?),
            "transactions" => (format!("sheaf bench … {TRANSACTIONS_FLAGS}"), transactions().await?),
            "operations" => of_verbs(&OPERATIONS[..]).await?,
            "watches" => of_verbs(&WATCHES).await?,
            "bulk" => of_verbs(&BULK).await?,
            "scale" => of_verbs(&["stores"]).await?,
            _ => of_verbs(&["cuts"]).await?,
        };
        let origin = Origin { run_count, ..systems::own_origin(command).await? };
        systems::publish(page, name, &origin, &table)?;
    }
    Ok(())
}

async fn repeat<T>(count: u32, run: impl AsyncFn() -> Result<T>) -> Result<Vec<T>> {
    let mut results = Vec::new();
    for _ in 0..count {
        results.push(run().await?);
    }
    Ok(results)
}

async fn faults() -> Result<Table> {
    let mut table = header(
        "flags | longest time without a success | highest p99 of a second | failed or unknown, in all runs",
    );
    for (fault, flags) in FAULTS {
        let flags = format!("{flags} --fault '{fault}'");
        let reports =
            repeat(RUN_COUNT, async || systems::report("Sheaf", &format!("{FAULTS_FLAGS} {flags}")).await)
                .await?;
        for impact in reports.iter().flat_map(|report| items(&report["faults"])) {
            ensure!(impact["error"].is_null(), "{flags}: {impact}");
        }
        let most = |name| {
            let of_run = |report: &Value| {
                items(&report["faults"]).iter().map(|it| number(it, name)).fold(f64::NAN, f64::max)
            };
            millis(1e3 * median(reports.iter().map(of_run)))
        };
        let puts = reports.iter().map(|report| &report["ops"]["put"]);
        let causes = puts.flat_map(|it| [&it["failed"], &it["undetermined"]]).filter_map(Value::as_object);
        let errors = causes.flatten().fold(0.0, |sum, (_, count)| sum + number(count, ""));
        table.push(vec![
            format!("`{flags}`"),
            most("/outage_seconds"),
            most("/p99_max_seconds"),
            grouped(errors),
        ]);
    }
    Ok(table)
}

async fn transactions() -> Result<Table> {
    let mut table = header("load | per second | warnings");
    for load in TRANSACTIONS {
        let reports = repeat(RUN_COUNT, async || {
            systems::report("Sheaf", &format!("{load} {TRANSACTIONS_FLAGS}")).await
        })
        .await?;
        let rate = |report: &Value| {
            let kinds = report["ops"].as_object().into_iter().flat_map(|kinds| kinds.values());
            kinds.map(|kind| number(kind, "/per_second")).sum()
        };
        table.push(vec![
            format!("`{load}`"),
            grouped(median(reports.iter().map(rate))),
            systems::warnings(&reports),
        ]);
    }
    Ok(table)
}

async fn operations(lines: &[&str], run_count: u32) -> Result<Table> {
    let mut table = header("arguments | figure | result");
    for line in lines {
        let words = || ["measure"].into_iter().chain(line.split(' '));
        let runs = repeat(run_count, async || Operation::try_parse_from(words())?.measure().await).await?;
        let (Summary(figures), mut name) = (Summary::median(&runs), format!("`{line}`"));
        table.extend(
            figures.into_iter().map(|(figure, result)| vec![std::mem::take(&mut name), figure, result]),
        );
    }
    Ok(table)
}
