//! The store as its lock resolver sees it. [`lock_resolver`] makes the decisions.

use std::{sync::Arc, time::Duration};

use client::{
    Client,
    core::txn::lock_resolver::{self, Failure, OwnStore},
};
use placement::MoveSafePoints;
use telemetry::names;
use tokio::{sync::watch, task::spawn_blocking};
use types::{
    ClusterSettings, KeyRange, WallTime,
    txn::{Lock, SafePoints, Timestamp},
};

use crate::state::{LazyClient, OldestLock, Running};

/// The parts of the process that the lock resolver uses.
pub(crate) struct Process {
    pub(crate) running: Arc<Running>,
    pub(crate) client: Arc<LazyClient>,
    pub(crate) settings: watch::Receiver<ClusterSettings>,
    pub(crate) oldest_lock: OldestLock,
}

/// Works until `stop` ends.
pub(crate) async fn run(process: Process, stop: impl Future<Output = ()>) {
    let Some(range) = process.running.key_mode.txn_range() else { return };
    tokio::select! {
        () = stop => {}
        () = Box::pin(lock_resolver::run(&process, range)) => {}
    }
}

impl OwnStore for Process {
    type Client = Client;

    async fn client(&self) -> Result<&Client, Failure> {
        Ok(self.client.get().await?)
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    fn wall(&self) -> WallTime {
        self.running.store.now().wall
    }

    fn are_timestamps_ahead(&self) -> bool {
        self.running.store.newest_timestamp().time() > self.wall()
    }

    async fn find_locks(&self, range: KeyRange) -> Result<(Vec<Lock>, Option<KeyRange>), Failure> {
        let store = self.running.store.clone();
        Ok(spawn_blocking(move || store.find_locks(&range)).await??)
    }

    fn settings_if_leading(&self) -> Option<ClusterSettings> {
        (self.running.leads_placement() && self.running.store.check_time_for_timestamps().is_ok())
            .then(|| self.settings.borrow().clone())
    }

    async fn move_safe_points(&self, txn: Timestamp, gc: Timestamp) -> Result<SafePoints, Failure> {
        Ok(self.running.call(MoveSafePoints { txn, gc, ..MoveSafePoints::default() }).await?)
    }

    fn is_watched(&self, lock: &Lock) -> bool {
        self.running.store.is_in_feed(&lock.key)
    }

    fn on_pushed(&self, lock: &Lock, ts: Timestamp) {
        self.running.store.on_pushed(lock, ts);
    }

    fn on_oldest_lock(&self, oldest: Option<(Timestamp, Duration)>) {
        *self.oldest_lock.lock() = oldest;
    }

    fn on_locks_ended(&self, count: usize) {
        metrics::counter!(names::TXN_EXPIRED_LOCKS).increment(count as u64);
    }

    /// `sheaf check` names what stays, so a failure is no warning.
    fn on_failure(&self, error: &Failure) {
        tracing::debug!(%error, "the lock resolver leaves work for its next round");
    }
}
