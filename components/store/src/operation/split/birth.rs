//! The first moments of a region that a split has created, or that was bootstrapped: its peer begins with the data and
//! without a log.

use std::sync::Arc;

use actor::Now;
use engine::RaftState;
use raft::{InitialState, RaftGroup};
use types::{
    ClusterId, ConfigurationChange, HardState, Index, Instant, LogPosition, PeerIdentity, Region, RegionId,
    Term,
};

use crate::{
    mail::{Birth, ChildDraft, Claim},
    operation::{Host, Peers},
    replica::{PeerStart, options},
    view::ViewState,
};

impl Birth {
    /// Returns the birth of the peer `me`, unless its place is taken.
    pub(super) fn new(
        child: &ChildDraft,
        me: PeerIdentity,
        parent: &LogPosition,
        is_disputed: bool,
    ) -> Option<Birth> {
        let Some(Claim::Free(known, vote_not_before)) = child.claim else { return None };
        let region = &child.region;
        let first = first_position(parent, region.id);
        // A follower of the first leader, which has its vote; but never below what the peer has promised already.
        let vote = region.find_peer_on(child.leader_store).map(|leader| leader.id);
        let hard_state = if known.term > Term::FIRST {
            HardState { commit: Index::FIRST, ..known }
        } else {
            HardState { term: Term::FIRST, vote, commit: first.index }
        };
        let leads = child.leader_store == me.store_id;
        let region = Arc::new(region.clone());
        Some(Birth { region, me, hard_state, vote_not_before, first, leads, is_disputed })
    }

    /// Returns the birth of the only voter of a region that begins empty.
    pub(in crate::operation) fn of_bootstrap(
        cluster_id: ClusterId,
        region: &Region,
        me: PeerIdentity,
    ) -> Birth {
        let first = crate::disk::bootstrap::first_position(cluster_id, region.id);
        let hard_state = HardState { term: Term::FIRST, vote: Some(me.id), commit: first.index };
        let region = Arc::new(region.clone());
        Birth {
            region,
            me,
            hard_state,
            vote_not_before: Instant::ZERO,
            first,
            leads: true,
            is_disputed: false,
        }
    }

    /// Returns the first view of the region.
    pub(in crate::operation) fn view(&self) -> ViewState {
        ViewState {
            region: Some(Arc::clone(&self.region)),
            term: self.first.term,
            last: self.first,
            applied: self.first,
            commit_index: self.first.index,
            ..ViewState::new(self.region.id, self.me)
        }
    }

    fn configuration(&self) -> (Index, ConfigurationChange) {
        (self.first.index, ConfigurationChange { peers: self.region.peers.clone(), change_id: 0 })
    }

    /// Returns the Raft state that makes the birth durable.
    pub(in crate::operation) fn raft_state(&self) -> RaftState {
        RaftState {
            peer_id: self.me.id,
            hard_state: self.hard_state,
            truncated: self.first,
            last: self.first,
            configurations: vec![self.configuration()],
        }
    }
}

/// Returns the position behind which the log of a split's child begins. Its hash chain continues the parent's.
pub(super) fn first_position(parent: &LogPosition, child: RegionId) -> LogPosition {
    LogPosition { index: Index::FIRST, term: Term::FIRST, chain: parent.chain.of_child(child) }
}

/// Starts the peer of a child whose rows and view are there.
pub(super) fn on_born(host: &mut Host<'_, impl Peers>, now: Now, birth: Birth) {
    let region_id = birth.region.id;
    host.lifecycle.expected.remove(&region_id);
    let Some(view) = host.shared.views.find(region_id) else { return };
    let configurations = vec![birth.configuration()];
    let Birth { region, me, hard_state, vote_not_before, first, leads, is_disputed } = birth;
    let initial = InitialState {
        hard_state,
        truncated: first,
        last: first,
        configurations,
        applied: first.index,
        vote_not_before: vote_not_before.max(now.monotonic).max(host.shared.vote_not_before),
    };
    let mut group = RaftGroup::new(options(host.shared, me, region_id), initial, now.monotonic);
    if leads && hard_state.term == Term::FIRST && hard_state.vote == Some(me.id) {
        group.lead_at_birth(now.monotonic);
    } else {
        group.greet_at_birth();
    }
    tracing::info!(region = region_id.0, peer = me.id.0, leads, "created this replica by a split");
    let start = PeerStart {
        region_id,
        me,
        group,
        view,
        announced_range: None,
        region: Some(region),
        applied_term: first.term,
        last_command: None,
    };
    host.start_peer(now.monotonic, start);
    if is_disputed {
        host.peers.note_dispute(region_id, host.out);
    }
    host.peers.touch(region_id);
}
