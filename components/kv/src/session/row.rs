//! The values of session rows, byte by byte. [`crate::keys::SessionRow`] has their names.
//!
//! | row | bytes |
//! | --- | --- |
//! | of a session | version:1 (`01`), the time of its last write:8, low-water mark:8, words:2, and eight bytes for each bit of `words`, lowest first |
//! | a kept answer | `00`: the key did not exist; `01` and the key's value; `02`: the value was too large; `03` and the start and end key of each part, each behind its length:4 |
//! | of forgotten sessions | version:1 (`01`), the highest client id among them:8 |
//!
//! Times are in milliseconds since 1970. The words are the parts of a bitmap of 1,024 bits that are not zero. A write with
//! the sequence number n took effect if bit n modulo 1,024 is set.

use bytes::Bytes;
use types::{KeyRange, WallTime};

use super::{
    Kept, Session,
    window::{WORD_COUNT, Window},
};
use crate::value::Malformed;

const VERSION: u8 = 1;

const ABSENT: u8 = 0;
const VALUE: u8 = 1;
const TOO_LARGE: u8 = 2;
const PARTS: u8 = 3;

/// Replaces the contents of `buffer` by the row of a session.
pub(super) fn encode_session(session: &Session, buffer: &mut Vec<u8>) {
    buffer.clear();
    buffer.push(VERSION);
    buffer.extend_from_slice(&session.clock.0.to_be_bytes());
    buffer.extend_from_slice(&session.effective.low_water_mark().to_be_bytes());
    let words = session.effective.words();
    let is_used = |at: usize| words[at] != 0;
    let used = (0..WORD_COUNT).filter(|at| is_used(*at)).fold(0_u16, |used, at| used | 1 << at);
    buffer.extend_from_slice(&used.to_be_bytes());
    for word in words.iter().filter(|word| **word != 0) {
        buffer.extend_from_slice(&word.to_be_bytes());
    }
}

pub(super) fn decode_session(bytes: &[u8]) -> Result<Session, Malformed> {
    let cut = Malformed { reason: "the row of a session has another length" };
    let (clock, rest) = versioned(bytes)?.split_first_chunk().ok_or(cut)?;
    let (low_water_mark, rest) = rest.split_first_chunk().ok_or(cut)?;
    let (used, rest) = rest.split_first_chunk().ok_or(cut)?;
    let (clock, used) = (WallTime(u64::from_be_bytes(*clock)), u16::from_be_bytes(*used));
    let (stored, rest) = rest.as_chunks::<8>();
    if !rest.is_empty() || stored.len() != used.count_ones() as usize {
        return Err(cut);
    }
    let mut words = [0; WORD_COUNT];
    let places = (0..WORD_COUNT).filter(|at| used & 1 << at != 0);
    for (at, word) in places.zip(stored) {
        words[at] = u64::from_be_bytes(*word);
    }
    let effective = Window::new(u64::from_be_bytes(*low_water_mark), words);
    Ok(Session { clock, effective, ..Session::default() })
}

pub(super) fn encode_answer(answer: &Kept) -> Vec<u8> {
    match answer {
        Kept::Previous(None) => vec![ABSENT],
        Kept::Previous(Some(value)) => [&[VALUE], &value[..]].concat(),
        Kept::TooLarge => vec![TOO_LARGE],
        Kept::Parts(parts) => {
            let mut bytes = vec![PARTS];
            for key in parts.iter().flat_map(|part| [&part.start_key, &part.end_key]) {
                bytes.extend(u32::try_from(key.len()).expect("a key fits into a message").to_be_bytes());
                bytes.extend_from_slice(key);
            }
            bytes
        }
    }
}

pub(super) fn decode_answer(bytes: &[u8]) -> Result<Kept, Malformed> {
    match bytes {
        [ABSENT] => Ok(Kept::Previous(None)),
        [VALUE, value @ ..] => Ok(Kept::Previous(Some(Bytes::copy_from_slice(value)))),
        [TOO_LARGE] => Ok(Kept::TooLarge),
        [PARTS, keys @ ..] => {
            decode_parts(keys).map(Kept::Parts).ok_or(Malformed { reason: "a key is truncated" })
        }
        _ => Err(Malformed { reason: "unknown kind of answer" }),
    }
}

fn decode_parts(mut bytes: &[u8]) -> Option<Vec<KeyRange>> {
    let take_key = |bytes: &mut &[u8]| {
        let length = u32::from_be_bytes(bytes.split_off(..4)?.try_into().ok()?);
        bytes.split_off(..length as usize).map(Bytes::copy_from_slice)
    };
    let mut parts = Vec::new();
    while !bytes.is_empty() {
        parts.push(KeyRange { start_key: take_key(&mut bytes)?, end_key: take_key(&mut bytes)? });
    }
    Some(parts)
}

pub(super) fn encode_forgotten(client_id: u64) -> [u8; 9] {
    let mut bytes = [VERSION; 9];
    bytes[1..].copy_from_slice(&client_id.to_be_bytes());
    bytes
}

pub(super) fn decode_forgotten(bytes: &[u8]) -> Result<u64, Malformed> {
    let client_id = versioned(bytes)?.try_into();
    let client_id =
        client_id.map_err(|_| Malformed { reason: "the row of forgotten sessions has another length" })?;
    Ok(u64::from_be_bytes(client_id))
}

/// Returns the bytes behind the version.
fn versioned(bytes: &[u8]) -> Result<&[u8], Malformed> {
    bytes.strip_prefix(&[VERSION]).ok_or(Malformed { reason: "unknown version" })
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*};
    use script::corrupted;

    use super::*;

    fn session(numbers: &[u64]) -> Session {
        let mut session = Session { clock: WallTime(0x0102), ..Session::default() };
        session.effective.raise(5);
        numbers.iter().for_each(|number| session.effective.insert(*number));
        session
    }

    fn encoded(session: &Session) -> Vec<u8> {
        let mut buffer = b"earlier".to_vec();
        encode_session(session, &mut buffer);
        buffer
    }

    #[test]
    fn the_format_does_not_change() {
        let head = b"\x01\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\x05";
        let words = b"\0\x05\0\0\0\0\0\0\x01\x80\0\0\0\0\0\0\0\x01";
        assert_eq!(encoded(&session(&[7, 8, 128])), [&head[..], words].concat());
        assert_eq!(encode_answer(&Kept::Previous(None)), b"\0");
        assert_eq!(encode_answer(&Kept::Previous(Some("v".into()))), b"\x01v");
        assert_eq!(encode_answer(&Kept::TooLarge), b"\x02");
        assert_eq!(&encode_forgotten(0x0102), b"\x01\0\0\0\0\0\0\x01\x02");
    }

    fn any_session() -> impl Strategy<Value = Session> {
        let words = proptest::array::uniform(prop_oneof![Just(0), any::<u64>()]);
        (any::<[u64; 2]>(), words).prop_map(|([clock, mark], words)| Session {
            clock: WallTime(clock),
            effective: Window::new(mark, words),
            ..Session::default()
        })
    }

    fn any_answer() -> impl Strategy<Value = Kept> {
        let bytes = || vec(any::<u8>(), 0..6).prop_map(Bytes::from);
        let part = (bytes(), bytes()).prop_map(|(start_key, end_key)| KeyRange { start_key, end_key });
        prop_oneof![
            option::of(bytes()).prop_map(Kept::Previous),
            Just(Kept::TooLarge),
            vec(part, 0..4).prop_map(Kept::Parts)
        ]
    }

    proptest! {
        #[test]
        fn every_row_comes_back(session in any_session(), answer in any_answer(), client_id: u64) {
            prop_assert_eq!(decode_session(&encoded(&session)), Ok(session));
            prop_assert_eq!(decode_answer(&encode_answer(&answer)), Ok(answer));
            prop_assert_eq!(decode_forgotten(&encode_forgotten(client_id)), Ok(client_id));
        }

        #[test]
        fn any_bytes_are_refused_or_a_row(
            session in corrupted(any_session().prop_map(|session| encoded(&session))),
            answer in corrupted(any_answer().prop_map(|answer| encode_answer(&answer))),
            forgotten in corrupted(any::<u64>().prop_map(|id| encode_forgotten(id).to_vec())),
        ) {
            if let Ok(session) = decode_session(&session) {
                prop_assert_eq!(decode_session(&encoded(&session)), Ok(session));
            }
            if let Ok(kept) = decode_answer(&answer) {
                prop_assert_eq!(encode_answer(&kept), answer);
            }
            if let Ok(client_id) = decode_forgotten(&forgotten) {
                prop_assert_eq!(&encode_forgotten(client_id)[..], forgotten);
            }
        }
    }

    #[test]
    fn corruption_is_noticed() {
        let whole = encoded(&session(&[7]));
        for length in 0..whole.len() {
            assert!(decode_session(&whole[..length]).is_err(), "{length} bytes");
        }
        for wrong in [[&whole[..], &[0; 8]].concat(), [&[2], &whole[1..]].concat()] {
            assert!(decode_session(&wrong).is_err(), "{wrong:?}");
        }
        for wrong in [&b""[..], b"\0v", b"\x02v", b"\x03\0\0\0\x01k", b"\x04"] {
            assert!(decode_answer(wrong).is_err(), "{wrong:?}");
        }
        assert!(decode_forgotten(b"\x01\0\0\0\0\0\0\x01").is_err());
        assert!(decode_forgotten(b"\x02\0\0\0\0\0\0\x01\x02").is_err());
    }
}
