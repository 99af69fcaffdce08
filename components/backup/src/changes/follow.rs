//! The procedure that saves a feed. Its only state is the newest segment, so it resumes on any machine.

use std::{convert::Infallible, pin::pin};

use futures::future::{Either, select};
use types::feed::Position;

use super::{Segment, put_change};
use crate::{
    Created, Entry, Error, Objects, Origin, Progress, Repository, Result, Source, State, Stores,
    error::unless_damaged,
    limits::{BASE_CHECK_INTERVAL, BASE_PAUSE, SEGMENT_BYTES, SEGMENT_TIME},
};

#[derive(Debug)]
pub enum FollowEvent {
    /// The repository has all changes up to here.
    Saved(Position),
    /// It has a backup that these changes follow: a new one, or one that was there.
    Based(Option<Box<Created>>),
    /// It has lost that backup, or changes behind it. A new backup is taken.
    BaseLost,
    /// The backup will be repeated.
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
        let mut known = self.last_intact(source.feed_id()).await?;
        loop {
            let after = match known.take() {
                Some(after) => after,
                None => self.begin(source).await?,
            };
            let base = self.keep_base(stores, source, progress);
            select(Box::pin(self.save(stores, source, after)), Box::pin(base)).await.factor_first().0?;
            source.on_event(FollowEvent::FellBehind);
            stores.sleep(BASE_PAUSE).await;
        }
    }

    /// Returns the position at which saving resumes. Some servers leave a part of an object when they die.
    async fn last_intact(&self, feed_id: u64) -> Result<Option<Position>> {
        let Some(last) = self.segments().await?.into_iter().rfind(|it| it.feed_id == feed_id) else {
            return Ok(None);
        };
        if unless_damaged(self.segment(last).await)?.is_some() {
            return Ok(Some(last.to));
        }
        self.objects.delete(&last.name()).await?;
        Ok((last.from < last.to).then_some(last.from))
    }

    /// Writes an empty segment at the present position, to which the next backup links.
    async fn begin(&self, source: &impl Source) -> Result<Position> {
        let (_, first) = source.next(None).await?.ok_or_else(|| Error::port("the feed was dropped"))?;
        self.put_segment(
            Segment { feed_id: source.feed_id(), to: first, from: first },
            source.options().origin,
            &[],
        )
        .await?;
        Ok(first)
    }

    /// Writes segments until changes are gone, or the source fails. It saves what it has got by then.
    async fn save(&self, stores: &impl Stores, source: &impl Source, mut from: Position) -> Result<()> {
        loop {
            let (mut to, mut bytes, mut end) = (from, Vec::new(), None);
            // The timer also ends a segment when the cluster has gone, which is when its changes count most.
            let mut timer = pin!(stores.sleep(SEGMENT_TIME));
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
                let segment = Segment { feed_id: source.feed_id(), to, from };
                let origin = Origin { roles: stores.roles().await, ..source.options().origin };
                self.put_segment(segment, origin, &bytes).await?;
                source.on_event(FollowEvent::Saved(to));
            }
            if let Some(end) = end {
                return end;
            }
            from = to;
        }
    }

    /// Takes a backup whenever the segments lead from none to their end. It returns only errors.
    async fn keep_base(&self, stores: &impl Stores, source: &impl Source, progress: &Progress) -> Result<()> {
        loop {
            source.on_event(FollowEvent::Based(self.ensure_base(stores, source, progress).await?));
            while self.has_base(source.feed_id()).await? {
                stores.sleep(BASE_CHECK_INTERVAL).await;
            }
            source.on_event(FollowEvent::BaseLost);
        }
    }

    async fn has_base(&self, feed_id: u64) -> Result<bool> {
        let (entries, segments) = (self.catalog(None).await?, self.segments().await?);
        let end = segments.iter().rfind(|it| it.feed_id == feed_id).map(|it| it.to).unwrap_or_default();
        let mut links = entries.iter().filter(|it| it.state != State::Damaged).filter_map(Entry::link);
        Ok(links.any(|it| {
            it.feed_id == feed_id && it.chain(&segments).last().map_or(it.after, |last| last.to) >= end
        }))
    }

    async fn ensure_base(
        &self,
        stores: &impl Stores,
        source: &impl Source,
        progress: &Progress,
    ) -> Result<Option<Box<Created>>> {
        let (mut created, mut is_repeated) = (None, false);
        while !self.has_base(source.feed_id()).await? {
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
        Ok(created)
    }
}
