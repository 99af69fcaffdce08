//! Properties of placement's rows and messages.

use bytes::Bytes;
use proptest::{collection::vec, prelude::*, sample::select};
use script::corrupted;
use types::{ClusterSettings, Epoch, KeyRange, Region, RegionId, StoreId, StoreRecord, WallTime};

use super::{
    Message, Request, decode_request, decode_response, encode_request, encode_response,
    tests::{full_report, merge, operation, record, region, responses, scatter, settings, splits, transfer},
};
use crate::core::{
    api::{
        OperationStatus,
        operation::{Operation, Seen},
    },
    state::rows::Row,
};

fn row() -> impl Strategy<Value = Row> {
    let texts = (".{0,6}", vec((".{0,3}", ".{0,3}"), 0..3), vec(any::<u8>(), 0..4));
    let operations = select(vec![operation(), transfer(), scatter(), merge()]);
    (0..8, [1_u64.., 1_u64..], texts, operations).prop_map(
        |(kind, [id, number], (text, labels, key), operation)| {
            let epoch = Epoch { conf_version: id, version: number };
            match kind {
                0 => Row::Address(text, Some(StoreId(id))),
                1 => Row::NextId(id),
                2 => Row::Bound(number),
                3 => Row::Learners(RegionId(id), vec![StoreId(number); 1 + key.len()]),
                4 => Row::Region(
                    RegionId(id),
                    Some(Region { range: KeyRange::new(key, ""), epoch, ..region(id) }),
                ),
                5 => {
                    Row::Store(StoreRecord { address: text, labels, started: WallTime(number), ..record(id) })
                }
                6 => Row::Settings(ClusterSettings {
                    leader_zones: vec![text],
                    revision: number,
                    ..settings()
                }),
                _ => {
                    let status = operation.status(WallTime(108), Some(&region(7)), Seen::default());
                    let operation = Operation { id, author: text, epoch, ..operation };
                    Row::Operation(id, Some(OperationStatus { operation, ..status }))
                }
            }
        },
    )
}

fn encoded(row: &Row) -> (Bytes, Bytes) {
    let (key, value) = row.encode();
    (key, value.unwrap_or_default())
}

fn corrupt_row() -> impl Strategy<Value = (Vec<u8>, Vec<u8>)> {
    row().prop_flat_map(|row| {
        let (key, value) = encoded(&row);
        (
            prop_oneof![4 => Just(key.to_vec()), 1 => corrupted(Just(key.to_vec()))],
            corrupted(Just(value.to_vec())),
        )
    })
}

fn request() -> impl Strategy<Value = Vec<u8>> {
    let messages = splits().into_iter().chain([Message::ToLeader(Request::Report(Box::new(full_report())))]);
    select(messages.map(|message| encode_request(message).to_vec()).collect::<Vec<_>>())
}

fn response() -> impl Strategy<Value = Vec<u8>> {
    select(responses().into_iter().map(|response| encode_response(response).to_vec()).collect::<Vec<_>>())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn a_row_comes_back(row in row()) {
        let (key, value) = encoded(&row);
        prop_assert_eq!(Row::decode(&key, &value), Ok(row));
    }

    #[test]
    fn any_bytes_are_refused_or_a_row((key, value) in corrupt_row()) {
        if let Ok(row) = Row::decode(&key.into(), &value.into()) {
            let (key, value) = encoded(&row);
            prop_assert_eq!(Row::decode(&key, &value), Ok(row));
        }
    }

    #[test]
    fn any_bytes_are_refused_or_a_request(bytes in corrupted(request())) {
        if let Ok(message) = decode_request(bytes.into()) {
            prop_assert_eq!(decode_request(encode_request(message.clone())), Ok(message));
        }
    }

    #[test]
    fn any_bytes_are_refused_or_a_response(bytes in corrupted(response())) {
        if let Ok(response) = decode_response(bytes.into()) {
            prop_assert_eq!(decode_response(encode_response(response.clone())), Ok(response));
        }
    }
}
