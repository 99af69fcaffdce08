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
//!   remover (expired values), collector (old versions), scrubber (digests), journal (watches), disk readers (reads that take long)
//! ```
//!
//! It must not know the number of threads, nor that gRPC, RocksDB or tokio's runtime exist: the ports hide them.
//!
//! Start reading at `round/mod.rs`, then `peer/ready.rs`, `log_writer.rs`, `apply/mod.rs`, `read/mod.rs`. These know
//! no operation on regions by name: splits, changes of peers, snapshots and the end of peers are in `operation/`.
//! `lease/` makes idle regions free. `txn/mod.rs` lists all that transactions need beside the log.
//!
//! # Layers
//!
//! A module imports only from its own layer and from those below it, and never in a circle. The parts of `health` and `lease`
//! that all actors read lie in a lower layer than their folders.
//!
//! | layer | modules |
//! | --- | --- |
//! | start | `open` |
//! | background jobs | `job` |
//! | raft worker | `round` |
//! | liveness worker and hand-over | `health` |
//! | one peer | `peer` |
//! | mechanisms that act on peers | `operation`, `lease` |
//! | their view of a peer | `replica` |
//! | other workers and handle | `apply`, `read`, `log_writer`, `handle`, `past` |
//! | all that actors share | `isolate`, `shared`, `router`, `mail` |
//! | its parts | `view`, `directory`, `health/state`, `lease/view`, `error_handler`, `disk`, `txn`, `cut`, `admission`, and the other modules |
//! | vocabulary | `ports`, `message`, `request`, `ledger`, `error`, `config`, `limits` |
//!
//! Only `peer/` has methods of `Peer`, and only `round/` has methods of `RaftWorker`. One kind of call goes up: `operation` adds
//! its effects to appliers and apply workers as methods, which their round calls at fixed points.

mod admission;
mod apply;
mod background;
mod config;
mod cut;
mod directory;
mod disk;
mod error;
mod error_handler;
mod handle;
mod health;
mod isolate;
mod job;
mod journal;
mod lease;
mod ledger;
mod limits;
mod load;
mod log_writer;
mod mail;
mod merge_part;
mod message;
mod open;
mod operation;
mod outbox;
mod past;
mod peer;
mod ports;
mod read;
mod region_map;
mod replica;
mod request;
mod round;
mod router;
mod session_life;
mod shared;
mod size;
mod stages;
mod txn;
mod view;

pub use admission::policy::is_light_client;
pub use config::Config;
pub use disk::{
    bootstrap,
    loss::Holdings,
    reclaim::{DiskState, DiskUse, SnapshotLack},
    version,
};
pub use engine::StoreIdent;
pub use error::{Error, OpenError, Result};
pub use error_handler::Fatal;
pub use handle::{Store, time::ClockLeads};
pub use health::state::{
    fitness::{LeaderPreference, Reason, Unfitness},
    own::{LaneDelay, StoreCondition},
    witness::accept_lost_writes,
};
pub use journal::JournalUse;
pub use ledger::{Account, Ledger, Reservation};
pub use load::{LoadMeter, RegionLoad};
pub use mail::Unreachable;
pub use message::{
    BarrierId, BarrierMessage, BarrierRequest, BarrierResponse, Confirmation, DeadKind, DeadRows, Follower,
    Lane, LinkReport, MembershipMessage, PlacementMessage, Probe, Question, RaftEnvelope, ReleaseStep,
    Section, SleepDigest, SleepMessage, Sleeper, SleeperList, SnapshotAck, SnapshotChunk, SnapshotHeader,
    SnapshotMessage, SnapshotStatus, StoreHeartbeat, StoreMessage, SupportEpoch, SupportMessage,
    SupportRequest, SyncMark,
};
pub use open::Ports;
pub use past::scan as past_scan;
pub use ports::{LeadChanges, OversizedRegion, PlacementClient, Transport};
pub use request::{
    Proposal, ReadRequest, RequestContext, Responder,
    admin::{AdminAction, AdminRequest, LastSplit, SplitKeys},
};
pub use stages::{Marks, Stages};
pub use txn::{Contention, LockWait, gates::DeletionGate};
pub use view::RegionStatus;
