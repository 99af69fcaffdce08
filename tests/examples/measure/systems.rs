//! Runs of `sheaf bench` against Sheaf, TiKV and etcd, and the page that gets their tables.

use std::{
    fs,
    path::Path,
    process::{Output, Stdio},
};

use anyhow::{Result, ensure};
use serde_json::Value;
use tests::results::{self, Origin, Table};
use tokio::process::Command;

pub(crate) const PAGE: &str = "docs/reference/benchmarks.md";

/// The names of the systems. In lower case they are the words of `--system`.
pub(crate) const SYSTEMS: [&str; 3] = ["Sheaf", "TiKV", "etcd"];

/// The number of runs of a short measurement.
pub(crate) const RUN_COUNT: u32 = 3;

/// Returns the places of the systems that are installed.
pub(crate) async fn installed() -> Result<Vec<usize>> {
    let mut systems = Vec::new();
    for (at, system) in SYSTEMS.iter().enumerate() {
        match bench(system, "put --spawn 3 --dry-run").await? {
            found if found.status.success() => systems.push(at),
            missing => print!("{system} is left out: {}", String::from_utf8_lossy(&missing.stderr)),
        }
    }
    Ok(systems)
}

async fn bench(system: &str, line: &str) -> Result<Output> {
    let line = format!("bench {line} --system {system} --quiet -o json");
    // Every second part lies between quotes, and is one word.
    let parts = line.split('\'').enumerate();
    let words =
        parts.flat_map(|(at, part)| if at % 2 == 0 { part.split_whitespace().collect() } else { vec![part] });
    Ok(Command::new(std::path::absolute(tests::binary()?)?)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .args(words)
        .output()
        .await?)
}

/// Returns the report of a run on stores of its own.
pub(crate) async fn report(system: &str, line: &str) -> Result<Value> {
    let ended = bench(system, line).await?;
    let report: Value = serde_json::from_slice(&ended.stdout).unwrap_or_default();
    ensure!(
        ended.status.success(),
        "{system}, {line}: {} {}",
        String::from_utf8_lossy(&ended.stderr),
        report["verdict"]["notes"]
    );
    Ok(report)
}

/// Returns the report at `path`, and measures first if there is none.
pub(crate) async fn kept_report(path: &Path, system: &str, line: &str) -> Result<Value> {
    if !path.exists() {
        fs::write(path, report(system, line).await?.to_string())?;
    }
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}

/// Prints a table, and puts it into its result file and its page.
pub(crate) fn publish(page: &Path, name: &str, origin: &Origin, table: &Table) -> Result<()> {
    println!("{}", results::markdown(table));
    results::publish(page, name, origin, table)
}

/// Returns the command line of this program.
pub(crate) fn own_command() -> String {
    format!("measure {}", Vec::from_iter(std::env::args().skip(1)).join(" "))
}

/// Returns the origin of one run of Sheaf on this machine, as a short load reports it.
pub(crate) async fn own_origin(command: String) -> Result<Origin> {
    Ok(origin(command, 1, &[("Sheaf", &report("Sheaf", "put --spawn 1 --warmup 0s --duration 1s").await?)]))
}

/// Returns the origin of a table, from one report of each system.
pub(crate) fn origin(command: String, run_count: u32, firsts: &[(&str, &Value)]) -> Origin {
    let version = |(system, report): &(&str, &Value)| {
        format!("{system} {}", text(report, "/meta/store_builds/0").split(' ').next().unwrap_or_default())
    };
    let first = firsts[0].1;
    let machine = format!(
        "{} cores ({}), {:.0} GiB, fsync {:.0} µs at p50",
        number(first, "/meta/host/cores"),
        text(first, "/meta/host/cpu_model"),
        number(first, "/meta/host/memory_bytes") / f64::from(1 << 30),
        number(first, "/meta/fsync/p50_seconds") * 1e6,
    );
    let versions = firsts.iter().map(version).collect::<Vec<_>>().join(", ");
    let commit = first["meta"]["commit"].as_str().unwrap_or_default().to_owned();
    Origin {
        command,
        versions,
        commit,
        date: format!("{:.10}", text(first, "/meta/date")),
        machine,
        run_count,
    }
}

/// Returns the kinds of the findings that are not in order.
pub(crate) fn warnings(reports: &[Value]) -> String {
    let findings = reports.iter().flat_map(|report| report["verdict"]["findings"].as_array()).flatten();
    let mut kinds: Vec<_> =
        findings.filter(|it| it["status"] != "ok").map(|it| text(it, "/kind").replace('_', " ")).collect();
    kinds.sort();
    kinds.dedup();
    kinds.join(", ")
}

pub(crate) fn median(figures: impl Iterator<Item = f64>) -> f64 {
    spread(figures)[1]
}

/// Returns the least figure, the median and the greatest.
pub(crate) fn spread(figures: impl Iterator<Item = f64>) -> [f64; 3] {
    let mut figures: Vec<_> = figures.collect();
    figures.sort_by(f64::total_cmp);
    let last = figures.len() - 1;
    [figures[0], f64::midpoint(figures[last / 2], figures[figures.len() / 2]), figures[last]]
}

pub(crate) fn millis(millis: f64) -> String {
    if millis.is_finite() {
        format!("{millis:.*} ms", if millis < 10.0 { 2 } else { 0 })
    } else {
        "-".to_owned()
    }
}

/// Returns a table without rows. Bars divide the names of its columns.
pub(crate) fn header(columns: &str) -> Table {
    vec![columns.split(" | ").map(str::to_owned).collect()]
}

/// Returns a figure of a report. It is not a number if the report lacks it.
pub(crate) fn number(report: &Value, pointer: &str) -> f64 {
    report.pointer(pointer).and_then(Value::as_f64).unwrap_or(f64::NAN)
}

pub(crate) fn text<'a>(report: &'a Value, pointer: &str) -> &'a str {
    report.pointer(pointer).and_then(Value::as_str).unwrap_or("unknown")
}

/// Formats a whole number with commas between thousands.
pub(crate) fn grouped(number: f64) -> String {
    let digits = format!("{number:.0}");
    let groups: Vec<_> = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy).collect();
    groups.join(",")
}
