//! The curve of `make bench`: the cost of a request by the number of regions over which the same keys are spread.

use std::{fs, path::PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::results;

use crate::systems::{self, PAGE, RUN_COUNT, grouped, header, number};

const TABLE: &str = "regions";

/// The name and the flags of each load.
const LOADS: [(&str, &str); 4] = [
    ("puts, 512 in flight", "--workload put --concurrency 512"),
    ("gets, 512 in flight", "--workload get --concurrency 512"),
    ("300 puts a second", "--workload put --rate 300"),
    ("300 gets a second", "--workload get --rate 300"),
];

#[derive(clap::Args)]
pub(crate) struct Options {
    #[arg(long, default_value = "1,100,1k,10k,100k")]
    regions: String,
    /// The length of each run.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// The page whose table is replaced. The picture `regions.svg` lies beside it.
    #[arg(long, default_value = PAGE)]
    page: PathBuf,
}

pub(crate) async fn measure(Options { regions, seconds, page }: &Options) -> Result<()> {
    results::check_place(page, TABLE)?;
    let line = format!(
        "sweep --spawn 3 --keys 100k --over regions --values {regions} --warmup 5s --duration {seconds}s --runs {RUN_COUNT}"
    );
    let folder = tempfile::tempdir()?;
    let mut table =
        header("load | regions | per second | p99 | CPU per request | messages per request | warnings");
    let mut run = Value::Null;
    for (name, flags) in LOADS {
        let sweep = systems::report("Sheaf", &format!("{line} {flags}")).await?;
        fs::write(folder.path().join(name), sweep.to_string())?;
        let points = sweep["points"].as_array().context("a sweep has points")?;
        table
            .extend(points.iter().enumerate().map(|(at, point)| row(if at == 0 { name } else { "" }, point)));
        run = sweep["points"][0]["runs"][0].clone();
        println!("measured: {name}");
    }
    let mut report = tests::Verb::command()?;
    report.current_dir(&folder).args(["bench", "report"]).args(LOADS.map(|(name, _)| name));
    let drawn =
        report.arg("--svg").arg(std::path::absolute(page.with_file_name("regions.svg"))?).output().await?;
    ensure!(drawn.status.success(), "{}", String::from_utf8_lossy(&drawn.stderr));
    let origin =
        systems::origin(format!("sheaf bench {line} --workload put|get"), RUN_COUNT, &[("Sheaf", &run)]);
    systems::publish(page, TABLE, &origin, &table)
}

fn row(name: &str, point: &Value) -> Vec<String> {
    vec![
        name.to_owned(),
        grouped(number(point, "/value")),
        grouped(number(point, "/per_second/median")),
        systems::millis(1e3 * number(point, "/p99_seconds/median")),
        format!("{} µs", grouped(number(point, "/cpu_micros_per_op/median"))),
        format!("{:.2}", number(point, "/messages_per_op/median")),
        systems::warnings(point["runs"].as_array().map_or(&[], Vec::as_slice)),
    ]
}
