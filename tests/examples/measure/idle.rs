//! Regions without work.

use std::time::{Duration, Instant};

use anyhow::Result;
use tests::Options as Stores;

use crate::{figures::Summary, testbed::Testbed};

/// The time after which placement's reports, flushes and comparisons from the beginning have ended.
const SETTLING: Duration = Duration::from_secs(65);
/// The counters that are printed besides the CPU time.
const COUNTED: [&str; 7] = [
    "sheaf_store_beats_sent_total",
    "sheaf_transport_frames_sent_total",
    "sheaf_transport_messages_sent_total",
    "sheaf_raft_rounds_total",
    "sheaf_raft_round_regions_total",
    "sheaf_log_fsyncs_total",
    "sheaf_store_wakes_total",
];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of regions. 1 measures the memory of stores without load.
    #[arg(long, default_value_t = 10_000)]
    regions: usize,
    /// Restart the stores first, so that memory left over from the splits is not counted.
    #[arg(long)]
    restarted: bool,
    /// Length of the measurement in seconds.
    #[arg(long, default_value_t = 45)]
    seconds: u64,
}

pub(crate) async fn measure(options: &Options, summary: &mut Summary) -> Result<()> {
    let mut testbed = Testbed::start(Stores::default(), options.regions).await?;
    testbed.describe();
    if options.restarted {
        testbed.restart().await?;
    }
    testbed.write_all().await?;
    testbed.wait_until_asleep().await?;
    tokio::time::sleep(SETTLING).await;
    let cluster = &testbed.cluster;
    let mut before = Vec::new();
    for at in 0..3 {
        before.push(cluster.metrics(at, COUNTED).await?);
    }
    // Reading the counters costs some CPU, so it happens outside of the measured time.
    let (started, used) = (Instant::now(), testbed.cluster.cpu_times()?);
    tokio::time::sleep(Duration::from_secs(options.seconds)).await;
    let (after, elapsed) = (testbed.cluster.cpu_times()?, started.elapsed().as_secs_f64());
    let (mut cores, mut memory_bytes) = (0.0, 0);
    for (at, counted) in before.into_iter().enumerate() {
        let own = (after[at] - used[at]).as_secs_f64() / elapsed;
        cores += own;
        memory_bytes = cluster.memory_bytes(at)?.max(memory_bytes);
        println!("store {at}: {:.2} % of a core", own * 100.0);
        let after = cluster.metrics(at, COUNTED).await?;
        for ((name, before), after) in COUNTED.iter().zip(counted).zip(after) {
            println!("  {name}: {:.1} a second", (after - before) / elapsed);
        }
    }
    summary.add(
        format!("{} idle regions", options.regions),
        format!(
            "{:.1} % of a core for all stores; at most {} MiB a store",
            cores * 100.0,
            memory_bytes >> 20
        ),
    );
    Ok(())
}
