//! Runs of `sheaf bench` against Sheaf, TiKV and etcd, and the page that gets their tables.

use std::{fs, path::Path, process::Output};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tokio::process::Command;

/// The names of the systems. In lower case they are the words of `--system`.
pub(crate) const SYSTEMS: [&str; 3] = ["Sheaf", "TiKV", "etcd"];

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
    Ok(Command::new(tests::binary()?).args(line.split(' ')).kill_on_drop(true).output().await?)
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

/// Replaces the part of a page that a command writes. `None` only checks that the page has such a part.
pub(crate) fn write_page(path: &Path, command: &str, text: Option<&str>) -> Result<()> {
    let page = fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
    let (start, end) = (
        format!("<!-- `{command}` writes from here. -->\n"),
        format!("<!-- `{command}` writes up to here. -->"),
    );
    let parts = page.split_once(&start).and_then(|(head, rest)| Some((head, rest.split_once(&end)?.1)));
    let (head, tail) = parts.context("the page has no place for the table")?;
    text.map_or(Ok(()), |text| Ok(fs::write(path, [head, &start, text, &end, tail].concat())?))
}

/// Returns the versions of the systems, the date and the machine, from one report of each system.
pub(crate) fn setting(firsts: &[(&str, &Value)]) -> String {
    let version = |(system, report): &(&str, &Value)| {
        format!("{system} {}", text(report, "/meta/store_builds/0").split(' ').next().unwrap_or_default())
    };
    let first = firsts[0].1;
    format!(
        "{}, on {:.10}: {} cores ({}), {:.0} GiB, fsync {:.0} µs at p50.",
        firsts.iter().map(version).collect::<Vec<_>>().join(", "),
        text(first, "/meta/date"),
        number(first, "/meta/host/cores"),
        text(first, "/meta/host/cpu_model"),
        number(first, "/meta/host/memory_bytes") / f64::from(1 << 30),
        number(first, "/meta/fsync/p50_seconds") * 1e6,
    )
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

pub(crate) fn millis(millis: f64) -> String {
    if millis.is_finite() {
        format!("{millis:.*} ms", if millis < 10.0 { 2 } else { 0 })
    } else {
        "-".to_owned()
    }
}

pub(crate) fn table_line(cells: &[String]) -> String {
    format!("| {} |\n", cells.join(" | ")).replace("  |", " |")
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
