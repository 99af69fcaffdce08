//! Regions with data that move to an empty store.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use proto::placement::OperationState;
use tests::{Cluster, Options as Stores};
use types::{PeerIdentity, Region};

use crate::{
    figures::Summary,
    testbed::{Testbed, first_key, spell},
};

/// Bytes of keys and values in one batch of writes.
const BATCH_BYTES: usize = 256 << 10;
/// Batches in flight.
const CONCURRENCY: usize = 16;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of regions.
    #[arg(long, default_value_t = 8)]
    regions: usize,
    /// Mebibytes of keys and values in each region.
    #[arg(long, default_value_t = 64)]
    mebibytes: usize,
    /// Length of each value.
    #[arg(long, default_value_t = 1_024)]
    value_size: usize,
}

pub(crate) async fn measure(options: &Options, summary: &mut Summary) -> Result<()> {
    // The stores must not split the regions.
    let configuration = "region_split_size = \"0B\"\nregion_split_keys = 0\n".to_owned();
    let mut testbed = Testbed::start(Stores { configuration, ..Stores::default() }, options.regions).await?;
    testbed.describe();
    testbed.cluster.set_balancing(false).await?;
    let started = Instant::now();
    load(&testbed, options).await?;
    let (region_bytes, seconds) = ((options.mebibytes << 20) as f64, started.elapsed().as_secs_f64());
    let rate = |regions: usize, seconds: f64| region_bytes * regions as f64 / seconds / 1e6;
    println!("loaded in {seconds:.1} s: {:.0} MB/s", rate(options.regions, seconds));
    // Flushes and compactions of the written data must not count as part of the moves.
    testbed.wait_until_still().await?;
    let new = testbed.cluster.add_store()?;
    let new_id = testbed.cluster.store_id(new).await?;
    let regions = testbed.regions().await?;
    let (one, rest) = regions.split_first().context("no region")?;
    for regions in [std::slice::from_ref(one), rest] {
        let (used, started) = (testbed.cluster.cpu_times()?, Instant::now());
        move_followers(&testbed.cluster, regions, new_id).await?;
        summary.add(
            format!("move regions of {} MiB, {} at once", options.mebibytes, regions.len()),
            format!("{:.0} MB/s", rate(regions.len(), started.elapsed().as_secs_f64())),
        );
        let used = testbed.cluster.cpu_times()?.into_iter().zip(used).map(|(after, before)| after - before);
        println!("  CPU time of the stores meanwhile: {:.2?}", Vec::from_iter(used));
        testbed.wait_until_still().await?;
    }
    measure_beside_clients(&mut testbed, options, summary).await
}

/// Moves all regions once more, while clients write as fast as they can.
async fn measure_beside_clients(
    testbed: &mut Testbed,
    options: &Options,
    summary: &mut Summary,
) -> Result<()> {
    let new = testbed.cluster.add_store()?;
    let (cluster, regions) = (&testbed.cluster, testbed.regions().await?);
    let new_id = cluster.store_id(new).await?;
    let puts = async || {
        let flags =
            format!("--regions {} --no-split --prefix= --keys 10k --concurrency 256", options.regions);
        let report = cluster.json(&format!("bench put --quiet {flags} --warmup 0s --duration 4s"), 0).await?;
        report["ops"]["put"]["per_second"].as_f64().context("no throughput")
    };
    let (before, started, mut rates) = (puts().await?, Instant::now(), Vec::new());
    tokio::select! {
        moved = move_followers(cluster, &regions, new_id) => moved?,
        failed = async { loop { rates.push(puts().await?); } } => return failed,
    }
    let rate = ((regions.len() * options.mebibytes) << 20) as f64 / started.elapsed().as_secs_f64() / 1e6;
    testbed.wait_until_still().await?;
    let ratio = rates.iter().sum::<f64>() / rates.len() as f64 / before.midpoint(puts().await?);
    summary.add(
        format!("move {} beside a full load", regions.len()),
        format!("{rate:.0} MB/s; {ratio:.2} of the puts"),
    );
    Ok(())
}

async fn move_followers(
    cluster: &Cluster,
    regions: &[(Region, Option<PeerIdentity>)],
    to: u64,
) -> Result<()> {
    let mut operations = Vec::new();
    for (region, leader) in regions {
        let leader = leader.context("a region without a leader")?;
        let mut goal: Vec<u64> = region.peers.iter().map(|peer| peer.store_id.0).collect();
        *goal.iter_mut().find(|id| **id != leader.store_id.0).context("a follower")? = to;
        operations.push(cluster.move_peers(region.id.0, &goal).await?);
    }
    for operation in operations {
        let row = cluster.ended(operation).await?;
        ensure!(row.state() == OperationState::Done, "{row:?}");
    }
    Ok(())
}

/// Fills each region with pairs, whose values are random and do not compress.
async fn load(testbed: &Testbed, options: &Options) -> Result<()> {
    let pair_bytes = 16 + options.value_size;
    let pairs = (options.mebibytes << 20) / pair_bytes;
    let batch = (BATCH_BYTES / pair_bytes).max(1);
    let mut pool = Vec::new();
    let mut state = 1_u64;
    while pool.len() < options.value_size + (1 << 20) {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        pool.extend_from_slice(&(state >> 16).to_be_bytes()[2..]);
    }
    let pool = bytes::Bytes::from(pool);
    let width = u128::from(u64::MAX) / (options.regions * pairs) as u128;
    let batches = (0..options.regions).flat_map(|part| {
        let start = u128::from_str_radix(&first_key(part, options.regions), 16).unwrap_or_default();
        (0..pairs).step_by(batch).map(move |first| (start, first))
    });
    let writes = batches.map(|(start, first)| {
        let pair = |number: usize| {
            let from = (number * 7_919) % (1 << 20);
            (spell(start + number as u128 * width), pool.slice(from..from + options.value_size))
        };
        let pairs: Vec<_> = (first..(first + batch).min(pairs)).map(pair).collect();
        testbed.client.batch_put(pairs)
    });
    stream::iter(writes).map(Ok).try_for_each_concurrent(CONCURRENCY, |write| write).await?;
    Ok(())
}
