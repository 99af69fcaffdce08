//! The use of this store by each caller: its load, its slowest requests, its quota, and its share during an overload
//! (decision 0058).
//!
//! ```text
//!   request ─▶ quota ─▶ Ticket ─┬─────────────────▶ store ─▶ answer ─▶ counters, slow log
//!                               └▶ turns (if the caller has filled the window) ─┘
//! ```
//!
//! A caller is the name in a certificate, or without TLS an IP address. All its connections have one [`Share`].

mod quota;
mod share;
mod slow;
mod turns;
mod window;

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use actor::Clock as _;
use parking_lot::Mutex;
use proto::admin::{CallerLoad, SlowRequest};
use types::{Instant, Quota};

use self::window::Window;
pub(crate) use self::{
    share::{Counts, Share},
    turns::Waiting,
};
use crate::clock::SystemClock;

/// The most callers that the vitals and the metrics show.
const SHOWN_MAX: usize = 32;
/// The most slow requests in one answer, unless there are more callers.
const SLOW_SHOWN_MAX: usize = 1_000;
/// The most callers without a connection that a store remembers, for their slow requests. Each takes up to 40 KiB.
const REMEMBERED_MAX: usize = 256;

pub(crate) struct Callers {
    pacing: Arc<Pacing>,
    table: Mutex<Table>,
    window: Mutex<Window>,
    /// The next time at which the window is adjusted.
    review_at: AtomicU64,
}

/// The parts that every request needs.
struct Pacing {
    clock: Arc<SystemClock>,
    /// The cost that each caller may have under way.
    window: AtomicU64,
}

#[derive(Default)]
struct Table {
    shares: BTreeMap<String, Arc<Share>>,
    quotas: Vec<Quota>,
}

impl Callers {
    pub(crate) fn new(clock: Arc<SystemClock>) -> Callers {
        let pacing = Arc::new(Pacing { clock, window: window::UNLIMITED.into() });
        Callers { pacing, table: Mutex::default(), window: Mutex::default(), review_at: 0.into() }
    }

    pub(crate) fn share_of(&self, name: String) -> Arc<Share> {
        let Table { shares, quotas } = &mut *self.table.lock();
        Arc::clone(shares.entry(name).or_insert_with_key(|name| {
            let share = Share::new(name.clone(), Arc::clone(&self.pacing));
            share.set_quota(quotas);
            Arc::new(share)
        }))
    }

    pub(crate) fn set_quotas(&self, quotas: Vec<Quota>) {
        let mut table = self.table.lock();
        table.shares.values().for_each(|share| share.set_quota(&quotas));
        table.quotas = quotas;
    }

    /// Returns the time of a request's arrival. Requests also drive the adjustment of the window, so an idle store pays nothing for it.
    pub(crate) fn on_arrival(&self) -> Instant {
        let now = self.pacing.clock.monotonic();
        let next = |due| (due <= now.0).then(|| (now + window::REVIEW_INTERVAL).0);
        if self.review_at.fetch_update(Relaxed, Relaxed, next).is_ok() {
            let activities = Vec::from_iter(self.all().iter().map(|share| share.take_activity()));
            self.pacing.window.store(self.window.lock().review(now, &activities), Relaxed);
        }
        now
    }

    /// Takes the reading of each second, and forgets the callers that have left.
    pub(crate) fn sample(&self) {
        let now = self.pacing.clock.monotonic();
        self.all().iter().for_each(|share| share.sample(now));
        let shares = &mut self.table.lock().shares;
        let gone = shares.values().filter(|share| Arc::strong_count(share) == 1);
        let mut gone = Vec::from_iter(gone.map(|share| (share.used_at(), share.name.clone())));
        gone.sort_unstable_by_key(|(used_at, _)| Reverse(*used_at));
        let kept_count = gone.partition_point(|(used_at, _)| now.since(*used_at) < slow::KEPT_FOR);
        gone.iter().skip(kept_count.min(REMEMBERED_MAX)).for_each(|(_, name)| drop(shares.remove(name)));
    }

    /// Returns the busiest callers with their load, and the number of the others that have any.
    pub(crate) fn loads(&self) -> (Vec<CallerLoad>, u64) {
        let mut loads = Vec::from_iter(self.ranked().into_iter().filter_map(|(_, load)| load));
        let omitted_count = loads.drain(SHOWN_MAX.min(loads.len())..).count();
        (loads, omitted_count as u64)
    }

    /// Returns the totals of the busiest callers.
    pub(crate) fn counts(&self) -> Vec<(String, Counts)> {
        self.ranked().iter().take(SHOWN_MAX).map(|(share, _)| (share.name.clone(), share.counts())).collect()
    }

    /// Returns the slowest requests of each caller, so that one with many slow ones hides no other, and the number of the others.
    pub(crate) fn slowest(&self, span: Duration) -> (Vec<SlowRequest>, u64) {
        let (all, now) = (self.all(), self.pacing.clock.now());
        let count = SLOW_SHOWN_MAX.div_ceil(all.len().max(1));
        let (shown, omitted): (Vec<_>, Vec<_>) =
            all.iter().map(|share| share.slow.slowest(&share.name, now, span, count)).unzip();
        (shown.concat(), omitted.iter().sum())
    }

    fn ranked(&self) -> Vec<(Arc<Share>, Option<CallerLoad>)> {
        let mut all = Vec::from_iter(self.all().into_iter().map(|share| {
            let load = share.recent();
            (share, load)
        }));
        all.sort_by_cached_key(|(share, load)| {
            Reverse((load.as_ref().map(|it| it.cost_per_second), share.used_at()))
        });
        all
    }

    fn all(&self) -> Vec<Arc<Share>> {
        self.table.lock().shares.values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use types::RegionId;

    use super::*;
    use crate::stats::requests::Method;

    #[test]
    fn the_busiest_callers_are_shown_and_few_are_remembered() {
        let callers = Callers::new(Arc::new(SystemClock::new()));
        for number in 0..300 {
            let share = callers.share_of(number.to_string());
            let ticket =
                share.admit(Method::RawPutRequest, RegionId(2), number, callers.on_arrival()).unwrap();
            ticket.responder((), |()| false, |()| 0, |(), _, _, _| ()).reply(Ok(()));
        }
        let connected = callers.share_of("connected".to_owned());
        callers.sample();
        let (loads, omitted_count) = callers.loads();
        assert_eq!((loads.len(), omitted_count), (SHOWN_MAX, (REMEMBERED_MAX - SHOWN_MAX) as u64));
        assert!(
            loads.is_sorted_by(|one, next| one.written_bytes_per_second >= next.written_bytes_per_second)
        );
        assert_eq!(callers.counts().len(), SHOWN_MAX);
        assert!(Arc::ptr_eq(&connected, &callers.share_of("connected".to_owned())));
    }
}
