//! All messages on the network and on disk, and their conversions to domain types.
//!
//! The .proto files are beside `src`: our own formats (`vocabulary`, `raft`, `command`, `txn`, `disk`, `placement`, `admin`)
//! and the public protocol of TiKV's clients (`tikv/*`). `build.rs` generates the modules below; the feature
//! `grpc` adds the clients and servers of the services. [`convert`] turns messages into domain types and refuses
//! malformed ones, so that the code behind it needs no protobuf type.
//!
//! A message that is small on the wire may be large in memory. [`size`] computes its size before it is decoded, and the
//! services refuse messages that are too large.
//!
//! This crate must not know the purpose of a message: it has no routing, no checks against state, and no I/O.
//!
//! Start with [`convert`].

pub mod batch;
#[cfg(feature = "grpc")]
pub mod checksum;
#[cfg(feature = "grpc")]
mod codec;
pub mod convert;
mod fields;
mod generated;
pub mod key_codec;
pub mod size;
pub mod trim;

pub use generated::{
    errorpb, etcdserverpb, keyspacepb, kvrpcpb, meta_storagepb, metapb, pdpb,
    sheaf::{
        admin::v1 as admin, changes::v1 as changes, command::v1 as command, disk::v1 as disk,
        placement::v1 as placement, raft::v1 as raft, vocabulary::v1 as vocabulary,
    },
    tikvpb,
};

pub use prost::Message;
#[cfg(feature = "grpc")]
pub use tonic_health::pb as health;

/// The .proto files as an encoded `FileDescriptorSet`, for gRPC's reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// The metadata key with which a store tells a client that its writes must carry no session, except under a [`SESSION_HOLDER`].
pub const NO_SESSIONS: &str = "sheaf-no-sessions";

/// The metadata key with the [holder](types::SessionStamp::holder) of the sessions of a client that is limited to prefixes.
pub const SESSION_HOLDER: &str = "sheaf-session-holder";

/// The metadata key with which a store says that it has begun none of the unanswered requests of a call.
pub const NOT_BEGUN: &str = "sheaf-not-begun";

/// The metadata key with which a client of `BatchCommands` asks for empty answers while a large request arrives.
pub const WANTS_PROGRESS: &str = "sheaf-wants-progress";

/// The metadata key with which Sheaf's client names itself. A store guards the transactions of every other caller.
pub const OWN_CLIENT: &str = "sheaf-client";

/// The metadata key with which a store tells a client the form of the cluster's keys.
pub const KEY_MODE: &str = "sheaf-keys";

/// The metadata key with which a store says that it is opening its data, and will serve after that.
pub const OPENING: &str = "sheaf-opening";

/// The metadata key with a cluster's id. A store refuses a call that names another cluster, and names its own in every answer.
pub const CLUSTER_ID: &str = "sheaf-cluster-id";

/// The metadata key that marks such a refusal, so that the caller can ask at another address.
pub const OTHER_CLUSTER: &str = "sheaf-other-cluster";
