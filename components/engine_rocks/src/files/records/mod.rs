//! RocksDB's record format, and the search for the end of a file's records.
//!
//! A file consists of blocks of 32 KiB, and each block of records. A record has a masked CRC-32C over type and payload
//! (4 bytes), the length of the payload (2) and a type (1), all little-endian, and then the payload. No record crosses
//! the end of a block; fewer than 7 bytes there are padding. A write is one record of type 1, or several: one of type
//! 2, any number of type 3, and one of type 4.

use std::io::{self, Read};

const BLOCK_LEN: usize = 32 << 10;
/// The smallest unit that a disk writes atomically. The blocks of file systems are multiples of it.
const SECTOR_LEN: usize = 512;
const HEAD_LEN: usize = 7;
/// The bytes at the beginning of a write that a scan shows: they hold its sequence numbers.
const START_LEN: usize = 256;
const WHOLE: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;

/// The end of a file, and the end of its complete writes. Between them may lie one write that a loss of power has left
/// unfinished, or several that were not synced.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Ends {
    pub(crate) whole_len: u64,
    pub(crate) file_len: u64,
}

/// The reason why a file's records cannot be used.
#[derive(Debug)]
pub(crate) enum Flaw {
    Unreadable(io::Error),
    /// A description of the corruption, and its offset.
    Corrupt(&'static str, u64),
}

/// Reads a file from beginning to end, and shows the beginning of each complete write to `on_write`.
pub(crate) fn find_ends(mut file: impl Read, mut on_write: impl FnMut(&[u8])) -> Result<Ends, Flaw> {
    let mut scan = Scan::default();
    let mut block = Vec::with_capacity(BLOCK_LEN);
    loop {
        block.clear();
        file.by_ref().take(BLOCK_LEN as u64).read_to_end(&mut block).map_err(Flaw::Unreadable)?;
        scan.take_block(&block, &mut on_write)?;
        if block.len() < BLOCK_LEN {
            return Ok(scan.ends);
        }
    }
}

/// Returns the bytes that add a write to a file of this length.
pub(crate) fn encode_write(file_len: u64, mut payload: &[u8]) -> Vec<u8> {
    let (mut bytes, mut is_first) = (Vec::new(), true);
    let offset = usize::try_from(file_len % BLOCK_LEN as u64).unwrap_or(0);
    while is_first || !payload.is_empty() {
        let room = BLOCK_LEN - (offset + bytes.len()) % BLOCK_LEN;
        if room < HEAD_LEN {
            bytes.resize(bytes.len() + room, 0);
            continue;
        }
        let (part, rest) = payload.split_at(payload.len().min(room - HEAD_LEN));
        let kind = [[MIDDLE, LAST], [FIRST, WHOLE]][usize::from(is_first)][usize::from(rest.is_empty())];
        bytes.extend(mask(Record { checksum: 0, kind, payload: part }.content_checksum()).to_le_bytes());
        bytes.extend(&part.len().to_le_bytes()[..2]);
        bytes.push(kind);
        bytes.extend(part);
        (payload, is_first) = (rest, false);
    }
    bytes
}

#[derive(Default)]
struct Scan {
    ends: Ends,
    is_within_write: bool,
    /// The beginning of the present write.
    start: Vec<u8>,
    /// The offset of the first incomplete record. After its block, the file may only contain zeros.
    unfinished: Option<u64>,
}

impl Scan {
    /// Reads the next block. Only the last block of a file may be shorter than others.
    fn take_block(&mut self, block: &[u8], on_write: &mut impl FnMut(&[u8])) -> Result<(), Flaw> {
        match self.unfinished {
            Some(offset) if block.iter().any(|byte| *byte != 0) => {
                return Err(Flaw::Corrupt("an incomplete record is followed by others", offset));
            }
            Some(_) => {}
            None => self.take_records(block, on_write)?,
        }
        self.ends.file_len += block.len() as u64;
        Ok(())
    }

    fn take_records(&mut self, block: &[u8], on_write: &mut impl FnMut(&[u8])) -> Result<(), Flaw> {
        let mut at = 0;
        while block.len() - at >= HEAD_LEN {
            let offset = self.ends.file_len + at as u64;
            let Some(record) = Record::of(&block[at..]).filter(Record::is_intact) else {
                self.unfinished = Some(offset);
                return check_unfinished(block, at).map_err(|what| Flaw::Corrupt(what, offset));
            };
            self.is_within_write = match (record.kind, self.is_within_write) {
                (FIRST, false) | (MIDDLE, true) => true,
                (LAST, true) | (WHOLE, false) => false,
                (FIRST | MIDDLE | LAST | WHOLE, _) => {
                    return Err(Flaw::Corrupt("a part of a write is missing", offset));
                }
                // Records that are not writes, such as options of the file, stand alone.
                (_, within) => within,
            };
            if matches!(record.kind, WHOLE..=LAST) {
                self.start.extend(record.payload.iter().take(START_LEN - self.start.len()));
                if !self.is_within_write {
                    on_write(&self.start);
                    self.start.clear();
                }
            }
            at += HEAD_LEN + record.payload.len();
            if !self.is_within_write {
                self.ends.whole_len = self.ends.file_len + at as u64;
            }
        }
        if block.len() == BLOCK_LEN && !self.is_within_write {
            // The padding belongs to the write before it.
            self.ends.whole_len = self.ends.file_len + BLOCK_LEN as u64;
        }
        Ok(())
    }
}

/// Checks that a loss of power can explain an incomplete record: either the block ends before the record does, or it
/// contains only zeros from the beginning of a sector within the record.
fn check_unfinished(block: &[u8], at: usize) -> Result<(), &'static str> {
    let rest = &block[at..];
    let Some(last) = rest.iter().rposition(|byte| *byte != 0) else { return Ok(()) };
    let missing_from = (at + last + 1).next_multiple_of(SECTOR_LEN).min(block.len()) - at;
    let payload_len = payload_len(rest);
    if HEAD_LEN + payload_len <= missing_from {
        return Err("a record's checksum does not match");
    }
    if HEAD_LEN + payload_len > rest.len() && block.len() == BLOCK_LEN {
        return Err("a record crosses the end of its block");
    }
    let with_length =
        |len: usize| rest[HEAD_LEN..].get(..len).map(|payload| Record { payload, ..Record::head_of(rest) });
    let has_wrong_length = (0..16).map(|bit| payload_len ^ (1 << bit)).chain([rest.len() - HEAD_LEN]);
    if has_wrong_length.filter_map(with_length).any(|record| record.is_intact()) {
        return Err("a record has a wrong length");
    }
    if with_length(payload_len).is_some_and(|record| record.has_flipped_bit()) {
        return Err("a bit of a record is flipped");
    }
    let is_write = |record: &Record<'_>| matches!(record.kind, WHOLE..=LAST) && record.is_intact();
    if (1..=last).any(|at| Record::of(&rest[at..]).is_some_and(|record| is_write(&record))) {
        return Err("an incomplete record is followed by others");
    }
    Ok(())
}

/// Returns the length of the payload that a head contains. `bytes` must hold at least a head.
fn payload_len(bytes: &[u8]) -> usize {
    usize::from(u16::from_le_bytes([bytes[4], bytes[5]]))
}

struct Record<'a> {
    checksum: u32,
    kind: u8,
    payload: &'a [u8],
}

impl<'a> Record<'a> {
    /// Returns the record at the beginning of `bytes`, or `None` if it is longer than `bytes`.
    fn of(bytes: &'a [u8]) -> Option<Record<'a>> {
        let (head, behind) = bytes.split_at_checked(HEAD_LEN)?;
        Some(Record { payload: behind.get(..payload_len(head))?, ..Record::head_of(head) })
    }

    /// Returns a record with this head and an empty payload. `bytes` must hold at least a head.
    fn head_of(bytes: &[u8]) -> Record<'a> {
        let checksum = u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]);
        Record { checksum, kind: bytes[6], payload: &[] }
    }

    fn is_intact(&self) -> bool {
        mask(self.content_checksum()) == self.checksum
    }

    fn content_checksum(&self) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c(&[self.kind]), self.payload)
    }

    /// Returns whether the record is intact except for one bit of its checksum, type or payload.
    ///
    /// A checksum is linear: the effect of a flipped bit depends only on the number of bytes after that bit.
    fn has_flipped_bit(&self) -> bool {
        let checksum = self.content_checksum();
        if (mask(checksum) ^ self.checksum).is_power_of_two() {
            return true;
        }
        let difference = checksum ^ unmask(self.checksum);
        let mut changes: [u32; 8] =
            std::array::from_fn(|bit| crc32c::crc32c(&[1 << bit]) ^ crc32c::crc32c(&[0]));
        for _ in 0..=self.payload.len() {
            if changes.contains(&difference) {
                return true;
            }
            changes =
                changes.map(|change| crc32c::crc32c_append(change, &[0]) ^ crc32c::crc32c_append(0, &[0]));
        }
        false
    }
}

/// Masks a checksum, so that checksums of data with checksums in it do not cancel out.
fn mask(checksum: u32) -> u32 {
    checksum.rotate_right(15).wrapping_add(0xa282_ead8)
}

fn unmask(checksum: u32) -> u32 {
    checksum.wrapping_sub(0xa282_ead8).rotate_left(15)
}

#[cfg(test)]
mod tests;
