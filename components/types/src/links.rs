//! The one place that says whether replicas form a quorum that can reach each other.
//!
//! Stores forward nothing, and followers do not talk to each other. So such a quorum is one voter, and enough voters to which it has
//! working links. A link must work in both directions: entries go one way, and their acknowledgements the other.

use crate::{Objection, PeerIdentity, PeerRole, ReplicaFacts, ReplicaSet, StoreId, has_majority};

/// The links between stores.
pub struct Links<F> {
    /// True if the first store has reported its link with the second as broken.
    pub reports_broken: F,
}

impl<F: Fn(StoreId, StoreId) -> bool> Links<F> {
    /// Returns whether two stores reach each other. One report against it is enough: the other store's may not get through.
    pub fn connect(&self, one: StoreId, other: StoreId) -> bool {
        one == other || !((self.reports_broken)(one, other) || (self.reports_broken)(other, one))
    }

    /// Returns whether a leader on this store reaches a quorum of the peers that pass a test.
    pub fn has_quorum_at(
        &self,
        leader: StoreId,
        peers: &[PeerIdentity],
        passes: impl Fn(&PeerIdentity) -> bool,
    ) -> bool {
        has_majority(peers, |peer| passes(peer) && self.connect(leader, peer.store_id))
    }

    /// Returns whether any voter that passes a test reaches a quorum of those that do.
    pub fn has_quorum(&self, peers: &[PeerIdentity], passes: impl Fn(&PeerIdentity) -> bool) -> bool {
        let mut voters = peers.iter().filter(|peer| peer.role != PeerRole::Learner && passes(peer));
        voters.any(|leader| self.has_quorum_at(leader.store_id, peers, &passes))
    }

    /// Returns whether the replicas that count have such a quorum without the one on a store.
    pub fn can_spare(
        &self,
        replicas: &ReplicaSet<'_, impl Fn(&PeerIdentity) -> ReplicaFacts>,
        gone: StoreId,
    ) -> bool {
        self.has_quorum(replicas.peers, |peer| peer.store_id != gone && replicas.counts(peer))
    }

    /// Checks that a region has such a quorum after it has gone to these peers. A new voter is up to date by then.
    pub fn check_change(
        &self,
        replicas: &ReplicaSet<'_, impl Fn(&PeerIdentity) -> ReplicaFacts>,
        goal: &[PeerIdentity],
    ) -> Result<(), Objection> {
        let acknowledges = |peer: &PeerIdentity| {
            let is_new = replicas.peers.iter().all(|old| old.id != peer.id || old.role == PeerRole::Learner);
            is_new || matches!((replicas.facts)(peer), ReplicaFacts { is_heard: true, is_current: true, .. })
        };
        // `ReplicaSet` objects to a lack that the links are not to blame for.
        let is_disconnected = has_majority(goal, acknowledges) && !self.has_quorum(goal, acknowledges);
        if is_disconnected { Err(Objection::Disconnected) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PeerId, PeerRole::*};

    /// Returns the stores without which peers on the stores from 1 on keep a quorum.
    fn spare(roles: &[PeerRole], broken: &[(u64, u64)]) -> Vec<u64> {
        let peer = |(id, role): (u64, &PeerRole)| PeerIdentity {
            id: PeerId(id),
            store_id: StoreId(id),
            role: *role,
        };
        let peers: Vec<_> = (1..).zip(roles).map(peer).collect();
        let links =
            Links { reports_broken: |one: StoreId, other: StoreId| broken.contains(&(one.0, other.0)) };
        (1..=roles.len() as u64).filter(|gone| links.has_quorum(&peers, |peer| peer.id.0 != *gone)).collect()
    }

    #[test]
    fn the_store_that_connects_the_others_is_needed_whichever_of_them_reports() {
        assert_eq!(spare(&[Voter; 3], &[]), [1, 2, 3]);
        assert_eq!(spare(&[Voter; 3], &[(1, 2)]), [1, 2]);
        assert_eq!(spare(&[Voter; 3], &[(2, 1)]), [1, 2]);
        assert_eq!(spare(&[Voter, Voter, Voter, Learner], &[(1, 2)]), [1, 2, 4], "a learner cannot lead");
    }

    #[test]
    fn followers_need_no_link_with_each_other() {
        let star = [(2, 3), (2, 4), (2, 5), (3, 4), (3, 5), (4, 5)];
        assert_eq!(spare(&[Voter; 5], &star), [2, 3, 4, 5]);
    }

    #[test]
    fn one_voter_must_reach_both_majorities_of_a_joint_configuration() {
        let joint = [Voter, DemotingVoter, DemotingVoter, IncomingVoter, IncomingVoter];
        assert_eq!(spare(&joint, &[(2, 4), (3, 5)]), [2, 3, 4, 5]);
    }
}
