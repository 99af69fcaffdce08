//! Operations: changes of one region that placement records and sees through to their end.
//!
//! A move may outlast the placement leader that began it. So its row holds the goal, and no list of steps. Stage and
//! progress follow from the goal and the region's reported state, and any placement leader derives the same.

use std::time::Duration;

use types::{Epoch, Goal, PeerId, PeerIdentity, PeerRole, PinTime, Region, RegionId, StoreId, WallTime};

use super::{OperationState, OperationStatus, need::has_live_majority, protocol::RegionGoal};

/// A change of one region: a row while it runs, and for a while after its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// From the same source as all ids. The region's leader knows the change by this id.
    pub id: u64,
    pub region_id: RegionId,
    pub goal: Goal,
    /// The region's epoch when the operation began.
    pub epoch: Epoch,
    pub created: WallTime,
    /// The operation fails if it has not reached its goal by then.
    pub deadline: WallTime,
    /// The operator who asked for it. Empty: placement began it.
    pub author: String,
    /// The reason why placement began it, for people.
    pub why: String,
    /// The neighbour with which the region is merged once it has reached the goal.
    pub then_merges: Option<RegionId>,
    /// The time for which its result is pinned. `None`: it leaves the pins alone.
    pub pin: Option<PinTime>,
}

/// The state of a region that its leader has reported beside the descriptor.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Seen<'a> {
    /// The store on which the region is led, if that is known.
    pub leader: Option<StoreId>,
    /// Peers that lag too far behind to count on.
    pub pending_peers: &'a [PeerId],
}

impl Operation {
    /// Returns the regions that have no other operation meanwhile.
    pub(crate) fn region_ids(&self) -> impl Iterator<Item = RegionId> {
        [self.region_id].into_iter().chain(self.goal.absorbs().map(|(id, _)| id)).chain(self.then_merges)
    }

    pub(crate) fn age(&self, now: WallTime) -> Duration {
        Duration::from_millis(now.0.saturating_sub(self.created.0))
    }

    /// Returns the change in words that follow "region 7".
    pub(crate) fn describe(&self, region: &Region) -> String {
        let without = |all: &[PeerIdentity], others: &[PeerIdentity]| {
            let lacking = all.iter().filter(|peer| others.iter().all(|other| other.id != peer.id));
            let mut ids: Vec<StoreId> = lacking.map(|peer| peer.store_id).collect();
            ids.sort_unstable();
            (!ids.is_empty()).then(|| name_stores(ids.iter().map(StoreId::to_string).collect()))
        };
        let peers = self.goal.peers();
        match (&self.goal, without(&region.peers, peers), without(peers, &region.peers)) {
            (Goal::Absorb(..), ..) => "absorbs its neighbour".to_owned(),
            (Goal::Leader(id), ..) => format!("hands its leadership to store {id}"),
            (_, Some(old), Some(new)) => format!("moves from {old} to {new}"),
            (_, Some(old), None) => format!("leaves {old}"),
            (_, None, Some(new)) => format!("is copied to {new}"),
            (_, None, None) => "changes its leader or its voters".to_owned(),
        }
    }

    /// Returns whether the region has reached the goal.
    pub(crate) fn is_done(&self, region: &Region, seen: Seen<'_>) -> bool {
        let has_leader = self.goal.leader().is_none_or(|leader| seen.leader == Some(leader));
        // Only the end of the neighbour shows that a merge is done.
        self.goal.absorbs().is_none() && self.goal.has_peers_of(region) && has_leader
    }

    /// Returns, in words, the step that the region has reached on the way to its goal.
    pub(crate) fn stage(&self, region: &Region, seen: Seen<'_>) -> &'static str {
        let switching = "the voters are being exchanged";
        let mut changing = self.goal.peers().iter().filter(|peer| !has_role(region, peer)).peekable();
        if self.goal.absorbs().is_some() {
            "the regions are being merged, which needs all of their replicas"
        } else if self.is_done(region, seen) {
            ""
        } else if seen.leader.is_none() {
            "the region has no known leader"
        } else if self.goal.has_peers_of(region) {
            "leadership is being handed over"
        } else if region.is_joint() {
            switching
        } else if self.goal.peers().iter().any(|peer| region.find_peer(peer.id).is_none()) {
            "new replicas are being added"
        } else if changing.peek().is_none() {
            "replicas are being dropped"
        } else if changing.any(|peer| seen.pending_peers.contains(&peer.id)) {
            "a new replica is being brought up to date"
        } else {
            switching
        }
    }

    /// Returns whether another request has changed the region's peers since the operation began. The operation's first step
    /// adds every missing peer, and no later step removes one of them. So a peer that is missing after a change was removed by
    /// another request, and its id is used up: a store never takes a removed peer back.
    pub(crate) fn is_overtaken(&self, region: &Region) -> bool {
        let has_changed = region.epoch.conf_version > self.epoch.conf_version;
        has_changed && self.goal.peers().iter().any(|peer| region.find_peer(peer.id).is_none())
    }

    /// Returns a silent store that blocks the operation: one whose peer changes or should lead, or any store of the goal if the
    /// region would end without a live majority. A voter that stays may be silent.
    pub(crate) fn find_silent_store(
        &self,
        region: &Region,
        is_live: impl Fn(StoreId) -> bool,
    ) -> Option<StoreId> {
        let (peers, leader) = (self.goal.peers(), self.goal.leader());
        let is_silent = |peer: &&PeerIdentity| !is_live(peer.store_id);
        let changing = peers.iter().filter(|peer| !has_role(region, peer)).find(is_silent);
        let blocking = changing.or_else(|| {
            let end = Region { peers: peers.to_vec(), ..region.clone() };
            peers.iter().find(is_silent).filter(|_| !has_live_majority(&end, &is_live))
        });
        // Where the peers stay as they are, the next leader has to be a voter already.
        let is_voter = |id: &StoreId| {
            region.find_peer_on(*id).is_some_and(|peer| peer.role == PeerRole::Voter) || !peers.is_empty()
        };
        let blocking_leader = leader.filter(|id| !is_live(*id) || !is_voter(id));
        blocking.map(|peer| peer.store_id).or(blocking_leader)
    }

    /// Returns what the region's leader has to do next: first change the peers, then hand over leadership.
    pub(crate) fn next_goal(&self, region: &Region) -> RegionGoal {
        let (goal, epoch) = match &self.goal {
            // A merge that fails because the region has changed must not happen afterwards.
            Goal::Absorb(..) => (self.goal.clone(), self.epoch),
            Goal::PeersAndLeader(peers, leader) if *peers == region.peers => {
                (Goal::Leader(*leader), region.epoch)
            }
            Goal::PeersAndLeader(peers, _) => (Goal::Peers(peers.clone()), region.epoch),
            Goal::Peers(_) | Goal::Leader(_) => (self.goal.clone(), region.epoch),
        };
        RegionGoal { region_id: self.region_id, epoch, operation_id: self.id, goal }
    }

    /// Returns how much of the peers' change is done. A peer in its final role counts whole, one that only has to change its
    /// role three quarters, one that lags a quarter.
    pub(crate) fn progress_percent(&self, region: Option<&Region>, seen: Seen<'_>) -> u32 {
        let peers = self.goal.peers();
        let worth = |peer: &PeerIdentity| match region.and_then(|region| region.find_peer(peer.id)) {
            Some(current) if current.role == peer.role => 100,
            Some(current) if seen.pending_peers.contains(&current.id) => 25,
            Some(_) => 75,
            None => 0,
        };
        let sum: usize = peers.iter().map(worth).sum();
        u32::try_from(sum / peers.len().max(1)).unwrap_or(100)
    }

    /// Returns what an operator sees of the operation while it runs.
    pub(crate) fn status(&self, now: WallTime, region: Option<&Region>, seen: Seen<'_>) -> OperationStatus {
        let progress_percent = self.progress_percent(region, seen);
        let is_under_way = (1..100).contains(&progress_percent);
        OperationStatus {
            operation: self.clone(),
            state: OperationState::Running,
            progress_percent,
            copied_bytes: 0,
            total_bytes: 0,
            eta: is_under_way.then(|| self.age(now) * (100 - progress_percent) / progress_percent),
            reason: region.map(|region| self.stage(region, seen).to_owned()).unwrap_or_default(),
        }
    }
}

/// Returns whether a region has a peer in the role that the goal gives it.
fn has_role(region: &Region, peer: &PeerIdentity) -> bool {
    region.find_peer(peer.id).is_some_and(|current| current.role == peer.role)
}

/// Returns "store 1", or "stores 1, 2".
pub(crate) fn name_stores(ids: Vec<String>) -> String {
    format!("store{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "))
}
