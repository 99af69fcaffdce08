//! The one place that says which replicas of a region count, and whether the region can spare one.
//!
//! A replica *counts* if it is heard, whole and undisputed, and has what was committed when the question was asked. Placement, the
//! region's leader and the operator's commands each bring the facts that they have.

use crate::{PeerId, PeerIdentity, PeerRole, StoreId};

/// The facts about one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaFacts {
    pub is_heard: bool,
    /// True if its log has what was committed when the question was asked.
    pub is_current: bool,
    /// False if its data is known to be corrupt. It may still vote and acknowledge.
    pub is_whole: bool,
}

/// The replicas of a region, with a function that returns the facts about each.
pub struct ReplicaSet<'a, F> {
    pub peers: &'a [PeerIdentity],
    /// True if they differ, and it is not known which are right.
    pub is_disputed: bool,
    pub facts: F,
}

/// The reason why a region keeps its replicas as they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Objection {
    #[error(
        "its replicas differ: find the wrong one with `sheaf region verify`, and remove it with `sheaf region remove-peer`"
    )]
    Disputed,
    #[error("most of its voters are on unresponsive stores: start those stores")]
    NoMajority,
    #[error("most of the voters that it would keep are unresponsive or behind")]
    NoMajorityLeft,
    #[error("the voters that it would keep cannot reach each other: `sheaf check` names the broken links")]
    Disconnected,
    #[error("it would keep no replica that is reachable, intact and up to date")]
    LastReplica,
    #[error("it would have to rely on its replica on store {0}, which is unresponsive, behind or corrupt")]
    Unreliable(StoreId),
    #[error(
        "its replica on store {0} is corrupt and must be replaced first: if that does not happen, start the stores that are \
         down, or add a store"
    )]
    Corrupt(StoreId),
}

impl ReplicaFacts {
    /// The facts about a replica without a flaw.
    pub const SOUND: ReplicaFacts = ReplicaFacts { is_heard: true, is_current: true, is_whole: true };

    /// Returns the replica's worth to its region. Of too many replicas, those of the least worth go.
    #[must_use]
    pub fn worth(self) -> u8 {
        match self {
            ReplicaFacts::SOUND => 3,
            ReplicaFacts { is_whole: false, .. } => 0,
            ReplicaFacts { is_heard: false, .. } => 1,
            ReplicaFacts { is_current: false, .. } => 2,
        }
    }
}

impl<F: Fn(&PeerIdentity) -> ReplicaFacts> ReplicaSet<'_, F> {
    pub fn counts(&self, peer: &PeerIdentity) -> bool {
        !self.is_disputed && (self.facts)(peer) == ReplicaFacts::SOUND
    }

    /// Returns the number of voters that count. One that a joint configuration is about to drop does not.
    pub fn count(&self) -> usize {
        voters(self.peers).filter(|peer| self.counts(peer)).count()
    }

    /// Returns whether the replicas that count are a majority without those on some stores.
    pub fn can_spare(&self, is_gone: impl Fn(StoreId) -> bool) -> bool {
        has_majority(self.peers, |peer| !is_gone(peer.store_id) && self.counts(peer))
    }

    /// Returns whether a backup or an export may read a replica: a corrupt one only if no healthy one is heard.
    pub fn may_read(&self, peer: &PeerIdentity) -> bool {
        (self.facts)(peer).is_whole
            || !voters(self.peers).map(&self.facts).any(|it| it.is_heard && it.is_whole)
    }

    /// Checks that every replica counts. A merge needs that: it gives a region the flaws of both.
    pub fn check_all(&self) -> Result<(), Objection> {
        match self.peers.iter().find(|peer| !self.counts(peer)) {
            None => Ok(()),
            Some(_) if self.is_disputed => Err(Objection::Disputed),
            Some(peer) => Err(Objection::Unreliable(peer.store_id)),
        }
    }

    /// Checks that every voter would take part in the new regions of a split.
    ///
    /// A quarantined voter helps to commit a split but never applies it, so the new regions lack its vote. A healthy majority
    /// is not enough: one of its stores may die a moment later, which the unsplit region would survive. A silent voter is no
    /// obstacle, because the majority that commits the split also applies it.
    ///
    /// In a dispute it is one. It would keep the keys of all parts in its old replica, and lose them when any part moves away.
    pub fn check_split(&self) -> Result<(), Objection> {
        let corrupt = voters(self.peers).find(|peer| !(self.facts)(peer).is_whole);
        let absent =
            voters(self.peers).find(|peer| self.is_disputed && (self.facts)(peer) != ReplicaFacts::SOUND);
        match (corrupt, absent) {
            (Some(peer), _) => Err(Objection::Corrupt(peer.store_id)),
            (None, Some(peer)) => Err(Objection::Unreliable(peer.store_id)),
            (None, None) => Ok(()),
        }
    }

    /// Returns the replicas to compare before the region goes to `goal`, because a voter that it drops may be the last correct
    /// one. `None`: no comparison is needed. So a repair, which drops only silent or corrupt replicas, never waits for one.
    pub fn to_compare_before(&self, goal: &[PeerIdentity]) -> Option<Vec<PeerId>> {
        let takes_part = |peer: &&PeerIdentity| {
            let ReplicaFacts { is_heard, is_current, is_whole } = (self.facts)(peer);
            is_heard && is_whole && (is_current || peer.role != PeerRole::Learner)
        };
        let is_dropped = |peer: &PeerIdentity| voters(goal).all(|kept| kept.id != peer.id);
        if self.is_disputed || !voters(self.peers).filter(takes_part).any(is_dropped) {
            return None;
        }
        let members: Vec<_> = self.peers.iter().filter(takes_part).map(|peer| peer.id).collect();
        (members.len() > 1).then_some(members)
    }

    /// Checks that the region may go to these voters and learners. The leader promotes a peer only once it counts, so the
    /// check takes that for granted.
    pub fn check_change(&self, goal: &[PeerIdentity]) -> Result<(), Objection> {
        if self.is_disputed { Err(Objection::Disputed) } else { self.check_named_change(goal) }
    }

    /// Checks a change that an operator may have named. In a dispute the operator decides which replicas go, and none may come.
    pub fn check_named_change(&self, goal: &[PeerIdentity]) -> Result<(), Objection> {
        let is_new = |peer: &PeerIdentity| voters(self.peers).all(|voter| voter.id != peer.id);
        let after = |peer: &PeerIdentity| if is_new(peer) { ReplicaFacts::SOUND } else { (self.facts)(peer) };
        if self.is_disputed && !goal.iter().all(|peer| self.peers.contains(peer)) {
            return Err(Objection::Disputed);
        } else if !has_majority(self.peers, |peer| (self.facts)(peer).is_heard) {
            return Err(Objection::NoMajority);
        } else if self.peers.iter().all(|peer| (self.facts)(peer) != ReplicaFacts::SOUND)
            || voters(goal).all(|peer| after(peer) != ReplicaFacts::SOUND)
        {
            return Err(Objection::LastReplica);
        } else if !has_majority(goal, |peer| after(peer).is_heard && after(peer).is_current) {
            return Err(Objection::NoMajorityLeft);
        } else if self.is_disputed {
            return Ok(());
        }
        let is_kept_for_better = |peer: &PeerIdentity| {
            let is_better = |other: &&PeerIdentity| after(other).worth() > after(peer).worth();
            voters(goal).filter(is_better).count() < voters(self.peers).filter(is_better).count()
        };
        let is_unreliable = |peer: &&PeerIdentity| {
            if is_new(peer) { !(self.facts)(peer).is_whole } else { is_kept_for_better(peer) }
        };
        voters(goal).find(is_unreliable).map_or(Ok(()), |peer| Err(Objection::Unreliable(peer.store_id)))
    }
}

/// Returns whether a majority of the voters passes a test: in both halves of a joint configuration.
pub fn has_majority(peers: &[PeerIdentity], passes: impl Fn(&PeerIdentity) -> bool) -> bool {
    [PeerRole::IncomingVoter, PeerRole::DemotingVoter].into_iter().all(|changing| {
        let half = || peers.iter().filter(|peer| [PeerRole::Voter, changing].contains(&peer.role));
        2 * half().filter(|peer| passes(peer)).count() > half().count()
    })
}

fn voters(peers: &[PeerIdentity]) -> impl Iterator<Item = &PeerIdentity> {
    peers.iter().filter(|peer| matches!(peer.role, PeerRole::Voter | PeerRole::IncomingVoter))
}

#[cfg(test)]
mod tests {
    use super::{Objection::*, *};

    fn on(stores: impl IntoIterator<Item = u64>) -> Vec<PeerIdentity> {
        stores
            .into_iter()
            .map(|id| PeerIdentity { id: PeerId(id), store_id: StoreId(id), role: PeerRole::Voter })
            .collect()
    }

    /// Checks a change of voters on the stores from 0 on. Each is fine (`.`), silent, behind, corrupt or wrong.
    fn change(states: &str, goal: &[u64]) -> Result<(), Objection> {
        let facts = |peer: &PeerIdentity| {
            let is_not = |letter| !(0..).zip(states.chars()).any(|it| it == (peer.id.0, letter));
            ReplicaFacts { is_heard: is_not('s'), is_current: is_not('b'), is_whole: is_not('d') }
        };
        ReplicaSet { peers: &on(0..states.len() as u64), is_disputed: states.contains('w'), facts }
            .check_named_change(&on(goal.iter().copied()))
    }

    #[test]
    fn the_worst_replicas_go_first() {
        assert_eq!(change("...ss", &[0, 1, 2]), Ok(()));
        assert_eq!(change("...ss", &[0, 1, 3]), Err(Unreliable(StoreId(3))));
        assert_eq!(change("..bss", &[0, 1, 3]), Err(Unreliable(StoreId(3))));
        assert_eq!(change("...ss", &[0, 3, 4]), Err(NoMajorityLeft));
        assert_eq!(change("..d", &[0, 2]), Err(Unreliable(StoreId(2))));
        assert_eq!(change("..s", &[1, 2, 7]), Ok(()), "a move leaves as many sound replicas");
        assert_eq!(change(".ss", &[0]), Err(NoMajority));
    }

    #[test]
    fn corrupt_replicas_vote_and_are_never_the_last_ones() {
        assert_eq!(change(".dd", &[0, 1]), Ok(()));
        assert_eq!(change(".dd", &[1, 2]), Err(LastReplica));
        assert_eq!(change("ddd", &[0, 1, 7]), Err(LastReplica));
        assert_eq!(change(".ds", &[0, 2]), Err(NoMajorityLeft));
    }

    #[test]
    fn an_operator_ends_a_dispute_beside_a_corrupt_replica() {
        assert_eq!(change(".wd", &[0, 2]), Ok(()));
        assert_eq!(change("wbd", &[0, 2]), Ok(()), "no snapshot brings the second one up to date");
        assert_eq!(change("wbd", &[1, 2]), Err(LastReplica));
        assert_eq!(change(".ws", &[0, 2]), Err(NoMajorityLeft));
        assert_eq!(change(".w.", &[0, 2, 7]), Err(Disputed));
    }

    #[test]
    fn no_replica_of_a_disputed_region_counts() {
        let replicas =
            ReplicaSet { peers: &on(0..3), is_disputed: true, facts: |_: &PeerIdentity| ReplicaFacts::SOUND };
        assert_eq!((replicas.count(), replicas.can_spare(|_| false)), (0, false));
        assert_eq!([replicas.check_all(), replicas.check_change(&on(0..4))], [Err(Disputed); 2]);
    }
}
