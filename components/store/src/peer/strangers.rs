//! Strangers: stores that no configuration in a peer's log names (docs/internals/life-of-a-peer.md).
//!
//! In plain Raft a peer follows any sender with a higher term, because it may have missed the entry that added the sender. So
//! one faulty store could depose every leader and replace the data of every region. Here a peer believes a stranger only
//! after it has heard no leader for [`STRANGER_WAIT`](crate::limits::STRANGER_WAIT).
//! A true new leader has deposed the old one, so that time does come.

use std::time::Duration;

use raft::{Message, MessageBody};
use types::Instant;

use super::Peer;
use crate::{health::state::other_stores::OtherStores, message::RaftEnvelope, operation::Context};

impl Peer {
    /// Notes a message that only a leader sends: it shows that the region has this peer.
    pub(super) fn note_contact(&mut self, now: Instant, message: &Message) {
        let is_of_leader = matches!(message.body, MessageBody::Append { .. } | MessageBody::Heartbeat { .. });
        // A peer in quarantine applies no removal and no merge, so it keeps asking.
        if is_of_leader && !self.is_quarantined && message.term >= self.group.term() {
            self.contact.renew(now);
        }
    }

    pub(super) fn time_without_leader(&self, now: Instant) -> Duration {
        if self.expects_silence() { Duration::ZERO } else { now.since(self.contact.led_at) }
    }

    /// Returns whether a message asks a sleeping peer for an election that the region does not need: the sender was cut
    /// off, and its store is not yet trusted to be back. Once it is, the leader wakes for it. Until then a flapping
    /// link would wake every region again and again.
    pub(crate) fn is_premature(&self, others: &OtherStores, envelope: &RaftEnvelope) -> bool {
        envelope.is_pre_vote()
            && (self.group.is_fortifying() || self.group.is_quiet())
            && !others.health_of(envelope.from.store_id).is_live
    }
}
