//! Keys of API V2: `r`, three bytes of keyspace, the user's key. They are stored, compared and split in memcomparable
//! form. Clients get region boundaries in this form too.

use bytes::Bytes;
use types::{
    Answer, Command, KeyRange, Query,
    memcomparable::{decode_key, encode_key},
};

/// The kind of key that raw requests use.
const RAW_PREFIX: u8 = b'r';

/// The kind byte and the keyspace's number.
pub(crate) const PREFIX_BYTES: usize = 4;

/// Returns the command with keys as they are stored.
pub(crate) fn encode_command(mut command: Command) -> Result<Command, String> {
    command.change_keys(store_key, store_bounds)?;
    Ok(command)
}

/// Returns the query with keys as they are stored.
pub(crate) fn encode_query(mut query: Query) -> Result<Query, String> {
    query.change_keys(store_key, store_bounds)?;
    Ok(query)
}

/// Returns the answer with keys as the client knows them. Stored keys were encoded here, so a key that cannot be decoded was
/// written in another mode. It stays as it is.
pub(crate) fn decode_answer(answer: Answer) -> Answer {
    match answer {
        Answer::Pairs(mut pairs) => {
            for (key, _) in &mut pairs {
                if let Some(decoded) = decode_key(key) {
                    *key = decoded;
                }
            }
            Answer::Pairs(pairs)
        }
        other @ (Answer::Value(_) | Answer::Ttl(_) | Answer::Checksum { .. }) => other,
    }
}

fn store_key(key: &mut Bytes) -> Result<(), String> {
    if key.len() < PREFIX_BYTES || key[0] != RAW_PREFIX {
        return Err(
            "a key of this cluster begins with \"r\" and the three bytes of its keyspace (API V2)".to_owned()
        );
    }
    *key = encode_key(key);
    Ok(())
}

/// Encodes the bounds of a range. They need not be keys, and an empty one means that there is no bound.
fn store_bounds(range: &mut KeyRange) {
    for bound in [&mut range.start_key, &mut range.end_key] {
        if !bound.is_empty() {
            *bound = encode_key(bound);
        }
    }
}

#[cfg(test)]
mod tests {
    use types::Pair;

    use super::*;

    #[test]
    fn keys_of_other_modes_are_refused() {
        let put = |key: &'static [u8]| {
            let pair = Pair { key: Bytes::from_static(key), value: Bytes::new(), ttl_seconds: 0 };
            encode_command(Command::Put(pair))
        };
        assert!(put(b"r\0\0\x01k").is_ok());
        assert!(put(b"r\0\0").is_err());
        assert!(put(b"x\0\0\x01k").is_err());
    }

    #[test]
    fn answers_have_the_clients_keys() {
        let stored = encode_key(b"r\0\0\x01key");
        let answer = decode_answer(Answer::Pairs(vec![(stored, Bytes::from_static(b"v"))]));
        assert_eq!(
            answer,
            Answer::Pairs(vec![(Bytes::from_static(b"r\0\0\x01key"), Bytes::from_static(b"v"))])
        );
    }
}
