//! The store's time as the rest of the process sees it, and the times in the cluster's state that are ahead of it.

use types::{Feature, Instant, RegionId, SessionStamp, WallTime};

use crate::{
    error::Result, handle::Store, health::state::own::has_other_voters, limits::CLOCK_LEAD_REPORTED_MIN_MS,
    request::Proposal,
};

/// The times in the cluster's state that are ahead of a store's time, each by its lead in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockLeads {
    /// The newest timestamp that the store has seen.
    pub timestamp_ms: u64,
    /// The highest region clock among the regions that the store leads.
    pub region_clock_ms: u64,
    /// The number of those regions whose clock is ahead.
    pub region_count: u64,
}

impl Store {
    /// Returns the store's time at an instant: its wall clock, or that of a majority of the stores if the two differ.
    #[must_use]
    pub fn time(&self, monotonic: Instant) -> WallTime {
        self.inner.health.time(monotonic).wall
    }

    /// Refuses to give out timestamps while the store leads placement and doubts its time: they never go back.
    pub fn check_time_for_timestamps(&self) -> Result<()> {
        let led = self.inner.views.find(RegionId::PLACEMENT).filter(|view| view.is_leader());
        let Some(region) = led.and_then(|view| view.region()) else { return Ok(()) };
        self.inner.health.time(self.inner.clock.monotonic()).check_among(self.ident().store_id, &region)
    }

    /// Returns whether a write waits until another store has checked this store's time (`health/worker/ttl_writes.rs`).
    pub(super) fn needs_time_check(&self, proposal: &Proposal) -> bool {
        let led =
            || self.inner.views.find(proposal.context.region_id).filter(|view| view.is_leader())?.region();
        proposal.request.command.shortest_ttl_seconds().is_some()
            && self.inner.version.get().has(Feature::Confirmations)
            && led().is_some_and(|region| has_other_voters(self.ident().store_id, &region))
    }

    /// Takes a timestamp that placement has given out.
    pub fn note_timestamp(&self, timestamp: u64) {
        self.inner.health.note_timestamp(timestamp);
    }

    /// Returns what a wrong clock has left behind, as far as this store knows.
    #[must_use]
    pub fn clock_leads(&self) -> ClockLeads {
        let wall = self.time(self.inner.clock.monotonic());
        let lead_of = |time: WallTime| {
            time.0.checked_sub(wall.0).filter(|lead_ms| *lead_ms >= CLOCK_LEAD_REPORTED_MIN_MS)
        };
        let timestamp = SessionStamp::time_of(self.inner.health.newest_timestamp());
        let mut leads = ClockLeads { timestamp_ms: lead_of(timestamp).unwrap_or(0), ..ClockLeads::default() };
        for view in self.inner.views.all().into_iter().filter(|view| view.is_leader()) {
            let (region_id, region_clock) = view.read(|state| (state.region_id, state.time.region_clock()));
            // No row of placement expires.
            if let Some(lead_ms) = lead_of(region_clock).filter(|_| region_id != RegionId::PLACEMENT) {
                leads.region_clock_ms = leads.region_clock_ms.max(lead_ms);
                leads.region_count += 1;
            }
        }
        leads
    }
}
