//! The fields of etcd's messages that the driver uses, under their numbers in version 3 of its API.

use bytes::Bytes;
use prost::Message;

/// A request without fields, or an answer whose fields do not matter.
#[derive(Clone, Message)]
pub(super) struct Nothing {}

/// A request to read or delete a key, or a range of keys.
#[derive(Clone, Message)]
pub(super) struct Range {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    /// Empty means only `key`, and a zero byte means no end.
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) end_key: Bytes,
    /// Zero in a request to delete.
    #[prost(int64, tag = "3")]
    pub(super) limit: i64,
    /// Zero is the present one.
    #[prost(int64, tag = "4")]
    pub(super) revision: i64,
}

#[derive(Clone, Message)]
pub(crate) struct RangeAnswer {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<Header>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) pairs: Vec<KeyValue>,
    #[prost(bool, tag = "3")]
    pub(crate) has_more: bool,
}

#[derive(Clone, Message)]
pub(crate) struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    /// That of its last change.
    #[prost(int64, tag = "3")]
    pub(crate) revision: i64,
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) value: Bytes,
    #[prost(int64, tag = "6")]
    pub(crate) lease: i64,
}

#[derive(Clone, Message)]
pub(super) struct Put {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) value: Bytes,
    #[prost(int64, tag = "3")]
    pub(super) lease: i64,
}

#[derive(Clone, Message)]
pub(super) struct Transaction {
    #[prost(message, optional, tag = "1")]
    pub(super) condition: Option<Equals>,
    #[prost(message, repeated, tag = "2")]
    pub(super) then: Vec<Step>,
    #[prost(message, optional, tag = "3")]
    pub(super) otherwise: Option<Step>,
}

/// The condition that the version of a key, or its value, equals the one that is present here.
#[derive(Clone, Message)]
pub(super) struct Equals {
    /// Zero for the version, [`Equals::VALUE`] for the value.
    #[prost(int32, tag = "2")]
    pub(super) subject: i32,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) key: Bytes,
    /// Zero is the version of an absent key.
    #[prost(int64, optional, tag = "4")]
    pub(super) version: Option<i64>,
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub(super) value: Option<Bytes>,
}

impl Equals {
    pub(super) const VALUE: i32 = 3;
}

/// A request in a transaction. One field is present.
#[derive(Clone, Message)]
pub(super) struct Step {
    #[prost(message, optional, tag = "1")]
    pub(super) get: Option<Range>,
    #[prost(message, optional, tag = "2")]
    pub(super) put: Option<Put>,
}

#[derive(Clone, Message)]
pub(super) struct Decided {
    #[prost(bool, tag = "2")]
    pub(super) is_met: bool,
    #[prost(message, repeated, tag = "3")]
    pub(super) answers: Vec<StepAnswer>,
}

#[derive(Clone, Message)]
pub(super) struct StepAnswer {
    #[prost(message, optional, tag = "1")]
    pub(super) found: Option<RangeAnswer>,
}

#[derive(Clone, Message)]
pub(super) struct Grant {
    #[prost(uint64, tag = "1")]
    pub(super) ttl_seconds: u64,
}

#[derive(Clone, Message)]
pub(super) struct Granted {
    #[prost(int64, tag = "2")]
    pub(super) lease: i64,
}

#[derive(Clone, Message)]
pub(super) struct Status {
    #[prost(message, optional, tag = "1")]
    pub(super) header: Option<Header>,
    #[prost(string, tag = "2")]
    pub(super) version: String,
    /// Zero if the member knows none.
    #[prost(uint64, tag = "4")]
    pub(super) leader_id: u64,
}

#[derive(Clone, Message)]
pub(crate) struct Header {
    #[prost(uint64, tag = "2")]
    pub(super) member_id: u64,
    #[prost(int64, tag = "3")]
    pub(crate) revision: i64,
}

#[derive(Clone, Message)]
pub(super) struct Members {
    #[prost(message, repeated, tag = "2")]
    pub(super) members: Vec<Member>,
}

#[derive(Clone, Message)]
pub(super) struct Member {
    #[prost(uint64, tag = "1")]
    pub(super) id: u64,
    #[prost(string, repeated, tag = "4")]
    pub(super) client_urls: Vec<String>,
}

#[derive(Clone, Message)]
pub(super) struct Lease {
    #[prost(int64, tag = "1")]
    pub(super) id: i64,
}

#[derive(Clone, Message)]
pub(super) struct LeaseLeft {
    /// Negative if the lease has ended.
    #[prost(int64, tag = "3")]
    pub(super) seconds: i64,
}

/// One field is present.
#[derive(Clone, Message)]
pub(super) struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    pub(super) start: Option<WatchStart>,
    #[prost(message, optional, tag = "3")]
    pub(super) progress: Option<Nothing>,
}

#[derive(Clone, Message)]
pub(super) struct WatchStart {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) end_key: Bytes,
    /// The first one whose changes are sent.
    #[prost(int64, tag = "3")]
    pub(super) revision: i64,
}

#[derive(Clone, Message)]
pub(crate) struct WatchAnswer {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<Header>,
    #[prost(bool, tag = "3")]
    pub(crate) is_created: bool,
    #[prost(bool, tag = "4")]
    pub(crate) is_cancelled: bool,
    #[prost(int64, tag = "5")]
    pub(crate) compacted_revision: i64,
    /// All of a revision come together.
    #[prost(message, repeated, tag = "11")]
    pub(crate) events: Vec<Event>,
}

#[derive(Clone, Message)]
pub(crate) struct Event {
    /// An enum whose other value is a put.
    #[prost(bool, tag = "1")]
    pub(crate) is_deletion: bool,
    #[prost(message, optional, tag = "2")]
    pub(crate) pair: Option<KeyValue>,
}
