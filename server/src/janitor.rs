//! The store as its janitor sees it. [`janitor`] makes the decisions.

use std::{sync::Arc, time::Duration};

use client::{
    Client,
    core::txn::janitor::{self, Failure, OwnStore},
};
use placement::MoveSafePoints;
use telemetry::names;
use tokio::task::spawn_blocking;
use types::{
    ClusterSettings, Feature, KeyRange, RegionId, WallTime,
    txn::{Lock, SafePoints, Timestamp},
};

use crate::state::{Phase, Running, State};

struct Process(Arc<State>);

/// Works until the store stops.
pub(crate) async fn run(state: Arc<State>) {
    let Some(range) = state.running().and_then(|running| running.key_mode.txn_range()) else { return };
    let process = Process(Arc::clone(&state));
    tokio::select! {
        () = state.reached(Phase::Draining) => {}
        () = Box::pin(janitor::run(&process, range)) => {}
    }
}

impl Process {
    fn running(&self) -> &Running {
        self.0.running().expect("a janitor begins in a store that runs")
    }
}

impl OwnStore for Process {
    type Client = Client;

    async fn client(&self) -> Result<&Client, Failure> {
        Ok(self.0.client().await?)
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    fn wall(&self) -> WallTime {
        self.running().store.now().wall
    }

    fn are_timestamps_ahead(&self) -> bool {
        self.running().store.newest_timestamp().time() > self.wall()
    }

    fn has_transactions(&self) -> bool {
        self.running().store.cluster_version().has(Feature::Transactions)
    }

    async fn find_locks(&self, range: KeyRange) -> Result<(Vec<Lock>, Option<KeyRange>), Failure> {
        let store = self.running().store.clone();
        Ok(spawn_blocking(move || store.find_locks(&range)).await??)
    }

    fn settings_if_leading(&self) -> Option<ClusterSettings> {
        let group = self.running().store.region(RegionId::PLACEMENT)?;
        (group.leader == Some(group.peer)).then(|| self.0.access.settings.borrow().clone())
    }

    async fn move_safe_points(&self, txn: Timestamp, gc: Timestamp) -> Result<SafePoints, Failure> {
        Ok(self.running().ask(MoveSafePoints { txn, gc, ..MoveSafePoints::default() }).await?)
    }

    fn on_oldest_lock(&self, oldest: Option<(Timestamp, Duration)>) {
        *self.0.oldest_lock.lock() = oldest;
    }

    fn on_locks_ended(&self, count: usize) {
        metrics::counter!(names::TXN_EXPIRED_LOCKS).increment(count as u64);
    }

    /// `sheaf check` names what stays, so a failure is no warning.
    fn on_failure(&self, error: &Failure) {
        tracing::debug!(%error, "the janitor leaves work for its next round");
    }
}
