//! Blocks of ids.
//!
//! A commit for each id would slow every split. So one commit reserves a block, whose holder gives out ids from memory. A
//! holder that stops loses the rest of its block: ids have gaps, but none is given out twice.

/// Leased ids that the holder gives out one after the other. When it stops, the rest is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct IdBlock {
    next_id: u64,
    end_id: u64,
}

impl IdBlock {
    /// Returns the block `[first_id, first_id + count)`.
    pub(crate) fn new(first_id: u64, count: u64) -> IdBlock {
        IdBlock { next_id: first_id, end_id: first_id + count }
    }

    pub(crate) fn remaining(&self) -> u64 {
        self.end_id - self.next_id
    }

    /// Takes `count` consecutive ids and returns the first; `None` if fewer are left.
    pub(crate) fn take(&mut self, count: u64) -> Option<u64> {
        if count > self.remaining() {
            return None;
        }
        let first_id = self.next_id;
        self.next_id += count;
        Some(first_id)
    }

    /// Adds a newly leased block. A block that does not follow this one replaces it, if it holds more.
    pub(crate) fn refill(&mut self, block: IdBlock) {
        if block.next_id == self.end_id {
            self.end_id = block.end_id;
        } else if block.remaining() > self.remaining() {
            *self = block;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_given_once() {
        let mut block = IdBlock::new(1_000, 3);
        assert_eq!(block.take(2), Some(1_000));
        assert_eq!(block.take(2), None);
        assert_eq!(block.take(1), Some(1_002));
        assert_eq!(block.take(1), None);
    }

    #[test]
    fn a_block_that_follows_extends_and_another_replaces() {
        let mut block = IdBlock::new(1_000, 3);
        block.refill(IdBlock::new(1_003, 2));
        assert_eq!(block.take(5), Some(1_000));
        block.refill(IdBlock::new(2_000, 4));
        assert_eq!(block.take(1), Some(2_000));
        block.refill(IdBlock::new(3_000, 2));
        assert_eq!(block.remaining(), 3, "the smaller block is the one to be lost");
        assert_eq!(block.take(1), Some(2_001));
    }
}
