//! The operator of feeds, their consumers, and the continuous backup.

use std::{future::ready, io::Cursor, pin::pin, rc::Rc, time::Duration};

use backup::{
    CreateOptions, Error, FollowEvent, Guarantee, Origin, Progress, Repository, RestoreOptions, Retention,
    Source, Times,
    mem::{MemCluster, MemObjects, promote, run_for},
};
use futures::future::select;
use placement::ChangeSettings;
use types::{
    Instant, KeyRange, Random, StoreId, WallTime,
    feed::{Change, Feed, FeedsChange, JournalAnswer, JournalCall, Position, WatchError},
    txn::Timestamp,
};
use watch::Watcher;

use super::{FeedCounts, Shared};
use crate::{
    clients::key,
    world::{AnswerBody, CallBody, Moment},
};

/// The feed that stays until the end. Another one comes and goes beside it.
const MAIN: &str = "main";

/// The times that are restored after each death of the continuous backup.
const RESTORES_PER_LIFE: usize = 12;

/// The lives of a standby's command after each death of the continuous backup, and the most steps of one.
const LIVES_OF_STANDBY: usize = 3;
const POLLS_OF_STANDBY_MAX: u64 = 150;

const SECOND: Duration = Duration::from_secs(1);

pub(super) async fn operate(shared: Rc<Shared>, range: KeyRange) {
    let creation = |name: &str, range| FeedsChange {
        created: Some(Feed { name: name.to_owned(), range, ..Feed::default() }),
        ..FeedsChange::default()
    };
    let change_life = Some(shared.rng.borrow_mut().pick(&[5, 3_600]) * SECOND);
    loop {
        let change = match (shared.id_of(MAIN), shared.id_of("other")) {
            (None, _) => creation(MAIN, range.clone()),
            (Some(_), None) => creation("other", KeyRange::new(key(0), key(2))),
            (Some(_), Some(id)) => FeedsChange { dropped_ids: vec![id], ..FeedsChange::default() },
        };
        shared.port.request(ChangeSettings { change_life, ..ChangeSettings::of_feeds(change) }).await;
        shared
            .port
            .pass(SECOND + shared.skewed(if shared.id_of(MAIN).is_some() { 30 * SECOND } else { SECOND }))
            .await;
    }
}

pub(super) async fn drop_all(shared: Rc<Shared>) {
    loop {
        let dropped_ids = Vec::from_iter(shared.feeds.borrow().list.iter().map(|feed| feed.id));
        if !dropped_ids.is_empty() {
            shared
                .port
                .request(ChangeSettings::of_feeds(FeedsChange { dropped_ids, ..FeedsChange::default() }))
                .await;
        }
        shared.port.pass(SECOND).await;
    }
}

/// Watches some keys. It dies at any moment, and comes back with nothing but its cursor, sometimes after its changes are gone.
pub(super) async fn consume(shared: Rc<Shared>, number: usize, keys: KeyRange) {
    let (feed_id, mut after) = (shared.main_id().await, None);
    loop {
        let mut watcher = Watcher::new(feed_id, keys.clone(), after);
        let life = async {
            while let Some((changes, position)) = shared.next(&mut watcher, &keys, after).await {
                let raw = changes.into_iter().filter(|change| !change.is_txn);
                shared.delivered.borrow_mut().extend(raw.map(|change| (number, change.edit)));
                (after, shared.reached.borrow_mut()[number]) = (Some(position), position);
            }
            after = None;
        };
        select(pin!(life), pin!(shared.port.pass(SECOND + shared.skewed(60 * SECOND)))).await;
        let is_long = shared.rng.borrow_mut().happens(150);
        shared.port.pass(if is_long { 8 * SECOND } else { shared.skewed(SECOND) }).await;
    }
}

/// Follows the feed, and after each death of that command prunes the repository, restores some time, and advances a standby.
pub(super) async fn back_up(shared: Rc<Shared>) {
    shared.main_id().await;
    let (repository, progress) = (Repository::new(MemObjects::default()), Progress::default());
    let standby = MemCluster::default();
    loop {
        let life = shared.port.pass(7 * SECOND + shared.skewed(20 * SECOND));
        select(Box::pin(repository.follow(&shared.port, &*shared, &progress)), pin!(life)).await;
        if let Err(error) = Box::pin(restore(&shared, &repository, &progress)).await {
            shared.truth.lock().check(false, || format!("W4: {error:?}"));
        }
        if let Err(error) = Box::pin(follow_and_promote(&shared, &repository, &standby)).await {
            shared.truth.lock().check(false, || format!("W8: {error:?}"));
        }
    }
}

async fn restore(
    shared: &Shared,
    repository: &Repository<MemObjects>,
    progress: &Progress,
) -> backup::Result<()> {
    let retention = Retention { last_count: Some(1), ..Retention::default() };
    repository.prune(&repository.plan_pruning(retention, progress).await?).await?;
    let mut windows = repository.timeline(&repository.catalog(None).await?, Times::All).await?.offered();
    // Nobody asks for a time that has not come yet.
    let now = Moment(shared.port.time().0).wall();
    windows.retain(|it| it.from <= now);
    for window in windows.iter().cycle().take(RESTORES_PER_LIFE) {
        let at = WallTime(shared.rng.borrow_mut().between(window.from.0, window.to.min(now).0));
        restore_at(shared, repository, at, progress).await?;
    }
    Ok(())
}

/// Lets the standby's command live a few times among lost and late writes, and promotes a copy of the standby after each of its deaths.
async fn follow_and_promote(
    shared: &Shared,
    repository: &Repository<MemObjects>,
    standby: &MemCluster,
) -> backup::Result<()> {
    let (progress, now) = (Progress::default(), Moment(shared.port.time().0).wall());
    let windows = repository.timeline(&repository.catalog(None).await?, Times::All).await?.offered();
    let (options, mut random) =
        (RestoreOptions { region_bytes: u64::MAX, ..RestoreOptions::default() }, Random::new(now.0));
    standby.faults.replace(Some(Random::new(random.draw())));
    for _ in 0..LIVES_OF_STANDBY {
        let command = async {
            if standby.restores.borrow().open.is_none() {
                repository.fill_standby(standby, options.clone(), Cursor::new(Vec::new()), &progress).await?;
            }
            repository
                .keep_standby(standby, &options, || Ok(Cursor::new(Vec::new())), (&progress, drop))
                .await
        };
        match run_for(random.below(POLLS_OF_STANDBY_MAX), command) {
            None | Some(Err(Error::NotCovered(_) | Error::Port(_))) => {}
            Some(Err(error)) => return Err(error),
        }
        let promoted = standby.clone();
        match promote(repository, &promoted).await {
            Ok(at) if windows.iter().any(|it| (it.from..=it.to.min(now)).contains(&at.time())) => {
                shared.restored.borrow_mut().push((at.previous(), promoted.pairs.take()));
                shared.counts.update(|it| FeedCounts { promotions: it.promotions + 1, ..it });
            }
            // The judge needs a time of day.
            Ok(_) | Err(Error::NoStandby | Error::StandbyIncomplete) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

async fn restore_at(
    shared: &Shared,
    repository: &Repository<MemObjects>,
    at: WallTime,
    progress: &Progress,
) -> backup::Result<()> {
    let options =
        RestoreOptions { at: Some(Timestamp::at(at)), region_bytes: u64::MAX, ..RestoreOptions::default() };
    let (target, ts) = (MemCluster::default(), Timestamp::at(at).previous());
    let mut restore = repository.restore(&target, options).await?;
    restore.roll(Cursor::new(Vec::new()), progress).await?;
    restore.run(&restore.facts(false, progress).await?, progress).await?;
    shared.restored.borrow_mut().push((ts, target.pairs.take()));
    shared.counts.update(|it| FeedCounts { restores: it.restores + 1, ..it });
    Ok(())
}

impl Shared {
    fn id_of(&self, name: &str) -> Option<u64> {
        self.feeds.borrow().list.iter().find(|feed| feed.name == name).map(|feed| feed.id)
    }

    async fn main_id(&self) -> u64 {
        loop {
            match self.id_of(MAIN) {
                Some(id) => return id,
                None => self.port.pass(SECOND / 4).await,
            }
        }
    }

    fn skewed(&self, max: Duration) -> Duration {
        self.rng.borrow_mut().skewed(max / 100, max)
    }

    /// Returns the next answer of a watch, and checks it; `None` if the watch has fallen behind.
    async fn next(
        &self,
        watcher: &mut Watcher,
        keys: &KeyRange,
        after: Option<Position>,
    ) -> Option<(Vec<Change>, Position)> {
        loop {
            if after.is_none_or(|it| it == Position::end_of(it.ts)) {
                // Rounds without a pause would take most of a run's time.
                self.port.pass(self.skewed(SECOND)).await;
            }
            match Box::pin(watcher.next(self)).await {
                Ok((changes, upto)) => {
                    self.truth.lock().on_delivered(keys, after, &changes, upto);
                    self.counts.update(|it| FeedCounts { changes: it.changes + changes.len() as u64, ..it });
                    return Some((changes, upto));
                }
                Err(WatchError::FellBehind(_)) => {
                    self.truth.lock().on_fell_behind(after.expect("a new watch reads nothing"));
                    self.counts.update(|it| FeedCounts { falls: it.falls + 1, ..it });
                    return None;
                }
                Err(WatchError::Unavailable(_) | WatchError::NoFeed(_) | WatchError::Refused(_)) => {}
            }
        }
    }
}

impl watch::Stores for Shared {
    type Room = ();

    fn ids(&self) -> Vec<StoreId> {
        self.port.store_ids()
    }

    async fn timestamp(&self) -> Result<Timestamp, String> {
        backup::Stores::timestamp(&self.port).await.map_err(|error| error.to_string())
    }

    /// A lost call ends like a broken connection. Some pages end after a few rows.
    async fn ask(&self, store_id: StoreId, call: JournalCall) -> Result<JournalAnswer, String> {
        let bytes_max = self.rng.borrow_mut().pick(&[600, call.bytes_max, call.bytes_max]);
        match self.port.call_briefly(store_id, CallBody::Journal(JournalCall { bytes_max, ..call })).await {
            Some(AnswerBody::Journal(Ok(answer))) => Ok(answer),
            other => Err(format!("{other:?}")),
        }
    }

    fn room(&self, wanted_bytes: usize) -> impl Future<Output = ((), usize)> {
        ready(((), wanted_bytes))
    }

    fn now(&self) -> Instant {
        self.port.time()
    }

    async fn sleep(&self, time: Duration) {
        self.port.pass(time).await;
    }
}

impl Source for Shared {
    fn feed_id(&self) -> u64 {
        self.id_of(MAIN).expect("it stays")
    }

    async fn next(&self, after: Option<Position>) -> backup::Result<Option<(Vec<Change>, Position)>> {
        Ok(Shared::next(self, &mut Watcher::new(self.feed_id(), KeyRange::ALL, after), &KeyRange::ALL, after)
            .await)
    }

    fn options(&self) -> CreateOptions {
        let now = WallTime(self.port.time().0 / 1_000_000);
        // Such a backup differs most from any single moment.
        CreateOptions {
            origin: Origin { undated: self.undated.borrow().clone(), ..Origin::default() },
            now,
            guarantee: Guarantee::PerRegion,
            bytes_per_second: 0,
            is_full: false,
        }
    }

    fn on_event(&self, _: FollowEvent) {}
}
