//! The report of a leader to placement.

use crate::{PeerId, PeerIdentity, Region, RegionSize, Term};

/// The report of a region's leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderReport {
    /// The applied descriptor.
    pub region: Region,
    pub leader: PeerIdentity,
    /// The leader's term.
    pub term: Term,
    /// Peers that have not answered for a while.
    pub down_peers: Vec<PeerId>,
    /// Peers whose log is far behind, or which wait for a snapshot.
    pub pending_peers: Vec<PeerId>,
    /// An estimate (see `docs/internals/life-of-a-split.md`).
    pub size: RegionSize,
}

impl LeaderReport {
    /// Returns whether the placement leader, which has received `known`, needs this report. A size that has moved by less
    /// than an eighth or a mebibyte waits for another change.
    #[must_use]
    pub fn is_news_after(&self, known: &LeaderReport) -> bool {
        self.size.has_moved_from(known.size) || LeaderReport { size: known.size, ..self.clone() } != *known
    }
}
