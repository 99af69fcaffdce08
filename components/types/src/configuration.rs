//! Raft configurations: the voters, in one half or two, and the learners.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{PeerId, PeerIdentity, PeerRole, StoreId};

/// The voters and learners of a Raft group. The configuration is joint if `outgoing` is not empty: then every decision
/// needs a majority of `voters` *and* one of `outgoing` (Ongaro's thesis, 4.3).
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Configuration {
    /// The voters, which in a joint configuration are those of C_new. Ascending, without duplicates.
    pub voters: Vec<PeerId>,
    /// The voters of C_old if the configuration is joint, and otherwise empty. Ascending, without duplicates.
    pub outgoing: Vec<PeerId>,
    /// Peers that receive the log without a vote. Ascending, and disjoint from both halves. (If C_new demotes a voter
    /// of C_old to a learner, that peer is listed in `outgoing` alone until the joint configuration ends.)
    pub learners: Vec<PeerId>,
}

/// The content of a configuration entry: the whole configuration that is in force from this entry on, with the store of
/// each peer. So a single entry suffices to know and reach all peers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ConfigurationChange {
    /// Every peer with its role in the new configuration, in order of peer ids.
    pub peers: Vec<PeerIdentity>,
    /// The operation that asked for the change, so that a repeated request finds the recorded result. Zero for entries
    /// that the leader adds by itself to leave a joint configuration.
    pub change_id: u64,
}

/// The reason why a configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigurationError {
    /// A half has no voters, so it could never decide anything.
    #[error("a configuration needs at least one voter")]
    NoVoters,
    /// A list is not ascending, or names a peer twice.
    #[error("peers are not in ascending order without repetition")]
    Unordered,
    #[error("peer {0} is both voter and learner")]
    VoterAndLearner(PeerId),
    /// The bytes are not a configuration entry as [`ConfigurationChange::encode`] writes it.
    #[error("malformed configuration entry")]
    Malformed,
    #[error("peers {0} and {1} are on the same store")]
    SameStore(PeerId, PeerId),
}

impl Configuration {
    /// Returns whether decisions need both halves.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns whether there are no voters, as for a peer that has no log yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.voters.is_empty()
    }

    /// Returns whether `peer` votes in either half.
    #[must_use]
    pub fn is_voter(&self, peer: PeerId) -> bool {
        self.voters.binary_search(&peer).is_ok() || self.outgoing.binary_search(&peer).is_ok()
    }

    /// Returns whether `peer` receives the log without a vote.
    #[must_use]
    pub fn is_learner(&self, peer: PeerId) -> bool {
        self.learners.binary_search(&peer).is_ok()
    }

    /// Returns every peer once, in ascending order.
    #[must_use]
    pub fn peers(&self) -> Vec<PeerId> {
        let mut peers: Vec<_> =
            self.voters.iter().chain(&self.outgoing).chain(&self.learners).copied().collect();
        peers.sort_unstable();
        peers.dedup();
        peers
    }

    /// Checks the rules that the fields document.
    pub fn check(&self) -> Result<(), ConfigurationError> {
        if self.voters.is_empty() {
            return Err(ConfigurationError::NoVoters);
        }
        for list in [&self.voters, &self.outgoing, &self.learners] {
            if !list.is_sorted_by(|left, right| left < right) {
                return Err(ConfigurationError::Unordered);
            }
        }
        match self.learners.iter().find(|peer| self.is_voter(**peer)) {
            Some(peer) => Err(ConfigurationError::VoterAndLearner(*peer)),
            None => Ok(()),
        }
    }
}

impl ConfigurationChange {
    /// The `change_id` of the first configuration of a forced leader (`raft`'s `force_leader`).
    pub const FORCED: u64 = 1 << 63;

    /// Returns whether a forced leader made this configuration, without a quorum of the one before.
    #[must_use]
    pub fn is_forced(&self) -> bool {
        self.change_id == ConfigurationChange::FORCED
    }

    /// Returns the configuration that follows from the roles.
    #[must_use]
    pub fn configuration(&self) -> Configuration {
        crate::Region {
            id: crate::RegionId(0),
            range: crate::KeyRange::ALL,
            epoch: crate::Epoch::default(),
            peers: self.peers.clone(),
        }
        .configuration()
    }

    /// Returns the change that ends this joint configuration: incoming voters become voters, and demoted ones learners.
    #[must_use]
    pub fn leave_joint(&self) -> ConfigurationChange {
        let peers = self
            .peers
            .iter()
            .map(|peer| {
                let role = match peer.role {
                    PeerRole::IncomingVoter | PeerRole::Voter => PeerRole::Voter,
                    PeerRole::DemotingVoter | PeerRole::Learner => PeerRole::Learner,
                };
                PeerIdentity { role, ..*peer }
            })
            .collect();
        ConfigurationChange { peers, change_id: 0 }
    }

    /// Returns the payload of a configuration entry: a version byte (1), the change id, the number of peers (u32), and
    /// for each peer its id, its store and a role byte. All other integers are big-endian u64.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(13 + self.peers.len() * 17);
        bytes.put_u8(1);
        bytes.put_u64(self.change_id);
        bytes.put_u32(u32::try_from(self.peers.len()).unwrap_or(u32::MAX));
        for peer in &self.peers {
            bytes.put_u64(peer.id.0);
            bytes.put_u64(peer.store_id.0);
            bytes.put_u8(match peer.role {
                PeerRole::Voter => 0,
                PeerRole::Learner => 1,
                PeerRole::IncomingVoter => 2,
                PeerRole::DemotingVoter => 3,
            });
        }
        bytes.freeze()
    }

    /// Parses and checks a payload that [`ConfigurationChange::encode`] has written.
    pub fn decode(mut bytes: &[u8]) -> Result<ConfigurationChange, ConfigurationError> {
        let malformed = ConfigurationError::Malformed;
        if bytes.len() < 13 || bytes.get_u8() != 1 {
            return Err(malformed);
        }
        let change_id = bytes.get_u64();
        let peer_count = bytes.get_u32() as usize;
        if bytes.len() != peer_count.saturating_mul(17) {
            return Err(malformed);
        }
        let mut peers = Vec::with_capacity(peer_count);
        while bytes.has_remaining() {
            let id = PeerId(bytes.get_u64());
            let store_id = StoreId(bytes.get_u64());
            let role = match bytes.get_u8() {
                0 => PeerRole::Voter,
                1 => PeerRole::Learner,
                2 => PeerRole::IncomingVoter,
                3 => PeerRole::DemotingVoter,
                _ => return Err(malformed),
            };
            peers.push(PeerIdentity { id, store_id, role });
        }
        let change = ConfigurationChange { peers, change_id };
        change.check()?;
        Ok(change)
    }

    /// Checks that the configuration is valid, and that no two peers share a store.
    pub fn check(&self) -> Result<(), ConfigurationError> {
        if !self.peers.is_sorted_by(|left, right| left.id < right.id) {
            return Err(ConfigurationError::Unordered);
        }
        for (at, peer) in self.peers.iter().enumerate() {
            if let Some(other) = self.peers[..at].iter().find(|other| other.store_id == peer.store_id) {
                return Err(ConfigurationError::SameStore(other.id, peer.id));
            }
        }
        self.configuration().check()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(roles: &[PeerRole]) -> ConfigurationChange {
        let peer = |(at, role): (usize, &PeerRole)| PeerIdentity {
            id: PeerId(at as u64 + 10),
            store_id: StoreId(at as u64 + 1),
            role: *role,
        };
        ConfigurationChange { peers: roles.iter().enumerate().map(peer).collect(), change_id: 7 }
    }

    #[test]
    fn roles_spell_both_halves() {
        use PeerRole::{DemotingVoter, IncomingVoter, Learner, Voter};
        let joint = change(&[Voter, DemotingVoter, IncomingVoter, Learner]);
        let configuration = joint.configuration();
        assert_eq!(configuration.voters, [PeerId(10), PeerId(12)]);
        assert_eq!(configuration.outgoing, [PeerId(10), PeerId(11)]);
        assert_eq!(configuration.learners, [PeerId(13)]);
        let left = joint.leave_joint().configuration();
        assert!(!left.is_joint());
        assert_eq!(left.voters, [PeerId(10), PeerId(12)]);
        assert_eq!(left.learners, [PeerId(11), PeerId(13)]);
    }

    #[test]
    fn encoding_round_trips_and_refuses_what_is_cut_short() {
        let original = change(&[PeerRole::Voter, PeerRole::DemotingVoter, PeerRole::IncomingVoter]);
        let bytes = original.encode();
        assert_eq!(ConfigurationChange::decode(&bytes), Ok(original));
        for end in 0..bytes.len() {
            assert_eq!(ConfigurationChange::decode(&bytes[..end]), Err(ConfigurationError::Malformed));
        }
    }

    #[test]
    fn malformed_configurations_are_refused() {
        let mut same_store = change(&[PeerRole::Voter, PeerRole::Voter]);
        same_store.peers[1].store_id = same_store.peers[0].store_id;
        assert_eq!(same_store.check(), Err(ConfigurationError::SameStore(PeerId(10), PeerId(11))));
        assert_eq!(change(&[PeerRole::Learner]).check(), Err(ConfigurationError::NoVoters));
    }
}
