//! The way of the pairs into a cluster: split, write, compare.
//!
//! A restore keeps no cursor. A repeated one compares each span with its chunk, and writes those that differ.

use std::{cell::Cell, cmp::Ordering};

use bytes::Bytes;
use futures::future::try_join_all;
use types::{KeyRange, OpenRestore, Pair, RestoreStage, StoredPair, WallTime};

use crate::{
    Error, Objects, Progress, Reader, Repository, Restore, Result, Stores, Target,
    changes::scratch::Scratch,
    limits::{CLOCK_SKEW_MS, EXPIRY_DRIFT_MS, concurrency_for},
    repository::{
        chunk::{self, Content},
        manifest::Chunk,
    },
};

/// The pairs that a range has after its restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Restored {
    pub key_count: u64,
    pub data_bytes: u64,
    /// The pairs that this command has written.
    pub written_count: u64,
}

/// A part of the range, with the chunk that has its pairs.
pub(crate) type Span<'a> = (KeyRange, Option<&'a Chunk>);

/// The work of a restore's owner.
pub(super) struct Transfer<'a, O, C> {
    restore: &'a Restore<'a, O, C>,
    open: &'a OpenRestore,
    progress: &'a Progress,
    spans: Vec<Span<'a>>,
    reader: Reader<'a, C>,
    restored: Cell<Restored>,
}

impl<'a, O: Objects, C: Stores + Target> Transfer<'a, O, C> {
    pub(super) fn new(
        restore: &'a Restore<'a, O, C>,
        open: &'a OpenRestore,
        progress: &'a Progress,
    ) -> Transfer<'a, O, C> {
        let (spans, reader) =
            (restore.manifest.spans(&open.range), Reader::of_restore(restore.cluster, open.range.clone()));
        assert!(
            open.range.is_tiled_by(spans.iter().map(|(span, _)| span)),
            "a restore writes and compares its whole range, and no other key"
        );
        assert_eq!(open.stage, RestoreStage::Writing, "R3: no command writes where clients may be back");
        Transfer { restore, open, progress, spans, reader, restored: Cell::default() }
    }

    pub(super) async fn write(&self) -> Result<()> {
        let Restore { cluster, options, .. } = self.restore;
        // This takes the stores' time, and shows before the first deletion that the range can be read back.
        self.reader.now().await?;
        self.close().await;
        if options.replaces && !self.restore.is_resumed() {
            cluster.delete(self.open, options.range.clone()).await?;
        }
        cluster.split(split_keys(&self.spans, options.region_bytes)).await?;
        for_each(&self.spans, "writing", self.progress, async |span| self.write_span(span).await).await
    }

    /// Checks that the cluster has exactly the backup's pairs.
    pub(super) async fn compare(&self) -> Result<Restored> {
        self.close().await;
        for_each(&self.spans, "comparing", self.progress, async |span| {
            let present = self.read(span).await?;
            self.compare_span(span, &present).await?;
            self.restored.update(|sum| Restored {
                key_count: sum.key_count + present.len() as u64,
                data_bytes: sum.data_bytes + present.iter().map(StoredPair::size_bytes).sum::<u64>(),
                ..sum
            });
            Ok(())
        })
        .await?;
        Ok(self.restored.get())
    }

    /// Drops the snapshots.
    pub(super) async fn close(&self) {
        self.reader.close().await;
    }

    async fn write_span(&self, span: &Span<'_>) -> Result<()> {
        let Restore { cluster, options, .. } = self.restore;
        let present = if self.restore.is_resumed() { self.read(span).await? } else { Vec::new() };
        if !present.is_empty() && self.has_hash(span, &present) {
            return Ok(());
        }
        let (pairs, now) = (self.restore.pairs_of(span).await?, self.reader.now().await?);
        if !present.is_empty() && find_difference(&pairs, &present, now).is_none() {
            return Ok(());
        }
        if options.replaces && !present.is_empty() {
            cluster.delete(self.open, span.0.clone()).await?;
        }
        let now = self.reader.now().await?;
        let pairs: Vec<Pair> = pairs.into_iter().filter_map(|pair| pair.into_pair(now)).collect();
        self.restored.update(|sum| Restored { written_count: sum.written_count + pairs.len() as u64, ..sum });
        cluster.put(self.open, pairs).await
    }

    /// Returns the cluster's pairs of a span. It ends early once they are more than the chunk can have.
    async fn read(&self, (range, chunk): &Span<'_>) -> Result<Vec<StoredPair>> {
        let (mut pairs, mut bytes, mut next_key) = (Vec::new(), 0, Some(range.start_key.clone()));
        while let Some(start_key) = next_key.filter(|_| bytes <= chunk.map_or(0, |chunk| chunk.data_bytes)) {
            let page = self.reader.read(&KeyRange { start_key, ..range.clone() }).await?;
            bytes += page.pairs.iter().map(StoredPair::size_bytes).sum::<u64>();
            pairs.extend(page.pairs);
            next_key = page.next_key;
        }
        Ok(pairs)
    }

    /// Fails with the first difference between a span of the backup and of the cluster.
    async fn compare_span(&self, span: &Span<'_>, present: &[StoredPair]) -> Result<()> {
        if self.has_hash(span, present) {
            return Ok(());
        }
        let expected = self.restore.pairs_of(span).await?;
        find_difference(&expected, present, self.reader.now().await?).map_or(Ok(()), Err)
    }

    /// Returns whether pairs have the hash of a span's chunk. That saves its download, unless a value expires or the range ends in it.
    fn has_hash(&self, span: &Span<'_>, pairs: &[StoredPair]) -> bool {
        let (mut content, key) = (Content::default(), self.restore.repository.key.as_ref());
        for pair in pairs {
            content.push(pair, key);
        }
        span.1.is_some_and(|own| own.sha256 == chunk::hash(&content.bytes, key))
    }
}

impl<O: Objects> Repository<O> {
    pub(crate) async fn pairs_of(
        &self,
        (range, chunk): &Span<'_>,
        scratch: Option<&Scratch>,
    ) -> Result<Vec<StoredPair>> {
        let Some(chunk) = chunk else { return Ok(Vec::new()) };
        let mut pairs = match chunk.rolled_at.zip(scratch) {
            Some((offset, scratch)) => self.unseal(chunk, &scratch.read(offset, chunk.object_bytes)?)?,
            None => self.pairs(chunk).await?,
        };
        pairs.retain(|pair| range.contains_key(&pair.key));
        Ok(pairs)
    }
}

/// Works on all spans, in a few distant parts of the range at a time, so that several leaders share the load.
pub(super) async fn for_each<'a>(
    spans: &[Span<'a>],
    stage: &'static str,
    progress: &Progress,
    work: impl AsyncFn(&Span<'a>) -> Result<()>,
) -> Result<()> {
    progress.begin(stage, spans.iter().map(bytes_of).sum());
    let (work, at_once) = (&work, concurrency_for(spans.iter().map(bytes_of)));
    let parts = spans.chunks(spans.len().div_ceil(at_once)).map(|part| async move {
        for span in part {
            work(span).await?;
            progress.advance(bytes_of(span));
        }
        Ok(())
    });
    try_join_all(parts).await.map(drop)
}

fn bytes_of((_, chunk): &Span<'_>) -> u64 {
    chunk.map_or(0, |chunk| chunk.data_bytes)
}

/// Returns the first keys of chunks, about `region_bytes` apart.
fn split_keys(spans: &[Span<'_>], region_bytes: u64) -> Vec<Bytes> {
    let (mut keys, mut bytes) = (Vec::new(), 0);
    for span in spans {
        if bytes >= region_bytes.max(1) {
            keys.push(span.0.start_key.clone());
            bytes = 0;
        }
        bytes += bytes_of(span);
    }
    keys
}

fn find_difference(mut expected: &[StoredPair], mut present: &[StoredPair], now: WallTime) -> Option<Error> {
    let differs = |pair: &StoredPair, how| Some(Error::Differs { key: pair.key.clone(), how });
    while let [wanted, rest @ ..] = expected {
        match present.first().map_or(Ordering::Less, |found| wanted.key.cmp(&found.key)) {
            Ordering::Less if wanted.is_live(WallTime(now.0 + CLOCK_SKEW_MS)) => {
                return differs(wanted, "is missing");
            }
            Ordering::Less => {}
            Ordering::Equal if wanted.value != present[0].value => {
                return differs(wanted, "has a different value");
            }
            Ordering::Equal => {
                let [one, other] =
                    [wanted, &present[0]].map(|pair| pair.expires.map_or(u64::MAX, |end| end.0));
                if one.abs_diff(other) > EXPIRY_DRIFT_MS {
                    return differs(wanted, "has a different expiry");
                }
                present = &present[1..];
            }
            Ordering::Greater => break,
        }
        expected = rest;
    }
    differs(present.first()?, "is not in the backup")
}
