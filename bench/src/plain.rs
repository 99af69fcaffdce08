//! A closed loop of puts or gets, for callers with a client of their own: the demo, and the measurements.

use std::time::Duration;

use client::Client;

use crate::{
    figures::float,
    load::{self, Extent, Load, Pace},
    record::Second,
    target::Driver,
    workload::{Distribution, Generator, KeyOrder, Mix, Workload},
};

/// A load that can run many times. Each run draws other requests.
pub struct PlainLoad(Generator);

/// The result of one run.
pub struct Throughput {
    /// The successes, divided by the time until the last answer.
    pub per_second: f64,
    pub first_error: Option<String>,
}

impl PlainLoad {
    /// Returns gets and puts of random keys, with values that do not compress. A key is its number in 16 hexadecimal digits.
    #[must_use]
    pub fn random(read_fraction: f64, key_count: u64, value_bytes: usize) -> PlainLoad {
        let workload = Workload {
            mix: Mix::plain(read_fraction),
            key_order: KeyOrder::Ordered,
            ..Workload::puts(key_count, value_bytes)
        };
        PlainLoad(Generator::new(workload, Vec::new()))
    }

    /// Returns puts of one key after the other, so that they do not conflict as transactions. The values compress well.
    #[must_use]
    pub fn sequential(prefix: &str, key_count: u64, value_bytes: usize) -> PlainLoad {
        let workload = Workload {
            prefix: prefix.to_owned(),
            distribution: Distribution::Sequential,
            key_order: KeyOrder::Ordered,
            compress_ratio: 0.0,
            ..Workload::puts(key_count, value_bytes)
        };
        PlainLoad(Generator::new(workload, Vec::new()))
    }

    /// Keeps `concurrency` requests in flight for a time. Calls `on_second` once a second, and at the end.
    pub async fn run(
        &mut self,
        client: &Client,
        concurrency: usize,
        length: Duration,
        on_second: impl FnMut(&Second),
    ) -> Throughput {
        let load = Load {
            pace: Pace::Closed { concurrency },
            warmup: Duration::ZERO,
            extent: Extent::Duration(length),
        };
        let target = Driver::Regions(client.clone());
        let recorder =
            load::run(target, self.0.fork(), load, on_second, std::future::pending()).await.recorder;
        let seconds = recorder.series.last().expect("a run records its end").at_seconds;
        Throughput {
            per_second: float(recorder.done_and_written.0) / seconds,
            first_error: recorder.first_error,
        }
    }
}
