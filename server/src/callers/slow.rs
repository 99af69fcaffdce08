//! The slow log of one caller: its slowest requests of each minute. It needs no threshold, and holds no key or value.

use std::{
    cmp::Reverse,
    collections::VecDeque,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use actor::Now;
use parking_lot::Mutex;
use proto::{admin::SlowRequest, convert::Field};
use store::Marks;
use types::{Instant, RegionId};

use crate::stats::requests::Method;

pub(super) const KEPT_FOR: Duration = Duration::from_hours(1);
const SLOT: Duration = Duration::from_mins(1);
const SLOT_REQUESTS_MAX: usize = 8;

#[derive(Default)]
pub(super) struct SlowLog {
    /// The nanoseconds that a request must exceed to enter the present slot. Nearly all requests end at this one load.
    floor: AtomicU64,
    slots: Mutex<Slots>,
}

#[derive(Default)]
struct Slots {
    /// Slowest first.
    present: Vec<Ended>,
    ends_at: Instant,
    earlier: VecDeque<Ended>,
}

pub(super) struct Ended {
    pub(super) at: Instant,
    pub(super) method: Method,
    pub(super) region_id: RegionId,
    pub(super) size_bytes: u64,
    pub(super) time: Duration,
    pub(super) stages: Option<[f32; 4]>,
    pub(super) error: &'static str,
}

impl Ended {
    /// Returns the seconds in each stage, if the request has reached the last one.
    pub(super) fn stages(arrived: Instant, marks: &Marks, ended: Instant) -> Option<[f32; 4]> {
        let mut began = arrived;
        let stage = |end: Instant| {
            let earlier = began;
            began = began.max(end);
            began.since(earlier).as_secs_f32()
        };
        (marks.confirmed > Instant::ZERO)
            .then(|| [marks.taken, marks.durable, marks.confirmed, ended].map(stage))
    }
}

impl SlowLog {
    pub(super) fn note(&self, time: Duration, request: impl FnOnce() -> Ended) {
        if time <= Duration::from_nanos(self.floor.load(Relaxed)) {
            return;
        }
        let present = &mut self.slots.lock().present;
        present.insert(present.partition_point(|it| it.time >= time), request());
        present.truncate(SLOT_REQUESTS_MAX);
        if let Some(last) = present.get(SLOT_REQUESTS_MAX - 1) {
            self.floor.store((Instant::ZERO + last.time).0, Relaxed);
        }
    }

    pub(super) fn rotate(&self, now: Instant) {
        let Slots { present, ends_at, earlier } = &mut *self.slots.lock();
        if *ends_at <= now {
            *ends_at = now + SLOT;
            earlier.retain(|it| now.since(it.at) < KEPT_FOR);
            earlier.extend(present.drain(..));
            self.floor.store(0, Relaxed);
        }
    }

    pub(super) fn slowest(
        &self,
        caller: &str,
        now: Now,
        span: Duration,
        count: usize,
    ) -> (Vec<SlowRequest>, u64) {
        let slots = self.slots.lock();
        let mut all = Vec::from_iter(slots.earlier.iter().chain(&slots.present));
        all.retain(|it| now.monotonic.since(it.at) < span);
        all.sort_by_key(|it| Reverse(it.time));
        let shown = |it: &Ended| SlowRequest {
            ended_at_millis: now.wall.0.saturating_sub(now.monotonic.since(it.at).into_wire()),
            caller: caller.to_owned(),
            method: it.method.name().to_owned(),
            region_id: it.region_id.0,
            size_bytes: it.size_bytes,
            seconds: it.time.as_secs_f64(),
            stage_seconds: it.stages.into_iter().flatten().map(f64::from).collect(),
            error: it.error.to_owned(),
        };
        let omitted_count = all.len().saturating_sub(count) as u64;
        (all.into_iter().take(count).map(shown).collect(), omitted_count)
    }
}

#[cfg(test)]
mod tests {
    use types::WallTime;

    use super::*;

    #[test]
    fn each_minute_keeps_its_slowest_requests_for_an_hour() {
        let (log, minute) = (SlowLog::default(), |count: u64| Instant::from_millis(60_000 * count));
        for (at, millis) in [(1, 100..200), (2, 1..3), (62, 0..0)] {
            log.rotate(minute(at));
            for time in millis.map(Duration::from_millis) {
                let (method, region_id) = (Method::RawPutRequest, RegionId(2));
                log.note(time, || Ended {
                    at: minute(at),
                    method,
                    region_id,
                    size_bytes: 0,
                    time,
                    stages: None,
                    error: "",
                });
            }
            let slowest = |minutes| {
                let now = Now { monotonic: minute(at), wall: WallTime(0) };
                Vec::from_iter(
                    log.slowest("", now, Duration::from_mins(minutes), 9)
                        .0
                        .iter()
                        .map(|it| (it.seconds * 1e3).round()),
                )
            };
            if at == 2 {
                assert_eq!(slowest(1), [2.0, 1.0]);
                assert_eq!(slowest(5), [199.0, 198.0, 197.0, 196.0, 195.0, 194.0, 193.0, 192.0, 2.0]);
            }
            assert_eq!(slowest(600).contains(&199.0), at < 62);
        }
    }
}
