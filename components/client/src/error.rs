//! The errors of requests.

use crate::core::RegionError;

/// The reason why a request has no result. The variants tell the caller whether a write may have happened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The write did not happen, and the client has ended its retries.
    #[error("failed: {0}")]
    Failed(Cause),
    /// No attempt left the client, because no store, or no placement, could be reached in time. The write did not
    /// happen.
    #[error("timed out before sending: {0}")]
    TimedOutBeforeSending(Cause),
    /// The write may have happened. If it spans several regions, this may be so in some of them only.
    #[error("it is not known whether the write happened: {0}")]
    Undetermined(Cause),
}

impl Error {
    /// Returns whether the write may have happened.
    #[must_use]
    pub fn is_undetermined(&self) -> bool {
        matches!(self, Error::Undetermined(_))
    }

    /// Returns the result of the last attempt.
    #[must_use]
    pub fn cause(&self) -> &Cause {
        match self {
            Error::Failed(cause) | Error::TimedOutBeforeSending(cause) | Error::Undetermined(cause) => cause,
        }
    }
}

/// The reason why an attempt failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// The store answered with a region error.
    #[error(transparent)]
    Region(RegionError),
    /// The store refused the request, with this text.
    #[error("the store refused the request: {0}")]
    Refused(String),
    /// The request did not leave, because there is no connection to the store.
    #[error("not sent: {0}")]
    NotSent(String),
    /// The request left, and no answer arrived.
    #[error("no answer: {0}")]
    Unanswered(String),
    /// Placement did not return the region of the key, or the address of its store.
    #[error("look up the region: {0}")]
    Placement(String),
    /// The answer does not fit the request.
    #[error("the answer does not fit the request: {0}")]
    Malformed(&'static str),
}

impl Cause {
    /// The end of a refusal's text that marks a conflict. A variant of its own would break the matches of applications.
    const CONFLICT: &str = "; a retry may succeed";

    /// Returns the refusal of a request that met another transaction.
    pub(crate) fn conflict(error: &crate::KeyError) -> Cause {
        Cause::Refused(format!("{error}{}", Cause::CONFLICT))
    }

    /// Returns whether another transaction was in the way. Unlike other refusals, this one may pass.
    #[must_use]
    pub fn is_conflict(&self) -> bool {
        matches!(self, Cause::Refused(text) if text.ends_with(Cause::CONFLICT))
    }
}

pub type Result<T> = std::result::Result<T, Error>;
