//! The procedure that saves a feed. Its only state is the newest segment, so it resumes on any machine.

use std::{cell::RefCell, convert::Infallible, ops::ControlFlow, pin::pin, time::Duration};

use futures::future::{Either, select};
use types::{WallTime, feed::Position};

use super::{Link, Segment, listing::Hour, put_change, timeline::bases, undated::Saved};
use crate::{
    Created, Error, Objects, Progress, Repository, Result, Source, Stores, Times,
    limits::{BASE_CHECK_INTERVAL, BASE_PAUSE, SEGMENT_BYTES, SEGMENT_TIME},
};

#[derive(Debug)]
pub enum FollowEvent {
    /// The repository has all changes up to here.
    Saved(Position),
    /// It has a backup that these changes follow: a new one, or one that was there. It serves the times from `from` on.
    Based { created: Option<Box<Created>>, from: WallTime },
    /// It has lost that backup, or changes behind it. A new backup is taken.
    BaseLost,
    /// The backup, or the look for one, will be repeated.
    BaseFailed(Error),
    /// Changes were gone before they were saved. The times from there to the next backup cannot be restored.
    FellBehind,
}

impl<O: Objects> Repository<O> {
    /// Saves changes until a port fails. Meanwhile it takes a backup, if they follow none.
    pub async fn follow(
        &self,
        stores: &impl Stores,
        source: &impl Source,
        progress: &Progress,
    ) -> Result<Infallible> {
        let cluster_id = source.options().origin.cluster_id;
        self.check_owner(&cluster_id).await?;
        self.take_for(&cluster_id).await?;
        let undated = RefCell::new(self.undated().await?);
        let mut known = self.last_intact(stores, source.feed_id()).await?;
        loop {
            let begun = match known.take() {
                // At once, and ahead of the look for a backup, which lists all changes since that backup.
                Some(after) => self.save_one(stores, source, &undated, after, Duration::ZERO).await?,
                None => ControlFlow::Continue(self.begin(stores, source, &undated).await?),
            };
            if let ControlFlow::Continue(after) = begun {
                let base = self.keep_base(stores, source, progress);
                select(Box::pin(self.save(stores, source, &undated, after)), Box::pin(base))
                    .await
                    .factor_first()
                    .0?;
            }
            source.on_event(FollowEvent::FellBehind);
            stores.sleep(BASE_PAUSE).await;
        }
    }

    /// Returns the position at which saving resumes. Some servers leave a part of an object when they die.
    async fn last_intact(&self, stores: &impl Stores, feed_id: u64) -> Result<Option<Position>> {
        // No segment ends after the present timestamp, so a restart seldom needs the list of all hours.
        let now = stores.timestamp().await.ok().map(|ts| Hour::of(feed_id, ts));
        let last = match self.segments_in(now.into_iter().flat_map(|it| [it.previous(), it])).await?.pop() {
            None => self.newest_segment(Some(feed_id)).await?,
            recent => recent,
        };
        let Some(last) = last else { return Ok(None) };
        match self.segment(last).await {
            Err(Error::Corrupt { .. }) => {
                self.objects.delete(&last.name()).await?;
                Ok((last.from < last.to).then_some(last.from))
            }
            Err(error) if !error.is_unreadable() => Err(error),
            Ok(_) | Err(_) => Ok(Some(last.to)),
        }
    }

    /// Writes an empty segment at the present position, to which the next backup links.
    async fn begin(
        &self,
        stores: &impl Stores,
        source: &impl Source,
        undated: &RefCell<Saved>,
    ) -> Result<Position> {
        let (_, first) = source.next(None).await?.ok_or_else(|| Error::port("the feed was dropped"))?;
        self.write(stores, source, undated, [first, first], &[]).await?;
        Ok(first)
    }

    /// Writes segments until changes are gone, or the source fails.
    async fn save(
        &self,
        stores: &impl Stores,
        source: &impl Source,
        undated: &RefCell<Saved>,
        mut from: Position,
    ) -> Result<()> {
        while let ControlFlow::Continue(to) =
            self.save_one(stores, source, undated, from, SEGMENT_TIME).await?
        {
            from = to;
        }
        Ok(())
    }

    /// Writes the changes that arrive within a time, and returns their end. If further ones are gone, or the source fails, it
    /// saves what it has got by then.
    async fn save_one(
        &self,
        stores: &impl Stores,
        source: &impl Source,
        undated: &RefCell<Saved>,
        from: Position,
        time: Duration,
    ) -> Result<ControlFlow<(), Position>> {
        let (mut to, mut bytes, mut end) = (from, Vec::new(), None);
        // The timer also ends a segment when the cluster has gone, which is when its changes count most.
        let mut timer = pin!(stores.sleep(time));
        while bytes.len() < SEGMENT_BYTES && end.is_none() {
            let next = pin!(source.next(Some(to)));
            let next = if to == from {
                next.await
            } else {
                let Either::Right((next, _)) = select(&mut timer, next).await else { break };
                next
            };
            match next {
                Ok(Some((changes, position))) => {
                    changes.iter().for_each(|change| put_change(change, &mut bytes));
                    to = position;
                }
                last => end = Some(last.map(drop)),
            }
        }
        if to > from {
            self.write(stores, source, undated, [from, to], &bytes).await?;
            source.on_event(FollowEvent::Saved(to));
        }
        end.map_or(Ok(ControlFlow::Continue(to)), |end| end.map(ControlFlow::Break))
    }

    async fn write(
        &self,
        stores: &impl Stores,
        source: &impl Source,
        undated: &RefCell<Saved>,
        [from, to]: [Position; 2],
        changes: &[u8],
    ) -> Result<()> {
        // After the last change, so that the header has every name which the changes use.
        let origin = stores.origin().await.unwrap_or_else(|| source.options().origin);
        self.check_key_is_newest().await?;
        self.save_undated(&origin, undated).await?;
        self.put_segment(Segment { feed_id: source.feed_id(), to, from, size_bytes: 0 }, origin, changes)
            .await
    }

    /// Takes a backup whenever the segments lead from none to their end. It returns only errors.
    async fn keep_base(&self, stores: &impl Stores, source: &impl Source, progress: &Progress) -> Result<()> {
        loop {
            source.on_event(self.ensure_base(stores, source, progress).await?);
            stores.sleep(BASE_CHECK_INTERVAL).await;
            while self.find_base(stores, source).await.is_some() {
                stores.sleep(BASE_CHECK_INTERVAL).await;
            }
            source.on_event(FollowEvent::BaseLost);
        }
    }

    /// Looks until it has an answer. Its failures must not end the saving.
    async fn find_base(&self, stores: &impl Stores, source: &impl Source) -> Option<Link> {
        loop {
            match self.look_for_base(source.feed_id()).await {
                Ok(found) => return found,
                Err(error) => source.on_event(FollowEvent::BaseFailed(error)),
            }
            stores.sleep(BASE_PAUSE).await;
        }
    }

    /// Tries only the newest backup of the feed: the way from an older one leads through the same segments.
    async fn look_for_base(&self, feed_id: u64) -> Result<Option<Link>> {
        let (listing, sizes) = (self.list().await?, self.unmarked_chunks().await?);
        for &id in listing.complete.iter().rev() {
            let base = bases(&[self.entry(id, &listing, &sizes).await?]).pop();
            let Some((_, link)) = base.filter(|(_, link)| link.feed_id == feed_id) else { continue };
            let hours = self.hours(Some(feed_id)).await?;
            let segments = self.segments_in(link.hours(&hours, Times::Latest).iter().copied()).await?;
            let reached = link.chain(&segments).last().map_or(link.after, |last| last.to);
            return Ok(segments.last().is_none_or(|last| last.to <= reached).then_some(link));
        }
        Ok(None)
    }

    async fn ensure_base(
        &self,
        stores: &impl Stores,
        source: &impl Source,
        progress: &Progress,
    ) -> Result<FollowEvent> {
        let (mut created, mut is_repeated) = (None, false);
        loop {
            if let Some(link) = self.find_base(stores, source).await {
                return Ok(FollowEvent::Based { created, from: link.first_time() });
            }
            // A resumed backup may have a cut from before the segments.
            if std::mem::replace(&mut is_repeated, true) {
                stores.sleep(BASE_PAUSE).await;
            }
            match Box::pin(self.create(stores, &source.options(), progress)).await {
                Ok(new) => created = Some(Box::new(new)),
                Err(error @ (Error::OtherCluster(_) | Error::Key(_))) => return Err(error),
                Err(error) => source.on_event(FollowEvent::BaseFailed(error)),
            }
        }
    }
}
