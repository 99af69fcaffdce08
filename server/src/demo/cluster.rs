//! The demo's stores. They are child processes with their data in a temporary directory.

use std::{os::unix::process::ExitStatusExt, process::Command};

use anyhow::Context;
use bench::{Launch, Process};
use rustix::process::Signal;

use super::folder::Folder;
use crate::failure::{Code, Failure, Result};

/// The running stores.
pub(super) struct DemoCluster {
    stores: Vec<Process>,
    addresses: Vec<String>,
    _ports: bench::ReservedPorts,
    folder: Folder,
}

impl DemoCluster {
    /// Starts the stores. They wait for `init`.
    pub(super) fn start(store_count: usize) -> Result<DemoCluster> {
        let folder = Folder::create().context("make a temporary directory")?;
        let program = std::env::current_exe().context("start a store")?;
        let (addresses, ports) = bench::free_addresses(store_count)?;
        let join = if store_count == 1 { &[] } else { addresses.as_slice() };
        let mut stores = Vec::new();
        for (at, address) in addresses.iter().enumerate() {
            let data_dir = folder.path().join(format!("store-{at}"));
            let launch = Launch::store(Command::new(&program), address, &data_dir, join);
            stores.push(Process::new(launch.sharing_machine(store_count))?);
        }
        Ok(DemoCluster { stores, addresses, _ports: ports, folder })
    }

    /// Returns the addresses in ascending order. The store with the first address bootstraps the cluster.
    pub(super) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    pub(super) fn store_at(&self, address: &str) -> Result<&Process> {
        let found = self.stores.iter().find(|store| store.address() == address);
        Ok(found.context("the demo has not started that store")?)
    }

    /// Returns the process id of the last store. The guide names the console of the first one.
    pub(super) fn last_pid(&self) -> Option<u32> {
        self.stores.last()?.pid()
    }

    /// Returns a store that the user has stopped or killed, and an error if a store has failed.
    pub(super) fn find_killed(&self) -> Result<Option<&Process>> {
        let Err(failure) = self.check() else { return Ok(None) };
        let is_killed = |store: &&Process| {
            store.exit_status().is_some_and(|it| it.success() || it.signal() == Some(Signal::KILL.as_raw()))
        };
        self.stores.iter().find(is_killed).map(Some).ok_or(failure)
    }

    /// Returns an error if a store has exited.
    pub(super) fn check(&self) -> Result<()> {
        let exit = self.stores.iter().find_map(Process::find_exit);
        exit.map_or(Ok(()), |text| Err(Failure::new(Code::Failed, text)))
    }

    /// Ends every store and removes the directory.
    pub(super) fn stop(self) {
        drop(self.stores);
        if let Err(error) = self.folder.remove() {
            tracing::warn!(%error, "cannot remove the temporary directory");
        }
    }
}
