//! The time of a region's requests on this store. Reads and proposals take it under the lock of the region's view, so that
//! a read and a compare-and-swap agree about expiry (decision 0024):
//!
//! - A request never gets an earlier time than the one before it, unless the store's time was set back by seconds.
//! - A compare-and-swap is decided by the time of its proposal. Until it is applied, the leader reads by that time too.
//!   A get could otherwise miss a lock whose renewal then succeeds.

use std::collections::VecDeque;

use actor::Now;
use kv::RegionTime;
use types::{Index, Instant, SessionStamp, Term, WallTime};

use crate::view::{ConfirmedIndex, ViewState};

/// The times in a region's view.
#[derive(Clone, Debug, Default)]
pub(crate) struct TimeView {
    region_clock: WallTime,
    /// Absent from most regions that sleep.
    recent: Option<Box<Recent>>,
}

/// The times of a region that has requests.
#[derive(Clone, Debug, Default)]
struct Recent {
    /// The time of the latest request, and the instant at which its worker read the clock.
    latest: (WallTime, Instant),
    /// Oldest first.
    swaps: VecDeque<PendingSwap>,
    /// The highest client id that the region has forgotten; zero until this leader has applied a stamped write.
    forgotten_id: u64,
    /// The last read index that was confirmed for a read with a bound on its staleness.
    confirmed: Option<ConfirmedIndex>,
}

/// An entry with a compare-and-swap that this store has proposed and not applied.
#[derive(Clone, Copy, Debug)]
struct PendingSwap {
    term: Term,
    index: Index,
    wall: WallTime,
}

impl ViewState {
    /// Returns the time of a read. The caller takes its engine snapshot afterwards.
    pub(crate) fn time_of_read(&mut self, now: Now) -> RegionTime {
        let (is_leader, term) = (self.leads(), self.term);
        let recent = self.time.recent.get_or_insert_default();
        let swap = recent.swaps.iter().find(|swap| is_leader && swap.term == term).copied();
        let wall = swap.map_or_else(|| recent.advance(now), |swap| swap.wall);
        RegionTime::new(self.time.region_clock, wall)
    }

    /// Takes the region clock as of the applied index.
    pub(crate) fn set_region_clock(&mut self, region_clock: WallTime) {
        self.time.region_clock = region_clock;
        if let Some(recent) = &mut self.time.recent {
            recent.swaps.retain(|swap| swap.index > self.applied.index && swap.term >= self.term);
        }
    }

    /// Takes the highest forgotten client id, which only a leader needs.
    pub(crate) fn set_forgotten_id(&mut self, client_id: u64) {
        let client_id = if self.leads() { client_id } else { 0 };
        if let Some(recent) = &mut self.time.recent {
            recent.forgotten_id = client_id;
        }
    }

    fn leads(&self) -> bool {
        self.leader.is_some_and(|leader| leader.id == self.peer.id)
    }
}

impl TimeView {
    /// Returns the wall time for the next entry. `swap` is the entry's term and index, if it has a compare-and-swap.
    pub(crate) fn begin_entry(&mut self, now: Now, swap: Option<(Term, Index)>) -> WallTime {
        let recent = self.recent.get_or_insert_default();
        let wall = recent.advance(now);
        recent.swaps.extend(swap.map(|(term, index)| PendingSwap { term, index, wall }));
        wall
    }

    /// Forgets an entry that did not enter the log.
    pub(crate) fn cancel_entry(&mut self, index: Index) {
        self.recent.get_or_insert_default().swaps.pop_back_if(|swap| swap.index == index);
    }

    pub(crate) fn region_clock(&self) -> WallTime {
        self.region_clock
    }

    pub(crate) fn forgotten_id(&self) -> u64 {
        self.recent.as_ref().map_or(0, |recent| recent.forgotten_id)
    }

    pub(crate) fn confirmed(&self) -> Option<ConfirmedIndex> {
        self.recent.as_ref()?.confirmed
    }

    pub(crate) fn set_confirmed(&mut self, confirmed: ConfirmedIndex) {
        self.recent.get_or_insert_default().confirmed = Some(confirmed);
    }

    /// Frees the memory of a region that sleeps, unless reads need it, or operators must see a forgotten id that is ahead.
    pub(crate) fn on_sleep(&mut self) {
        self.recent.take_if(|recent| {
            let is_ahead = SessionStamp::time_of(recent.forgotten_id) > recent.latest.0;
            recent.swaps.is_empty() && recent.confirmed.is_none() && !is_ahead
        });
    }
}

impl Recent {
    fn advance(&mut self, now: Now) -> WallTime {
        let (latest, read_at) = self.latest;
        if now.monotonic >= read_at {
            self.latest = (RegionTime::new(latest, now.wall).present, now.monotonic);
        }
        self.latest.0
    }
}

#[cfg(test)]
mod tests {
    use types::{PeerId, PeerIdentity, PeerRole, RegionId, StoreId};

    use super::*;

    fn at(monotonic_ms: u64, wall_ms: u64) -> Now {
        Now { monotonic: Instant::from_millis(monotonic_ms), wall: WallTime(wall_ms) }
    }

    fn leader() -> ViewState {
        let peer = PeerIdentity { id: PeerId(1), store_id: StoreId(1), role: PeerRole::Voter };
        ViewState { leader: Some(peer), term: Term(3), ..ViewState::new(RegionId(2), peer) }
    }

    #[test]
    fn an_entry_is_not_earlier_than_a_read_before_it() {
        let mut state = leader();
        assert_eq!(state.time_of_read(at(9_000, 59_000)).present, WallTime(59_000));
        assert_eq!(
            state.time.begin_entry(at(1_000, 51_000), None),
            WallTime(59_000),
            "its worker was paused"
        );
        assert_eq!(state.time.begin_entry(at(9_001, 58_700), None), WallTime(59_000), "a small correction");
        assert_eq!(state.time.begin_entry(at(9_002, 20_000), None), WallTime(20_000), "the clock was wrong");
    }

    #[test]
    fn only_a_swap_that_this_leader_will_apply_holds_the_time_of_reads() {
        let read = |mut state: ViewState| state.time_of_read(at(900, 900)).present.0;
        let mut state = leader();
        state.time.begin_entry(at(100, 100), Some((Term(3), Index(7))));
        state.time.begin_entry(at(200, 200), Some((Term(3), Index(8))));
        assert_eq!(read(state.clone()), 100);
        assert_eq!(read(ViewState { leader: None, ..state.clone() }), 900);
        assert_eq!(read(ViewState { term: Term(4), ..state.clone() }), 900);
        state.applied.index = Index(7);
        state.set_region_clock(WallTime(100));
        assert_eq!(read(state.clone()), 200);
        state.time.cancel_entry(Index(8));
        assert_eq!(read(state), 900);
    }
}
