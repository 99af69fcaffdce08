//! A cluster with many regions.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use client::{Client, KeyRange};
use futures::{StreamExt, TryStreamExt, stream};
use tests::{Cluster, Options, eventually};
use types::{PeerIdentity, Region};

const TIMEOUT: Duration = Duration::from_secs(120);
/// The least share of regions that each store must lead, in per cent of an even share. The load generator uses the
/// same.
const SHARE_PERCENT_MIN: usize = 80;
/// The time for which the stores must use less than a fifth of a core to count as idle.
const STILL_FOR: Duration = Duration::from_secs(2);
/// Writes in flight, if only their success matters.
const CONCURRENCY: usize = 256;

/// A cluster with an evenly split keyspace.
pub(crate) struct Testbed {
    pub(crate) cluster: Cluster,
    pub(crate) client: Client,
    pub(crate) region_count: usize,
    /// The time that the splits took.
    pub(crate) split: Duration,
    /// The time after the splits until every store led its share.
    pub(crate) spread: Duration,
}

/// Returns the first key of a part of the keyspace, which is split into `of` parts as by `sheaf bench --regions`.
pub(crate) fn first_key(part: usize, of: usize) -> String {
    spell((u128::from(u64::MAX) * part as u128).div_ceil(of as u128))
}

/// Returns a key of sixteen hexadecimal digits.
pub(crate) fn spell(place: u128) -> String {
    format!("{place:016x}")
}

/// Waits for a `window` in which the stores' CPU time `is_little`. Returns their CPU time before it.
pub(crate) async fn cpu_time_when_still(
    cluster: &Cluster,
    window: Duration,
    is_little: impl Fn(Duration) -> bool,
) -> Result<Duration> {
    let used = || anyhow::Ok(cluster.cpu_times()?.iter().sum::<Duration>());
    let (mut before, deadline) = (used()?, Instant::now() + TIMEOUT);
    loop {
        tokio::time::sleep(window).await;
        let after = used()?;
        if is_little(after - before) {
            return Ok(before);
        }
        ensure!(Instant::now() < deadline, "the stores do not become idle");
        before = after;
    }
}

impl Testbed {
    /// Starts three stores and splits the keyspace.
    pub(crate) async fn start(options: Options, region_count: usize) -> Result<Testbed> {
        let cluster = Cluster::start(options).await?;
        cluster.whole(3).await?;
        let client = cluster.client().await?;
        let mut testbed =
            Testbed { cluster, client, region_count, split: Duration::ZERO, spread: Duration::ZERO };
        let started = Instant::now();
        let split = testbed.client.split(testbed.keys().skip(1)).await?;
        ensure!(split.finished_percent == 100, "only {} % of the keyspace is split", split.finished_percent);
        testbed.split = started.elapsed();
        testbed.wait_until_spread().await?;
        testbed.spread = started.elapsed() - testbed.split;
        Ok(testbed)
    }

    /// Kills all stores, and starts them again.
    pub(crate) async fn restart(&mut self) -> Result<()> {
        (0..3).try_for_each(|at| self.cluster.kill(at))?;
        (0..3).try_for_each(|at| self.cluster.spawn(at))?;
        self.cluster.whole(3).await
    }

    /// Returns the first key of each region.
    pub(crate) fn keys(&self) -> impl Iterator<Item = String> + use<> {
        let of = self.region_count;
        (0..of).map(move |part| first_key(part, of))
    }

    /// Returns every region with its leader, if one is known.
    pub(crate) async fn regions(&self) -> Result<Vec<(Region, Option<PeerIdentity>)>> {
        let mut regions: Vec<(Region, Option<PeerIdentity>)> = Vec::new();
        let mut range = KeyRange::ALL;
        loop {
            regions.extend(self.client.regions(range.clone()).await?);
            let end_key = regions.last().context("no region")?.0.range.end_key.clone();
            if end_key.is_empty() {
                return Ok(regions);
            }
            range.start_key = end_key;
        }
    }

    /// Returns, for each store, the first keys of the regions that it leads.
    async fn led(&self) -> Result<BTreeMap<u64, Vec<String>>> {
        let mut led: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        // Regions without a reported leader are left out.
        let regions = self.regions().await?.into_iter();
        for (region, leader) in regions.filter_map(|(region, leader)| Some((region, leader?))) {
            let key = String::from_utf8(region.range.start_key.to_vec())?;
            let key = if key.is_empty() { first_key(0, 1) } else { key };
            led.entry(leader.store_id.0).or_default().push(key);
        }
        Ok(led)
    }

    /// Waits until all regions have a leader, and each store leads its share. Returns the first keys of each store's
    /// regions.
    pub(crate) async fn wait_until_spread(&self) -> Result<BTreeMap<u64, Vec<String>>> {
        let stores = self.cluster.addresses().len().min(self.region_count);
        let mut led = BTreeMap::new();
        eventually("every store to lead its share", TIMEOUT, async || {
            led = self.led().await?;
            let counts: Vec<_> = led.values().map(Vec::len).collect();
            let share = self.region_count / stores * SHARE_PERCENT_MIN / 100;
            ensure!(counts.iter().sum::<usize>() >= self.region_count, "{counts:?}");
            ensure!(counts.len() == stores && counts.iter().all(|count| *count >= share), "{counts:?}");
            Ok(())
        })
        .await?;
        Ok(led)
    }

    /// Writes to every region once.
    pub(crate) async fn write_all(&self) -> Result<()> {
        let writes = self.keys().map(|key| self.client.put(key, "value"));
        stream::iter(writes).map(Ok).try_for_each_concurrent(CONCURRENCY, |write| write).await?;
        Ok(())
    }

    /// Waits until every peer sleeps, except for those of the placement group, which never do.
    pub(crate) async fn wait_until_asleep(&self) -> Result<()> {
        eventually("every peer to sleep", TIMEOUT, async || {
            for at in self.cluster.answering() {
                let [asleep] = self.cluster.metrics(at, ["sheaf_store_sleeping_peers"]).await?;
                ensure!(
                    asleep >= self.region_count as f64,
                    "on store {at} {asleep} of {} sleep",
                    self.region_count
                );
            }
            Ok(())
        })
        .await
    }

    /// Waits until the stores use hardly any CPU.
    pub(crate) async fn wait_until_still(&self) -> Result<()> {
        cpu_time_when_still(&self.cluster, STILL_FOR, |used| used < STILL_FOR / 5).await.map(drop)
    }

    /// Prints the time that it took to set up the cluster.
    pub(crate) fn describe(&self) {
        println!(
            "{} regions: split after {:.2} s, leaders spread {:.2} s later",
            self.region_count,
            self.split.as_secs_f64(),
            self.spread.as_secs_f64()
        );
    }
}
