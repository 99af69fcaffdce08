//! The demo's stores. They are child processes with their data in a temporary directory.

use std::{
    fs::{self, File},
    os::unix::process::ExitStatusExt,
    path::PathBuf,
    process::Stdio,
    time::Duration,
};

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    process::{Child, Command},
    time::timeout,
};

use super::folder::Folder;
use crate::failure::{Code, Failure, Result};

/// The time that a child has to exit before the demo kills it.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of lines from the end of a dead store's log that the error shows.
const LOG_LINES_SHOWN: usize = 5;

/// The running stores. Each child exits when its standard input closes. The kernel closes it when this process ends, even if
/// it is killed, so no child outlives the demo. The next demo removes the directory of one that was killed.
pub(super) struct DemoCluster {
    folder: Folder,
    addresses: Vec<String>,
    children: Vec<Child>,
}

impl DemoCluster {
    /// Starts the stores. They wait for `init`.
    pub(super) fn start(store_count: usize) -> Result<DemoCluster> {
        let failed = |what: &str, error: &std::io::Error| Failure::new(Code::Failed, what).because(error);
        let folder = Folder::create().map_err(|error| failed("make a temporary directory", &error))?;
        let addresses = bench::free_addresses(store_count)?;
        let mut cluster = DemoCluster { folder, addresses, children: Vec::new() };
        for at in 0..store_count {
            let child = cluster.spawn(at).map_err(|error| failed("start a store", &error))?;
            cluster.children.push(child);
        }
        Ok(cluster)
    }

    fn spawn(&self, at: usize) -> std::io::Result<Child> {
        let log = File::create(self.log(at))?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .arg("start")
            .arg("--exit-with-parent")
            .arg("--data-dir")
            .arg(self.folder.path().join(format!("store-{at}")));
        command.args(["--addr", &self.addresses[at]]);
        command.args(["--set", &format!("stores_per_machine={}", self.addresses.len())]);
        match self.addresses.as_slice() {
            [_] => command.arg("--single"),
            several => command.args(["--join", &several.join(",")]),
        };
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            // Only the demo receives Ctrl-C. It then stops its children in order.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
    }

    /// Returns the addresses in ascending order. The store with the first address founds the cluster.
    pub(super) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    pub(super) fn signal(&self, address: &str, signal: Signal) -> Result<()> {
        let pid = self.children[self.place_of(address)?].id().and_then(|id| Pid::from_raw(id.cast_signed()));
        Ok(kill_process(pid.context("the store has ended")?, signal).context("signal a store")?)
    }

    /// Starts a store again that was killed.
    pub(super) async fn restart(&mut self, address: &str) -> Result<()> {
        let at = self.place_of(address)?;
        self.children[at].wait().await.context("wait for a store's end")?;
        self.children[at] = self.spawn(at).context("start a store")?;
        Ok(())
    }

    fn place_of(&self, address: &str) -> Result<usize> {
        Ok(self
            .addresses
            .iter()
            .position(|own| own == address)
            .context("the demo has not started that store")?)
    }

    /// Returns the process id of the last store. The guide names the console of the first one.
    pub(super) fn last_pid(&self) -> Option<u32> {
        self.children.last()?.id()
    }

    /// Returns the address of a store that the user has stopped or killed, and an error if a store has failed.
    pub(super) fn find_killed(&mut self) -> Result<Option<String>> {
        let Err(failure) = self.check() else { return Ok(None) };
        let is_killed = |child: &mut Child| {
            let status = child.try_wait().ok().flatten();
            status.is_some_and(|status| status.success() || status.signal() == Some(Signal::KILL.as_raw()))
        };
        let at = self.children.iter_mut().position(is_killed).ok_or(failure)?;
        Ok(Some(self.addresses[at].clone()))
    }

    /// Returns an error if a store has exited.
    pub(super) fn check(&mut self) -> Result<()> {
        for at in 0..self.children.len() {
            if let Ok(Some(status)) = self.children[at].try_wait() {
                let log = fs::read_to_string(self.log(at)).unwrap_or_default();
                let lines: Vec<&str> = log.lines().collect();
                let last = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n");
                let cause = std::io::Error::other(last);
                return Err(Failure::new(
                    Code::Failed,
                    format!("the store at {} ended: {status}", self.addresses[at]),
                )
                .because(&cause));
            }
        }
        Ok(())
    }

    /// Stops every store and removes the directory.
    pub(super) async fn stop(self) {
        let DemoCluster { folder, children, .. } = self;
        for mut child in children {
            // The child exits when its standard input closes.
            drop(child.stdin.take());
            if timeout(EXIT_TIMEOUT, child.wait()).await.is_err()
                && let Err(error) = child.kill().await
            {
                tracing::warn!(%error, "cannot kill a store of the demo");
            }
        }
        if let Err(error) = folder.remove() {
            tracing::warn!(%error, "cannot remove the temporary directory");
        }
    }

    fn log(&self, at: usize) -> PathBuf {
        self.folder.path().join(format!("store-{at}.log"))
    }
}
