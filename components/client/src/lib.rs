//! The client: it finds the region of a key, sends the request to its leader, and retries if that is safe.
//!
//! ```text
//!   kv::Client ──▶ core::Request ──▶ Send, LookUp, Wait, Finish
//!  (feature grpc)   │ pure: an event in, actions out     │
//!                   ▼                                    ▼
//!              core::RegionCache            grpc: one stream per store, placement
//! ```
//!
//! [`core`] makes all decisions. It knows no clock, socket, runtime or protobuf message, and the simulator drives it as it
//! is. The shell behind the feature `grpc` carries out the actions and decides nothing. The client must not know `store`. It
//! mirrors the store's errors in [`core::RegionError`], because nothing else of the store crosses the wire.
//!
//! Start with [`core::Request`]; the interface for applications is `Client`, and docs/manual/clients.md shows its use.
//! The types of our other crates that an application needs are exported here too.

#[cfg(feature = "grpc")]
mod checksum;
pub mod core;
mod error;
#[cfg(feature = "grpc")]
mod grpc;
#[cfg(feature = "grpc")]
mod keyspace;
#[cfg(feature = "grpc")]
mod kv;
pub mod limits;
#[cfg(feature = "grpc")]
mod loader;
#[cfg(feature = "grpc")]
mod plain;
#[cfg(feature = "grpc")]
mod txn;

pub use bytes::Bytes;
#[cfg(feature = "grpc")]
pub use net::{Flaw, Tls};

pub use crate::core::{
    ReadFrom, SessionOptions,
    txn::{CommitMode, TxnError, TxnOptions, TxnResult},
};
pub use error::{Cause, Error, Result};
#[cfg(feature = "grpc")]
pub use grpc::{Credentials, Options, Split, Watch};
#[cfg(feature = "grpc")]
pub use kv::{Checksum, Client, Session, Swap, Ttl, Write};
#[cfg(feature = "grpc")]
pub use loader::Loader;
#[cfg(feature = "grpc")]
pub use txn::{Heart, Transaction};
pub use types::{
    Answer, ClusterId, CompareAndSwap, Epoch, KeyMode, KeyRange, KeyspacePart, Outcome, Pair, PeerId,
    PeerIdentity, PeerRole, Region, RegionId, Scan, SessionRefusal, StoreId, WallTime,
    feed::{Change, Changes, Cursor, Edit, WatchError},
    txn::{KeyError, Timestamp},
};
