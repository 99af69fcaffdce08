//! Reads that a replica answers without its leader.
//!
//! A client names the state that it has seen by a token, and [`types::Token`] proves which replicas have it. A replica
//! that is only behind waits until it has applied the token's index, as other reads wait for theirs. An index that does
//! not come in time is refused, and the client asks another replica, or the leader.
//!
//! A client may also bound the age of its answer. A replica then needs an index that its leader has confirmed within the
//! bound. It measures the age from its own question, on its own clock: a message of the leader may have waited in a
//! connection, and proves no age. The first read after the bound has passed asks the leader for a new index, and those
//! behind it use the same. That trusts this machine's clock as a lease does, so without `lease_reads` every such read asks.
//!
//! A region that sleeps answers reads with a token, and does not wake.

use types::{Index, Instant, ReplicaRead, Token};

use super::Route;
use crate::{
    error::{Error, Result},
    request::{RequestContext, check::check_term_and_epoch, read::ReadProof},
    view::ViewState,
};

/// Returns the way of a read that this replica can answer by itself. `None`: its leader has to confirm an index.
/// `now` is `None` if the clock is not trusted.
pub(super) fn find_own_route(
    state: &ViewState,
    context: &RequestContext,
    read: &ReplicaRead,
    now: Option<Instant>,
) -> Result<Option<Route>> {
    let Some(region) = &state.region else { return Err(Error::NotInitialized(state.region_id)) };
    if *read == ReplicaRead::default() {
        return Ok(None);
    }
    // Until its first reader, a follower may gather committed entries for seconds.
    let mut needed = if state.has_replica_readers { Index::default() } else { state.commit_index };
    if let Some(token) = &read.token {
        if token.region_id == region.id && token.index > state.applied.index {
            needed = needed.max(token.index);
        } else if !Token::new(region, state.applied).includes(token) {
            return Err(Error::DataNotReady(region.id));
        }
    }
    if let Some(staleness_max) = read.staleness_max {
        let is_recent = |asked_at| now.is_some_and(|now| now.since(asked_at) <= staleness_max);
        let Some(confirmed) = state.time.confirmed().filter(|confirmed| is_recent(confirmed.asked_at)) else {
            return Ok(None);
        };
        needed = needed.max(confirmed.index);
    }
    if needed > state.applied.index {
        // The client may know a newer range, which the replica will have applied by then.
        return Ok(Some(Route::Behind(needed, ReadProof::Applied)));
    }
    check_term_and_epoch(state.term, region, context)?;
    Ok(Some(Route::Now(ReadProof::Applied)))
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use types::{
        Epoch, KeyRange, LogPosition, PeerId, PeerIdentity, PeerRole, Region, RegionId, StoreId, Term,
    };

    use super::*;
    use crate::view::ConfirmedIndex;

    /// A follower at version 5 that has applied index 10.
    fn follower() -> ViewState {
        let peer = PeerIdentity { id: PeerId(1), store_id: StoreId(1), role: PeerRole::Voter };
        let epoch = Epoch { conf_version: 1, version: 5 };
        let region = Region { id: RegionId(2), range: KeyRange::ALL, epoch, peers: vec![peer] };
        let applied = LogPosition { index: Index(10), term: Term(3), ..LogPosition::default() };
        ViewState { region: Some(Arc::new(region)), applied, ..ViewState::new(RegionId(2), peer) }
    }

    fn route(state: &ViewState, read: ReplicaRead) -> String {
        let epoch = state.region.as_ref().map(|region| region.epoch);
        let context = RequestContext { epoch, ..RequestContext::default() };
        match find_own_route(state, &context, &read, Some(Instant::from_millis(1_000))) {
            Ok(Some(Route::Now(ReadProof::Applied))) => "now".to_owned(),
            Ok(Some(Route::Behind(index, ReadProof::Applied))) => format!("behind {index}"),
            Ok(None) => "ask the leader".to_owned(),
            Ok(Some(_)) => "another proof".to_owned(),
            Err(error) => format!("{error:?}"),
        }
    }

    #[test]
    fn a_replica_reads_waits_or_refuses_by_the_token_of_the_client() {
        let token =
            Token { region_id: RegionId(2), version: 5, index: Index(10), term: Term(3), ..Token::default() };
        let other = RegionId(7);
        let refused = "DataNotReady(RegionId(2))";
        for (token, expected) in [
            (token, "now"),
            (Token { index: Index(9), term: Term(2), version: 4, ..token }, "now"),
            (Token { index: Index(11), ..token }, "behind 11"),
            (Token { term: Term(2), ..token }, refused),
            (Token { region_id: other, version: 4, index: Index(99), ..token }, "now"),
            (Token { region_id: other, ..token }, refused),
            (Token { region_id: other, version: 6, ..token }, refused),
        ] {
            let read = ReplicaRead { token: Some(token), staleness_max: None };
            assert_eq!(route(&follower(), read), expected, "{token:?}");
        }
    }

    #[test]
    fn a_bound_on_staleness_needs_an_index_that_was_asked_for_within_it() {
        let within = |millis| ReplicaRead { token: None, staleness_max: Some(Duration::from_millis(millis)) };
        assert_eq!(route(&follower(), within(500)), "ask the leader");
        let confirmed = |index| ConfirmedIndex { asked_at: Instant::from_millis(500), index };
        let mut state = follower();
        state.time.set_confirmed(confirmed(Index(10)));
        assert_eq!(route(&state, within(500)), "now");
        assert_eq!(route(&state, within(499)), "ask the leader");
        state.time.set_confirmed(confirmed(Index(12)));
        assert_eq!(route(&state, within(500)), "behind 12");
        assert_eq!(route(&follower(), ReplicaRead::default()), "ask the leader");
    }
}
