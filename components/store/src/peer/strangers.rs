//! Strangers: stores that no configuration in a peer's log names (docs/internals/life-of-a-peer.md).
//!
//! In plain Raft a peer follows any sender with a higher term, because it may have missed the entry that added the sender. So
//! one faulty store could depose every leader and replace the data of every region. Here a peer believes a stranger only
//! after it has heard no leader for [`STRANGER_WAIT`]. A true new leader has deposed the old one, so that time does come.

use types::{Instant, StoreId};

use super::Peer;
use crate::{limits::STRANGER_WAIT, message::RaftEnvelope, view::ViewState};

impl Peer {
    /// Returns whether this peer takes messages from a store now. A peer without data knows no members yet.
    pub(crate) fn believes(&self, now: Instant, store: StoreId) -> bool {
        let mut members = self.group.configurations().iter().flat_map(|(_, change)| &change.peers);
        members.any(|member| member.store_id == store)
            || self.region.is_none()
            || self.leader_identity().is_some_and(|leader| leader.store_id == store)
            || self.time_without_leader(now) >= STRANGER_WAIT
    }

    /// Drops a stranger's message. A sleeping peer wakes for a higher term, to find out whether its leader still leads.
    pub(super) fn refuse_stranger(&mut self, now: Instant, envelope: &RaftEnvelope) {
        metrics::counter!(telemetry::names::RAFT_MESSAGES_REFUSED, "reason" => "stranger").increment(1);
        if self.group.is_asleep() && envelope.message.term > self.group.term() {
            self.group.wake(now);
        }
    }
}

impl ViewState {
    /// Returns whether the peer takes a snapshot from a store. A stranger's heartbeats come first, and make it the leader
    /// here once the peer believes them.
    pub(crate) fn believes(&self, store: StoreId) -> bool {
        self.region.as_ref().is_none_or(|region| region.find_peer_on(store).is_some())
            || self.leader.is_some_and(|leader| leader.store_id == store)
    }
}
