//! The requests for support in store heartbeats, and their answers.
//!
//! This is the transport of the [lease protocol](crate::lease). An answer may be delayed for any time, so it repeats the
//! request, and the lease counts from the time of that request. An answer to another run, or one that is older than the last,
//! is ignored.

use types::{Feature, Instant, StoreId};

use super::Liveness;
use crate::message::{Lane, StoreMessage, SupportEpoch, SupportMessage, SupportRequest};

impl Liveness {
    /// Returns the request for this round's heartbeats. The store answers its own at once.
    pub(super) fn request_support(&self, now: Instant) -> Option<SupportRequest> {
        self.parts.version.get().has(Feature::Support).then(|| {
            self.parts.health.support.renew(
                self.ident.store_id,
                self.own_support,
                now,
                self.lease_clock.lead_at(now),
            );
            SupportRequest { run: self.run, sent_at: now }
        })
    }

    /// Answers the request in a new heartbeat. With the next own heartbeat, the answer would leave a gap between two leases.
    pub(super) fn give_support(&mut self, now: Instant, to: StoreId, request: Option<SupportRequest>) {
        let Some(store) = self.stores.get_mut(&to) else { return };
        let Some(request) = request.filter(|_| self.parts.version.get().has(Feature::Support)) else {
            return store.given_support.stop();
        };
        let next_epoch = || {
            self.epoch_count += 1;
            SupportEpoch::new(self.run, self.epoch_count)
        };
        let epoch =
            if store.is_live() { store.given_support.renew(now, request.run, next_epoch) } else { None };
        // The raft workers know the epoch before a leader can name it.
        self.tell(now, to);
        self.transport.send(
            to,
            Lane::Liveness,
            vec![StoreMessage::Support(SupportMessage::Answer { request, epoch })],
        );
    }

    pub(super) fn on_support(
        &mut self,
        now: Instant,
        from: StoreId,
        request: SupportRequest,
        epoch: Option<SupportEpoch>,
    ) {
        let (SupportRequest { run, sent_at }, Some(store)) = (request, self.stores.get_mut(&from)) else {
            return;
        };
        if run != self.run || sent_at > now || sent_at <= store.received_support.0 {
            return;
        }
        store.received_support = (sent_at, epoch);
        store.link.on_round_trip(now, now.since(sent_at));
        if let Some(epoch) = epoch {
            self.parts.health.support.renew(from, epoch, sent_at, self.lease_clock.lead_at(sent_at));
        }
        self.tell(now, from);
    }

    /// Withdraws the support that is not wanted any more, and whose promise has ended. A suspicion often comes before that.
    pub(super) fn withdraw_support(&mut self, now: Instant) {
        let due = self
            .stores
            .iter()
            .filter(|(_, store)| store.given_support.deadline().is_some_and(|at| at <= now));
        let due: Vec<_> = due.map(|(id, _)| *id).collect();
        due.into_iter().for_each(|id| self.tell(now, id));
        self.stores.retain(|_, store| store.is_member || store.given_support.epoch().is_some());
    }
}
