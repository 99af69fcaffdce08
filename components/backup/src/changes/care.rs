//! The check and the removal of segments.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt, stream};
use types::WallTime;

use super::{listing::Hour, timeline::bases};
use crate::{Corruption, Entry, Objects, Progress, Repository, Result, Window, limits::CONCURRENCY};

/// The result of a check of the segments that some backups lead to.
#[derive(Debug, Default)]
pub struct CheckedChanges {
    pub segment_count: u64,
    pub corruption: Vec<Corruption>,
    /// The segments that the storage keeps back, or that have a later format. Their times count as gaps.
    pub unreadable_count: u64,
    /// The times that can be restored without a corrupt segment.
    pub windows: Vec<Window>,
    /// The times after the first backup that cannot, although later changes exist.
    pub gaps: Vec<(WallTime, WallTime)>,
}

impl<O: Objects> Repository<O> {
    /// Reads the segments behind the oldest of these backups.
    pub async fn verify_changes(&self, entries: &[Entry], progress: &Progress) -> Result<CheckedChanges> {
        let Some(first) = entries.iter().filter_map(Entry::link).min_by_key(|it| (it.feed_id, it.after))
        else {
            return Ok(CheckedChanges::default());
        };
        let mut hours = self.hours(None).await?;
        hours.retain(|it| *it >= Hour::of(first.feed_id, first.after.ts));
        let mut segments = self.segments_in(hours).await?;
        segments.retain(|it| (it.feed_id, it.to) > (first.feed_id, first.after));
        progress.begin("verifying changes", segments.iter().map(|it| it.size_bytes).sum());
        let checks = stream::iter(segments.clone()).map(|segment| async move {
            let read = self.segment(segment).await;
            progress.advance(segment.size_bytes);
            match read {
                Ok(_) => Result::Ok(None),
                Err(error) if error.is_unreadable() => Ok(Some((segment, None))),
                Err(error) => Ok(Some((segment, Some(Corruption::of(error, Vec::new(), None)?)))),
            }
        });
        let found: Vec<_> = checks.buffered(CONCURRENCY).try_collect().await?;
        // One that was pruned meanwhile is not corrupt.
        let hours = BTreeSet::from_iter(found.iter().flatten().map(|(it, _)| Hour::of(it.feed_id, it.to.ts)));
        let left = self.segments_in(hours).await?;
        let (lacking, corruption): (Vec<_>, Vec<_>) =
            found.into_iter().flatten().filter(|(it, _)| left.binary_search(it).is_ok()).unzip();
        let corruption = Vec::from_iter(corruption.into_iter().flatten());
        let unreadable_count = (lacking.len() - corruption.len()) as u64;
        let (segment_count, end) =
            (segments.len() as u64, segments.last().map(|it| it.to.resolved_ts().time()));
        segments.retain(|it| lacking.binary_search(it).is_err());
        let timeline = self.timeline_from(&bases(entries), segments).await?;
        let windows = Window::joined(timeline.windows.clone());
        let froms = [first.first_time()].into_iter().chain(windows.iter().map(|it| it.to));
        let gaps =
            froms.zip(windows.iter().map(|it| it.from).chain(end)).filter(|(from, to)| from < to).collect();
        Ok(CheckedChanges { segment_count, corruption, unreadable_count, windows: timeline.offered(), gaps })
    }

    /// Removes the segments that no backup needs (B7), and the leftovers of restores. Returns the number of those segments.
    pub(crate) async fn prune_changes(&self) -> Result<u64> {
        // In this order: a backup that the catalog lacks links to the newest of these segments, or to a later one.
        let Some(newest) = self.newest_segment(None).await? else { return Ok(0) };
        self.drop_rolled().await?;
        let (entries, mut links) = (self.catalog(None).await?, Vec::new());
        if entries.iter().any(|entry| entry.summary.is_none()) {
            return Ok(0);
        }
        for claim in
            self.list().await?.claims.into_iter().filter(|claim| entries.iter().all(|it| it.id != claim.id))
        {
            match self.claimed(claim).await {
                Err(error) if error.is_unreadable() => return Ok(0),
                read => links.extend(read?.and_then(|manifest| manifest.changes)),
            }
        }
        links.extend(entries.iter().filter_map(Entry::link));
        let mut hours = self.hours(None).await?;
        hours.retain(|it| {
            !links
                .iter()
                .any(|link| link.feed_id == it.feed_id && Hour::of(link.feed_id, link.after.ts) < *it)
        });
        let mut segments = self.segments_in(hours).await?;
        segments.retain(|it| {
            *it < newest && !links.iter().any(|link| link.feed_id == it.feed_id && link.after <= it.to)
        });
        self.delete_all(segments.iter().map(|it| it.name())).await?;
        Ok(segments.len() as u64)
    }

    /// Removes the temporary chunks that a restore of format 4 has put into the repository, once it has no claim.
    async fn drop_rolled(&self) -> Result<()> {
        let (names, claims) = (self.objects.list("rolled").await?, self.list().await?.claims);
        let number_of = |name: &str| name.split('/').nth(1)?.parse::<u64>().ok();
        let is_left =
            |name: &String| number_of(name).is_some_and(|number| claims.iter().all(|it| it.number != number));
        self.delete_all(names.into_keys().filter(is_left)).await
    }

    pub(crate) async fn delete_all(&self, names: impl Iterator<Item = String>) -> Result<()> {
        let deletions = stream::iter(names).map(|name| async move { self.objects.delete(&name).await });
        deletions.buffer_unordered(CONCURRENCY).try_collect().await
    }
}
