//! The listing of segments, hour by hour. A month has half a million of them, and a bucket lists a thousand in a request.

use futures::{StreamExt, TryStreamExt, stream};
use types::{WallTime, txn::Timestamp};

use super::Segment;
use crate::{BackupId, Objects, Repository, Result, limits::CONCURRENCY};

const HOUR_MS: u64 = 3_600_000;

/// The folder of the segments of a feed that end in one hour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Hour {
    pub(super) feed_id: u64,
    start: WallTime,
}

impl Hour {
    pub(super) fn of(feed_id: u64, ts: Timestamp) -> Hour {
        Hour { feed_id, start: WallTime(ts.time().0 / HOUR_MS * HOUR_MS) }
    }

    pub(crate) fn is_before(self, ts: Timestamp) -> bool {
        self < Hour::of(self.feed_id, ts)
    }

    pub(super) fn previous(self) -> Hour {
        Hour { start: WallTime(self.start.0.saturating_sub(HOUR_MS)), ..self }
    }

    pub(super) fn name(self) -> String {
        format!("changes/{}/{}", self.feed_id, BackupId::after(None, self.start))
    }
}

impl<O: Objects> Repository<O> {
    /// Returns the last segment of a feed, or of the newest feed.
    pub async fn newest_segment(&self, feed_id: Option<u64>) -> Result<Option<Segment>> {
        Ok(self.newest_segments(feed_id).await?.pop())
    }

    /// Returns the segments of the last hour that has some, ascending.
    pub(crate) async fn newest_segments(&self, feed_id: Option<u64>) -> Result<Vec<Segment>> {
        for hour in self.hours(feed_id).await?.into_iter().rev() {
            let segments = self.segments_in([hour]).await?;
            if !segments.is_empty() {
                return Ok(segments);
            }
        }
        Ok(Vec::new())
    }

    /// Lists the hours of one feed or of all, ascending. In a directory an hour may be empty.
    pub(crate) async fn hours(&self, feed_id: Option<u64>) -> Result<Vec<Hour>> {
        let feed_ids = match feed_id {
            Some(id) => vec![id],
            None => self.objects.folders("changes").await?.iter().filter_map(|it| it.parse().ok()).collect(),
        };
        let mut hours = Vec::new();
        for feed_id in feed_ids {
            let names = self.objects.folders(&format!("changes/{feed_id}")).await?;
            let starts = names.iter().filter_map(|name| name.parse().ok()).map(BackupId::began);
            hours.extend(starts.map(|start| Hour { feed_id, start }));
        }
        hours.sort_unstable();
        Ok(hours)
    }

    /// Lists the segments of these hours, ascending.
    pub(crate) async fn segments_in(&self, hours: impl IntoIterator<Item = Hour>) -> Result<Vec<Segment>> {
        let listings = stream::iter(hours).map(|hour| async move {
            let objects = self.objects.list(&hour.name()).await?;
            Result::Ok(Vec::from_iter(objects.iter().filter_map(|(name, size)| Segment::parse(name, *size))))
        });
        let mut segments = listings.buffered(CONCURRENCY).try_concat().await?;
        segments.sort_unstable();
        Ok(segments)
    }
}
