//! The refusals of invalid commands.

use crate::limits::{COMMAND_BYTES_MAX, KEY_BYTES_MAX, STORED_KEY_BYTES_MAX};

/// The reason to refuse a command before it is proposed. The text tells the sender what to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// An empty key of a placement row, or of a transaction, whose stored keys are encoded.
    #[error("a key is empty: give each key at least one byte")]
    EmptyKey,
    #[error("a key has {size_bytes} bytes, and {KEY_BYTES_MAX} are allowed: shorten it, or use a hash of it")]
    KeyTooLong { size_bytes: usize },
    #[error(
        "the command has {size_bytes} bytes, and {COMMAND_BYTES_MAX} are allowed: \
         divide the batch into smaller ones, or the value over several keys"
    )]
    TooLarge { size_bytes: usize },
    /// The fields of a transaction's command contradict one another.
    #[error("{0}")]
    Txn(&'static str),
}

/// Checks that a key can be stored. The server has checked the length that it has for its user.
pub(crate) fn check_key(key: &[u8]) -> Result<(), Invalid> {
    match key.len() {
        0..=STORED_KEY_BYTES_MAX => Ok(()),
        size_bytes => Err(Invalid::KeyTooLong { size_bytes }),
    }
}

/// Checks a key of placement or of a transaction. Only a raw key may be empty as it is stored.
pub(crate) fn check_nonempty_key(key: &[u8]) -> Result<(), Invalid> {
    if key.is_empty() { Err(Invalid::EmptyKey) } else { check_key(key) }
}
