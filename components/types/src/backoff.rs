//! Growing pauses between attempts. The caller sleeps, so that deterministic code can use them too.

use std::time::Duration;

use crate::Random;

/// Pauses that double up to a longest one.
#[derive(Clone, Debug)]
pub struct Backoff {
    next: Duration,
    longest: Duration,
}

impl Backoff {
    #[must_use]
    pub const fn new(first: Duration, longest: Duration) -> Backoff {
        Backoff { next: first, longest }
    }

    /// Returns the next pause.
    pub fn pause(&mut self) -> Duration {
        let pause = self.next.min(self.longest);
        self.next = pause.saturating_mul(2);
        pause
    }

    /// Returns from half to all of the next pause, so that callers with different seeds do not retry in step.
    pub fn jittered_pause(&mut self, seed: u64) -> Duration {
        let percent = 50 + Random::new(seed).below(51);
        self.pause() * u32::try_from(percent).unwrap_or(100) / 100
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_and_jitter_takes_at_most_half() {
        let mut backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(9));
        assert_eq!([(); 5].map(|()| backoff.pause().as_secs()), [2, 4, 8, 9, 9]);
        let millis = || (0..1_000).map(|seed| backoff.clone().jittered_pause(seed).as_millis());
        assert_eq!((millis().min(), millis().max()), (Some(4_500), Some(9_000)));
    }
}
