//! Conversions between generated messages and domain types. No other module knows both.
//!
//! Each subject has a file of its own. Conversions that can fail are a `TryFrom` with [`Error`]. They take their input
//! by value, and keys and values stay slices of the received bytes.

/// Implements both directions between a domain type and a message with the same name and the same fields.
macro_rules! same_fields {
    ($($name:ident { $($field:ident),* })*) => {$(
        impl From<$name> for wire::$name {
            fn from(value: $name) -> wire::$name {
                wire::$name { $($field: value.$field),* }
            }
        }

        impl From<wire::$name> for $name {
            fn from(value: wire::$name) -> $name {
                $name { $($field: value.$field),* }
            }
        }
    )*};
}

#[macro_use]
mod field;

mod backup;
mod command;
mod context;
mod error;
mod feed;
mod goal;
mod kvrpcpb;
mod metapb;
mod pin;
mod raft;
mod recovery;
mod region_command;
mod route;
mod scrub;
mod shortcut;
mod store;
mod txn;
mod vocabulary;

pub use command::{begins_with_load, check_command, decode_command, encode_command};
pub use context::{ApiVersion, RequestContext};
pub use error::{Error, Result, non_zero, required};
pub use field::{Field, all, is_set};
pub use raft::{PeerMessage, entries_behind};
pub use region_command::{decode_region_command, encode_region_command};
pub use store::{has_id, key_mode_of, store_state_of};
pub use txn::{Decoded, abort, decode_txn_response, txn_query_request, txn_request};
