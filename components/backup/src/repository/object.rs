//! The form of every object: its content as one frame of Zstandard, perhaps [encrypted](Key::encrypt), and a trailer.
//!
//! The trailer is a skippable frame, so `zstd -dc` prints a plain content. It has four numbers of four bytes, little-endian:
//! [`TRAILER_HEAD`], the format, and the CRC-32C of all bytes before it.

use std::{borrow::Cow, io::Read};

use bytes::Bytes;

use crate::{Error, Key, KeyFlaw, Result};

/// The formats.
const PLAIN: u32 = 1;
const ENCRYPTED: u32 = 2;
/// The same after a change of the key. A binary that knows no earlier keys would take their chunks for corrupt.
const REKEYED: u32 = 3;
/// The magic number of a skippable frame, and its length.
const TRAILER_HEAD: [u32; 2] = [0x184d_2a50, 8];
/// The fastest level that still codes entropy. The command shares its machine.
const LEVEL: i32 = 1;

pub(super) fn seal(name: &str, content: &[u8], key: Option<&Key>) -> Bytes {
    let mut frame = zstd::bulk::compress(content, LEVEL).expect("memory takes every write");
    let Some(key) = key else { return with_trailer(frame, PLAIN) };
    key.encrypt(name, &mut frame);
    with_trailer(frame, if key.has_earlier() { REKEYED } else { ENCRYPTED })
}

fn with_trailer(mut object: Vec<u8>, format: u32) -> Bytes {
    object.extend(TRAILER_HEAD.into_iter().chain([format]).flat_map(u32::to_le_bytes));
    object.extend(crc32c::crc32c(&object).to_le_bytes());
    object.into()
}

/// Returns the content of an object, which has at most `bytes_max`.
pub(super) fn open(name: &str, object: &[u8], bytes_max: u64, key: Option<&Key>) -> Result<Bytes> {
    let head = TRAILER_HEAD.map(u32::to_le_bytes).concat();
    let split = object.split_last_chunk::<16>().filter(|(_, trailer)| trailer.starts_with(&head));
    let (frame, trailer) =
        split.ok_or_else(|| Error::corrupt(name, "is truncated, or its end has changed"))?;
    let [format, checksum] = [2, 3].map(|at| u32::from_le_bytes(trailer.as_chunks::<4>().0[at]));
    if checksum != crc32c::crc32c(&object[..object.len() - 4]) {
        return Err(Error::corrupt(name, "has changed: its checksum is wrong"));
    }
    let frame = match (format, key) {
        (PLAIN, None) => Cow::Borrowed(frame),
        (ENCRYPTED | REKEYED, Some(key)) => Cow::Owned(key.decrypt(name, frame)?),
        (PLAIN, Some(_)) => return Err(KeyFlaw::Needless.into()),
        (ENCRYPTED | REKEYED, None) => return Err(KeyFlaw::Missing.into()),
        _ => return Err(Error::LaterFormat { object: name.to_owned(), format }),
    };
    let mut content = Vec::new();
    zstd::Decoder::with_buffer(&frame[..])
        .and_then(|decoder| decoder.take(bytes_max + 1).read_to_end(&mut content))
        .map_err(|error| Error::corrupt(name, format!("cannot be unpacked: {error}")))?;
    if content.len() as u64 > bytes_max {
        return Err(Error::corrupt(name, format!("has more than {bytes_max} bytes")));
    }
    Ok(content.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTENT: &[u8] = b"some content, some content";

    fn key(byte: u8) -> Key {
        Key::new(&[byte; 32], || [7; 12])
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_noticed() {
        for key in [None, Some(&key(1))] {
            let object = seal("it", CONTENT, key);
            assert_eq!(open("it", &object, 26, key).expect("it is sound"), CONTENT);
            let is_corrupt = |object: &[u8], bytes_max| {
                matches!(open("it", object, bytes_max, key), Err(Error::Corrupt { .. }))
            };
            for bit in 0..8 * object.len() {
                let mut changed = object.to_vec();
                changed[bit / 8] ^= 1 << (bit % 8);
                assert!(is_corrupt(&changed, 26) && is_corrupt(&object[..bit / 8], 26), "bit {bit}");
            }
            assert!(is_corrupt(&object, 25), "the content is too large");
        }
    }

    #[test]
    fn a_forgery_with_a_right_checksum_is_noticed() {
        let object = seal("it", CONTENT, Some(&key(1)));
        assert!(matches!(open("other", &object, 26, Some(&key(1))), Err(Error::Corrupt { .. })));
        for at in 0..object.len() - 16 {
            let mut body = object[..object.len() - 16].to_vec();
            body[at] ^= 1;
            assert!(open("it", &with_trailer(body, ENCRYPTED), 26, Some(&key(1))).is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_later_format_is_no_corruption() {
        assert!(matches!(
            open("it", &with_trailer(Vec::new(), 4), 1, None),
            Err(Error::LaterFormat { format: 4, .. })
        ));
    }
}
