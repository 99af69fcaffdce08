//! The KV state machine: the format of keys and values in the KV engine, the writes of each command, and the answer to each
//! query.
//!
//! ```text
//!  Command ── check, clip ──► (the store proposes it, Raft agrees) ──► command::apply ──► Round ──► KvEngine::write
//!  Query ───────────────────► (the store proves it may be answered) ─► read::Reading ◄── KvSnapshot
//!  snapshots, the trash, sizes, digests ◄───────────────────────────── rows::Walk ◄───── KvSnapshot
//! ```
//!
//! Applying is deterministic: the same commands, in the same order, with the same scopes, give the same writes and the
//! same outcomes on every peer. So this crate has no clock (the region clock and the wall time are arguments), draws no
//! random numbers, and reads only the keys and ranges that a command names. It must not know Raft, peers, leaders, or the way of a
//! command to the state machine. A region is only a range and an id.
//!
//! Start reading at [`keys`] and [`value`] (the disk format), then [`Round`], then `command/put.rs`. Writes that clients
//! repeat go through [`session`]. Transactions have rows, commands and reads of their own, in [`txn`].

pub mod command;
mod error;
pub mod expiry;
pub mod journal;
pub mod keys;
pub mod limits;
pub mod read;
mod round;
pub mod rows;
mod rules;
pub mod session;
mod time;
pub mod timetable;
pub mod txn;
pub mod value;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use command::Invalid;
pub use error::{Error, Result};
pub use round::Round;
pub use rules::EntryRules;
pub use time::RegionTime;
