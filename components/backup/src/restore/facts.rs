//! The keys that a restore would delete, and those that it would write.

use std::cell::Cell;

use bytes::Bytes;
use types::{KeyRange, StoredPair, WallTime, feed::Edit};

use super::{
    Restore,
    copy::{Span, for_each},
    unless_changed,
};
use crate::{Error, Objects, Progress, Reader, Result, Stores, Target, limits::COUNT_TIME_MAX};

/// The effect of a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    pub going: Tally,
    /// True if the count of `going` has ended early.
    pub has_more: bool,
    pub coming: Tally,
    /// True if every chunk was read. Else `coming` may include values that have expired.
    pub is_verified: bool,
}

/// A number of keys, with the bytes of keys and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub key_count: u64,
    pub data_bytes: u64,
}

impl Tally {
    fn with(self, pair: &StoredPair) -> Tally {
        Tally { key_count: self.key_count + 1, data_bytes: self.data_bytes + pair.size_bytes() }
    }
}

impl<O: Objects, C: Stores + Target> Restore<'_, O, C> {
    /// Counts the keys. It reads every chunk if a key would be deleted, or if `verifies`. It changes nothing.
    pub async fn facts(&self, verifies: bool, progress: &Progress) -> Result<Facts> {
        if !self.options.replaces && !self.is_resumed() {
            self.check_empty().await?;
        }
        let reader = Reader::of_restore(self.cluster, self.options.range.clone());
        let read =
            async { Ok::<_, Error>((self.count_going(&reader, progress).await?, reader.now().await?)) }.await;
        reader.close().await;
        let ((going, has_more), now) = read?;
        let is_verified = verifies || going.key_count > 0;
        // The claim of a restore that was abandoned meanwhile keeps no chunk.
        let coming = self.count_coming(is_verified, now, progress).await;
        Ok(Facts {
            going,
            has_more,
            coming: unless_changed(self.cluster, &self.seen, coming).await?,
            is_verified,
        })
    }

    /// Returns whether the backup has a key in a range. It reads at most two chunks, and perhaps the changes.
    pub async fn has_keys(&self, range: &KeyRange) -> Result<bool> {
        for span in self.manifest.spans(range) {
            if !self.pairs_of(&span).await?.is_empty() {
                return Ok(true);
            }
        }
        let mut has_put = false;
        if let Some(roll) = &self.roll {
            let take = |edit: Edit| has_put |= matches!(edit.within(range), Some(Edit::Put { .. }));
            self.repository.replay(roll, &Progress::default(), take).await?;
        }
        Ok(has_put)
    }

    pub(super) async fn check_empty(&self) -> Result<()> {
        let found = self.first_key().await?;
        unless_changed(self.cluster, &self.seen, found.map_or(Ok(()), |key| Err(Error::NotEmpty(key)))).await
    }

    pub(super) async fn first_key(&self) -> Result<Option<Bytes>> {
        let reader = Reader::of_restore(self.cluster, self.options.range.clone());
        let found = reader.first_key().await;
        reader.close().await;
        found
    }

    /// Returns the keys that would be deleted, and whether there may be more.
    async fn count_going(&self, reader: &Reader<'_, C>, progress: &Progress) -> Result<(Tally, bool)> {
        let (going, has_more) = (Cell::new(Tally::default()), Cell::new(false));
        let end = self.cluster.now() + COUNT_TIME_MAX;
        let count = async |(range, _): &Span<'_>| {
            let mut next_key = Some(range.start_key.clone());
            while let Some(start_key) = next_key.take() {
                if has_more.get() || (going.get().key_count > 0 && self.cluster.now() >= end) {
                    has_more.set(true);
                    break;
                }
                match reader.read(&KeyRange { start_key, ..range.clone() }).await {
                    // Keys that cannot be read are a reason for a restore.
                    Err(Error::SnapshotLost { .. }) if going.get().key_count > 0 => has_more.set(true),
                    Err(error) => return Err(error),
                    Ok(page) => {
                        going.update(|sum| page.pairs.iter().fold(sum, Tally::with));
                        next_key = page.next_key;
                    }
                }
            }
            Ok(())
        };
        if self.options.replaces {
            for_each(&self.manifest.spans(&self.options.range), "counting", progress, count).await?;
        }
        Ok((going.get(), has_more.get()))
    }

    async fn count_coming(&self, verifies: bool, now: WallTime, progress: &Progress) -> Result<Tally> {
        let (range, coming) = (&self.options.range, Cell::new(Tally::default()));
        let count = async |span: &Span<'_>| {
            let is_edge = span.0.start_key == range.start_key
                || (span.0.end_key == range.end_key && !range.end_key.is_empty());
            if verifies || is_edge {
                let pairs = self.pairs_of(span).await?;
                coming.update(|sum| pairs.iter().filter(|pair| pair.is_live(now)).fold(sum, Tally::with));
            } else if let Some(chunk) = span.1 {
                coming.update(|sum| Tally {
                    key_count: sum.key_count + chunk.pair_count,
                    data_bytes: sum.data_bytes + chunk.data_bytes,
                });
            }
            Ok(())
        };
        for_each(&self.manifest.spans(range), "verifying", progress, count).await?;
        Ok(coming.get())
    }
}
