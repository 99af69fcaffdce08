//! The start of a peer: what its worker knows of it by then, and the options of its Raft group.

use std::sync::Arc;

use raft::{Behaviour, Options, RaftGroup};
use types::{KeyRange, PeerIdentity, Region, RegionId, Term};

use crate::{config::Config, limits::LEDGER_PART, shared::Shared, view::RegionView};

/// The state with which a peer starts.
pub(crate) struct PeerStart {
    pub(crate) region_id: RegionId,
    pub(crate) me: PeerIdentity,
    pub(crate) group: RaftGroup,
    pub(crate) view: Arc<RegionView>,
    /// The applied descriptor; `None`: the peer has no data yet.
    pub(crate) region: Option<Arc<Region>>,
    /// The keys of the region, as the message that creates the peer names them.
    pub(crate) announced_range: Option<KeyRange>,
    pub(crate) applied_term: Term,
    /// The name of the last region command that was applied.
    pub(crate) last_command: Option<u64>,
}

/// Returns the behaviour of all Raft groups on a store.
pub(crate) fn behaviour(config: &Config) -> Behaviour {
    let defaults = Behaviour::default();
    // Where memory is small, so are messages: one must fit beside everything else.
    let part = usize::try_from(config.memory_limit_bytes / LEDGER_PART).unwrap_or(usize::MAX);
    Behaviour {
        election_timeout: config.election_timeout,
        heartbeat_interval: config.heartbeat_interval,
        append_bytes_max: defaults.append_bytes_max.min(part),
        committed_bytes_max: defaults.committed_bytes_max.min(part),
        ..defaults
    }
}

/// Returns the options of one peer's group.
pub(crate) fn options(shared: &Shared, me: PeerIdentity, region_id: RegionId) -> Options {
    Options {
        id: me.id,
        seed: seed_of(shared, me, region_id),
        priority: 0,
        behaviour: Arc::clone(&shared.behaviour),
    }
}

/// Returns a seed that differs from peer to peer and from run to run. Peers that start together must not campaign
/// together, and an answer to a question of an earlier run must not pass for an answer to a question of this one.
fn seed_of(shared: &Shared, me: PeerIdentity, region_id: RegionId) -> u64 {
    let run = [shared.config.seed, shared.ident.store_id.0, shared.ident.incarnation.0, region_id.0, me.id.0];
    let bytes: Vec<u8> = run.iter().flat_map(|number| number.to_be_bytes()).collect();
    xxhash_rust::xxh3::xxh3_64(&bytes)
}
