//! The pace of campaigns that cannot win, and the regions for which clients wait.
//!
//! Behind a broken link, every follower loses its leader and asks for votes, which the other voters refuse. Such campaigns share
//! one slow schedule, so their cost does not grow with the number of regions. No election that can succeed waits for it: a peer
//! leaves the schedule when a link of its store returns, when a client asks for its region, or when another voter needs it to lead.

use std::collections::BTreeMap;

use types::{Instant, RegionId};

use super::{LeasePeer, Support};
use crate::{
    health::state::other_stores::OtherStores,
    limits::{CLIENT_WAITS_FOR, POSTPONED_CAMPAIGN_INTERVAL},
    replica::Scope,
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
    pub(crate) fn postpone_if_futile(
        &mut self,
        now: Instant,
        peer: &mut impl LeasePeer,
        others: &OtherStores,
    ) {
        let is_reachable =
            |id| peer.find_store(id).is_some_and(|store| !others.health_of(store).is_unreachable());
        if peer.region_id() != RegionId::PLACEMENT && peer.group().is_campaign_futile(now, is_reachable) {
            let until = self.scheduled_until + POSTPONED_CAMPAIGN_INTERVAL;
            self.scheduled_until = until.max(now);
            peer.group_mut().postpone_campaign(now, self.scheduled_until);
        }
    }

    /// Returns whether a client waits for a region. All clients need placement, even while its peer holds no request.
    pub(super) fn has_waiting_client(&self, now: Instant, peer: &impl LeasePeer) -> bool {
        peer.region_id() == RegionId::PLACEMENT
            || peer.has_requests()
            || self.awaited.get(&peer.region_id()).is_some_and(|until| now < *until)
    }

    /// Forgets the clients that no longer count as waiting.
    pub(crate) fn forget_clients(&mut self, now: Instant) {
        self.awaited.retain(|_, until| now < *until);
    }
}

impl Support {
    /// Looks for the leader of a region whose peer here had to refuse a request.
    pub(crate) fn on_misdirected(
        &mut self,
        scope: &mut Scope<'_, impl LeasePeer>,
        now: Instant,
        region_id: RegionId,
    ) {
        let Some(peer) = scope.peers.get_mut(&region_id) else { return };
        self.probe_leader(peer);
        if peer.group().leader().is_none() {
            self.campaigns.awaited.insert(region_id, now + CLIENT_WAITS_FOR);
            if peer.group_mut().resume_campaigns(now) {
                peer.touch(scope.touched);
            }
        }
    }

    /// Empties the schedule, because another store has become reachable.
    pub(crate) fn resume_campaigns(&mut self, scope: &mut Scope<'_, impl LeasePeer>, now: Instant) {
        self.campaigns.scheduled_until = Instant::ZERO;
        scope.for_each_peer(|peer| peer.resume_campaigns(now));
    }
}
