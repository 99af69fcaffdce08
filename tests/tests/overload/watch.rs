//! The check of every test in this folder: the stores stay within their memory, and another client is served.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use client::Client;
use tests::{Cluster, Options};
use tokio::{
    runtime::Builder,
    sync::oneshot::{self, error::TryRecvError},
    task::{JoinHandle, spawn_blocking},
    time::interval,
};

/// The configuration of the stores. `memory_limit` bounds the memory that clients can use.
pub(crate) const CONFIGURATION: &str = "memory_limit = \"256MiB\"
block_cache_size = \"64MiB\"
log_memtable_size = \"16MiB\"
kv_memtable_size = \"16MiB\"
";

/// The most memory that a store may use.
const MEMORY_BYTES_MAX: u64 = 512 << 20;

/// The interval between the requests of the other client.
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);

/// The longest time for an answer to the other client. It is far longer than usual, because the machine may be busy;
/// the printed time is the one that matters.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// A client that makes 50 small requests per second, and a measurement of the stores' memory.
pub(crate) struct Watch {
    /// The other client stops when this is dropped.
    running: oneshot::Sender<()>,
    other_client: JoinHandle<Result<(u32, Duration)>>,
    pub(crate) memory_bytes_max: u64,
}

/// Starts stores with little memory.
pub(crate) async fn small_stores(stores: usize) -> Result<Cluster> {
    Cluster::start(Options { stores, configuration: CONFIGURATION.to_owned(), ..Options::default() }).await
}

impl Watch {
    pub(crate) async fn start(cluster: &Cluster) -> Result<Watch> {
        // The attack aims at the leader, so placement must not move it away.
        cluster.set_balancing(false).await?;
        let addresses = cluster.addresses();
        let ((running, stop), (ready, begun)) = (oneshot::channel(), oneshot::channel());
        // On the runtime of the attack, the other client would also wait for the attack's tasks.
        let other_client = spawn_blocking(move || {
            Builder::new_current_thread().enable_all().build()?.block_on(async {
                let client = Client::connect(&addresses).await?;
                client.put("other", "0").await?;
                ready.send(()).ok().context("the test has ended")?;
                ask_often(client, stop).await
            })
        });
        begun.await.context("the other client could not begin")?;
        Ok(Watch { running, other_client, memory_bytes_max: MEMORY_BYTES_MAX })
    }

    /// Runs `attack` to its end, and checks that the stores and the other client are hardly affected.
    pub(crate) async fn during<T>(
        self,
        cluster: &Cluster,
        attack: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let outcome = attack.await?;
        let mut peak_bytes = 0;
        for at in 0..cluster.addresses().len() {
            let store_bytes =
                cluster.peak_memory_bytes(at).with_context(|| format!("store {at} has ended"))?;
            peak_bytes = peak_bytes.max(store_bytes);
        }
        drop(self.running);
        let (count, longest) = self.other_client.await.context("the other client panicked")??;
        let test = std::thread::current().name().unwrap_or_default().to_owned();
        println!(
            "{test}: peak memory {} MiB; the other client made {count} requests, longest wait {} ms",
            peak_bytes >> 20,
            longest.as_millis()
        );
        ensure!(peak_bytes < self.memory_bytes_max, "a store took {} MiB", peak_bytes >> 20);
        ensure!(longest < WAIT_MAX, "the other client waited for {longest:?}");
        ensure!(count > 0, "the other client was not served");
        Ok(outcome)
    }
}

/// Puts and gets until it is told to stop. Returns the number of requests, and the longest time that one took.
async fn ask_often(client: Client, mut stop: oneshot::Receiver<()>) -> Result<(u32, Duration)> {
    let (mut count, mut longest) = (0, Duration::ZERO);
    let mut ticks = interval(REQUEST_INTERVAL);
    while stop.try_recv() == Err(TryRecvError::Empty) {
        ticks.tick().await;
        let began = Instant::now();
        if count % 2 == 0 {
            client.put("other", count.to_string()).await?;
        } else {
            client.get("other").await?.context("it was there")?;
        }
        count += 1;
        longest = longest.max(began.elapsed());
    }
    Ok((count, longest))
}
