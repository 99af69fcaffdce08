//! The vocabulary of Sheaf: identifiers, regions, entries, configurations, commands and instants.
//!
//! Everything in this crate is plain data, with the rules that make it valid. The crate knows no clock, disk, network
//! or protobuf. Every other crate may import it, and it imports none of ours.
//!
//! Start with [`Region`], a key range and its peers. Then read [`Entry`], the content of a log, and [`Command`], the
//! work that an entry gives to the state machine.

mod access;
mod backoff;
mod backup;
mod balancing;
pub mod batch;
mod chain;
mod command;
mod configuration;
mod entry;
pub mod feed;
mod fitness;
mod goal;
mod id;
mod instant;
mod keyspace;
mod links;
pub mod memcomparable;
mod merge;
mod pacer;
mod pin;
pub mod prefetch;
mod random;
mod range;
mod range_map;
mod range_set;
mod recovery;
mod region;
mod replicas;
mod report;
mod route;
mod scrub;
pub mod size;
mod store;
mod token;
pub mod txn;
mod version;

pub use access::{AccessRole, Quota, Rights};
pub use backoff::Backoff;
pub use backup::{
    BackupPeer, BackupRead, CutReport, CutStep, LastBackup, LogEnd, OpenRestore, Page, RestoreStage,
    Restores, Standby, StoredPair,
};
pub use balancing::{Balance, Balancing};
pub use chain::Chain;
pub use command::{
    Answer, Command, CompareAndSwap, Condition, Load, LogCommand, Outcome, Pair, PlacementTxn, Query,
    Request, Scan, SessionRefusal, SessionStamp, SizeEffect,
};
pub use configuration::{Configuration, ConfigurationChange, ConfigurationError};
pub use entry::{Entry, EntryKind, HardState, LogPosition};
pub use fitness::{Fault, Reason, Unfitness};
pub use goal::Goal;
pub use id::{ClusterId, Incarnation, Index, OtherCluster, PeerId, RegionId, StoreId, Term};
pub use instant::{Instant, WallTime};
pub use keyspace::{Keyspace, KeyspacePart};
pub use links::Links;
pub use merge::{MergeCommand, MergeStep, RegionCommand};
pub use pacer::Pacer;
pub use pin::{Pin, PinKind, PinTime};
pub use random::Random;
pub use range::{EndKey, KeyRange};
pub use range_map::{RangeMap, Ranged};
pub use range_set::RangeSet;
pub use recovery::{PeerSurvey, PlacementSurvey, RecoveryOrder, RecoveryPlan, StoreSurvey, StrandedRegion};
pub use region::{
    Epoch, PastEnd, Peer, PeerIdentity, PeerRole, Region, RegionSize, Split, SplitChild, SplitTrace,
};
pub use replicas::{Objection, ReplicaFacts, ReplicaSet, has_majority};
pub use report::LeaderReport;
pub use route::RegionRoute;
pub use scrub::{CorruptPeer, Digest, DigestCommand, Soundness};
pub use store::{ClusterSettings, Drain, KeyMode, StoreLoad, StoreRecord, StoreState, StoreStatus};
pub use token::{ReplicaRead, Token};
pub use version::{ClusterVersion, Feature};
