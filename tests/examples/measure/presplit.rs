//! The split of an empty keyspace.

use std::time::Instant;

use anyhow::Result;
use tests::Options as Stores;

use crate::{figures::Summary, probe::first_successes, testbed::Testbed};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of regions.
    #[arg(long, default_value_t = 1_000)]
    regions: usize,
    /// Number of runs, each with new stores.
    #[arg(long, default_value_t = 5)]
    runs: usize,
}

pub(crate) async fn measure(options: &Options, summary: &mut Summary) -> Result<()> {
    for _ in 0..options.runs {
        let testbed = Testbed::start(Stores::default(), options.regions).await?;
        testbed.describe();
        let seconds = (testbed.split + testbed.spread).as_secs_f64();
        summary.add(
            format!("split into {} regions, and spread their leaders", options.regions),
            format!("{seconds:.2} s"),
        );
        let since = Instant::now();
        let figures = first_successes(&testbed.client, testbed.keys().collect(), since).await?;
        println!("  a write to each region, all at once: {figures}");
    }
    Ok(())
}
