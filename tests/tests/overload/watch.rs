//! The check of every test in this folder: the stores stay within their memory, and another client is served.

use std::time::Duration;

use anyhow::{Result, ensure};
use tests::{Bystander, Cluster, Options};

/// The most memory that a store may use.
const MEMORY_BYTES_MAX: u64 = 512 << 20;

/// The longest time for an answer to the other client. It is far longer than usual, because the machine may be busy;
/// the printed time is the one that matters.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// A second client, and a measurement of the stores' memory.
pub(crate) struct Watch {
    bystander: Bystander,
    pub(crate) memory_bytes_max: u64,
}

/// Starts stores with little memory.
pub(crate) async fn small_stores(stores: usize) -> Result<Cluster> {
    Cluster::start(Options { stores, ..Options::with_little_memory() }).await
}

impl Watch {
    pub(crate) async fn start(cluster: &Cluster) -> Result<Watch> {
        // The attack aims at the leader, so placement must not move it away.
        cluster.set_balancing(false).await?;
        Ok(Watch { bystander: Bystander::start(cluster).await?, memory_bytes_max: MEMORY_BYTES_MAX })
    }

    /// Runs `attack` to its end, and checks that the stores and the other client are hardly affected.
    pub(crate) async fn during<T>(
        self,
        cluster: &Cluster,
        attack: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let outcome = attack.await?;
        let peak_bytes = cluster.peak_memory_bytes()?;
        let waits = self.bystander.stop().await?;
        let test = std::thread::current().name().unwrap_or_default().to_owned();
        println!("{test}: peak memory {} MiB; {waits}", peak_bytes >> 20);
        ensure!(peak_bytes < self.memory_bytes_max, "a store took {} MiB", peak_bytes >> 20);
        ensure!(waits.longest < WAIT_MAX && waits.count > 0, "{waits}");
        Ok(outcome)
    }
}
