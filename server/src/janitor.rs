//! The janitor of a store with transactions. It ends the locks of dead clients in the regions that the store leads. On the store
//! that leads placement it also advances the safe points. It does both as a client would, by `client::core::txn`.

use std::{sync::Arc, time::Duration};

use client::core::txn::{self, Cluster, Patience};
use placement::MoveSafePoints;
use telemetry::names;
use tokio::{task::spawn_blocking, time::sleep};
use types::{Feature, KeyRange, RegionId};

use crate::state::{Phase, Running, State};

/// The pause between two looks at the locks, and at the safe points.
const INTERVAL: Duration = Duration::from_secs(1);

/// The time for which an expired lock is left to the clients that meet it, in milliseconds. It also covers a store's clock that
/// is ahead of placement's.
const GRACE_MS: u64 = 3_000;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Works until the store stops.
pub(crate) async fn run(state: Arc<State>) {
    let Some((running, range)) =
        state.running().and_then(|running| Some((running, running.key_mode.txn_range()?)))
    else {
        return;
    };
    let locks = async {
        loop {
            pause(running).await;
            note("expired locks", end_expired_locks(&state, running, range.clone()).await);
        }
    };
    let safe_points = async {
        loop {
            pause(running).await;
            note("old versions", advance(&state, running, range.clone()).await);
        }
    };
    tokio::select! {
        () = state.reached(Phase::Draining) => {}
        () = Box::pin(locks) => {}
        () = Box::pin(safe_points) => {}
    }
}

/// Pauses, also for as long as the cluster's version has no transactions.
async fn pause(running: &Running) {
    sleep(INTERVAL).await;
    while !running.store.cluster_version().has(Feature::Transactions) {
        sleep(INTERVAL).await;
    }
}

/// `sheaf check` names what stays, so a failure is no warning.
fn note(what: &str, result: Result<()>) {
    if let Err(error) = result {
        tracing::debug!(%error, "the janitor leaves {what} for its next round");
    }
}

async fn end_expired_locks(state: &State, running: &Running, range: KeyRange) -> Result<()> {
    let (mut rest, mut result) = (Some(range), Ok(()));
    while let Some(range) = rest {
        let store = running.store.clone();
        let mut locks;
        (locks, rest) = spawn_blocking(move || store.find_locks(&range)).await??;
        let now = running.store.now().wall;
        // After an error of placement's clock, timestamps are ahead of the time.
        locks.retain(|lock| {
            lock.expiry().0.saturating_add(GRACE_MS) < now.0 || lock.start_ts.time().0 > now.0 + GRACE_MS
        });
        if !locks.is_empty() {
            match txn::end_expired(state.client().await?, locks).await {
                Ok(count) => metrics::counter!(names::TXN_EXPIRED_LOCKS).increment(count as u64),
                Err(error) => result = Err(error.into()),
            }
        }
    }
    result
}

async fn advance(state: &State, running: &Running, range: KeyRange) -> Result<()> {
    if running.store.region(RegionId::PLACEMENT).is_none_or(|status| status.leader != Some(status.peer)) {
        return Ok(());
    }
    let (due, mut points) = {
        let settings = state.access.settings.borrow();
        (settings.due_safe_point(running.store.now().wall), (*settings.safe_points).clone())
    };
    if let Some(txn) = due {
        points = running.ask(MoveSafePoints { txn, ..MoveSafePoints::default() }).await?;
    }
    if points.gc < points.txn {
        let client = state.client().await?;
        // A commit could still get a timestamp below one that placement has not given out.
        let gc = points.txn.min(client.timestamp().await?);
        txn::sweep(client, range, gc, Patience::None).await?;
        running.ask(MoveSafePoints { gc, ..MoveSafePoints::default() }).await?;
    }
    Ok(())
}
