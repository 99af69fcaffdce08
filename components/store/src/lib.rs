//! One store: many Raft groups that share batches. This crate makes all decisions, in rounds of synchronous code, and
//! has no clock, thread, socket or file of its own.
//!
//! ```text
//!            Store (handle): submit, read, admin, receive
//!                │ router: RegionId → mailbox
//!   ┌────────────▼───────────┐  log batch   ┌────────────┐
//!   │ raft workers           ├─────────────▶│ log writer │ one write, one fsync for all
//!   │ mail → Ready → messages│◀─────────────┤            │
//!   └──┬──────────────▲──────┘  persisted   └────────────┘
//!      │ committed    │ applied
//!   ┌──▼──────────────┴──────┐  reached     ┌────────────┐
//!   │ apply workers          ├─────────────▶│ read       │ lease, or read index
//!   │ one batch a round      │              │ workers    │
//!   └────────────────────────┘              └────────────┘
//!   beside them: liveness (beats), snapshot (transfers), upkeep (flush, free space), sizer (counts regions)
//! ```
//!
//! It must not know the number of threads, nor that gRPC, RocksDB or tokio's runtime exist: the ports hide them.
//!
//! Start reading at `round.rs`, then `peer/ready.rs`, `log_writer.rs`, `apply/mod.rs`, `read/mod.rs`. These rooms know
//! no operation on regions by name: splits, changes of peers, snapshots and the end of peers are in `operation/`.
//! `sleep/` makes idle regions free.

mod admin;
mod apply;
pub mod bootstrap;
mod client_ids;
mod codec;
mod config;
mod error;
mod fence;
mod fitness;
mod handle;
mod ledger;
mod limits;
mod liveness;
mod log_writer;
mod message;
mod meta;
mod open;
mod operation;
mod outbox;
mod past_ranges;
pub mod past_scan;
mod peer;
mod ports;
mod read;
mod report;
mod request;
mod round;
mod router;
mod session;
mod shared;
mod size;
mod sleep;
mod stages;
mod standing;
mod time;
mod upkeep;
pub mod version;
mod view;
mod waiting;

pub use admin::{AdminAction, AdminRequest, LastSplit, SplitKeys};
pub use config::Config;
pub use engine::StoreIdent;
pub use error::{Error, Result};
pub use fitness::{LeaderPreference, Reason, Unfitness};
pub use handle::Store;
pub use ledger::{Account, Ledger, Reservation};
pub use liveness::Unreachable;
pub use message::{
    Beat, MembershipMessage, PlacementMessage, RaftEnvelope, Section, SleepDigest, SleepMessage, SleepOffer,
    Sleeper, SleeperList, SnapshotAck, SnapshotChunk, SnapshotHeader, SnapshotMessage, SnapshotStatus,
    StoreMessage,
};
pub use open::{OpenError, Ports};
pub use ports::{Lane, PlacementClient, Transport};
pub use report::{LeadChanges, OversizedRegion};
pub use request::{Proposal, ReadRequest, RequestContext, Responder};
pub use shared::Fatal;
pub use stages::Stages;
pub use standing::StoreCondition;
pub use time::ClockLeads;
pub use view::RegionPicture;
