//! The window: the cost of the requests that each caller may have under way.
//!
//! The queues of a store serve in order, so a caller with thousands of pending requests makes every other one wait behind them, and gets
//! as much more throughput. The same window for all gives equal shares to those that fill it, and does not touch the others.
//!
//! A narrow window makes small batches, and so costs throughput. It therefore closes only while a lighter caller waits for the
//! store's threads, and only as long as the store keeps half of its throughput.

use std::time::Duration;

use types::Instant;

/// The cost of a request beside its bytes. A store writes about as many bytes in the time of a small put.
pub(super) const REQUEST_COST: u64 = 1 << 10;

pub(super) const UNLIMITED: u64 = u64::MAX;
const WINDOW_MIN: u64 = 32 * REQUEST_COST;

pub(super) const REVIEW_INTERVAL: Duration = Duration::from_millis(100);

/// The mean wait from which a caller suffers from another one.
const WAIT_MAX: Duration = Duration::from_millis(2);

/// The doings of a caller since the last review.
#[derive(Clone, Copy)]
pub(super) struct Activity {
    pub(super) served_cost: u64,
    pub(super) pending_cost: u64,
    pub(super) wait: Duration,
}

#[derive(Default)]
pub(super) struct Window {
    reviewed_at: Instant,
    /// The cost that the store serves in a second, smoothed over a few reviews.
    throughput: u64,
    /// The window, and the highest throughput since it began to close.
    limit: Option<(u64, u64)>,
}

impl Window {
    /// Returns the window until the next review.
    pub(super) fn review(&mut self, now: Instant, callers: &[Activity]) -> u64 {
        let millis = now.since(std::mem::replace(&mut self.reviewed_at, now)).as_millis();
        let served_cost: u64 = callers.iter().map(|it| it.served_cost).sum();
        self.throughput =
            self.throughput.midpoint(served_cost * 1_000 / u64::try_from(millis).unwrap_or(1).max(1));
        let most = callers.iter().map(|it| it.pending_cost).max().unwrap_or(0);
        let (window, peak) = self.limit.unwrap_or((most, 0));
        let peak = peak.max(self.throughput);
        let suffers = |it: &Activity| it.wait >= WAIT_MAX && it.pending_cost < most / 2;
        self.limit = if most > WINDOW_MIN && callers.iter().any(suffers) && self.throughput >= peak / 2 {
            Some(((window.min(most) / 4 * 3).max(WINDOW_MIN), peak))
        } else {
            // Callers send in waves, so one review may find few of their requests.
            self.limit
                .and(Some((window + window / 8, peak)))
                .filter(|_| window < (4 * most).max(64 * WINDOW_MIN))
        };
        self.limit.map_or(UNLIMITED, |(window, _)| window)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the last windows, in requests, of a store that needs 10 µs for each request and `base` for each round. One caller has
    /// 10,000 requests pending, and the other `light_count`. `wait_of` takes the time in the queues.
    fn windows(light_count: u64, base_micros: u64, wait_of: fn(u64) -> u64) -> Vec<u64> {
        let (mut window, mut limit) = (Window::default(), UNLIMITED);
        let review = |at: u64| {
            let under_way = [10_000, light_count].map(|count| count.min(limit / REQUEST_COST));
            let queue_micros = 10 * under_way.iter().sum::<u64>();
            let activity = |pending: u64, under_way: u64| Activity {
                served_cost: REQUEST_COST * under_way * 100_000 / (base_micros + queue_micros),
                pending_cost: REQUEST_COST * pending,
                wait: Duration::from_micros(if under_way == pending && pending > 0 {
                    wait_of(queue_micros)
                } else {
                    0
                }),
            };
            let callers = [activity(10_000, under_way[0]), activity(light_count, under_way[1])];
            limit = window.review(Instant::from_millis(100 * at), &callers);
            limit / REQUEST_COST
        };
        (1..100).map(review).skip(50).collect()
    }

    #[test]
    fn the_window_closes_only_as_far_as_another_caller_gains() {
        let are_within = |windows: Vec<u64>, range: std::ops::RangeInclusive<u64>| {
            assert!(windows.iter().all(|it| range.contains(it)), "{windows:?}");
        };
        let all = UNLIMITED / REQUEST_COST;
        are_within(windows(0, 500, |queue| queue), all..=all);
        are_within(windows(4, 500, |_| 100), all..=all);
        are_within(windows(4, 500, |queue| queue), 140..=230);
        // Two heavy callers get about the same share.
        are_within(windows(1_000, 500, |queue| queue), 740..=1_130);
        // With a round of 20 ms, half of the throughput needs over 1,000 requests, however long the other caller waits.
        are_within(windows(4, 20_000, |_| 5_000), 750..=2_500);
    }
}
