//! The output of [`crate::RaftGroup::ready`].

use types::{Entry, HardState, Index, PeerId, Term};

use crate::{Message, Role, SnapshotMeta};

/// One batch of work for the caller. Readies are numbered from 1 and must be persisted in this order. Several may be in
/// flight at once.
///
/// The caller
/// 1. sends `messages` at once, before anything is persisted (thesis, 10.2.1);
/// 2. makes `snapshot`, `entries` and `hard_state` durable, atomically and in the order of the numbers;
/// 3. then sends `messages_after_persist` and calls [`crate::RaftGroup::on_persisted`] with the number;
/// 4. applies `committed` in order and calls [`crate::RaftGroup::advance`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ready {
    /// The number for `on_persisted`, or zero if there is nothing to persist.
    pub number: u64,
    /// Messages to send at once, in this order.
    pub messages: Vec<Message>,
    /// The hard state, if it changed.
    pub hard_state: Option<HardState>,
    /// True if more than the commit index has changed in `hard_state`, so that it must be synced.
    pub is_hard_state_urgent: bool,
    /// Entries to append. They replace everything that the log holds from the first one's index on.
    pub entries: Vec<Entry>,
    /// A snapshot that replaces the log and the data. The store has already received its data.
    pub snapshot: Option<SnapshotMeta>,
    /// Messages to send when everything above is durable.
    pub messages_after_persist: Vec<Message>,
    /// The next page of entries that are committed and locally durable, in order.
    pub committed: Vec<Entry>,
    /// Read-index requests that are decided.
    pub reads: Vec<ReadState>,
    /// Peers that need a snapshot. Each is named once until [`crate::RaftGroup::report_snapshot`].
    pub snapshot_wanted: Vec<PeerId>,
    /// Peers that have lost entries which they acknowledged as durable. The caller should replace them by peers with
    /// new ids. A peer is named once for each loss that it shows.
    pub memory_lost: Vec<PeerId>,
    /// The leader whose log differs from this one at an equal index and term, which means that a disk or a memory has
    /// altered an entry. Nothing was overwritten or acknowledged. It is named once, until a snapshot replaces the log.
    pub diverged_from: Option<PeerId>,
    /// A leader that lacks an entry which is committed here. Its voters have lost durable writes, so this log may be the only right one.
    pub contradicted_by: Option<PeerId>,
    /// Set if role, term or leader have changed.
    pub role_change: Option<RoleChange>,
}

/// The result of a read-index request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadState {
    /// The `id` that was given to [`crate::RaftGroup::read_index`].
    pub id: u64,
    /// The read is linearizable once this index is applied. `None` means that it was not confirmed, because there is no
    /// leader or it lost the leadership, and that the caller must ask again.
    pub index: Option<Index>,
}

/// The role, term and leader of a peer after a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RoleChange {
    pub role: Role,
    pub term: Term,
    pub leader: Option<PeerId>,
}

impl Ready {
    /// Returns whether something must be persisted before `messages_after_persist` may leave.
    #[must_use]
    pub fn must_persist(&self) -> bool {
        self.number != 0
    }
}
