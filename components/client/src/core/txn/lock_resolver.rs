//! The lock resolver of a store with transactions. It ends the locks of dead clients in the regions that the store leads, and pushes
//! the live transactions that hold watches back. On the store that leads placement it is also the GC coordinator, which advances the
//! safe points. It does all that as a client would.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    pin::pin,
    time::Duration,
};

use futures::{
    StreamExt,
    future::{Either, select},
    stream::FuturesUnordered,
};
use types::{
    ClusterSettings, KeyRange, WallTime,
    txn::{Lock, LockKind, SafePoints, Timestamp},
};

use super::{Cluster, Patience, end_expired, resolve::push, sweep};

/// The pause between two looks at the locks, and at the safe points.
const INTERVAL: Duration = Duration::from_secs(1);

/// The bounds of the time for which an expired lock is left to the clients that meet it, in milliseconds. Some stock clients
/// cannot end every lock, and wait for the store.
const GRACE_MS_MIN: u64 = 3_000;
const GRACE_MS_MAX: u64 = 30_000;

/// The age of the timestamp past which a transaction is pushed, in milliseconds. With the present one, each push would overtake the
/// commit of a slow client, which would then never end.
const PUSH_LAG_MS: u64 = 2_000;

/// The number of transactions whose ends begin together, and the time after which the next ones begin beside them.
const GROUP_COUNT: usize = 64;
const GROUP_PATIENCE: Duration = Duration::from_millis(100);

/// The most transactions whose ends are under way. Beyond it they are left for the next look.
const UNDER_WAY_MAX: usize = 1_024;

/// The reason why work is left for the next round.
pub type Failure = Box<dyn Error + Send + Sync>;

/// The store in which a lock resolver works.
pub trait OwnStore {
    type Client: Cluster;

    fn client(&self) -> impl Future<Output = Result<&Self::Client, Failure>>;

    fn sleep(&self, time: Duration) -> impl Future<Output = ()>;

    fn wall(&self) -> WallTime;

    /// Returns whether placement's timestamps are known to be ahead of that time.
    fn are_timestamps_ahead(&self) -> bool {
        false
    }

    /// Returns the first locks of a range that lie in regions which the store leads, and the rest of the range.
    fn find_locks(
        &self,
        range: KeyRange,
    ) -> impl Future<Output = Result<(Vec<Lock>, Option<KeyRange>), Failure>>;

    /// Returns the cluster's settings if the store leads placement, and other stores have checked its clock. A safe point that
    /// came from a wrong one would never fall again.
    fn settings_if_leading(&self) -> Option<ClusterSettings>;

    /// Raises the safe points. Zero leaves one as it is.
    fn move_safe_points(
        &self,
        txn: Timestamp,
        gc: Timestamp,
    ) -> impl Future<Output = Result<SafePoints, Failure>>;

    /// Returns whether a watch may wait for a lock.
    fn is_watched(&self, _lock: &Lock) -> bool {
        false
    }

    /// Takes a lock whose transaction commits after `ts`, if at all.
    fn on_pushed(&self, _lock: &Lock, _ts: Timestamp) {}

    /// Takes the oldest transaction that a look has found a lock of, with its age.
    fn on_oldest_lock(&self, _oldest: Option<(Timestamp, Duration)>) {}

    fn on_locks_ended(&self, _count: usize) {}

    fn on_failure(&self, _failure: &Failure) {}
}

/// The ends of transactions that are under way. One whose primary cannot be reached delays no other.
struct Ends<F> {
    /// Each returns the start timestamp of its transaction.
    tasks: FuturesUnordered<F>,
    transactions: BTreeSet<Timestamp>,
}

/// Works on a range of stored keys. It never returns.
pub async fn run(store: &impl OwnStore, range: KeyRange) {
    let locks = async {
        let mut ends = Ends { tasks: FuturesUnordered::new(), transactions: BTreeSet::new() };
        loop {
            ends.work_beside(store.sleep(INTERVAL)).await;
            look(store, range.clone(), &mut ends, |start_ts, locks, now| end(store, start_ts, locks, now))
                .await
                .unwrap_or_else(|failure| store.on_failure(&failure));
        }
    };
    let safe_points = async {
        loop {
            store.sleep(INTERVAL).await;
            advance(store, range.clone()).await.unwrap_or_else(|failure| store.on_failure(&failure));
        }
    };
    select(Box::pin(locks), Box::pin(safe_points)).await;
}

/// Begins the end of each lock that has expired, and the push of each that holds watches back.
async fn look<F: Future<Output = Timestamp>>(
    store: &impl OwnStore,
    range: KeyRange,
    ends: &mut Ends<F>,
    end: impl Fn(Timestamp, Vec<Lock>, WallTime) -> F,
) -> Result<(), Failure> {
    let (mut rest, mut oldest) = (Some(range), None);
    while let Some(range) = rest {
        let locks;
        (locks, rest) = store.find_locks(range).await?;
        let Some(first_ts) = locks.iter().map(|lock| lock.start_ts).min() else { continue };
        // Locks live by timestamps, which may be far from every clock.
        let now = ends
            .work_beside(async { Ok::<_, Failure>(store.client().await?.timestamp().await?) })
            .await?
            .time();
        oldest = oldest.max(Some((now.0.saturating_sub(first_ts.time().0), first_ts)));
        let mut due: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let is_due = |lock: &Lock| is_abandoned(lock, now) || (is_slow(lock, now) && store.is_watched(lock));
        for lock in locks.into_iter().filter(is_due) {
            due.entry(lock.start_ts).or_default().push(lock);
        }
        due.retain(|start_ts, _| !ends.transactions.contains(start_ts));
        while !due.is_empty() {
            if ends.tasks.len() >= UNDER_WAY_MAX {
                ends.tasks.clear();
                ends.transactions.clear();
            }
            for (start_ts, locks) in std::iter::from_fn(|| due.pop_first()).take(GROUP_COUNT) {
                ends.transactions.insert(start_ts);
                ends.tasks.push(end(start_ts, locks, now));
            }
            select(pin!(ends.finish()), pin!(store.sleep(GROUP_PATIENCE))).await;
        }
    }
    store.on_oldest_lock(oldest.map(|(age_ms, start_ts)| (start_ts, Duration::from_millis(age_ms))));
    Ok(())
}

/// Returns whether the client of a lock counts as dead. A pessimistic transaction sends heartbeats. An optimistic one may send none,
/// and only ask for a TTL that fits its size, which busy stores can exceed. So it gets that time again.
fn is_abandoned(lock: &Lock, now: WallTime) -> bool {
    let grace_ms = if lock.for_update_ts.is_zero() {
        lock.ttl_ms.clamp(GRACE_MS_MIN, GRACE_MS_MAX)
    } else {
        GRACE_MS_MIN
    };
    lock.expiry().0.saturating_add(grace_ms) < now.0
}

/// Returns whether a lock may still become a change before the timestamp of a push.
fn is_slow(lock: &Lock, now: WallTime) -> bool {
    matches!(lock.kind, LockKind::Put | LockKind::Delete)
        && lock.start_ts.max(lock.min_commit_ts) <= push_ts(now)
}

fn push_ts(now: WallTime) -> Timestamp {
    Timestamp::at(WallTime(now.0.saturating_sub(PUSH_LAG_MS)))
}

/// Ends the abandoned locks of a transaction, or else pushes it. Only the primary gets heartbeats, so it may be alive in either case.
async fn end(store: &impl OwnStore, start_ts: Timestamp, locks: Vec<Lock>, now: WallTime) -> Timestamp {
    let ended = async {
        let client = store.client().await?;
        let abandoned = Vec::from_iter(locks.iter().filter(|lock| is_abandoned(lock, now)).cloned());
        let (count, mut slow) = (end_expired(client, abandoned).await?, locks);
        slow.retain(|lock| count == 0 && is_slow(lock, now) && store.is_watched(lock));
        push(client, slow, push_ts(now)).await?.iter().for_each(|lock| store.on_pushed(lock, push_ts(now)));
        Ok::<_, Failure>(count)
    };
    ended.await.map_or_else(|failure| store.on_failure(&failure), |count| store.on_locks_ended(count));
    start_ts
}

impl<F: Future<Output = Timestamp>> Ends<F> {
    async fn finish(&mut self) {
        while let Some(start_ts) = self.tasks.next().await {
            self.transactions.remove(&start_ts);
        }
    }

    /// Returns the result of other work, during which the ends go on.
    async fn work_beside<T>(&mut self, other: impl Future<Output = T>) -> T {
        match select(pin!(self.finish()), pin!(other)).await {
            Either::Left(((), other)) => other.await,
            Either::Right((result, _)) => result,
        }
    }
}

async fn advance(store: &impl OwnStore, range: KeyRange) -> Result<(), Failure> {
    let Some(settings) = store.settings_if_leading() else { return Ok(()) };
    // Timestamps cost placement writes, so an idle cluster takes none while the clock will do.
    let time = if store.are_timestamps_ahead() {
        store.client().await?.timestamp().await?.time()
    } else {
        store.wall()
    };
    let points = match settings.due_safe_point_at(time, store.wall()) {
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

    use super::*;
    use crate::{
        Cause,
        core::{Reply, Work, txn::fake::Fake},
    };

    /// A store whose regions do not answer, with the safe points of placement.
    #[derive(Default)]
    struct CutOff(RefCell<SafePoints>);

    const NOW: WallTime = WallTime(1 << 40);

    impl Fake for CutOff {
        fn latest_ts(&self) -> Timestamp {
            Timestamp::at(NOW)
        }

        fn answer(&self, _: Work) -> crate::Result<Reply> {
            Err(crate::Error::Failed(Cause::NotSent("cut off".to_owned())))
        }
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
        async fn find_locks(&self, _: KeyRange) -> Result<(Vec<Lock>, Option<KeyRange>), Failure> {
            Ok(((1..=200).map(|ts| Lock { start_ts: Timestamp(ts), ..Lock::default() }).collect(), None))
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
    fn transactions_whose_end_hangs_delay_no_other_and_begin_once() {
        let mut ends = Ends { tasks: FuturesUnordered::new(), transactions: BTreeSet::new() };
        let end = |_, _, _| std::future::pending();
        for _ in 0..2 {
            look(&CutOff::default(), KeyRange::ALL, &mut ends, end).now_or_never().unwrap().unwrap();
            assert_eq!(ends.tasks.len(), 200);
        }
    }

    #[test]
    fn an_optimistic_commit_may_take_twice_its_ttl() {
        let start_ts = Timestamp::at(NOW);
        for (ttl_ms, for_update_ts, life_ms) in [
            (100, Timestamp::ZERO, 3_100),
            (20_000, Timestamp::ZERO, 40_000),
            (3_600_000, Timestamp::ZERO, 3_630_000),
            (20_000, start_ts, 23_000),
        ] {
            let lock = Lock { start_ts, ttl_ms, for_update_ts, ..Lock::default() };
            let verdicts = [0, 1].map(|more| is_abandoned(&lock, WallTime(NOW.0 + life_ms + more)));
            assert_eq!(verdicts, [false, true], "{lock:?}");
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
