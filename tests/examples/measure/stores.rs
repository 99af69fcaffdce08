//! A cluster of many real stores. It grows, loses a zone and shrinks under a load whose history must be linearizable.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use client::KeyRange;
use futures::{StreamExt, TryStreamExt, stream};
use proto::placement::OperationState;
use tests::{Cluster, Load, Options as Stores, eventually, noise};

use crate::{figures::Summary, testbed::first_key};

const FIRST_COUNT: usize = 6;
const ZONES: [&str; 3] = ["zone=a", "zone=b", "zone=c"];
const TIMEOUT: Duration = Duration::from_secs(900);
/// Each look lists all regions, on the cores that the stores need.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The time in which regions fall asleep, and then that of the measurement.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// The data of a region: one value.
const REGION_BYTES: usize = 64 << 10;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The number of stores to which the first six grow.
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u8).range(9..))]
    stores: u8,
    #[arg(long, default_value_t = 600)]
    regions: usize,
}

struct Fleet<'a> {
    cluster: Cluster,
    region_count: usize,
    summary: &'a mut Summary,
    /// The bytes of snapshots that each store has received, and the replicas of each store id, at the end of the last step.
    received: BTreeMap<usize, f64>,
    replicas: BTreeMap<u64, usize>,
}

pub(crate) async fn measure(options: &Options, summary: &mut Summary) -> Result<()> {
    let (count, region_count) = (usize::from(options.stores), options.regions);
    let labels = ZONES.into_iter().cycle().take(count).collect();
    let cluster =
        Cluster::start(Stores { stores: FIRST_COUNT, labels, ..Stores::with_little_memory() }).await?;
    let (client, value) = (cluster.client().await?, noise(1, REGION_BYTES));
    let keys = Vec::from_iter((0..region_count).map(|part| first_key(part, region_count)));
    cluster.split_at(&keys[1..]).await?;
    let writes = stream::iter(&keys).map(|key| client.put(key.clone(), value.clone()));
    writes.buffer_unordered(16).try_collect::<()>().await?;
    let mut fleet =
        Fleet { cluster, region_count, summary, received: BTreeMap::new(), replicas: BTreeMap::new() };
    fleet.await_balance(FIRST_COUNT).await?;
    fleet.measure_idle().await?;

    let start_load =
        || Load::over(client.clone(), 2, keys.iter().step_by(5).map(|key| format!("{key}-")).collect());
    let (load, began) = (start_load(), Instant::now());
    (FIRST_COUNT..count).try_for_each(|_| fleet.cluster.add_store().map(drop))?;
    fleet.end_step(&format!("grow from {FIRST_COUNT} to {count} stores"), began, count).await?;
    fleet.check(load).await?;
    client.batch_delete(keys.iter().map(|key| format!("{key}-"))).await?;
    fleet.measure_idle().await?;

    fleet.cluster.sheaf("setting set replace_after 20s --yes", 0).await?;
    let (load, began) = (start_load(), Instant::now());
    (0..count).step_by(ZONES.len()).try_for_each(|at| fleet.cluster.kill(at))?;
    let left = Vec::from_iter(fleet.cluster.answering());
    fleet.end_step("lose a zone, whose replicas are replaced after 20 s", began, left.len()).await?;

    let began = Instant::now();
    for at in &left[FIRST_COUNT..] {
        let id = fleet.cluster.store_id(*at).await?;
        fleet.cluster.sheaf(&format!("store drain {id} --detach --yes"), 0).await?;
    }
    fleet
        .end_step(&format!("shrink from {} to {FIRST_COUNT} stores", left.len()), began, FIRST_COUNT)
        .await?;
    fleet.check(load).await?;
    let pairs = client.scan(KeyRange::ALL, u32::try_from(2 * region_count)?).await?;
    ensure!(pairs.iter().filter(|(_, it)| *it == value).count() == region_count, "a value is lost");
    Ok(())
}

impl Fleet<'_> {
    async fn end_step(&mut self, name: &str, began: Instant, store_count: usize) -> Result<()> {
        let (before, received_before) = (self.replicas.clone(), self.received.values().sum::<f64>());
        let seconds = (self.await_balance(store_count).await? - began).as_secs_f64();
        let gain = |(id, count): (&u64, &usize)| count.saturating_sub(before.get(id).copied().unwrap_or(0));
        let least_bytes = (self.replicas.iter().map(gain).sum::<usize>() * REGION_BYTES) as f64;
        let moved_bytes = self.received.values().sum::<f64>() - received_before;
        let ratio = moved_bytes / least_bytes;
        self.summary
            .add(name, format!("{seconds:.0} s; {:.0} MB, {ratio:.2} × the minimum", moved_bytes / 1e6));
        Ok(())
    }

    /// Waits until no replica moves, and this many live stores have about equal shares of them. Returns that time.
    async fn await_balance(&mut self, store_count: usize) -> Result<Instant> {
        let share = 3 * self.region_count / store_count;
        eventually("the replicas to be balanced", TIMEOUT, async || {
            tokio::time::sleep(LOOK_INTERVAL).await;
            let mut rows = self.cluster.operations().await?.into_iter();
            let moving = rows.find(|it| it.state() == OperationState::Running && !it.goal_peers.is_empty());
            ensure!(moving.is_none(), "{moving:?}");
            self.replicas.clear();
            for region in self.cluster.regions().await?.into_iter().filter_map(|view| view.region) {
                ensure!(region.peers.len() == 3, "{region:?}");
                region.peers.iter().for_each(|peer| *self.replicas.entry(peer.store_id).or_default() += 1);
            }
            let live = self.cluster.stores().await?.into_iter().filter(|it| it.is_alive);
            let live = BTreeSet::from_iter(live.filter_map(|it| Some(it.store?.id)));
            let is_even = self
                .replicas
                .iter()
                .all(|(id, count)| live.contains(id) && count.abs_diff(share) <= 2 + share / 5);
            ensure!(self.replicas.len() == store_count && is_even, "{:?}", self.replicas);
            Ok(())
        })
        .await?;
        let balanced_at = Instant::now();
        for at in self.cluster.answering() {
            self.received
                .insert(at, self.cluster.metrics(at, ["sheaf_snapshot_received_bytes_total"]).await?[0]);
        }
        Ok(balanced_at)
    }

    async fn measure_idle(&mut self) -> Result<()> {
        tokio::time::sleep(IDLE_TIME).await;
        let read = || anyhow::Ok((self.cluster.cpu_times()?.iter().sum::<Duration>(), loopback_packets()?));
        let (began, before) = (Instant::now(), read()?);
        tokio::time::sleep(IDLE_TIME).await;
        let (after, count) = (read()?, self.cluster.addresses().len());
        let store_seconds = began.elapsed().as_secs_f64() * count as f64;
        let [percent, packets] =
            [100.0 * (after.0 - before.0).as_secs_f64(), after.1 - before.1].map(|it| it / store_seconds);
        self.summary.add(
            format!("an idle store among {count}"),
            format!("{percent:.1} % of a core, {packets:.0} packets/s"),
        );
        Ok(())
    }

    async fn check(&mut self, load: Load) -> Result<()> {
        let tally = load.finish().await?;
        let errors = tally.failed + tally.undetermined;
        self.summary.add(
            "the load meanwhile",
            format!("{} linearizable requests; {errors} failed or unknown", tally.done),
        );
        Ok(())
    }
}

/// Returns the packets of all programs on the loopback interface so far.
fn loopback_packets() -> Result<f64> {
    let table = fs::read_to_string("/proc/net/dev")?;
    let row = table.lines().find_map(|line| line.trim().strip_prefix("lo:"));
    Ok(row.and_then(|row| row.split_whitespace().nth(1)).context("no loopback interface")?.parse()?)
}
