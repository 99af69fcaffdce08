//! The support that this store gives to another one. It does not lapse: only the liveness worker withdraws it, so a stall of
//! this store costs no epoch.

use raft::PROMISE;
use types::Instant;

use crate::message::SupportEpoch;

#[derive(Debug, Default)]
pub(crate) struct GivenSupport(Option<Promise>);

#[derive(Debug)]
struct Promise {
    epoch: SupportEpoch,
    /// The run of the other store.
    run: u64,
    until: Instant,
    is_wanted: bool,
}

impl GivenSupport {
    /// Supports a run for one more promise, and returns the epoch. Another run has to wait for the withdrawal.
    pub(crate) fn renew(
        &mut self,
        now: Instant,
        run: u64,
        next_epoch: impl FnOnce() -> SupportEpoch,
    ) -> Option<SupportEpoch> {
        let promise =
            self.0.get_or_insert_with(|| Promise { epoch: next_epoch(), run, until: now, is_wanted: true });
        promise.is_wanted = promise.run == run;
        promise.is_wanted.then(|| {
            debug_assert!(promise.until <= now + PROMISE, "S1: a renewal shortens no promise");
            promise.until = now + PROMISE;
            promise.epoch
        })
    }

    /// Lets the support end with its promise.
    pub(crate) fn stop(&mut self) {
        self.0.iter_mut().for_each(|promise| promise.is_wanted = false);
    }

    /// Returns the time of the withdrawal, if one is coming.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.0.as_ref().filter(|promise| !promise.is_wanted).map(|promise| promise.until)
    }

    pub(crate) fn withdraw_if_due(&mut self, now: Instant) {
        if self.deadline().is_some_and(|until| until <= now) {
            self.0 = None;
        }
    }

    pub(crate) fn epoch(&self) -> Option<SupportEpoch> {
        self.0.as_ref().map(|promise| promise.epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn renew(support: &mut GivenSupport, millis: u64, run: u64) -> Option<SupportEpoch> {
        support.renew(Instant::from_millis(millis), run, || SupportEpoch::new(0, millis))
    }

    fn epoch_at(support: &mut GivenSupport, millis: u64) -> Option<SupportEpoch> {
        support.withdraw_if_due(Instant::from_millis(millis));
        support.epoch()
    }

    #[test]
    fn support_ends_only_when_it_is_stopped_and_its_promise_is_over() {
        let mut support = GivenSupport::default();
        let first = renew(&mut support, 0, 1);
        assert!(first.is_some());
        assert_eq!(epoch_at(&mut support, 9_000), first);
        assert_eq!(renew(&mut support, 9_000, 1), first);
        support.stop();
        assert_eq!(epoch_at(&mut support, 9_499), first);
        assert_eq!(epoch_at(&mut support, 9_500), None);
    }

    #[test]
    fn another_run_waits_for_the_promise_and_gets_another_epoch() {
        let mut support = GivenSupport::default();
        let first = renew(&mut support, 0, 1);
        assert_eq!(renew(&mut support, 100, 2), None);
        assert_eq!(epoch_at(&mut support, 499), first);
        assert_eq!(epoch_at(&mut support, 500), None);
        assert!(renew(&mut support, 600, 2).is_some_and(|second| Some(second) != first));
    }
}
