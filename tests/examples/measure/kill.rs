//! The death of a store that leads many regions.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use client::{Client, Options as ClientOptions, core::RetryPolicy};
use rustix::process::Signal;
use tests::{Options as Stores, own_cpu_time};

use crate::{probe::first_successes, testbed::Testbed};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of regions. Each of the three stores leads a third of them.
    #[arg(long, default_value_t = 3_060)]
    regions: usize,
    /// Let the regions fall asleep first. Otherwise each has just been written to.
    #[arg(long)]
    asleep: bool,
    /// Interval between retries in milliseconds. [default: that of the client]
    #[arg(long)]
    retry_millis: Option<u64>,
    /// Number of runs.
    #[arg(long, default_value_t = 3)]
    runs: usize,
}

impl Options {
    fn client_options(&self) -> ClientOptions {
        let Some(millis) = self.retry_millis else { return ClientOptions::default() };
        let delay = Duration::from_millis(millis);
        let retry = RetryPolicy {
            backoffs_max: 10_000,
            backoff_min: delay,
            backoff_max: delay,
            ..RetryPolicy::default()
        };
        ClientOptions { retry, ..ClientOptions::default() }
    }
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let mut testbed = Testbed::start(Stores::default(), options.regions).await?;
    testbed.describe();
    testbed.client = Client::connect_with(&testbed.cluster.addresses(), options.client_options()).await?;
    for run in 0..options.runs {
        let at = run % 3;
        let id = testbed.cluster.store_id(at).await?;
        let keys = testbed.wait_until_spread().await?.remove(&id).context("the store leads nothing")?;
        // The client now knows every leader, and no region sleeps yet.
        testbed.write_all().await?;
        if options.asleep {
            testbed.wait_until_asleep().await?;
        }
        let led = keys.len();
        let (before, own) = (testbed.cpu_times()?, own_cpu_time()?);
        let since = Instant::now();
        testbed.cluster.signal(at, Signal::KILL)?;
        let figures = first_successes(&testbed.client, keys, since).await?;
        let own = (own_cpu_time()? - own).as_secs_f64();
        let used =
            testbed.cpu_times()?.into_iter().zip(before).map(|(after, before)| after.saturating_sub(before));
        let used: Vec<_> = used.map(|used| used.as_secs_f64()).collect();
        println!("from the kill of a store that led {led} regions: the first write to each {figures}");
        println!("  CPU until then, in s: stores {used:.2?}, client {own:.2}");
        testbed.cluster.wait(at)?;
        testbed.cluster.spawn(at)?;
        testbed.cluster.whole(3).await?;
    }
    Ok(())
}
