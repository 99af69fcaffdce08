//! The free space of a store's disk, in four levels.

/// The room on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Space {
    /// More than the reserve.
    Ample,
    /// The upper half of the reserve is in use: for what followers have to take until their leader hears of it, for
    /// deletions, and for the placement group.
    Scarce,
    /// The second quarter is in use too. Transactions no longer delete: that takes room until their old versions are removed, and
    /// the removal needs some itself.
    Tight,
    /// Only the lower half is left: for the placement group, and for what the engines write by themselves.
    Out,
}

impl Space {
    /// Judges `free` bytes where `needed` are wanted, `reserve` included. Deletions may also use the room of a compaction,
    /// which then waits. Hysteresis: writes come back only when there is clearly more room than when they were stopped.
    pub(crate) fn judge(before: Space, free: u64, needed: u64, reserve: u64, compaction: u64) -> Space {
        if free < needed - reserve / 2 + margin(before == Space::Out, reserve) {
            Space::Out
        } else if free < needed - reserve / 4 {
            Space::Tight
        } else if free < needed.saturating_add(compaction + margin(before.is_full(), reserve)) {
            Space::Scarce
        } else {
            Space::Ample
        }
    }

    pub(crate) fn is_full(self) -> bool {
        self != Space::Ample
    }
}

pub(crate) fn margin(was_less: bool, reserve: u64) -> u64 {
    if was_less { reserve / 4 } else { 0 }
}
