//! The calls of one request, and the outcome that their answers give it.

use client::{
    Cause, Error, Result,
    core::{RegionError, Reply, Work},
};
use types::{Answer, CompareAndSwap, Outcome, Pair};

use crate::{
    bank,
    record::RequestOutcome,
    target::Target,
    workload::{Kind, Request},
};

/// Carries out a request, with the read that goes before it.
pub(super) async fn perform(target: &impl Target, request: Request) -> Result<RequestOutcome> {
    let Request { kind, read, mut work, .. } = request;
    if let (true, Work::BatchPut { pairs }, Some(client)) = (kind.is_transfer(), &work, target.client()) {
        return Box::pin(bank::transfer(client, pairs, kind == Kind::LockingTransfer)).await;
    }
    if let Some(read) = read {
        let found = Box::pin(target.execute(*read)).await?;
        if let (Kind::Swap, Reply::Read(Answer::Value(expected)), Work::Put(pair)) = (kind, found, &work) {
            let Pair { key, value, ttl_seconds } = pair.clone();
            work =
                Work::CompareAndSwap(CompareAndSwap { key, expected, replacement: Some(value), ttl_seconds });
        }
    }
    Ok(match target.execute(work).await? {
        Reply::Read(Answer::Value(None)) => RequestOutcome::Missing,
        Reply::Read(Answer::Value(Some(value))) => RequestOutcome::Done { read_bytes: value.len() as u64 },
        Reply::Read(Answer::Pairs(pairs)) if pairs.is_empty() => RequestOutcome::Missing,
        Reply::Read(Answer::Pairs(pairs)) => {
            RequestOutcome::Done { read_bytes: pairs.iter().map(|(_, value)| value.len() as u64).sum() }
        }
        Reply::Written(Outcome::Swapped { is_swapped: false, .. }) => RequestOutcome::Conflict,
        Reply::Read(_) | Reply::Written(_) | Reply::Parts(_) => RequestOutcome::Done { read_bytes: 0 },
    })
}

/// Returns the outcome of a request that has ended with an error.
pub(super) fn outcome_of(kind: Kind, error: &Error) -> RequestOutcome {
    match error {
        Error::Failed(cause) => RequestOutcome::Failed(name(cause)),
        Error::TimedOutBeforeSending(_) => RequestOutcome::Failed("timed_out_before_sending"),
        Error::Undetermined(
            cause @ (Cause::Unanswered(_)
            | Cause::Malformed(_)
            | Cause::Region(RegionError::Undetermined(_) | RegionError::Session(_))),
        ) => RequestOutcome::Undetermined(name(cause)),
        // The cause is that of the last attempt, which has changed nothing. The doubt comes from another call.
        Error::Undetermined(_) if kind == Kind::BatchPut => RequestOutcome::Undetermined("partial"),
        Error::Undetermined(_) => RequestOutcome::Undetermined("unanswered"),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_not_undetermined_for_a_cause_that_applies_nothing() {
        let not_sent = || Cause::NotSent(String::new());
        assert_eq!(outcome_of(Kind::Put, &Error::Failed(not_sent())), RequestOutcome::Failed("not_sent"));
        assert_eq!(
            outcome_of(Kind::Put, &Error::Undetermined(not_sent())),
            RequestOutcome::Undetermined("unanswered")
        );
    }
}
