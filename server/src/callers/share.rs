//! One caller's use of this store, and the ticket with which each of its requests is counted.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use actor::Clock as _;
use parking_lot::Mutex;
use proto::admin::{CallerLoad, Requests};
use store::{Error, Marks, Responder};
use telemetry::{Latency, Samples};
use types::{Instant, Quota, RegionId, Token};

use super::{
    Pacing,
    quota::Bucket,
    slow::{Ended, SlowLog},
    turns::Turns,
    window::{Activity, REQUEST_COST},
};
use crate::stats::{refusals, requests::Method};

/// The readings, a second apart, that make the recent load.
const READINGS_MAX: usize = 6;

/// The bits below the number of waits that hold their sum in microseconds. One addition then counts both.
const WAIT_BITS: u32 = 40;

pub(crate) struct Share {
    pub(super) name: String,
    pub(super) pacing: Arc<Pacing>,
    latency: Latency,
    written_bytes: AtomicU64,
    read_bytes: AtomicU64,
    refusal_count: AtomicU64,
    pub(super) delay_count: AtomicU64,
    /// The cost of the requests without an answer, also of those that wait for their turn.
    pub(super) pending_cost: AtomicU64,
    /// The time for which its small requests have waited for the store's threads since the last review.
    waits: AtomicU64,
    /// The mean size of its recent answers, which stands in for the unknown size of the next one.
    answer_bytes: AtomicU64,
    bucket: Bucket,
    pub(super) turns: Turns,
    pub(super) slow: SlowLog,
    past: Mutex<Past>,
}

/// The totals of a caller.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct Counts {
    pub(crate) latency: Samples,
    pub(crate) written_bytes: u64,
    pub(crate) read_bytes: u64,
    pub(crate) refusal_count: u64,
    delay_count: u64,
}

struct Past {
    readings: VecDeque<(Instant, Counts)>,
    used_at: Instant,
    /// The totals at the last review of the window.
    reviewed: Counts,
}

/// A request that its caller's quota has let in.
pub(crate) struct Ticket {
    share: Arc<Share>,
    method: Method,
    region_id: RegionId,
    written_bytes: u64,
    arrived: Instant,
    /// Zero for a request that takes no turn.
    cost: u64,
    is_delayed: bool,
}

impl Share {
    pub(super) fn new(name: String, pacing: Arc<Pacing>) -> Share {
        let now = pacing.clock.monotonic();
        let past =
            Past { readings: [(now, Counts::default())].into(), used_at: now, reviewed: Counts::default() };
        Share {
            name,
            pacing,
            latency: Latency::default(),
            written_bytes: 0.into(),
            read_bytes: 0.into(),
            refusal_count: 0.into(),
            delay_count: 0.into(),
            pending_cost: 0.into(),
            waits: 0.into(),
            answer_bytes: 0.into(),
            bucket: Bucket::default(),
            turns: Turns::default(),
            slow: SlowLog::default(),
            past: Mutex::new(past),
        }
    }

    pub(super) fn set_quota(&self, quotas: &[Quota]) {
        self.bucket.set(quotas.iter().find(|quota| quota.name == self.name));
    }

    /// Returns the ticket of a request, or the time after which the quota has room for it.
    pub(crate) fn admit(
        self: &Arc<Self>,
        method: Method,
        region_id: RegionId,
        written_bytes: usize,
        arrived: Instant,
    ) -> Result<Ticket, Duration> {
        let written_bytes = written_bytes as u64;
        self.bucket
            .take(arrived, written_bytes, method.ends_transaction())
            .inspect_err(|_| self.refuse(1))?;
        let bytes = if method.writes() { written_bytes } else { self.answer_bytes.load(Relaxed) };
        let cost = if method.takes_turns() { REQUEST_COST + bytes } else { 0 };
        let is_delayed =
            cost > 0 && self.pending_cost.fetch_add(cost, Relaxed) >= self.pacing.window.load(Relaxed);
        Ok(Ticket { share: Arc::clone(self), method, region_id, written_bytes, arrived, cost, is_delayed })
    }

    /// Counts requests that were refused without a ticket.
    pub(crate) fn refuse(&self, count: u64) {
        self.refusal_count.fetch_add(count, Relaxed);
    }

    pub(super) fn counts(&self) -> Counts {
        let [written_bytes, read_bytes, refusal_count, delay_count] =
            [&self.written_bytes, &self.read_bytes, &self.refusal_count, &self.delay_count]
                .map(|it| it.load(Relaxed));
        Counts { latency: self.latency.samples(), written_bytes, read_bytes, refusal_count, delay_count }
    }

    /// Returns what the caller has done since the last call.
    pub(super) fn take_activity(&self) -> Activity {
        let counts = self.counts();
        let new = counts.since(std::mem::replace(&mut self.past.lock().reviewed, counts));
        if let Some(bytes) = new.read_bytes.checked_div(new.latency.count()) {
            self.answer_bytes.store(bytes, Relaxed);
        }
        let waits = self.waits.swap(0, Relaxed);
        let wait = Duration::from_micros(waits % (1 << WAIT_BITS) / (waits >> WAIT_BITS).max(1));
        Activity { served_cost: new.cost(), pending_cost: self.pending_cost.load(Relaxed), wait }
    }

    pub(super) fn sample(&self, now: Instant) {
        self.slow.rotate(now);
        let (counts, mut past) = (self.counts(), self.past.lock());
        if past.readings.back().is_some_and(|(_, last)| *last != counts) {
            past.used_at = now;
        }
        if past.readings.len() == READINGS_MAX {
            past.readings.pop_front();
        }
        past.readings.push_back((now, counts));
    }

    pub(super) fn used_at(&self) -> Instant {
        self.past.lock().used_at
    }

    /// Returns the load of the last seconds, if there was any.
    pub(super) fn recent(&self) -> Option<CallerLoad> {
        let past = self.past.lock();
        let ((began, first), (ended, last)) = (*past.readings.front()?, *past.readings.back()?);
        let (new, seconds) = (last.since(first), ended.since(began).as_secs_f64().max(1.0));
        let rate = |count: u64| count as f64 / seconds;
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a rate is at most its count"
        )]
        let whole_rate = |count: u64| rate(count) as u64;
        let requests = Requests {
            per_second: rate(new.latency.count()),
            mean_seconds: new.latency.mean_seconds(),
            p50_seconds: new.latency.quantile_seconds(0.5),
            p99_seconds: new.latency.p99_seconds(),
            bytes_per_second: rate(new.written_bytes + new.read_bytes),
        };
        let load = CallerLoad {
            name: self.name.clone(),
            requests: Some(requests),
            written_bytes_per_second: whole_rate(new.written_bytes),
            read_bytes_per_second: whole_rate(new.read_bytes),
            cost_per_second: whole_rate(new.cost()),
            refusals_per_second: rate(new.refusal_count),
            delays_per_second: rate(new.delay_count),
        };
        (first != last).then_some(load)
    }
}

impl Counts {
    fn since(self, earlier: Counts) -> Counts {
        Counts {
            latency: self.latency - earlier.latency,
            written_bytes: self.written_bytes.saturating_sub(earlier.written_bytes),
            read_bytes: self.read_bytes.saturating_sub(earlier.read_bytes),
            refusal_count: self.refusal_count.saturating_sub(earlier.refusal_count),
            delay_count: self.delay_count.saturating_sub(earlier.delay_count),
        }
    }

    fn cost(self) -> u64 {
        self.latency.count() * REQUEST_COST + self.written_bytes + self.read_bytes
    }
}

impl Ticket {
    /// Returns the cost with which the request has to [wait for its turn](Share::delay), if it has to.
    pub(crate) fn delay(&self) -> Option<u64> {
        self.is_delayed.then_some(self.cost)
    }

    /// Returns a responder like [`Responder::for_client`] that also counts the request. `answer` gets the result of `bytes_of`.
    pub(crate) fn responder<T, C: Send + 'static>(
        self,
        client: C,
        has_left: fn(&C) -> bool,
        bytes_of: impl Fn(&T) -> usize + Send + 'static,
        answer: impl FnOnce(C, store::Result<T>, Option<Token>, usize) + Send + 'static,
    ) -> Responder<T> {
        Responder::timed(client, has_left, move |client, result, token, marks| {
            let read_bytes = result.as_ref().map_or(0, bytes_of);
            self.end(result.as_ref().err(), read_bytes as u64, marks);
            answer(client, result, token, read_bytes);
        })
    }

    fn end(self, error: Option<&Error>, read_bytes: u64, marks: &Marks) {
        let Ticket { share, method, region_id, written_bytes, arrived, cost, is_delayed } = self;
        let now = share.pacing.clock.monotonic();
        let time = now.since(arrived);
        share.pending_cost.fetch_sub(cost, Relaxed);
        share.turns.on_answer();
        match error {
            None => {
                method.record(time);
                share.latency.record(time, 1);
                if written_bytes > 0 {
                    share.written_bytes.fetch_add(written_bytes, Relaxed);
                }
                if read_bytes > 0 {
                    share.read_bytes.fetch_add(read_bytes, Relaxed);
                    share.bucket.charge(now, read_bytes);
                }
            }
            Some(error) => share.refuse(refusals::is_overload(error).into()),
        }
        // A large request is slow by itself, and a delayed one by its caller's doing. The disk and the network are no threads.
        if (1..=2 * REQUEST_COST).contains(&cost) && !is_delayed && marks.confirmed > arrived {
            let applying = if method.writes() { now.since(marks.confirmed) } else { Duration::ZERO };
            let wait = marks.taken.since(arrived.max(marks.stamped)) + applying;
            let micros = u32::try_from(wait.as_micros()).unwrap_or(u32::MAX);
            share.waits.fetch_add((1 << WAIT_BITS) + u64::from(micros), Relaxed);
        }
        share.slow.note(time, || Ended {
            at: now,
            method,
            region_id,
            size_bytes: written_bytes + read_bytes,
            time,
            stages: Ended::stages(arrived, marks, now),
            error: error.map_or("", refusals::label_of),
        });
    }
}
