//! Backups: a cut through all regions, a repository of chunks, and the way back into a cluster (decision 0046).
//!
//! ```text
//!            cut: hold, snapshot, confirm     create                    verify, prune
//!  Stores ─────────────────────────▶ pages ──────────▶ Repository ◀───────────────────
//!     ▲                                                  │ Objects
//!     └────────────── Target ◀────── restore ◀───────────┘
//! ```
//!
//! The procedures are futures over the [ports](Stores), and need no runtime. The command line gives them gRPC and S3, and the
//! simulator polls the same code under its faults. The crate must not know sockets, files, clocks, or the inside of a store.
//!
//! Start reading at `cut/mod.rs`, then `repository/mod.rs`, `create.rs` and `restore/mod.rs`. `changes/mod.rs` adds the
//! continuous backup, and `standby.rs` a cluster that follows it.

mod changes;
mod create;
mod cut;
mod error;
mod limits;
pub mod mem;
mod ports;
mod progress;
mod prune;
mod repository;
mod restore;
mod standby;
mod verify;

pub use self::{
    changes::{
        Segment,
        care::CheckedChanges,
        follow::FollowEvent,
        timeline::{Timeline, Times, Window},
    },
    create::{CreateOptions, Created},
    cut::{
        Guarantee, check_whole,
        differences::{Difference, Differences},
        reader::Reader,
    },
    error::{Error, Result},
    ports::{Objects, Source, Stores, Target},
    progress::Progress,
    prune::{Disposition, Pruned, Pruning, Retention},
    repository::{
        Listing, Repository,
        catalog::{Entry, State, Summary},
        id::BackupId,
        key::{Key, KeyFlaw},
        manifest::{Manifest, Origin, Totals},
        repair::Repaired,
    },
    restore::{
        Restore, RestoreOptions, abandon,
        copy::Restored,
        facts::{Facts, Tally},
        relocation::Relocation,
    },
    standby::{Follower, StandbyEvent, finish_promotion},
    verify::{Corruption, Verified},
};
