//! The state that a raft worker keeps for peers that begin or end. [`crate::operation`] changes it.

use std::collections::{BTreeMap, BTreeSet};

use types::{PeerId, RegionId};

use crate::mail::Effect;

/// The beginnings and ends of the peers of one raft worker.
#[derive(Default)]
pub(crate) struct Lifecycle {
    /// Regions whose peers here have no data yet.
    pub(crate) without_data: BTreeSet<RegionId>,
    /// Children of splits whose peers are about to begin: nothing else may create them.
    pub(crate) expected: BTreeSet<RegionId>,
    /// Peers that are ending. Their regions have no other peer here until they are gone.
    pub(crate) endings: BTreeMap<RegionId, PeerId>,
    /// Claims of splits that wait for the end of another peer: the parent, the child and its peer.
    pub(crate) waiting_claims: Vec<(RegionId, RegionId, PeerId)>,
    /// Effects that follow once their records are durable, by the records' sequences.
    pub(crate) effects: BTreeMap<u64, (RegionId, Effect)>,
}
