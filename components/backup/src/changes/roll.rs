//! Rolling a backup forward to a time. The result is a manifest in memory, which the restore then uses like any other.
//!
//! The chunks that changes touch are written again, into a [`Scratch`] file.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use types::{
    KeyRange, RangeSet, StoredPair,
    feed::{Edit, Position},
    txn::Timestamp,
};

use super::{Segment, scratch::Scratch};
use crate::{
    BackupId, Error, Manifest, Objects, Progress, Repository, Result, Timeline,
    limits::CONCURRENCY,
    repository::{
        chunk::{self, Content},
        manifest::Chunk,
    },
};

/// The memory of a folded key beside its bytes.
const KEY_OVERHEAD_BYTES: usize = 200;

/// The way from a backup to a time.
pub(crate) struct Roll {
    /// The changes from the first of these times on, and before the second, count.
    pub(crate) from: Timestamp,
    pub(crate) at: Timestamp,
    pub(crate) segments: Vec<Segment>,
    /// The table of roles before the last segment.
    pub(crate) earlier_roles: BTreeMap<String, String>,
}

/// The effect of all changes on a range of keys.
pub(crate) struct Fold {
    /// Its end falls while the changes exceed the memory.
    pub(crate) range: KeyRange,
    /// The last change of each key; `None` is a deletion. It overrides `deleted`.
    pub(crate) keys: BTreeMap<Bytes, Option<StoredPair>>,
    pub(crate) deleted: RangeSet,
    size_bytes: usize,
}

impl<O: Objects> Repository<O> {
    /// Finds the segments up to a time, and gives the manifest the keyspaces and roles at the end of the last one.
    pub(crate) async fn plan_roll(
        &self,
        manifest: &mut Manifest,
        at: Timestamp,
        timeline: &Timeline,
    ) -> Result<Roll> {
        let is_covered = timeline.windows.iter().any(|it| it.id == manifest.id && it.contains(at));
        let (link, end) = (manifest.changes.filter(|_| is_covered), Position::end_of(at.previous()));
        let mut segments: Vec<_> = link.iter().flat_map(|link| link.chain(&timeline.segments)).collect();
        let last = segments
            .iter()
            .position(|it| it.to >= end)
            .ok_or_else(|| Error::NotCovered(timeline.offered()))?;
        segments.truncate(last + 1);
        let header = self.segment(segments[last]).await?.header;
        // Two clusters may have begun in an empty repository at the same moment.
        if header.cluster_id != manifest.origin.cluster_id {
            return Err(Error::corrupt(&segments[last].name(), "has the changes of another cluster"));
        }
        manifest.origin.keyspaces.extend(header.keyspaces);
        let mut earlier_roles = manifest.origin.roles.clone();
        if let [.., before, _] = segments[..] {
            earlier_roles.extend(self.segment(before).await?.header.roles);
        }
        manifest.origin.roles.extend(header.roles);
        Ok(Roll { from: Timestamp(0), at, segments, earlier_roles })
    }

    /// Replaces the chunks of a manifest by those that a range has at the time of `roll`.
    pub(crate) async fn roll(
        &self,
        manifest: &mut Manifest,
        roll: &Roll,
        range: &KeyRange,
        (scratch, bytes_max): (&Scratch, usize),
        progress: &Progress,
    ) -> Result<()> {
        let (spans, mut chunks, mut start_key) = (manifest.spans(range), Vec::new(), range.start_key.clone());
        loop {
            let fold = self.fold(roll, KeyRange { start_key, ..range.clone() }, bytes_max, progress).await?;
            let inside = || spans.iter().filter(|(span, _)| span.overlaps(&fold.range));
            progress.begin(
                "applying changes",
                inside().flat_map(|(_, chunk)| chunk).map(|it| it.data_bytes).sum(),
            );
            let (fold, id) = (&fold, manifest.id);
            let rolled = stream::iter(inside()).map(|(span, chunk)| async move {
                progress.advance(chunk.map_or(0, |it| it.data_bytes));
                if fold.range.contains_range(span) && !fold.touches(span) {
                    return Ok(Vec::from_iter(chunk.cloned()));
                }
                let part = (span.intersection(&fold.range), *chunk);
                self.put_rolled(id, scratch, &fold.over(self.pairs_of(&part, None).await?, &part.0))
            });
            chunks.extend(rolled.buffered(CONCURRENCY).try_concat().await?);
            if fold.range.end_key == range.end_key {
                break;
            }
            start_key = fold.range.end_key.clone();
        }
        let mut chunks = chunks.into_iter().peekable();
        for own in &mut manifest.ranges {
            own.chunks =
                std::iter::from_fn(|| chunks.next_if(|it| own.keys.contains_key(&it.first_key))).collect();
        }
        assert!(chunks.next().is_none() && manifest.check(manifest.id).is_ok(), "rolled chunks ascend");
        Ok(())
    }

    /// Reads all segments, and keeps the changes of as many of the first keys as fit.
    pub(crate) async fn fold(
        &self,
        roll: &Roll,
        range: KeyRange,
        bytes_max: usize,
        progress: &Progress,
    ) -> Result<Fold> {
        let mut fold = Fold { range, keys: BTreeMap::new(), deleted: RangeSet::default(), size_bytes: 0 };
        self.replay(roll, progress, |edit| {
            fold.take(edit);
            while fold.size_bytes > bytes_max && fold.keys.len() > 1 {
                let (key, pair) = fold.keys.pop_last().expect("it has keys");
                fold.size_bytes -= size_of_key(&key, pair.as_ref());
                fold.range.end_key = key;
            }
        })
        .await?;
        Ok(fold)
    }

    pub(crate) async fn replay(
        &self,
        roll: &Roll,
        progress: &Progress,
        mut take: impl FnMut(Edit),
    ) -> Result<()> {
        progress.begin("reading changes", roll.segments.iter().map(|it| it.size_bytes).sum());
        let mut contents = stream::iter(&roll.segments)
            .map(|it| self.segment(*it))
            .buffered(CONCURRENCY)
            .zip(stream::iter(&roll.segments));
        while let Some((content, segment)) = contents.next().await {
            content?
                .changes
                .into_iter()
                .filter(|it| (roll.from..roll.at).contains(&it.ts))
                .for_each(|it| take(it.edit));
            progress.advance(segment.size_bytes);
        }
        Ok(())
    }

    pub(crate) fn put_rolled(
        &self,
        backup: BackupId,
        scratch: &Scratch,
        pairs: &[StoredPair],
    ) -> Result<Vec<Chunk>> {
        let (mut chunks, mut content) = (Vec::new(), Content::default());
        for (at, pair) in pairs.iter().enumerate() {
            if content.push(pair, self.key.as_ref()) || at + 1 == pairs.len() {
                let Content { bytes, first_key, pair_count, data_bytes } = std::mem::take(&mut content);
                let sha256 = chunk::hash(&bytes, self.key.as_ref());
                scratch.append(|offset| {
                    let rolled_at = Some(offset);
                    let chunk = Chunk {
                        backup,
                        sha256,
                        first_key,
                        pair_count,
                        data_bytes,
                        object_bytes: 0,
                        rolled_at,
                    };
                    let object = self.seal(&chunk.name(), &bytes);
                    chunks.push(Chunk { object_bytes: object.len() as u64, ..chunk });
                    object
                })?;
            }
        }
        Ok(chunks)
    }
}

impl Fold {
    pub(crate) fn is_empty(&self) -> bool {
        !self.touches(&self.range)
    }

    /// Copies what it keeps, because a slice would keep its whole segment in memory.
    fn take(&mut self, edit: Edit) {
        let copy = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
        let (key, value) = match edit.within(&self.range) {
            None => return,
            Some(Edit::Put { key, value, expires }) => (copy(key), Some((copy(value), expires))),
            Some(Edit::Delete { key }) => (copy(key), None),
            Some(Edit::DeleteRange(range)) => {
                for key in Vec::from_iter(self.within(&range).map(|(key, _)| key.clone())) {
                    self.remove(&key);
                }
                return self.deleted.insert(KeyRange::new(copy(range.start_key), copy(range.end_key)));
            }
        };
        let pair = value.map(|(value, expires)| StoredPair { key: key.clone(), value, expires });
        self.remove(&key);
        self.size_bytes += size_of_key(&key, pair.as_ref());
        self.keys.insert(key, pair);
    }

    fn remove(&mut self, key: &[u8]) {
        self.size_bytes -= self.keys.remove(key).map_or(0, |pair| size_of_key(key, pair.as_ref()));
    }

    fn touches(&self, range: &KeyRange) -> bool {
        self.within(range).next().is_some() || self.deleted.overlaps(range)
    }

    /// Returns the pairs of a range after the changes.
    fn over(&self, mut pairs: Vec<StoredPair>, range: &KeyRange) -> Vec<StoredPair> {
        pairs.retain(|pair| !self.keys.contains_key(&pair.key) && !self.deleted.contains_key(&pair.key));
        pairs.extend(self.within(range).filter_map(|(_, pair)| pair.clone()));
        pairs.sort_by(|left, right| left.key.cmp(&right.key));
        pairs
    }

    fn within(&self, range: &KeyRange) -> impl Iterator<Item = (&Bytes, &Option<StoredPair>)> {
        self.keys.range::<[u8], _>((Bound::Included(&range.start_key[..]), range.end().bound()))
    }
}

fn size_of_key(key: &[u8], pair: Option<&StoredPair>) -> usize {
    KEY_OVERHEAD_BYTES + key.len() + pair.map_or(0, |pair| pair.value.len())
}
