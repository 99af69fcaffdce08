//! The checksum of messages between stores. TCP's own has 16 bits, and devices on the way compute it anew.
//!
//! It is the first field of an encoded message: number 2047, a `fixed64` with the XXH3 of all that follows. No message declares
//! that field, so a reader that does not know it skips it. A store puts it before each request, whatever the service, and a server
//! answers with one if the request had one.

use std::sync::atomic::{AtomicBool, Ordering};

use xxhash_rust::xxh3::xxh3_64;

const KEY_LOW: u8 = 0xf9;
const KEY_HIGH: u8 = 0x7f;
const KEY: [u8; 2] = [KEY_LOW, KEY_HIGH];

pub const FIELD_BYTES: usize = KEY.len() + size_of::<u64>();

/// Stores share the generated clients with other programs, whose requests carry no checksum. Those clients make their codecs
/// without arguments, so the choice belongs to the process.
static IS_STORE: AtomicBool = AtomicBool::new(false);

/// The error of a message that has changed on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a message was corrupted in transit: its checksum is wrong or missing")]
pub(crate) struct Corrupt;

/// Lets all further requests of this process carry checksums.
pub fn send_as_store() {
    IS_STORE.store(true, Ordering::Relaxed);
}

pub(crate) fn is_sent() -> bool {
    IS_STORE.load(Ordering::Relaxed)
}

/// Returns the field that goes before an encoded message.
#[must_use]
pub fn field_for(message: &[u8]) -> [u8; FIELD_BYTES] {
    let mut field = [0; FIELD_BYTES];
    field[..KEY.len()].copy_from_slice(&KEY);
    field[KEY.len()..].copy_from_slice(&xxh3_64(message).to_le_bytes());
    field
}

/// Checks an encoded message. Returns the length of its checksum's field, or zero if it has none.
pub(crate) fn check(message: &[u8], is_required: bool) -> Result<usize, Corrupt> {
    match message.split_first_chunk::<FIELD_BYTES>() {
        // Half of the key and the right hash show a corrupt key. Other messages are not worth hashing.
        Some((field @ ([KEY_LOW, ..] | [_, KEY_HIGH, ..]), rest))
            if field[KEY.len()..] == field_for(rest)[KEY.len()..] =>
        {
            if field.starts_with(&KEY) {
                Ok(FIELD_BYTES)
            } else {
                Err(Corrupt)
            }
        }
        _ if is_required || message.starts_with(&KEY) => Err(Corrupt),
        _ => Ok(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Message, raft::Hello};

    #[test]
    fn no_flipped_bit_and_no_cut_changes_a_message_unnoticed() {
        let hello = Hello { store_id: 7, address: "a:1".to_owned(), ..Hello::default() };
        let plain = hello.encode_to_vec();
        let sent = [&field_for(&plain)[..], &plain].concat();
        assert_eq!(
            [check(&sent, true), check(&plain, false), check(&plain, true)],
            [Ok(10), Ok(0), Err(Corrupt)]
        );
        assert_eq!(Hello::decode(&*sent).as_ref(), Ok(&hello), "any reader skips the field");
        for bit in 0..8 * sent.len() {
            let mut got = sent.clone();
            got[bit / 8] ^= 1 << (bit % 8);
            assert_eq!([check(&got, false), check(&sent[..bit / 8], true)], [Err(Corrupt); 2], "bit {bit}");
        }
    }
}
