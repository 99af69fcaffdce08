//! The number of transfers at one time, at the sender and at the receiver.
//!
//! A transfer with a store that has died or is cut off lasts until it times out. The regions that have lost a replica with that store may
//! need a snapshot for their quorum at just this time. So a stalled transfer leaves its place to others. It is
//! not cancelled, because it may have taken minutes, and its link may return.

use types::Instant;

use crate::limits::{SNAPSHOT_STALLED_AFTER, SNAPSHOTS_MAX, SNAPSHOTS_STALLED_MAX};

/// A transfer that is under way.
pub(super) struct Transfer {
    pub(super) is_repair: bool,
    pub(super) holds_place: bool,
}

/// Returns whether a new transfer may begin beside these.
pub(super) fn has_place(transfers: impl Iterator<Item = Transfer> + Clone, is_repair: bool) -> bool {
    let holders = transfers.clone().filter(|it| it.holds_place);
    // A repair gets a further place, for the moves of large regions may take minutes.
    let place_count = SNAPSHOTS_MAX + usize::from(is_repair && holders.clone().all(|it| !it.is_repair));
    holders.count() < place_count && transfers.count() < place_count + SNAPSHOTS_STALLED_MAX
}

pub(super) fn is_stalled(now: Instant, moved_at: Instant) -> bool {
    now.since(moved_at) >= SNAPSHOT_STALLED_AFTER
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repair_passes_moves_and_all_pass_a_few_stalled_transfers() {
        // A letter is a move, a repair, or a stalled repair. The answers are for a move and for a repair.
        for (letters, expected) in [
            ("r", [true, true]),
            ("mm", [false, true]),
            ("mr", [false, false]),
            ("mms", [false, true]),
            ("rss", [true, true]),
            ("rsss", [false, false]),
        ] {
            let transfers =
                letters.bytes().map(|it| Transfer { is_repair: it != b'm', holds_place: it != b's' });
            assert_eq!([false, true].map(|it| has_place(transfers.clone(), it)), expected, "{letters}");
        }
    }
}
