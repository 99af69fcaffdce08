//! Requests for clients' keys: their failures in words, and the repetition of writes.

use std::time::Duration;

use client::{Cause, Error, WatchError, core::RegionError, limits::REQUEST_TIMEOUT};
use tokio::time::{Instant, sleep};

use crate::{Code, Failure, Result};

/// The time for which a write of a long command is repeated, and the pause before each repetition.
const PATIENCE: Duration = Duration::from_secs(60);
const PATIENCE_PAUSE: Duration = Duration::from_millis(500);

/// Repeats a write while its cause may pass, for longer than the client does by itself.
pub(crate) async fn patiently<T>(
    action: &str,
    mut write: impl AsyncFnMut() -> client::Result<T>,
) -> Result<T> {
    let mut waited = Duration::ZERO;
    loop {
        let began = Instant::now();
        let error = match write().await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        // Only progress makes an attempt longer than that.
        waited += began.elapsed().min(REQUEST_TIMEOUT) + PATIENCE_PAUSE;
        if waited >= PATIENCE || !failure(action, &Error::Failed(error.cause().clone())).may_pass() {
            return Err(failure(action, &error));
        }
        sleep(PATIENCE_PAUSE).await;
    }
}

impl From<WatchError> for Failure {
    fn from(error: WatchError) -> Failure {
        match error {
            WatchError::FellBehind(text) => Failure::new(Code::FellBehind, text)
                .hint("discard the cursor and your copy of the keys, and watch again with --scan"),
            WatchError::NoFeed(text) => Failure::new(Code::NotFound, text),
            WatchError::Refused(text) => Failure::new(Code::Refused, text),
            WatchError::Unavailable(text) => {
                Failure::new(Code::Unavailable, text).hint("look at `sheaf status`")
            }
        }
    }
}

pub(crate) fn failure(action: &str, error: &Error) -> Failure {
    let action = format!("could not {action}");
    if error.is_undetermined() {
        return Failure::new(Code::Failed, action).because(error).hint("look with `sheaf key get`");
    }
    match error.cause() {
        cause @ Cause::Refused(_) if cause.is_conflict() => Failure::new(Code::Unavailable, action)
            .because(cause)
            .hint("repeat the command; `sheaf lock list` shows the transactions in the way"),
        cause @ (Cause::Refused(_)
        | Cause::Region(RegionError::EntryTooLarge { .. } | RegionError::Session(_))) => {
            Failure::new(Code::Refused, action).because(cause)
        }
        // The client has repeated the request for as long as it may.
        cause @ (Cause::Region(_) | Cause::NotSent(_) | Cause::Unanswered(_) | Cause::Placement(_)) => {
            Failure::new(Code::Unavailable, action)
                .because(cause)
                .hint("`sheaf status` says whether every region serves")
        }
        cause @ Cause::Malformed(_) => Failure::new(Code::Failed, action).because(cause),
    }
}

#[cfg(test)]
mod tests {
    use client::{KeyError, TxnError};

    use super::*;

    #[test]
    fn a_conflict_may_pass_and_another_refusal_does_not() {
        let code = |error: KeyError| failure("write", &TxnError::from(error).into()).code();
        assert_eq!(code(KeyError::LockNotFound { key: "a".into() }), Code::Unavailable);
        assert_eq!(code(KeyError::Exists { key: "a".into() }), Code::Refused);
    }
}
