//! The tables of `make bench-alone`, which have no figures of other systems.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Parser;
use tests::{items, results::Table};

use crate::{
    figures::Summary,
    operation::Operation,
    systems::{self, PAGE, grouped, header, millis, number},
};

const TABLES: [&str; 5] = ["faults", "transactions", "operations", "backups", "watches"];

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

const OPERATIONS: [&str; 5] = [
    "costs --turns 60",
    "overload --rounds 4 --seconds 3",
    "restart --runs 1",
    "presplit --runs 1",
    "idle --seconds 20",
];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The tables to measure.
    #[arg(value_parser = TABLES, default_values = TABLES)]
    tables: Vec<String>,
    /// The page whose tables are replaced.
    #[arg(long, default_value = PAGE)]
    page: PathBuf,
}

pub(crate) async fn measure(Options { tables, page }: &Options) -> Result<()> {
    for name in tables {
        tests::results::check_place(page, name)?;
        let (command, table) = match name.as_str() {
            "faults" => (format!("sheaf bench {FAULTS_FLAGS} …"), faults().await?),
            "transactions" => (format!("sheaf bench … {TRANSACTIONS_FLAGS}"), transactions().await?),
            "operations" => ("measure …".to_owned(), operations(&OPERATIONS).await?),
            "watches" => ("measure …".to_owned(), operations(&["watch", "watch --regions 1000"]).await?),
            _ => ("measure …".to_owned(), operations(&["cuts"]).await?),
        };
        systems::publish(page, name, &systems::own_origin(command).await?, &table)?;
    }
    Ok(())
}

async fn faults() -> Result<Table> {
    let mut table =
        header("flags | longest time without a success | highest p99 of a second | failed or unknown");
    for (fault, flags) in FAULTS {
        let flags = format!("{flags} --fault '{fault}'");
        let report = systems::report("Sheaf", &format!("{FAULTS_FLAGS} {flags}")).await?;
        let impacts = items(&report["faults"]);
        ensure!(impacts.iter().all(|it| it["error"].is_null()), "{flags}: {}", report["faults"]);
        let most = |name| millis(1e3 * impacts.iter().map(|it| number(it, name)).fold(f64::NAN, f64::max));
        let causes =
            ["failed", "undetermined"].into_iter().flat_map(|it| report["ops"]["put"][it].as_object());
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
        let report = systems::report("Sheaf", &format!("{load} {TRANSACTIONS_FLAGS}")).await?;
        let kinds = report["ops"].as_object().into_iter().flat_map(|kinds| kinds.values());
        let rate = kinds.map(|kind| number(kind, "/per_second")).sum();
        table.push(vec![format!("`{load}`"), grouped(rate), systems::warnings(&[report])]);
    }
    Ok(table)
}

async fn operations(lines: &[&str]) -> Result<Table> {
    let mut table = header("arguments | figure | result");
    for line in lines {
        let operation = Operation::try_parse_from(["measure"].into_iter().chain(line.split(' ')))?;
        let (Summary(figures), mut name) = (operation.measure().await?, format!("`{line}`"));
        table.extend(
            figures.into_iter().map(|(figure, result)| vec![std::mem::take(&mut name), figure, result]),
        );
    }
    Ok(table)
}
