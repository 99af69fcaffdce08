//! The errors of conversions.

use std::convert::Infallible;

use types::ConfigurationError;

pub type Result<T> = std::result::Result<T, Error>;

/// The reason to refuse a message. Its sender gets the text.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Error {
    /// The bytes do not encode a message.
    #[error("malformed message: {0}")]
    Undecodable(#[from] prost::DecodeError),
    /// A required field is missing, or is zero if zero means "missing".
    #[error("{message} without {field}")]
    Missing {
        message: &'static str,
        /// The field, or the oneof in which no known field is set.
        field: &'static str,
    },
    /// A number that is not part of the enum. The message comes from a newer version, or is corrupt.
    #[error("{message} with unknown {field} {number}")]
    UnknownNumber { message: &'static str, field: &'static str, number: i64 },
    /// Two fields contradict each other.
    #[error("{message}: {reason}")]
    Inconsistent { message: &'static str, reason: &'static str },
    /// The Raft configuration is invalid.
    #[error("configuration: {0}")]
    Configuration(#[from] ConfigurationError),
    /// The request names a column family other than the default one.
    #[error("column family \"{0}\" does not exist: only \"default\" does")]
    ColumnFamily(String),
    /// The number of TTLs is neither zero, nor one for all pairs, nor one for each pair.
    #[error("{ttl_count} TTLs for {pair_count} pairs: send none, one for all, or one for each")]
    TtlCount { ttl_count: usize, pair_count: usize },
    /// The answer is of another kind than the response needs. This is a defect of the caller.
    #[error("the answer does not fit {response}")]
    OtherAnswer { response: &'static str },
}

impl From<Infallible> for Error {
    fn from(never: Infallible) -> Error {
        match never {}
    }
}

/// Returns the message in the field, or the error that it is not there.
pub fn required<T>(value: Option<T>, message: &'static str, field: &'static str) -> Result<T> {
    value.ok_or(Error::Missing { message, field })
}

/// Returns the number in the field, or the error that it is zero.
pub fn non_zero(value: u64, message: &'static str, field: &'static str) -> Result<u64> {
    if value == 0 { Err(Error::Missing { message, field }) } else { Ok(value) }
}
