//! A cluster of child processes in a temporary directory, for the length of a run.

mod child;
mod launch;
mod process;

use std::{
    hash::{BuildHasher, RandomState},
    net::{TcpListener, UdpSocket},
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tokio::{process::Command, time::sleep};

pub(crate) use self::launch::programs;
pub use self::{
    child::{Child, log_tail},
    launch::Launch,
    process::Process,
};
use crate::{
    limits::{CLUSTER_POLL, STORE_PORTS},
    system::System,
};

/// The name of the operator in the certificates of stores with TLS.
const OPERATOR: &str = "bench";

/// The stores that a run starts.
#[derive(Clone, Debug)]
pub(crate) struct Spawn {
    pub(crate) count: usize,
    /// The directory in which the temporary one is made.
    pub(crate) dir: Option<PathBuf>,
    /// The configuration keys of each store, as `KEY=VALUE`.
    pub(crate) settings: Vec<String>,
    pub(crate) has_tls: bool,
    /// True if values expire, which TiKV must know from its start.
    pub(crate) has_ttl: bool,
}

/// Child stores. Dropping this value ends them and removes their directory.
pub(crate) struct Spawned {
    stores: Vec<Process>,
    placement: Option<Process>,
    _ports: ReservedPorts,
    dir: TempDir,
    /// The operator's certificates, if the stores speak TLS.
    pub(crate) certs: Option<PathBuf>,
}

impl Spawned {
    /// Starts the processes. Those of Sheaf wait for `init`.
    pub(crate) async fn start(system: System, spawn: &Spawn) -> Result<Spawned> {
        let parent = spawn.dir.clone().unwrap_or_else(std::env::temp_dir);
        let dir =
            TempDir::with_prefix_in("sheaf-bench-", parent).context("create a directory for the stores")?;
        if spawn.has_tls {
            let stores = (1..=spawn.count).map(|at| format!("store store-{at} --hosts 127.0.0.1"));
            for line in ["ca".to_owned(), format!("operator {OPERATOR}")].into_iter().chain(stores) {
                let authority = launch::certs(dir.path(), "");
                run(command(&format!("cert {line}"))?.arg("--dir").arg(authority))
                    .await
                    .context("make certificates")?;
            }
        }
        let launches = launch::launches(system, spawn, dir.path())?;
        Ok(Spawned {
            placement: launches.placement.map(Process::new).transpose()?,
            stores: launches.stores.into_iter().map(Process::new).collect::<Result<_>>()?,
            _ports: launches.ports,
            certs: spawn.has_tls.then(|| launch::certs(dir.path(), OPERATOR)),
            dir,
        })
    }

    /// Returns the addresses at which a client learns of the cluster.
    pub(crate) fn seeds(&self) -> Vec<String> {
        let processes = self.placement.as_ref().map_or(self.stores.as_slice(), std::slice::from_ref);
        processes.iter().map(|process| process.address().to_owned()).collect()
    }

    /// Returns the stores, and then PD.
    pub(crate) fn processes(&self) -> impl Iterator<Item = &Process> {
        self.stores.iter().chain(&self.placement)
    }

    /// Returns the directory that holds the files of all stores.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Waits until a process ends by itself, and returns the way in which it did.
    pub(crate) async fn next_exit(&self) -> String {
        loop {
            if let Some(exit) = self.processes().find_map(Process::find_exit) {
                return exit;
            }
            sleep(CLUSTER_POLL).await;
        }
    }

    /// Runs a command of `sheaf` against the stores that run.
    pub(crate) async fn operate(&self, line: &str) -> Result<()> {
        let running: Vec<_> =
            self.stores.iter().filter(|store| store.is_running()).map(Process::address).collect();
        let mut command = command(line)?;
        command
            .args(["--addr", &running.join(",")])
            .env_remove(ctl::CERTS_VARIABLE)
            .env_remove(ctl::CLUSTER_ID_VARIABLE);
        run(command.envs(self.certs.iter().map(|certs| (ctl::CERTS_VARIABLE, certs)))).await
    }
}

/// Returns the voters of each region in a cluster of this size. Two would outlast no more faults than one.
pub(crate) fn voter_count(store_count: usize) -> usize {
    if store_count < 3 { 1 } else { 3 }
}

fn command(line: &str) -> Result<Command> {
    let mut command = Command::new(&programs(System::Sheaf)?[0]);
    command.args(line.split(' ')).stdin(Stdio::null()).kill_on_drop(true);
    Ok(command)
}

async fn run(command: &mut Command) -> Result<()> {
    let ended = command.output().await.context("run a command")?;
    ensure!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr).trim().replace('\n', "; "));
    Ok(())
}

/// Ports that [`free_addresses`] gives to nobody else, in any process, until this value is dropped. A port is free until its
/// store has started, and again while that store is down, so another load generator or demo could choose it too.
#[must_use]
pub struct ReservedPorts {
    /// Only one socket can bind a UDP port, and the store can still bind the TCP port of that number.
    _sockets: Vec<UdpSocket>,
}

/// Returns free addresses on the loopback interface for child stores. They ascend, so the first store bootstraps the cluster.
pub fn free_addresses(count: usize) -> Result<(Vec<String>, ReservedPorts)> {
    let mut ports: Vec<u16> = STORE_PORTS.collect();
    // The clients of a cluster that has just ended should not find the next one at its addresses.
    let order = RandomState::new();
    ports.sort_by_cached_key(|port| order.hash_one(port));
    let reserve = |port| {
        let address = format!("127.0.0.1:{port}");
        let socket = UdpSocket::bind(&address).ok()?;
        TcpListener::bind(&address).is_ok().then_some((address, socket))
    };
    let (mut addresses, sockets): (Vec<_>, _) = ports.into_iter().filter_map(reserve).take(count).unzip();
    ensure!(addresses.len() == count, "fewer than {count} of the ports {STORE_PORTS:?} are free");
    addresses.sort();
    Ok((addresses, ReservedPorts { _sockets: sockets }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_clusters_get_different_ports_although_no_store_listens_yet() {
        // By chance alone they would share about eight.
        let [(one, _of_one), (other, _of_other)] = [(); 2].map(|()| free_addresses(300).unwrap());
        assert_eq!(one.iter().find(|address| other.contains(address)), None);
    }
}
