//! The figures that are compared, and the change in each that noise explains.
//!
//! Noise is a ratio, so all of this works on logarithms. Several runs show their noise themselves. A single run shows only that
//! of its seconds, and none of the machine's drift between runs; a floor stands for that.

use crate::{
    figures::{float, median},
    record::Second,
    report::Report,
};

/// The number of standard errors that count as noise. It is more than the usual two, because few samples estimate them, and the
/// seconds of one run depend on one another.
const NOISE_ERRORS: f64 = 3.0;

/// The standard deviation of a normal distribution, in median absolute deviations.
const DEVIATIONS_PER_MEDIAN: f64 = 1.4826;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Figure {
    Throughput,
    P50,
    P99,
}

impl Figure {
    pub(super) fn name(self) -> &'static str {
        match self {
            Figure::Throughput => "ops/s",
            Figure::P50 => "p50",
            Figure::P99 => "p99",
        }
    }

    /// Returns the median of each side, and the logarithm of the greatest ratio between them that noise explains.
    pub(super) fn measure(self, sides: &[Vec<&Report>; 2], noise_min: f64) -> ([f64; 2], f64) {
        // Latencies drift further than throughput, and the tail furthest.
        let drift = noise_min.ln_1p()
            * match self {
                Figure::Throughput => 1.0,
                Figure::P50 => 3.0,
                Figure::P99 => 4.0,
            };
        let floor = drift / float(sides[0].len().min(sides[1].len()) as u64).sqrt();
        let noise = NOISE_ERRORS * (self.variance(&sides[0]) + self.variance(&sides[1])).sqrt();
        let stall = if self == Figure::P99 {
            sides.iter().map(|runs| single_stall(runs)).fold(0.0, f64::max)
        } else {
            0.0
        };
        let medians = sides.each_ref().map(|runs| median(runs.iter().filter_map(|run| self.of_run(run))));
        (medians.map(|median| median.expect("each run has a success")), noise.max(floor) + stall)
    }

    /// Returns the square of the standard error.
    fn variance(self, runs: &[&Report]) -> f64 {
        let [run] = runs else {
            let logarithms: Vec<_> = runs.iter().filter_map(|run| self.of_run(run)).map(f64::ln).collect();
            let count = float(logarithms.len() as u64);
            let mean = logarithms.iter().sum::<f64>() / count;
            return logarithms.iter().map(|it| (it - mean).powi(2)).sum::<f64>() / (count * (count - 1.0));
        };
        // With medians, the seconds of an outage do not pass for noise.
        let logarithms: Vec<_> =
            run.measured_seconds().filter_map(|second| self.of_second(second)).map(f64::ln).collect();
        let middle = median(logarithms.iter().copied()).unwrap_or(0.0);
        let deviation =
            DEVIATIONS_PER_MEDIAN * median(logarithms.iter().map(|it| (it - middle).abs())).unwrap_or(0.0);
        // The p99 of a run is that of its worst seconds, and more seconds do not make it steadier.
        deviation.powi(2) / if self == Figure::P99 { 1.0 } else { float(logarithms.len().max(1) as u64) }
    }

    fn of_run(self, run: &Report) -> Option<f64> {
        match self {
            Figure::Throughput => Some(run.per_second()),
            Figure::P50 => run.quantile(0.5),
            Figure::P99 => run.quantile(0.99),
        }
    }

    fn of_second(self, second: &Second) -> Option<f64> {
        let figure = match self {
            Figure::Throughput => second.per_second(),
            Figure::P50 => second.p50_seconds,
            Figure::P99 => second.p99_seconds,
        };
        (figure > 0.0).then_some(figure)
    }
}

/// Returns the logarithm of the ratio by which one stall, such as a slow fsync, may have raised the p99 of a single run. It reaches
/// into two seconds at most. Stalls that repeat are no noise, and neither is an outage.
fn single_stall(runs: &[&Report]) -> f64 {
    let [run] = runs else { return 0.0 };
    let mut p99s: Vec<_> = run.measured_seconds().map(|second| second.p99_seconds).collect();
    p99s.sort_by(|one, other| other.total_cmp(one));
    let has_outage = !run.verdict.outages.is_empty() || p99s.last() == Some(&0.0);
    run.quantile(0.99)
        .zip(p99s.get(2))
        .filter(|_| !has_outage)
        .map_or(0.0, |(p99, usual)| (p99 / usual).ln().max(0.0))
}
