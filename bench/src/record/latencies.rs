//! Histograms of latencies, and their percentiles.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use hdrhistogram::{
    Histogram,
    serialization::{Serializer, V2DeflateSerializer},
};
use serde::{Deserialize, Serialize};

use crate::limits::{LATENCY_MICROS_MAX, SAMPLES_BEYOND_MIN};

/// Latencies, in microseconds with three digits.
#[derive(Clone, Debug)]
pub struct Latencies(Histogram<u64>);

/// Percentiles of latencies, in seconds. A percentile beyond which too few samples lie is left out.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Percentiles {
    pub(crate) min_seconds: f64,
    pub(crate) mean_seconds: f64,
    pub(crate) p50_seconds: f64,
    pub(crate) p90_seconds: Option<f64>,
    pub(crate) p95_seconds: Option<f64>,
    pub(crate) p99_seconds: Option<f64>,
    pub(crate) p999_seconds: Option<f64>,
    pub(crate) p9999_seconds: Option<f64>,
    pub(crate) max_seconds: f64,
    /// Every latency that occurred, in microseconds, with its count: percentiles of several runs can be merged from
    /// these.
    pub(crate) histogram_micros: Vec<(u64, u64)>,
}

impl Default for Latencies {
    fn default() -> Latencies {
        let histogram = Histogram::new_with_bounds(1, LATENCY_MICROS_MAX, 3);
        Latencies(histogram.expect("the bounds are in order and three digits are allowed"))
    }
}

impl FromIterator<Duration> for Latencies {
    fn from_iter<I: IntoIterator<Item = Duration>>(samples: I) -> Latencies {
        let mut latencies = Latencies::default();
        samples.into_iter().for_each(|sample| latencies.record(sample));
        latencies
    }
}

impl Latencies {
    pub fn record(&mut self, latency: Duration) {
        let micros = u64::try_from(latency.as_nanos().div_ceil(1_000)).unwrap_or(u64::MAX);
        self.0.saturating_record(micros.max(1));
    }

    pub fn count(&self) -> u64 {
        self.0.len()
    }

    pub(crate) fn clear(&mut self) {
        self.0.reset();
    }

    /// Returns the number of samples that are at least this long.
    #[cfg(test)]
    pub(crate) fn count_from(&self, latency: Duration) -> u64 {
        self.0.count_between(u64::try_from(latency.as_micros()).unwrap(), LATENCY_MICROS_MAX)
    }

    /// Returns the latency that a fraction of the samples does not exceed, unless too few samples lie beyond it.
    #[expect(clippy::cast_precision_loss, reason = "numbers of samples are far below 2^53")]
    pub fn quantile(&self, fraction: f64) -> Option<Duration> {
        let beyond = self.0.len() as f64 * (1.0 - fraction);
        // Without the addition, rounding could hide a percentile beyond which exactly enough samples lie.
        (beyond + 1e-6 >= SAMPLES_BEYOND_MIN as f64).then(|| self.quantile_of_few(fraction))
    }

    /// Returns the same as [`Latencies::quantile`] for any number of samples: the live line shows it.
    pub fn quantile_of_few(&self, fraction: f64) -> Duration {
        Duration::from_micros(self.0.value_at_quantile(fraction))
    }

    pub fn max(&self) -> Duration {
        Duration::from_micros(self.0.max())
    }

    /// Returns the histogram as the logs of HdrHistogram have it: compressed, in Base64.
    pub(crate) fn encoded(&self) -> String {
        let mut bytes = Vec::new();
        V2DeflateSerializer::new()
            .serialize(&self.0, &mut bytes)
            .expect("a vector takes all, and counts are small");
        BASE64_STANDARD.encode(bytes)
    }

    /// Returns `None` if there are no samples.
    pub(crate) fn percentiles(&self) -> Option<Percentiles> {
        let seconds = |fraction| self.quantile(fraction).map(|latency| latency.as_secs_f64());
        (self.count() > 0).then(|| Percentiles {
            min_seconds: Duration::from_micros(self.0.min()).as_secs_f64(),
            mean_seconds: self.0.mean() / 1e6,
            p50_seconds: self.quantile_of_few(0.5).as_secs_f64(),
            p90_seconds: seconds(0.9),
            p95_seconds: seconds(0.95),
            p99_seconds: seconds(0.99),
            p999_seconds: seconds(0.999),
            p9999_seconds: seconds(0.9999),
            max_seconds: self.max().as_secs_f64(),
            histogram_micros: self
                .0
                .iter_recorded()
                .map(|step| (step.value_iterated_to(), step.count_at_value()))
                .collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: Duration = Duration::from_millis(1);

    #[test]
    fn percentiles_are_those_of_the_samples() {
        let mut latencies = Latencies::default();
        for millis in 1..=1_000 {
            latencies.record(millis * MILLI);
        }
        let percentiles = latencies.percentiles().unwrap();
        let near =
            |actual: f64, wanted: f64| assert!((actual / wanted - 1.0).abs() < 0.002, "{actual} {wanted}");
        near(percentiles.min_seconds, 0.001);
        near(percentiles.mean_seconds, 0.5005);
        near(percentiles.p50_seconds, 0.5);
        near(percentiles.p90_seconds.unwrap(), 0.9);
        near(percentiles.p95_seconds.unwrap(), 0.95);
        near(percentiles.p99_seconds.unwrap(), 0.99);
        near(percentiles.max_seconds, 1.0);
        // Only one sample lies beyond this percentile.
        assert_eq!(percentiles.p999_seconds, None);
        assert_eq!(percentiles.histogram_micros.iter().map(|(_, count)| count).sum::<u64>(), 1_000);
        assert_eq!(latencies.count_from(900 * MILLI), 101);
        assert_eq!(Latencies::default().percentiles(), None);
    }
}
