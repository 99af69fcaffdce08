//! The pace of campaigns that cannot win, and the regions for which clients wait.
//!
//! Behind a broken link, every follower loses its leader and asks for votes, which the other voters refuse. Such campaigns share
//! one slow schedule, so their cost does not grow with the number of regions. No election that can succeed waits for it: a peer
//! leaves the schedule when a link of its store returns, when a client asks for its region, or when another voter needs it to lead.

use std::collections::BTreeMap;

use types::{Instant, RegionId};

use crate::{
    limits::{CLIENT_WAITS_FOR, POSTPONED_CAMPAIGN_INTERVAL},
    peer::{Peer, other_stores::OtherStores},
    round::RaftWorker,
};

#[derive(Default)]
pub(crate) struct Campaigns {
    /// The time of the last campaign in the schedule.
    scheduled_until: Instant,
    /// The regions without a leader that have refused a request, and the time until which its client counts as waiting.
    awaited: BTreeMap<RegionId, Instant>,
}

impl Campaigns {
    /// Moves a peer's campaign to the end of the schedule, if it is due and cannot win.
    pub(crate) fn postpone_if_futile(&mut self, now: Instant, peer: &mut Peer, others: &OtherStores) {
        let is_reachable =
            |id| peer.find_store(id).is_some_and(|store| !others.health_of(store).is_unreachable());
        if peer.region_id != RegionId::PLACEMENT && peer.group.is_campaign_futile(now, is_reachable) {
            let until = self.scheduled_until + POSTPONED_CAMPAIGN_INTERVAL;
            self.scheduled_until = until.max(now);
            peer.group.postpone_campaign(now, self.scheduled_until);
        }
    }

    pub(super) fn has_waiting_client(&self, now: Instant, peer: &Peer) -> bool {
        peer.requests.as_ref().is_some_and(|requests| requests.has_any())
            || self.awaited.get(&peer.region_id).is_some_and(|until| now < *until)
    }

    pub(super) fn forget_clients(&mut self, now: Instant) {
        self.awaited.retain(|_, until| now < *until);
    }
}

impl RaftWorker {
    /// Looks for the leader of a region whose peer here had to refuse a request.
    pub(crate) fn on_misdirected(&mut self, now: Instant, region_id: RegionId) {
        let Some(peer) = self.peers.get_mut(&region_id) else { return };
        self.support.probe_leader(peer);
        if peer.group.leader().is_none() {
            self.support.campaigns.awaited.insert(region_id, now + CLIENT_WAITS_FOR);
            if peer.group.resume_campaigns(now) {
                peer.touch(&mut self.touched);
            }
        }
    }

    /// Empties the schedule, because another store has become reachable.
    pub(crate) fn resume_campaigns(&mut self, now: Instant) {
        self.support.campaigns.scheduled_until = Instant::ZERO;
        self.for_each_peer(|peer| {
            let was_postponed = peer.group.resume_campaigns(now);
            if was_postponed && peer.contact.is_leaderless() {
                peer.contact.hasten_question(now);
            }
            was_postponed
        });
    }
}
