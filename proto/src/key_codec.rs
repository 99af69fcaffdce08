//! The stored form of clients' keys. Only a cluster of raw keys stores them as they come. The others store, compare and split
//! them in memcomparable form, and clients get region boundaries in this form too.
//!
//! A key of API V2 is `r` for raw requests or `x` for transactions, three bytes of keyspace, and the user's key.

use bytes::Bytes;
use types::{
    Answer, Command, KeyMode, Keyspace, Outcome, Query,
    memcomparable::{decode_in_place, encode_key, encode_range},
};

/// The kind byte and the keyspace's number.
pub const PREFIX_BYTES: usize = 4;

/// Returns the command with keys as they are stored.
pub fn encode_command(mut command: Command, key_mode: KeyMode) -> Result<Command, String> {
    if key_mode != KeyMode::Raw {
        let is_txn = command.txn().is_some();
        command.change_keys(|key| store_key(key, key_mode, is_txn), encode_range)?;
    }
    Ok(command)
}

/// Returns the query with keys as they are stored.
pub fn encode_query(mut query: Query, key_mode: KeyMode) -> Result<Query, String> {
    if key_mode != KeyMode::Raw {
        let is_txn = query.txn().is_some();
        query.change_keys(|key| store_key(key, key_mode, is_txn), encode_range)?;
        // No decoding of the answer could correct a sum.
        if let Query::Checksum { ranges } = query {
            return Ok(Query::DecodedChecksum { ranges });
        }
    }
    Ok(query)
}

/// Returns the answer with keys as the client knows them.
pub fn decode_answer(mut answer: Answer) -> Answer {
    match &mut answer {
        Answer::Pairs(pairs) => pairs.iter_mut().for_each(|(key, _)| decode_in_place(key)),
        Answer::Txn(answer) => answer.change_keys(&decode_in_place),
        Answer::Value(_) | Answer::Ttl(_) | Answer::Checksum { .. } => {}
    }
    answer
}

/// Returns the outcome with keys as the client knows them. Only that of a transaction has keys.
pub fn decode_outcome(mut outcome: Outcome) -> Outcome {
    if let Outcome::Txn(outcome) = &mut outcome {
        outcome.change_keys(&decode_in_place);
    }
    outcome
}

fn store_key(key: &mut Bytes, key_mode: KeyMode, is_txn: bool) -> Result<(), String> {
    let kind = if is_txn { KeyMode::TXN_PREFIX } else { Keyspace::RAW_PREFIX };
    if key_mode == KeyMode::Keyspaces && (key.len() < PREFIX_BYTES || key[0] != kind) {
        let kind = char::from(kind);
        return Err(format!(
            "a key of this cluster begins with \"{kind}\" and the three bytes of its keyspace (API V2)"
        ));
    }
    *key = encode_key(key);
    Ok(())
}

#[cfg(test)]
mod tests {
    use types::Pair;

    use super::*;

    #[test]
    fn keys_of_other_modes_are_refused() {
        let put = |key: &'static [u8]| {
            let pair = Pair { key: Bytes::from_static(key), value: Bytes::new(), ttl_seconds: 0 };
            encode_command(Command::Put(pair), KeyMode::Keyspaces)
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
