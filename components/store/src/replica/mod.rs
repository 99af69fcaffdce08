//! A peer as the mechanisms that act on it see it.
//!
//! A peer holds the state of operations and of leases, and each of these has to act on the peer. If they
//! knew the type `Peer`, any of them could change any of its fields. So they lie below it, and see it through traits. [`Replica`] and
//! [`Members`] have the questions that all may ask, and each mechanism declares the changes that it may make in a trait of its own.
//! `Peer` is the only implementation, and every call is static.

mod contact;
mod output;
mod scope;
mod start;

use engine::RaftState;
use raft::{RaftGroup, Role};
use types::{
    Epoch, Index, Instant, Objection, PeerId, PeerIdentity, Region, RegionId, ReplicaFacts, ReplicaSet,
    StoreId, Term,
};

pub(crate) use self::{
    contact::LastHeard,
    output::RoundOutput,
    scope::{Driven, Scope},
    start::{PeerStart, behaviour, options},
};
use crate::{error::Error, health::state::other_stores::OtherStores, view::RegionView};

/// The facts about one peer.
pub(crate) trait Replica {
    fn region_id(&self) -> RegionId;
    /// Returns this store's peer, with the role in the last configuration of its log.
    fn me(&self) -> PeerIdentity;
    fn group(&self) -> &RaftGroup;
    fn view(&self) -> &RegionView;
    fn contact(&self) -> &LastHeard;
    fn is_quarantined(&self) -> bool;
    fn region(&self) -> Option<&Region>;
    fn find_identity(&self, id: PeerId) -> Option<PeerIdentity>;
    /// Returns the term in which this peer leads with every entry of earlier terms applied, if it does.
    fn settled_term(&self) -> Option<Term>;
    /// Returns whether this peer has work that Raft does not know of.
    fn has_work(&self) -> bool;
    /// Returns whether this peer takes messages from a store now. A peer without data knows no members yet.
    fn believes(&self, now: Instant, store: StoreId) -> bool;
    fn is_leader(&self) -> bool {
        self.group().role() == Role::Leader
    }

    /// Returns the leader with its store, where both are known.
    fn leader_identity(&self) -> Option<PeerIdentity> {
        self.group().leader().filter(|_| !self.is_quarantined()).and_then(|id| self.find_identity(id))
    }

    fn not_leader(&self) -> Error {
        Error::NotLeader { region_id: self.region_id(), leader: self.leader_identity() }
    }

    /// Returns the store of a peer, by the configurations in the log, else by the messages that came from it.
    fn find_store(&self, id: PeerId) -> Option<StoreId> {
        self.find_identity(id).map(|peer| peer.store_id)
    }

    fn epoch(&self) -> Epoch {
        self.region().map_or_else(Epoch::default, |region| region.epoch)
    }

    /// Returns the state that a start needs to load this peer.
    fn raft_state(&self) -> RaftState {
        RaftState {
            peer_id: self.me().id,
            hard_state: self.group().hard_state(),
            truncated: self.group().truncated(),
            last: self.group().last(),
            configurations: self.group().configurations().to_vec(),
        }
    }

    /// Returns whether a quorum of the region's stores confirms that it hears this one.
    fn has_quorum_of(&self, others: &OtherStores) -> bool {
        raft::quorum::joint(self.group().configuration(), |id| {
            id == self.me().id || self.find_store(id).is_some_and(|store| others.health_of(store).confirms())
        })
    }
}

/// The facts that a leader has about all replicas of its region.
pub(crate) trait Members {
    /// Returns the replicas of the configuration in force, without regard to a dispute. `asked_at` is the commit index at the time
    /// of the question.
    fn replicas(
        &self,
        now: Instant,
        asked_at: Index,
    ) -> ReplicaSet<'_, impl Fn(&PeerIdentity) -> ReplicaFacts>;
    /// Returns whether a voter's replica does not count, or the region has too few to outlive a failure.
    fn lacks_replicas(&self, now: Instant) -> bool;
    fn check_split(&self, now: Instant) -> Result<(), Objection>;
    /// Returns whether the replicas differ. A snapshot could then replace the only right one, so voters catch up by the log.
    fn is_disputed(&self) -> bool;
    /// Returns whether a snapshot would replace a voter's replica in a dispute. A voter that has missed a split has no replica to lose,
    /// and the majority may need it.
    fn keeps_replica_of(&self, id: PeerId) -> bool;
    /// Returns the index that a peer needs if writes are about to wait for it.
    fn near_index(&self) -> Index;
    /// Returns whether this peer is in quarantine, or another one by its last message.
    fn is_in_quarantine(&self, id: PeerId) -> bool;
    /// Returns whether a peer would take the leadership and keep it. An unfit store hands it back at once.
    fn would_lead(&self, id: PeerId) -> bool;
}
