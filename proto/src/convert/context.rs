//! The context of every data request: `kvrpcpb.Context`.

use std::time::Duration;

use types::{ClusterId, Epoch, Index, PeerIdentity, RegionId, SessionStamp, Term, Token};

use super::{Error, Result, error::required};
use crate::kvrpcpb as wire;

/// The region and peer to which a client sends a request, and the options for the answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestContext {
    /// The store refuses an id that no region has.
    pub region_id: RegionId,
    /// The region's epoch as the client knows it.
    pub epoch: Epoch,
    /// The peer that the client means to reach.
    pub peer: Option<PeerIdentity>,
    /// The term of the leader that the client means.
    pub term: Option<Term>,
    /// The cluster that the client means.
    pub cluster_id: Option<ClusterId>,
    pub api_version: ApiVersion,
    /// True if a follower may answer. It asks its leader for a read index, unless the client names a token or a bound
    /// on the age of the answer.
    pub is_replica_read: bool,
    /// The state that an answer must include. A client that names one gets a token with each answer; at first it names
    /// the empty one.
    pub token: Option<Token>,
    /// The answer must include every write that was acknowledged longer ago than this.
    pub staleness_max: Option<Duration>,
    /// True if the client accepts an old answer. The store must not ignore this, because the read timestamp may be in
    /// the past.
    pub is_stale_read: bool,
    /// The session of the request, and its number in it.
    pub session: Option<SessionStamp>,
    /// The owner of the restore that writes, or zero.
    pub owner: u64,
    /// True if the write is a part of a bulk load.
    pub is_load: bool,
    /// The time for which the client waits for an answer, in whole milliseconds.
    pub timeout: Option<Duration>,
}

/// The form of a client's keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ApiVersion {
    /// Plain keys.
    #[default]
    V1,
    /// Plain keys, with values that may expire.
    V1Ttl,
    /// Keys that begin with the id of a keyspace.
    V2,
}

impl From<RequestContext> for wire::Context {
    fn from(context: RequestContext) -> wire::Context {
        let api_version = match context.api_version {
            ApiVersion::V1 => wire::ApiVersion::V1,
            ApiVersion::V1Ttl => wire::ApiVersion::V1ttl,
            ApiVersion::V2 => wire::ApiVersion::V2,
        };
        let session = context.session.unwrap_or_default();
        wire::Context {
            region_id: context.region_id.0,
            region_epoch: Some(context.epoch.into()),
            peer: context.peer.map(Into::into),
            term: context.term.map_or(0, |term| term.0),
            cluster_id: context.cluster_id.map_or(0, |cluster| cluster.0),
            api_version: api_version.into(),
            replica_read: context.is_replica_read,
            stale_read: context.is_stale_read,
            max_execution_duration_ms: context.timeout.map_or(0, millis),
            sheaf_client_id: session.client_id,
            sheaf_sequence: session.sequence,
            sheaf_low_water_mark: session.low_water_mark,
            sheaf_is_part: session.is_part,
            sheaf_holder: session.holder,
            sheaf_owner: context.owner,
            sheaf_is_load: context.is_load,
            sheaf_token: context.token.map(|token| Box::new(token.into())),
            // Zero would mean that there is no bound.
            sheaf_staleness_max_ms: context.staleness_max.map_or(0, |staleness| millis(staleness).max(1)),
            ..wire::Context::default()
        }
    }
}

impl TryFrom<wire::Context> for RequestContext {
    type Error = Error;

    fn try_from(context: wire::Context) -> Result<RequestContext> {
        const NAME: &str = "kvrpcpb.Context";
        let api_version = match wire::ApiVersion::try_from(context.api_version) {
            Ok(wire::ApiVersion::V1) => ApiVersion::V1,
            Ok(wire::ApiVersion::V1ttl) => ApiVersion::V1Ttl,
            Ok(wire::ApiVersion::V2) => ApiVersion::V2,
            Err(_) => {
                let number = context.api_version.into();
                return Err(Error::UnknownNumber { message: NAME, field: "api_version", number });
            }
        };
        let session = SessionStamp {
            client_id: context.sheaf_client_id,
            sequence: context.sheaf_sequence,
            low_water_mark: context.sheaf_low_water_mark,
            is_part: context.sheaf_is_part,
            holder: context.sheaf_holder,
        };
        Ok(RequestContext {
            region_id: RegionId(context.region_id),
            epoch: required(context.region_epoch, NAME, "region_epoch")?.into(),
            peer: context.peer.map(PeerIdentity::try_from).transpose()?,
            term: (context.term != 0).then_some(Term(context.term)),
            cluster_id: (context.cluster_id != 0).then_some(ClusterId(context.cluster_id)),
            api_version,
            is_replica_read: context.replica_read,
            token: context.sheaf_token.map(|token| Token::from(*token)),
            staleness_max: duration(context.sheaf_staleness_max_ms),
            is_stale_read: context.stale_read,
            owner: context.sheaf_owner,
            is_load: context.sheaf_is_load,
            session: (session.client_id != 0).then_some(session),
            timeout: duration(context.max_execution_duration_ms),
        })
    }
}

impl TryFrom<Option<wire::Context>> for RequestContext {
    type Error = Error;

    /// Converts the context field of a request, as `request.context.take()` returns it.
    fn try_from(context: Option<wire::Context>) -> Result<RequestContext> {
        required(context, "request", "context")?.try_into()
    }
}

impl From<Token> for wire::SheafToken {
    fn from(token: Token) -> wire::SheafToken {
        wire::SheafToken {
            region_id: token.region_id.0,
            version: token.version,
            index: token.index.0,
            term: token.term.0,
            cluster_id: token.cluster_id.0,
        }
    }
}

impl From<wire::SheafToken> for Token {
    fn from(token: wire::SheafToken) -> Token {
        Token {
            region_id: RegionId(token.region_id),
            version: token.version,
            index: Index(token.index),
            term: Term(token.term),
            cluster_id: ClusterId(token.cluster_id),
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the time of a field in which zero means that there is none.
fn duration(millis: u64) -> Option<Duration> {
    (millis != 0).then_some(Duration::from_millis(millis))
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::{PeerId, PeerRole, StoreId};

    #[test]
    fn contexts_round_trip() {
        let sparse = RequestContext {
            region_id: RegionId(2),
            epoch: Epoch::FIRST,
            peer: None,
            term: None,
            cluster_id: None,
            api_version: ApiVersion::V1,
            is_replica_read: false,
            token: None,
            staleness_max: None,
            is_stale_read: false,
            owner: 0,
            is_load: false,
            session: None,
            timeout: None,
        };
        let full = RequestContext {
            peer: Some(PeerIdentity { id: PeerId(3), store_id: StoreId(4), role: PeerRole::Learner }),
            term: Some(Term(5)),
            cluster_id: Some(ClusterId(6)),
            api_version: ApiVersion::V2,
            is_replica_read: true,
            token: Some(Token {
                region_id: RegionId(2),
                version: 11,
                index: Index(12),
                term: Term(13),
                ..Token::default()
            }),
            staleness_max: Some(Duration::from_millis(14)),
            is_stale_read: true,
            owner: 9,
            is_load: true,
            session: Some(SessionStamp {
                client_id: 7,
                sequence: 8,
                low_water_mark: 9,
                is_part: false,
                holder: 0,
            }),
            timeout: Some(Duration::from_millis(10)),
            ..sparse.clone()
        };
        for context in [sparse, full] {
            assert_eq!(RequestContext::try_from(wire::Context::from(context.clone())), Ok(context));
        }
    }

    #[test]
    fn incomplete_contexts_are_refused() {
        assert!(RequestContext::try_from(None).is_err());
        let with_epoch =
            wire::Context { region_epoch: Some(Epoch::FIRST.into()), ..wire::Context::default() };
        assert!(RequestContext::try_from(wire::Context::default()).is_err());
        assert!(RequestContext::try_from(with_epoch.clone()).is_ok());
        let unknown_version = wire::Context { api_version: 3, ..with_epoch.clone() };
        assert!(RequestContext::try_from(unknown_version).is_err());
        let broken_peer = wire::Context { peer: Some(crate::metapb::Peer::default()), ..with_epoch };
        assert!(RequestContext::try_from(broken_peer).is_err());
    }
}
