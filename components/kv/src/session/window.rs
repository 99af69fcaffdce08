//! The sequence numbers of writes that took effect.

use types::SessionStamp;

const WORD_BITS: u64 = 64;
pub(super) const WORD_COUNT: usize = (SessionStamp::WINDOW / WORD_BITS) as usize;

/// A set of sequence numbers from a low-water mark on, all of them less than [`SessionStamp::WINDOW`] above it. Each has
/// one bit, at its remainder by the size of the window.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Window {
    low_water_mark: u64,
    words: [u64; WORD_COUNT],
}

impl Window {
    pub(super) fn new(low_water_mark: u64, words: [u64; WORD_COUNT]) -> Window {
        Window { low_water_mark, words }
    }

    pub(super) fn low_water_mark(&self) -> u64 {
        self.low_water_mark
    }

    pub(super) fn words(&self) -> &[u64; WORD_COUNT] {
        &self.words
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        let (word, bit) = place(number);
        self.is_inside(number) && self.words[word] & bit != 0
    }

    pub(super) fn insert(&mut self, number: u64) {
        assert!(self.is_inside(number), "the number was checked against the mark");
        let (word, bit) = place(number);
        self.words[word] |= bit;
    }

    /// Raises the mark, and removes the numbers below it.
    pub(super) fn raise(&mut self, low_water_mark: u64) {
        if low_water_mark - self.low_water_mark >= SessionStamp::WINDOW {
            self.words = [0; WORD_COUNT];
        } else {
            // Word by word: a client that writes to many regions raises the mark of each by hundreds.
            let mut number = self.low_water_mark;
            while number < low_water_mark {
                let count = (WORD_BITS - number % WORD_BITS).min(low_water_mark - number);
                let (word, first_bit) = place(number);
                self.words[word] &= !((u64::MAX >> (WORD_BITS - count)) * first_bit);
                number += count;
            }
        }
        self.low_water_mark = low_water_mark;
    }

    /// Adds the numbers of another set, from the higher of the two marks on.
    pub(super) fn join(&mut self, mut other: Window) {
        self.raise(self.low_water_mark.max(other.low_water_mark));
        other.raise(self.low_water_mark);
        self.words.iter_mut().zip(other.words).for_each(|(word, other)| *word |= other);
    }

    fn is_inside(&self, number: u64) -> bool {
        number.checked_sub(self.low_water_mark).is_some_and(|distance| distance < SessionStamp::WINDOW)
    }
}

/// Returns the word and the bit of a number.
fn place(number: u64) -> (usize, u64) {
    let at = number % SessionStamp::WINDOW;
    let word = usize::try_from(at / WORD_BITS).expect("there are few words");
    (word, 1 << (at % WORD_BITS))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_window_is_a_set() {
        for seed in 0..20 {
            let mut random = types::Random::new(seed);
            let (mut window, mut set, mut low) = (Window::default(), BTreeSet::new(), 0);
            for _ in 0..200 {
                let number = low + random.below(SessionStamp::WINDOW);
                window.insert(number);
                set.insert(number);
                if random.below(4) == 0 {
                    let step_max = if random.below(8) == 0 { 3_000 } else { 300 };
                    low += random.below(step_max);
                    window.raise(low);
                    set = set.split_off(&low);
                }
                let near = low.saturating_sub(100)..low + 2 * SessionStamp::WINDOW;
                assert!(
                    near.into_iter().all(|number| window.contains(number) == set.contains(&number)),
                    "seed {seed}"
                );
            }
        }
    }
}
