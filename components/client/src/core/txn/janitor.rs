//! The janitor of a store with transactions. It ends the locks of dead clients in the regions that the store leads. On the store
//! that leads placement it also advances the safe points. It does both as a client would.

use std::{error::Error, time::Duration};

use types::{
    ClusterSettings, KeyRange, WallTime,
    txn::{Lock, SafePoints, Timestamp},
};

use super::{Cluster, Patience, end_expired, sweep};

/// The pause between two looks at the locks, and at the safe points.
const INTERVAL: Duration = Duration::from_secs(1);

/// The time for which an expired lock is left to the clients that meet it, in milliseconds. It also covers a store's clock that
/// is ahead of placement's.
const GRACE_MS: u64 = 3_000;

/// The reason why work is left for the next round.
pub type Failure = Box<dyn Error + Send + Sync>;

/// The store in which a janitor works.
pub trait OwnStore {
    type Client: Cluster;

    fn client(&self) -> impl Future<Output = Result<&Self::Client, Failure>>;

    fn sleep(&self, time: Duration) -> impl Future<Output = ()>;

    fn wall(&self) -> WallTime;

    fn has_transactions(&self) -> bool;

    /// Returns the first locks of a range that lie in regions which the store leads, and the rest of the range.
    fn find_locks(
        &self,
        range: KeyRange,
    ) -> impl Future<Output = Result<(Vec<Lock>, Option<KeyRange>), Failure>>;

    /// Returns the cluster's settings if the store leads placement.
    fn settings_if_leading(&self) -> Option<ClusterSettings>;

    /// Raises the safe points. Zero leaves one as it is.
    fn move_safe_points(
        &self,
        txn: Timestamp,
        gc: Timestamp,
    ) -> impl Future<Output = Result<SafePoints, Failure>>;

    fn on_locks_ended(&self, _count: usize) {}

    fn on_failure(&self, _failure: &Failure) {}
}

/// Works on a range of stored keys. It never returns.
pub async fn run(store: &impl OwnStore, range: KeyRange) {
    let locks = async {
        loop {
            pause(store).await;
            end_expired_locks(store, range.clone())
                .await
                .unwrap_or_else(|failure| store.on_failure(&failure));
        }
    };
    let safe_points = async {
        loop {
            pause(store).await;
            advance(store, range.clone()).await.unwrap_or_else(|failure| store.on_failure(&failure));
        }
    };
    futures::future::select(Box::pin(locks), Box::pin(safe_points)).await;
}

/// Pauses, also for as long as the cluster's version has no transactions.
async fn pause(store: &impl OwnStore) {
    store.sleep(INTERVAL).await;
    while !store.has_transactions() {
        store.sleep(INTERVAL).await;
    }
}

async fn end_expired_locks(store: &impl OwnStore, range: KeyRange) -> Result<(), Failure> {
    let mut rest = Some(range);
    while let Some(range) = rest {
        let mut locks;
        (locks, rest) = store.find_locks(range).await?;
        let now = store.wall();
        // After an error of placement's clock, timestamps are ahead of the time.
        locks.retain(|lock| {
            lock.expiry().0.saturating_add(GRACE_MS) < now.0 || lock.start_ts.time().0 > now.0 + GRACE_MS
        });
        if !locks.is_empty() {
            match end_expired(store.client().await?, locks).await {
                Ok(count) => store.on_locks_ended(count),
                Err(error) => store.on_failure(&error.into()),
            }
        }
    }
    Ok(())
}

async fn advance(store: &impl OwnStore, range: KeyRange) -> Result<(), Failure> {
    let Some(settings) = store.settings_if_leading() else { return Ok(()) };
    let points = match settings.due_safe_point(store.wall()) {
        Some(txn) => store.move_safe_points(txn, Timestamp::ZERO).await?,
        None => *settings.safe_points,
    };
    if points.gc < points.txn {
        let client = store.client().await?;
        // A commit could still get a timestamp below one that placement has not given out.
        let gc = points.txn.min(client.timestamp().await?);
        sweep(client, range, gc, Patience::None).await?;
        store.move_safe_points(Timestamp::ZERO, gc).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use futures::FutureExt;
    use types::{
        Instant,
        txn::{Heartbeat, TxnCommand},
    };

    use super::*;
    use crate::{
        Cause,
        core::{Reply, Work},
    };

    /// A store whose regions do not answer, with the safe points of placement.
    #[derive(Default)]
    struct CutOff(RefCell<SafePoints>);

    const NOW: WallTime = WallTime(1 << 40);

    impl Cluster for CutOff {
        type Heart = ();

        async fn carry_out(&self, _: Work) -> crate::Result<Reply> {
            Err(crate::Error::Failed(Cause::NotSent("cut off".to_owned())))
        }
        async fn timestamp(&self) -> crate::Result<Timestamp> {
            Ok(Timestamp::at(NOW))
        }
        fn has_keyspaces(&self) -> bool {
            false
        }
        fn now(&self) -> Instant {
            Instant::ZERO
        }
        async fn sleep(&self, _: Duration) {}
        fn detach(&self, _: TxnCommand) {}
        fn start_heart(&self, _: Heartbeat) {}
    }

    impl OwnStore for CutOff {
        type Client = CutOff;

        async fn client(&self) -> Result<&CutOff, Failure> {
            Ok(self)
        }
        async fn sleep(&self, _: Duration) {}
        fn wall(&self) -> WallTime {
            NOW
        }
        fn has_transactions(&self) -> bool {
            true
        }
        async fn find_locks(&self, _: KeyRange) -> Result<(Vec<Lock>, Option<KeyRange>), Failure> {
            Ok((Vec::new(), None))
        }
        fn settings_if_leading(&self) -> Option<ClusterSettings> {
            Some(ClusterSettings::default())
        }
        async fn move_safe_points(&self, txn: Timestamp, gc: Timestamp) -> Result<SafePoints, Failure> {
            let mut points = self.0.borrow_mut();
            (points.txn, points.gc) = (points.txn.max(txn), points.gc.max(gc));
            Ok(points.clone())
        }
    }

    #[test]
    fn no_version_may_go_before_the_sweep_has_ended() {
        let store = CutOff::default();
        assert!(advance(&store, KeyRange::ALL).now_or_never().unwrap().is_err());
        let points = store.0.take();
        assert!(points.txn > Timestamp::ZERO && points.gc == Timestamp::ZERO, "{points:?}");
    }
}
