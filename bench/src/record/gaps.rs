//! The times in which a region has requests to answer, and none succeeds.
//!
//! A gap begins when a request is sent, or when one succeeds while others wait. It ends with the next success. Time in which
//! nothing is asked counts only between two failures.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Latencies;

/// A time without a success. It counts from the start of the run.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Gap {
    pub(crate) at_seconds: f64,
    pub(crate) seconds: f64,
}

impl Gap {
    pub(crate) fn end_seconds(self) -> f64 {
        self.at_seconds + self.seconds
    }
}

/// The gaps of all regions.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    warmup: Duration,
    parts: Vec<Part>,
    /// The beginning and the length of the longest gap that reaches into this second.
    longest: Option<(Duration, Duration)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Part {
    in_flight: usize,
    /// The beginning of the present gap.
    since: Option<Duration>,
    /// The time from which on requests have been in flight without a break.
    busy_since: Duration,
    /// The last failure in the present gap.
    failed_at: Option<Duration>,
    /// The longest gap after the warm-up. Absent if there was no request.
    longest: Option<Duration>,
}

impl Gaps {
    pub(super) fn new(warmup: Duration) -> Gaps {
        Gaps { warmup, ..Gaps::default() }
    }

    pub(super) fn on_sent(&mut self, part: usize, now: Duration) {
        if self.parts.len() <= part {
            self.parts.resize(part + 1, Part::default());
        }
        let part = &mut self.parts[part];
        if part.in_flight == 0 {
            part.busy_since = now;
        }
        part.since.get_or_insert(now);
        part.in_flight += 1;
    }

    pub(super) fn on_failure(&mut self, at: usize, now: Duration) {
        self.parts[at].failed_at = Some(now);
        self.note_present(at, now);
        self.parts[at].in_flight -= 1;
    }

    pub(super) fn on_success(&mut self, at: usize, now: Duration) {
        self.note_present(at, now);
        let part = &mut self.parts[at];
        part.in_flight -= 1;
        part.since = (part.in_flight > 0).then_some(now);
        part.failed_at = None;
    }

    /// Returns the longest gap that reaches into the second, and begins the next second.
    pub(super) fn on_second(&mut self, now: Duration) -> Option<Gap> {
        for at in 0..self.parts.len() {
            if self.parts[at].in_flight > 0 {
                self.note_present(at, now);
            }
        }
        let (began, length) = self.longest.take()?;
        Some(Gap { at_seconds: began.as_secs_f64(), seconds: length.as_secs_f64() })
    }

    /// Returns the longest gap of each region that had requests.
    pub(super) fn longest(&self) -> Latencies {
        let mut latencies = Latencies::default();
        self.parts.iter().filter_map(|part| part.longest).for_each(|length| latencies.record(length));
        latencies
    }

    /// Notes the gap of a part that has requests in flight.
    fn note_present(&mut self, at: usize, now: Duration) {
        let part = &mut self.parts[at];
        // Nothing shows that the region was out of service between the last failure and the next request.
        let was_idle = part.failed_at.is_some_and(|failed_at| failed_at < part.busy_since);
        let since = part.since.filter(|_| !was_idle).unwrap_or(part.busy_since);
        if now > self.warmup {
            part.longest = part.longest.max(Some(now.saturating_sub(since.max(self.warmup))));
        }
        let length = now.saturating_sub(since);
        if self.longest.is_none_or(|(_, longest)| length > longest) {
            self.longest = Some((since, length));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays events of one region: `>` sends, `+` succeeds, `-` fails, each at its second. Returns the longest gap.
    fn longest(events: &str) -> (f64, f64) {
        let (mut gaps, mut now) = (Gaps::new(Duration::ZERO), Duration::ZERO);
        for event in events.split(' ') {
            now = Duration::from_secs(event[1..].parse().unwrap());
            match &event[..1] {
                ">" => gaps.on_sent(0, now),
                "+" => gaps.on_success(0, now),
                "-" => gaps.on_failure(0, now),
                _ => {}
            }
        }
        let gap = gaps.on_second(now).unwrap();
        assert_eq!(gaps.longest().max().as_secs_f64().round(), gap.seconds, "{events}");
        (gap.at_seconds, gap.seconds)
    }

    #[test]
    fn a_gap_needs_a_request_that_waits_or_fails() {
        for (events, wanted) in [
            (">0 +1 >50 +52", (50.0, 2.0)),
            (">0 >0 +1 +5", (1.0, 4.0)),
            (">0 -2 >2 -4 >4 +5", (0.0, 5.0)),
            (">3 -3 >5 -5 >7 -7 >50 +51", (3.0, 4.0)),
            (">0 -1 >50 +53", (50.0, 3.0)),
            (">0 +1 >2 .9", (2.0, 7.0)),
        ] {
            assert_eq!(longest(events), wanted, "{events}");
        }
    }

    #[test]
    fn the_successes_of_one_region_do_not_end_the_gap_of_another() {
        let (mut gaps, second) = (Gaps::new(Duration::ZERO), Duration::from_secs(1));
        gaps.on_sent(2, Duration::ZERO);
        for at in 0..3 {
            gaps.on_sent(0, at * second);
            gaps.on_success(0, at * second + second / 100);
            assert_eq!(
                gaps.on_second((at + 1) * second),
                Some(Gap { at_seconds: 0.0, seconds: (at + 1).into() })
            );
        }
        assert_eq!(gaps.longest().count(), 2, "the region without requests is left out");
    }
}
