//! The record of a split: the raft worker first claims the place of each child's peer, then writes the record.

use engine::{BornRegion, LifecycleChange, LogWrite};
use types::{HardState, Instant, PeerId, RegionId};

use crate::{
    mail::{Birth, ChildDraft, Claim, Effect, OperationMail, ReachedCommand, SplitDraft, SplitStage},
    round::RaftWorker,
};

impl RaftWorker {
    /// Claims the places of the children's peers. The record follows with the last answer.
    pub(super) fn claim_children(&mut self, mut draft: SplitDraft) {
        let (parent, store_id) = (draft.region.id, self.shared.ident.store_id);
        let mut claims = Vec::new();
        for ChildDraft { region, claim, .. } in &mut draft.children {
            match region.find_peer_on(store_id) {
                Some(me) => claims.push((region.id, me.id)),
                // The region as it was at the split has no peer here: this one was added later, or removed before. The
                // child has none either, and its part of the data goes.
                None => *claim = Some(Claim::Dropped),
            }
        }
        let Some(peer) = self.peers.get_mut(&parent) else { return };
        peer.operations.reached = Some(Box::new(ReachedCommand::Split(draft)));
        if claims.is_empty() {
            self.record_split(parent);
        }
        for (child, peer_id) in claims {
            if self.shared.router.raft_at(child) == self.at {
                self.on_claim(parent, child, peer_id);
            } else {
                let mail = OperationMail::Split(SplitStage::Claim { parent, peer_id });
                self.shared.router.send_operation(child, mail);
            }
        }
    }

    /// Answers a split that wants a peer to begin here, once no other peer of the region is ending.
    pub(super) fn on_claim(&mut self, parent: RegionId, child: RegionId, peer_id: PeerId) {
        if self.lifecycle.endings.contains_key(&child) {
            self.lifecycle.waiting_claims.push((parent, child, peer_id));
            return;
        }
        let claim = self.claim(child, peer_id);
        if self.shared.router.raft_at(parent) == self.at {
            self.on_claimed(parent, child, claim);
        } else {
            self.shared
                .router
                .send_operation(parent, OperationMail::Split(SplitStage::Claimed { child, claim }));
        }
    }

    /// Takes the place of a child's peer: removes the empty peer that an early message may have created. From now on
    /// only the split creates the peer.
    fn claim(&mut self, child: RegionId, peer_id: PeerId) -> Claim {
        if self.is_barred(child, peer_id) {
            return Claim::Dropped;
        }
        let (mut hard_state, mut promised_until) = (HardState::default(), Instant::ZERO);
        if let Some(peer) = self.peers.get(&child) {
            assert!(peer.region().is_none(), "the parent holds region {child}'s keys here");
            if peer.me.id != peer_id {
                return Claim::Dropped;
            }
            (hard_state, promised_until) = (peer.group.hard_state(), peer.group.promised_until());
            self.peers.remove(&child);
            self.lifecycle.without_data.remove(&child);
            self.shared.views.remove(child);
        }
        self.lifecycle.expected.insert(child);
        Claim::Free(hard_state, promised_until)
    }

    /// Repeats the claims that waited for the end of another peer.
    pub(in crate::operation) fn retry_claims(&mut self) {
        for (parent, child, peer_id) in std::mem::take(&mut self.lifecycle.waiting_claims) {
            self.on_claim(parent, child, peer_id);
        }
    }

    /// Takes the answer to a claim. The last one is followed by the record.
    pub(super) fn on_claimed(&mut self, parent: RegionId, child: RegionId, claim: Claim) {
        let reached = self.peers.get_mut(&parent).and_then(|peer| peer.operations.reached.as_deref_mut());
        let Some(ReachedCommand::Split(draft)) = reached else { return };
        if let Some(child) = draft.children.iter_mut().find(|other| other.region.id == child) {
            child.claim = Some(claim);
        }
        if draft.children.iter().all(|child| child.claim.is_some()) {
            self.record_split(parent);
        }
    }

    /// Writes the record, with the first Raft states of the children's peers.
    fn record_split(&mut self, parent: RegionId) {
        let Some(peer) = self.peers.get_mut(&parent) else { return };
        let Some(reached) = peer.operations.reached.as_deref_mut() else { return };
        let ReachedCommand::Split(draft) = std::mem::replace(reached, ReachedCommand::Recorded) else {
            return;
        };
        let store_id = self.shared.ident.store_id;
        let (mut children, mut births) = (Vec::new(), Vec::new());
        for child in draft.children {
            let me = child.region.find_peer_on(store_id);
            let birth = me.and_then(|me| Birth::new(&child, me, &draft.position, peer.is_disputed()));
            let peer_id = me.unwrap_or(peer.me).id;
            children.push(BornRegion { region: child.region, peer_id, is_dropped: birth.is_none() });
            if let Some(birth) = birth {
                let raft_state = Some(birth.raft_state());
                let region_id = birth.region().id;
                self.out.batch.writes.push(LogWrite { region_id, raft_state, ..LogWrite::default() });
                births.push(birth);
            }
        }
        // It holds the commit index, which a start without a quorum needs to repeat the split.
        let raft_state = Some(peer.raft_state());
        self.out.batch.writes.push(LogWrite { region_id: parent, raft_state, ..LogWrite::default() });
        let cause = Some((parent, draft.position.index));
        let change = LifecycleChange::Split {
            region: draft.region,
            position: draft.position,
            region_clock: draft.region_clock,
            change_id: draft.change_id,
            children,
        };
        self.record(parent, cause, change, |record| Effect::Split { record, births });
    }
}
