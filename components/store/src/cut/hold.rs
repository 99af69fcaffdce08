//! The hold: for a moment no leader proposes a write of a client. Reads and the placement group go on.

use std::{collections::BTreeSet, time::Duration};

use parking_lot::Mutex;
use types::{CutStep, Instant, RegionId};

use crate::{peer::Peer, round::RaftWorker};

/// The pin of the last hold, and its end. Raft workers look at it once in each round.
#[derive(Default)]
pub(crate) struct Hold(Mutex<(u64, Instant)>);

/// One raft worker's part in a hold.
#[derive(Default)]
pub(crate) struct HeldRegions {
    /// The end of the hold, while there is one.
    until: Option<Instant>,
    /// The regions with writes that wait for it.
    regions: BTreeSet<RegionId>,
}

impl Hold {
    /// Begins a hold. One that is under way keeps its end, so that two cuts cannot hold writes for longer than one.
    pub(super) fn begin(&self, now: Instant, pin_id: u64, time: Duration) {
        let mut hold = self.0.lock();
        if hold.1 <= now {
            *hold = (pin_id, now + time.clamp(CutStep::HOLD_MIN, CutStep::HOLD_MAX));
        }
    }

    /// Ends the hold of a pin. Returns false if the last hold was another pin's.
    pub(super) fn end(&self, pin_id: u64) -> bool {
        let mut hold = self.0.lock();
        let is_own = hold.0 == pin_id;
        if is_own {
            hold.1 = Instant::ZERO;
        }
        is_own
    }
}

impl HeldRegions {
    /// Returns whether the hold keeps writes of this peer waiting.
    pub(crate) fn keeps(&mut self, now: Instant, peer: &mut Peer) -> bool {
        let is_kept = self.until.is_some() && peer.region_id != RegionId::PLACEMENT && peer.pause_writes(now);
        if is_kept {
            self.regions.insert(peer.region_id);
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
        let until = Some(self.shared.hold.0.lock().1).filter(|until| now < *until);
        match (std::mem::replace(&mut self.held.until, until), until) {
            // Followers then reach the same state, and can stand in for a leader's store that dies during the backup.
            (None, Some(_)) => self.for_each_peer(|peer| peer.group.announce_commits()),
            (Some(_), None) => {
                for region_id in std::mem::take(&mut self.held.regions) {
                    self.with_peer(region_id, |peer, _| _ = peer.pause_writes(now));
                }
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
        assert!(until.is_some() || self.held.regions.is_empty(), "no write waits for a hold that has ended");
    }
}
