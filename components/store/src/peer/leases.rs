//! The changes that [leases](crate::lease) may make to a peer.

use types::{Instant, PeerId};

use super::Peer;
use crate::{
    lease::{FortifyState, IdleState, LeasePeer},
    message::RaftEnvelope,
    operation::Context,
    ports::LeadChanges,
};

impl LeasePeer for Peer {
    fn fortify_state(&self) -> &FortifyState {
        &self.fortify
    }

    fn fortify_state_mut(&mut self) -> &mut FortifyState {
        &mut self.fortify
    }

    fn idle_state(&mut self) -> &mut IdleState {
        &mut self.idle
    }

    fn receive(&mut self, now: Instant, envelope: &mut RaftEnvelope) -> bool {
        self.on_message(now, envelope)
    }

    fn probe_for_operations(&mut self, now: Instant) {
        if self.operations.needs_answers() {
            self.probe(now);
        }
    }

    fn has_requests(&self) -> bool {
        self.requests.as_ref().is_some_and(|requests| requests.has_any())
    }

    fn resume_campaigns(&mut self, now: Instant) -> bool {
        let was_postponed = self.group.resume_campaigns(now);
        if was_postponed && self.contact.is_leaderless {
            self.contact.hasten_question(now);
        }
        was_postponed
    }

    fn report_changes(&mut self, now: Instant, changes: &mut LeadChanges) {
        self.report(now, changes);
    }

    fn shrink(&mut self) {
        self.log_age.iter_mut().for_each(|age| age.shrink());
        // It has no work: all of them are answered.
        self.requests = None;
        let known = self.group.configurations();
        let is_named =
            |id: PeerId| known.iter().any(|(_, change)| change.peers.iter().any(|peer| peer.id == id));
        if let Some(hints) = &mut self.hints {
            hints.range.take_if(|_| self.region.is_some());
            hints.contacts.retain(|_, known| !is_named(known.id));
            hints.quarantined.retain(|id| is_named(*id));
            hints.notes.on_sleep();
        }
        self.hints.take_if(|hints| {
            hints.range.is_none()
                && hints.diverged_from.is_none()
                && !hints.is_disputed
                && hints.contacts.is_empty()
                && hints.quarantined.is_empty()
                && hints.catching_up.is_empty()
        });
    }
}
