//! The waits for a disk or a link, by which the liveness worker judges its speed.

use std::time::Duration;

use crate::limits::SLOW_READ_MIN;

/// The fsyncs of the log, or the round trips, since the last judgement.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Waits {
    pub(crate) time: Duration,
    pub(crate) count: u32,
    /// The longest read, if one was slow. Most reads come from a cache, so their mean would hide it.
    pub(crate) slow_read: Duration,
}

impl Waits {
    /// Counts a wait. A large write counts once more for each mebibyte.
    pub(crate) fn add(&mut self, time: Duration, size_bytes: usize) {
        self.time += time;
        self.count = self.count.saturating_add(1 + u32::try_from(size_bytes >> 20).unwrap_or(0));
    }

    /// Notes the time for which a read has lasted so far.
    pub(crate) fn add_read(&mut self, time: Duration) {
        if time >= SLOW_READ_MIN {
            self.slow_read = self.slow_read.max(time);
        }
    }
}
