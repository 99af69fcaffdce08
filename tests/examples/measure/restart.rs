//! A restart of every store at once.

use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::Signal;
use tests::{Options as Stores, cpu_time};

use crate::{figures::Summary, probe::first_successes, testbed::Testbed};

/// The counters that are printed. Without disturbance, a region needs one election.
const COUNTED: [&str; 9] = [
    "sheaf_store_sleeps_total",
    "sheaf_store_wakes_total",
    "sheaf_store_sleep_offers_failed_total",
    "sheaf_raft_elections_total",
    "sheaf_raft_elections_won_total",
    "sheaf_raft_messages_sent_total",
    "sheaf_transport_frames_sent_total",
    "sheaf_log_fsyncs_total",
    "sheaf_raft_rounds_total",
];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of regions.
    #[arg(long, default_value_t = 10_000)]
    regions: usize,
    /// Stop the stores with SIGTERM instead of SIGKILL.
    #[arg(long)]
    gently: bool,
    /// Do not wait until placement has balanced the leaders after the previous restart.
    #[arg(long)]
    uneven: bool,
    /// Number of runs.
    #[arg(long, default_value_t = 3)]
    runs: usize,
}

pub(crate) async fn measure(options: &Options, summary: &mut Summary) -> Result<()> {
    let mut testbed = Testbed::start(Stores::default(), options.regions).await?;
    testbed.describe();
    for _ in 0..options.runs {
        testbed.write_all().await?;
        if !options.uneven {
            // Placement balances the leaders after an earlier restart, and wakes their regions for that.
            testbed.wait_until_spread().await?;
            testbed.wait_until_asleep().await?;
        }
        let signal = if options.gently { Signal::TERM } else { Signal::KILL };
        (0..3).try_for_each(|at| testbed.cluster.signal(at, signal))?;
        for at in 0..3 {
            testbed.cluster.wait(at)?;
        }
        let (since, own) = (Instant::now(), cpu_time("self")?);
        (0..3).try_for_each(|at| testbed.cluster.spawn(at))?;
        // A new client has no knowledge of regions, as after a restart of everything.
        let client = loop {
            if let Ok(client) = testbed.cluster.client().await {
                break client;
            }
        };
        let connected = since.elapsed();
        let figures = first_successes(&client, testbed.keys().collect(), since).await?;
        println!("from the start of the processes: a client after {:.2} s", connected.as_secs_f64());
        summary.add(
            format!("all stores restart: the first write to each of {} regions", options.regions),
            figures,
        );
        let cpu_seconds: Vec<_> = testbed.cluster.cpu_times()?.iter().map(Duration::as_secs_f64).collect();
        let own = (cpu_time("self")? - own).as_secs_f64();
        println!("  CPU until then, in s: stores {cpu_seconds:.2?}, client {own:.2}");
        for at in 0..3 {
            let counted = testbed.cluster.metrics(at, COUNTED).await?;
            let counts = COUNTED.iter().zip(counted).map(|(name, count)| format!("{name} {count}"));
            println!("  store {at}: {}", counts.collect::<Vec<_>>().join(", "));
        }
    }
    Ok(())
}
