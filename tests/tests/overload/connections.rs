//! More connections than a store can accept at once, or may have open files.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use rustix::process::Signal;
use tests::{Cluster, Options, eventually, unary};
use tokio::{io::AsyncReadExt, net::TcpStream, time::timeout};
use tonic::transport::Endpoint;

use super::watch::{Watch, small_stores};

/// More connections than fit into a limit of 1,024 files.
const CONNECTIONS: usize = 1_100;

/// The time in which a silent connection must be closed: ten seconds, and more for a busy machine.
const CLOSED_WITHIN: Duration = Duration::from_secs(40);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_connections_leave_a_store_its_files() -> Result<()> {
    let launcher = ["sh", "-c", "ulimit -n 1024 && exec \"$@\"", "sh"].map(str::to_owned).to_vec();
    let cluster = Cluster::start(Options { launcher, ..Options::with_little_memory() }).await?;
    let leader = cluster.leader().await?;
    let address = cluster.addresses()[leader].clone();
    let watch = Watch::start(&cluster).await?;
    // This client is connected before the others.
    let client = cluster.client().await?;
    client.put("first", "1").await?;
    let attack = async {
        let mut silent = Vec::new();
        for _ in 0..CONNECTIONS {
            silent.push(TcpStream::connect(&address).await?);
        }
        // An operator can connect as soon as one of the reserved places is free, and the engines can still open files.
        let status = async || Cluster::run_well(&["status", "--addr", &address]);
        eventually("an operator to get in", CLOSED_WITHIN, status).await?;
        for round in 0..8_u8 {
            let pairs = (0..64).map(|at| (format!("{round}-{at}"), vec![round; 64 << 10]));
            client.batch_put(pairs).await?;
        }
        for mut stream in silent {
            let read = timeout(CLOSED_WITHIN, stream.read(&mut [0])).await;
            // The store may have refused the connection at once.
            ensure!(matches!(read.context("it is still open")?, Ok(0) | Err(_)), "the store has sent data");
        }
        Ok(())
    };
    watch.during(&cluster, attack).await?;
    ensure!(cluster.log(leader).contains("connections are refused"), "the log names the reason");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_wait_for_a_store_that_accepts_none() -> Result<()> {
    let cluster = small_stores(1).await?;
    let address = &cluster.addresses()[0];
    cluster.signal(0, Signal::STOP)?;
    let flood = try_join_all((0..500).map(|_| TcpStream::connect(address)));
    let connected = timeout(Duration::from_secs(60), flood).await;
    cluster.signal(0, Signal::CONT)?;
    connected.context("the kernel has dropped connections")??;
    cluster.client().await?.put("key", "value").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_that_leaks_connections_is_named_and_keeps_no_client_out() -> Result<()> {
    // That leaves 163 places for clients.
    let launcher = ["sh", "-c", "ulimit -n 512 && exec \"$@\"", "sh"].map(str::to_owned).to_vec();
    let cluster = Cluster::start(Options { launcher, stores: 1, ..Options::default() }).await?;
    let leaky = Endpoint::new(format!("http://{}", cluster.addresses()[0]))?
        .local_address(Some([127, 0, 0, 9].into()));
    let mut leaked = Vec::new();
    for count in 1..=250 {
        let channel = leaky.connect_lazy();
        drop(unary(&channel, "/pdpb.PD/GetMembers", "").await);
        leaked.push(channel);
        if count == 130 {
            let found = cluster.json("check --only stores", 11).await?.to_string();
            ensure!(found.contains("127.0.0.9 has 130 of them"), "{found}");
        }
    }
    let mut others = Vec::new();
    for _ in 0..40 {
        let channel = cluster.channel(0).await?;
        unary(&channel, "/pdpb.PD/GetMembers", "").await?;
        others.push(channel);
    }
    cluster.client().await?.put("key", "value").await?;
    eventually("the log to name the host", CLOSED_WITHIN, async || {
        ensure!(cluster.log(0).contains("connections of 127.0.0.9 are closed"));
        Ok(())
    })
    .await
}
