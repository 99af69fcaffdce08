//! The codec of the gRPC services: prost's, after a check that a message fits into memory.

use std::marker::PhantomData;

use prost::Message;
use tonic::{
    Status,
    codec::{Codec as TonicCodec, DecodeBuf, Decoder},
};
use tonic_prost::{ProstDecoder, ProstEncoder};

use crate::size::{Excessive, Grows, is_excessive};

/// A codec that writes `T` and reads `U`.
#[derive(Debug)]
pub(crate) struct Codec<T, U>(PhantomData<(T, U)>);

/// A decoder that refuses messages with too many items.
#[derive(Debug)]
pub(crate) struct SizedDecoder<U>(ProstDecoder<U>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Codec<T, U> {
        Codec(PhantomData)
    }
}

impl<T, U> TonicCodec for Codec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Grows + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = SizedDecoder<U>;

    fn encoder(&mut self) -> ProstEncoder<T> {
        ProstEncoder::default()
    }

    fn decoder(&mut self) -> SizedDecoder<U> {
        SizedDecoder(ProstDecoder::default())
    }
}

impl<U: Message + Grows + Default> Decoder for SizedDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        // The buffer holds the whole message in one piece.
        if is_excessive::<U>(bytes::Buf::chunk(buffer)) {
            return Err(Status::invalid_argument(Excessive.to_string()));
        }
        self.0.decode(buffer)
    }
}
