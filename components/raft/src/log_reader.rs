//! The port through which a group reads entries that it no longer holds in memory.

use types::{Entry, Index, LogPosition};

/// The entries are not available yet. The reader has noted the request, and the group repeats it in its next `ready`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotInMemory;

/// The durable log of one group, as [`crate::RaftGroup::ready`] reads it. The group asks only for entries that are
/// durable and not truncated.
///
/// The reader verifies the entries, including their chain, and answers [`NotInMemory`] for corrupt ones. The caller
/// must handle corruption before it reaches the group, which panics on entries that do not fit its log.
pub trait LogReader {
    /// Returns consecutive entries from `first_index` up to `last_index` (inclusive) or `bytes_max`, and at least one.
    fn read_entries(
        &mut self,
        first_index: Index,
        last_index: Index,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, NotInMemory>;

    fn read_position(&mut self, index: Index) -> Result<LogPosition, NotInMemory>;
}

/// A reader for groups whose whole log is in memory.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoLog;

impl LogReader for NoLog {
    fn read_entries(&mut self, _: Index, _: Index, _: usize) -> Result<Vec<Entry>, NotInMemory> {
        Err(NotInMemory)
    }

    fn read_position(&mut self, _: Index) -> Result<LogPosition, NotInMemory> {
        Err(NotInMemory)
    }
}
