//! The parts that the handle and the actors of one store share: engines, ports, views and the sequence of records.
//!
//! The transport is not among them, because it refers to the handle. The handle and the raft workers use most of them.
//! Every other actor keeps only its own [`parts`].

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use actor::Clock;
use engine::{KvEngine, LogEngine, StoreIdent};
use raft::Behaviour;
use types::Instant;

use crate::{
    background::Background,
    config::Config,
    cut::{BackupSnapshots, Hold},
    directory::RegionDirectory,
    disk::{reclaim::Reclaiming, version::ActiveVersion},
    error_handler::ErrorHandler,
    health::state::{lost_stores::LostStores, own::OwnHealth, witness::Witnesses},
    journal::Journals,
    ledger::Ledger,
    load::Loads,
    message::SupportEpoch,
    ports::PlacementClient,
    router::Router,
    session_life::SessionLife,
    size::SplitLimit,
    stages::Stages,
    txn::Txns,
    view::Views,
};

pub(crate) struct Shared {
    pub(crate) config: Arc<Config>,
    pub(crate) behaviour: Arc<Behaviour>,
    pub(crate) ident: StoreIdent,
    pub(crate) log: Arc<dyn LogEngine>,
    pub(crate) kv: Arc<dyn KvEngine>,
    pub(crate) placement: Arc<dyn PlacementClient>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) router: Arc<Router>,
    pub(crate) views: Arc<Views>,
    pub(crate) directory: Arc<RegionDirectory>,
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) health: Arc<OwnHealth>,
    pub(crate) stages: Arc<Stages>,
    pub(crate) loads: Arc<Loads>,
    pub(crate) session_life: Arc<SessionLife>,
    pub(crate) split_limit: Arc<SplitLimit>,
    pub(crate) error_handler: Arc<ErrorHandler>,
    pub(crate) lost_stores: Arc<LostStores>,
    pub(crate) witnesses: Arc<Witnesses>,
    pub(crate) version: Arc<ActiveVersion>,
    pub(crate) reclaiming: Arc<Reclaiming>,
    pub(crate) hold: Arc<Hold>,
    pub(crate) backup_snapshots: Arc<BackupSnapshots>,
    pub(crate) txns: Arc<Txns>,
    pub(crate) journals: Arc<Journals>,
    pub(crate) background: Arc<Background>,
    /// The end of the promises that the run before may have given. It binds peers that begin later, too.
    pub(crate) vote_not_before: Instant,
    /// The sequence of the newest lifecycle record.
    pub(crate) last_record: AtomicU64,
}

/// Declares `Parts`, the fields of [`Shared`] that one actor uses. The actor can reach no others.
macro_rules! parts {
    ($($name:ident: $part:ty,)+) => {
        pub(crate) struct Parts {
            $(pub(crate) $name: std::sync::Arc<$part>,)+
        }

        impl Parts {
            fn of(shared: &$crate::shared::Shared) -> Parts {
                Parts { $($name: std::sync::Arc::clone(&shared.$name),)+ }
            }
        }
    };
}
pub(crate) use parts;

impl Shared {
    /// Returns a random number of this run.
    pub(crate) fn run(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64_with_seed(&self.ident.incarnation.0.to_be_bytes(), self.config.seed)
    }

    /// Returns the epoch in which this store supports its own leaders.
    pub(crate) fn own_support(&self) -> SupportEpoch {
        SupportEpoch::new(self.run(), 0)
    }

    /// Returns the sequence of a new lifecycle record.
    pub(crate) fn next_record(&self) -> u64 {
        self.last_record.fetch_add(1, Ordering::AcqRel) + 1
    }
}
