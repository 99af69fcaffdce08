//! The mail between the actors of one store. It lies below them all, so that no actor imports another one to write to it.

mod apply;
mod disk;
mod job;
mod liveness;
mod merge;
mod operation;
mod raft;
mod snapshot;
mod split;

pub use self::liveness::Unreachable;
pub(crate) use self::{
    apply::{ApplyMail, CommittedEntries, InFlight, Measured},
    disk::{Assigned, LogTask, LongRead},
    job::{CollectorMail, Hashing, JournalMail, JournalRequest, RemoverMail, SizeMail, UpkeepMail},
    liveness::{LivenessMail, SleepChange},
    merge::{AbsorbDraft, FreezeRequest, Merge, MergeStage},
    operation::{Closing, DestroyStage, Effect, Isolation, OperationMail, ReachedCommand, RemovedPeer},
    raft::{AppliedNotice, RaftMail},
    snapshot::{ReceivedSnapshot, SnapshotInstall, SnapshotMail, SnapshotStage, Wanted},
    split::{Birth, ChildDraft, Claim, SplitDraft, SplitStage},
};
