//! The data requests, as the handlers see them: each has a context, becomes a command or a query, and can be refused.

use bytes::Bytes;
use proto::{convert, key_codec::decode_outcome, kvrpcpb as wire};
use types::{Answer, Command, KeyRange, Outcome, Query, Token, txn::TxnOutcome};

use crate::{
    service::{limits::NO_ROOM_RETRY_AFTER, tikv::region_error::Refusal},
    stats::requests::Method,
};

/// A response that can hold an error.
pub(crate) trait Response: Default + Send + 'static {
    fn refused(refusal: Refusal) -> Self;

    /// Names the state that the response shows. Only a raw response can.
    fn set_token(&mut self, _: Token) {}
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

/// Implements [`Response`] for one of the forms of [`proto::data_methods`].
macro_rules! response {
    ($response:ident with_error) => {
        response!($response, |text| error: Some(Box::new(convert::abort(text))));
    };
    ($response:ident with_errors) => {
        response!($response, |text| errors: vec![convert::abort(text)]);
    };
    ($response:ident with_abort) => {
        response!($response, |text| error: text);
    };
    // Some clients look only at the pairs.
    ($response:ident with_pairs) => {
        response!($response, |text|
            error: Some(Box::new(convert::abort(text.clone()))),
            pairs: vec![wire::KvPair { error: Some(Box::new(convert::abort(text))), ..Default::default() }]
        );
    };
    ($response:ident, |$text:ident| $($field:ident: $value:expr),*) => {
        impl Response for wire::$response {
            fn refused(refusal: Refusal) -> Self {
                match refusal {
                    Refusal::Region(error) => wire::$response { region_error: Some(error), ..Default::default() },
                    Refusal::Text($text) | Refusal::Final($text) => wire::$response { $($field: $value,)* ..Default::default() },
                }
            }
        }
    };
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
        call!($kind $method $request $response $text);
    )*};
}

/// Takes the context out of a read. That of a transaction stays too, because it names the locks to pass.
macro_rules! context_of {
    ($request:ident with_text) => {
        $request.context.take()
    };
    ($request:ident without_text) => {
        $request.context.take()
    };
    ($request:ident $form:ident) => {
        $request.context.clone()
    };
}

macro_rules! call {
    (finish $($rest:ident)*) => {
        call!(write $($rest)*);
    };
    (write $method:ident $request:ident $response:ident $form:ident) => {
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
    (read $method:ident $request:ident $response:ident $form:ident) => {
        impl Read for wire::$request {
            type Response = wire::$response;
            const NAME: &'static str = stringify!($method);
            const METHOD: Method = Method::$request;

            fn take_context(&mut self) -> Option<wire::Context> {
                context_of!(self $form)
            }

            fn query(self) -> convert::Result<Query> {
                self.try_into()
            }
        }
    };
}

proto::data_methods!(calls);

/// The stream has its largest requests in boxes.
impl<W: Write> Write for Box<W> {
    type Response = W::Response;
    const NAME: &'static str = W::NAME;
    const METHOD: Method = W::METHOD;

    fn take_context(&mut self) -> Option<wire::Context> {
        (**self).take_context()
    }

    fn command(self) -> convert::Result<Command> {
        (*self).command()
    }
}

/// Returns whether a client wants to know the state that its answer shows. Other clients get TiKV's answers, byte for byte.
pub(crate) fn wants_token(context: Option<&wire::Context>) -> bool {
    context.is_some_and(|context| context.sheaf_token.is_some())
}

/// Returns an outcome as its client sees it. `own` has the keys that the client may use, and is empty if it may use all.
pub(crate) fn for_client(outcome: Outcome, own: &[KeyRange]) -> Outcome {
    let mut outcome = decode_outcome(outcome);
    if let Outcome::Txn(outcome) = &mut outcome
        && !own.is_empty()
    {
        // The other transactions of a deadlock may have wider rights.
        if let TxnOutcome::Locking(locking) = &mut **outcome {
            locking.wait_chain.retain(|wait| own.iter().any(|range| range.contains_key(&wait.key)));
        }
        outcome.change_keys(&|key| hide_foreign(key, own));
    }
    outcome
}

/// Returns a decoded answer as its client sees it. `own` is that of [`for_client`].
pub(crate) fn answer_for_client(mut answer: Answer, own: &[KeyRange]) -> Answer {
    if let Answer::Txn(answer) = &mut answer
        && !own.is_empty()
    {
        answer.change_keys(&|key| hide_foreign(key, own));
    }
    answer
}

/// Cuts a foreign key, which a lock may name as its primary or a secondary, to the part that it shares with a prefix of the client.
/// That keeps its keyspace, and is foreign too, so a request for it is refused like one for the whole key.
fn hide_foreign(key: &mut Bytes, own: &[KeyRange]) {
    if !own.iter().any(|range| range.contains_key(key)) {
        let shared = |range: &KeyRange| {
            range.start_key.iter().zip(&*key).take_while(|(one, other)| one == other).count()
        };
        key.truncate(own.iter().map(shared).max().unwrap_or(0));
    }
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
        Answer::Txn(answer) => answer.size_bytes(),
        Answer::Ttl(_) | Answer::Checksum { .. } => 0,
    }
}

#[cfg(test)]
mod tests {
    use types::{
        memcomparable::encode_key,
        txn::{KeyError, KeyWait, Locking, Timestamp},
    };

    use super::*;

    #[test]
    fn a_deadlock_shows_a_client_only_the_keys_that_it_may_use() {
        let wait = |key: &str| KeyWait {
            waiter: Timestamp(1),
            holder: Timestamp(1),
            key: encode_key(key.as_bytes()),
        };
        let outcome = Outcome::from(TxnOutcome::Locking(Locking {
            result: Err(KeyError::Deadlock { key: encode_key(b"shop/a"), holder: Timestamp(1) }),
            is_forced: false,
            conflict_ts: Timestamp::ZERO,
            wait_chain: vec![wait("tax/a"), wait("shop/a")],
        }));
        for (own, shows_all) in [(vec![], true), (vec![KeyRange::with_prefix(b"shop/")], false)] {
            let response =
                written::<wire::PessimisticLockRequest>(Ok(for_client(outcome.clone(), &own)), None);
            assert_eq!(format!("{response:?}").contains("tax/a"), shows_all);
        }
    }
}
