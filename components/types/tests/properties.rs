//! Properties of keys in memcomparable form.

use proptest::{collection::vec, prelude::*, sample::select};
use types::memcomparable::{decode_key, encode_key, round_down};

/// Bytes that are often padding, or the end of a group.
fn bytes() -> impl Strategy<Value = Vec<u8>> {
    vec(prop_oneof![select(&[0, 0, 1, 0xf7, 0xfe, 0xff][..]), any::<u8>()], 0..30)
}

/// Two keys with a common beginning.
fn neighbours() -> impl Strategy<Value = [Vec<u8>; 2]> {
    (bytes(), [bytes(), bytes()], 0..10_usize)
        .prop_map(|(head, tails, length)| tails.map(|tail| [&head, &tail[..length.min(tail.len())]].concat()))
}

proptest! {
    #[test]
    fn a_key_comes_back(key in bytes()) {
        prop_assert_eq!(decode_key(&encode_key(&key)), Some(key.into()));
    }

    #[test]
    fn encodings_have_the_order_of_their_keys_and_none_begins_another([one, other] in neighbours()) {
        prop_assert_eq!(encode_key(&one).cmp(&encode_key(&other)), one.cmp(&other));
        prop_assert_eq!(encode_key(&one).starts_with(&encode_key(&other)), one == other);
    }

    #[test]
    fn any_bytes_are_refused_or_an_encoding_and_round_down_to_one(key in bytes(), kept in 0..40_usize, tail in bytes()) {
        let encoded = encode_key(&key);
        let bytes = [&encoded[..kept.min(encoded.len())], &tail].concat();
        if let Some(decoded) = decode_key(&bytes) {
            prop_assert_eq!(&encode_key(&decoded), &bytes);
        }
        match round_down(&bytes) {
            Some(rounded) => prop_assert!(rounded <= bytes && decode_key(&rounded).is_some()),
            None => prop_assert!(encode_key(b"") > bytes),
        }
        prop_assert_eq!(round_down(&encoded), Some(encoded));
    }
}
