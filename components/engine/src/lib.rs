//! The disk as the store sees it: two small, batch-oriented ports, an implementation in memory that can lose power, and
//! a test suite for all implementations.
//!
//! - [`LogEngine`] holds every region's Raft log and state. Writes are durable when it acknowledges them.
//! - [`KvEngine`] holds the data. After a crash, the store repeats its lost writes from the logs, so they need no fsync
//!   of their own (decision 0018).
//!
//! This crate does not know Raft's semantics: it stores entries and keys, atomically per batch.
//!
//! Start reading at [`LogBatch`] and [`KvBatch`]. [`mem`] describes the effects of a crash on both.

#[cfg(feature = "testing")]
pub mod conformance;
mod entry_run;
mod error;
mod kv;
mod lifecycle;
mod log;
pub mod mem;

pub use entry_run::EntryRun;
pub use error::{DiskAction, Error, Result, TOO_MANY_FILES};
pub use kv::{
    FileReader, KvBatch, KvEngine, KvOp, KvSnapshot, KvStats, Pace, Reclaim, Spool, StagedFile, Visit,
    Written,
};
pub use lifecycle::{BornRegion, EndedPeer, LifecycleChange, LifecycleRecord};
pub use log::{LogBatch, LogEngine, LogWrite, RaftState, StoreIdent};
