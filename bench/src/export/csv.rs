//! Reports as CSV. Times are seconds, and a figure that a run does not have is an empty cell.

use anyhow::Result;

use crate::{document::Labelled, record::Second, report::Report};

/// Returns a row for each second of each run.
pub(super) fn seconds(documents: &[Labelled]) -> Result<Vec<u8>> {
    let mut rows = Vec::new();
    for (label, run) in documents.iter().flat_map(Labelled::runs) {
        rows.extend(run.series.iter().map(|second| second_row(&label, run, second)));
    }
    table(rows)
}

/// Returns a row for each run.
pub(super) fn runs(documents: &[Labelled]) -> Result<Vec<u8>> {
    table(documents.iter().flat_map(Labelled::runs).map(|(label, run)| run_row(&label, run)).collect())
}

type Row = Vec<(&'static str, String)>;

fn second_row(label: &str, run: &Report, second: &Second) -> Row {
    let is_inside = |at_seconds: f64| (second.began_seconds()..second.at_seconds).contains(&at_seconds);
    let faults: Vec<_> =
        run.faults.iter().filter(|it| is_inside(it.at_seconds)).map(|it| it.text.as_str()).collect();
    let latency = |seconds| number(second.latency(seconds));
    vec![
        ("run", text(label)),
        ("at_seconds", number(Some(second.at_seconds))),
        ("length_seconds", number(Some(second.length_seconds))),
        ("is_warmup", second.is_warmup.to_string()),
        ("done_count", second.done_count.to_string()),
        ("failed_count", second.failed_count.to_string()),
        ("undetermined_count", second.undetermined_count.to_string()),
        ("bytes", second.bytes.to_string()),
        ("p50_seconds", latency(second.p50_seconds)),
        ("p95_seconds", latency(second.p95_seconds)),
        ("p99_seconds", latency(second.p99_seconds)),
        ("p999_seconds", latency(second.p999_seconds)),
        ("max_seconds", latency(second.max_seconds)),
        ("in_flight", second.in_flight.to_string()),
        ("lag_seconds", number(Some(second.lag_seconds))),
        ("faults", text(&faults.join("; "))),
    ]
}

fn run_row(label: &str, run: &Report) -> Row {
    let (meta, costs) = (&run.meta, &run.costs);
    vec![
        ("run", text(label)),
        ("date", text(meta.date.as_deref().unwrap_or_default())),
        ("system", meta.system.word()),
        ("store_builds", text(&meta.store_builds.join("; "))),
        ("requests", text(meta.requests.as_deref().unwrap_or_default())),
        ("loop_kind", text(&meta.loop_kind)),
        ("value_bytes", meta.value_bytes.to_string()),
        ("regions", meta.regions.to_string()),
        ("per_second", number(Some(run.per_second()))),
        ("error_count", number(Some(run.error_count()))),
        ("p50_seconds", number(run.quantile(0.5))),
        ("p99_seconds", number(run.p99())),
        ("max_seconds", number(run.quantile(1.0))),
        ("cpu_micros_per_op", number(costs.cpu_micros_per_op)),
        ("written_bytes_per_op", number(costs.written_bytes_per_op)),
        ("read_bytes_per_op", number(costs.read_bytes_per_op)),
        ("peak_memory_bytes", number(costs.total.peak_memory_bytes)),
        ("disk_bytes", number(costs.total.disk_bytes)),
        ("pending_compaction_bytes", number(costs.total.pending_compaction_bytes)),
        ("status", run.verdict.status().to_string()),
        ("notes", text(&run.verdict.notes.join("; "))),
        ("limit", text(run.bottleneck.limit.as_deref().unwrap_or_default())),
    ]
}

fn table(rows: Vec<Row>) -> Result<Vec<u8>> {
    let mut writer = csv::Writer::from_writer(Vec::new());
    if let Some(first) = rows.first() {
        writer.write_record(first.iter().map(|(header, _)| header))?;
    }
    for row in rows {
        writer.write_record(row.into_iter().map(|(_, cell)| cell))?;
    }
    Ok(writer.into_inner()?)
}

/// Returns a number to the millionth. Adding zero turns the negative zero of an empty sum into the usual one.
fn number(figure: Option<f64>) -> String {
    figure.map(|figure| ((figure * 1e6).round() / 1e6 + 0.0).to_string()).unwrap_or_default()
}

/// Returns a cell that a spreadsheet takes as text, and not as a formula. Some of them split cells at semicolons, too.
fn text(text: &str) -> String {
    let guard = |part: &str| {
        format!(
            "{}{part}",
            if part.trim_start_matches([' ', '"']).starts_with(['=', '+', '-', '@']) { "'" } else { "" }
        )
    };
    input::escaped(text).split(';').map(guard).collect::<Vec<_>>().join(";")
}
