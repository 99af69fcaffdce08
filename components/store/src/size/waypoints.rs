//! The keys at which to split a region that is too large for one read.
//!
//! Stock clients ask for a whole region at once, and cannot ask for less. So a long read notes a key whenever it has done a part of
//! what one request may do. If the read fails, its region is split at these keys, and the client's next attempt meets a region that
//! fits. Each such region holds that much work, so neither a busy store nor a request with many ranges makes small regions.

use std::time::Duration;

use bytes::Bytes;
use kv::read::{Progress, Reading};
use types::memcomparable::separator;

use crate::limits::WAYPOINT_WORK_TIME;

/// The keys that a long read has noted.
#[derive(Debug, Default)]
pub(crate) struct Waypoints {
    keys: Vec<Bytes>,
    /// The place after the last slice.
    last: Option<Progress>,
    /// The size of the answer at the last key, or at the beginning of the present range.
    from_bytes: usize,
    /// The time that the read's own slices have taken since its answer had `from_bytes`.
    worked: Duration,
}

impl Waypoints {
    /// Notes a slice that took `worked`, of a read whose answer may have `answer_bytes_max`.
    pub(crate) fn on_slice(&mut self, reading: &Reading, worked: Duration, answer_bytes_max: usize) {
        let Some(progress) = reading.progress() else { return };
        self.worked += worked;
        let last = self.last.as_ref().unwrap_or(&progress);
        let is_same_range = last.range_count == progress.range_count;
        let is_far = self.worked >= WAYPOINT_WORK_TIME
            || reading.gathered_bytes() - self.from_bytes >= answer_bytes_max / 2;
        if is_far && is_same_range {
            self.keys.push(separator((&last.key).min(&progress.key), (&last.key).max(&progress.key)));
        }
        if is_far || !is_same_range {
            (self.from_bytes, self.worked) = (reading.gathered_bytes(), Duration::ZERO);
        }
        self.last = Some(progress);
    }

    /// Returns the keys, ascending.
    pub(crate) fn into_keys(mut self) -> Vec<Bytes> {
        self.keys.sort_unstable();
        self.keys.dedup();
        self.keys
    }
}
