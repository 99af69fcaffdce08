//! `key copy --follow`: the changes of the source after its copy. A change has the whole value, so one that the copy has already does no harm.

use std::{
    cell::Cell,
    collections::{BTreeMap, VecDeque},
    future::ready,
    pin::pin,
    time::Duration,
};

use client::{Bytes, Edit, KeyRange, WatchError};
use futures::{StreamExt, stream};
use tokio::time::{sleep, timeout};
use types::{StoredPair, WallTime};

use super::{
    PROGRESS_INTERVAL, Sides,
    source::{Keys, Snapshot, Source},
};
use crate::{Moment, Result, etcd::Etcd, print_error, request::patiently, units};

/// The interval at which etcd is asked how far its watch has come, and the pause after a broken one.
const ETCD_INTERVAL: Duration = Duration::from_secs(1);
/// The answers of etcd that are written together.
const ETCD_ANSWERS_MAX: usize = 1_024;
/// The silence after which another member is tried.
const ETCD_SILENCE_MAX: Duration = Duration::from_secs(30);

/// Copies and follows until it is dropped. `is_whole` is false during a copy.
pub(super) async fn run(sides: &Sides, is_whole: &Cell<bool>) -> Result<()> {
    let lag = Lag { reached: Cell::new(Moment::now()), is_whole };
    let follow = async {
        loop {
            is_whole.set(false);
            match &sides.source {
                Source::Regions(keys) => Box::pin(follow_sheaf(sides, keys, &lag)).await?,
                Source::Etcd(etcd) => Box::pin(follow_etcd(sides, etcd, &lag)).await?,
            }
            print_error(
                "WARNING: the source has dropped changes that are not copied yet, so all keys are compared again.",
            );
        }
    };
    tokio::select! {
        failed = follow => failed,
        () = lag.show() => Ok(()),
    }
}

struct Lag<'a> {
    /// This cluster has all changes of the source up to here.
    reached: Cell<Moment>,
    is_whole: &'a Cell<bool>,
}

impl Lag<'_> {
    /// Notes etcd's revision every second, and counts that moment as reached once `passed` is there.
    async fn follow_revisions(&self, etcd: &Etcd, range: &KeyRange, passed: &Cell<i64>) {
        // etcd would count all keys of a wider range.
        let one = KeyRange::new(range.start_key.clone(), [&range.start_key[..], &[0, 0]].concat());
        let mut marks = VecDeque::new();
        loop {
            let asked_at = Moment::now();
            marks.extend(
                etcd.read(&one, 1, 0).await.ok().and_then(|it| Some((asked_at, it.header?.revision))),
            );
            sleep(ETCD_INTERVAL).await;
            while let Some((at, _)) = marks.pop_front_if(|(_, revision)| *revision <= passed.get()) {
                self.reached.set(at);
            }
        }
    }

    async fn show(&self) {
        loop {
            sleep(PROGRESS_INTERVAL).await;
            if self.is_whole.get() {
                print_error(&format!("following, {} behind", units::about(self.reached.get().age())));
            }
        }
    }
}

/// Returns once the source has dropped changes that it needs.
async fn follow_sheaf(sides: &Sides, keys: &Keys, lag: &Lag<'_>) -> Result<()> {
    let first = keys.client.watch(sides.range.clone(), None).next().await?;
    lag.reached.set(Moment(first.resolved_ts().time().0));
    sides.copy(keys.snapshot().await?).await?;
    lag.is_whole.set(true);
    let mut watch = keys.client.watch(sides.range.clone(), Some(first.cursor));
    loop {
        let next = match watch.next().await {
            Err(WatchError::FellBehind(_)) => return Ok(()),
            Err(WatchError::Unavailable(_)) => continue,
            next => next?,
        };
        let (reached, mut changes) = (Moment(next.resolved_ts().time().0), BTreeMap::<Bytes, _>::new());
        for change in next.changes {
            match change.edit {
                Edit::Put { key, value, expires } => {
                    drop(changes.insert(key.clone(), Some(StoredPair { key, value, expires })))
                }
                Edit::Delete { key } => drop(changes.insert(key, None)),
                Edit::DeleteRange(range) => {
                    let range = range.intersection(&sides.range);
                    changes.retain(|key, _| !range.contains_key(key));
                    patiently("delete the keys", async || sides.own.client.delete_range(range.clone()).await)
                        .await?;
                }
            }
        }
        // The expiry of a change goes by the source's clock.
        let expiring =
            changes.values_mut().filter_map(|change| change.take_if(|pair| pair.expires.is_some()));
        let expiring = Vec::from_iter(expiring.map(|pair| (pair.key, pair.value)));
        changes.extend(
            keys.with_expiries(expiring).await?.into_iter().map(|pair| (pair.key.clone(), Some(pair))),
        );
        sides.write(&sides.own.client, changes, WallTime(Moment::now().0)).await?;
        lag.reached.set(reached);
    }
}

/// Likewise. The renewal of a lease is no change, so keys with one get no TTL: etcd deletes them in time.
async fn follow_etcd(sides: &Sides, etcd: &Etcd, lag: &Lag<'_>) -> Result<()> {
    lag.reached.set(Moment::now());
    let snapshot = sides.source.snapshot(&sides.range, false).await?;
    let Snapshot::Revision { number, .. } = snapshot else { unreachable!("etcd is read at a revision") };
    sides.copy(snapshot).await?;
    lag.is_whole.set(true);
    let passed = Cell::new(number);
    tokio::select! {
        ended = Box::pin(apply_etcd(sides, etcd, number, &passed)) => ended,
        () = Box::pin(lag.follow_revisions(etcd, &sides.range, &passed)) => Ok(()),
    }
}

/// Writes the changes after a revision, and keeps in `passed` the revision up to which it has all.
async fn apply_etcd(sides: &Sides, etcd: &Etcd, mut number: i64, passed: &Cell<i64>) -> Result<()> {
    loop {
        let questions = stream::repeat(ETCD_INTERVAL).then(sleep);
        if let Ok(Ok(answers)) = timeout(ETCD_SILENCE_MAX, etcd.watch(&sides.range, number, questions)).await
        {
            let mut answers = pin!(answers.take_while(|it| ready(it.is_ok())).ready_chunks(ETCD_ANSWERS_MAX));
            while let Ok(Some(ready)) = timeout(ETCD_SILENCE_MAX, answers.next()).await {
                let (mut changes, mut announced) = (BTreeMap::new(), 0);
                for answer in ready.into_iter().flatten() {
                    if answer.is_cancelled || answer.compacted_revision > 0 {
                        return Ok(());
                    }
                    // Older versions of etcd may announce a revision before its events, so no watch resumes there.
                    if answer.events.is_empty() && !answer.is_created {
                        announced = answer.header.unwrap_or_default().revision;
                    }
                    for (is_deletion, it) in
                        answer.events.into_iter().filter_map(|event| Some((event.is_deletion, event.pair?)))
                    {
                        number = it.revision;
                        changes.insert(
                            it.key.clone(),
                            (!is_deletion).then_some(StoredPair {
                                key: it.key,
                                value: it.value,
                                expires: None,
                            }),
                        );
                    }
                }
                sides.write(&sides.own.client, changes, WallTime(Moment::now().0)).await?;
                passed.update(|passed| passed.max(number).max(announced));
            }
        }
        sleep(ETCD_INTERVAL).await;
    }
}
