//! The ends of waiting requests for which no work is done.
//!
//! A client that has left, or that has stopped waiting, has no use for an answer. Its requests are dropped wherever
//! they are taken out of a queue, before they cost a log entry or an engine read. A write that is in the log is never
//! dropped: it happens, and its answer says so.

use std::time::Duration;

use types::Instant;

use crate::{admission::policy::awaited_until, error::Error, request::Responder};

/// Returns whether the client of a request that came at `arrived` still waits at `now`.
pub(crate) fn is_awaited<T>(
    responder: &Responder<T>,
    timeout: Option<Duration>,
    arrived: Instant,
    now: Instant,
) -> bool {
    !responder.has_left() && now < awaited_until(arrived, timeout)
}

/// Refuses requests that have waited for too long, or would. Nothing was done for them.
pub(crate) fn refuse_late<T>(responders: impl IntoIterator<Item = Responder<T>>, error: &Error) {
    let mut count = 0;
    for responder in responders {
        responder.reply(Err(error.clone()));
        count += 1;
    }
    metrics::counter!(telemetry::names::REQUESTS_DROPPED, "reason" => "late").increment(count);
}

/// Drops a request whose client no longer waits. Nothing was done for it.
pub(crate) fn drop_request<T>(responder: Responder<T>) {
    metrics::counter!(telemetry::names::REQUESTS_DROPPED, "reason" => "not_awaited").increment(1);
    responder.reply(Err(Error::busy("the client has disconnected or timed out")));
}
