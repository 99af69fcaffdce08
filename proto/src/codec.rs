//! The codec of the gRPC services: prost's format, with a message's size known before it is read or written.

use std::marker::PhantomData;

use bytes::Buf;
use prost::Message;
use tonic::{
    Status,
    codec::{Codec as TonicCodec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};
use tonic_prost::ProstDecoder;

use crate::{
    batch::{Answers, Requests},
    size::{Excessive, Grows, is_excessive},
};

/// A codec that writes `T` and reads `U`.
#[derive(Debug)]
pub(crate) struct Codec<T, U>(PhantomData<(T, U)>);

/// An encoder that allocates once for each message. A buffer that grows on the way copies large values again and again.
#[derive(Debug)]
pub(crate) struct SizedEncoder<T>(PhantomData<T>);

/// A decoder that refuses messages with too many items.
#[derive(Debug)]
pub(crate) struct SizedDecoder<U>(PhantomData<U>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Codec<T, U> {
        Codec(PhantomData)
    }
}

impl<T, U> TonicCodec for Codec<T, U>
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
        SizedEncoder(PhantomData)
    }

    fn decoder(&mut self) -> SizedDecoder<U> {
        SizedDecoder(PhantomData)
    }
}

impl<T: Message> Encoder for SizedEncoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.reserve(message.encoded_len());
        message.encode_raw(buffer);
        Ok(())
    }
}

impl Encoder for SizedEncoder<Answers> {
    type Item = Answers;
    type Error = Status;

    fn encode(&mut self, answers: Answers, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        answers.encode(buffer, EncodeBuf::reserve);
        Ok(())
    }
}

impl<U: Message + Grows + Default> Decoder for SizedDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        // The buffer holds the whole message in one piece.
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
        let parsed = Requests::parse(buffer.copy_to_bytes(buffer.remaining()));
        parsed.map(Some).map_err(|error| Status::invalid_argument(error.to_string()))
    }
}
