//! The progress of a procedure, which its caller reads from time to time.

use std::cell::Cell;

/// The stage of a procedure, with the bytes that it has done and those that it expects.
#[derive(Debug, Default)]
pub struct Progress {
    stage: Cell<&'static str>,
    done_bytes: Cell<u64>,
    total_bytes: Cell<u64>,
}

impl Progress {
    /// Returns the stage as a word, such as `copying`; empty before the first one.
    #[must_use]
    pub fn stage(&self) -> &'static str {
        self.stage.get()
    }

    /// Returns the bytes that are done, and all bytes. The second number may be an estimate, and is never the lower one.
    #[must_use]
    pub fn bytes(&self) -> (u64, u64) {
        (self.done_bytes.get(), self.total_bytes.get().max(self.done_bytes.get()))
    }

    pub fn begin(&self, stage: &'static str, total_bytes: u64) {
        self.stage.set(stage);
        self.done_bytes.set(0);
        self.total_bytes.set(total_bytes);
    }

    pub fn advance(&self, bytes: u64) {
        self.done_bytes.update(|done| done + bytes);
    }

    /// Replaces the estimate of a part that is done with its true size.
    pub(crate) fn correct(&self, estimated_bytes: u64, bytes: u64) {
        self.total_bytes.update(|total| (total + bytes).saturating_sub(estimated_bytes));
    }
}
