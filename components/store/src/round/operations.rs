//! The part of a raft worker that [operations](crate::operation) get.

use std::collections::BTreeMap;

use types::{Instant, PeerId, RegionId};

use super::{RaftWorker, ReportedLeader, disputes::Disputes, other_stores::suspect_leader_on};
use crate::{
    health::state::other_stores::OtherStores,
    lease::Support,
    operation::{Host, Peers},
    peer::Peer,
    ports::LeadChanges,
    region_map::RegionMap,
    replica::{Driven, PeerStart, Replica, RoundOutput},
    shared::Shared,
};

/// The worker's peers, with everything that has to know when one begins or ends.
struct HostedPeers<'a> {
    shared: &'a Shared,
    peers: &'a mut RegionMap<Peer>,
    touched: &'a mut Vec<RegionId>,
    priority: i32,
    others: &'a OtherStores,
    support: &'a mut Support,
    disputes: &'a mut Disputes,
    leadership_changes: &'a mut LeadChanges,
    placement_leader: &'a mut ReportedLeader,
}

impl RaftWorker {
    pub(super) fn host(&mut self) -> Host<'_, impl Peers<Peer = Peer>> {
        let RaftWorker {
            shared,
            peers,
            touched,
            support,
            disputes,
            leadership_changes,
            placement_leader,
            ..
        } = self;
        let (priority, others) = (self.hand_over.priority(), &self.others);
        let peers = HostedPeers {
            shared,
            peers,
            touched,
            priority,
            others,
            support,
            disputes,
            leadership_changes,
            placement_leader,
        };
        Host { at: self.at, shared, peers, lifecycle: &mut self.lifecycle, out: &mut self.out }
    }

    /// Takes over the ends of peers and the disputes that an earlier run has recorded for this worker's regions.
    pub(crate) fn resume(&mut self, endings: &BTreeMap<RegionId, PeerId>, disputes: &[RegionId]) {
        let is_own = |id: &RegionId| self.shared.router.raft_at(*id) == self.at;
        for (region_id, peer_id) in endings.iter().filter(|(id, _)| is_own(id)) {
            self.lifecycle.resume_end(*region_id, *peer_id);
        }
        for region_id in disputes.iter().filter(|id| is_own(id)) {
            self.disputes.note(*region_id, &mut self.peers, &self.shared, &mut self.out);
        }
    }
}

impl Peers for HostedPeers<'_> {
    type Peer = Peer;

    fn create(&self, now: Instant, start: PeerStart) -> Peer {
        let mut peer = Peer::new(now, start);
        // The priority decides how soon it campaigns.
        peer.group_mut().set_priority(self.priority);
        suspect_leader_on(&mut peer, now, |store| self.others.health_of(store).is_suspected);
        peer
    }

    fn insert(&mut self, mut peer: Peer) {
        peer.group_mut().set_priority(self.priority);
        peer.avoid(&self.others.avoided);
        self.peers.insert(peer.region_id(), peer);
    }

    fn get(&self, region_id: &RegionId) -> Option<&Peer> {
        self.peers.get(region_id)
    }

    fn get_mut(&mut self, region_id: &RegionId) -> Option<&mut Peer> {
        self.peers.get_mut(region_id)
    }

    fn touch(&mut self, region_id: RegionId) {
        self.peers.get_mut(&region_id).into_iter().for_each(|peer| peer.touch(self.touched));
    }

    fn remove(&mut self, region_id: &RegionId) -> Option<Peer> {
        self.peers.remove(region_id)
    }

    fn retire(&mut self, peer: &mut Peer) {
        peer.report_lost_leadership(self.leadership_changes);
        self.support.remove(peer);
    }

    fn note_dispute(&mut self, region_id: RegionId, out: &mut RoundOutput) {
        self.disputes.note(region_id, self.peers, self.shared, out);
    }

    fn forget_placement_leader(&mut self) {
        self.placement_leader.report(self.shared, None, None);
    }
}
