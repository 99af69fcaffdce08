//! Several runs: those of one plan, or those of each value of a setting. Their report is JSON of the schema
//! `sheaf.bench.sweep/v1`.

mod text;

use std::time::Duration;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::{
    figures::{float, median, whole},
    limits::{SWEEP_POINTS_MAX, SWEEP_RATIO},
    report::{Report, Status},
};

pub(crate) const SCHEMA: &str = "sheaf.bench.sweep/v1";

/// A setting that a sweep varies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Axis {
    Rate,
    Concurrency,
    ValueSize,
    Regions,
}

/// The runs to make.
#[derive(Clone, Debug)]
pub(crate) struct Course {
    /// Absent: all runs are alike.
    pub(crate) axis: Option<Axis>,
    /// The values of the setting, or the first rate of a search.
    pub(crate) values: Vec<u64>,
    pub(crate) is_search: bool,
    pub(crate) p99_max: Option<Duration>,
    pub(crate) run_count: u16,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Sweep {
    pub(crate) schema: String,
    pub(crate) over: Option<Axis>,
    pub(crate) p99_max_seconds: Option<f64>,
    /// The value with the highest throughput among those that keep the p99. Of rates, only those count below which none fails.
    pub(crate) best_value: Option<u64>,
    /// The bottleneck at the lowest rate that misses the p99.
    #[serde(default)]
    pub(crate) next_limit: Option<String>,
    /// The reason why runs are missing.
    pub(crate) stopped: Option<String>,
    /// In the order of their values.
    pub(crate) points: Vec<Point>,
}

/// The runs of one value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Point {
    pub(crate) value: Option<u64>,
    pub(crate) per_second: Option<Spread>,
    pub(crate) p50_seconds: Option<Spread>,
    pub(crate) p99_seconds: Option<Spread>,
    pub(crate) cpu_micros_per_op: Option<Spread>,
    pub(crate) messages_per_op: Option<Spread>,
    /// The worst status of the runs.
    pub(crate) status: Status,
    /// True if the median p99 is within the limit, and every run is a result that has reached its rate and can sustain it.
    /// Absent: there is no limit, or such runs have too few requests for a p99.
    pub(crate) is_kept: Option<bool>,
    pub(crate) runs: Vec<Report>,
}

/// A figure of several runs.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

/// Makes the runs of a course. `measure` gets the value and the number of each one. An error ends the sweep, and is its
/// result only if there is no run to report.
pub(crate) async fn sweep(
    course: &Course,
    mut measure: impl AsyncFnMut(u64, u16) -> Result<Report>,
) -> Result<Sweep> {
    let p99_max_seconds = course.p99_max.map(|p99| p99.as_secs_f64());
    let mut sweep = Sweep {
        schema: SCHEMA.to_owned(),
        over: course.axis,
        p99_max_seconds,
        best_value: None,
        next_limit: None,
        stopped: None,
        points: Vec::new(),
    };
    let mut values = course.values.clone();
    'course: while !values.is_empty() {
        // The values take turns, so that a drift of the machine hits all alike.
        for (number, value) in
            (1..=course.run_count).flat_map(|number| values.iter().map(move |value| (number, *value)))
        {
            match measure(value, number).await {
                Ok(report) if !report.verdict.was_interrupted => {
                    sweep.add(course.axis.map(|_| value), report)
                }
                Ok(report) if sweep.points.is_empty() || report.verdict.status() == Status::Violation => {
                    sweep.add(course.axis.map(|_| value), report);
                    sweep.stopped = Some("interrupted".to_owned());
                }
                Ok(_) => sweep.stopped = Some("interrupted".to_owned()),
                Err(error) if sweep.points.is_empty() => return Err(error),
                Err(error) => {
                    sweep.stopped = Some(format!("{error:#}").trim_start_matches("error: ").to_owned())
                }
            }
            if sweep.stopped.is_some() {
                break 'course;
            }
        }
        // A rate with too few requests has not failed, so the search goes on above it.
        let tried: Vec<_> =
            sweep.points.iter().filter_map(|it| Some((it.value?, it.is_kept != Some(false)))).collect();
        let has_few = |run: &Report| run.p99().is_none() && run.verdict.unsent == 0;
        let is_too_low = |rate: u64| {
            sweep.points.iter().all(|it| Some(rate) < it.value) && sweep.runs().take(1).any(has_few)
        };
        values = next_rate(&tried)
            .filter(|rate| course.is_search && tried.len() < SWEEP_POINTS_MAX && !is_too_low(*rate))
            .into_iter()
            .collect();
    }
    sweep.best_value = sweep.best().and_then(|point| point.value);
    sweep.next_limit = sweep.first_miss().and_then(|point| point.runs.last()?.bottleneck.limit.clone());
    Ok(sweep)
}

impl Sweep {
    pub(crate) fn runs(&self) -> impl Iterator<Item = &Report> {
        self.points.iter().flat_map(|point| &point.runs)
    }

    /// Returns the status of all runs together. A sweep of rates goes beyond the cluster's limit on purpose.
    pub(crate) fn status(&self) -> Status {
        let worst =
            |points: &[Point]| points.iter().map(|point| point.status).max().unwrap_or(Status::Failed);
        let within_limit =
            self.points.iter().take_while(|point| point.is_kept.unwrap_or(point.status < Status::Failed));
        let counted =
            if self.over == Some(Axis::Rate) { &self.points[..within_limit.count()] } else { &self.points };
        let is_unanswered =
            self.stopped.is_some() || (self.p99_max_seconds.is_some() && self.best().is_none());
        match worst(&self.points) {
            Status::Violation => Status::Violation,
            Status::Ok | Status::Warning | Status::Failed if is_unanswered => Status::Failed,
            Status::Ok | Status::Warning | Status::Failed => worst(counted),
        }
    }

    fn add(&mut self, value: Option<u64>, report: Report) {
        let at = self.points.partition_point(|point| point.value < value);
        let is_known = self.points.get(at).is_some_and(|point| point.value == value);
        let mut runs = if is_known { self.points.remove(at).runs } else { Vec::new() };
        runs.push(report);
        self.points.insert(at, Point::new(value, runs, self.p99_max_seconds));
    }

    fn first_miss(&self) -> Option<&Point> {
        self.points.iter().find(|point| point.is_kept == Some(false) && self.over == Some(Axis::Rate))
    }

    fn best(&self) -> Option<&Point> {
        let is_kept = |point: &&Point| point.is_kept == Some(true);
        if self.over == Some(Axis::Rate) {
            return self
                .points
                .iter()
                .take_while(|point| point.is_kept != Some(false))
                .filter(is_kept)
                .last();
        }
        let per_second = |point: &Point| point.per_second.map_or(0.0, |spread| spread.median);
        self.points.iter().filter(is_kept).max_by(|one, other| per_second(one).total_cmp(&per_second(other)))
    }
}

impl Point {
    pub(crate) fn new(value: Option<u64>, runs: Vec<Report>, p99_max_seconds: Option<f64>) -> Point {
        let spread =
            |figure: fn(&Report) -> Option<f64>| Spread::of(runs.iter().filter_map(figure).collect());
        let status = runs.iter().map(|run| run.verdict.status()).max().unwrap_or(Status::Failed);
        let p99_seconds = spread(Report::p99);
        let keeps_up = |run: &Report| {
            run.has_reached_rate()
                && run.verdict.backlog == 0
                && run.verdict.unsent == 0
                && run.verdict.is_sustainable != Some(false)
        };
        let is_sound = status < Status::Failed && runs.iter().all(keeps_up);
        Point {
            value,
            per_second: spread(|run| Some(run.per_second())),
            p50_seconds: spread(|run| run.quantile(0.5)),
            p99_seconds,
            cpu_micros_per_op: spread(|run| run.costs.cpu_micros_per_op),
            messages_per_op: spread(|run| run.costs.messages_per_op),
            status,
            is_kept: p99_max_seconds.and_then(|max| {
                if is_sound { p99_seconds.map(|p99| p99.median <= max) } else { Some(false) }
            }),
            runs,
        }
    }
}

impl Spread {
    fn of(figures: Vec<f64>) -> Option<Spread> {
        let (min, max) =
            (figures.iter().copied().reduce(f64::min)?, figures.iter().copied().reduce(f64::max)?);
        Some(Spread { median: median(figures)?, min, max })
    }
}

/// Returns the next rate to try, or `None` if the search has ended. `tried` has ascending rates, each with whether it was kept.
///
/// It doubles the rate until one fails, or halves it until one is kept. It then bisects between the lowest rate that has failed
/// and the one below it.
fn next_rate(tried: &[(u64, bool)]) -> Option<u64> {
    let kept_count = tried.iter().take_while(|(_, is_kept)| *is_kept).count();
    let (kept, failed) = (tried[..kept_count].last().map(|it| it.0), tried.get(kept_count).map(|it| it.0));
    match (kept, failed) {
        (Some(kept), None) => kept.checked_mul(2),
        (None, failed) => failed.map(|failed| failed / 2).filter(|rate| *rate > 0),
        (Some(kept), Some(failed)) => {
            let middle = round_rate(whole((float(kept) * float(failed)).sqrt()));
            (float(failed) > float(kept) * SWEEP_RATIO && kept < middle && middle < failed).then_some(middle)
        }
    }
}

/// Keeps the first three digits.
fn round_rate(rate: u64) -> u64 {
    let unit = 10_u64.pow(rate.max(1).ilog10().saturating_sub(2));
    rate / unit * unit
}

#[cfg(test)]
mod tests {
    use anyhow::ensure;

    use super::*;
    use crate::report::{Facts, judge};

    /// Sweeps a cluster that answers in 2 ms up to its capacity, and in 50 ms beyond. Each run is a little faster than the last.
    /// Returns the sweep, and the values in the order of their runs.
    async fn swept(course: Course, capacity: u64, run_count_max: usize) -> (Sweep, Vec<u64>) {
        swept_with(course, capacity, run_count_max, |_| 1_000).await
    }

    async fn swept_with(
        course: Course,
        capacity: u64,
        run_count_max: usize,
        request_count: fn(u64) -> u32,
    ) -> (Sweep, Vec<u64>) {
        let mut order = Vec::new();
        let measure = async |value, number| {
            order.push(value);
            ensure!(order.len() <= run_count_max, "the disk is full");
            let mut report = Report::of_seconds(&[(
                request_count(value) * u32::from(number),
                if value <= capacity { 2 } else { 50 },
            )]);
            report.verdict = judge(&report, &Facts::default());
            report.bottleneck.limit = Some(format!("the disk at {value}"));
            Ok(report)
        };
        (sweep(&course, measure).await.unwrap(), order)
    }

    fn search() -> Course {
        let p99_max = Some(Duration::from_millis(10));
        Course { axis: Some(Axis::Rate), values: vec![1_000], is_search: true, p99_max, run_count: 1 }
    }

    #[tokio::test]
    async fn a_search_ends_within_a_tenth_below_the_capacity() {
        for capacity in [1, 7, 420, 1_000, 23_456, 9_000_000] {
            let (sweep, _) = swept(search(), capacity, usize::MAX).await;
            let best = sweep.best_value.unwrap();
            assert!(best <= capacity && best * 11 >= capacity * 10, "{best} of {capacity}");
            assert_eq!(sweep.status(), Status::Ok);
        }
        let (sweep, _) = swept(search(), 0, usize::MAX).await;
        assert_eq!((sweep.best_value, sweep.status()), (None, Status::Failed));
    }

    #[tokio::test]
    async fn a_search_judges_no_rate_with_few_requests_and_names_the_next_limit() {
        let ten_seconds = |rate| 10 * u32::try_from(rate).unwrap();
        let (sweep, order) = swept_with(search(), 0, usize::MAX, ten_seconds).await;
        assert_eq!((order.iter().min(), sweep.best_value), (Some(&62), None));
        assert!(sweep.text().contains("a p99 needs 1,000 requests"), "{}", sweep.text());
        let (sweep, _) =
            swept_with(Course { values: vec![10], ..search() }, 420, usize::MAX, ten_seconds).await;
        assert_eq!((sweep.best_value, sweep.status()), (Some(415), Status::Ok));
        assert!(sweep.text().contains("at 453 ops/s the limit was: the disk at 453"), "{}", sweep.text());
    }

    #[tokio::test]
    async fn values_take_turns_and_give_medians() {
        let course = Course {
            axis: Some(Axis::Regions),
            values: vec![9, 1],
            is_search: false,
            p99_max: None,
            run_count: 3,
        };
        let (sweep, order) = swept(course, 5, usize::MAX).await;
        assert_eq!(order, [9, 1, 9, 1, 9, 1]);
        assert_eq!(sweep.points.iter().map(|point| point.value).collect::<Vec<_>>(), [Some(1), Some(9)]);
        assert_eq!(sweep.points[0].per_second, Some(Spread { median: 2_000.0, min: 1_000.0, max: 3_000.0 }));
    }

    #[test]
    fn a_rate_that_is_not_reached_or_not_sustained_is_not_kept() {
        let is_kept = |rate, debt_per_sample: f64| {
            let mut run = Report::of_seconds(&[(1_000, 2)]);
            run.meta.rate = Some(rate);
            run.costs.pending_compactions = (0..9).map(|at| (0.0, f64::from(at) * debt_per_sample)).collect();
            run.verdict = judge(&run, &Facts::default());
            Point::new(None, vec![run], Some(1.0)).is_kept.unwrap()
        };
        assert_eq!([is_kept(1e3, 0.0), is_kept(2e3, 0.0), is_kept(1e3, 1e8)], [true, false, false]);
    }

    #[tokio::test]
    async fn an_error_keeps_the_runs_before_it() {
        let (sweep, _) = swept(search(), 100_000, 3).await;
        assert_eq!((sweep.points.len(), sweep.status()), (3, Status::Failed));
        assert!(sweep.text().contains("the disk is full"));
    }
}
