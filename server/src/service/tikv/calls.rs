//! The data requests, as the handlers see them: each has a context, becomes a command or a query, and can be refused.

use bytes::Bytes;
use proto::{convert, kvrpcpb as wire};
use types::{Answer, Command, Outcome, Query, Token};

use crate::{
    operator::Method,
    service::{limits::NO_ROOM_RETRY_AFTER, tikv::region_error::Refusal},
};

/// A response that can hold an error.
pub(crate) trait Response: Default + Send + 'static {
    fn refused(refusal: Refusal) -> Self;

    fn set_token(&mut self, token: Token);
}

/// A request that changes data.
pub(crate) trait Write: Sized + Send {
    type Response: Response + TryFrom<Outcome, Error = convert::Error>;

    /// The name of the method, also in metrics.
    const NAME: &'static str;
    const METHOD: Method;

    fn take_context(&mut self) -> Option<wire::Context>;

    fn command(self) -> convert::Result<Command>;
}

/// A request that reads data.
pub(crate) trait Read: Sized + Send {
    type Response: Response + TryFrom<Answer, Error = convert::Error>;

    /// The name of the method, also in metrics.
    const NAME: &'static str;
    const METHOD: Method;

    fn take_context(&mut self) -> Option<wire::Context>;

    fn query(self) -> convert::Result<Query>;
}

/// `with_text`: the response has a field for errors that are no region errors.
macro_rules! response {
    ($response:ident with_text) => {
        impl Response for wire::$response {
            fn refused(refusal: Refusal) -> Self {
                match refusal {
                    Refusal::Region(error) => {
                        wire::$response { region_error: Some(error), ..Default::default() }
                    }
                    Refusal::Text(error) | Refusal::Final(error) => {
                        wire::$response { error, ..Default::default() }
                    }
                }
            }

            fn set_token(&mut self, token: Token) {
                self.sheaf_token = Some(Box::new(token.into()));
            }
        }
    };
    ($response:ident without_text) => {
        impl Response for wire::$response {
            fn refused(refusal: Refusal) -> Self {
                let region_error = Some(refusal.into_region_error());
                wire::$response { region_error, ..Default::default() }
            }

            fn set_token(&mut self, token: Token) {
                self.sheaf_token = Some(Box::new(token.into()));
            }
        }
    };
}

macro_rules! calls {
    ($($method:ident: $kind:ident $request:ident => $response:ident, $text:ident $(, in $arm:ident)?;)*) => {$(
        response!($response $text);
        call!($kind $method $request $response);
    )*};
}

macro_rules! call {
    (write $method:ident $request:ident $response:ident) => {
        impl Write for wire::$request {
            type Response = wire::$response;
            const NAME: &'static str = stringify!($method);
            const METHOD: Method = Method::$request;

            fn take_context(&mut self) -> Option<wire::Context> {
                self.context.take()
            }

            fn command(self) -> convert::Result<Command> {
                self.try_into()
            }
        }
    };
    (read $method:ident $request:ident $response:ident) => {
        impl Read for wire::$request {
            type Response = wire::$response;
            const NAME: &'static str = stringify!($method);
            const METHOD: Method = Method::$request;

            fn take_context(&mut self) -> Option<wire::Context> {
                self.context.take()
            }

            fn query(self) -> convert::Result<Query> {
                self.try_into()
            }
        }
    };
}

proto::data_methods!(calls);

/// Returns whether a client wants to know the state that its answer shows. Other clients get TiKV's answers, byte for byte.
pub(crate) fn wants_token(context: Option<&wire::Context>) -> bool {
    context.is_some_and(|context| context.sheaf_token.is_some())
}

/// Returns the response to a write.
pub(crate) fn written<W: Write>(result: Result<Outcome, Refusal>, token: Option<Token>) -> W::Response {
    respond(result, token)
}

/// Returns the response to a read.
pub(crate) fn answered<R: Read>(result: Result<Answer, Refusal>, token: Option<Token>) -> R::Response {
    respond(result, token)
}

fn respond<T, R>(result: Result<T, Refusal>, token: Option<Token>) -> R
where
    R: Response + TryFrom<T, Error = convert::Error>,
{
    let response =
        result.and_then(|answer| R::try_from(answer).map_err(|error| Refusal::text(error.to_string())));
    match response {
        Ok(mut response) => {
            token.into_iter().for_each(|token| response.set_token(token));
            response
        }
        Err(refusal) => R::refused(refusal),
    }
}

/// Returns the error for an answer that cannot be kept until the client has read it.
pub(crate) fn no_room() -> store::Error {
    let reason = "too many answers wait for their clients on this store";
    store::Error::Busy { reason, retry_after: NO_ROOM_RETRY_AFTER }
}

/// Returns the bytes that an answer takes as a response: keys, values, and the messages around them.
pub(crate) fn answer_bytes(answer: &Answer) -> usize {
    match answer {
        Answer::Value(value) => value.as_ref().map_or(0, Bytes::len),
        Answer::Pairs(pairs) => {
            pairs.iter().map(|(key, value)| key.len() + value.len() + size_of::<wire::KvPair>()).sum()
        }
        Answer::Ttl(_) | Answer::Checksum { .. } => 0,
    }
}
