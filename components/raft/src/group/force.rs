//! Leadership without a quorum, for a group that has lost its quorum for good. Entries that only the lost peers had
//! committed are gone; no other committed entry can be lost.
//!
//! Fences:
//! - An election is forced only by an explicit call that names the lost peers. If the others are a quorum, the call is
//!   refused, because they can elect a leader as usual.
//! - *Every* survivor must vote for this peer, learners included, and a peer grants its vote only to a log that is at
//!   least as up to date as its own. So the most up-to-date log among the survivors wins, even if it belongs to a
//!   learner, and no two peers can win at once.
//! - Requests also go to the lost peers. Any message from one of them ends the attempt.
//! - The attempt ends by itself after a few elections, when this peer hears a leader, and with the process.
//! - The first entry of the new term is a configuration without the lost peers. From then on the group works as usual.
//!
//! The caller must make sure that the lost peers never take part again under their ids: two of them that came back
//! could form a majority of the old configuration.

use types::{ConfigurationChange, Instant, Peer, PeerId, PeerRole};

use super::{
    RaftGroup,
    state::{Forced, RoleState},
};
use crate::{Error, Result, limits::FORCE_TIMEOUTS, quorum};

impl RaftGroup {
    /// Makes this peer campaign for the votes of all peers that are not in `lost`. If it gets them, it leads a
    /// configuration without the lost peers, in which it votes, even if it was a learner. The caller sees the success in
    /// the role, and in a configuration with this `change_id`.
    pub fn force_leader(&mut self, now: Instant, lost: &[PeerId], change_id: u64) -> Result<()> {
        let configuration = self.configurations.in_force();
        let is_known = |peer: &PeerId| configuration.is_voter(*peer) || configuration.is_learner(*peer);
        if let Some(unknown) = lost.iter().find(|peer| !is_known(peer) || **peer == self.options.id) {
            return Err(Error::UnknownPeer(*unknown));
        }
        if self.find_own_peer().is_none() || self.log.is_uninitialised() {
            return Err(Error::ForceRefused("this peer is not in the configuration"));
        }
        if quorum::joint(configuration, |peer| !lost.contains(&peer)) {
            return Err(Error::ForceRefused("a quorum is left"));
        }
        // A learner never campaigns, so it remembers a dead leader for ever.
        if self.knows_live_leader(now) {
            return Err(Error::ForceRefused("a leader may still live"));
        }
        let until = now + self.options.behaviour.election_timeout * FORCE_TIMEOUTS;
        self.forced = Some(Box::new(Forced { lost: lost.to_vec(), change_id, until }));
        self.start_election(now, false);
        Ok(())
    }

    /// Returns whether an attempt of [`RaftGroup::force_leader`] is under way.
    #[must_use]
    pub fn is_forcing(&self) -> bool {
        self.forced.is_some()
    }

    /// Cancels an attempt of [`RaftGroup::force_leader`].
    pub fn cancel_force(&mut self, now: Instant) {
        if self.forced.take().is_some() && matches!(self.role, RoleState::Candidate(_)) {
            self.become_follower(now, self.hard_state.term, None);
        }
    }

    /// Ends the forced election if the message comes from a peer that was declared lost: that peer is alive. Called for
    /// every message.
    pub(super) fn check_fence(&mut self, now: Instant, from: PeerId) {
        if self.forced.as_ref().is_some_and(|forced| forced.lost.contains(&from)) {
            tracing::warn!(peer = %self.options.id, %from, "a peer that was declared lost is alive, so the forced election ends");
            self.cancel_force(now);
        }
    }

    /// Returns whether the next election is a forced one.
    pub(super) fn should_force(&mut self, now: Instant) -> bool {
        self.forced.take_if(|forced| forced.until <= now);
        self.forced.is_some()
    }

    /// Returns the configuration without the lost peers. Voters of either half are voters in it, and so is this peer.
    pub(super) fn forced_configuration(&self, forced: &Forced) -> ConfigurationChange {
        let present = self.configurations.change().map(|change| change.peers.as_slice()).unwrap_or_default();
        let survivors = present.iter().filter(|peer| !forced.lost.contains(&peer.id)).map(|peer| {
            let role = match peer.role {
                PeerRole::Voter | PeerRole::IncomingVoter | PeerRole::DemotingVoter => PeerRole::Voter,

                PeerRole::Learner => PeerRole::Learner,
            };
            Peer { role, ..*peer }
        });
        let mut peers: Vec<Peer> = survivors.filter(|peer| peer.id != self.options.id).collect();
        peers.extend(self.find_own_peer().map(|peer| Peer { role: PeerRole::Voter, ..peer }));
        peers.sort_unstable();
        ConfigurationChange { peers, change_id: forced.change_id }
    }

    /// Returns this peer as any configuration of its log names it. The last one may remove the only surviving replica.
    fn find_own_peer(&self) -> Option<Peer> {
        self.configurations()
            .iter()
            .flat_map(|(_, change)| &change.peers)
            .find(|peer| peer.id == self.options.id)
            .copied()
    }
}
