//! The health of the other stores, as the peers of one raft worker know it.

use std::{collections::BTreeMap, sync::Arc};

use raft::MessageBody;
use types::StoreId;

use super::{AvoidedStores, Peer};
use crate::{health::other::OtherHealth, message::RaftEnvelope};

#[derive(Default)]
pub(crate) struct OtherStores {
    pub(crate) health_by_store: BTreeMap<StoreId, OtherHealth>,
    /// True if the disk of another store is full.
    pub(crate) has_full_store: bool,
    pub(crate) avoided: Arc<AvoidedStores>,
}

impl OtherStores {
    pub(crate) fn health_of(&self, store: StoreId) -> OtherHealth {
        self.health_by_store.get(&store).copied().unwrap_or_default()
    }

    /// Returns whether a message asks a sleeping peer for an election that the region does not need: the sender was cut
    /// off, and its store is not yet trusted to be back. Once it is, the leader wakes for it. Until then a flapping
    /// link would wake every region again and again.
    pub(crate) fn is_premature(&self, peer: &Peer, envelope: &RaftEnvelope) -> bool {
        let is_pre_vote = matches!(envelope.message.body, MessageBody::VoteRequest { is_pre_vote: true, .. });
        is_pre_vote
            && (peer.sleep.is_asleep() || peer.group.is_fortifying() || peer.group.is_quiet())
            && !self.health_of(envelope.from.store_id).is_live
    }
}
