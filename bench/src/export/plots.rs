//! The charts of the page, each in a section of its own.

use anyhow::Result;
use chart::{Annotation, Chart, Line, Scale, Spot};
use maud::{Markup, html};

use crate::{
    figures::{float, rounded, short, size},
    record::Second,
    report::Report,
    sweep::{Axis, Point, Spread, Sweep},
};

const SIZE: (u32, u32) = (640, 300);

const TIME: Scale = Scale {
    name: "seconds after the warm-up",
    is_logarithmic: false,
    format: |it| format!("{}", (it * 10.0).round() / 10.0 + 0.0),
};
const RATE: Scale = Scale { name: "requests per second", is_logarithmic: false, format: rounded };
const LATENCY: Scale = Scale { name: "response time", is_logarithmic: true, format: short };
const GAP: Scale = Scale { name: "time without a success", ..LATENCY };
const CPU: Scale = Scale { name: "CPU per request", ..LATENCY };
const MESSAGES: Scale = Scale { name: "messages per request", ..TIME };
const BYTES: Scale = Scale { name: "bytes to rewrite", is_logarithmic: false, format: size };
/// A percentile as the number of requests of which one is slower.
const PERCENTILE: Scale = Scale {
    name: "percentile",
    is_logarithmic: true,
    format: |one_in| format!("p{}", (1e7 - 1e7 / one_in).round() / 1e5),
};

/// A run on the page. Its place among all runs is the number of its colour.
pub(super) type Run<'a> = (String, &'a Report);

/// The name of a sweep's line, whether it is faint, and the place of each point on it.
type Curve<'a> = (&'a str, bool, &'a dyn Fn(&Point) -> Option<Spot>);

/// Returns the charts in which the runs lie over one another.
pub(super) fn of_runs(runs: &[Run<'_>]) -> Result<Markup> {
    let lines = |name: &str, is_faint, worst, points: &dyn Fn(&Report) -> Vec<Spot>| -> Vec<Line> {
        let line = |(colour, (label, run)): (usize, &Run<'_>)| Line {
            label: format!("{label}, {name}"),
            colour,
            is_faint,
            points: points(run),
            worst,
        };
        runs.iter().enumerate().map(line).collect()
    };
    let seconds = |run: &Report, figure: fn(&Second) -> Option<f64>| {
        run.series
            .iter()
            .filter(|it| it.is_whole())
            .map(|it| (run.since_warmup(it.at_seconds - it.length_seconds / 2.0), figure(it)))
            .collect()
    };
    let over_time = |y, lines: Vec<Vec<Line>>| Chart {
        size: SIZE,
        x: TIME,
        x_range: None,
        y,
        lines: lines.into_iter().flatten().collect(),
        marks: annotations(runs),
        shaded_until: Some(0.0),
    };
    let errors = |run: &Report| match run.error_count() > 0.0 {
        true => seconds(run, |it| Some(float(it.error_count()) / it.length_seconds)),
        false => Vec::new(),
    };
    let successes = lines("successes", false, f64::min, &|run| seconds(run, |it| Some(it.per_second())));
    let p50 = lines("p50", true, f64::max, &|run| seconds(run, |it| it.latency(it.p50_seconds)));
    let p99 = lines("p99", false, f64::max, &|run| seconds(run, |it| it.latency(it.p99_seconds)));
    let gaps = lines("longest wait", false, f64::max, &|run| {
        seconds(run, |it| it.longest_gap.map(|gap| gap.seconds))
    });
    let debt = |run: &Report| {
        run.costs
            .pending_compactions
            .iter()
            .map(|(at, bytes)| (run.since_warmup(*at), Some(*bytes)))
            .collect()
    };
    let has_debt =
        runs.iter().flat_map(|(_, run)| &run.costs.pending_compactions).any(|(_, bytes)| *bytes > 0.0);
    let curve = Chart {
        size: SIZE,
        x: PERCENTILE,
        x_range: None,
        y: LATENCY,
        lines: lines("all requests", false, f64::max, &percentiles),
        marks: Vec::new(),
        shaded_until: None,
    };
    let throughput = over_time(RATE, vec![lines("errors", true, f64::max, &errors), successes]);
    let pending = over_time(BYTES, vec![lines("pending", false, f64::max, &debt)]);
    Ok(html! {
        (section("throughput", "Throughput", "Thin lines are errors. Numbers mark faults, and ticks events.", &throughput)?)
        (section("latency", "Latency", "p99 of each second; thin lines are p50.", &over_time(LATENCY, vec![p50, p99]))?)
        (section("percentiles", "Percentiles", "Of all requests after the warm-up.", &curve)?)
        (section("gaps", "Longest wait for a success", "Of any region, in each second.", &over_time(GAP, vec![gaps]))?)
        @if has_debt { (section("debt", "Pending compactions", "Of all stores.", &pending)?) }
    })
}

/// Returns the response time at each percentile, in steps that are even on the chart.
fn percentiles(run: &Report) -> Vec<Spot> {
    let (distribution, count) = (run.distribution(), run.ops.values().map(|it| float(it.count)).sum::<f64>());
    let point = |one_in: f64| {
        let at = distribution.partition_point(|(_, no_slower)| *no_slower < 1.0 - 1.0 / one_in);
        (one_in, distribution.get(at).map(|(seconds, _)| *seconds))
    };
    (0..)
        .map(|step| 10_f64.powf(f64::from(step) / 20.0))
        .take_while(|one_in| *one_in <= count)
        .map(point)
        .collect()
}

fn annotations(runs: &[Run<'_>]) -> Vec<Annotation> {
    let mut annotations = Vec::new();
    for (colour, (label, run)) in runs.iter().enumerate() {
        let annotation = |at_seconds, flag, text| Annotation {
            x: run.since_warmup(at_seconds),
            colour,
            flag,
            text: format!("{label}: {text}"),
        };
        let end_seconds = run.series.last().map_or(0.0, |last| last.at_seconds);
        annotations.extend(
            run.events
                .iter()
                .filter(|it| it.at_seconds <= end_seconds)
                .map(|it| annotation(it.at_seconds, None, &it.text)),
        );
        annotations.extend(
            (1..)
                .zip(&run.faults)
                .map(|(number, it)| annotation(it.at_seconds, Some(format!("{number}")), &it.text)),
        );
    }
    annotations
}

/// Returns the curves of all sweeps. Their colours follow those of the runs.
pub(super) fn of_sweeps(sweeps: &[(&str, &Sweep)], run_count: usize) -> Result<Markup> {
    let p50 = |point: &Point| Some((median(point.per_second)?, median(point.p50_seconds)));
    let p99 = |point: &Point| Some((median(point.per_second)?, median(point.p99_seconds)));
    let curve =
        sweep_chart(sweeps, run_count, (RATE, LATENCY), None, &[("p50", true, &p50), ("p99", false, &p99)]);
    Ok(html! {
        (section("curve", "Latency against throughput", "p99; thin lines are p50.", &curve)?)
        @for (id, title, chart) in by_setting(sweeps, run_count) { (section(&id, &title, "", &chart)?) }
    })
}

/// Returns the throughput and the costs of a request by each setting, with ids and titles.
pub(super) fn by_setting(sweeps: &[(&str, &Sweep)], first_colour: usize) -> Vec<(String, String, Chart)> {
    let rate = |point: &Point| Some((float(point.value?), median(point.per_second)));
    let cpu = |point: &Point| {
        Some((float(point.value?), median(point.cpu_micros_per_op).map(|micros| micros / 1e6)))
    };
    let messages = |point: &Point| Some((float(point.value?), median(point.messages_per_op)));
    let figures: [(_, _, _, Curve<'_>); 3] = [
        ("", "Throughput", RATE, ("successes", false, &rate)),
        ("-cpu", "CPU time", CPU, ("CPU", false, &cpu)),
        ("-messages", "Messages", MESSAGES, ("messages", false, &messages)),
    ];
    let axes = [
        (Axis::Rate, "offered rate"),
        (Axis::Concurrency, "concurrency"),
        (Axis::ValueSize, "value size in bytes"),
        (Axis::Regions, "regions"),
    ];
    let mut charts = Vec::new();
    for (axis, name) in axes {
        let x = Scale { name, is_logarithmic: axis != Axis::Rate, format: rounded };
        charts.extend(figures.map(|(suffix, title, y, curve)| {
            (
                format!("{}{suffix}", axis.word()),
                format!("{title} by {name}"),
                sweep_chart(sweeps, first_colour, (x, y), Some(axis), &[curve]),
            )
        }));
    }
    charts
}

fn sweep_chart(
    sweeps: &[(&str, &Sweep)],
    first_colour: usize,
    (x, y): (Scale, Scale),
    over: Option<Axis>,
    curves: &[Curve<'_>],
) -> Chart {
    let is_shown = |sweep: &Sweep| sweep.over.is_some() && over.is_none_or(|axis| sweep.over == Some(axis));
    let mut lines = Vec::new();
    for (colour, (label, sweep)) in (first_colour..).zip(sweeps).filter(|(_, (_, sweep))| is_shown(sweep)) {
        lines.extend(curves.iter().map(|(name, is_faint, point)| Line {
            label: format!("{label}, {name}"),
            colour,
            is_faint: *is_faint,
            points: sweep.points.iter().filter_map(point).collect(),
            worst: f64::max,
        }));
    }
    Chart { size: SIZE, x, x_range: None, y, lines, marks: Vec::new(), shaded_until: None }
}

fn median(spread: Option<Spread>) -> Option<f64> {
    spread.map(|spread| spread.median)
}

fn section(id: &str, title: &str, remark: &str, chart: &Chart) -> Result<Markup> {
    Ok(
        html! { @if let Some(svg) = chart.draw()? { section id=(id) { h2 { (title) " " small { (remark) } } (svg) } } },
    )
}
