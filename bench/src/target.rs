//! The receiver of the load.

use client::{
    Cause, Client, Error,
    core::{RegionError, Reply, Work},
};
use types::Answer;

/// The end of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Done {
        /// Length of the value that was read.
        read_bytes: u64,
    },
    /// A read succeeded, and the key does not exist.
    Missing,
    /// The request was not applied. The text names the reason.
    Failed(&'static str),
    /// The request may have been applied. The text names the reason.
    Undetermined(&'static str),
}

/// Something that carries out requests.
pub(crate) trait Target: 'static {
    fn execute(&self, work: Work) -> impl Future<Output = Fate>;

    /// Reads the key of a put, and then carries out the put.
    async fn update(&self, work: Work) -> Fate {
        if let Work::Put(pair) = &work
            && let failed @ Fate::Failed(_) = self.execute(Work::Get { key: pair.key.clone() }).await
        {
            return failed;
        }
        self.execute(work).await
    }
}

impl Target for Client {
    async fn execute(&self, work: Work) -> Fate {
        match self.run(work).await {
            Ok(Reply::Read(Answer::Value(None))) => Fate::Missing,
            Ok(Reply::Read(Answer::Value(Some(value)))) => {
                Fate::Done { read_bytes: u64::try_from(value.len()).unwrap_or(u64::MAX) }
            }
            Ok(Reply::Read(Answer::Pairs(pairs))) => {
                Fate::Done { read_bytes: pairs.iter().map(|(_, value)| value.len() as u64).sum() }
            }
            Ok(Reply::Read(_) | Reply::Written(_)) => Fate::Done { read_bytes: 0 },
            Err(Error::Undetermined(cause)) => Fate::Undetermined(name(&cause)),
            Err(Error::Failed(cause)) => Fate::Failed(name(&cause)),
            Err(Error::TimedOutBeforeSending(_)) => Fate::Failed("timed_out_before_sending"),
        }
    }
}

fn name(cause: &Cause) -> &'static str {
    match cause {
        Cause::Refused(_) => "refused",
        Cause::NotSent(_) => "not_sent",
        Cause::Unanswered(_) => "unanswered",
        Cause::Placement(_) => "placement",
        Cause::Malformed(_) => "malformed",
        Cause::Region(error) => match error {
            RegionError::StoreNotMatch => "store_not_match",
            RegionError::RegionNotFound => "region_not_found",
            RegionError::PeerMismatch => "peer_mismatch",
            RegionError::NotLeader { .. } => "not_leader",
            RegionError::NotInitialized => "not_initialized",
            RegionError::StaleTerm => "stale_term",
            RegionError::EpochNotMatch { .. } => "epoch_not_match",
            RegionError::KeyNotInRegion => "key_not_in_region",
            RegionError::EntryTooLarge { .. } => "entry_too_large",
            RegionError::Busy { .. } => "busy",
            RegionError::DiskFull => "disk_full",
            RegionError::ReadIndexNotReady => "read_index_not_ready",
            RegionError::DataNotReady => "data_not_ready",
            RegionError::Undetermined(_) => "undetermined",
            RegionError::Session(_) => "session",
            RegionError::Other(_) => "other",
        },
    }
}
