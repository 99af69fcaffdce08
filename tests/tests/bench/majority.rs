//! A healthy majority serves while the faults last: a drained store, a port that drops large packets, kills and splits at once.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use client::Client;
use proto::placement::OperationState;
use tests::{Cluster, Machines, eventually, noise};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{Bench, TIMEOUT};

/// The time within which docs/reference/timeouts.md has a region serve again. It is printed, and the simulator asserts it.
const STATED_LIMIT: Duration = Duration::from_secs(10);

/// More than one packet.
const VALUE_BYTES: usize = 4_096;
const WRITE_PAUSE: Duration = Duration::from_millis(200);

const DRAINED: usize = 2;
const BAD_PORT: usize = 3;
const KILLED: usize = 4;

/// The stores of the first four regions, the leader first. None has both faulty stores, so each keeps a healthy majority.
const LAYOUT: [[usize; 3]; 4] =
    [[BAD_PORT, DRAINED, 0], [BAD_PORT, 0, 1], [KILLED, DRAINED, 1], [KILLED, 0, 1]];

#[test]
fn every_region_serves_beside_a_drain_a_bad_port_kills_and_splits() -> Result<()> {
    Machines::run(5, async |machines| {
        machines.keep_own_packets_small()?;
        let mut cluster = Cluster::start(machines.options()).await?;
        arrange(&cluster).await?;
        let load = format!(
            "mixed --keys 256 --no-split --value-size {VALUE_BYTES} --rate {}",
            script::by_tier(30, 200)
        );
        let flags = "--verify --duration 1h --errors-max 100% --yes --insecure";
        let mut bench = Bench::start(&format!("{load} {flags} --addr {}", cluster.addresses().join(",")))?;
        bench.prints_second(true).await?;
        let mut writers = Writers::start(&cluster.client().await?);

        machines.drop_large_packets(BAD_PORT)?;
        writers.all_serve("the port drops large packets").await?;
        for (first, victim) in
            [(2, KILLED), (1, BAD_PORT), (3, KILLED)].into_iter().take(script::by_tier(1, 3))
        {
            cluster.kill(victim)?;
            writers.all_serve("a store is dead").await?;
            cluster.split_at(&Vec::from_iter((first..16).step_by(4).map(boundary))).await?;
            writers.all_serve("regions are split").await?;
            cluster.spawn(victim)?;
            cluster.store_id(victim).await?;
            writers.all_serve("the store is back").await?;
        }
        ensure!(cluster.log(BAD_PORT).contains("is stuck"), "the bad port has had no effect");
        println!(
            "the longest time without a write in any region: {:.1?}; the stated limit: {STATED_LIMIT:?}",
            writers.longest_gap()
        );
        bench.end_verified().await
    })
}

/// Returns the first key of one of sixteen equal parts of the load's keys.
fn boundary(part: usize) -> String {
    format!("bench/{part:x}")
}

/// Makes the regions of [`LAYOUT`], and drains a store. Placement goes on balancing leaders, so a faulty store may get some back.
async fn arrange(cluster: &Cluster) -> Result<()> {
    cluster.set_balancing(false).await?;
    eventually("both regions to have their replicas", TIMEOUT, async || {
        ensure!(cluster.region(1).await?.0.peers.len() == 5);
        ensure!(cluster.region(2).await?.0.peers.len() == 3);
        Ok(())
    })
    .await?;
    cluster.split_at(&[4, 8, 12].map(boundary)).await?;
    for (view, stores) in cluster.regions().await?.into_iter().zip(LAYOUT) {
        let id = view.region.context("no region")?.id;
        let store_ids = futures::future::try_join_all(stores.map(|at| cluster.store_id(at))).await?;
        eventually("the region to move", TIMEOUT, async || {
            let moved = cluster.ended(cluster.move_peers(id, &store_ids).await?).await?;
            ensure!(moved.state() == OperationState::Done, "{moved:?}");
            Ok(())
        })
        .await?;
        cluster.transfer_leader(id, stores[0]).await?;
    }
    cluster
        .sheaf(&format!("store drain {} --leaders-only --yes", cluster.store_id(DRAINED).await?), 0)
        .await?;
    cluster.sheaf("setting set balance_by leaders,speed --yes", 0).await?;
    cluster.set_balancing(true).await
}

/// A writer for each part of the keys. The load's own gaps end with any read, which a leader that cannot commit still answers.
struct Writers {
    progress: Vec<watch::Receiver<Progress>>,
    _tasks: JoinSet<()>,
}

#[derive(Default)]
struct Progress {
    write_count: u64,
    longest_gap: Duration,
}

impl Writers {
    fn start(client: &Client) -> Writers {
        let mut tasks = JoinSet::new();
        let start = |part| {
            let (sender, receiver) = watch::channel(Progress::default());
            tasks.spawn(write(client.clone(), boundary(part) + "~", sender));
            receiver
        };
        Writers { progress: (0..16).map(start).collect(), _tasks: tasks }
    }

    /// Waits until each part has taken further writes. The first may have begun before the last fault.
    async fn all_serve(&mut self, phase: &str) -> Result<()> {
        let counts =
            Vec::from_iter(self.progress.iter().map(|it| it.borrow().write_count + script::by_tier(3, 50)));
        for (part, (progress, count)) in self.progress.iter_mut().zip(counts).enumerate() {
            let served = timeout(TIMEOUT / 2, progress.wait_for(|it| it.write_count >= count)).await;
            served
                .with_context(|| format!("{phase}: the region of {} takes no writes", boundary(part)))??;
        }
        println!("{phase}: every region serves; the longest gap so far: {:.1?}", self.longest_gap());
        Ok(())
    }

    fn longest_gap(&self) -> Duration {
        self.progress.iter().map(|it| it.borrow().longest_gap).max().unwrap_or_default()
    }
}

async fn write(client: Client, key: String, progress: watch::Sender<Progress>) {
    loop {
        let since = Instant::now();
        while client.put(key.clone(), noise(1, VALUE_BYTES)).await.is_err() {
            sleep(WRITE_PAUSE).await;
        }
        progress.send_modify(|it| {
            it.write_count += 1;
            it.longest_gap = it.longest_gap.max(since.elapsed());
        });
        sleep(WRITE_PAUSE).await;
    }
}
