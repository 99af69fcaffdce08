//! A restore under another prefix, beside the live keys.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use types::{
    KeyRange, StoredPair,
    memcomparable::{decode_key, encode_key, encode_range},
    size::KEY_BYTES_MAX,
};

use super::copy::Span;
use crate::{
    Error, Manifest, Objects, Progress, Repository, Result, changes::scratch::Scratch, limits::CONCURRENCY,
    repository::manifest::Range,
};

/// The exchange of a prefix for another. It keeps the order of the keys.
#[derive(Clone, Debug)]
pub struct Relocation {
    pub from: Bytes,
    pub to: Bytes,
    /// True if stored keys are memcomparable. The prefixes never are.
    pub is_encoded: bool,
}

impl Relocation {
    /// Returns the stored keys that are read from the backup.
    #[must_use]
    pub fn source(&self) -> KeyRange {
        self.range_of(&self.from)
    }

    /// Returns the stored keys that are written.
    #[must_use]
    pub fn target(&self) -> KeyRange {
        self.range_of(&self.to)
    }

    fn range_of(&self, prefix: &[u8]) -> KeyRange {
        let mut range = KeyRange::with_prefix(prefix);
        if self.is_encoded {
            encode_range(&mut range);
        }
        range
    }

    fn moved(&self, pair: StoredPair) -> Result<StoredPair> {
        let full = if self.is_encoded { decode_key(&pair.key) } else { Some(pair.key.clone()) };
        let key = full.and_then(|full| Some([&self.to[..], full.strip_prefix(&self.from[..])?].concat()));
        let key = key
            .filter(|key| key.len() <= KEY_BYTES_MAX)
            .ok_or_else(|| Error::NotRelocated(pair.key.clone()))?;
        Ok(StoredPair { key: if self.is_encoded { encode_key(&key) } else { key.into() }, ..pair })
    }
}

impl<O: Objects> Repository<O> {
    /// Leaves a manifest only the keys of a relocation, under their new prefix. Their chunks go into `scratch`.
    pub(super) async fn relocate(
        &self,
        manifest: &mut Manifest,
        relocation: &Relocation,
        scratch: &Scratch,
        progress: &Progress,
    ) -> Result<()> {
        let (spans, id) = (manifest.spans(&relocation.source()), manifest.id);
        let bytes_of = |span: &Span<'_>| span.1.map_or(0, |chunk| chunk.data_bytes);
        progress.begin("renaming", spans.iter().map(bytes_of).sum());
        let moved = stream::iter(&spans).map(|span| async move {
            let pairs =
                self.pairs_of(span, Some(scratch)).await?.into_iter().map(|pair| relocation.moved(pair));
            progress.advance(bytes_of(span));
            self.put_rolled(id, scratch, &pairs.collect::<Result<Vec<_>>>()?)
        });
        let chunks = moved.buffered(CONCURRENCY).try_concat().await?;
        manifest.ranges = vec![Range { keys: KeyRange::ALL, state: String::new(), chunks }];
        Ok(())
    }
}
