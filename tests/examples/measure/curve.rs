//! The sweep over regions: the cost of a request by the number of regions over which the same keys are spread.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::results::Table;

use crate::systems::{self, grouped, header, number};

pub(crate) const FLAGS: &str = "sweep --spawn 3 --keys 100k --over regions --values 1,100,1k,10k,100k --warmup 5s --duration 10s --runs 3";

/// The name and the flags of each load.
const LOADS: [(&str, &str); 4] = [
    ("puts, 512 in flight", "--workload put --concurrency 512"),
    ("gets, 512 in flight", "--workload get --concurrency 512"),
    ("300 puts a second", "--workload put --rate 300"),
    ("300 gets a second", "--workload get --rate 300"),
];

/// Returns the table, and draws `regions.svg` beside the page.
pub(crate) async fn measure(page: &Path) -> Result<Table> {
    let folder = tempfile::tempdir()?;
    let mut table =
        header("load | regions | per second | p99 | CPU per request | messages per request | warnings");
    for (name, flags) in LOADS {
        let sweep = systems::report("Sheaf", &format!("{FLAGS} {flags}")).await?;
        fs::write(folder.path().join(name), sweep.to_string())?;
        let points = sweep["points"].as_array().context("a sweep has points")?;
        table
            .extend(points.iter().enumerate().map(|(at, point)| row(if at == 0 { name } else { "" }, point)));
        println!("measured: {name}");
    }
    let mut report = tests::Verb::command()?;
    report.current_dir(&folder).args(["bench", "report"]).args(LOADS.map(|(name, _)| name));
    let drawn =
        report.arg("--svg").arg(std::path::absolute(page.with_file_name("regions.svg"))?).output().await?;
    ensure!(drawn.status.success(), "{}", String::from_utf8_lossy(&drawn.stderr));
    Ok(table)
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
