//! The port for data.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use bytes::Bytes;

use crate::{DiskAction, Error, Result};

/// Writes to be applied atomically and in order. Keys and values lie one after the other in a single buffer, so that a
/// round of many regions makes few allocations.
#[derive(Clone, Debug, Default)]
pub struct KvBatch {
    buffer: Vec<u8>,
    ops: Vec<RawOp>,
}

/// Capacity that every batch keeps.
const KEPT_BYTES: usize = 16 << 10;
const KEPT_COUNT: usize = 256;

#[derive(Clone, Copy, Debug)]
struct RawOp {
    kind: RawKind,
    start: usize,
    key_len: usize,
    value_len: usize,
}

#[derive(Clone, Copy, Debug)]
enum RawKind {
    Put,
    Delete,
    DeleteRange,
}

/// One write of a [`KvBatch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KvOp<'a> {
    /// Sets a key.
    Put { key: &'a [u8], value: &'a [u8] },
    /// Removes a key.
    Delete { key: &'a [u8] },
    /// Removes the keys in `[start_key, end_key)`.
    DeleteRange {
        start_key: &'a [u8],
        /// The first key after the range. It is never empty, and never below `start_key`.
        end_key: &'a [u8],
    },
}

/// A staged snapshot file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StagedFile {
    /// Letters, digits, `-`, `_` and `.`, but no `.` at the beginning.
    pub name: String,
    pub size_bytes: u64,
}

/// The state of an engine's work in the background.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KvStats {
    pub level0_count: u64,
    /// An estimate of the bytes that compactions still have to rewrite.
    pub pending_compaction_bytes: u64,
    /// True while the engine slows writes, because compactions are behind.
    pub is_slowing: bool,
    /// True if flushes and ingestions that can wait should do so. Each adds a file to level 0, however slowly clients write.
    pub is_crowded: bool,
    /// The time for which it has held writes back, in all.
    pub stalled: Duration,
    /// True until the last [`Reclaim::All`] has ended.
    pub is_reclaiming: bool,
    /// True if it has left a part out, because the device had no room to rewrite that.
    pub lacked_room: bool,
    pub written: Written,
    /// The age of the oldest snapshot that is held, in whole seconds.
    pub oldest_snapshot: Duration,
}

/// The bytes that an engine has written to files since it opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// The entries in its write-ahead log, and all other rows there.
    pub entry_bytes: u64,
    pub state_bytes: u64,
    pub flush_bytes: u64,
    pub compaction_bytes: u64,
}

/// An engine's share of its store's budget for background work.
pub trait Pace: Send + Sync {
    /// Counts work that has just ended.
    fn charge(&self, time: Duration, is_urgent: bool);

    /// Returns the time until work that is not urgent may go on.
    fn rest(&self) -> Duration;
}

/// The effort with which an engine frees the space of deleted data, beyond what it does by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reclaim {
    /// The device is full: it works without pauses, and for small gains too.
    Urgent,
    /// It also rewrites everything that may hold a deleted or replaced value.
    All,
}

/// The store's data: an ordered map of byte strings. Calls block.
///
/// Writes are ordered, but not durable. After a crash, the engine has the state after a prefix of the writes, which
/// includes everything before the last finished [`KvEngine::flush`]. Two operations are not part of this order:
/// [`KvEngine::ingest`] and the deletion of files are durable at once, even if earlier writes are lost. The state that
/// an engine shows when it opens is durable.
pub trait KvEngine: Send + Sync {
    /// Applies a batch atomically. Reads see it when this returns. A failure poisons the engine for good.
    fn write(&self, batch: &KvBatch) -> Result<()>;

    /// Returns the present value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>>;

    /// Returns the present values of the first of these ascending keys: as many as cost less than a get for each, up to about
    /// `bytes_max`. It ends before a key that cannot be read. Nobody may write these keys meanwhile.
    fn get_neighbours(&self, keys: &[Vec<u8>], bytes_max: usize) -> Vec<Option<Bytes>> {
        let mut bytes = 0;
        let read = |key: &Vec<u8>| {
            let value = (bytes < bytes_max).then(|| self.get(key).ok())??;
            bytes += value.as_ref().map_or(0, Bytes::len);
            Some(value)
        };
        keys.iter().map_while(read).collect()
    }

    /// Returns the value of a key that would survive a crash at this moment.
    fn get_flushed(&self, key: &[u8]) -> Result<Option<Bytes>>;

    /// Returns the present state, which stays readable as long as the snapshot is held.
    fn snapshot(&self) -> Box<dyn KvSnapshot>;

    /// Returns the same for a walk over much data that no client wants: its scans leave the caches alone.
    fn bulk_snapshot(&self) -> Box<dyn KvSnapshot> {
        self.snapshot()
    }

    /// Returns the same for an estimate of sizes. Its scans may show later writes, and an empty value in place of one that would
    /// need a read of its own. A get returns that value.
    fn size_snapshot(&self) -> Box<dyn KvSnapshot> {
        self.bulk_snapshot()
    }

    /// Returns a reader of the flushed data that passes every cache by; `None` if the engine has no caches.
    fn file_reader(&self) -> Option<Box<dyn FileReader>> {
        None
    }

    /// Makes all writes so far durable.
    fn flush(&self) -> Result<()>;

    /// Returns the bytes written since the last flush.
    fn unflushed_bytes(&self) -> u64;

    /// Returns the room on the disk that the next flush needs. It is less than the unflushed bytes if the engine has flushed
    /// some of them on its own.
    fn flush_room_bytes(&self) -> u64 {
        self.unflushed_bytes()
    }

    /// Returns the room on the disk that a compaction may still need before it frees its inputs.
    fn compaction_room_bytes(&self) -> u64 {
        0
    }

    /// Creates an empty staged file, in place of any earlier one of the same name.
    fn stage_create(&self, name: &str) -> Result<()>;

    /// Appends pairs to a staged file that is not synced yet. Keys must ascend, also across calls.
    fn stage_append(&self, name: &str, pairs: &[(Bytes, Bytes)]) -> Result<()>;

    /// Finishes a staged file, and makes its contents and its name durable.
    fn stage_sync(&self, name: &str) -> Result<()>;

    /// Returns the staged files in order of their names. After a restart, only the synced ones are left.
    fn stage_list(&self) -> Result<Vec<StagedFile>>;

    /// Deletes a staged file. It is no error if the file does not exist.
    fn stage_delete(&self, name: &str) -> Result<()>;

    /// Adds the pairs of synced staged files to the data, over existing ones. The files must have no key in common.
    /// This is atomic, even if the process or the machine fails, and fails as a whole if one of the files is not
    /// synced. The files stay.
    fn ingest(&self, names: &[String]) -> Result<()>;

    /// Creates an empty spool on the engine's device.
    fn spool(&self) -> Result<Box<dyn Spool>>;

    /// Returns the bytes that this engine's files take.
    fn disk_bytes(&self) -> u64;

    /// Begins to free the space of deleted data, and returns at once. No read sees a difference.
    fn reclaim(&self, _effort: Reclaim) {}

    /// Returns whether files with keys in `[start_key, end_key)` should wait a little, because the engine is dropping many deleted
    /// pairs there. Above those, files would have to be compacted like flushed ones. The first call begins that work.
    fn clears_for_files(&self, _start_key: &[u8], _end_key: &[u8]) -> bool {
        false
    }

    /// Lets the engine rest between the steps in which it frees space.
    fn set_pace(&self, _pace: Arc<dyn Pace>) {}

    /// Returns the size up to which a batch waits only briefly, while the engine slows writes.
    fn batch_bytes_max(&self) -> Option<usize> {
        None
    }

    fn stats(&self) -> KvStats {
        KvStats::default()
    }

    /// Returns the free bytes on the device, or `u64::MAX` if the device has no limit.
    fn free_bytes(&self) -> u64;
}

/// A function that gets each pair of a scan.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// A reader that finds the corruption which caches hide.
pub trait FileReader: Send {
    /// Reads about `bytes_max` of a range from the device, and checks their checksums. Returns the key at which to go on, unless
    /// the range has ended.
    fn verify(&mut self, start_key: &[u8], end_key: &[u8], bytes_max: usize) -> Result<Option<Vec<u8>>>;
}

/// A temporary file with groups of pairs. Dropping it or a restart deletes it, and its failures never poison the engine.
pub trait Spool: Send {
    /// Appends a group.
    fn push(&mut self, pairs: &[(Bytes, Bytes)]) -> Result<()>;

    /// Returns a group that was pushed. The first one is at zero.
    fn get(&self, at: usize) -> Result<Vec<(Bytes, Bytes)>>;
}

/// The state of the data at one moment.
pub trait KvSnapshot: Send + Sync {
    /// Returns the value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>>;

    /// Visits the pairs with keys in `[start_key, end_key)`, in ascending or descending order, until the visitor stops.
    /// An empty `end_key` means no bound.
    fn scan(&self, start_key: &[u8], end_key: &[u8], is_reverse: bool, visit: Visit<'_>) -> Result<()>;

    /// Visits the same keys. It may leave a value empty that would need a read of its own.
    fn scan_keys(&self, start_key: &[u8], end_key: &[u8], is_reverse: bool, visit: Visit<'_>) -> Result<()> {
        self.scan(start_key, end_key, is_reverse, visit)
    }

    /// Returns the same state, whose reads take little time for each pair: they fail with [`Error::WouldWait`] where they
    /// would wait for the disk, or pass over many deleted keys. A scan may have visited pairs by then.
    fn without_waiting(&self) -> Box<dyn KvSnapshot + '_>;
}

impl StagedFile {
    /// Checks that a name can only refer to a file in the folder of staged files.
    pub fn check_name(name: &str) -> Result<()> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if !name.is_empty() && !name.starts_with('.') && name.bytes().all(is_plain) {
            return Ok(());
        }
        let message = format!(
            "{name:?} is not a name for a staged file: letters, digits, '-', '_' and '.', no '.' first"
        );
        Err(Error::Io { action: DiskAction::Stage, message })
    }
}

impl KvBatch {
    /// Returns an empty batch.
    #[must_use]
    pub fn new() -> KvBatch {
        KvBatch::default()
    }

    /// Returns an empty batch with memory for a little more than this one holds.
    #[must_use]
    pub fn successor(&self) -> KvBatch {
        let (bytes, count) = (self.buffer.len(), self.ops.len());
        KvBatch { buffer: Vec::with_capacity(bytes + bytes / 8), ops: Vec::with_capacity(count + count / 8) }
    }

    /// Adds the writes of another batch.
    pub fn append(&mut self, other: &KvBatch) {
        let offset = self.buffer.len();
        self.buffer.extend_from_slice(&other.buffer);
        self.ops.extend(other.ops.iter().map(|op| RawOp { start: op.start + offset, ..*op }));
    }

    /// Sets the key made of `key` parts to the value made of `value` parts.
    pub fn put(&mut self, key: &[&[u8]], value: &[&[u8]]) {
        self.push(RawKind::Put, key, value);
    }

    /// Removes the key made of `key` parts.
    pub fn delete(&mut self, key: &[&[u8]]) {
        self.push(RawKind::Delete, key, &[]);
    }

    /// Removes the keys in `[start_key, end_key)`; nothing if the range is empty.
    pub fn delete_range(&mut self, start_key: &[&[u8]], end_key: &[&[u8]]) {
        self.push(RawKind::DeleteRange, start_key, end_key);
        let is_empty = matches!(self.ops().last(), Some(KvOp::DeleteRange { start_key, end_key }) if start_key >= end_key);
        if is_empty {
            self.pop();
        }
    }

    /// Returns the writes in order.
    pub fn ops(&self) -> impl DoubleEndedIterator<Item = KvOp<'_>> + ExactSizeIterator {
        self.ops.iter().map(|op| self.view(op))
    }

    /// Returns the write at a place in the order, which counts from zero.
    #[must_use]
    #[inline]
    pub fn op(&self, place: usize) -> Option<KvOp<'_>> {
        self.ops.get(place).map(|op| self.view(op))
    }

    /// Returns the value of the put at a place, to change it.
    pub fn value_mut(&mut self, place: usize) -> Option<&mut [u8]> {
        let op = self.ops.get(place).filter(|op| matches!(op.kind, RawKind::Put))?;
        Some(&mut self.buffer[op.start + op.key_len..][..op.value_len])
    }

    /// Returns the number of writes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.ops.len()
    }

    /// Returns whether there is nothing to write.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Returns the bytes of keys and values.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Empties the batch. It keeps its memory if it used at least a quarter of it, and else releases a part: the memory
    /// for a burst, such as ten thousand regions that begin together, is not kept for ever.
    pub fn clear(&mut self) {
        let (used_bytes, used_count) = (self.buffer.len(), self.ops.len());
        self.buffer.clear();
        self.ops.clear();
        if self.buffer.capacity() > KEPT_BYTES.max(4 * used_bytes) {
            self.buffer.shrink_to(KEPT_BYTES.max(2 * used_bytes));
        }
        if self.ops.capacity() > KEPT_COUNT.max(4 * used_count) {
            self.ops.shrink_to(KEPT_COUNT.max(2 * used_count));
        }
    }

    /// Drops all but the first `len` operations.
    pub fn truncate(&mut self, len: usize) {
        while self.ops.len() > len {
            self.pop();
        }
    }

    #[inline]
    fn view(&self, op: &RawOp) -> KvOp<'_> {
        let (key, value) = self.buffer[op.start..][..op.key_len + op.value_len].split_at(op.key_len);
        match op.kind {
            RawKind::Put => KvOp::Put { key, value },
            RawKind::Delete => KvOp::Delete { key },
            RawKind::DeleteRange => KvOp::DeleteRange { start_key: key, end_key: value },
        }
    }

    fn push(&mut self, kind: RawKind, key: &[&[u8]], value: &[&[u8]]) {
        let start = self.buffer.len();
        key.iter().for_each(|part| self.buffer.extend_from_slice(part));
        let key_len = self.buffer.len() - start;
        value.iter().for_each(|part| self.buffer.extend_from_slice(part));
        let value_len = self.buffer.len() - start - key_len;
        self.ops.push(RawOp { kind, start, key_len, value_len });
    }

    fn pop(&mut self) {
        if let Some(op) = self.ops.pop() {
            self.buffer.truncate(op.start);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_gives_back_what_only_a_burst_needed() {
        let mut batch = KvBatch::new();
        let fill = |batch: &mut KvBatch, count: usize| {
            (0..count).for_each(|_| batch.put(&[b"key"], &[&[0; 100]]));
            batch.clear();
            (batch.buffer.capacity(), batch.ops.capacity())
        };
        let burst = fill(&mut batch, 10_000);
        assert!(burst.0 >= 1_030_000 && burst.1 >= 10_000, "{burst:?}");
        assert_eq!(fill(&mut batch, 5_000), burst, "a steady load keeps its room");
        let rest = fill(&mut batch, 10);
        assert!((KEPT_BYTES..2 * KEPT_BYTES).contains(&rest.0), "{rest:?}");
        assert!((KEPT_COUNT..2 * KEPT_COUNT).contains(&rest.1), "{rest:?}");
    }
}
