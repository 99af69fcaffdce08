//! A closed loop of puts for the demo, which has a client of its own.

use std::time::Duration;

use client::Client;

use crate::{
    figures::float,
    load::{self, Extent, Load, Pace},
    record::Second,
    target::Driver,
    workload::{Distribution, Generator, KeyOrder, Workload},
};

/// A load of puts.
pub struct PlainLoad(Generator);

impl PlainLoad {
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

    /// Keeps `concurrency` requests in flight for a time. Calls `on_second` once a second, and at the end. Returns the
    /// successes per second.
    pub async fn run(
        self,
        client: &Client,
        concurrency: usize,
        length: Duration,
        on_second: impl FnMut(&Second),
    ) -> f64 {
        let load = Load {
            pace: Pace::Closed { concurrency },
            warmup: Duration::ZERO,
            extent: Extent::Duration(length),
        };
        let target = Driver::Regions(client.clone());
        let recorder = load::run(target, self.0, load, on_second, std::future::pending()).await.recorder;
        let seconds = recorder.series.last().expect("a run records its end").at_seconds;
        float(recorder.done_and_written.0) / seconds
    }
}
