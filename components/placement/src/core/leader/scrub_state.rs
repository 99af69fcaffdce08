//! The soft state of the scrub: comparisons under way, suspects and damaged peers. [`super::scrub`] changes it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use types::{
    DamagedPeer, Digest, DigestCommand, Epoch, Index, Instant, PeerId, Region, RegionId, StoreId, WallTime,
};

use crate::core::{api::request::Verification, limits::SCRUBS_RUNNING_MAX};

#[derive(Debug, Default)]
pub(crate) struct Scrubs {
    pub(super) runs: BTreeMap<RegionId, Run>,
    /// The running operations whose comparison has found no difference.
    pub(super) cleared_moves: BTreeSet<u64>,
    /// The regions to compare as soon as they are healthy.
    pub(super) wanted: BTreeSet<RegionId>,
    /// The peers that were outvoted in the last comparison of their region.
    pub(super) suspects: BTreeMap<RegionId, PeerId>,
    /// Those that were outvoted twice, until they are removed.
    pub(super) convicted: BTreeMap<RegionId, PeerId>,
    pub(super) damaged: BTreeMap<RegionId, BTreeMap<StoreId, DamagedPeer>>,
    /// The damaged peers beside which another copy has since been read whole.
    pub(super) spare: BTreeSet<PeerId>,
    /// The peers of each disputed region at its last comparison, and those that took part.
    pub(super) disputes: BTreeMap<RegionId, (Epoch, Vec<PeerId>)>,
    /// The regions for which operators wait, each with the time of the last request.
    pub(super) asked: BTreeMap<RegionId, (Instant, Verification)>,
    /// The key of the next region of the pass; `None` for the placement group, which comes first.
    pub(super) cursor: Option<Bytes>,
    /// The time up to which the pass has done its share.
    pub(super) paced_to: Instant,
    /// The time at which orders are repeated.
    pub(super) repeat_at: Instant,
    pub(super) count_at: Instant,
    pub(super) last_began: WallTime,
}

/// A comparison under way.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) region: Region,
    /// The peers that take part: all, unless one is damaged or a move cannot wait for it.
    pub(super) members: Vec<PeerId>,
    pub(super) command: DigestCommand,
    pub(super) deadline: Instant,
    pub(super) before_move: Option<WaitingMove>,
    /// A new leader may propose the command a second time.
    pub(super) digests: BTreeMap<(Index, PeerId), Digest>,
}

/// The operation that waits for a comparison.
#[derive(Clone, Copy, Debug)]
pub(super) struct WaitingMove {
    pub(super) operation_id: u64,
    /// The time from which it waits only for the digests of replicas that count, on fit stores.
    pub(super) grace_until: Instant,
}

impl Scrubs {
    /// Returns the number of comparisons that may begin. Those before moves have a limit of their own, and so delay no repair.
    pub(super) fn room(&self) -> usize {
        SCRUBS_RUNNING_MAX - self.runs.values().filter(|run| run.before_move.is_none()).count()
    }

    pub(super) fn compared_regions(&self) -> BTreeSet<RegionId> {
        self.runs.keys().copied().collect()
    }

    pub(super) fn want(&mut self, region_id: RegionId) {
        self.wanted.insert(region_id);
    }

    /// Returns the damaged peers, with `true` for those that the scheduler may remove.
    pub(super) fn removable_peers(&self) -> BTreeMap<PeerId, bool> {
        self.damaged_peers()
            .map(|it| (it.peer_id, it.is_quarantined && self.spare.contains(&it.peer_id)))
            .collect()
    }

    pub(super) fn is_damaged(&self, region_id: RegionId, peer_id: PeerId) -> bool {
        self.damaged.get(&region_id).is_some_and(|peers| peers.values().any(|it| it.peer_id == peer_id))
    }

    pub(super) fn damaged_peers(&self) -> impl Iterator<Item = &DamagedPeer> {
        self.damaged.values().flat_map(BTreeMap::values)
    }

    /// Returns the stores on which a region has a damaged peer.
    pub(super) fn damaged_stores(&self, region: &Region) -> Vec<StoreId> {
        let known = self.damaged.get(&region.id).into_iter().flatten();
        known
            .filter(|(_, it)| region.find_peer(it.peer_id).is_some())
            .map(|(store_id, _)| *store_id)
            .collect()
    }
}
