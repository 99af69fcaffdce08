//! Converts the store's errors into TiKV's. A write of unknown outcome is answered as such, never with "not
//! leader" (decision 0022).

use std::time::Duration;

use metrics::counter;
use proto::errorpb::{self, sheaf_session_refused::Reason};
use store::Error;
use telemetry::names;
use types::{RegionId, SessionRefusal};

use crate::stats::refusals;

/// The reason why a request was refused, as its client gets it.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// The client acts on it by itself.
    Region(Box<errorpb::Error>),
    /// The client's user must change something.
    Text(String),
    /// The same, for a client that would repeat the request after a region error with a message alone.
    Final(String),
}

impl Refusal {
    /// Converts the store's error to a request for `region_id`.
    pub(crate) fn of(error: Error, region_id: RegionId) -> Refusal {
        Refusal::of_many(error, region_id, 1)
    }

    /// Converts the error that `count` requests get.
    pub(crate) fn of_many(error: Error, region_id: RegionId, count: u64) -> Refusal {
        refusals::count_error(&error, count);
        let message = error.to_string();
        if let Error::Invalid(text) = error {
            return Refusal::Text(text);
        }
        let mut answer = errorpb::Error { message, ..errorpb::Error::default() };
        fill(&mut answer, error, region_id);
        Refusal::Region(Box::new(answer))
    }

    /// Refuses a request of a caller that is above its quota. Clients back off as from an overload, but it counts as none.
    pub(crate) fn over_quota(retry_after: Duration) -> Refusal {
        counter!(names::SERVER_REFUSED, "error" => "quota").increment(1);
        let error = Error::Busy { reason: "this client is above its quota", retry_after };
        let mut answer = errorpb::Error { message: error.to_string(), ..errorpb::Error::default() };
        fill(&mut answer, error, RegionId(0));
        Refusal::Region(Box::new(answer))
    }

    /// Refuses a malformed request.
    pub(crate) fn text(text: impl Into<String>) -> Refusal {
        counter!(names::SERVER_REFUSED, "error" => "invalid").increment(1);
        Refusal::Text(text.into())
    }

    /// Refuses a request for a store of another cluster that had this address. The client then looks for the region elsewhere.
    pub(crate) fn other_cluster(message: String) -> Refusal {
        counter!(names::SERVER_REFUSED, "error" => "store_not_match").increment(1);
        let store_not_match = Some(errorpb::StoreNotMatch::default());
        Refusal::Region(Box::new(errorpb::Error { message, store_not_match, ..errorpb::Error::default() }))
    }

    /// Refuses a stale read without a timestamp: the store does not know the age of its data.
    pub(crate) fn data_is_not_ready(region_id: RegionId, peer_id: u64) -> Refusal {
        counter!(names::SERVER_REFUSED, "error" => "data_is_not_ready").increment(1);
        Refusal::Region(Box::new(errorpb::Error {
            message: "only transactions have stale reads: read from the leader, or with replica_read"
                .to_owned(),
            data_is_not_ready: Some(errorpb::DataIsNotReady { region_id: region_id.0, peer_id, safe_ts: 0 }),
            ..errorpb::Error::default()
        }))
    }

    /// Converts the refusal to a region error, for responses without a field for a text.
    pub(crate) fn into_region_error(self) -> Box<errorpb::Error> {
        match self {
            Refusal::Region(error) => error,
            Refusal::Text(message) => Box::new(errorpb::Error { message, ..errorpb::Error::default() }),
            // This is the one region error after which stock clients stop at once, and show the message.
            Refusal::Final(message) => Box::new(errorpb::Error {
                message,
                raft_entry_too_large: Some(errorpb::RaftEntryTooLarge::default()),
                ..errorpb::Error::default()
            }),
        }
    }
}

fn fill(answer: &mut errorpb::Error, error: Error, region_id: RegionId) {
    match error {
        Error::StoreNotMatch { requested, actual } => {
            answer.store_not_match =
                Some(errorpb::StoreNotMatch { request_store_id: requested.0, actual_store_id: actual.0 });
        }
        Error::RegionNotFound(id) => {
            answer.region_not_found = Some(errorpb::RegionNotFound { region_id: id.0 });
        }
        Error::PeerMismatch { requested, actual } => {
            answer.mismatch_peer_id =
                Some(errorpb::MismatchPeerId { request_peer_id: requested.0, store_peer_id: actual.0 });
        }
        Error::NotLeader { region_id, leader } => {
            answer.not_leader =
                Some(errorpb::NotLeader { region_id: region_id.0, leader: leader.map(Into::into) });
        }
        Error::NotInitialized(id) => {
            answer.region_not_initialized = Some(errorpb::RegionNotInitialized { region_id: id.0 });
        }
        Error::StaleTerm => answer.stale_command = Some(errorpb::StaleCommand {}),
        Error::EpochNotMatch { current } => {
            let current_regions = current.into_iter().map(Into::into).collect();
            answer.epoch_not_match = Some(errorpb::EpochNotMatch { current_regions });
        }
        Error::KeyNotInRegion { region_id, key, range } => {
            answer.key_not_in_region = Some(errorpb::KeyNotInRegion {
                key,
                region_id: region_id.0,
                start_key: range.start_key,
                end_key: range.end_key,
            });
        }
        Error::EntryTooLarge { region_id, size_bytes, .. } => {
            answer.raft_entry_too_large =
                Some(errorpb::RaftEntryTooLarge { region_id: region_id.0, entry_size: size_bytes });
        }
        Error::Busy { reason, retry_after } => {
            answer.server_is_busy = Some(errorpb::ServerIsBusy {
                reason: reason.to_owned(),
                backoff_ms: millis(retry_after),
                ..errorpb::ServerIsBusy::default()
            });
        }
        Error::DiskFull(store_id) => {
            let reason = answer.message.clone();
            answer.disk_full = Some(errorpb::DiskFull { store_id: vec![store_id.0], reason });
        }
        Error::ReadIndexNotReady(id) => {
            let reason = answer.message.clone();
            answer.read_index_not_ready = Some(errorpb::ReadIndexNotReady { reason, region_id: id.0 });
        }
        Error::DataNotReady(id) => {
            answer.data_is_not_ready =
                Some(errorpb::DataIsNotReady { region_id: id.0, peer_id: 0, safe_ts: 0 });
        }
        Error::Undetermined(text) => {
            answer.undetermined_result = Some(errorpb::UndeterminedResult { message: text.to_owned() });
        }
        Error::Session(refusal) => {
            answer.sheaf_session_refused =
                Some(errorpb::SheafSessionRefused { reason: reason_of(refusal).into() });
        }
        // The request was not carried out, and another store will lead soon. Clients look for it and repeat the request.
        Error::Stopping => {
            answer.not_leader = Some(errorpb::NotLeader { region_id: region_id.0, leader: None });
        }
        // There is no field for these: clients look the region up again and repeat the request.
        Error::Refused(_) | Error::Changing { .. } | Error::Invalid(_) => {}
    }
}

fn reason_of(refusal: SessionRefusal) -> Reason {
    match refusal {
        SessionRefusal::Expired => Reason::Expired,
        SessionRefusal::Acknowledged => Reason::Acknowledged,
        SessionRefusal::OutsideWindow => Reason::OutsideWindow,
        SessionRefusal::ValueNotKept => Reason::ValueNotKept,
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use types::{PeerId, PeerIdentity, PeerRole, StoreId};

    use super::*;

    fn reported(error: Error) -> errorpb::Error {
        match Refusal::of(error, RegionId(2)) {
            Refusal::Region(error) => *error,
            Refusal::Text(text) | Refusal::Final(text) => panic!("a text: {text}"),
        }
    }

    #[test]
    fn a_leader_that_is_not_known_is_left_out() {
        let unknown = reported(Error::NotLeader { region_id: RegionId(2), leader: None });
        assert_eq!(unknown.not_leader, Some(errorpb::NotLeader { region_id: 2, leader: None }));
        let peer = PeerIdentity { id: PeerId(5), store_id: StoreId(1000), role: PeerRole::Voter };
        let known = reported(Error::NotLeader { region_id: RegionId(2), leader: Some(peer) });
        assert_eq!(known.not_leader.and_then(|error| error.leader).map(|peer| peer.id), Some(5));
    }

    #[test]
    fn an_unknown_outcome_is_never_not_leader() {
        let error = reported(Error::Undetermined("the entry was replaced"));
        assert!(error.undetermined_result.is_some());
        assert!(error.not_leader.is_none() && error.stale_command.is_none());
    }

    #[test]
    fn a_session_that_has_expired_is_told_with_its_reason() {
        let error = reported(Error::Session(SessionRefusal::Expired));
        assert_eq!(error.sheaf_session_refused.map(|refused| refused.reason()), Some(Reason::Expired));
        assert!(error.message.contains("expired"));
    }

    #[test]
    fn a_wait_is_told_in_milliseconds() {
        let error = reported(Error::Busy { reason: "queue", retry_after: Duration::from_millis(40) });
        assert_eq!(error.server_is_busy.map(|busy| busy.backoff_ms), Some(40));
    }

    #[test]
    fn what_the_user_must_change_is_a_text() {
        assert!(matches!(Refusal::of(Error::Invalid("no".to_owned()), RegionId(2)), Refusal::Text(_)));
    }
}
