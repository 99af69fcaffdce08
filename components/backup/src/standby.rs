//! A standby: a restore of all keys that stays open, and applies the repository's changes until it is promoted (decision 0059).
//!
//! ```text
//!   fill ─▶ at ───────▶ upto ─▶ step ─▶ … ─▶ promote          placement's record has `at` and `upto`
//!             ╰─ a gap, and a later backup ─▶ fill
//! ```
//!
//! Its range stays closed to clients, so nobody reads a step that is half done.
//!
//! - **S1** The keys have every change before `at`, and none from `upto` on. A step raises `upto` before its first write.
//! - **S2** Only a standby whose `at` equals its `upto` is promoted, after a fence has ended the writes of all earlier commands.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    io::{Read, Seek, Write},
};

use futures::{StreamExt, TryStreamExt, stream};
use types::{
    KeyRange, OpenRestore, Pair, RestoreStage, Restores, Standby, WallTime, feed::Position, txn::Timestamp,
};

use crate::{
    Error, Objects, Origin, Progress, Reader, Repository, RestoreOptions, Result, Segment, Stores, Target,
    Times,
    changes::{
        Link,
        roll::{Fold, Roll},
    },
    error::if_usable,
    limits::{
        CONCURRENCY, FOLD_BYTES_MAX, STANDBY_BATCH_BYTES, STANDBY_GAP_PAUSE, STANDBY_PAUSE,
        STANDBY_STEP_BYTES,
    },
    restore::{self, fence},
};

/// The one command that may write a standby.
pub struct Follower<'a, O, C> {
    repository: &'a Repository<O>,
    cluster: &'a C,
    /// The record as this command has left it.
    own: Restores,
}

/// The news of a command that keeps a standby.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StandbyEvent {
    /// The keys have all changes before this time.
    Reached(WallTime),
    /// The repository lacks the changes after this time.
    Gap(WallTime),
    /// All keys are compared with a backup, and written where they differ.
    Filling,
}

impl<O: Objects> Repository<O> {
    /// Gives a cluster the keys of the newest restorable time, and leaves it a standby.
    pub async fn fill_standby(
        &self,
        cluster: &(impl Stores + Target),
        options: RestoreOptions,
        scratch: impl Read + Write + Seek + 'static,
        progress: &Progress,
    ) -> Result<()> {
        let timeline = self.timeline(&self.catalog(None).await?, Times::Latest).await?;
        let at = Some(Timestamp::at(timeline.latest().ok_or(Error::NotCovered(Vec::new()))?));
        let options = RestoreOptions { at, timeline: Some(timeline), is_standby: true, ..options };
        let mut restore = self.restore(cluster, options).await?;
        // The other site's repository may be read-only.
        drop(restore.claim().await?);
        let work = async {
            restore.roll(scratch, progress).await?;
            restore.run(&restore.facts(false, progress).await?, progress).await
        };
        let filled = Box::pin(work).await;
        if filled.is_err() {
            restore.withdraw().await;
        }
        filled.map(drop)
    }

    /// Keeps a standby at the newest restorable time. After a failure it can be called again. It never makes a cluster a standby.
    pub async fn keep_standby<F: Read + Write + Seek + 'static>(
        &self,
        cluster: &(impl Stores + Target),
        options: &RestoreOptions,
        new_scratch: impl Fn() -> std::io::Result<F>,
        (progress, tell): (&Progress, impl Fn(StandbyEvent)),
    ) -> Result<Infallible> {
        loop {
            let seen = cluster.restores().await?;
            if standby_of(&seen)?.can_follow() {
                Box::pin(self.follower(cluster, seen).await?.follow(&tell)).await?;
            }
            tell(StandbyEvent::Filling);
            let options = RestoreOptions { replaces: true, is_resumed: true, ..options.clone() };
            Box::pin(self.fill_standby(cluster, options, new_scratch().map_err(Error::Scratch)?, progress))
                .await?;
        }
    }

    /// Becomes the owner of the standby that is open in `seen`.
    pub async fn follower<'a, C: Stores + Target>(
        &'a self,
        cluster: &'a C,
        seen: Restores,
    ) -> Result<Follower<'a, O, C>> {
        standby_of(&seen)?.can_follow().then_some(()).ok_or(Error::StandbyIncomplete)?;
        let mut follower = Follower { repository: self, cluster, own: seen };
        self.origin_of(follower.open()).await?;
        let owner = cluster.draw_owner().await?;
        follower.record(OpenRestore { owner, ..follower.open().clone() }).await?;
        follower.unless_replaced(fence::close(cluster, follower.open(), owner).await).await?;
        Ok(follower)
    }

    /// Describes a standby's other cluster at its newest backup. It fails for a wrong repository, also for an empty one.
    pub async fn origin_of(&self, open: &OpenRestore) -> Result<Origin> {
        let origin = self.newest_manifest().await?.ok_or(Error::NoBackup(None))?.origin;
        if origin.cluster_id == open.origin {
            Ok(origin)
        } else {
            Err(Error::OtherCluster(origin.cluster_id))
        }
    }

    /// Moves `origin` to right after a standby's time, and returns the roles right before it. Of pruned times, the nearest count.
    pub async fn date_origin(
        &self,
        origin: &mut Origin,
        Standby { feed_id, at, .. }: Standby,
    ) -> Result<BTreeMap<String, String>> {
        let hours = self.hours(Some(feed_id)).await?;
        let next = hours.partition_point(|hour| hour.is_before(at));
        let segments = self.segments_in(hours.iter().skip(next.saturating_sub(1)).take(3).copied()).await?;
        let (before, after) =
            segments.split_at(segments.partition_point(|it| it.to < Position::end_of(at.previous())));
        let mut headers = Vec::new();
        for segment in before.last().into_iter().chain(after.first()) {
            headers.extend(if_usable(self.segment(*segment).await)?.map(|content| content.header));
        }
        let earlier_roles = headers.first().map(|header| header.roles.clone()).unwrap_or_default();
        if let Some(header) = headers.pop() {
            (origin.roles, origin.keyspaces) = (header.roles, header.keyspaces);
            // The segments of format 4 have none.
            if !header.settings.is_empty() {
                origin.settings = header.settings;
            }
        }
        Ok(earlier_roles)
    }

    /// Returns the time to which the listed segments lead a standby.
    pub async fn reach_of(&self, standby: Standby) -> Result<Timestamp> {
        Ok(self.segments_after(standby).await?.iter().map(end_of).fold(standby.at, Timestamp::max))
    }

    /// Returns the segments that follow a standby without a gap.
    async fn segments_after(&self, Standby { feed_id, at, .. }: Standby) -> Result<Vec<Segment>> {
        let after = Position::end_of(at.previous());
        let (link, hours) = (Link { feed_id, after, ready: after }, self.hours(Some(feed_id)).await?);
        Ok(link.chain(&self.segments_in(link.hours(&hours, Times::All).iter().copied()).await?).collect())
    }
}

/// Ends a promotion whose command was interrupted while it let clients in. Returns false if there is none.
pub async fn finish_promotion(cluster: &(impl Stores + Target), seen: &Restores) -> Result<bool> {
    let is_begun =
        seen.open.as_ref().is_some_and(|it| it.standby.is_some() && it.stage == RestoreStage::Complete);
    if is_begun {
        restore::end(cluster, seen, RestoreStage::Complete).await?;
    }
    Ok(is_begun)
}

/// Returns the last time that a standby can have with this segment.
fn end_of(segment: &Segment) -> Timestamp {
    Timestamp::at(segment.to.resolved_ts().next().time())
}

fn standby_of(seen: &Restores) -> Result<Standby> {
    seen.open
        .as_ref()
        .filter(|it| it.stage == RestoreStage::Writing)
        .and_then(|it| it.standby)
        .ok_or(Error::NoStandby)
}

impl<O: Objects, C: Stores + Target> Follower<'_, O, C> {
    /// Applies all changes that follow without a gap or a corrupt segment. Returns the time that the keys then have.
    pub async fn catch_up(&mut self) -> Result<Timestamp> {
        loop {
            match self.step().await {
                Ok(true) => {}
                Ok(false) | Err(Error::Corrupt { .. }) => break,
                Err(error) => return Err(error),
            }
        }
        let Standby { at, upto, .. } = self.standby();
        (at == upto).then_some(at).ok_or(Error::StandbyIncomplete)
    }

    /// Lets clients in.
    pub async fn promote(self) -> Result<()> {
        let Standby { at, upto, .. } = self.standby();
        assert_eq!(at, upto, "S2: a standby has caught up before it is promoted");
        restore::end(self.cluster, &self.own, RestoreStage::Complete).await.map(drop)
    }

    /// Applies changes until only a later backup leads on.
    async fn follow(&mut self, tell: &impl Fn(StandbyEvent)) -> Result<()> {
        loop {
            let corruption = match self.step().await {
                Ok(true) => {
                    tell(StandbyEvent::Reached(self.standby().at.time()));
                    continue;
                }
                Ok(false) => None,
                Err(corruption @ Error::Corrupt { .. }) => Some(corruption),
                Err(error) => return Err(error),
            };
            // Without a step, nothing else would notice a promotion.
            self.unless_replaced(Ok(())).await?;
            let (repository, standby) = (self.repository, self.standby());
            let newest = repository.newest_segment(None).await?;
            let is_later = newest.is_some_and(|it| it.to.resolved_ts().time() > standby.at.time());
            // This listing comes last, so that a segment that was written meanwhile is no gap.
            if corruption.is_none()
                && !(is_later && repository.segments_after(standby).await?.last().copied() < newest)
            {
                self.cluster.sleep(STANDBY_PAUSE).await;
                continue;
            }
            if corruption.is_none() && self.step().await? {
                continue;
            }
            tell(StandbyEvent::Gap(standby.at.time()));
            let timeline = repository.timeline(&repository.catalog(None).await?, Times::Latest).await?;
            if timeline.windows.last().is_some_and(|it| it.from > standby.at.time()) {
                return Ok(());
            }
            self.cluster.sleep(STANDBY_GAP_PAUSE).await;
            corruption.map_or(Ok(()), Err)?;
        }
    }

    /// Applies the next changes. Returns false if there are none.
    async fn step(&mut self) -> Result<bool> {
        let segments = self.repository.segments_after(self.standby()).await?;
        match self.step_within(&segments, STANDBY_STEP_BYTES).await {
            // The segments before the corrupt one still count.
            Err(Error::Corrupt { .. }) => self.step_within(&segments, 0).await,
            stepped => stepped,
        }
    }

    async fn step_within(&mut self, segments: &[Segment], bytes_max: u64) -> Result<bool> {
        let (standby, mut bytes) = (self.standby(), 0);
        let advances = |segment: &Segment| end_of(segment) > standby.at && end_of(segment) >= standby.upto;
        let is_enough = |segment: &Segment| {
            bytes += segment.size_bytes;
            bytes >= bytes_max && advances(segment)
        };
        let last = segments.iter().position(is_enough).or_else(|| segments.iter().rposition(advances));
        let Some(last) = last else { return Ok(false) };
        let upto = end_of(&segments[last]);
        let roll = Roll {
            from: standby.at,
            at: upto,
            segments: segments[..=last].to_vec(),
            earlier_roles: BTreeMap::new(),
        };
        let mut rest = KeyRange::ALL;
        loop {
            let fold = self.repository.fold(&roll, rest, FOLD_BYTES_MAX, &Progress::default()).await?;
            rest = KeyRange::new(fold.range.end_key.clone(), "");
            if !fold.is_empty() {
                self.note(Standby { upto, ..standby }).await?;
                self.unless_replaced(Box::pin(self.write(fold)).await).await?;
            }
            if rest.start_key.is_empty() {
                return self.note(Standby { at: upto, upto, ..standby }).await.map(|()| true);
            }
        }
    }

    async fn write(&self, Fold { keys, deleted, .. }: Fold) -> Result<()> {
        let (cluster, open) = (self.cluster, self.open());
        for range in deleted.ranges() {
            cluster.delete(open, range.clone()).await?;
        }
        let mut now = WallTime(0);
        if keys.values().flatten().any(|pair| pair.expires.is_some()) {
            let reader = Reader::of_restore(cluster, KeyRange::ALL);
            let read = reader.now().await;
            reader.close().await;
            now = read?;
        }
        let (mut batches, mut bytes) = (Vec::<(Vec<Pair>, Vec<_>)>::new(), u64::MAX);
        for (key, pair) in keys {
            if bytes >= STANDBY_BATCH_BYTES {
                batches.push(Default::default());
                bytes = 0;
            }
            bytes += pair.as_ref().map_or(key.len() as u64, types::StoredPair::size_bytes);
            let (pairs, removed) = batches.last_mut().expect("the first key begins a batch");
            // A value that has expired by now still replaces an older one.
            match pair.and_then(|pair| pair.into_pair(now)) {
                Some(pair) => pairs.push(pair),
                None => removed.push(key),
            }
        }
        let writes = stream::iter(batches).map(|(pairs, removed)| async move {
            cluster.put(open, pairs).await?;
            cluster.remove(open, removed).await
        });
        writes.buffer_unordered(CONCURRENCY).try_collect().await
    }

    async fn note(&mut self, standby: Standby) -> Result<()> {
        if standby == self.standby() {
            return Ok(());
        }
        self.record(OpenRestore { standby: Some(standby), ..self.open().clone() }).await
    }

    async fn record(&mut self, open: OpenRestore) -> Result<()> {
        let owner = open.owner;
        let recorded = self.cluster.record(&self.own, Some(open)).await;
        // The answer may be lost, and the record written.
        let has_owner = |present: Restores| present.open.is_some_and(|it| it.owner == owner);
        let is_own = recorded.is_ok() || self.cluster.restores().await.is_ok_and(has_owner);
        self.own = if is_own { recorded? } else { self.unless_replaced(recorded).await? };
        Ok(())
    }

    /// Fails if another command has become the owner.
    async fn unless_replaced<T>(&self, result: Result<T>) -> Result<T> {
        let is_other = |it: Restores| {
            it.revision > self.own.revision && it.open.is_none_or(|it| it.owner != self.open().owner)
        };
        if self.cluster.restores().await.is_ok_and(is_other) { Err(Error::RestoreChanged) } else { result }
    }

    fn open(&self) -> &OpenRestore {
        self.own.open.as_ref().expect("a follower has a record")
    }

    #[must_use]
    pub fn standby(&self) -> Standby {
        self.open().standby.expect("a follower has a standby")
    }
}
