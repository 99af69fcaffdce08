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
//!   beside them: liveness (store heartbeats), snapshot (transfers), upkeep (flush, free space), sizer (counts regions),
//!   remover (expired values), collector (old versions), scrubber (digests), disk readers (reads that take long)
//! ```
//!
//! It must not know the number of threads, nor that gRPC, RocksDB or tokio's runtime exist: the ports hide them.
//!
//! Start reading at `round/mod.rs`, then `peer/ready.rs`, `disk/log_writer.rs`, `apply/mod.rs`, `read/mod.rs`. These know
//! no operation on regions by name: splits, changes of peers, snapshots and the end of peers are in `operation/`.
//! `support/` makes idle regions free, and `sleep/` does below version 3. `txn/` has all that transactions need beside the log.

mod admission;
mod apply;
mod background;
mod config;
mod cut;
mod directory;
mod disk;
mod error;
mod expiry;
mod handle;
mod health;
mod lease;
mod limits;
mod load;
mod merge_part;
mod message;
mod open;
mod operation;
mod past;
mod peer;
mod ports;
mod read;
mod restore;
mod round;
mod router;
mod scrub;
mod session;
mod shared;
mod size;
mod sleep;
mod support;
mod time;
mod txn;
mod view;

pub use admission::{
    ledger::{Account, Ledger, Reservation},
    policy::is_light_client,
};
pub use config::Config;
pub use disk::{
    bootstrap,
    loss::Holdings,
    reclaim::{DiskState, DiskUse},
    version,
};
pub use engine::StoreIdent;
pub use error::{Error, Result};
pub use handle::{
    Store,
    admin::{AdminAction, AdminRequest, LastSplit, SplitKeys},
    report::{LeadChanges, OversizedRegion},
    request::{Proposal, ReadRequest, RequestContext, Responder},
    time::ClockLeads,
};
pub use health::{
    fitness::{LeaderPreference, Reason, Unfitness},
    liveness::Unreachable,
    own::{LaneDelay, StoreCondition},
    witness::accept_lost_writes,
};
pub use load::{LoadMeter, RegionLoad};
pub use message::{
    Follower, LinkReport, MembershipMessage, PlacementMessage, Probe, RaftEnvelope, ReleaseStep, Section,
    SleepDigest, SleepMessage, SleepOffer, Sleeper, SleeperList, SnapshotAck, SnapshotChunk, SnapshotHeader,
    SnapshotMessage, SnapshotStatus, StoreHeartbeat, StoreMessage, SupportEpoch, SupportMessage,
    SupportRequest, SyncMark,
};
pub use open::{OpenError, Ports};
pub use past::scan as past_scan;
pub use ports::{Lane, PlacementClient, Transport};
pub use round::stages::Stages;
pub use shared::Fatal;
pub use txn::{Contention, LockWait};
pub use view::RegionStatus;
