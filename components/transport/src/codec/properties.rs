//! Properties of the messages between stores.

use bytes::Bytes;
use proptest::{collection::vec, option, prelude::*, sample::select};
use proto::{Message as _, raft as wire};
use raft::{Echo, Message, MessageBody};
use script::corrupted;
use store::{RaftEnvelope, StoreMessage};
use types::{Chain, Entry, EntryKind, Index, Instant, KeyRange, LogPosition, RegionId, Term};

use super::{
    Batch, decode, decode_into, encode,
    tests::{every_kind, peer},
};

fn write(message: &StoreMessage) -> Vec<u8> {
    encode(message.clone()).expect("it can be encoded").encode_to_vec()
}

fn read(bytes: Vec<u8>) -> Option<StoreMessage> {
    decode(wire::StoreMessage::decode(Bytes::from(bytes)).ok()?).ok()
}

fn on_store(store: u64, id: u64) -> types::PeerIdentity {
    types::PeerIdentity { store_id: types::StoreId(store), ..peer(id) }
}

/// Returns the messages that fit into one batch, and that batch.
fn batch() -> impl Strategy<Value = (Vec<StoreMessage>, Vec<u8>)> {
    vec(message(), 100).prop_filter_map("none fits", |mut messages| {
        let mut batch = Batch::default();
        // Repeated messages have the same echo.
        messages = messages.into_iter().flat_map(|it| [it.clone(), it]).collect();
        messages.retain(|message| batch.add(message));
        Some((messages, batch.take()?.encode_to_vec()))
    })
}

fn read_batch(bytes: Vec<u8>) -> Option<Vec<StoreMessage>> {
    let mut messages = Vec::new();
    decode_into(wire::StoreMessage::decode(Bytes::from(bytes)).ok()?, &mut messages).ok().map(|()| messages)
}

fn body(term: Term) -> impl Strategy<Value = MessageBody> {
    let parts = (any::<[u64; 2]>(), any::<u128>(), any::<[bool; 2]>(), vec(vec(any::<u8>(), 1..9), 0..3));
    (0..10, [1..u64::MAX - 3, 1..u64::MAX], parts).prop_map(
        move |(kind, indexes, ([nonce, sent_at], chain, [one, other], payloads))| {
            let ([index, last_index], echo) = (indexes.map(Index), Echo { nonce, sent_at: Instant(sent_at) });
            let prev = LogPosition { index, term, chain: Chain(chain) };
            let entries = payloads.into_iter().scan(prev, |last, payload| {
                let (index, kind) = (last.index.next(), EntryKind::Command);
                *last = LogPosition { index, term, chain: last.chain.link(index, term, kind, &payload) };
                Some(Entry { index, term, kind, payload: payload.into(), chain: last.chain })
            });
            match kind {
                0 => MessageBody::Append { prev, entries: entries.collect(), commit: last_index, echo },
                1 => MessageBody::AppendAccepted { match_index: index, echo },
                2 => MessageBody::AppendRejected { prev_index: index, last_index, hint: prev, echo },
                3 => MessageBody::Heartbeat { commit: index, echo },
                4 => MessageBody::HeartbeatResponse { echo, last_index },
                5 => MessageBody::VoteRequest {
                    is_pre_vote: one,
                    is_forced: other,
                    last_index,
                    last_term: term,
                },
                6 => MessageBody::VoteResponse { is_pre_vote: one, is_granted: other },
                7 => MessageBody::TimeoutNow,
                8 => MessageBody::ReadIndexRequest { id: nonce },
                _ => MessageBody::ReadIndexResponse { id: nonce, index: one.then_some(index) },
            }
        },
    )
}

fn message() -> impl Strategy<Value = StoreMessage> {
    let term_and_body = (1_u64..).prop_map(Term).prop_flat_map(|term| (Just(term), body(term)));
    let raft = (1_u64.., 1..u64::MAX / 2, option::of(vec(any::<u8>(), 0..9)), term_and_body).prop_map(
        |(region, id, start_key, (term, body))| {
            let (from, to, range) =
                (on_store(1, id), on_store(2, id + 1), start_key.map(|key| KeyRange::new(key, "")));
            let message = Message { from: from.id, to: to.id, term, body };
            StoreMessage::Raft(RaftEnvelope {
                region_id: RegionId(region),
                from,
                to,
                range,
                replicated_index: Index(id % 7),
                is_quarantined: id % 3 == 0,
                sync_mark: None,
                support_epoch: store::SupportEpoch::of_field((id % 5).min(2)),
                message,
            })
        },
    );
    prop_oneof![raft, select(every_kind())]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn a_batch_comes_back((messages, bytes) in batch()) {
        prop_assert_eq!(read_batch(bytes), Some(messages));
    }

    #[test]
    fn a_corrupt_batch_is_refused_or_has_messages(bytes in corrupted(batch().prop_map(|(_, bytes)| bytes))) {
        for message in read_batch(bytes).unwrap_or_default() {
            prop_assert_eq!(read(write(&message)), Some(message));
        }
    }

    #[test]
    fn a_message_comes_back(message in message()) {
        prop_assert_eq!(read(write(&message)), Some(message));
    }

    #[test]
    fn any_bytes_are_refused_or_a_message(bytes in corrupted(message().prop_map(|it| write(&it)))) {
        if let Some(message) = read(bytes) {
            prop_assert_eq!(read(write(&message)), Some(message));
        }
    }
}
