//! Creates peers: those of a new cluster's regions, and peers without data, to which a leader then sends a snapshot.

use std::sync::Arc;

use engine::{KvBatch, LifecycleChange};
use raft::{InitialState, RaftGroup};
use types::{ClusterId, Epoch, Instant, KeyRange, PeerIdentity, RegionId, Term};

use super::{Host, Peers, rows::put_rows};
use crate::{
    disk::{bootstrap::first_position, codec::ApplyState},
    limits::PEERS_WITHOUT_DATA_MAX,
    message::{Lane, MembershipMessage, RaftEnvelope, StoreMessage},
    replica::{PeerStart, options},
    size::SizeEstimate,
    view::{RegionView, ViewState},
};

/// Creates the peer that a message of its leader is for. It has nothing, so that only a snapshot can start it.
/// Returns whether there is such a peer now.
pub(crate) fn create_peer(host: &mut Host<'_, impl Peers>, now: Instant, envelope: &RaftEnvelope) -> bool {
    if envelope.to.store_id != host.shared.ident.store_id {
        return false;
    }
    let Some(range) = &envelope.range else {
        request_range(host, envelope);
        return false;
    };
    let region = envelope.region_id.0;
    if envelope.region_id != RegionId::PLACEMENT
        && let Some(other) = host.shared.directory.find_overlap(range, envelope.region_id)
    {
        tracing::debug!(
            region,
            other = other.0,
            "no replica is created: another region has some of its keys here"
        );
        return false;
    }
    if host.lifecycle.without_data.len() >= PEERS_WITHOUT_DATA_MAX {
        return false;
    }
    if host.is_barred(envelope.region_id, envelope.to.id) {
        tracing::debug!(
            region,
            peer = envelope.to.id.0,
            "no replica is created: this one was removed from this store"
        );
        return false;
    }
    add_empty_peer(host, now, envelope.region_id, envelope.to, range.clone());
    true
}

fn request_range(host: &mut Host<'_, impl Peers>, envelope: &RaftEnvelope) {
    let (region_id, peer_id) = (envelope.region_id, envelope.to.id);
    if !host.is_barred(region_id, peer_id) {
        let question = MembershipMessage::Question { region_id, peer_id, epoch: Epoch::default() };
        host.out.messages.push(envelope.from.store_id, Lane::Liveness, StoreMessage::Membership(question));
    }
}

pub(super) fn add_empty_peer(
    host: &mut Host<'_, impl Peers>,
    now: Instant,
    region_id: RegionId,
    me: PeerIdentity,
    range: KeyRange,
) {
    let options = options(host.shared, me, region_id);
    let initial = InitialState { vote_not_before: host.shared.vote_not_before, ..InitialState::default() };
    let group = RaftGroup::new(options, initial, now);
    let view = RegionView::new(ViewState::new(region_id, me));
    host.shared.views.insert(region_id, Arc::clone(&view));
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
    host.start_peer(now, start);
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
