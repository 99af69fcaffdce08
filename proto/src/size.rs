//! The memory that a message needs when it is decoded, computed from its bytes.
//!
//! An empty command takes two bytes on the wire and some hundred in memory, so the length of a message does not bound
//! its memory. The difference comes from repeated fields alone. `build.rs` lists them for every message, and [`of`]
//! counts their items without decoding them.
//!
//! Caveats: keys, values and texts are not counted, since they take about as much memory as on the wire.

use crate::fields::{Value, next_field};

/// The most bytes of memory for the items of all repeated fields of one request. Clients send up to 128 commands at once, and
/// frames of other stores are smaller, too.
pub const REQUEST_ITEMS_BYTES_MAX: usize = 20 << 20;

/// The most items of one list. Each such list fits that memory.
pub(crate) const COMMANDS_MAX: usize = 50_000;
pub(crate) const PAIRS_MAX: usize = 100_000;
pub(crate) const KEYS_MAX: usize = 500_000;

/// The greatest size in memory of an item of a repeated field.
const ITEM_BYTES_MAX: usize = 1_280;

/// The least size of an item on the wire: the number of its field, and its length.
const ITEM_WIRE_BYTES_MIN: usize = 2;

/// The length up to which a request cannot have too many items. Most requests are shorter and need no check.
pub(crate) const SMALL_REQUEST_BYTES: usize = REQUEST_ITEMS_BYTES_MAX / ITEM_BYTES_MAX * ITEM_WIRE_BYTES_MIN;

/// A message whose memory can be computed before it is decoded. `build.rs` implements it for all messages.
pub trait Grows {
    /// True if the message is a request to a service, and not a response.
    const IS_REQUEST: bool;
    /// The repeated fields, and the fields that contain such fields.
    const FIELDS: &'static [Field];
}

/// A field that can make a message larger in memory than on the wire.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    number: u32,
    /// The memory of one item, without the part that `inside` counts. Zero if the field is not repeated.
    item_bytes: usize,
    count_max: usize,
    /// The fields of the message in this field.
    inside: &'static [Field],
}

impl Field {
    /// Returns a repeated field of `T`.
    #[must_use]
    pub const fn repeated<T>(number: u32, inside: &'static [Field]) -> Field {
        assert!(size_of::<T>() <= ITEM_BYTES_MAX, "small requests are not looked through");
        Field { number, item_bytes: size_of::<T>(), count_max: usize::MAX, inside }
    }

    /// Returns a field of the message `T` that has repeated fields.
    #[must_use]
    pub const fn single<T>(number: u32, inside: &'static [Field]) -> Field {
        Field { number, item_bytes: 0, count_max: usize::MAX, inside }
    }

    /// Limits the items of a repeated field.
    #[must_use]
    pub const fn up_to(self, count_max: usize) -> Field {
        Field { count_max, ..self }
    }

    /// Returns whether a message, whose items need this memory, has too many in this field.
    fn is_too_long(&self, mut message: &[u8], bytes: usize) -> bool {
        let fields = std::iter::from_fn(|| next_field(&mut message));
        bytes > self.count_max.saturating_mul(self.item_bytes.max(1))
            && fields.filter(|(number, _)| *number == self.number).count() > self.count_max
    }
}

/// A request with more items than a store accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the request has more than {COMMANDS_MAX} commands, {PAIRS_MAX} pairs or {KEYS_MAX} keys, or more than fit into {} MiB of memory: send fewer at once",
    REQUEST_ITEMS_BYTES_MAX >> 20
)]
pub struct Excessive;

/// Returns whether this request has more items than a store accepts.
#[must_use]
pub fn is_excessive<T: Grows>(request: &[u8]) -> bool {
    T::IS_REQUEST && request.len() > SMALL_REQUEST_BYTES && of(T::FIELDS, request) > REQUEST_ITEMS_BYTES_MAX
}

/// Returns the memory that the items of all repeated fields need. In a malformed message it counts the items before the
/// defect, where decoding also ends. A list that is too long counts as more than a request may have.
#[must_use]
pub fn of(fields: &[Field], message: &[u8]) -> usize {
    let (mut bytes, mut rest) = (0_usize, message);
    while let Some((number, value)) = next_field(&mut rest) {
        let Some(field) = fields.iter().find(|field| field.number == number) else { continue };
        let items = match value {
            // The numbers are packed, and each takes at least one byte.
            Value::Bytes(packed) if field.item_bytes == size_of::<u64>() => packed.len(),
            Value::Bytes(_) | Value::Varint(_) | Value::Other => 1,
        };
        bytes = bytes.saturating_add(items.saturating_mul(field.item_bytes));
        if let Value::Bytes(inner) = value
            && !field.inside.is_empty()
        {
            bytes = bytes.saturating_add(of(field.inside, inner));
        }
    }
    let has_long_list = fields.iter().any(|field| field.is_too_long(message, bytes));
    if has_long_list { bytes.max(REQUEST_ITEMS_BYTES_MAX + 1) } else { bytes }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::{
        kvrpcpb::{Context, KvPair, RawBatchGetRequest, RawBatchPutRequest, RawGetResponse, RawPutRequest},
        raft::{Frame, StoreMessage},
        tikvpb::{
            BatchCommandsRequest, batch_commands_request::Request, batch_commands_request::request::Cmd,
        },
    };

    fn size<T: Grows + Message>(message: &T) -> usize {
        of(T::FIELDS, &message.encode_to_vec())
    }

    #[test]
    fn items_are_counted_at_every_depth() {
        let pairs = |count| RawBatchPutRequest {
            context: Some(Context { region_id: 2, resolved_locks: vec![1, 2, 3], ..Context::default() }),
            pairs: vec![
                KvPair { key: "key".into(), value: vec![8; 1_000].into(), ..KvPair::default() };
                count
            ],
            ttls: vec![u64::MAX],
            ..RawBatchPutRequest::default()
        };
        // The time to live has ten bytes, which count as ten numbers.
        let pairs_bytes = |count| 13 * size_of::<u64>() + count * size_of::<KvPair>();
        assert_eq!(size(&pairs(7)), pairs_bytes(7));
        let keys = RawBatchGetRequest { keys: vec!["key".into(); 5], ..RawBatchGetRequest::default() };
        assert_eq!(size(&keys), 5 * size_of::<bytes::Bytes>());
        let put = RawPutRequest { value: vec![8; 1_000].into(), ..RawPutRequest::default() };
        let commands = [Cmd::RawBatchPut(pairs(7)), Cmd::RawPut(put), Cmd::RawBatchGet(keys)];
        let batch = BatchCommandsRequest {
            requests: commands.map(|cmd| Request { cmd: Some(cmd) }).into(),
            request_ids: vec![1, 2, 3],
            ..BatchCommandsRequest::default()
        };
        let inside = pairs_bytes(7) + 5 * size_of::<bytes::Bytes>();
        assert_eq!(size(&batch), inside + 3 * (size_of::<Request>() + size_of::<u64>()));
    }

    #[test]
    fn small_messages_that_would_be_large_are_told_apart() {
        let empty_commands = |bytes: usize| [0x0a, 0].repeat(bytes / 2);
        assert!(is_excessive::<BatchCommandsRequest>(&empty_commands(4 << 20)));
        assert!(!is_excessive::<BatchCommandsRequest>(&empty_commands(SMALL_REQUEST_BYTES)));
        assert!(
            of(BatchCommandsRequest::FIELDS, &empty_commands(SMALL_REQUEST_BYTES)) <= REQUEST_ITEMS_BYTES_MAX
        );
        assert!(is_excessive::<RawBatchPutRequest>(&[0x12, 0].repeat(2 << 20)));
        assert!(is_excessive::<Frame>(&[0x1a, 0].repeat(2 << 20)));
        let value = RawPutRequest { value: vec![0x0a; 60 << 20].into(), ..RawPutRequest::default() };
        assert!(!is_excessive::<RawPutRequest>(&value.encode_to_vec()));
        const { assert!(!RawGetResponse::IS_REQUEST) };
    }

    #[test]
    fn each_list_ends_exactly_at_its_limit() {
        for excess in [0, 1] {
            let list = |number: u8, count: usize| [number << 3 | 2, 0].repeat(count + excess);
            assert_eq!(is_excessive::<BatchCommandsRequest>(&list(1, 50_000)), excess > 0);
            assert_eq!(is_excessive::<RawBatchPutRequest>(&list(2, 100_000)), excess > 0);
            assert_eq!(is_excessive::<crate::kvrpcpb::PrewriteRequest>(&list(2, 100_000)), excess > 0);
            assert_eq!(is_excessive::<RawBatchGetRequest>(&list(2, 500_000)), excess > 0);
        }
    }

    #[test]
    fn malformed_messages_are_counted_up_to_where_decoding_ends() {
        let frame = Frame { messages: vec![StoreMessage::default(); 3], ..Frame::default() }.encode_to_vec();
        for rest in
            [&[0x1a][..], &[0x1a, 5], &[0x1f], &[0xff; 11], &[0x1a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]]
        {
            let bytes = [&frame[..], rest, &[0x1a, 0]].concat();
            assert!(Frame::decode(&bytes[..]).is_err());
            assert_eq!(of(Frame::FIELDS, &bytes[..frame.len() + rest.len()]), 3 * size_of::<StoreMessage>());
        }
    }
}
