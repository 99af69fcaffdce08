//! The requests for support in store heartbeats, and their answers.
//!
//! An answer may be delayed for any time, so it repeats the request, and the lease counts from the time of that request. An
//! answer to another run, or one that is older than the last, is ignored.

use types::{Instant, StoreId};

use super::{GivenSupport, LeaseClock};
use crate::{
    health::state::own::OwnHealth,
    message::{SupportEpoch, SupportMessage, SupportRequest},
    shared::{Shared, parts},
};

parts! {
    health: OwnHealth,
}

/// This store's side of the exchange with all others. The liveness worker carries its messages.
pub(crate) struct SupportExchange {
    parts: Parts,
    store_id: StoreId,
    /// A random number of this run.
    run: u64,
    own_epoch: SupportEpoch,
    /// The number of epochs in which this run has supported another store.
    epoch_count: u64,
    pub(crate) clock: LeaseClock,
}

impl SupportExchange {
    pub(crate) fn new(shared: &Shared) -> SupportExchange {
        SupportExchange {
            parts: Parts::of(shared),
            store_id: shared.ident.store_id,
            run: shared.run(),
            own_epoch: shared.own_support(),
            epoch_count: 0,
            clock: LeaseClock::default(),
        }
    }

    /// Returns the request for this round's heartbeats. The store answers its own at once.
    pub(crate) fn request(&self, now: Instant) -> SupportRequest {
        self.parts.health.support.renew(self.store_id, self.own_epoch, now, self.clock.lead_at(now));
        SupportRequest { run: self.run, sent_at: now }
    }

    /// Returns the answer to a new heartbeat. Only a live store gets support, and only while it asks.
    pub(crate) fn answer(
        &mut self,
        now: Instant,
        request: Option<SupportRequest>,
        is_live: bool,
        given: &mut GivenSupport,
    ) -> Option<SupportMessage> {
        let Some(request) = request else {
            given.stop();
            return None;
        };
        let next_epoch = || {
            self.epoch_count += 1;
            SupportEpoch::new(self.run, self.epoch_count)
        };
        let epoch = if is_live { given.renew(now, request.run, next_epoch) } else { None };
        Some(SupportMessage::Answer { request, epoch, held_micros: 0 })
    }

    /// Takes a store's answer in place of its `last` one. Returns false if the answer is ignored.
    pub(crate) fn on_answer(
        &self,
        now: Instant,
        from: StoreId,
        request: SupportRequest,
        epoch: Option<SupportEpoch>,
        last: &mut (Instant, Option<SupportEpoch>),
    ) -> bool {
        let SupportRequest { run, sent_at } = request;
        if run != self.run || sent_at > now || sent_at <= last.0 {
            return false;
        }
        *last = (sent_at, epoch);
        if let Some(epoch) = epoch {
            self.parts.health.support.renew(from, epoch, sent_at, self.clock.lead_at(sent_at));
        }
        true
    }
}
