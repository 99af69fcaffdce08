//! The codec of the gRPC services: prost's format, with a message's size known before it is read or written, and
//! with a [`checksum`] between stores.

use std::{
    marker::PhantomData,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::{Buf, BufMut};
use prost::Message;
use tonic::{
    Status,
    codec::{Codec as TonicCodec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};
use tonic_prost::ProstDecoder;

use crate::{
    batch::{Answers, Requests},
    checksum,
    size::{Excessive, Grows, is_excessive},
};

pub(crate) type ClientCodec<T, U> = Codec<T, U, true>;
pub(crate) type ServerCodec<T, U> = Codec<T, U, false>;

/// The codec of one call, which writes `T` and reads `U`.
#[derive(Debug)]
pub(crate) struct Codec<T, U, const IS_CLIENT: bool>(Checksums, PhantomData<(T, U)>);

/// The use of checksums on one side of a call.
#[derive(Clone, Debug)]
struct Checksums {
    is_client: bool,
    /// True once the other side has sent one. All its further messages need one.
    is_received: Arc<AtomicBool>,
}

/// An encoder that allocates once for each message. A buffer that grows on the way copies large values again and again.
#[derive(Debug)]
pub(crate) struct SizedEncoder<T>(Checksums, PhantomData<T>);

/// A decoder that refuses messages with too many items.
#[derive(Debug)]
pub(crate) struct SizedDecoder<U>(Checksums, PhantomData<U>);

impl Checksums {
    fn are_sent(&self) -> bool {
        if self.is_client { checksum::is_sent() } else { self.is_received.load(Ordering::Relaxed) }
    }

    /// Checks the message, which the buffer holds in one piece, and takes its checksum away.
    fn take(&self, buffer: &mut DecodeBuf<'_>) -> Result<(), Status> {
        let checked = checksum::check(buffer.chunk(), self.is_received.load(Ordering::Relaxed));
        let len = checked.map_err(|error| Status::data_loss(error.to_string()))?;
        self.is_received.store(len > 0, Ordering::Relaxed);
        buffer.advance(len);
        Ok(())
    }
}

fn put_with_checksum(message: &[u8], buffer: &mut EncodeBuf<'_>) {
    let field = checksum::field_for(message);
    buffer.reserve(field.len() + message.len());
    buffer.put_slice(&field);
    buffer.put_slice(message);
}

impl<T, U, const IS_CLIENT: bool> Default for Codec<T, U, IS_CLIENT> {
    fn default() -> Self {
        Codec(Checksums { is_client: IS_CLIENT, is_received: Arc::default() }, PhantomData)
    }
}

impl<T, U, const IS_CLIENT: bool> TonicCodec for Codec<T, U, IS_CLIENT>
where
    SizedEncoder<T>: Encoder<Item = T, Error = Status>,
    SizedDecoder<U>: Decoder<Item = U, Error = Status>,
    T: Send + 'static,
    U: Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = SizedEncoder<T>;
    type Decoder = SizedDecoder<U>;

    fn encoder(&mut self) -> SizedEncoder<T> {
        SizedEncoder(self.0.clone(), PhantomData)
    }

    fn decoder(&mut self) -> SizedDecoder<U> {
        SizedDecoder(self.0.clone(), PhantomData)
    }
}

impl<T: Message> Encoder for SizedEncoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        if self.0.are_sent() {
            put_with_checksum(&message.encode_to_vec(), buffer);
        } else {
            buffer.reserve(message.encoded_len());
            message.encode_raw(buffer);
        }
        Ok(())
    }
}

impl Encoder for SizedEncoder<Answers> {
    type Item = Answers;
    type Error = Status;

    fn encode(&mut self, answers: Answers, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        if self.0.are_sent() {
            let mut message = Vec::new();
            answers.encode(&mut message, Vec::reserve);
            put_with_checksum(&message, buffer);
        } else {
            answers.encode(buffer, EncodeBuf::reserve);
        }
        Ok(())
    }
}

impl<U: Message + Grows + Default> Decoder for SizedDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        self.0.take(buffer)?;
        if is_excessive::<U>(buffer.chunk()) {
            return Err(Status::invalid_argument(Excessive.to_string()));
        }
        ProstDecoder::default().decode(buffer)
    }
}

impl Decoder for SizedDecoder<Requests> {
    type Item = Requests;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Requests>, Status> {
        self.0.take(buffer)?;
        let parsed = Requests::parse(buffer.copy_to_bytes(buffer.remaining()));
        let mut requests = parsed.map_err(|error| Status::invalid_argument(error.to_string()))?;
        requests.has_checksum = self.0.are_sent();
        Ok(Some(requests))
    }
}
