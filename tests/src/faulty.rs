//! Machines with wrong clocks, or with a disk that is slow, or hangs for the data engine only. They use the preload
//! library `tests/power/machine.c`.

use std::{
    fs,
    os::unix::fs::FileExt,
    time::{Duration, Instant},
};

use anyhow::Result;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::{Cluster, Options, power::compile};

/// Stores whose machines a test can make faulty.
pub struct FaultyMachines {
    pub cluster: Cluster,
    _library: TempDir,
}

impl FaultyMachines {
    /// Compiles the library, and starts a cluster on sound machines.
    pub async fn start(options: Options) -> Result<FaultyMachines> {
        let (launcher, _library) = FaultyMachines::launcher()?;
        Ok(FaultyMachines { cluster: Cluster::start(Options { launcher, ..options }).await?, _library })
    }

    /// Does the same as [`Cluster::prepare`].
    pub(crate) fn prepare() -> Result<FaultyMachines> {
        let (launcher, _library) = FaultyMachines::launcher()?;
        Ok(FaultyMachines {
            cluster: Cluster::prepare(Options { launcher, ..Options::default() })?,
            _library,
        })
    }

    fn launcher() -> Result<(Vec<String>, TempDir)> {
        let folder = TempDir::new()?;
        let library = folder.path().join("machine.so");
        compile("machine.c", &library, &["-shared", "-fPIC", "-Wall", "-Wextra", "-Werror"])?;
        Ok((vec!["env".to_owned(), format!("LD_PRELOAD={}", library.display())], folder))
    }

    /// Restarts a store with its wall clock ahead.
    pub fn restart_ahead(&mut self, at: usize, seconds: u32) -> Result<()> {
        self.shift_clock(at, seconds.into())?;
        self.cluster.kill(at)?;
        self.cluster.spawn(at)
    }

    /// Moves a store's wall clock, from its next start on.
    pub(crate) fn shift_clock(&self, at: usize, seconds: i64) -> Result<()> {
        Ok(fs::write(self.cluster.data_dir(at).with_extension("ahead"), seconds.to_string())?)
    }

    /// Restarts a store on a machine that [`FaultyMachines::pause`] can stop.
    pub async fn allow_pauses(&mut self, at: usize) -> Result<()> {
        fs::write(self.cluster.data_dir(at).with_extension("missed"), [0; 16])?;
        self.cluster.restart(at).await
    }

    /// Stops a store and its clocks for some time, as a hypervisor does. After as long again, its wall clock is set right.
    pub async fn pause(&self, at: usize, time: Duration) -> Result<()> {
        let path = self.cluster.data_dir(at).with_extension("missed");
        let (missed, mut earlier) = (fs::File::options().read(true).write(true).open(path)?, [0; 8]);
        missed.read_exact_at(&mut earlier, 8)?;
        self.cluster.signal(at, Signal::STOP)?;
        let began = Instant::now();
        tokio::time::sleep(time).await;
        let nanos = u64::try_from(began.elapsed().as_nanos())?;
        missed
            .write_all_at(&[nanos, u64::from_ne_bytes(earlier) + nanos].map(u64::to_ne_bytes).concat(), 0)?;
        self.cluster.signal(at, Signal::CONT)?;
        tokio::time::sleep(time).await;
        Ok(missed.write_all_at(&[0; 8], 0)?)
    }

    pub fn delay_fsyncs(&self, at: usize, millis: u32) -> Result<()> {
        Ok(fs::write(self.cluster.data_dir(at).with_extension("slow"), millis.to_string())?)
    }

    /// Lets the fsync of a store's data engine hang, or go on. The log is not concerned.
    pub fn set_data_hangs(&self, at: usize, is_hanging: bool) -> Result<()> {
        self.hang(at, if is_hanging { "*/kv/*" } else { "" })
    }

    pub fn set_compactions_hang(&self, at: usize, is_hanging: bool) -> Result<()> {
        self.hang(at, if is_hanging { "rocksdb:low*" } else { "" })
    }

    fn hang(&self, at: usize, pattern: &str) -> Result<()> {
        Ok(fs::write(self.cluster.data_dir(at).with_extension("hangs"), pattern)?)
    }
}
