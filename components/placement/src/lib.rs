//! Placement: where every region lives, what time it is, which ids are free, and which region shall move where.
//!
//! Placement is data in a system region. Its rows are those of group 1, a Raft group like any other; whichever store
//! leads group 1 is the *placement leader*: it answers questions, gives out ids and timestamps, and decides about peers.
//! Every change of truth is a conditional transaction fenced by the placement leader's term. `docs/internals/placement.md`
//! has the table of rows.
//!
//! ```text
//!   server (PD service, admin)     store (leader reports)        other stores
//!        │ Client::request              │ PlacementClient             │ PlacementMessage
//!  ┌─────▼──────────────────────────────▼─────────────────────────────▼────┐
//!  │ PlacementWorker: one actor a store                                    │
//!  │  agent (every store): forwards calls, caches routes, reports          │
//!  │  placement leader (where group 1 is led): rows + reports → effects    │
//!  └─────┬───────────────────────────────┬─────────────────────────────┬────┘
//!        │ Store::submit, read, admin    │ Transport                   │ PlacementEvents
//! ```
//!
//! `core` is pure: it knows no store, and not that its rows are replicated. `worker` is the shell that carries
//! out what it asks for. Nothing here reads a clock, starts a thread or draws chance that is not seeded.
//!
//! How a process uses it: make the mailbox, `Store::open` with [`Client`] as its `PlacementClient` port, make the
//! [`PlacementWorker`] with the store, run it as an actor behind that mailbox, and send requests through [`Client::request`].
//!
//! A process without a store id has neither store nor placement: it sends its record to any store of the cluster, which
//! runs [`RegisterStore`] for it. [`Bootstrapping`] decides which process bootstraps a cluster.
//!
//! `core/mod.rs` has a map of the folders. Start reading with `core/api/request.rs`, then `core/leader/mod.rs`.

pub mod core;
mod worker;

pub use worker::{
    Client, DiskSpace, LeaderMail, PlacementEvents, PlacementMail, PlacementSetup, PlacementWorker,
};

pub use crate::core::{
    api::{
        ChangeRequest, ClusterStatus, Error, OperationKind, OperationState, OperationStatus, RegionChange,
        Responder, Result, ScatterRequest, SplitAt, SplitRequest, Timestamp, scan::ScanJob,
    },
    bootstrapping::Bootstrapping,
    division::Division,
    limits,
    need::{has_live_majority, live_replica_count},
    request::{
        AllocateIds, AllocateTimestamps, Answer, Call, CancelOperation, ChangeSettings, FinalizeUpgrade,
        FindRegion, GetAllStores, GetCluster, GetRestores, GetStore, LeaderAnswer, LeaderCall,
        ListOperations, LocalAnswer, LocalCall, MoveSafePoints, PinRegions, PlacementRequest, Records,
        RegisterStore, Registered, Rehearse, RelayedChange, ReportWait, RetireLostStore, ScanRegions,
        Scattered, SetStoreState, SplitRegions, Verdict, Verification, VerifyRegion,
    },
    scattering::Scattering,
};
