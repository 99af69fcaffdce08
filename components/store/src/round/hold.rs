//! A raft worker's part in the hold of a backup's cut.

use std::collections::BTreeSet;

use types::{Instant, RegionId};

use super::{RaftWorker, scope};
use crate::{
    peer::Peer,
    replica::{Driven, Replica},
};

/// One raft worker's part in a hold.
#[derive(Default)]
pub(crate) struct HeldRegions {
    /// The end of the hold, while there is one.
    until: Option<Instant>,
    /// The regions with writes that wait for it.
    regions: BTreeSet<RegionId>,
}

impl HeldRegions {
    /// Returns whether the hold keeps writes of this peer waiting.
    pub(crate) fn keeps(&mut self, now: Instant, peer: &mut Peer) -> bool {
        let is_kept =
            self.until.is_some() && peer.region_id() != RegionId::PLACEMENT && peer.pause_writes(now);
        if is_kept {
            self.regions.insert(peer.region_id());
        }
        is_kept
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.until
    }
}

impl RaftWorker {
    /// Notes whether the store holds its writes. At the end of a hold the round proposes those that have waited.
    pub(crate) fn follow_hold(&mut self, now: Instant) {
        let until = self.shared.hold.until(now);
        match (std::mem::replace(&mut self.held.until, until), until) {
            // Followers then reach the same state, and can stand in for a leader's store that dies during the backup.
            (None, Some(_)) => scope!(self).for_each_peer(|peer| peer.group_mut().announce_commits()),
            (Some(_), None) => {
                for region_id in std::mem::take(&mut self.held.regions) {
                    scope!(self).with_peer(region_id, |peer| _ = peer.pause_writes(now));
                }
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
        assert!(until.is_some() || self.held.regions.is_empty(), "no write waits for a hold that has ended");
    }
}
