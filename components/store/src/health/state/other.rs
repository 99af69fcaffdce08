//! The health of another store, as the liveness worker tells it to the raft workers.

use types::{Incarnation, RegionId};

use super::fitness::{Reason, Unfitness};
use crate::message::SupportEpoch;

/// The health of another store: everything that regions need to know about it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OtherHealth {
    /// Its newest run; zero: this store has never heard it.
    pub(crate) incarnation: Incarnation,
    /// True while this store hears it.
    pub(crate) is_live: bool,
    /// True if there is evidence that it is down. (A store that was never heard is neither live nor suspected.)
    pub(crate) is_suspected: bool,
    /// True while its heartbeats confirm that it hears this store.
    pub(crate) is_confirming: bool,
    /// The reasons for which it should lead nothing, as it reports them.
    pub(crate) unfitness: Unfitness,
    /// The epoch in which this store supports it.
    pub(crate) given_support: Option<SupportEpoch>,
    /// The epoch in which it supports this store, while the two hear each other.
    pub(crate) received_support: Option<SupportEpoch>,
    pub(crate) link: LinkHealth,
}

/// The state of the lanes to another store, while store heartbeats pass in both directions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LinkHealth {
    /// True if appends or their acknowledgements do not pass.
    pub(crate) is_stuck: bool,
    /// True if appends wait in their lane for long.
    pub(crate) has_backlog: bool,
    pub(crate) are_snapshots_stuck: bool,
    /// True if heartbeats and votes wait in their lane.
    pub(crate) is_congested: bool,
    /// True if the other store is out of disk space.
    pub(crate) refuses_entries: bool,
}

impl OtherHealth {
    /// Returns whether this store and the other one hear each other.
    pub(crate) fn confirms(self) -> bool {
        self.is_live && self.is_confirming
    }

    /// Returns whether there is evidence that a message to the store would get no answer.
    pub(crate) fn is_unreachable(self) -> bool {
        self.is_suspected || (self.is_live && !self.is_confirming)
    }

    /// Returns whether there is evidence that an append to the store would get no answer.
    pub(crate) fn is_cut_off(self) -> bool {
        self.is_unreachable() || self.link.is_stuck
    }

    /// Returns whether the store says that it cannot add this region's entries to its log.
    pub(crate) fn refuses_entries(self, region_id: RegionId) -> bool {
        (self.link.refuses_entries && region_id != RegionId::PLACEMENT)
            || (self.is_live && self.unfitness.has(Reason::LogStuck))
    }
}
