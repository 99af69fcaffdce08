//! The hold: for a moment no leader proposes a write of a client. Reads and the placement group go on.

use std::time::Duration;

use parking_lot::Mutex;
use types::{CutStep, Instant};

/// The cut of the last hold, and its end. Raft workers look at it once in each round.
#[derive(Default)]
pub(crate) struct Hold(Mutex<(u64, Instant)>);

impl Hold {
    /// Begins a hold. One that is under way keeps its end, so that two cuts cannot hold writes for longer than one.
    pub(crate) fn begin(&self, now: Instant, cut_id: u64, time: Duration) {
        let mut hold = self.0.lock();
        if hold.1 <= now {
            *hold = (cut_id, now + time.clamp(CutStep::HOLD_MIN, CutStep::HOLD_MAX));
        }
    }

    /// Ends the hold of a cut. Returns false if the last hold was another cut's.
    pub(crate) fn end(&self, cut_id: u64) -> bool {
        let mut hold = self.0.lock();
        let is_own = hold.0 == cut_id;
        if is_own {
            hold.1 = Instant::ZERO;
        }
        is_own
    }

    /// Returns the end of the hold, while there is one.
    pub(crate) fn until(&self, now: Instant) -> Option<Instant> {
        Some(self.0.lock().1).filter(|until| now < *until)
    }
}
