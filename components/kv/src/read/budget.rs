//! The amount of work of one slice of a query or of a walk.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// The cost of a search for a key, found or not, in bytes that could be read in the same time.
const SEEK_BYTES: usize = 1 << 10;

/// The cost of a step to the next pair, in bytes that could be read in the same time.
const NEXT_BYTES: usize = 256;

/// The work that a slice may do, in bytes that the engine could read in the same time. A mebibyte takes one
/// to five milliseconds.
#[derive(Debug)]
pub struct Budget {
    bytes: usize,
    left_bytes: usize,
    /// The cost of a pair beside its key and value.
    next_bytes: usize,
    /// A count of the reads, in which another thread sees that a slice moves.
    step_count: Option<Arc<AtomicU64>>,
}

impl Budget {
    #[must_use]
    pub fn new(bytes: usize) -> Budget {
        Budget { bytes, left_bytes: bytes, next_bytes: NEXT_BYTES, step_count: None }
    }

    /// Returns a budget that counts each of its reads.
    #[must_use]
    pub fn counted(bytes: usize, step_count: Arc<AtomicU64>) -> Budget {
        Budget { step_count: Some(step_count), ..Budget::new(bytes) }
    }

    /// Returns a budget in which a pair costs only its key and value, so that small pairs fill a slice too.
    pub(crate) fn of_stored_bytes(bytes: usize) -> Budget {
        Budget { next_bytes: 0, ..Budget::new(bytes) }
    }

    /// Returns the bytes spent, at most the whole budget.
    #[must_use]
    pub fn spent_bytes(&self) -> usize {
        self.bytes - self.left_bytes
    }

    #[must_use]
    pub fn is_spent(&self) -> bool {
        self.left_bytes == 0
    }

    pub(crate) fn spend_seek(&mut self) {
        self.spend(SEEK_BYTES);
    }

    pub(crate) fn spend_pair(&mut self, key: &[u8], value: &[u8]) {
        self.spend(self.next_bytes + key.len() + value.len());
    }

    pub(crate) fn spend(&mut self, bytes: usize) {
        self.left_bytes = self.left_bytes.saturating_sub(bytes);
        if let Some(step_count) = &self.step_count {
            step_count.fetch_add(1, Ordering::Relaxed);
        }
    }
}
