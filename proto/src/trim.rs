//! The trimming of a `BatchCommandsRequest` while it arrives.
//!
//! client-go bounds a message by the number of its requests, not by their bytes. To refuse a large message would end its
//! stream, and with it the requests of every other caller. So the requests without room are dropped one by one. Each leaves
//! its method and size in the message, so that it can be refused under its id, which comes last.

use prost::encoding::{self, encode_varint};

use crate::{batch::Unreadable, fields::take_number, size::Excessive};

/// The field that stands in for a dropped request. It holds two numbers: the method, and the size.
pub(crate) const DROPPED_FIELD: u32 = 10_000;

/// The key of the field with a request.
const REQUEST_KEY: u64 = 1 << 3 | 2;

/// The most bytes of a field's key, its length, and the key of the method in it.
const HEAD_BYTES_MAX: usize = 30;

/// The bytes of ids and of dropped requests' remains that need no reservation: those of some hundred requests.
pub const SPARE_BYTES: usize = 16 << 10;

/// A filter for the bytes of one message.
#[derive(Debug, Default)]
pub struct Trimmer {
    /// The first bytes of a field that may yet be kept or dropped.
    head: Vec<u8>,
    /// The bytes of the present field that have not come.
    missing_bytes: usize,
    /// True if the present field is dropped.
    is_dropping: bool,
    used_spare_bytes: usize,
}

/// The beginning of a field.
struct Field {
    /// The number of the method, if the field is a request.
    method: Option<u64>,
    missing_bytes: usize,
}

impl Trimmer {
    /// Takes the next bytes of the message, and adds those that stay to `output`. `reserve` is asked for the room first.
    pub fn feed(
        &mut self,
        mut input: &[u8],
        output: &mut Vec<u8>,
        mut reserve: impl FnMut(usize) -> bool,
    ) -> Result<(), Unreadable> {
        while let Some((byte, rest)) = input.split_first() {
            if self.missing_bytes > 0 {
                let (taken, rest) = input.split_at(self.missing_bytes.min(input.len()));
                if !self.is_dropping {
                    output.extend_from_slice(taken);
                }
                self.missing_bytes -= taken.len();
                input = rest;
                continue;
            }
            self.head.push(*byte);
            input = rest;
            match Field::parse(&self.head) {
                Some(field) => self.begin(&field, output, &mut reserve)?,
                None if self.head.len() < HEAD_BYTES_MAX => {}
                None => return Err(Unreadable::Malformed),
            }
        }
        Ok(())
    }

    /// Checks that the message has ended with a whole field.
    pub fn finish(&self) -> Result<(), Unreadable> {
        if self.head.is_empty() && self.missing_bytes == 0 { Ok(()) } else { Err(Unreadable::Malformed) }
    }

    /// Decides whether to keep a field whose head is complete.
    fn begin(
        &mut self,
        field: &Field,
        output: &mut Vec<u8>,
        reserve: &mut impl FnMut(usize) -> bool,
    ) -> Result<(), Unreadable> {
        let size_bytes = self.head.len() + field.missing_bytes;
        (self.missing_bytes, self.is_dropping) = (field.missing_bytes, false);
        match field.method {
            Some(_) if reserve(size_bytes) => {}
            Some(method) => {
                let mut remains = Vec::new();
                encode_varint(method, &mut remains);
                encode_varint(size_bytes as u64, &mut remains);
                self.head.clear();
                encoding::bytes::encode(DROPPED_FIELD, &remains, &mut self.head);
                self.is_dropping = true;
                self.keep(self.head.len(), reserve)?;
            }
            None => self.keep(size_bytes, reserve)?,
        }
        output.append(&mut self.head);
        Ok(())
    }

    /// Finds room for a field without which the message cannot be answered.
    fn keep(&mut self, bytes: usize, reserve: &mut impl FnMut(usize) -> bool) -> Result<(), Excessive> {
        if self.used_spare_bytes + bytes <= SPARE_BYTES {
            self.used_spare_bytes += bytes;
            return Ok(());
        }
        if reserve(bytes) { Ok(()) } else { Err(Excessive) }
    }
}

impl Field {
    /// Returns `None` if the head is incomplete or malformed.
    fn parse(mut head: &[u8]) -> Option<Field> {
        let key = take_number(&mut head)?;
        let value_bytes = match key & 7 {
            0 => take_number(&mut head).map(|_| 0)?,
            1 => 8,
            2 => i32::try_from(take_number(&mut head)?).ok()?.unsigned_abs() as usize,
            5 => 4,
            _ => 0,
        };
        if key != REQUEST_KEY || value_bytes == 0 {
            return Some(Field { method: None, missing_bytes: value_bytes });
        }
        let missing_bytes = value_bytes.checked_sub(head.len())?;
        Some(Field { method: Some(take_number(&mut head)? >> 3), missing_bytes })
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::{
        batch::Requests,
        kvrpcpb::{RawGetRequest, RawPutRequest},
        tikvpb::{
            BatchCommandsRequest,
            batch_commands_request::{Request, request::Cmd},
        },
    };

    fn put(value_bytes: usize) -> Request {
        Request {
            cmd: Some(Cmd::RawPut(RawPutRequest {
                value: vec![7; value_bytes].into(),
                ..Default::default()
            })),
        }
    }

    fn message(requests: Vec<Request>) -> Vec<u8> {
        let request_ids = (1..=requests.len() as u64).collect();
        BatchCommandsRequest { requests, request_ids, client_send_time_ns: 1 }.encode_to_vec()
    }

    fn trim(message: &[u8], part_bytes: usize, mut room_bytes: usize) -> Result<Vec<u8>, Unreadable> {
        let (mut trimmer, mut output) = (Trimmer::default(), Vec::new());
        let mut reserve = |bytes| room_bytes.checked_sub(bytes).map(|left| room_bytes = left).is_some();
        for part in message.chunks(part_bytes) {
            trimmer.feed(part, &mut output, &mut reserve)?;
        }
        trimmer.finish().map(|()| output)
    }

    #[test]
    fn requests_without_room_leave_their_method_and_id_however_the_message_is_cut() {
        let get = Request { cmd: Some(Cmd::RawGet(RawGetRequest::default())) };
        let whole = message(vec![put(200), put(200), get.clone(), Request::default(), put(150)]);
        for part_bytes in 1..=whole.len() {
            assert_eq!(trim(&whole, part_bytes, 1_000).as_ref(), Ok(&whole));
            let mut batch = Requests::parse(trim(&whole, part_bytes, 300).unwrap().into()).unwrap();
            assert_eq!(batch.count(), 5);
            let dropped = batch.take_dropped();
            let found: Vec<_> = dropped.iter().map(|(id, it)| (*id, it.head.blank_request())).collect();
            assert_eq!(found, [(2, put(0)), (5, put(0))]);
            assert_eq!(dropped[0].1.size_bytes, put(200).encoded_len() as u64 + 3);
            let kept: Vec<_> = batch.decode().map(|(id, request)| (id, request.unwrap())).collect();
            assert_eq!(kept, [(1, put(200)), (3, get.clone()), (4, Request::default())]);
        }
    }

    #[test]
    fn a_message_that_is_cut_short_or_is_no_batch_is_refused() {
        let whole = message(vec![put(200)]);
        for malformed in [&whole[..1], &whole[..100], &[0xff; 40], &[0x0a, 1, 0x80, 1]] {
            assert_eq!(trim(malformed, 7, 0), Err(Unreadable::Malformed), "{malformed:?}");
        }
    }

    #[test]
    fn the_remains_of_many_requests_need_room_too() {
        assert_eq!(trim(&message(vec![put(1); SPARE_BYTES]), 100, 0), Err(Excessive.into()));
    }
}
