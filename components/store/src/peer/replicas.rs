//! A leader's facts about the replicas of its region. Placement decides on reports that are seconds old, so the leader asks
//! [`ReplicaSet`] again before it proposes a step.

use raft::{Message, MessageBody, Replication};
use types::{Index, Instant, Objection, PeerId, PeerIdentity, PeerRole, ReplicaFacts, ReplicaSet};

use super::{Peer, shows_log};
use crate::{
    health::state::other_stores::AvoidedStores,
    limits::{CAUGHT_UP_ENTRIES, SILENT_AFTER},
    replica::{Members, Replica},
};

impl Members for Peer {
    fn replicas(
        &self,
        now: Instant,
        asked_at: Index,
    ) -> ReplicaSet<'_, impl Fn(&PeerIdentity) -> ReplicaFacts> {
        let (others, due) = (self.group.status().peers, asked_at.max(self.due_index()));
        let facts = move |peer: &PeerIdentity| {
            // The status lacks only the leader itself, and peers that are still to be added.
            let other = others.iter().find(|other| other.id == peer.id);
            ReplicaFacts {
                // A peer that has acknowledged nothing in this term has not been heard, whatever the time says.
                is_heard: other.is_none_or(|it| {
                    it.match_index > Index(0) && self.group.answered_at(it.id) >= Some(now - SILENT_AFTER)
                }),
                is_current: other
                    .is_none_or(|it| it.match_index >= due && it.replication != Replication::Snapshot),
                is_whole: !self.is_in_quarantine(peer.id),
            }
        };
        let peers = self.group.configurations().last().map_or(&[][..], |(_, change)| &change.peers);
        ReplicaSet { peers, is_disputed: false, facts }
    }

    fn lacks_replicas(&self, now: Instant) -> bool {
        let replicas = self.replicas(now, Index(0));
        replicas.count() < replicas.peers.iter().filter(|peer| peer.role == PeerRole::Voter).count().max(3)
    }

    fn check_split(&self, now: Instant) -> Result<(), Objection> {
        let replicas = self.replicas(now, Index(0));
        // A leader that has just woken has no recent answers, so the heartbeats between the stores decide.
        let facts = |peer: &PeerIdentity| ReplicaFacts {
            is_heard: !self.avoided.unreachable.contains(&peer.store_id),
            ..(replicas.facts)(peer)
        };
        ReplicaSet { peers: replicas.peers, is_disputed: self.is_disputed(), facts }.check_split()
    }

    fn is_disputed(&self) -> bool {
        self.hints.iter().any(|hints| hints.is_disputed)
    }

    fn keeps_replica_of(&self, id: PeerId) -> bool {
        self.is_disputed()
            && self.group.configuration().is_voter(id)
            && self.hints.iter().all(|hints| !hints.empty_peers.contains(&id))
    }

    fn near_index(&self) -> Index {
        Index(self.group.commit_index().0.saturating_sub(CAUGHT_UP_ENTRIES))
    }

    fn is_in_quarantine(&self, id: PeerId) -> bool {
        if id == self.me.id {
            self.is_quarantined
        } else {
            self.hints.iter().any(|hints| hints.quarantined.contains(&id))
        }
    }

    fn would_lead(&self, id: PeerId) -> bool {
        let AvoidedStores { unreachable, unfit } = &*self.avoided;
        !self.is_in_quarantine(id)
            && self
                .find_store(id)
                .is_none_or(|store| !unreachable.contains(&store) && !unfit.contains(&store))
    }
}

impl Peer {
    pub(crate) fn set_disputed(&mut self, is_disputed: bool) {
        self.hints.get_or_insert_default().is_disputed = is_disputed;
    }

    pub(super) fn note_empty_peer(&mut self, Message { from, body, .. }: &Message) {
        let Some(hints) = self.hints.as_mut().filter(|hints| hints.is_disputed) else { return };
        let is_empty = matches!(body, MessageBody::HeartbeatResponse { last_index: Index(0), .. });
        if is_empty || shows_log(body) {
            hints.empty_peers.retain(|id| id != from && self.group.configuration().is_voter(*id));
            hints.empty_peers.extend(is_empty.then_some(*from));
        }
    }

    pub(super) fn note_quarantine(&mut self, id: PeerId, is_quarantined: bool) {
        if is_quarantined != self.is_in_quarantine(id) {
            let (members, known) =
                (self.group.configuration().peers(), &mut self.hints.get_or_insert_default().quarantined);
            known.retain(|other| *other != id && members.contains(other));
            known.extend(is_quarantined.then_some(id));
        }
    }
}
