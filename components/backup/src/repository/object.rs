//! The form of every object: its content as one frame of Zstandard, and a trailer.
//!
//! The trailer is a skippable frame, so `zstd -dc` prints the content. It has four numbers of four bytes, little-endian:
//! [`TRAILER_HEAD`], the format, and the CRC-32C of all bytes before it.

use std::io::Read;

use bytes::Bytes;

use crate::{Error, Result};

const FORMAT: u32 = 1;
/// The magic number of a skippable frame, and its length.
const TRAILER_HEAD: [u32; 2] = [0x184d_2a50, 8];
/// The fastest level that still codes entropy. The command shares its machine.
const LEVEL: i32 = 1;

pub(crate) fn seal(content: &[u8]) -> Bytes {
    seal_as(content, FORMAT)
}

fn seal_as(content: &[u8], format: u32) -> Bytes {
    let mut object = zstd::bulk::compress(content, LEVEL).expect("memory takes every write");
    object.extend(TRAILER_HEAD.into_iter().chain([format]).flat_map(u32::to_le_bytes));
    object.extend(crc32c::crc32c(&object).to_le_bytes());
    object.into()
}

/// Returns the content of an object, which has at most `bytes_max`.
pub(crate) fn open(name: &str, object: &[u8], bytes_max: u64) -> Result<Bytes> {
    let head = TRAILER_HEAD.map(u32::to_le_bytes).concat();
    let split = object.split_last_chunk::<16>().filter(|(_, trailer)| trailer.starts_with(&head));
    let (frame, trailer) =
        split.ok_or_else(|| Error::damaged(name, "is cut short, or its end has changed"))?;
    let [format, checksum] = [2, 3].map(|at| u32::from_le_bytes(trailer.as_chunks::<4>().0[at]));
    if checksum != crc32c::crc32c(&object[..object.len() - 4]) {
        return Err(Error::damaged(name, "has changed: its checksum is wrong"));
    }
    if format != FORMAT {
        return Err(Error::LaterFormat { object: name.to_owned(), format });
    }
    let mut content = Vec::new();
    zstd::Decoder::with_buffer(frame)
        .and_then(|decoder| decoder.take(bytes_max + 1).read_to_end(&mut content))
        .map_err(|error| Error::damaged(name, format!("cannot be unpacked: {error}")))?;
    if content.len() as u64 > bytes_max {
        return Err(Error::damaged(name, format!("has more than {bytes_max} bytes")));
    }
    Ok(content.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_and_every_cut_is_noticed() {
        let object = seal(b"some content, some content");
        assert_eq!(open("it", &object, 26).expect("it is sound"), "some content, some content");
        let is_damaged =
            |object: &[u8], bytes_max| matches!(open("it", object, bytes_max), Err(Error::Damaged { .. }));
        for bit in 0..8 * object.len() {
            let mut changed = object.to_vec();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(is_damaged(&changed, 26) && is_damaged(&object[..bit / 8], 26), "bit {bit}");
        }
        assert!(is_damaged(&object, 25), "the content is too large");
    }

    #[test]
    fn a_later_format_is_no_damage() {
        assert!(matches!(open("it", &seal_as(b"", 2), 1), Err(Error::LaterFormat { format: 2, .. })));
    }
}
