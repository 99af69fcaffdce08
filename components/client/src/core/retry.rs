//! The number and the timing of retries.

use std::time::Duration;

use types::Instant;

use crate::limits::{
    BACKOFF_MAX, BACKOFF_MIN, BACKOFFS_MAX, CALL_TIMEOUT, IMMEDIATE_RETRIES_MAX, REQUEST_TIMEOUT,
};

/// The rules for retries. The defaults match those of TiKV's clients: ten delays between 2 and 500 ms, and 1.5 s in
/// all. The delays have no jitter, so that calls that wait together leave in one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The most delays of a request. A scan begins to count anew with each page.
    pub backoffs_max: u32,
    /// The first delay. Each further one is twice as long.
    pub backoff_min: Duration,
    /// The longest delay.
    pub backoff_max: Duration,
    /// The longest wait for the answer to a call, from the last answer to a call before it.
    /// A checksum gets ten times as long.
    pub call_timeout: Duration,
    /// The time after which a request ends, wherever it waits. A request of many calls has it anew after each one that succeeds.
    /// Zero allows one attempt.
    pub operation_timeout: Duration,
    /// True if writes have numbers, so that a region applies each of them once. A write that may have been applied is then
    /// retried until `operation_timeout`.
    pub has_sessions: bool,
    /// True if puts and deletes without a number are retried if they may have been applied. Such a write may be applied
    /// twice, the second time over a later write of another client. The client reports it as undetermined only if no
    /// attempt succeeds.
    pub retry_idempotent: bool,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        RetryPolicy {
            backoffs_max: BACKOFFS_MAX,
            backoff_min: BACKOFF_MIN,
            backoff_max: BACKOFF_MAX,
            call_timeout: CALL_TIMEOUT,
            operation_timeout: REQUEST_TIMEOUT,
            has_sessions: true,
            retry_idempotent: false,
        }
    }
}

/// The time of the next attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Now,
    At(Instant),
    /// There is no further attempt, because the budget is spent.
    Stop,
}

/// The retries that a call has used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Budget {
    backoff_count: u32,
    /// Retries without a delay since the last delay.
    immediate_count: u32,
    /// The time at which the first attempt failed.
    failing_since: Option<Instant>,
}

impl RetryPolicy {
    /// Returns the time from the start of a request to its deadline.
    pub(crate) fn request_time(&self) -> Duration {
        if self.operation_timeout.is_zero() { self.call_timeout } else { self.operation_timeout }
    }

    /// Returns the longest time that a backlog adds to a call: in its queue, and in the window. A long timeout gives the locks of
    /// a dead client no longer life.
    #[must_use]
    pub fn queue_time_max(&self) -> Duration {
        (self.request_time() / 2).saturating_add(self.call_timeout).min(REQUEST_TIMEOUT)
    }

    /// Returns whether the delays together take longer than this time.
    fn outlasts(&self, time: Duration) -> bool {
        let mut left = time;
        (0..self.backoffs_max).any(|count| match left.checked_sub(self.delay(count)) {
            Some(rest) => {
                left = rest;
                false
            }
            None => true,
        })
    }

    /// Returns the delay after `count` earlier ones.
    fn delay(&self, count: u32) -> Duration {
        self.backoff_min.saturating_mul(1 << count.min(30)).min(self.backoff_max)
    }
}

impl Budget {
    /// Retries without a delay, unless that has happened too often in a row.
    pub(super) fn immediately(&mut self, policy: &RetryPolicy, started: Instant, now: Instant) -> Next {
        self.failing_since.get_or_insert(now);
        if self.immediate_count < IMMEDIATE_RETRIES_MAX {
            self.immediate_count += 1;
            return Next::Now;
        }
        self.after_delay(policy, started, now, Duration::ZERO)
    }

    /// Retries without a delay, because new information has arrived since the last attempt. For as long as all delays
    /// together would take, this does not use the budget, so that a region that is split repeatedly does not exhaust
    /// it.
    pub(super) fn after_progress(&mut self, policy: &RetryPolicy, started: Instant, now: Instant) -> Next {
        let since = *self.failing_since.get_or_insert(now);
        if policy.outlasts(now.since(since)) {
            return Next::Now;
        }
        self.immediately(policy, started, now)
    }

    /// Leaves at least one delay, so that only the deadline ends the retries.
    pub(super) fn extend(&mut self, policy: &RetryPolicy) {
        self.backoff_count = self.backoff_count.min(policy.backoffs_max.saturating_sub(1));
    }

    /// Retries after the next delay, which lasts at least `delay_min`.
    pub(super) fn after_delay(
        &mut self,
        policy: &RetryPolicy,
        started: Instant,
        now: Instant,
        delay_min: Duration,
    ) -> Next {
        self.failing_since.get_or_insert(now);
        if self.backoff_count >= policy.backoffs_max {
            return Next::Stop;
        }
        let at = now + policy.delay(self.backoff_count).max(delay_min);
        if at.since(started) > policy.operation_timeout {
            return Next::Stop;
        }
        self.backoff_count += 1;
        self.immediate_count = 0;
        Next::At(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_delays_take_a_second_and_a_half() {
        let policy = RetryPolicy::default();
        let mut budget = Budget::default();
        let mut now = Instant::from_millis(7);
        let started = now;
        let mut delays = Vec::new();
        while let Next::At(at) = budget.after_delay(&policy, started, now, Duration::ZERO) {
            delays.push(at.since(now).as_millis());
            now = at;
        }
        assert_eq!(delays, [2, 4, 8, 16, 32, 64, 128, 256, 500, 500]);
    }

    #[test]
    fn an_extended_budget_ends_with_the_deadline() {
        let policy = RetryPolicy::default();
        let (mut budget, mut now) = (Budget::default(), Instant::ZERO);
        loop {
            budget.extend(&policy);
            let Next::At(at) = budget.after_delay(&policy, Instant::ZERO, now, Duration::ZERO) else { break };
            now = at;
        }
        assert!(now.since(Instant::ZERO) > policy.operation_timeout - policy.backoff_max);
    }

    #[test]
    fn immediate_retries_turn_into_delays() {
        let policy = RetryPolicy::default();
        let mut budget = Budget::default();
        let now = Instant::ZERO;
        for _ in 0..policy.backoffs_max {
            assert_eq!(budget.immediately(&policy, now, now), Next::Now);
            assert_eq!(budget.immediately(&policy, now, now), Next::Now);
            assert!(matches!(budget.immediately(&policy, now, now), Next::At(_)));
        }
        assert_eq!(budget.immediately(&policy, now, now), Next::Now);
        assert_eq!(budget.immediately(&policy, now, now), Next::Now);
        assert_eq!(budget.immediately(&policy, now, now), Next::Stop);
    }

    #[test]
    fn progress_counts_for_nothing_until_the_delays_would_be_over() {
        let policy = RetryPolicy::default();
        let started = Instant::from_millis(7);
        let after = |millis| started + Duration::from_millis(millis);
        let mut budget = Budget::default();
        for millis in (0..1_510).step_by(10) {
            assert_eq!(budget.after_progress(&policy, started, after(millis)), Next::Now);
        }
        assert_eq!(budget.backoff_count, 0, "no delay is used up");
        let mut budget = Budget { failing_since: Some(started), ..Budget::default() };
        let late: Vec<Next> = (0..3).map(|_| budget.after_progress(&policy, started, after(1_510))).collect();
        assert_eq!(late, [Next::Now, Next::Now, Next::At(after(1_512))], "then it counts like anything else");
    }

    #[test]
    fn a_store_may_ask_for_a_longer_delay_and_the_deadline_ends_all() {
        let policy = RetryPolicy { operation_timeout: Duration::from_secs(3), ..RetryPolicy::default() };
        let mut budget = Budget::default();
        let second = Duration::from_secs(1);
        assert_eq!(
            budget.after_delay(&policy, Instant::ZERO, Instant::ZERO, second),
            Next::At(Instant::from_millis(1_000))
        );
        assert_eq!(
            budget.after_delay(&policy, Instant::ZERO, Instant::from_millis(2_500), second),
            Next::Stop
        );
    }
}
