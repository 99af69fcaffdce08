//! Reports as one page. It has no script, and its policy lets it load nothing.

use anyhow::Result;
use chart::colour;
use ctl::{
    Cell,
    Column::{Left, Right},
    Table,
};
use maud::{DOCTYPE, Markup, PreEscaped, html};

use super::plots::{self, Run};
use crate::{
    document::Labelled,
    figures::{or_dash, rounded, short, size},
    report::{Setting, Status},
    sweep::Sweep,
};

const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; img-src data:";

pub(super) fn page(documents: &[Labelled]) -> Result<Vec<u8>> {
    let runs: Vec<_> = documents.iter().flat_map(Labelled::runs).collect();
    let sweeps: Vec<_> = documents.iter().filter_map(Labelled::sweep).collect();
    let status = documents.iter().map(|it| it.document.status()).max().unwrap_or(Status::Ok);
    let headline = headline(&runs, &sweeps);
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta http-equiv="Content-Security-Policy" content=(POLICY);
                link rel="icon" href="data:,";
                title { (headline) }
                style { (PreEscaped(include_str!("page.css"))) (PreEscaped(switches(runs.len()))) }
            }
            body {
                header.(status.to_string()) {
                    h1 { (headline) " (" (status.to_string()) ")" }
                    @if let [only] = documents { p { (only.document.heading().join("\n")) } }
                }
                main {
                    (plots::of_sweeps(&sweeps, runs.len())?)
                    @for (at, (label, sweep)) in sweeps.iter().enumerate() { (sweep_table(label, sweep, runs.len() + at)) }
                    section #runs .wide { h2 { "Runs " small { "The boxes show and hide their lines." } } (run_table(&runs)) }
                    (plots::of_runs(&runs)?)
                    section #details .wide { h2 { "Verdicts, faults and events" } @for run in &runs { (details(run)) } }
                    section #costs .wide { h2 { "Costs " small { "Of all stores together." } } (table(&cost_table(&runs))) }
                    section #settings .wide { h2 { "Settings " small { "Those that differ are bold." } } (settings(&runs)) }
                }
            }
        }
    };
    Ok(input::escaped_lines(&page.into_string()).into_bytes())
}

fn headline(runs: &[Run<'_>], sweeps: &[(&str, &Sweep)]) -> String {
    match (runs, sweeps) {
        ([(_, run)], _) => {
            format!("{} ops/s with a p99 of {}", rounded(run.per_second()), or_dash(run.p99(), short))
        }
        (_, [(_, sweep)]) if sweep.runs().count() == runs.len() && sweep.answer().is_some() => {
            sweep.answer().unwrap_or_default()
        }
        _ => ctl::counted(runs.len() as u64, "run"),
    }
}

/// Returns the styles by which the box of each run hides everything of its colour.
fn switches(run_count: usize) -> String {
    let switch =
        |at| format!("body:has(#run-{at}:not(:checked)) [stroke='{}'] {{ display: none; }}\n", colour(at));
    (0..run_count).map(switch).collect()
}

fn sweep_table(label: &str, sweep: &Sweep, colour_number: usize) -> Markup {
    html! {
        section.sweep.wide {
            h2 { @if sweep.over.is_some() { span style={ "color: " (colour(colour_number)) } { "● " } } (label) }
            (table(&sweep.table()))
            p { (sweep.conclusions().join("\n")) }
        }
    }
}

fn run_table(runs: &[Run<'_>]) -> Markup {
    html! {
        table {
            tr { @for header in ["run", "system"] { th.words { (header) } }
                 @for header in ["ops/s", "p50", "p99", "max", "errors"] { th { (header) } }
                 @for header in ["verdict", "date"] { th.words { (header) } } }
            @for (at, (label, run)) in runs.iter().enumerate() {
                @let status = run.verdict.status().to_string();
                tr {
                    td.words {
                        label {
                            input #{ "run-" (at) } type="checkbox" checked style={ "accent-color: " (colour(at)) };
                            " " (label)
                        }
                    }
                    td.words { (run.meta.system.to_string()) }
                    td { (rounded(run.per_second())) }
                    @for time in [run.quantile(0.5), run.p99(), run.quantile(1.0)] { td { (or_dash(time, short)) } }
                    td { (rounded(run.error_count())) }
                    td.words.(status) { (status) }
                    td.words { (run.meta.date.as_deref().unwrap_or("-")) }
                }
            }
        }
    }
}

fn cost_table(runs: &[Run<'_>]) -> Table {
    let row = |(label, run): &Run<'_>| {
        let (costs, total) = (&run.costs, run.costs.total);
        let cpu = or_dash(costs.cpu_micros_per_op, |micros| short(micros / 1e6));
        let [written, read, memory, disk, pending] = [
            costs.written_bytes_per_op,
            costs.read_bytes_per_op,
            total.peak_memory_bytes,
            total.disk_bytes,
            total.pending_compaction_bytes,
        ]
        .map(|bytes| or_dash(bytes, size));
        [
            label.clone(),
            cpu,
            written,
            read,
            or_dash(costs.written_per_user_byte, |ratio| format!("{ratio:.1}")),
            memory,
            disk,
            pending,
        ]
        .map(Cell::from)
    };
    let columns = [
        Left("run"),
        Right("CPU per request"),
        Right("written per request"),
        Right("read per request"),
        Right("written per byte"),
        Right("peak memory"),
        Right("on disk"),
        Right("pending compactions"),
    ];
    Table::new(columns, runs.iter().map(row))
}

fn details((label, run): &Run<'_>) -> Markup {
    let mut faults = run.fault_table();
    for (number, row) in (1..).zip(&mut faults.rows) {
        row[1] = format!("{number}. {}", row[1].text()).into();
    }
    let events = run
        .events
        .iter()
        .map(|it| [format!("{:.1}s", run.since_warmup(it.at_seconds)), it.text.clone()].map(Cell::from));
    html! {
        h3 { (label) ": " (run.verdict.status().to_string()) }
        ul {
            @for (at, note) in run.verdict.notes.iter().enumerate() {
                li class=[run.verdict.findings.get(at).map(|it| it.status.to_string())] { (note) }
            }
        }
        @for line in run.bottleneck.lines() { p { (line) } }
        @if run.verification.is_some() { pre { (run.verification_lines().join("\n")) } }
        @if !run.faults.is_empty() { (table(&faults)) }
        @if !run.events.is_empty() {
            details {
                summary { (ctl::counted(run.events.len() as u64, "event")) }
                (table(&Table::new([Right("at"), Left("event")], events)))
            }
        }
    }
}

fn settings(runs: &[Run<'_>]) -> Markup {
    let reports: Vec<_> = runs.iter().map(|(_, run)| *run).collect();
    let mut commands: Vec<_> = reports.iter().map(|run| run.command()).collect();
    commands.dedup();
    html! {
        table {
            tr { th {} @for (label, _) in runs { th.words { (label) } } }
            @for setting in Setting::all(&reports) {
                tr.differs[setting.differs()] {
                    th.words { (setting.name) }
                    @if setting.values.iter().all(|value| *value == setting.values[0]) {
                        td.words colspan=(runs.len()) { (setting.values[0].as_deref().unwrap_or("-")) }
                    } @else {
                        @for value in &setting.values { td.words { (value.as_deref().unwrap_or("-")) } }
                    }
                }
            }
        }
        h3 { "Commands" }
        pre { (commands.join("\n")) }
    }
}

fn table(table: &Table) -> Markup {
    html! {
        table {
            tr { @for column in &table.columns { th.words[matches!(column, Left(_))] { (column.name()) } } }
            @for row in &table.rows {
                tr { @for (column, cell) in table.columns.iter().zip(row) { td.words[matches!(column, Left(_))] { (cell.text()) } } }
            }
        }
    }
}
