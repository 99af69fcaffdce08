//! The writes that the files of a folder hold, by RocksDB's sequence numbers: each row that is written takes the next one.
//!
//! The highest number alone would hide the loss of a write-ahead file between two others. So the count begins with the
//! manifest, and takes a batch only if it follows without a gap.
//!
//! **Invariant:** the count never falls, and never passes a missing batch.

/// The fields with which an edit of the manifest may begin: two texts, some numbers, and then its last sequence number.
const TEXT_TAGS: [u64; 2] = [1, 8_193];
const NUMBER_TAGS: [u64; 5] = [2, 3, 9, 10, 203];
const LAST_SEQUENCE_TAG: u64 = 4;

/// The sequence number up to which no write is missing. It takes the edits of the manifest first, which count the writes in
/// tables, and then the batches of the write-ahead log in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Reach(pub(super) u64);

impl Reach {
    pub(super) fn on_edit(&mut self, edit: &[u8]) {
        self.0 = self.0.max(last_sequence(edit).unwrap_or(0));
    }

    /// Takes a batch, which begins with its first sequence number (8 bytes) and the number of its rows (4).
    pub(super) fn on_batch(&mut self, batch: &[u8]) {
        let Some((first, rest)) = batch.split_first_chunk() else { return };
        let Some(count) = rest.first_chunk() else { return };
        let before = u64::from_le_bytes(*first).saturating_sub(1);
        if before <= self.0 {
            self.0 = self.0.max(before.saturating_add(u32::from_le_bytes(*count).into()));
        }
    }
}

fn last_sequence(mut edit: &[u8]) -> Option<u64> {
    loop {
        let (tag, value) = (take_varint(&mut edit)?, take_varint(&mut edit)?);
        if TEXT_TAGS.contains(&tag) {
            edit = edit.get(usize::try_from(value).ok()?..)?;
        } else if !NUMBER_TAGS.contains(&tag) {
            return (tag == LAST_SEQUENCE_TAG).then_some(value);
        }
    }
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let len = bytes.iter().take(10).position(|byte| *byte < 0x80)? + 1;
    let digits = bytes.split_off(..len)?;
    Some(digits.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}
