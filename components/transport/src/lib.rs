#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "I/O shell: sockets, tasks and time-outs"
)]
//! The transport of messages between stores, on gRPC streams.
//!
//! There is one connection with one stream of frames for each other store and lane. The lanes share no connection, so a
//! snapshot never delays a vote. All messages that arrive while a frame is written leave together in the next one.
//!
//! ```text
//! store ── send(to, lane, messages) ──▶ LaneQueue ──▶ frames ──▶ one HTTP/2 connection ──▶ Service ── receive ──▶ store
//!          (never blocks, bounded)                   (one task for each lane)              (checks the sender)
//! ```
//!
//! It must not know what the messages mean. It may lose messages, and reports to the store if it cannot reach another one.
//! [`net`] opens its connections.
//!
//! Start with [`GrpcTransport`], then `link.rs` (sending) and [`Service`] (receiving).

mod codec;
mod frames;
mod hello;
mod lane_metrics;
mod limits;
mod link;
mod membership;
mod memory;
mod queue;
mod runs;
mod service;
mod transport;

pub use hello::{HelloError, hello};
pub use limits::REQUEST_BYTES_MAX;
pub use link::{connection_limits, dial};
pub use membership::Membership;
pub use memory::MemoryLane;
pub use net::{Credentials, DialError};
pub use service::{HelloAnswer, SenderCheck, Service};
pub use transport::{GrpcTransport, Identity};
