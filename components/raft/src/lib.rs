//! A Raft group as a pure state machine: inputs in ([`RaftGroup::step`], [`RaftGroup::tick`], [`RaftGroup::propose`]),
//! a [`Ready`] out. No clock, disk, network or unseeded randomness; every input carries `now`.
//!
//! It must not know regions, bytes on disk, wall time, or more of stores than their ids in configuration entries. It reads
//! entries that are not in memory through a [`LogReader`], and repeats a read that has no result yet.
//!
//! ```text
//!            step, tick, propose, read_index, …                        on_persisted, advance
//!                          │                                                 ▲
//!                     ┌────▼──────┐   ready    ┌─────────────────────────────┴──────┐
//!     LogReader ◄─────┤ RaftGroup ├──────────► │ messages │ entries, hard state,    │
//!                     └───────────┘            │ (at once)│ snapshot → messages     │
//!                                              │          │ after persist           │
//!                                              │ committed entries │ reads │ …      │
//!                                              └────────────────────────────────────┘
//! ```
//!
//! Start reading at [`RaftGroup`]; `examples/counter.rs` is a complete program around a group. [`quorum`]
//! and [`confchange`] are pure functions that can be read alone.
//!
//! # Conditions for its safety
//!
//! - The caller persists Readies in the order of their numbers, each atomically, and sends `messages_after_persist` only
//!   afterwards.
//! - `now` never goes back within one run of a process, and all clocks run at nearly the same speed: in the time in which
//!   one clock advances by a [`LEASE`], no other advances by a [`PROMISE`].
//! - After a restart the caller sets [`InitialState::vote_not_before`] a whole promise ahead, and [`Options::seed`] to a
//!   value that the peer has not used before.
//! - A caller that uses [`RaftGroup::fortify`] ends the leader's reliance on a peer before it calls
//!   [`RaftGroup::withdraw_support`] or [`RaftGroup::release`] there.
//! - A peer that loses entries or votes that it acknowledged as durable returns under another peer id.
//!
//! # Caveats
//!
//! - The leader reports a peer that has lost durable entries ([`Ready::memory_lost`]), sends them again, and counts only its
//!   new acknowledgements. It does not remove the peer; the caller must replace it (decision 0026).
//! - After [`RaftGroup::force_leader`], entries that only the lost peers had committed are gone.
//! - A new commit index alone causes no write. It is stored with the next one.

pub mod confchange;
mod configurations;
mod error;
mod group;
mod limits;
mod log;
mod log_reader;
mod message;
// The model check reads the group's inner state, so it is a module of this crate and not a test of its own.
#[cfg(test)]
#[path = "../tests/model/mod.rs"]
mod model;
mod options;
mod progress;
pub mod quorum;
mod ready;
mod status;

pub use error::{Error, Result};
pub use group::RaftGroup;
pub use limits::{LEASE, PROMISE};
pub use log_reader::{LogReader, NoLog, NotInMemory};
pub use message::{Echo, Message, MessageBody, SnapshotMeta};
use options::OwnOptions;
pub use options::{Behaviour, InitialState, Options};
pub use ready::{ReadState, Ready, RoleChange};
pub use status::{Fortification, Lease, PeerStatus, Replication, Role, SnapshotOutcome, Status};
