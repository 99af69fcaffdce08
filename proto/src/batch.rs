//! The messages of `BatchCommands` as a server sees them. On the wire they are those of [`crate::tikvpb`].
//!
//! An overloaded store refuses most requests. To decode each of them, and to encode each refusal, would take the time that
//! the others need. So [`Requests`] stay in the bytes of their message, and [`Answers`] may repeat one encoded refusal.

use std::ops::Range;

use bytes::{BufMut, Bytes};
use prost::{
    DecodeError, Message,
    encoding::{MAX_TAG, MIN_TAG, WireType, encode_key},
};
use types::RegionId;

use crate::{
    fields::{Value, next_field, take_number},
    size::{self, COMMANDS_MAX, Excessive, Grows, REQUEST_ITEMS_BYTES_MAX, SMALL_REQUEST_BYTES},
    tikvpb::{BatchCommandsResponse, batch_commands_request::Request, batch_commands_response::Response},
    trim::DROPPED_FIELD,
};

/// The most requests that stock clients put into one message.
const REQUESTS_USUAL: usize = 128;

/// A `BatchCommandsRequest` whose requests are not decoded.
#[derive(Debug)]
pub struct Requests {
    message: Bytes,
    /// The id of each request, and its place in the message.
    places: Vec<(u64, Range<usize>)>,
    dropped: Vec<(u64, Dropped)>,
    /// True if the message had a [checksum](crate::checksum), so that its answers need one.
    pub has_checksum: bool,
}

/// The remains of a request that a [`crate::trim::Trimmer`] has dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dropped {
    /// Its method. The region is unknown.
    pub head: Head,
    pub size_bytes: u64,
}

/// The reason why a message is no `BatchCommandsRequest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    #[error("the message is not a BatchCommandsRequest")]
    Malformed,
    #[error("{request_count} requests with {id_count} ids")]
    Unpaired { request_count: usize, id_count: usize },
    #[error(transparent)]
    Excessive(#[from] Excessive),
}

/// A `BatchCommandsResponse`.
#[derive(Debug)]
pub enum Answers {
    /// Each request has its own response.
    Each(BatchCommandsResponse),
    /// All requests have the same response.
    Same { response: Box<Response>, request_ids: Vec<u64> },
}

/// The method and the region of an encoded request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// The number of the command's field.
    method: u32,
    pub region_id: RegionId,
}

impl Requests {
    /// Finds the requests of a message, and their ids.
    pub fn parse(message: Bytes) -> Result<Requests, Unreadable> {
        fn push<T>(items: &mut Vec<T>, item: T) -> Result<(), Excessive> {
            (items.len() < COMMANDS_MAX).then(|| items.push(item)).ok_or(Excessive)
        }
        let (mut places, mut ids) = (Vec::with_capacity(REQUESTS_USUAL), Vec::with_capacity(REQUESTS_USUAL));
        let (mut rest, mut dropped) = (&message[..], Vec::new());
        while !rest.is_empty() {
            match next_field(&mut rest).ok_or(Unreadable::Malformed)? {
                (1, Value::Bytes(request)) => {
                    let end = message.len() - rest.len();
                    push(&mut places, end - request.len()..end)?;
                }
                (2, Value::Varint(id)) => push(&mut ids, id)?,
                (2, Value::Bytes(mut packed)) => {
                    while !packed.is_empty() {
                        push(&mut ids, take_number(&mut packed).ok_or(Unreadable::Malformed)?)?;
                    }
                }
                (DROPPED_FIELD, Value::Bytes(remains)) => {
                    // The empty place pairs it with its id. No request begins at zero.
                    push(&mut places, 0..0)?;
                    dropped.push(Dropped::parse(remains).ok_or(Unreadable::Malformed)?);
                }
                (0..=2, _) => return Err(Unreadable::Malformed),
                (3.., _) => {}
            }
        }
        if places.len() != ids.len() {
            return Err(Unreadable::Unpaired { request_count: places.len(), id_count: ids.len() });
        }
        let mut places: Vec<_> = ids.into_iter().zip(places).collect();
        let paired = dropped.into_iter().zip(places.extract_if(.., |(_, place)| place.start == 0));
        let dropped = paired.map(|(dropped, (id, _))| (id, dropped)).collect();
        Ok(Requests { message, places, dropped, has_checksum: false })
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.places.len() + self.dropped.len()
    }

    /// Removes the requests that were dropped on arrival, and returns each behind its id.
    pub fn take_dropped(&mut self) -> Vec<(u64, Dropped)> {
        std::mem::take(&mut self.dropped)
    }

    /// Returns the head of the first request.
    #[must_use]
    pub fn first_head(&self) -> Option<Head> {
        self.encoded().next().and_then(Head::of)
    }

    /// Removes the requests with this head, and returns their ids.
    pub fn extract(&mut self, head: Head) -> Vec<u64> {
        let mut ids = Vec::with_capacity(self.count());
        let has_head =
            |(_, place): &mut (u64, Range<usize>)| Head::of(&self.message[place.clone()]) == Some(head);
        ids.extend(self.places.extract_if(.., has_head).map(|(id, _)| id));
        ids
    }

    /// Checks that the requests fit into memory together with their keys and pairs.
    pub fn check_size(&self) -> Result<(), Excessive> {
        let mut bytes = self.count() * size_of::<Request>();
        if self.message.len() > SMALL_REQUEST_BYTES {
            bytes += self.encoded().map(|request| size::of(Request::FIELDS, request)).sum::<usize>();
        }
        if bytes > REQUEST_ITEMS_BYTES_MAX { Err(Excessive) } else { Ok(()) }
    }

    /// Returns each request behind its id. Keys and values are slices of the message.
    pub fn decode(self) -> impl Iterator<Item = (u64, Result<Request, DecodeError>)> {
        self.places.into_iter().map(move |(id, place)| (id, Request::decode(self.message.slice(place))))
    }

    fn encoded(&self) -> impl Iterator<Item = &[u8]> {
        self.places.iter().map(|(_, place)| &self.message[place.clone()])
    }
}

impl Dropped {
    fn parse(mut remains: &[u8]) -> Option<Dropped> {
        let method =
            u32::try_from(take_number(&mut remains)?).ok().filter(|it| (MIN_TAG..=MAX_TAG).contains(it))?;
        Some(Dropped {
            head: Head { method, region_id: RegionId(0) },
            size_bytes: take_number(&mut remains)?,
        })
    }
}

impl Answers {
    #[must_use]
    pub fn count(&self) -> usize {
        match self {
            Answers::Each(BatchCommandsResponse { request_ids, .. }) | Answers::Same { request_ids, .. } => {
                request_ids.len()
            }
        }
    }

    /// Encodes the answers. It first calls `reserve` with their length.
    pub fn encode<B: BufMut>(self, buffer: &mut B, reserve: impl FnOnce(&mut B, usize)) {
        // Messages in a row are one message, whose repeated fields have the items of all.
        let (repeated, count, last) = match self {
            Answers::Each(message) => (Vec::new(), 0, message),
            Answers::Same { response, request_ids } => (
                BatchCommandsResponse { responses: vec![*response], ..Default::default() }.encode_to_vec(),
                request_ids.len(),
                BatchCommandsResponse { request_ids, ..Default::default() },
            ),
        };
        reserve(buffer, count * repeated.len() + last.encoded_len());
        (0..count).for_each(|_| buffer.put_slice(&repeated));
        last.encode_raw(buffer);
    }
}

impl Head {
    /// Reads the head of a request. Returns `None` unless command, context and region id are each the first field, as in
    /// the requests of all known clients.
    fn of(mut request: &[u8]) -> Option<Head> {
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
        // The field's key takes at most five bytes, and the zero behind it is the command's length.
        let mut encoded = [0; 6];
        encode_key(self.method, WireType::LengthDelimited, &mut &mut encoded[..]);
        Request::decode(&encoded[..=prost::encoding::key_len(self.method)]).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        kvrpcpb::{Context, RawBatchGetRequest, RawGetRequest, RawPutRequest, RawPutResponse},
        tikvpb::{
            BatchCommandsRequest, batch_commands_request::request::Cmd as RequestCmd,
            batch_commands_response::response::Cmd as Reply,
        },
    };

    fn context(region_id: u64) -> Option<Context> {
        Some(Context { region_id, term: 3, ..Context::default() })
    }

    fn put(region_id: u64) -> RequestCmd {
        RequestCmd::RawPut(RawPutRequest {
            context: context(region_id),
            key: "k".into(),
            ..RawPutRequest::default()
        })
    }

    fn received(commands: Vec<RequestCmd>) -> Requests {
        let message = BatchCommandsRequest {
            request_ids: (0..commands.len() as u64).collect(),
            requests: commands.into_iter().map(|command| Request { cmd: Some(command) }).collect(),
            client_send_time_ns: 1,
        };
        Requests::parse(message.encode_to_vec().into()).unwrap()
    }

    fn ids_of(message: &[u8]) -> Result<Vec<u64>, Unreadable> {
        Ok(Requests::parse(message.to_vec().into())?.decode().map(|(id, _)| id).collect())
    }

    #[test]
    fn only_requests_of_the_same_method_and_region_are_extracted() {
        let get = RequestCmd::RawGet(RawGetRequest { context: context(7), ..RawGetRequest::default() });
        let blank = RequestCmd::RawPut(RawPutRequest::default());
        let mut batch = received(vec![put(7), get.clone(), put(8), put(7), blank.clone()]);
        let head = batch.first_head().unwrap();
        assert_eq!((head.region_id, head.blank_request().cmd), (RegionId(7), Some(blank.clone())));
        assert_eq!(batch.extract(head), [0, 3]);
        let kept: Vec<_> = batch.decode().map(|(id, request)| (id, request.unwrap().cmd.unwrap())).collect();
        assert_eq!(kept, [(1, get), (2, put(8)), (4, blank)]);
    }

    #[test]
    fn ids_may_be_packed_or_single_and_anywhere() {
        assert_eq!(ids_of(&[0x10, 5, 0x0a, 0, 0x0a, 0, 0x12, 3, 6, 0x80, 1, 0x0a, 0]), Ok(vec![5, 6, 128]));
    }

    #[test]
    fn a_message_that_is_no_batch_is_refused() {
        for malformed in [&[0x0a, 1][..], &[0x08, 1], &[0x12, 1, 0x80], &[0x02, 0], &[0x1f]] {
            assert_eq!(ids_of(malformed), Err(Unreadable::Malformed), "{malformed:?}");
        }
        assert_eq!(ids_of(&[0x0a, 0]), Err(Unreadable::Unpaired { request_count: 1, id_count: 0 }));
        for item in [[0x0a, 0], [0x10, 0]] {
            assert_eq!(ids_of(&item.repeat(COMMANDS_MAX + 1)), Err(Excessive.into()));
        }
    }

    #[test]
    fn a_field_number_that_protobuf_forbids_is_no_method() {
        let head = |key: &[u8]| Head::of(&[key, &[4, 0x0a, 2, 0x08, 7]].concat());
        assert!(head(&[0x7a]).is_some());
        assert_eq!(head(&[0xfa, 0xff, 0xff, 0xff, 0x0f]).unwrap().blank_request().cmd, None);
        assert_eq!(head(&[0x02]), None);
        assert_eq!(head(&[0xfa, 0x80, 0x80, 0x80, 0x10]), None);
    }

    #[test]
    fn the_keys_of_all_requests_count_together() {
        let get = RequestCmd::RawBatchGet(RawBatchGetRequest {
            keys: vec![Bytes::new(); 10_000],
            ..Default::default()
        });
        assert_eq!(received(vec![get.clone(); 10]).check_size(), Ok(()));
        assert_eq!(received(vec![get; 100]).check_size(), Err(Excessive));
    }

    #[test]
    fn a_client_reads_both_kinds_of_answers_alike() {
        let busy = RawPutResponse { error: "busy".to_owned(), ..RawPutResponse::default() };
        let response = Response { cmd: Some(Reply::RawPut(busy)) };
        let message = BatchCommandsResponse {
            responses: vec![response.clone(); 2],
            request_ids: vec![3, 4],
            ..BatchCommandsResponse::default()
        };
        let same = Answers::Same { response: Box::new(response), request_ids: vec![3, 4] };
        for answers in [Answers::Each(message.clone()), same] {
            let mut encoded = Vec::new();
            answers.encode(&mut encoded, |_, bytes| assert_eq!(bytes, message.encoded_len()));
            assert_eq!(encoded, message.encode_to_vec());
        }
    }
}
