//! A sweep for people.

use ctl::{
    Cell,
    Column::{Left, Right},
    Table,
};

use super::{Axis, Point, Spread, Sweep};
use crate::{
    figures::{float, rounded, short, whole},
    limits::P99_REQUESTS_MIN,
    report::{Report, Status},
};

/// The length of the bar of the highest p99, in characters.
const BAR_LEN_MAX: u64 = 24;

impl Axis {
    /// Returns the word for `--over`, which is also the name of the setting's flag.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Axis::Rate => "rate",
            Axis::Concurrency => "concurrency",
            Axis::ValueSize => "value-size",
            Axis::Regions => "regions",
        }
    }

    /// Returns the setting with a value, such as `rate 2,000`.
    pub(crate) fn with(self, value: u64) -> String {
        format!("{} {}", self.word(), ctl::count(value))
    }
}

impl Sweep {
    pub(crate) fn text(&self) -> String {
        let mut table = self.table();
        // The bars draw the curve. Their scale is logarithmic, and begins at half of the lowest p99.
        let p99s = || self.points.iter().map(|point| point.p99_seconds.map_or(f64::NAN, |p99| p99.median));
        let (base, top) = (p99s().fold(f64::NAN, f64::min) / 2.0, p99s().fold(f64::NAN, f64::max));
        if self.points.len() > 1 {
            table.columns.push(Left("p99, logarithmic"));
            for (row, p99) in table.rows.iter_mut().zip(p99s()) {
                let len = whole(float(BAR_LEN_MAX) * (p99 / base).ln() / (top / base).ln()).min(BAR_LEN_MAX);
                row.push((0..len).map(|_| '█').collect::<String>().into());
            }
        }
        [self.heading().join("\n"), table.to_string(), self.conclusions().join("\n")].join("\n\n")
    }

    /// Returns the lines that say what was measured, where and when.
    pub(crate) fn heading(&self) -> Vec<String> {
        let varied =
            self.over.map(|axis| format!("a sweep of --{}; the run with its lowest value had:", axis.word()));
        varied.into_iter().chain(self.runs().take(1).flat_map(Report::heading)).collect()
    }

    /// Returns a row for each point. The figures of several runs are medians, with their least and greatest one.
    pub(crate) fn table(&self) -> Table {
        let cell = |spread: Option<Spread>, format: fn(f64) -> String| match spread {
            None => "-".to_owned(),
            Some(Spread { median, min, max }) if min < max => {
                format!("{} ({} to {})", format(median), format(min), format(max))
            }
            Some(Spread { median, .. }) => format(median),
        };
        let row = |point: &Point| {
            let remark = match point.is_kept {
                Some(false) => ", target missed",
                None if self.p99_max_seconds.is_some() => ", too few requests",
                Some(true) | None => "",
            };
            [
                point.value.map_or_else(|| point.runs.len().to_string(), ctl::count),
                cell(point.per_second, rounded),
                cell(point.p50_seconds, short),
                cell(point.p99_seconds, short),
                cell(point.cpu_micros_per_op, |micros| short(micros / 1e6)),
                cell(point.messages_per_op, |count| format!("{count:.2}")),
                format!("{}{remark}", point.status),
            ]
            .map(Cell::from)
        };
        let first = Right(self.over.map_or("runs", Axis::word));
        let columns = [
            first,
            Right("ops/s"),
            Right("p50"),
            Right("p99"),
            Right("CPU per request"),
            Right("messages"),
            Left("verdict"),
        ];
        Table::new(columns, self.points.iter().map(row))
    }

    /// Returns the answer of the sweep, and the findings of its runs.
    pub(crate) fn conclusions(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for point in &self.points {
            let place =
                self.over.zip(point.value).map(|(axis, value)| axis.with(value) + ": ").unwrap_or_default();
            let mut findings: Vec<_> = point.runs.iter().flat_map(|run| &run.verdict.findings).collect();
            findings.retain(|finding| finding.status > Status::Ok);
            findings.sort_by_key(|finding| &finding.kind);
            findings.dedup_by_key(|finding| &finding.kind);
            lines.extend(findings.iter().map(|finding| format!("{place}{}", finding.text)));
            let wrong = point.runs.iter().find(|run| run.verdict.status() == Status::Violation);
            lines.extend(wrong.iter().flat_map(|run| run.verification_lines()));
        }
        lines.extend(self.stopped.iter().map(|reason| format!("runs are missing: {reason}")));
        lines.extend(self.answer());
        if let Some((rate, limit)) =
            self.first_miss().and_then(|point| point.value).zip(self.next_limit.as_ref())
        {
            lines.push(format!("at {} ops/s the limit was: {limit}", ctl::count(rate)));
        }
        lines.push(format!("verdict: {}", self.status()));
        lines
    }

    /// Returns the best value that keeps the p99, in a sentence, if the sweep has such a limit.
    pub(crate) fn answer(&self) -> Option<String> {
        let (axis, limit) = (self.over?, short(self.p99_max_seconds?));
        Some(match self.best_value {
            Some(rate) if axis == Axis::Rate => {
                format!("{} ops/s is the highest rate that meets a p99 of {limit}", ctl::count(rate))
            }
            Some(value) => {
                format!("{} has the highest throughput that meets a p99 of {limit}", axis.with(value))
            }
            None if self.points.iter().any(|point| point.p99_seconds.is_none()) => {
                let count = ctl::count(P99_REQUESTS_MIN);
                format!(
                    "no run meets a p99 of {limit}, but some were too short: a p99 needs {count} requests"
                )
            }
            None => format!("no run meets a p99 of {limit}"),
        })
    }
}
