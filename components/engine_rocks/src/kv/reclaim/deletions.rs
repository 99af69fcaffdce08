//! The deletions that table files do not show. A table counts its tombstones, but not the keys that a range tombstone covers.

use std::{fs, io, path::Path};

use engine::{KvBatch, KvOp};

use crate::kv::spans::{Span, Spans};

/// The file in which the ranges survive a restart: each key behind its length in four bytes. It is a hint, and never synced. A
/// wrong range only causes a compaction.
const FILE_NAME: &str = "deleted-ranges";

#[derive(Default)]
pub(in crate::kv) struct Deletions {
    /// The keys that were deleted since the last flush.
    pub(in crate::kv) unflushed_count: u64,
    /// The deleted ranges that no compaction has followed.
    pub(super) ranges: Spans,
}

impl Deletions {
    pub(in crate::kv) fn note(&mut self, batch: &KvBatch) {
        for op in batch.ops() {
            match op {
                KvOp::Put { .. } => {}
                KvOp::Delete { .. } => self.unflushed_count += 1,
                KvOp::DeleteRange { start_key, end_key } => self.ranges.insert(Span::new(start_key, end_key)),
            }
        }
    }
}

/// Returns the ranges in a folder's file, as far as it can be read.
pub(super) fn load(folder: &Path) -> Spans {
    let bytes = fs::read(folder.join(FILE_NAME)).unwrap_or_default();
    let (mut rest, mut ranges) = (bytes.as_slice(), Spans::default());
    while let (Some(start), Some(end)) = (take_key(&mut rest), take_key(&mut rest)) {
        ranges.insert(Span::new(start, end));
    }
    ranges
}

pub(super) fn save(folder: &Path, ranges: &Spans) -> io::Result<()> {
    let mut bytes = Vec::new();
    for key in ranges.iter().flat_map(|span| [&span.start, &span.end]) {
        bytes.extend(u32::try_from(key.len()).map_err(io::Error::other)?.to_be_bytes());
        bytes.extend(key);
    }
    fs::write(folder.join(FILE_NAME), bytes)
}

fn take_key<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = u32::from_be_bytes(bytes.split_off(..4)?.try_into().ok()?);
    bytes.split_off(..usize::try_from(len).ok()?)
}
