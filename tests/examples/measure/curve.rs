//! The curve of `make bench`: the cost of a request by the number of regions over which the same keys are spread.

use std::{fs, path::PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tokio::process::Command;

use crate::systems::{self, grouped, number, write_page};

const COMMAND: &str = "make bench-curve";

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
    #[arg(long, default_value = "docs/reference/benchmarks.md")]
    page: PathBuf,
}

pub(crate) async fn measure(Options { regions, seconds, page }: &Options) -> Result<()> {
    write_page(page, COMMAND, None)?;
    let line = format!(
        "sweep --spawn 3 --keys 100k --over regions --values {regions} --warmup 5s --duration {seconds}s"
    );
    let (folder, mut rows, mut setting) = (tempfile::tempdir()?, String::new(), String::new());
    for (name, flags) in LOADS {
        let sweep = systems::report("Sheaf", &format!("{line} {flags}")).await?;
        fs::write(folder.path().join(name), sweep.to_string())?;
        let points = sweep["points"].as_array().context("a sweep has points")?;
        setting = systems::setting(&[("Sheaf", &points[0]["runs"][0])]);
        let own: String = points
            .iter()
            .enumerate()
            .map(|(at, point)| row(if at == 0 { name } else { "" }, point))
            .collect();
        print!("{own}");
        rows += &own;
    }
    let mut report = Command::new(fs::canonicalize(tests::binary()?)?);
    report.current_dir(&folder).args(["bench", "report"]).args(LOADS.map(|(name, _)| name));
    let drawn =
        report.arg("--svg").arg(std::path::absolute(page.with_file_name("regions.svg"))?).output().await?;
    ensure!(drawn.status.success(), "{}", String::from_utf8_lossy(&drawn.stderr));
    let table = format!(
        "\n{setting} One run each of\n`sheaf bench {line} --workload put|get`.\n\n\
         | load | regions | per second | p99 | CPU per request | messages per request | warnings |\n\
         | --- | ---: | ---: | ---: | ---: | ---: | --- |\n{rows}\n"
    );
    write_page(page, COMMAND, Some(&table))
}

fn row(name: &str, point: &Value) -> String {
    systems::table_line(&[
        name.to_owned(),
        grouped(number(point, "/value")),
        grouped(number(point, "/per_second/median")),
        systems::millis(1e3 * number(point, "/p99_seconds/median")),
        format!("{} µs", grouped(number(point, "/cpu_micros_per_op/median"))),
        format!("{:.2}", number(point, "/messages_per_op/median")),
        systems::warnings(point["runs"].as_array().map_or(&[], Vec::as_slice)),
    ])
}
