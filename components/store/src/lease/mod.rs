//! Support: one promise between two stores stands for the heartbeats of all their regions (decision 0023).
//!
//! | file | actor | job |
//! | --- | --- | --- |
//! | `liveness/given_support.rs` | liveness | gives and withdraws support |
//! | `lease.rs` | liveness writes, read workers read | the support that this store has, and the leases that follow |
//! | `fortify.rs` | raft worker | lets followers fortify their leaders in an epoch |
//! | `release.rs` | raft worker | frees the followers of a leader that has stepped down or ended |
//! | `comparison.rs` | raft worker | finds followers that no release has reached |
//! | `rest.rs` | raft worker | frees the memory of idle peers, and finds entries that stay uncommitted |
//! | `stall.rs` | raft worker | makes a leader that cannot commit step down |
//! | `campaigns.rs` | raft worker | postpones campaigns that cannot win |
//! | `throttle.rs` | raft worker | keeps the elections after a lapse of support from filling the link |
//!
//! - **S1** A store relies on an epoch for one lease from its request. The supporter keeps it for one promise from its answer.
//! - **S2** An epoch belongs to one run of each store, and never returns.
//! - **S3** A peer that names an epoch in a message votes for no other until that epoch ends, or its leader lets it.
//! - **S4** A view loses its supporters before a release or a TimeoutNow leaves the store.

mod campaigns;
mod comparison;
mod fortify;
mod release;
mod rest;
mod stall;
mod throttle;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use types::{Feature, Instant, RegionId, StoreId};

pub(crate) use self::comparison::DigestChanges;
use self::{campaigns::Campaigns, release::Releases, rest::AwakePeers, throttle::Throttle};
use crate::{
    lease::Supporters,
    limits::{FORTIFY_INTERVAL, FORTIFY_REGIONS_MAX},
    peer::{Peer, other_stores::OtherStores, standing::Standing},
    round::RaftWorker,
    shared::Shared,
};

/// A raft worker's state for the support of all its peers.
#[derive(Default)]
pub(crate) struct Support {
    pub(crate) digests: DigestChanges,
    pub(crate) campaigns: Campaigns,
    releases: Releases,
    awake: AwakePeers,
    throttles: BTreeMap<StoreId, Throttle>,
    /// The supporters that leaders have had since the last change of an epoch, to be shared.
    supporters: BTreeSet<Arc<Supporters>>,
    /// Leaders that wait for their turn to be fortified in a new epoch, or to send entries that they have held. A request lets one go first.
    unfortified: BTreeSet<RegionId>,
    fortify_at: Instant,
}

impl Support {
    /// Follows the changes of a peer in its round.
    pub(crate) fn settle(&mut self, now: Instant, peer: &mut Peer, others: &OtherStores, shared: &Shared) {
        if !shared.version.get().has(Feature::Support) {
            return;
        }
        if peer.operations.needs_answers() {
            peer.probe(now);
        }
        self.update_standing(now, peer, others, shared);
        if peer.is_quarantined {
            // The leader learns of the quarantine from the answer to its heartbeat.
            self.probe_leader(peer);
        }
        self.awake.note(now, peer);
    }

    /// Lets go of a peer that has ended.
    pub(crate) fn remove(&mut self, peer: &mut Peer) {
        self.set_standing(peer, Standing::Free);
        peer.rest.end();
        self.digests.remove(&peer.sleep);
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let fortify_at = (!self.unfortified.is_empty()).then_some(self.fortify_at);
        [fortify_at, self.releases.deadline(), self.awake.deadline()].into_iter().flatten().min()
    }

    pub(crate) fn has_awake_peers(&self) -> bool {
        self.awake.deadline().is_some()
    }
}

impl RaftWorker {
    /// Does the work that is due by time.
    pub(crate) fn tick_support(&mut self, now: Instant) {
        if !self.support.unfortified.is_empty() && self.support.fortify_at <= now {
            self.support.fortify_at = now + FORTIFY_INTERVAL;
            for _ in 0..FORTIFY_REGIONS_MAX {
                let Some(region_id) = self.support.unfortified.pop_first() else { break };
                self.touch(region_id);
            }
        }
        self.support.releases.forget_questions(now);
        self.check_awake_peers(now);
    }

    /// Sends the round's lists: one of each kind to a store, whatever the number of regions. Throttles the regions' own messages.
    pub(crate) fn send_support(&mut self, now: Instant) {
        self.support.releases.send(now, &self.others, &mut self.out.messages);
        self.support.digests.send(&self.shared.router);
        self.throttle_messages(now);
    }
}
