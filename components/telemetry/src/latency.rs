//! Histograms that the process itself can read. The recorder behind `metrics` only renders its own as text.

use std::{
    array,
    ops::{Add, Sub},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// The upper bound of the first bucket. Each further one is twice as high, and the last has none.
const FIRST_BOUND_MICROS: u64 = 50;
const BUCKET_COUNT: usize = 19;

/// A histogram of durations, which any thread may add to without a lock.
#[derive(Debug, Default)]
pub struct Latency {
    buckets: [AtomicU64; BUCKET_COUNT],
    sum_micros: AtomicU64,
}

/// The content of a [`Latency`] at one moment. The difference of two describes the time between them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Samples {
    buckets: [u64; BUCKET_COUNT],
    sum_micros: u64,
}

impl Latency {
    /// Adds `count` samples of the same duration.
    pub fn record(&self, duration: Duration, count: usize) {
        let micros = u64::from(u32::try_from(duration.as_micros()).unwrap_or(u32::MAX));
        let bucket = micros.div_ceil(FIRST_BOUND_MICROS).next_power_of_two().ilog2() as usize;
        self.buckets[bucket.min(BUCKET_COUNT - 1)].fetch_add(count as u64, Relaxed);
        self.sum_micros.fetch_add(micros * count as u64, Relaxed);
    }

    #[must_use]
    pub fn samples(&self) -> Samples {
        Samples {
            buckets: array::from_fn(|at| self.buckets[at].load(Relaxed)),
            sum_micros: self.sum_micros.load(Relaxed),
        }
    }
}

impl Samples {
    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    #[must_use]
    pub fn sum_seconds(&self) -> f64 {
        self.sum_micros as f64 / 1e6
    }

    /// Returns the mean; zero without samples.
    #[must_use]
    pub fn mean_seconds(&self) -> f64 {
        self.sum_seconds() / self.count().max(1) as f64
    }

    #[must_use]
    pub fn p99_seconds(&self) -> f64 {
        self.quantile_seconds(0.99)
    }

    /// Returns an estimate of a quantile, as if samples were spread evenly within their bucket.
    #[must_use]
    pub fn quantile_seconds(&self, share: f64) -> f64 {
        let (mut rank, mut lower) = (share * self.count() as f64, 0.0);
        for (upper, count) in bounds().zip(self.buckets.map(|count| count as f64)) {
            if rank <= count {
                return lower + (upper - lower) * rank / count.max(1.0);
            }
            (rank, lower) = (rank - count, upper);
        }
        lower
    }

    /// Returns each upper bound in seconds, with the number of samples up to it.
    pub fn cumulative(&self) -> impl Iterator<Item = (f64, u64)> {
        bounds().zip(self.buckets.iter().scan(0, |sum, count| {
            *sum += count;
            Some(*sum)
        }))
    }

    fn zip(self, other: Samples, join: fn(u64, u64) -> u64) -> Samples {
        Samples {
            buckets: array::from_fn(|at| join(self.buckets[at], other.buckets[at])),
            sum_micros: join(self.sum_micros, other.sum_micros),
        }
    }
}

/// Returns the upper bounds of the buckets in seconds. They range from a fast fsync to a failover.
pub(crate) fn bounds() -> impl Iterator<Item = f64> {
    (0..BUCKET_COUNT - 1).map(|at| (FIRST_BOUND_MICROS << at) as f64 / 1e6)
}

impl Add for Samples {
    type Output = Samples;

    fn add(self, other: Samples) -> Samples {
        self.zip(other, u64::saturating_add)
    }
}

impl Sub for Samples {
    type Output = Samples;

    fn sub(self, earlier: Samples) -> Samples {
        self.zip(earlier, u64::saturating_sub)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_shows_only_the_samples_in_between() {
        let latency = Latency::default();
        latency.record(Duration::MAX, 1_000);
        let earlier = latency.samples();
        latency.record(Duration::from_micros(100), 98);
        latency.record(Duration::from_millis(20), 2);
        let between = latency.samples() - earlier;
        assert_eq!(between.cumulative().take(2).collect::<Vec<_>>(), [(0.000_05, 0), (0.000_1, 98)]);
        assert!((between.mean_seconds() - 0.000_498).abs() < 1e-9);
        assert!((0.012_8..0.025_6).contains(&between.p99_seconds()));
        assert_eq!(Samples::default().p99_seconds(), 0.0);
    }
}
