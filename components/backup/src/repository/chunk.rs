//! The content of a chunk: pairs in the order of their keys.
//!
//! | bytes, big-endian | what |
//! | --- | --- |
//! | 4, 4 | the lengths of key and value |
//! | 8 | the expiry in milliseconds since 1970; zero: never |
//! | the lengths | the key as it is stored, and the value |

use bytes::{Buf, BufMut, Bytes};
use ring::{
    digest::{SHA256, digest},
    hmac,
};
use types::{StoredPair, WallTime};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    Key,
    limits::{CHUNK_BYTES_FULL, CHUNK_BYTES_MIN, CHUNK_BYTES_SPREAD},
};

/// The content of a chunk that is being filled.
#[derive(Default)]
pub(crate) struct Content {
    pub(crate) bytes: Vec<u8>,
    pub(crate) first_key: Bytes,
    pub(crate) pair_count: u64,
    /// The bytes of keys and values.
    pub(crate) data_bytes: u64,
}

impl Content {
    /// Adds a pair. Returns whether the chunk ends with it. The hashes of the keys choose the ends, so a new or missing pair
    /// moves no end of a distant chunk.
    pub(crate) fn push(&mut self, pair: &StoredPair, key: Option<&Key>) -> bool {
        if self.pair_count == 0 {
            // A slice would keep its whole page in memory for as long as the manifest.
            self.first_key = Bytes::copy_from_slice(&pair.key);
        }
        let before = self.bytes.len();
        for part in [&pair.key, &pair.value] {
            self.bytes.put_u32(u32::try_from(part.len()).expect("a pair fits into a message"));
        }
        self.bytes.put_u64(pair.expires.map_or(0, |end| end.0));
        self.bytes.put_slice(&pair.key);
        self.bytes.put_slice(&pair.value);
        self.pair_count += 1;
        self.data_bytes += pair.size_bytes();
        let hash = xxh3_64_with_seed(&pair.key, key.map_or(0, |key| key.seed));
        let is_drawn = hash % CHUNK_BYTES_SPREAD < (self.bytes.len() - before) as u64;
        self.bytes.len() >= if is_drawn { CHUNK_BYTES_MIN } else { CHUNK_BYTES_FULL }
    }
}

/// Returns the pairs of a content; `None` if it is malformed, or its keys do not ascend.
pub(crate) fn decode(content: &Bytes) -> Option<Vec<StoredPair>> {
    let (mut rest, mut pairs) = (content.clone(), Vec::new());
    while !rest.is_empty() {
        let (key_len, value_len, end) =
            (rest.try_get_u32().ok()?, rest.try_get_u32().ok()?, rest.try_get_u64().ok()?);
        let mut take = |len: u32| (rest.len() >= len as usize).then(|| rest.split_to(len as usize));
        pairs.push(StoredPair {
            key: take(key_len)?,
            value: take(value_len)?,
            expires: (end > 0).then_some(WallTime(end)),
        });
    }
    pairs.is_sorted_by(|left, right| left.key < right.key).then_some(pairs)
}

/// Returns the SHA-256 of a content, or with a key its HMAC, in hexadecimal digits.
pub(crate) fn hash(content: &[u8], key: Option<&Key>) -> String {
    let digits = |hash: &[u8]| hash.iter().map(|byte| format!("{byte:02x}")).collect();
    key.map_or_else(
        || digits(digest(&SHA256, content).as_ref()),
        |key| digits(hmac::sign(&key.names, content).as_ref()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_does_not_change_and_a_cut_content_is_malformed() {
        let pair = StoredPair { key: "k".into(), value: "va".into(), expires: Some(WallTime(0x0102)) };
        let mut content = Content::default();
        content.push(&pair, None);
        assert_eq!(content.bytes, b"\0\0\0\x01\0\0\0\x02\0\0\0\0\0\0\x01\x02kva");
        let bytes = Bytes::from(content.bytes);
        assert_eq!(decode(&bytes), Some(vec![pair]));
        assert!((1..bytes.len()).all(|len| decode(&bytes.slice(..len)).is_none()));
        assert_eq!(decode(&[&bytes[..], &bytes[..]].concat().into()), None, "a key repeats");
    }
}
