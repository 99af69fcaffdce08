//! The expired or deleted keys that one read has passed. They cost each scan time, however little of the disk they take.

use types::KeyRange;

use crate::limits::{PASSED_DELETIONS_MIN, PASSED_VALUE_BYTES};

/// The number of such keys, and their range.
#[derive(Default)]
pub(crate) struct Passed {
    count: usize,
    lowest_key: Vec<u8>,
    highest_key: Vec<u8>,
}

impl Passed {
    /// Counts a key. The ranges of one read may come in any order.
    pub(crate) fn add(&mut self, key: &[u8], value: &[u8]) {
        if self.count == 0 || key < self.lowest_key.as_slice() {
            key.clone_into(&mut self.lowest_key);
        }
        if key > self.highest_key.as_slice() {
            key.clone_into(&mut self.highest_key);
        }
        self.count += 1 + value.len() / PASSED_VALUE_BYTES;
    }

    pub(crate) fn if_many(&self) -> Option<KeyRange> {
        let range = || KeyRange::new(self.lowest_key.clone(), [self.highest_key.as_slice(), &[0]].concat());
        (self.count >= PASSED_DELETIONS_MIN).then(range)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_value_counts_as_many_keys_and_the_range_covers_all() {
        let mut passed = Passed::default();
        [b"m", b"x", b"c"].into_iter().for_each(|key| passed.add(key, b"small"));
        assert_eq!(passed.if_many(), None);
        passed.add(b"k", &vec![0; 1 << 20]);
        assert_eq!(passed.if_many(), Some(KeyRange::new("c", "x\0")));
    }
}
