//! The invariants of a cluster as code (decision 0027): checks of clients' answers, and of the state of all stores.
//!
//! ```text
//!  clients ── call, reply ──► history::History ── check ──► linearizable, key by key? (I6, I7, I13)
//!  stores  ── statuses ─────► cluster::Checker ── observe ► the other invariants, from one status to the next
//! ```
//!
//! This crate works on plain data that its callers collect: a simulator after every event, a test at its end, or a running
//! cluster on an operator's request. So it must not know engines, Raft groups, workers or networks. It never asks for
//! data, and does not check what a status leaves out.
//!
//! Start reading at [`history::History`] and [`cluster::Invariant`].

pub mod cluster;
pub mod history;
pub mod txn;
