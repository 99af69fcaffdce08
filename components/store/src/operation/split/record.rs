//! The record of a split: the raft worker first claims the place of each child's peer, then writes the record.

use engine::{BornRegion, LifecycleChange};
use types::{HardState, Instant, PeerId, RegionId};

use crate::{
    mail::{Birth, ChildDraft, Claim, Effect, OperationMail, ReachedCommand, SplitDraft, SplitStage},
    operation::{Context, Host, Peers, Rewrite},
    replica::{Members, Replica},
};

/// Claims the places of the children's peers. The record follows with the last answer.
pub(super) fn claim_children(host: &mut Host<'_, impl Peers>, mut draft: SplitDraft) {
    let (parent, store_id) = (draft.region.id, host.shared.ident.store_id);
    let mut claims = Vec::new();
    for ChildDraft { region, claim, .. } in &mut draft.children {
        match region.find_peer_on(store_id) {
            Some(me) => claims.push((region.id, me.id)),
            // The region as it was at the split has no peer here: this one was added later, or removed before. The
            // child has none either, and its part of the data goes.
            None => *claim = Some(Claim::Dropped),
        }
    }
    let Some(peer) = host.peers.get_mut(&parent) else { return };
    peer.state_mut().begin_rewrite(Rewrite::Command(Box::new(ReachedCommand::Split(draft))));
    if claims.is_empty() {
        record_split(host, parent);
    }
    for (child, peer_id) in claims {
        if host.shared.router.raft_at(child) == host.at {
            on_claim(host, parent, child, peer_id);
        } else {
            let mail = OperationMail::Split(SplitStage::Claim { parent, peer_id });
            host.shared.router.send_operation(child, mail);
        }
    }
}

/// Answers a split that wants a peer to begin here, once no other peer of the region is ending.
pub(super) fn on_claim(host: &mut Host<'_, impl Peers>, parent: RegionId, child: RegionId, peer_id: PeerId) {
    if host.lifecycle.endings.contains_key(&child) {
        host.lifecycle.waiting_claims.push((parent, child, peer_id));
        return;
    }
    let claim = claim(host, child, peer_id);
    if host.shared.router.raft_at(parent) == host.at {
        on_claimed(host, parent, child, claim);
    } else {
        host.shared.router.send_operation(parent, OperationMail::Split(SplitStage::Claimed { child, claim }));
    }
}

/// Takes the place of a child's peer: removes the empty peer that an early message may have created. From now on
/// only the split creates the peer.
fn claim(host: &mut Host<'_, impl Peers>, child: RegionId, peer_id: PeerId) -> Claim {
    if host.is_barred(child, peer_id) {
        return Claim::Dropped;
    }
    let (mut hard_state, mut promised_until) = (HardState::default(), Instant::ZERO);
    if let Some(peer) = host.peers.get(&child) {
        assert!(peer.region().is_none(), "the parent holds region {child}'s keys here");
        if peer.me().id != peer_id {
            return Claim::Dropped;
        }
        (hard_state, promised_until) = (peer.group().hard_state(), peer.group().promised_until());
        host.peers.remove(&child);
        host.lifecycle.without_data.remove(&child);
        host.shared.views.remove(child);
    }
    host.lifecycle.expected.insert(child);
    Claim::Free(hard_state, promised_until)
}

/// Repeats the claims that waited for the end of another peer.
pub(in crate::operation) fn retry_claims(host: &mut Host<'_, impl Peers>) {
    for (parent, child, peer_id) in std::mem::take(&mut host.lifecycle.waiting_claims) {
        on_claim(host, parent, child, peer_id);
    }
}

/// Takes the answer to a claim. The last one is followed by the record.
pub(super) fn on_claimed(host: &mut Host<'_, impl Peers>, parent: RegionId, child: RegionId, claim: Claim) {
    let reached = host.peers.get_mut(&parent).and_then(|peer| peer.state_mut().reached_mut());
    let Some(ReachedCommand::Split(draft)) = reached else { return };
    if let Some(child) = draft.children.iter_mut().find(|other| other.region.id == child) {
        child.claim = Some(claim);
    }
    if draft.children.iter().all(|child| child.claim.is_some()) {
        record_split(host, parent);
    }
}

/// Writes the record, with the first Raft states of the children's peers.
fn record_split(host: &mut Host<'_, impl Peers>, parent: RegionId) {
    let Some(peer) = host.peers.get_mut(&parent) else { return };
    let Some(reached) = peer.state_mut().reached_mut() else { return };
    let ReachedCommand::Split(draft) = std::mem::replace(reached, ReachedCommand::Recorded) else {
        return;
    };
    let store_id = host.shared.ident.store_id;
    let (mut children, mut births) = (Vec::new(), Vec::new());
    for child in draft.children {
        let me = child.region.find_peer_on(store_id);
        let birth = me.and_then(|me| Birth::new(&child, me, &draft.position, peer.is_disputed()));
        let peer_id = me.unwrap_or_else(|| peer.me()).id;
        children.push(BornRegion { region: child.region, peer_id, is_dropped: birth.is_none() });
        if let Some(birth) = birth {
            host.out.write_state(birth.region.id, birth.raft_state());
            births.push(birth);
        }
    }
    // It holds the commit index, which a start without a quorum needs to repeat the split.
    host.out.write_state(parent, peer.raft_state());
    let cause = Some((parent, draft.position.index));
    let change = LifecycleChange::Split {
        region: draft.region,
        position: draft.position,
        region_clock: draft.region_clock,
        change_id: draft.change_id,
        children,
    };
    host.record(parent, cause, change, |record| Effect::Split { record, births });
}
