//! The charts of a history, with its events as ticks above them.

use std::{collections::BTreeMap, time::Duration};

use chart::{Annotation, Chart, Scale, Spot};
use serde_json::{Value, json};

use crate::{
    Code, Failure, Result, events,
    history::{History, Line},
    units,
};

/// A chart of this size is readable on a phone.
const SIZE: (u32, u32) = (440, 230);

/// Events share a tick if they lie within this part of the axis, and a tick names this many of them.
const TICK_COUNT_MAX: u32 = 80;
const TICK_TEXTS_MAX: usize = 6;

/// The numbers of the colours.
const BLUE: usize = 0;
const ORANGE: usize = 1;
const RED: usize = 4;
const GREY: usize = 9;

const RATE: Scale = Scale { name: "per second", is_logarithmic: false, format: units::rate };
const LATENCY: Scale = Scale { name: "milliseconds", is_logarithmic: true, format: number };

/// The label of a line, its colour, true if it is faint, and its height.
type Series = (&'static str, usize, bool, fn(&Line) -> Option<f64>);

/// The title of each chart, its scale, and its lines. A chart without a scale shows bytes.
const CHARTS: [(&str, Option<Scale>, &[Series]); 6] = [
    (
        "Throughput",
        Some(RATE),
        &[
            ("writes", BLUE, false, |it| Some(it.writes.per_second)),
            ("reads", ORANGE, false, |it| Some(it.reads.per_second)),
        ],
    ),
    (
        "Latency",
        Some(LATENCY),
        &[
            ("write p99", BLUE, false, |it| Some(1e3 * it.writes.p99_seconds?)),
            ("write p50", BLUE, true, |it| Some(1e3 * it.writes.p50_seconds?)),
            ("read p99", ORANGE, false, |it| Some(1e3 * it.reads.p99_seconds?)),
            ("read p50", ORANGE, true, |it| Some(1e3 * it.reads.p50_seconds?)),
        ],
    ),
    ("Errors", Some(RATE), &[("errors and redirects", RED, false, |it| Some(it.errors_per_second))]),
    ("Used disk", None, &[("all files", BLUE, false, |it| Some(it.used_bytes as f64))]),
    ("Free disk", None, &[("of the fullest store", BLUE, false, |it| Some(it.free_bytes_min as f64))]),
    (
        "Pending compactions",
        None,
        &[("to rewrite", BLUE, false, |it| Some(it.pending_compaction_bytes as f64))],
    ),
];

/// Returns each chart with its title and legend. One without a point has no `svg`.
pub(super) fn draw(history: &History, events: &[events::Line]) -> Result<Vec<Value>> {
    let (name, unit) =
        if history.span > Duration::from_hours(2) { ("hours ago", 3_600.0) } else { ("minutes ago", 60.0) };
    let (x, lines) = (Scale { name, is_logarithmic: false, format: |it| number(it.abs()) }, history.lines());
    let x_of = |age: Duration| -age.min(history.span).as_secs_f64() / unit;
    let draw = |(title, scale, series): (&str, Option<Scale>, &[Series])| {
        let heights = series.iter().flat_map(|(.., height)| lines.iter().filter_map(height));
        let (y, y_unit) =
            scale.map_or_else(|| bytes_up_to(heights.fold(0.0, f64::max)), |scale| (scale, 1.0));
        let line_of = |(label, colour, is_faint, height): &Series| {
            let mut points: Vec<Spot> = Vec::new();
            for (at, line) in lines.iter().enumerate() {
                // No store ran in between.
                if at > 0 && Duration::from_millis(line.at.0 - lines[at - 1].at.0) > history.step {
                    points.push((x_of(line.at.age()), None));
                }
                let middle = line.at.age().saturating_sub(history.step / 2);
                points.push((x_of(middle), height(line).map(|height| height / y_unit)));
            }
            chart::Line {
                label: (*label).to_owned(),
                colour: *colour,
                is_faint: *is_faint,
                points,
                worst: f64::max,
            }
        };
        let chart = Chart {
            size: SIZE,
            x,
            x_range: Some(x_of(history.span)..0.0),
            y,
            lines: series.iter().map(line_of).collect(),
            marks: annotations(events, history.span, x_of),
            shaded_until: None,
        };
        let svg =
            chart.draw().map_err(|error| Failure::new(Code::Failed, format!("draw a chart: {error}")))?;
        let legend = series.iter().map(|(label, colour, is_faint, _)| {
            json!({ "label": label, "colour": chart::colour(*colour), "is_faint": is_faint })
        });
        Ok(
            json!({ "title": title, "legend": legend.collect::<Vec<_>>(), "svg": svg.map(|svg| svg.into_string()) }),
        )
    };
    CHARTS.into_iter().map(draw).collect()
}

fn annotations(events: &[events::Line], span: Duration, x_of: impl Fn(Duration) -> f64) -> Vec<Annotation> {
    let mut ticks = BTreeMap::<u128, Vec<&events::Line>>::new();
    for event in events {
        ticks.entry(u128::from(event.at.0) / (span / TICK_COUNT_MAX).as_millis()).or_default().push(event);
    }
    let annotation = |mut close: Vec<&events::Line>| {
        close.sort_by_key(|event| !event.is_warning);
        let mut texts: Vec<_> = close.iter().take(TICK_TEXTS_MAX).map(|event| event.text.clone()).collect();
        texts.extend(
            (close.len() > TICK_TEXTS_MAX).then(|| format!("and {} more", close.len() - TICK_TEXTS_MAX)),
        );
        let colour = if close[0].is_warning { RED } else { GREY };
        Annotation { x: x_of(close[0].at.age()), colour, flag: None, text: texts.join("\n") }
    };
    ticks.into_values().map(annotation).collect()
}

/// Returns a scale with round marks for this many bytes, and the bytes of its unit.
fn bytes_up_to(highest: f64) -> (Scale, f64) {
    let units = [("TiB", 40), ("GiB", 30)].map(|(name, power)| (name, 2_f64.powi(power)));
    let (name, unit) = units.into_iter().find(|(_, unit)| highest >= *unit).unwrap_or(("MiB", 1_048_576.0));
    (Scale { name, is_logarithmic: false, format: number }, unit)
}

fn number(value: f64) -> String {
    ((value * 100.0).round() / 100.0).to_string()
}
