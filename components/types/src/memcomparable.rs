//! Keys in memcomparable form. Clusters with keyspaces store and compare keys in this form, and region boundaries are
//! given to clients in it.

use bytes::{BufMut, Bytes, BytesMut};

use crate::KeyRange;

/// Bytes that are encoded together.
const GROUP: usize = 8;

/// The byte after a full group.
const FULL: u8 = 0xff;

/// The bytes with which a key names its keyspace. Stock clients misplace a boundary that has only some of them.
const KEYSPACE_BYTES: usize = 4;

/// The encoding of the empty key. It cannot end a range or a region: decoded, it would mean "no bound".
pub const EMPTY_KEY: &[u8] = b"\0\0\0\0\0\0\0\0\xf7";

/// Encodes a key: groups of eight bytes, padded with zeros, each followed by 255 minus the length of its padding. The
/// encoded keys have the order of the keys, and no encoded key is the beginning of another.
#[must_use]
pub fn encode_key(key: &[u8]) -> Bytes {
    let mut encoded = BytesMut::with_capacity((key.len() / GROUP + 1) * (GROUP + 1));
    let mut rest = key;
    loop {
        let taken = rest.len().min(GROUP);
        encoded.put_slice(&rest[..taken]);
        encoded.put_bytes(0, GROUP - taken);
        let padding = u8::try_from(GROUP - taken).unwrap_or(0);
        encoded.put_u8(FULL - padding);
        rest = &rest[taken..];
        if taken < GROUP {
            return encoded.freeze();
        }
    }
}

/// Returns the key of an encoded one, or `None` if the bytes are no complete encoding.
#[must_use]
pub fn decode_key(encoded: &[u8]) -> Option<Bytes> {
    let mut key = BytesMut::with_capacity(encoded.len());
    let mut rest = encoded;
    loop {
        let (group, behind) = rest.split_at_checked(GROUP + 1)?;
        let padding = usize::from(FULL - group[GROUP]);
        if padding > GROUP {
            return None;
        }
        let (taken, zeros) = group[..GROUP].split_at(GROUP - padding);
        if zeros.iter().any(|byte| *byte != 0) {
            return None;
        }
        key.put_slice(taken);
        rest = behind;
        if padding > 0 {
            return rest.is_empty().then(|| key.freeze());
        }
    }
}

/// Encodes the bounds of a range. They need not be keys, and an empty one means that there is no bound.
pub fn encode_range(range: &mut KeyRange) {
    for bound in [&mut range.start_key, &mut range.end_key].into_iter().filter(|bound| !bound.is_empty()) {
        *bound = encode_key(bound);
    }
}

/// Decodes a key in place. Bytes that are no encoding stay as they are, as the empty bound of a range does.
pub fn decode_in_place(key: &mut Bytes) {
    if let Some(decoded) = decode_key(key) {
        *key = decoded;
    }
}

/// Decodes the bounds of a range in place.
pub fn decode_range(range: &mut KeyRange) {
    [&mut range.start_key, &mut range.end_key].into_iter().for_each(decode_in_place);
}

/// Returns the first encoded key after an encoded one.
#[must_use]
pub fn next_key(encoded: &[u8]) -> Bytes {
    encode_key(&[&decode_key(encoded).unwrap_or_default()[..], &[0]].concat())
}

/// Rounds `key` down to an encoded key, so that a key chosen by size can become a region boundary. The result encodes the
/// longest prefix whose encoding is not above `key`, which is `key` itself if it is an encoded key. Returns `None` if
/// there is no such prefix.
#[must_use]
pub fn round_down(key: &[u8]) -> Option<Bytes> {
    let full_count = key.chunks_exact(GROUP + 1).take_while(|group| group[GROUP] == FULL).count();
    let (full, rest) = key.split_at(full_count * (GROUP + 1));
    let mut decoded: Vec<u8> =
        full.chunks_exact(GROUP + 1).flat_map(|group| &group[..GROUP]).copied().collect();
    // The last group may have at most as many bytes as its end allows, so this tries all shorter lengths.
    let whole = decoded.len();
    decoded.extend_from_slice(&rest[..rest.len().min(GROUP)]);
    loop {
        let encoded = encode_key(&decoded);
        if encoded.as_ref() <= key {
            return Some(encoded);
        }
        if decoded.len() == whole {
            break;
        }
        decoded.pop();
    }
    // Not even an empty last group fits, so the full group before it does not end any key.
    (whole > 0).then(|| {
        decoded.truncate(whole - 1);
        encode_key(&decoded)
    })
}

/// Returns the shortest boundary above the stored key `before` that is not above `key`. Boundaries are shown more widely than
/// keys, so they should tell no more than they must. Between encoded keys it is an encoded key, and keeps a keyspace whole.
#[must_use]
pub fn separator(before: &[u8], key: &[u8]) -> Bytes {
    let shorten = |before: &[u8], key: &[u8], bytes_min: usize| {
        let shared_count = before.iter().zip(key).take_while(|(one, other)| one == other).count();
        Bytes::copy_from_slice(&key[..(shared_count + 1).max(bytes_min).min(key.len())])
    };
    match decode_key(before).zip(decode_key(key)) {
        Some((before, key)) => encode_key(&shorten(&before, &key, KEYSPACE_BYTES)),
        None => shorten(before, key, 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_separator_ends_at_the_first_difference() {
        for (before, key, raw, decoded) in [
            ("login/1f00", "login/2abc", "login/2", "login/2"),
            ("login/", "login/2abc", "login/2", "login/2"),
            ("12345678a", "12345679b", "12345679", "12345679"),
            ("r\0\0\x07key", "r\0\x01\0key", "r\0\x01", "r\0\x01\0"),
            ("", "ab", "a", "ab"),
        ] {
            assert_eq!(separator(before.as_bytes(), key.as_bytes()), raw);
            let [before, key, expected] = [before, key, decoded].map(|key| encode_key(key.as_bytes()));
            assert_eq!(separator(&before, &key), expected);
        }
    }

    #[test]
    fn known_encodings() {
        assert_eq!(encode_key(b"a").as_ref(), b"a\0\0\0\0\0\0\0\xf8");
        assert_eq!(encode_key(b"").as_ref(), b"\0\0\0\0\0\0\0\0\xf7");
        assert_eq!(encode_key(b"12345678").as_ref(), b"12345678\xff\0\0\0\0\0\0\0\0\xf7");
        assert_eq!(encode_key(&[0xff; 4]).as_ref(), b"\xff\xff\xff\xff\0\0\0\0\xfb");
    }

    #[test]
    fn keys_keep_their_order_and_come_back() {
        let mut keys: Vec<Vec<u8>> =
            vec![vec![], vec![0], vec![0, 0], vec![1; 7], vec![1; 8], vec![1; 9], vec![255; 20]];
        keys.sort();
        let encoded: Vec<_> = keys.iter().map(|key| encode_key(key)).collect();
        assert!(encoded.is_sorted());
        for (key, encoded) in keys.iter().zip(&encoded) {
            assert_eq!(decode_key(encoded).as_deref(), Some(key.as_slice()));
        }
    }

    #[test]
    fn what_is_no_encoding_is_refused() {
        for wrong in [
            &b""[..],
            b"short",
            b"12345678\xff",
            b"1\x001\0\0\0\0\0\xf8",
            b"12345678\x01",
            b"a\0\0\0\0\0\0\0\xf8x",
        ] {
            assert_eq!(decode_key(wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn rounding_gives_an_encoding_that_is_not_above() {
        let keys: [&[u8]; 7] = [b"", b"a", b"ab", b"abcdefgh", b"abcdefghi", b"abcdefgi", b"b"];
        let encoded: Vec<_> = keys.iter().map(|key| encode_key(key)).collect();
        for encoded in encoded {
            assert_eq!(round_down(&encoded), Some(encoded.clone()), "an encoding is its own");
            let mut above = encoded.to_vec();
            above.push(0);
            assert_eq!(round_down(&above), Some(encoded), "{above:?}");
        }
        assert_eq!(round_down(b""), None);
        assert_eq!(round_down(b"\0\0"), None, "shorter than the first");
        for key in
            [&b"a"[..], b"abcdefgh", b"abcdefgh\x03", b"abcdefgh\xffabc", b"abcdefgh\xff", b"zzz\xff\xff"]
        {
            let rounded = round_down(key).expect("there is one below");
            assert!(rounded.as_ref() <= key && decode_key(&rounded).is_some(), "{key:?}: {rounded:?}");
        }
    }
}
