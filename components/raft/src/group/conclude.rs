//! The end of a group whose last entry is known from elsewhere.

use types::{Index, Instant};

use super::{RaftGroup, state::RoleState};

impl RaftGroup {
    /// Records that the log is committed up to `index`, as the log of another group says. The other peers of this group
    /// may be gone already, so that no leader could say it. This peer ceases to lead. Returns `false`, and does nothing,
    /// if its log is shorter.
    pub fn conclude(&mut self, now: Instant, index: Index) -> bool {
        if index > self.log.last().index {
            return false;
        }
        if !matches!(self.role, RoleState::Follower(_)) {
            self.become_follower(now, self.hard_state.term, None);
        }
        self.set_commit(index);
        true
    }
}
