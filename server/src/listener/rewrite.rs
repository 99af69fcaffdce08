//! The messages that a service cannot take as they arrive: compressed ones, and batches above the limit of a message.
//!
//! The length before such a message does not tell its memory. So the store unpacks and trims it ([`proto::trim`]) while it
//! arrives, reserves memory for each part that stays, and then hands the service a plain message. Other messages pass.

use std::{
    collections::VecDeque,
    io::{self, Write},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use axum::body::{Bytes, HttpBody};
use bytes::Buf;
use flate2::write::GzDecoder;
use http_body::Frame;
use proto::{
    batch::Unreadable,
    trim::{SPARE_BYTES, Trimmer},
};
use store::Account;
use tonic::Status;
use transport::REQUEST_BYTES_MAX;

use super::{
    memory::{ConnectionMemory, HeldBytes},
    requests::PREFIX_BYTES,
};

/// The memory of gzip's window and buffers.
pub(super) const UNPACKER_BYTES: usize = 96 << 10;

/// The most bytes of a batch before it is trimmed. client-go sends up to 128 requests, and a write has up to 6 MiB.
const BATCH_BYTES_MAX: usize = 1 << 30;

/// The size of the parts in which a message is kept, so that it needs no second copy while it grows or leaves.
const PART_BYTES: usize = 256 << 10;

/// The steps after which a request yields its thread. A step unpacks about 32 KiB, or trims one frame.
const STEPS_PER_TURN: usize = 16;

/// The properties of a call that decide which of its messages are rewritten.
#[derive(Clone, Copy, Debug)]
pub(super) struct Form {
    pub(super) is_gzip: bool,
    pub(super) is_batch: bool,
}

/// The body of a gRPC request.
pub(super) struct RewrittenBody<B> {
    body: B,
    form: Form,
    memory: Arc<ConnectionMemory>,
    /// The rest of the last frame.
    input: Bytes,
    stage: Stage,
}

enum Stage {
    /// The prefix of the next message, as far as it has come.
    Prefix(Vec<u8>),
    /// The service takes the message as it is.
    Passing {
        missing_bytes: usize,
    },
    Gathering(Box<Gathering>),
    /// The service takes the rewritten message. When it asks for more, it has decoded that.
    Leaving {
        parts: VecDeque<Bytes>,
        _held: HeldBytes,
    },
}

/// A message that is being rewritten.
struct Gathering {
    missing_bytes: usize,
    unpacker: Option<GzDecoder<Vec<u8>>>,
    plain: Plain,
}

/// The unpacked bytes of a message.
struct Plain {
    trimmer: Option<Trimmer>,
    seen_bytes: usize,
    held: HeldBytes,
    held_bytes: usize,
    parts: VecDeque<Bytes>,
    last_part: Vec<u8>,
}

impl<B> RewrittenBody<B> {
    pub(super) fn new(body: B, form: Form, memory: Arc<ConnectionMemory>) -> RewrittenBody<B> {
        RewrittenBody { body, form, memory, input: Bytes::new(), stage: Stage::Prefix(Vec::new()) }
    }

    fn needs_input(&self) -> bool {
        match &self.stage {
            Stage::Prefix(_) | Stage::Passing { .. } => self.input.is_empty(),
            Stage::Gathering(gathering) => self.input.is_empty() && gathering.missing_bytes > 0,
            Stage::Leaving { .. } => false,
        }
    }

    /// Works on some of the input. Returns the next bytes for the service, if there are any.
    fn step(&mut self) -> Result<Option<Bytes>, Status> {
        match &mut self.stage {
            Stage::Prefix(begun) => {
                let prefix = if let (true, Some(whole)) = (begun.is_empty(), self.input.first_chunk()) {
                    *whole
                } else {
                    begun.push(self.input.get_u8());
                    let Some(&whole) = begun.first_chunk() else { return Ok(None) };
                    self.input = [&whole[..], &self.input].concat().into();
                    whole
                };
                self.begin(prefix);
            }
            Stage::Passing { missing_bytes } => {
                let passed = self.input.split_to(self.input.len().min(*missing_bytes));
                *missing_bytes -= passed.len();
                if *missing_bytes == 0 {
                    self.stage = Stage::Prefix(Vec::new());
                }
                return Ok(Some(passed));
            }
            Stage::Gathering(gathering) if gathering.missing_bytes > 0 => gathering.take(&mut self.input)?,
            Stage::Gathering(gathering) => {
                let parts = gathering.finish()?;
                let held = std::mem::replace(&mut gathering.plain.held, self.memory.hold(Account::Requests));
                self.stage = Stage::Leaving { parts, _held: held };
            }
            Stage::Leaving { parts, .. } => match parts.pop_front() {
                Some(part) => return Ok(Some(part)),
                None => self.stage = Stage::Prefix(Vec::new()),
            },
        }
        Ok(None)
    }

    /// Chooses the way of the message with which the input begins.
    fn begin(&mut self, [flag, length @ ..]: [u8; PREFIX_BYTES]) {
        let message_bytes = u32::from_be_bytes(length) as usize;
        let is_packed = self.form.is_gzip && flag == 1;
        let is_large_batch = self.form.is_batch && flag == 0 && message_bytes > REQUEST_BYTES_MAX;
        if !is_packed && !is_large_batch {
            self.stage = Stage::Passing { missing_bytes: PREFIX_BYTES + message_bytes };
            return;
        }
        self.input.advance(PREFIX_BYTES);
        let plain = Plain {
            trimmer: self.form.is_batch.then(Trimmer::default),
            seen_bytes: 0,
            held: self.memory.hold(Account::Requests),
            held_bytes: 0,
            parts: VecDeque::new(),
            last_part: Vec::new(),
        };
        let unpacker = is_packed.then(|| GzDecoder::new(Vec::new()));
        self.stage = Stage::Gathering(Box::new(Gathering { missing_bytes: message_bytes, unpacker, plain }));
    }
}

impl<B: HttpBody<Data = Bytes, Error = Status> + Unpin> HttpBody for RewrittenBody<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        for _ in 0..STEPS_PER_TURN {
            if !this.needs_input() {
                match this.step().transpose() {
                    Some(result) => return Poll::Ready(Some(result.map(Frame::data))),
                    None => continue,
                }
            }
            let frame = ready!(Pin::new(&mut this.body).poll_frame(context)).transpose()?;
            match frame.map(Frame::into_data) {
                Some(Ok(input)) => this.input = input,
                Some(Err(_)) | None if !matches!(&this.stage, Stage::Prefix(begun) if begun.is_empty()) => {
                    return Poll::Ready(Some(Err(Status::internal("the request ends within a message"))));
                }
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => return Poll::Ready(None),
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl Gathering {
    /// Takes some bytes from the beginning of `input`.
    fn take(&mut self, input: &mut Bytes) -> Result<(), Status> {
        let mut taken_bytes = input.len().min(self.missing_bytes);
        if let Some(unpacker) = &mut self.unpacker {
            // One call fills at most gzip's own buffer, however well the bytes are packed.
            taken_bytes = unpacker.write(&input[..taken_bytes]).map_err(|error| not_gzip(&error))?;
            if taken_bytes == 0 {
                return Err(not_gzip(&io::Error::other("bytes follow its end")));
            }
            self.plain.add(unpacker.get_ref())?;
            unpacker.get_mut().clear();
        } else {
            self.plain.add(&input[..taken_bytes])?;
        }
        input.advance(taken_bytes);
        self.missing_bytes -= taken_bytes;
        Ok(())
    }

    /// Returns the plain message, with its prefix.
    fn finish(&mut self) -> Result<VecDeque<Bytes>, Status> {
        if let Some(unpacker) = self.unpacker.take() {
            self.plain.add(&unpacker.finish().map_err(|error| not_gzip(&error))?)?;
        }
        self.plain.trimmer.iter().try_for_each(Trimmer::finish).map_err(unreadable)?;
        let mut parts = std::mem::take(&mut self.plain.parts);
        parts.push_back(std::mem::take(&mut self.plain.last_part).into());
        let length =
            u32::try_from(parts.iter().map(Bytes::len).sum::<usize>()).expect("it is within the limit");
        parts.push_front([&[0], &length.to_be_bytes()[..]].concat().into());
        Ok(parts)
    }
}

impl Plain {
    fn add(&mut self, bytes: &[u8]) -> Result<(), Status> {
        self.seen_bytes += bytes.len();
        let bytes_max = if self.trimmer.is_some() { BATCH_BYTES_MAX } else { REQUEST_BYTES_MAX };
        if self.seen_bytes > bytes_max {
            let text = format!("the unpacked message has more than {bytes_max} bytes: send smaller ones");
            return Err(Status::resource_exhausted(text));
        }
        if let Some(trimmer) = &mut self.trimmer {
            let reserve = |bytes| {
                let fits =
                    self.held_bytes + bytes <= REQUEST_BYTES_MAX - SPARE_BYTES && self.held.grow(bytes);
                self.held_bytes += if fits { bytes } else { 0 };
                fits
            };
            trimmer.feed(bytes, &mut self.last_part, reserve).map_err(unreadable)?;
        } else if self.held.grow(bytes.len()) {
            self.last_part.extend_from_slice(bytes);
        } else {
            return Err(Status::unavailable(
                "the store is busy: it has no memory to decompress the request now",
            ));
        }
        if self.last_part.len() >= PART_BYTES {
            self.parts.push_back(std::mem::take(&mut self.last_part).into_boxed_slice().into());
        }
        Ok(())
    }
}

fn not_gzip(error: &io::Error) -> Status {
    Status::internal(format!("the compressed message is not valid gzip: {error}"))
}

fn unreadable(reason: Unreadable) -> Status {
    Status::invalid_argument(reason.to_string())
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use flate2::{Compression, write::GzEncoder};
    use futures::{FutureExt, StreamExt, stream};
    use tonic::Code;

    use super::{
        super::requests::{ArrivingBody, Messages},
        *,
    };

    fn framed(flag: u8, message: &[u8]) -> Vec<u8> {
        [&[flag], &u32::try_from(message.len()).unwrap().to_be_bytes()[..], message].concat()
    }

    fn gzip(message: &[u8]) -> Vec<u8> {
        let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
        packer.write_all(message).unwrap();
        packer.finish().unwrap()
    }

    fn body(bytes: &[u8], part_bytes: usize, memory: &Arc<ConnectionMemory>) -> Body {
        let parts: Vec<_> = bytes.chunks(part_bytes).map(|part| Ok::<_, Status>(part.to_vec())).collect();
        let (body, held) = (Body::from_stream(stream::iter(parts)), memory.hold(Account::Requests));
        let form = Form { is_gzip: true, is_batch: false };
        Body::new(RewrittenBody::new(ArrivingBody::new(body, Messages::Many, held), form, Arc::clone(memory)))
    }

    async fn read(body: Body) -> Result<Bytes, Code> {
        axum::body::to_bytes(body, usize::MAX).await.map_err(|error| Status::from_error(error.into()).code())
    }

    #[tokio::test]
    async fn packed_and_plain_messages_come_out_plain_however_they_are_cut() {
        let (memory, long) = (ConnectionMemory::for_tests(8 << 20), vec![7; 2_000]);
        let sent = [framed(0, b"a"), framed(1, &gzip(&long)), framed(0, b""), framed(1, &gzip(b""))].concat();
        let expected = [framed(0, b"a"), framed(0, &long), framed(0, b""), framed(0, b"")].concat();
        for part_bytes in 1..=sent.len() {
            assert_eq!(
                read(body(&sent, part_bytes, &memory)).await,
                Ok(expected.clone().into()),
                "{part_bytes}"
            );
        }
    }

    #[tokio::test]
    async fn corrupt_gzip_is_refused() {
        let (memory, whole) = (ConnectionMemory::for_tests(8 << 20), gzip(b"some text"));
        let cut = (0..whole.len()).map(|length| framed(1, &whole[..length]));
        let mut wrong_sum = whole.clone();
        wrong_sum[whole.len() - 8] ^= 1;
        let unfinished = framed(1, &whole)[..20].to_vec();
        for sent in cut.chain([framed(1, &wrong_sum), framed(1, &[&whole, &b"x"[..]].concat()), unfinished]) {
            assert_eq!(read(body(&sent, 9, &memory)).await, Err(Code::Internal), "{sent:?}");
        }
    }

    #[tokio::test]
    async fn the_unpacked_bytes_are_reserved_until_the_service_asks_for_more() {
        // The connection may reserve 1 MiB, beside 256 KiB of its own.
        let (memory, sent) = (ConnectionMemory::for_tests(8 << 20), framed(1, &gzip(&vec![0; 900 << 10])));
        let mut first = body(&sent, 1_000, &memory).into_data_stream();
        assert_eq!(first.next().await.unwrap().unwrap().len(), PREFIX_BYTES);
        assert_eq!(read(body(&sent, 1_000, &memory)).await, Err(Code::Unavailable));
        while first.next().now_or_never().flatten().is_some() {}
        assert!(read(body(&sent, 1_000, &memory)).await.is_ok());
    }
}
