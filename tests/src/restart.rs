//! Planned restarts, by the steps of the manual.

use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;

use crate::{Cluster, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

impl Cluster {
    /// Waits until a store may be stopped, and stops it.
    pub async fn stop(&mut self, at: usize) -> Result<()> {
        self.sheaf(&format!("store ok-to-stop {} --wait", self.store_id(at).await?), 0).await?;
        self.signal(at, Signal::TERM)?;
        let status = self.wait(at)?;
        ensure!(status.success(), "store {at} ended with {status}");
        Ok(())
    }

    /// Starts a store, and waits until it is ready.
    pub async fn resume(&mut self, at: usize) -> Result<()> {
        self.spawn(at)?;
        self.ready(at).await
    }

    /// Waits until a store is ready.
    pub async fn ready(&self, at: usize) -> Result<()> {
        eventually("the store to be ready", TIMEOUT, async || self.get(at, "/readyz").await.map(drop)).await
    }

    pub async fn restart(&mut self, at: usize) -> Result<()> {
        self.stop(at).await?;
        self.resume(at).await
    }
}
