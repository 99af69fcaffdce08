//! The limits that an operator has set for one caller.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use types::{Instant, Pacer, Quota};

/// The time by which a caller may be ahead of its quota. A stock client pauses for a second or more after a refusal, so it
/// would stay far below a quota with a shorter burst.
const BURST: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Bucket {
    /// Spares callers without a quota the lock.
    is_set: AtomicBool,
    /// Requests and bytes, each with its rate. Zero is no limit.
    limits: Mutex<[(Pacer, u64); 2]>,
}

impl Bucket {
    /// Takes the present quota. A changed limit forgives the debt at the old rate.
    pub(super) fn set(&self, quota: Option<&Quota>) {
        let rates = quota.map_or([None; 2], |it| [it.requests_per_second, it.bytes_per_second]);
        for (limit, rate) in self.limits.lock().iter_mut().zip(rates.map(Option::unwrap_or_default)) {
            if limit.1 != rate {
                *limit = (Pacer::default(), rate);
            }
        }
        self.is_set.store(quota.is_some(), Relaxed);
    }

    /// Charges a request, or returns the time until it may come. A request of any size passes once the debt is small.
    pub(super) fn take(&self, now: Instant, bytes: u64, always_passes: bool) -> Result<(), Duration> {
        if !self.is_set.load(Relaxed) {
            return Ok(());
        }
        let mut limits = self.limits.lock();
        let ready_at = limits[0].0.ready_at().max(limits[1].0.ready_at());
        if ready_at >= now + BURST && !always_passes {
            return Err(ready_at.since(now + BURST));
        }
        for ((pacer, rate), amount) in limits.iter_mut().zip([1, bytes]) {
            pacer.charge_bytes(now, amount, *rate);
        }
        Ok(())
    }

    /// Charges the bytes of an answer, which nobody knew when its request came.
    pub(super) fn charge(&self, now: Instant, bytes: u64) {
        if self.is_set.load(Relaxed) {
            let (pacer, rate) = &mut self.limits.lock()[1];
            pacer.charge_bytes(now, bytes, *rate);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_allows_its_rate_after_a_burst_and_the_end_of_a_transaction_passes() {
        let (bucket, at) = (Bucket::default(), Instant::from_millis);
        let passed =
            |millis, bytes| (0..1_000).filter(|_| bucket.take(at(millis), bytes, false).is_ok()).count();
        assert_eq!(passed(1, 1 << 30), 1_000);
        bucket.set(Some(&Quota {
            requests_per_second: Some(100),
            bytes_per_second: Some(5_000),
            ..Quota::default()
        }));
        assert_eq!([passed(1, 1), passed(501, 1), passed(9_000, 500)], [100, 50, 10]);
        assert_eq!(bucket.take(at(9_000), 5_000, true), Ok(()));
        bucket.charge(at(9_000), 5_000);
        assert_eq!(bucket.take(at(9_000), 0, false), Err(Duration::from_secs(2)));
        bucket.set(None);
        assert_eq!(passed(9_000, 500), 1_000);
    }
}
