//! A name server that answers late.

use std::{
    net::UdpSocket,
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Result, ensure};
use tests::{Cluster, Machines, Options, eventually};

use super::TIMEOUT;

static DELAY_MS: AtomicU64 = AtomicU64::new(0);

/// Answers every question for an address of IPv4 with 127.0.0.1.
fn serve_names(socket: &UdpSocket) -> Result<()> {
    const HEAD_BYTES: usize = 12;
    const RECORD: [u8; 16] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 30, 0, 4, 127, 0, 0, 1];
    loop {
        let mut question = [0; 512];
        let (_, caller) = socket.recv_from(&mut question)?;
        let end = HEAD_BYTES + question[HEAD_BYTES..].iter().take_while(|byte| **byte != 0).count() + 5;
        let is_for_ipv4 = question[end - 3] == 1;
        let head = [0x81, 0x80, 0, 1, 0, u8::from(is_for_ipv4), 0, 0, 0, 0];
        let record = if is_for_ipv4 { &RECORD[..] } else { &[] };
        let (answer, socket) =
            ([&question[..2], &head, &question[HEAD_BYTES..end], record].concat(), socket.try_clone()?);
        thread::spawn(move || {
            thread::park_timeout(Duration::from_millis(DELAY_MS.load(Ordering::Relaxed)));
            socket.send_to(&answer, caller)
        });
    }
}

#[test]
fn stores_clients_and_commands_connect_through_a_slow_name_server() -> Result<()> {
    Machines::run(0, async |machines| {
        let socket = UdpSocket::bind("127.0.0.1:53")?;
        thread::spawn(move || serve_names(&socket));
        machines.use_own_name_server()?;
        let addresses = (1..=3).map(|number| format!("db{number}.test:2016{number}")).collect();
        let mut cluster = Cluster::start(Options { addresses, ..Options::default() }).await?;
        DELAY_MS.store(1_500, Ordering::Relaxed);
        (1..3).try_for_each(|at| cluster.kill(at))?;
        (1..3).try_for_each(|at| cluster.spawn(at))?;
        eventually("a healthy cluster", TIMEOUT, async || {
            ensure!(cluster.json("status", 0).await?["verdict"] == "healthy");
            Ok(())
        })
        .await?;
        cluster.sheaf("key put key value --yes", 0).await?;
        ensure!(cluster.log(1).contains("the lookup of a name takes"), "{}", cluster.log(1));
        Ok(())
    })
}
