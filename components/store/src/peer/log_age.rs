//! The size and age of a peer's log, in a few segments. Entries of an earlier run are not known, and count as nothing.

use std::time::Duration;

use types::{Entry, Index, Instant};

use crate::limits::{LOG_SEGMENT_AGE, LOG_SEGMENT_BYTES};

#[derive(Debug, Default)]
pub(super) struct LogAge {
    /// Ascending, up to the log's end: few.
    segments: Vec<Segment>,
    /// The place before the first segment.
    start: Place,
}

/// Entries that were written one after the other. They count as of equal size.
#[derive(Clone, Copy, Debug)]
struct Segment {
    end: Place,
    began_at: Instant,
    ended_at: Instant,
}

/// The place behind an entry.
#[derive(Clone, Copy, Debug, Default)]
struct Place {
    index: Index,
    /// Bytes of all entries up to here, from some point on.
    bytes: u64,
}

/// The bounds of the entries that may stay.
pub(super) struct Bounds {
    pub(super) entries: u64,
    pub(super) bytes: u64,
    pub(super) age: Duration,
}

impl LogAge {
    /// Frees the buffers of a peer that falls asleep.
    pub(super) fn shrink(&mut self) {
        self.segments.shrink_to_fit();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// Notes entries that are written. They replace the log from the first of them on.
    pub(super) fn on_written(&mut self, now: Instant, entries: &[Entry]) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
        while self.segments.pop_if(|segment| segment.end.index >= first.index).is_some() {}
        if self.segments.is_empty() {
            self.start.index = Index(first.index.0.saturating_sub(1));
        }
        let bytes: usize = entries.iter().map(Entry::size_bytes).sum();
        let end = Place { index: last.index, bytes: self.end_bytes() + bytes as u64 };
        let start = self.place_before(self.segments.len().saturating_sub(1));
        match self.segments.last_mut() {
            Some(segment)
                if end.bytes - start.bytes <= LOG_SEGMENT_BYTES
                    && now.since(segment.began_at) <= LOG_SEGMENT_AGE =>
            {
                (segment.end, segment.ended_at) = (end, now);
            }
            Some(_) | None => self.segments.push(Segment { end, began_at: now, ended_at: now }),
        }
    }

    /// Notes that the log now begins behind `index`.
    pub(super) fn on_truncated(&mut self, index: Index) {
        self.start =
            Place { index: index.max(self.start.index), bytes: self.start.bytes + self.bytes_up_to(index) };
        self.segments.retain(|segment| segment.end.index > index);
    }

    /// Returns the bytes of the log that this run has written.
    pub(super) fn bytes(&self) -> u64 {
        self.end_bytes() - self.start.bytes
    }

    /// Returns the bytes up to an index.
    pub(super) fn bytes_up_to(&self, index: Index) -> u64 {
        let at = self.segments.partition_point(|segment| segment.end.index <= index);
        let start = self.place_before(at);
        let within = self.segments.get(at).map_or(0, |Segment { end, .. }| {
            (end.bytes - start.bytes) * index.since(start.index) / end.index.since(start.index)
        });
        start.bytes + within - self.start.bytes
    }

    /// Returns the first index up to which a log that ends at `end` has to be truncated to stay within the bounds.
    pub(super) fn find_limit(&self, now: Instant, end: Index, bounds: &Bounds) -> Index {
        let by_count = Index(end.0.saturating_sub(bounds.entries));
        let is_old = |segment: &&Segment| now.since(segment.ended_at) > bounds.age;
        let by_age = self.segments.iter().rev().find(is_old).map(|segment| segment.end.index);
        [Some(by_count), by_age, self.find_index_before(bounds.bytes)]
            .into_iter()
            .flatten()
            .max()
            .unwrap_or_default()
            .min(end)
    }

    /// Returns the last index behind which the log has at least this many bytes.
    fn find_index_before(&self, bytes: u64) -> Option<Index> {
        let wanted_bytes = self.start.bytes + self.bytes().checked_sub(bytes)?;
        let at = self.segments.partition_point(|segment| segment.end.bytes <= wanted_bytes);
        let start = self.place_before(at);
        let within = self.segments.get(at).map_or(0, |Segment { end, .. }| {
            end.index.since(start.index) * (wanted_bytes - start.bytes) / (end.bytes - start.bytes)
        });
        Some(Index(start.index.0 + within))
    }

    fn place_before(&self, at: usize) -> Place {
        at.checked_sub(1).map_or(self.start, |before| self.segments[before].end)
    }

    fn end_bytes(&self) -> u64 {
        self.place_before(self.segments.len()).bytes
    }
}

types::prefetch! {
    LogAge { segments }
    Segment {}
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const SECOND: u64 = 1_000;

    /// One entry of `bytes` bytes a second, from index 1 at second 1 on.
    fn written(count: u64, bytes: usize) -> LogAge {
        let mut age = LogAge::default();
        for index in 1..=count {
            age.on_written(at(index), &[entry(index, bytes)]);
        }
        age
    }

    fn entry(index: u64, bytes: usize) -> Entry {
        let payload = Bytes::from(vec![0; bytes - Entry::OVERHEAD_BYTES]);
        Entry { index: Index(index), payload, ..Entry::default() }
    }

    fn at(seconds: u64) -> Instant {
        Instant::from_millis(seconds * SECOND)
    }

    fn bounds(entries: u64, bytes: u64, seconds: u64) -> Bounds {
        Bounds { entries, bytes, age: Duration::from_secs(seconds) }
    }

    const NONE: u64 = u64::MAX / 4_000_000_000;

    #[test]
    fn the_strictest_of_count_size_and_age_decides() {
        let age = written(1_000, 1_000);
        let limit = |bounds: &Bounds| age.find_limit(at(1_000), Index(1_000), bounds).0;
        assert_eq!(limit(&bounds(100, u64::MAX, NONE)), 900);
        assert_eq!(limit(&bounds(u64::MAX, 94_500, NONE)), 905);
        let by_age = limit(&bounds(u64::MAX, u64::MAX, 60));
        assert!((929..940).contains(&by_age), "{by_age}: to the segment");
        assert_eq!(limit(&bounds(u64::MAX, u64::MAX, NONE)), 0);
        assert_eq!(age.find_limit(at(5_000), Index(990), &bounds(u64::MAX, u64::MAX, 60)), Index(990));
    }

    #[test]
    fn segments_are_few_however_many_entries_there_are_and_none_where_there_is_no_log() {
        let mut age = LogAge::default();
        for index in 1..=100_000 {
            age.on_written(at(1), &[entry(index, 100)]);
        }
        assert_eq!(age.bytes(), 10_000_000);
        assert!(age.segments.len() <= 50, "{}", age.segments.len());
        age.on_truncated(Index(50_000));
        assert_eq!((age.bytes(), age.bytes_up_to(Index(50_010))), (5_000_000, 1_000));
        age.on_truncated(Index(100_000));
        assert_eq!((age.bytes(), age.is_empty()), (0, true));
    }

    #[test]
    fn what_is_overwritten_does_not_count() {
        let mut age = written(10, 1_000_000);
        assert_eq!(age.bytes(), 10_000_000);
        age.on_written(at(11), &[entry(6, 1_000_000)]);
        assert_eq!(age.bytes(), 6_000_000);
    }
}
