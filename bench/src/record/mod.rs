//! The measurements of a run.

mod gaps;
mod latencies;

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use self::gaps::Gaps;
pub use self::latencies::Latencies;
pub(crate) use self::{gaps::Gap, latencies::Percentiles};
use crate::{figures::float, workload::Kind};

/// The end of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestOutcome {
    Done {
        /// Length of the values that were read.
        read_bytes: u64,
    },
    /// A read succeeded, and found nothing.
    Missing,
    /// A compare-and-swap has found another value, or a transaction was repeated.
    Conflict,
    /// The request was not applied. The text names the reason.
    Failed(&'static str),
    /// The request may have been applied. The text names the reason.
    Undetermined(&'static str),
}

/// The results of the requests of one kind.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    /// The successes that came within the measured time, whenever they were due. They make the throughput.
    pub(crate) timely_count: u64,
    /// The successes of the measured requests, whenever they came. So the latencies have the slowest ones too.
    pub(crate) done_count: u64,
    pub(crate) missing_count: u64,
    pub(crate) conflict_count: u64,
    pub(crate) bytes: u64,
    pub(crate) failed: BTreeMap<&'static str, u64>,
    pub(crate) undetermined: BTreeMap<&'static str, u64>,
    /// From the time at which a request was due to its end.
    pub(crate) response: Latencies,
    /// From the time at which a request was sent to its end.
    pub(crate) service: Latencies,
}

/// One second of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Second {
    /// The end of the second, from the start of the run.
    pub(crate) at_seconds: f64,
    pub(crate) length_seconds: f64,
    pub(crate) is_warmup: bool,
    pub(crate) done_count: u64,
    pub(crate) bytes: u64,
    pub(crate) failed_count: u64,
    pub(crate) undetermined_count: u64,
    pub p50_seconds: f64,
    pub(crate) p95_seconds: f64,
    pub p99_seconds: f64,
    pub(crate) p999_seconds: f64,
    pub(crate) max_seconds: f64,
    /// Requests in flight at the end of the second.
    pub(crate) in_flight: usize,
    /// The greatest lag behind the schedule; zero in a closed loop.
    pub(crate) lag_seconds: f64,
    /// Requests per second since the end of the warm-up.
    pub(crate) cumulative_per_second: f64,
    /// The longest gap of any region that reaches into this second, as far as it has lasted.
    pub(crate) longest_gap: Option<Gap>,
    /// The response times in microseconds, as the logs of HdrHistogram have them.
    pub(crate) histogram: Option<String>,
}

impl Second {
    pub(crate) fn began_seconds(&self) -> f64 {
        self.at_seconds - self.length_seconds
    }

    pub fn per_second(&self) -> f64 {
        float(self.done_count) / self.length_seconds.max(1e-9)
    }

    pub fn error_count(&self) -> u64 {
        self.failed_count.saturating_add(self.undetermined_count)
    }

    /// Returns false for the rest at the end of a run, whose rate would look like a change.
    pub fn is_whole(&self) -> bool {
        self.length_seconds >= 0.5
    }

    /// Returns a latency of this second, unless no request has succeeded in it.
    pub(crate) fn latency(&self, seconds: f64) -> Option<f64> {
        (self.done_count > 0).then_some(seconds)
    }
}

/// A request that has ended. Times count from the start of the run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ended {
    pub(crate) kind: Kind,
    pub(crate) size_bytes: u64,
    /// The place of the region that holds the key.
    pub(crate) part: usize,
    pub(crate) due: Duration,
    pub(crate) sent: Duration,
    pub(crate) ended: Duration,
    pub(crate) outcome: RequestOutcome,
}

/// The counts of all requests of a run.
#[derive(Debug)]
pub(crate) struct Recorder {
    warmup: Duration,
    /// The end of the measured time. `None`: the run ends with a number of requests.
    end: Option<Duration>,
    tallies: BTreeMap<Kind, Tally>,
    pub(crate) lag: Latencies,
    pub(crate) in_flight: usize,
    pub(crate) series: Vec<Second>,
    /// The text of the first error after the warm-up.
    pub(crate) first_error: Option<String>,
    second: CurrentSecond,
    /// The successes since the warm-up, and the bytes that they have written.
    pub(crate) done_and_written: (u64, u64),
    gaps: Gaps,
}

#[derive(Debug, Default)]
struct CurrentSecond {
    began: Duration,
    done_count: u64,
    bytes: u64,
    failed_count: u64,
    undetermined_count: u64,
    response: Latencies,
    lag_max: Duration,
}

impl Recorder {
    pub(crate) fn new(warmup: Duration, end: Option<Duration>) -> Recorder {
        Recorder {
            warmup,
            end,
            tallies: BTreeMap::new(),
            lag: Latencies::default(),
            in_flight: 0,
            series: Vec::new(),
            first_error: None,
            second: CurrentSecond::default(),
            done_and_written: (0, 0),
            gaps: Gaps::new(warmup),
        }
    }

    /// Returns the longest time without a success of each region.
    pub(crate) fn longest_gaps(&self) -> Latencies {
        self.gaps.longest()
    }

    /// Returns the part of the measured time that has passed.
    pub(crate) fn measured_until(&self, now: Duration) -> Duration {
        self.end.map_or(now, |end| end.min(now)).saturating_sub(self.warmup)
    }

    /// Returns whether an event of a request counts. A given time also has the backlog of the warm-up, which may fill all of it.
    pub(crate) fn is_measured(&self, due: Duration, now: Duration) -> bool {
        due >= self.warmup || (self.end.is_some() && now > self.warmup)
    }

    /// Returns the measurements by kind of request. Kinds that did not occur are missing.
    pub(crate) fn tallies(&self) -> &BTreeMap<Kind, Tally> {
        &self.tallies
    }

    pub(crate) fn on_sent(&mut self, part: usize, sent: Duration) {
        self.in_flight += 1;
        self.gaps.on_sent(part, sent);
    }

    /// Records the delay with which an open loop has sent a request.
    pub(crate) fn on_due(&mut self, due: Duration, sent: Duration) {
        let lag = sent.saturating_sub(due);
        self.second.lag_max = self.second.lag_max.max(lag);
        if self.is_measured(due, sent) {
            self.lag.record(lag);
        }
    }

    pub(crate) fn on_ended(&mut self, end: Ended) {
        self.in_flight -= 1;
        let is_measured = self.is_measured(end.due, end.ended);
        let response = end.ended.saturating_sub(end.due);
        let service = end.ended.saturating_sub(end.sent);
        let tally = is_measured.then(|| self.tallies.entry(end.kind).or_default());
        let second = &mut self.second;
        match end.outcome {
            RequestOutcome::Done { .. } | RequestOutcome::Missing | RequestOutcome::Conflict => {
                self.gaps.on_success(end.part, end.ended);
                let read_bytes =
                    if let RequestOutcome::Done { read_bytes } = end.outcome { read_bytes } else { 0 };
                let bytes = end.size_bytes + read_bytes;
                second.done_count += 1;
                second.bytes += bytes;
                second.response.record(response);
                if let Some(tally) = tally {
                    tally.done_count += 1;
                    tally.missing_count += u64::from(end.outcome == RequestOutcome::Missing);
                    tally.conflict_count += u64::from(end.outcome == RequestOutcome::Conflict);
                    tally.bytes += bytes;
                    tally.response.record(response);
                    tally.service.record(service);
                }
                if end.ended > self.warmup {
                    self.done_and_written.0 += 1;
                    self.done_and_written.1 +=
                        if matches!(end.kind, Kind::Get | Kind::Scan) { 0 } else { bytes };
                    let is_timely = self.end.is_none_or(|last| end.ended <= last);
                    self.tallies.entry(end.kind).or_default().timely_count += u64::from(is_timely);
                }
            }
            RequestOutcome::Failed(name) => {
                self.gaps.on_failure(end.part, end.ended);
                second.failed_count += 1;
                if let Some(tally) = tally {
                    *tally.failed.entry(name).or_default() += 1;
                }
            }
            RequestOutcome::Undetermined(name) => {
                self.gaps.on_failure(end.part, end.ended);
                second.undetermined_count += 1;
                if let Some(tally) = tally {
                    *tally.undetermined.entry(name).or_default() += 1;
                }
            }
        }
    }

    /// Ends the current second and begins the next.
    pub(crate) fn on_second(&mut self, now: Duration) -> &Second {
        let measured_seconds = self.measured_until(now).as_secs_f64();
        let timely_count = self.tallies.values().map(|tally| tally.timely_count).sum();
        let current = &mut self.second;
        let quantile = |fraction| current.response.quantile_of_few(fraction).as_secs_f64();
        let cumulative = if measured_seconds > 0.0 { float(timely_count) / measured_seconds } else { 0.0 };
        self.series.push(Second {
            at_seconds: now.as_secs_f64(),
            length_seconds: now.saturating_sub(current.began).as_secs_f64(),
            is_warmup: current.began < self.warmup,
            done_count: current.done_count,
            bytes: current.bytes,
            failed_count: current.failed_count,
            undetermined_count: current.undetermined_count,
            p50_seconds: quantile(0.5),
            p95_seconds: quantile(0.95),
            p99_seconds: quantile(0.99),
            p999_seconds: quantile(0.999),
            max_seconds: current.response.max().as_secs_f64(),
            in_flight: self.in_flight,
            lag_seconds: current.lag_max.as_secs_f64(),
            cumulative_per_second: cumulative,
            longest_gap: self.gaps.on_second(now),
            histogram: Some(current.response.encoded()),
        });
        current.began = now;
        current.done_count = 0;
        current.bytes = 0;
        current.failed_count = 0;
        current.undetermined_count = 0;
        current.lag_max = Duration::ZERO;
        current.response.clear();
        self.series.last().expect("it was pushed just now")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: Duration = Duration::from_millis(1);

    fn end(due: u32, sent: u32, ended: u32, outcome: RequestOutcome) -> Ended {
        Ended {
            kind: Kind::Put,
            size_bytes: 10,
            part: 0,
            due: due * MILLI,
            sent: sent * MILLI,
            ended: ended * MILLI,
            outcome,
        }
    }

    #[test]
    fn errors_and_the_warm_up_are_in_no_latency() {
        let mut recorder = Recorder::new(100 * MILLI, None);
        for end in [
            end(99, 99, 500, RequestOutcome::Done { read_bytes: 0 }),
            end(100, 120, 150, RequestOutcome::Done { read_bytes: 5 }),
            end(110, 110, 120, RequestOutcome::Missing),
            end(200, 200, 9_000, RequestOutcome::Failed("busy")),
            end(200, 200, 9_000, RequestOutcome::Undetermined("unanswered")),
        ] {
            recorder.on_sent(end.part, end.sent);
            recorder.on_ended(end);
        }
        recorder.on_due(100 * MILLI, 120 * MILLI);
        let tally = &recorder.tallies()[&Kind::Put];
        assert_eq!((tally.done_count, tally.missing_count, tally.bytes), (2, 1, 25));
        assert_eq!((tally.failed["busy"], tally.undetermined["unanswered"]), (1, 1));
        assert_eq!(tally.response.count(), 2);
        // Latencies keep three digits.
        assert!((50 * MILLI..51 * MILLI).contains(&tally.response.max()));
        assert!((30 * MILLI..31 * MILLI).contains(&tally.service.max()));
        let second = recorder.on_second(1_100 * MILLI).clone();
        assert_eq!((second.done_count, second.failed_count, second.undetermined_count), (3, 1, 1));
        assert!((second.cumulative_per_second - 3.0).abs() < 1e-9);
        assert!((second.lag_seconds - 0.02).abs() < 1e-9);
        let next = recorder.on_second(2_100 * MILLI).clone();
        assert_eq!((next.done_count, next.max_seconds.to_bits()), (0, 0.0_f64.to_bits()));
    }
}
