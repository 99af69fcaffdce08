//! Properties of the keys and values of the KV engine.

use kv::{
    keys::{self, Key, SessionRow, TxnRow},
    value,
};
use proptest::{collection::vec, prelude::*, sample::select};
use types::{KeyRange, PeerId, RegionId, WallTime};

/// Bytes that are often flags, the letter of a kind or of a row, or the end of a range.
fn bytes() -> impl Strategy<Value = Vec<u8>> {
    vec(prop_oneof![3 => select(&b"\0\x01\xffaclmrstu"[..]), 1 => any::<u8>()], 0..28)
}

fn encode(key: Key<'_>) -> Vec<u8> {
    match key {
        Key::Session(region_id, row) => keys::session_key(region_id, row).to_vec(),
        Key::Absorbed(region_id) => keys::absorbed_key(region_id).into(),
        Key::LifecycleMark(sequence) => keys::lifecycle_mark_key(sequence).into(),
        Key::Tombstone(region_id, peer_id) => keys::tombstone_key(region_id, peer_id).into(),
        Key::ApplyState(region_id) => keys::apply_state_key(region_id).into(),
        Key::Merge(region_id) => keys::merge_key(region_id).into(),
        Key::RegionState(region_id) => keys::region_state_key(region_id).into(),
        Key::ArchivePoint(region_id) => keys::archive_point_key(region_id).into(),
        Key::JournalState(region_id) => keys::journal_state_key(region_id).into(),
        Key::Journal(key) => key.to_vec(),
        Key::Fence(region_id) => keys::fence_key(region_id).into(),
        Key::SafePoint(region_id) => keys::safe_point_key(region_id).into(),
        Key::Txn(row, key) => row.key(key),
        Key::System(key) => keys::join(keys::system_key(key)),
        Key::User(key) => keys::join(keys::user_key(key)),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn every_kind_of_key_comes_back([region, client_id, sequence] in any::<[u64; 3]>(), body in bytes()) {
        let region_id = RegionId(region);
        for key in [
            Key::Session(region_id, SessionRow { client_id, sequence, holder: 0 }),
            Key::Session(region_id, SessionRow { client_id, sequence, holder: 256 }),
            Key::Absorbed(region_id),
            Key::LifecycleMark(sequence),
            Key::Tombstone(region_id, PeerId(sequence)),
            Key::ApplyState(region_id),
            Key::Merge(region_id),
            Key::RegionState(region_id),
            Key::SafePoint(region_id), Key::ArchivePoint(region_id), Key::Fence(region_id),
            Key::Txn(TxnRow::Newest, &body),
            Key::Txn(TxnRow::Lock, &body),
            Key::System(&body),
            Key::User(&body),
        ] {
            let encoded = encode(key);
            prop_assert_eq!(keys::parse(&encoded), Some(key));
        }
    }

    #[test]
    fn any_bytes_are_refused_or_a_key(bytes in bytes()) {
        for bytes in (0..=bytes.len()).map(|length| &bytes[..length]) {
            if let Some(key) = keys::parse(bytes).filter(|key| !matches!(key, Key::Txn(TxnRow::Older | TxnRow::Mark | TxnRow::Value, _))) {
                prop_assert_eq!(encode(key), bytes);
            }
        }
    }

    #[test]
    fn a_range_of_users_holds_their_keys_and_no_other_row([start, end, key] in [bytes(), bytes(), bytes()]) {
        let range = KeyRange::new(start, end);
        let (start, end) = keys::user_range(&range);
        let is_inside = keys::parse_user(&key).is_some_and(|key| range.contains_key(key));
        prop_assert_eq!((&start..&end).contains(&&key), is_inside);
        prop_assert_eq!((start..end).contains(&encode(Key::User(&key))), range.contains_key(&key));
    }

    #[test]
    fn a_value_comes_back(expiry in any::<Option<(u64, bool)>>(), user_value in bytes()) {
        let expiry = expiry.map(|(end, is_present)| match is_present {
            true => value::Expiry::ByPresentTime(WallTime(end)),
            false => value::Expiry::ByRegionClock(WallTime(end)),
        });
        let bytes = [value::header(expiry).as_slice(), &user_value].concat();
        prop_assert_eq!(value::decode(&bytes), Ok(value::Stored { expiry, user_value: &user_value }));
    }

    #[test]
    fn any_bytes_are_refused_or_a_value(bytes in bytes()) {
        if let Ok(stored) = value::decode(&bytes) {
            prop_assert_eq!(&[value::header(stored.expiry).as_slice(), stored.user_value].concat(), &bytes);
        }
    }
}
