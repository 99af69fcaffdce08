//! The messages of `BatchCommands` as a server sees them. On the wire they are those of [`tikvpb`].
//!
//! An overloaded store refuses most requests. To decode each of them, and to encode each refusal, would take the time that
//! the others need. So requests arrive [`Encoded`], and [`Answers`] may repeat one encoded refusal.

use bytes::{Buf, BufMut, Bytes};
use prost::{
    DecodeError, Message,
    encoding::{DecodeContext, MAX_TAG, MIN_TAG, WireType, bytes as bytes_field},
};
use types::RegionId;

use crate::{
    fields::{Value, next_field},
    size::{self, Excessive, Field, Grows, REQUEST_ITEMS_BYTES_MAX, SMALL_REQUEST_BYTES},
    tikvpb::{self, batch_commands_request::Request},
};

/// A `BatchCommandsRequest` or `BatchCommandsResponse` whose items are not decoded.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Encoded {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub items: Vec<Bytes>,
    #[prost(uint64, repeated, tag = "2")]
    pub request_ids: Vec<u64>,
}

/// A `BatchCommandsResponse` with some responses that are already encoded.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Answers {
    pub decoded: tikvpb::BatchCommandsResponse,
    pub encoded: Encoded,
}

/// The method and the region of an encoded request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// The number of the command's field.
    method: u32,
    pub region_id: RegionId,
}

impl Encoded {
    /// Checks that the items fit into memory as requests. The codec has counted them only as bytes.
    pub fn check_size(&self) -> Result<(), Excessive> {
        let mut bytes = self.items.len() * size_of::<Request>();
        if self.items.iter().map(Bytes::len).sum::<usize>() > SMALL_REQUEST_BYTES {
            bytes += self.items.iter().map(|item| size::of(Request::FIELDS, item)).sum::<usize>();
        }
        if bytes > REQUEST_ITEMS_BYTES_MAX { Err(Excessive) } else { Ok(()) }
    }

    /// Removes the requests with this head, and returns their ids. Each item must have an id.
    pub fn extract(&mut self, head: Head) -> Vec<u64> {
        let mut extracted = Vec::with_capacity(self.items.len());
        let mut ids = std::mem::take(&mut self.request_ids).into_iter();
        self.items.retain(|item| {
            let is_kept = Head::of(item) != Some(head);
            if is_kept { &mut self.request_ids } else { &mut extracted }.extend(ids.next());
            is_kept
        });
        extracted
    }
}

impl Head {
    /// Reads the head of a request. Returns `None` unless command, context and region id are each the first field, as in
    /// the requests of all known clients.
    #[must_use]
    pub fn of(mut request: &[u8]) -> Option<Head> {
        let (method @ MIN_TAG..=MAX_TAG, Value::Bytes(mut command)) = next_field(&mut request)? else {
            return None;
        };
        let (1, Value::Bytes(mut context)) = next_field(&mut command)? else { return None };
        let (1, Value::Varint(region_id)) = next_field(&mut context)? else { return None };
        Some(Head { method, region_id: RegionId(region_id) })
    }

    /// Returns a request of this method with no field set.
    #[must_use]
    pub fn blank_request(self) -> Request {
        let mut encoded = Vec::new();
        bytes_field::encode(self.method, &Bytes::new(), &mut encoded);
        Request::decode(&encoded[..]).unwrap_or_default()
    }
}

impl Grows for Encoded {
    const IS_REQUEST: bool = true;
    const FIELDS: &'static [Field] = &[Field::repeated::<Bytes>(1, &[]), Field::repeated::<u64>(2, &[])];
}

/// Two messages in a row are one message, whose repeated fields have the items of both.
impl Message for Answers {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        self.decoded.encode_raw(buffer);
        self.encoded.encode_raw(buffer);
    }

    fn encoded_len(&self) -> usize {
        self.decoded.encoded_len() + self.encoded.encoded_len()
    }

    fn merge_field(
        &mut self,
        number: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        self.decoded.merge_field(number, wire_type, buffer, context)
    }

    fn clear(&mut self) {
        *self = Answers::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        kvrpcpb::{Context, RawBatchGetRequest, RawGetRequest, RawPutRequest, RawPutResponse},
        tikvpb::{
            batch_commands_request::request::Cmd as Ask,
            batch_commands_response::{Response, response::Cmd as Reply},
        },
    };

    fn context(region_id: u64) -> Option<Context> {
        Some(Context { region_id, term: 3, ..Context::default() })
    }

    fn put(region_id: u64) -> Ask {
        Ask::RawPut(RawPutRequest {
            context: context(region_id),
            key: "k".into(),
            ..RawPutRequest::default()
        })
    }

    fn received(commands: Vec<Ask>) -> Encoded {
        let message = tikvpb::BatchCommandsRequest {
            request_ids: (0..commands.len() as u64).collect(),
            requests: commands.into_iter().map(|command| Request { cmd: Some(command) }).collect(),
            client_send_time_ns: 1,
        };
        Encoded::decode(&message.encode_to_vec()[..]).unwrap()
    }

    #[test]
    fn only_requests_of_the_same_method_and_region_are_extracted() {
        let get = Ask::RawGet(RawGetRequest { context: context(7), ..RawGetRequest::default() });
        let blank = Ask::RawPut(RawPutRequest::default());
        let mut batch = received(vec![put(7), get.clone(), put(8), put(7), blank.clone()]);
        let head = Head::of(&batch.items[0]).unwrap();
        assert_eq!((head.region_id, head.blank_request().cmd), (RegionId(7), Some(blank.clone())));
        assert_eq!(batch.extract(head), [0, 3]);
        assert_eq!(batch.request_ids, [1, 2, 4]);
        assert_eq!(batch.items, received(vec![get, put(8), blank]).items);
    }

    #[test]
    fn a_field_number_that_protobuf_forbids_is_no_method() {
        let command = [4, 0x0a, 2, 0x08, 7];
        assert!(Head::of(&[&[0x7a][..], &command].concat()).is_some());
        assert_eq!(Head::of(&[&[0x02][..], &command].concat()), None);
        assert_eq!(Head::of(&[&[0xfa, 0x80, 0x80, 0x80, 0x10][..], &command].concat()), None);
    }

    #[test]
    fn the_keys_of_all_requests_count_together() {
        let get =
            Ask::RawBatchGet(RawBatchGetRequest { keys: vec![Bytes::new(); 10_000], ..Default::default() });
        assert_eq!(received(vec![get.clone(); 10]).check_size(), Ok(()));
        assert_eq!(received(vec![get; 100]).check_size(), Err(Excessive));
        let empty = Encoded { items: vec![Bytes::new(); 100_000], request_ids: Vec::new() };
        assert_eq!(empty.check_size(), Err(Excessive));
    }

    #[test]
    fn a_client_reads_both_parts_of_the_answers() {
        let response = |error: &str| Response {
            cmd: Some(Reply::RawPut(RawPutResponse { error: error.to_owned(), ..RawPutResponse::default() })),
        };
        let message = |responses, request_ids| tikvpb::BatchCommandsResponse {
            responses,
            request_ids,
            ..tikvpb::BatchCommandsResponse::default()
        };
        let answers = Answers {
            decoded: message(vec![response("")], vec![5]),
            encoded: Encoded {
                items: vec![response("busy").encode_to_vec().into(); 2],
                request_ids: vec![3, 4],
            },
        };
        let expected = message(vec![response(""), response("busy"), response("busy")], vec![5, 3, 4]);
        assert_eq!(tikvpb::BatchCommandsResponse::decode(&answers.encode_to_vec()[..]), Ok(expected));
    }
}
