//! The guess whether the next get misses the block cache.
//!
//! A get that misses has searched filters, indexes and blocks in vain, and its disk reader searches them again. So after a streak of
//! misses, gets go to the disk readers at once. Some are still tried here, and the first hit ends the streak.

use crate::{
    limits::{MISSES_BEFORE_GUESSING, MISSES_PER_TRY},
    router::DiskReaders,
};

#[derive(Default)]
pub(super) struct Misses {
    streak: u64,
    /// False while every disk reader has work: a wrong guess would let a cached value wait for a slow disk.
    may_guess: bool,
}

impl Misses {
    pub(super) fn begin_round(&mut self, readers: &DiskReaders) {
        self.may_guess = self.streak > 0 && readers.has_idle_one_for_gets();
    }

    pub(super) fn expects_one(&self) -> bool {
        self.may_guess && self.streak >= MISSES_BEFORE_GUESSING && !self.streak.is_multiple_of(MISSES_PER_TRY)
    }

    pub(super) fn note(&mut self, is_miss: bool) {
        self.streak = if is_miss { self.streak + 1 } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_gets_of_a_long_streak_are_searched_twice_and_a_hit_ends_it() {
        let mut misses = Misses { streak: 0, may_guess: true };
        let mut is_tried = |is_cached: bool| {
            let is_tried = !misses.expects_one();
            misses.note(!(is_tried && is_cached));
            is_tried
        };
        assert_eq!((0..1_000).filter(|_| is_tried(false)).count(), 70);
        assert_eq!((0..1_000).filter(|_| !is_tried(true)).count(), 8);
    }
}
