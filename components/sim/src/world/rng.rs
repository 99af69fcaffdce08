//! Independent streams of random numbers from one seed. An additional number in one place does not change the numbers
//! of another.

use std::time::Duration;

use types::Random;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A named stream of random numbers.
#[derive(Clone, Debug)]
pub struct Rng {
    random: Random,
}

impl Rng {
    /// Returns the stream of this name for a seed.
    #[must_use]
    pub fn new(seed: u64, name: &str) -> Rng {
        Rng { random: Random::new(xxh3_64_with_seed(name.as_bytes(), seed)) }
    }

    /// Returns any number.
    pub fn draw(&mut self) -> u64 {
        self.random.draw()
    }

    /// Returns a number below `bound`, or zero if `bound` is zero.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.random.below(bound)
    }

    /// Returns an index into a list of this length, or zero if it is empty.
    pub fn place(&mut self, len: usize) -> usize {
        self.random.place(len)
    }

    /// Returns a number from `first` to `last`, including both.
    pub fn between(&mut self, first: u64, last: u64) -> u64 {
        first + self.below(last.saturating_sub(first) + 1)
    }

    /// Returns true with a probability of `permille` thousandths.
    pub fn happens(&mut self, permille: u64) -> bool {
        self.below(1_000) < permille
    }

    /// Returns one of several values.
    ///
    /// # Panics
    /// If there are none.
    pub fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.place(of.len())]
    }

    /// Returns a duration between two others, all equally likely.
    pub fn duration(&mut self, first: Duration, last: Duration) -> Duration {
        Duration::from_nanos(self.between(nanos(first), nanos(last)))
    }

    /// Returns a duration between two others, with a random order of magnitude: most are short, and a few are near
    /// `last`.
    pub fn skewed(&mut self, first: Duration, last: Duration) -> Duration {
        let (first, last) = (nanos(first).max(1), nanos(last).max(1));
        let doublings = u64::from((last / first).max(1).ilog2());
        let ceiling = first << self.between(0, doublings);
        Duration::from_nanos(self.between(first, ceiling.saturating_mul(2).min(last).max(first)))
    }

    /// Puts a list into a random order.
    pub fn shuffle<T>(&mut self, list: &mut [T]) {
        for at in (1..list.len()).rev() {
            list.swap(at, self.place(at + 1));
        }
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_repeat_and_differ_by_name_and_seed() {
        let first = |seed, name| Rng::new(seed, name).draw();
        assert_eq!(first(1, "network"), first(1, "network"));
        assert_ne!(first(1, "network"), first(1, "disk"));
        assert_ne!(first(1, "network"), first(2, "network"));
    }

    #[test]
    fn draws_stay_in_their_bounds_and_reach_them() {
        let mut rng = Rng::new(7, "bounds");
        let draws: Vec<_> = (0..1_000).map(|_| rng.between(3, 6)).collect();
        assert_eq!((draws.iter().min(), draws.iter().max()), (Some(&3), Some(&6)));
        let (short, long) = (Duration::from_micros(10), Duration::from_millis(100));
        let skewed: Vec<_> = (0..1_000).map(|_| rng.skewed(short, long)).collect();
        assert!(skewed.iter().all(|drawn| (short..=long).contains(drawn)));
        assert!(skewed.iter().any(|drawn| *drawn < short * 10));
        assert!(skewed.iter().any(|drawn| *drawn > long / 4));
        assert_eq!(rng.below(0), 0);
    }

    #[test]
    fn a_shuffle_keeps_every_item() {
        let mut list: Vec<_> = (0..50).collect();
        Rng::new(3, "shuffle").shuffle(&mut list);
        assert_ne!(list, (0..50).collect::<Vec<_>>());
        list.sort_unstable();
        assert_eq!(list, (0..50).collect::<Vec<_>>());
    }
}
