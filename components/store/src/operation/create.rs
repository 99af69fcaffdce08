//! Creates peers: those of a new cluster's regions, and peers without data, to which a leader then sends a snapshot.

use std::sync::Arc;

use engine::{KvBatch, LifecycleChange};
use raft::{InitialState, RaftGroup};
use types::{ClusterId, Epoch, Feature, Instant, KeyRange, PeerId, PeerIdentity, RegionId, Term};

use super::rows::put_rows;
use crate::{
    disk::{bootstrap::first_position, codec::ApplyState},
    limits::{PEERS_WITHOUT_DATA_MAX, UNREQUESTED_RANGE_BYTES_MAX},
    message::{Lane, MembershipMessage, RaftEnvelope, StoreMessage},
    peer::{Peer, PeerStart, options},
    round::RaftWorker,
    shared::Shared,
    size::SizeEstimate,
    view::{RegionView, ViewState},
};

impl RaftWorker {
    /// Creates the peer that a message of its leader is for. It has nothing, so that only a snapshot can start it.
    /// Returns whether there is such a peer now.
    pub(crate) fn create_peer(&mut self, now: Instant, envelope: &RaftEnvelope) -> bool {
        if envelope.to.store_id != self.shared.ident.store_id {
            return false;
        }
        let Some(range) = &envelope.range else {
            self.request_range(envelope);
            return false;
        };
        let region = envelope.region_id.0;
        if envelope.region_id != RegionId::PLACEMENT
            && let Some(other) = self.shared.meta.find_overlap(range, envelope.region_id)
        {
            tracing::debug!(
                region,
                other = other.0,
                "no replica is created: another region has some of its keys here"
            );
            return false;
        }
        if self.lifecycle.without_data.len() >= PEERS_WITHOUT_DATA_MAX {
            return false;
        }
        if self.is_barred(envelope.region_id, envelope.to.id) {
            tracing::debug!(
                region,
                peer = envelope.to.id.0,
                "no replica is created: this one was removed from this store"
            );
            return false;
        }
        self.add_empty_peer(now, envelope.region_id, envelope.to, range.clone());
        true
    }

    fn request_range(&mut self, envelope: &RaftEnvelope) {
        let (region_id, peer_id) = (envelope.region_id, envelope.to.id);
        if !self.is_barred(region_id, peer_id) {
            let question = MembershipMessage::Question { region_id, peer_id, epoch: Epoch::default() };
            self.out.messages.push(
                envelope.from.store_id,
                Lane::Liveness,
                StoreMessage::Membership(question),
            );
        }
    }

    pub(super) fn add_empty_peer(
        &mut self,
        now: Instant,
        region_id: RegionId,
        me: PeerIdentity,
        range: KeyRange,
    ) {
        let options = options(&self.shared, me, region_id);
        let initial =
            InitialState { vote_not_before: self.shared.vote_not_before, ..InitialState::default() };
        let group = RaftGroup::new(options, initial, now);
        let view = RegionView::new(ViewState::new(region_id, me));
        self.shared.views.insert(region_id, Arc::clone(&view));
        tracing::info!(region = region_id.0, peer = me.id.0, "created an empty replica");
        let start = PeerStart {
            region_id,
            me,
            group,
            view,
            region: None,
            announced_range: Some(range),
            applied_term: Term::default(),
            last_command: None,
        };
        self.add_peer(Peer::new(now, start));
    }

    /// Adds a peer to this worker's.
    pub(crate) fn add_peer(&mut self, mut peer: Peer) {
        peer.group.set_priority(self.priority());
        peer.avoided.clone_from(&self.others.avoided);
        let region_id = peer.region_id;
        if peer.region().is_none() {
            self.lifecycle.without_data.insert(region_id);
        }
        self.peers.insert(region_id, Box::new(peer));
    }

    /// Notes that the peer of a region has data now.
    pub(crate) fn on_data(&mut self, region_id: RegionId) {
        self.lifecycle.without_data.remove(&region_id);
    }
}

impl Peer {
    /// Returns the range for a message to a peer that may not exist yet. A long one goes only on request: followers seldom hear of
    /// each other, so their votes would fill a narrow link just when it has lost a heartbeat.
    pub(crate) fn range_for(&mut self, to: PeerId, shared: &Shared) -> Option<KeyRange> {
        if self.has_answered(to) {
            return None;
        }
        let range = self.range();
        let is_short = range.start_key.len() + range.end_key.len() <= UNREQUESTED_RANGE_BYTES_MAX;
        let is_requested = self.hints.as_mut().is_some_and(|hints| hints.range_requests.remove(&to));
        (is_short || is_requested || !shared.version.get().has(Feature::RangeRequests)).then_some(range)
    }

    pub(super) fn on_range_request(&mut self, from: PeerId) {
        if self.find_store(from).is_some() {
            self.hints.get_or_insert_default().range_requests.insert(from);
        }
    }
}

/// Adds the rows of a new cluster's regions to `rows`.
pub(super) fn write_effect(cluster_id: ClusterId, change: &LifecycleChange, rows: &mut KvBatch) {
    let LifecycleChange::Create { regions } = change else { return };
    for region in regions {
        let position = first_position(cluster_id, region.id);
        let state = ApplyState { position, size: SizeEstimate::EMPTY, ..ApplyState::default() };
        put_rows(rows, region, None, &state);
    }
}
