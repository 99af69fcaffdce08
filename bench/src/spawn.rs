//! A cluster of child processes of this same executable, in a temporary directory, for the length of a run.

use std::{
    fs::File,
    hash::{BuildHasher, RandomState},
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::{
    host,
    limits::{CLUSTER_POLL, CLUSTER_WAIT_MAX, STORE_PORTS},
    load::poll_until,
};

/// Lines of a store's log that are shown if the store exits early.
const LOG_TAIL_LINES: usize = 10;

/// Child stores. Dropping this value ends them and removes their directory. If this process dies without dropping it,
/// the stores see the end of their standard input and exit.
pub(crate) struct Spawned {
    stores: Vec<StoreProcess>,
    dir: TempDir,
    /// The operator's certificates, if the stores speak TLS.
    pub(crate) certs: Option<PathBuf>,
    /// The configuration keys that each store has got, as `KEY=VALUE`.
    pub(crate) settings: Vec<String>,
}

struct StoreProcess {
    child: Child,
    address: String,
    log: PathBuf,
}

impl Spawned {
    /// Starts `count` stores and makes them a cluster. Each store gets `settings` as `--set`.
    pub(crate) async fn start(
        store_count: usize,
        dir: Option<&Path>,
        settings: &[String],
        has_tls: bool,
    ) -> Result<Spawned> {
        let executable = std::env::current_exe().context("find the path of this executable")?;
        let dir = match dir {
            Some(dir) => TempDir::with_prefix_in("sheaf-bench-", dir),
            None => TempDir::with_prefix("sheaf-bench-"),
        };
        let dir = dir.context("create a directory for the stores")?;
        let addresses = free_addresses(store_count)?;
        let authority = dir.path().join("certs");
        let cert = |words: &str| -> Result<()> {
            let made = Command::new(&executable)
                .arg("cert")
                .args(words.split(' '))
                .arg("--dir")
                .arg(&authority)
                .output()?;
            ensure!(made.status.success(), "make certificates: {}", String::from_utf8_lossy(&made.stderr));
            Ok(())
        };
        if has_tls {
            cert("ca")?;
            cert("operator bench")?;
        }
        let mut spawned = Spawned {
            stores: Vec::new(),
            dir,
            certs: has_tls.then(|| authority.join("bench")),
            settings: settings.to_vec(),
        };
        for (at, address) in (1..).zip(&addresses) {
            let home = spawned.dir.path().join(format!("store-{at}"));
            let log = spawned.dir.path().join(format!("store-{at}.log"));
            let output = File::create(&log).context("create a store's log file")?;
            let mut command = Command::new(&executable);
            command
                .args(["start", "--exit-with-parent", "--addr", address, "--join", &addresses.join(",")])
                .arg("--data-dir")
                .arg(home);
            if has_tls {
                cert(&format!("store store-{at} --hosts 127.0.0.1"))?;
                command.arg("--certs").arg(authority.join(format!("store-{at}")));
            }
            for setting in settings {
                command.args(["--set", setting]);
            }
            let child = command
                .stdin(Stdio::piped())
                .stdout(output.try_clone().context("share a store's log file")?)
                .stderr(output)
                .spawn()
                .context("start a store")?;
            spawned.stores.push(StoreProcess { child, address: address.clone(), log });
        }
        spawned.initialize(&executable, &addresses[0]).await?;
        Ok(spawned)
    }

    /// Returns the addresses of the stores.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.stores.iter().map(|store| store.address.clone()).collect()
    }

    /// Returns the directory that holds the files of all stores.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the CPU time of each store, by address.
    pub(crate) fn cpu_times(&self) -> Vec<(String, Duration)> {
        let time =
            |store: &StoreProcess| Some((store.address.clone(), host::cpu_time(Some(store.child.id()))?));
        self.stores.iter().filter_map(time).collect()
    }

    /// Fails with the end of its log if a store has exited.
    pub(crate) fn check(&self) -> Result<()> {
        let Some(store) = self.stores.iter().find(|store| host::is_gone(store.child.id())) else {
            return Ok(());
        };
        let log = std::fs::read_to_string(&store.log).unwrap_or_default();
        let lines: Vec<_> = log.lines().collect();
        let tail = lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n");
        bail!("store {} exited during the run; the end of its log:\n{tail}", store.address)
    }

    /// Runs `sheaf init` until it succeeds, since the stores may still be starting. It is idempotent.
    async fn initialize(&self, executable: &Path, address: &str) -> Result<()> {
        let deadline = Instant::now() + CLUSTER_WAIT_MAX;
        let attempt = async || {
            self.check().map_err(|error| error.to_string())?;
            let mut init = tokio::process::Command::new(executable);
            init.args(["init", "--addr", address]).stdin(Stdio::null()).kill_on_drop(true);
            init.env_remove(ctl::CERTS_VARIABLE)
                .envs(self.certs.iter().map(|certs| (ctl::CERTS_VARIABLE, certs)));
            let output = init.output().await.map_err(|error| error.to_string())?;
            if output.status.success() {
                return Ok(());
            }
            Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
        };
        let made = poll_until(deadline, CLUSTER_POLL, attempt).await;
        made.map_err(|reason| anyhow::anyhow!("initialize the cluster: {reason}"))
    }
}

impl Drop for Spawned {
    fn drop(&mut self) {
        for store in &mut self.stores {
            // The store may have exited by itself. Its directory is removed in any case.
            if store.child.kill().is_ok() {
                store.child.wait().map(drop).unwrap_or_default();
            }
        }
    }
}

/// Returns free addresses on the loopback interface for child stores. They ascend, so the first store founds the cluster.
pub fn free_addresses(count: usize) -> Result<Vec<String>> {
    let mut ports: Vec<u16> = STORE_PORTS.collect();
    // Two processes that look at the same moment would otherwise find the same ports.
    let order = RandomState::new();
    ports.sort_by_cached_key(|port| order.hash_one(port));
    let free = ports.into_iter().map(|port| format!("127.0.0.1:{port}"));
    let mut addresses: Vec<_> =
        free.filter(|address| TcpListener::bind(address).is_ok()).take(count).collect();
    ensure!(addresses.len() == count, "fewer than {count} of the ports {STORE_PORTS:?} are free");
    addresses.sort();
    Ok(addresses)
}
