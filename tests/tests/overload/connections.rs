//! More connections than a store can accept at once, or may have open files.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use rustix::process::Signal;
use tests::{Cluster, Options, eventually, unary};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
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

/// Returns a frame of HTTP/2.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u64).to_be_bytes()[5..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The messages arrive after the refusals of their calls, as they do over a slow link.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_outlives_thousands_of_refused_calls() -> Result<()> {
    let (data, headers, settings, goaway, end_stream, end_headers) = (0, 1, 4, 7, 1, 4);
    // In HPACK: POST, http, a path, and the content type.
    let head = b"\x83\x86\x04\x08/no.Such\x0f\x10\x10application/grpc";
    let cluster = small_stores(1).await?;
    let mut socket = TcpStream::connect(&cluster.addresses()[0]).await?;
    socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await?;
    socket.write_all(&frame(settings, 0, 0, &[])).await?;
    for round in 0..12 {
        let ids = (200 * round..200 * (round + 1)).map(|at| 2 * at + 1);
        socket
            .write_all(&Vec::from_iter(ids.clone().flat_map(|id| frame(headers, end_headers, id, head))))
            .await?;
        let mut answer_count = 0;
        while answer_count < 200 {
            let mut start = [0; 9];
            timeout(CLOSED_WITHIN, socket.read_exact(&mut start)).await??;
            let mut payload = vec![0; usize::from(u16::from_be_bytes([start[1], start[2]]))];
            socket.read_exact(&mut payload).await?;
            ensure!(start[3] != goaway, "GOAWAY in round {round}: {}", payload.escape_ascii());
            answer_count += usize::from(start[3] == headers);
        }
        socket.write_all(&Vec::from_iter(ids.flat_map(|id| frame(data, end_stream, id, &[0; 5])))).await?;
    }
    Ok(())
}
