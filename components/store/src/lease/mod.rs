//! Leases and idle regions: one promise between two stores stands for the heartbeats of all their regions (decision 0023).
//!
//! A leader may serve reads alone only while no other leader can be elected. Renewing that by Raft heartbeats costs messages
//! and timers for every region, even an idle one. So a store promises *support* to another store for a short time, and renews
//! it with each store heartbeat. An unbroken stretch of support is an *epoch*. A follower *fortifies* its leader by promising
//! not to vote until that epoch ends. A leader that a quorum has fortified has a lease for as long as their stores support
//! its own, and needs no heartbeats. Reads trust that lease only with `lease_reads`; by default they ask whether the epochs last.
//!
//! | file | actor | job |
//! | --- | --- | --- |
//! | `given.rs` | liveness | the support that this store gives |
//! | `exchange.rs` | liveness | asks for support in store heartbeats, and answers |
//! | `clock.rs` | liveness, raft worker | lets a read notice that the monotonic clock has stood still |
//! | `view.rs` | liveness writes, read workers read | the support that this store has, and the leases that follow |
//! | `confirm.rs` | read workers, journal worker | proves leadership without a clock, by one question for all regions |
//! | `fortify.rs`, `state.rs` | raft worker | lets followers fortify their leaders in an epoch |
//! | `release.rs` | raft worker | frees the followers of a leader that has stepped down or ended |
//! | `comparison.rs` | raft worker | finds followers that no release has reached |
//! | `idle.rs` | raft worker | frees the memory of idle peers, and finds entries that stay uncommitted |
//! | `stall.rs` | raft worker | makes a leader that cannot commit step down |
//! | `campaigns.rs` | raft worker | postpones campaigns that cannot win |
//! | `throttle.rs` | raft worker | keeps the elections after a lapse of support from filling the link |
//!
//! - **S1** A store relies on an epoch for one lease from its request. The supporter keeps it for one promise from its answer.
//! - **S2** An epoch belongs to one run of each store, and never returns.
//! - **S3** A peer that names an epoch in a message votes for no other until that epoch ends, or its leader lets it.
//! - **S4** A view loses its supporters before a release or a TimeoutNow leaves the store.

mod campaigns;
mod clock;
mod comparison;
mod confirm;
mod exchange;
mod fortify;
mod given;
mod idle;
mod release;
mod stall;
mod state;
mod throttle;
pub(crate) mod view;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use types::{Instant, RegionId, StoreId};

use self::{
    campaigns::Campaigns, comparison::DigestChanges, idle::AwakePeers, release::Releases, throttle::Throttle,
    view::Supporters,
};
pub(crate) use self::{
    clock::LeaseClock,
    comparison::list_sleepers,
    confirm::Confirmations,
    exchange::SupportExchange,
    given::GivenSupport,
    idle::IdleState,
    stall::{must_free_memory, note_acknowledgements, note_receiving},
    state::{FortifyState, support_epoch, supporters},
};
use crate::{
    health::state::other_stores::OtherStores,
    limits::{FORTIFY_INTERVAL, FORTIFY_REGIONS_MAX},
    message::RaftEnvelope,
    ports::LeadChanges,
    replica::{Driven, Members, Scope},
    shared::Shared,
};

/// A peer as the lease protocol sees it.
pub(crate) trait LeasePeer: Driven + Members {
    fn fortify_state(&self) -> &FortifyState;
    fn fortify_state_mut(&mut self) -> &mut FortifyState;
    fn idle_state(&mut self) -> &mut IdleState;
    /// Takes a message. Returns whether the Raft group has got it.
    fn receive(&mut self, now: Instant, envelope: &mut RaftEnvelope) -> bool;
    /// Sends heartbeats while an operation has to know which followers answer.
    fn probe_for_operations(&mut self, now: Instant);
    fn has_requests(&self) -> bool;
    /// Ends the postponement of campaigns, and of the questions that wait with them. Returns whether there was one.
    fn resume_campaigns(&mut self, now: Instant) -> bool;
    /// Adds the region's report to placement, if it has changed.
    fn report_changes(&mut self, now: Instant, changes: &mut LeadChanges);
    /// Frees the memory that a sleeping peer does not need: buffers for future work, and hints that its log confirms.
    fn shrink(&mut self);
}

/// A raft worker's state for the support of all its peers.
#[derive(Default)]
pub(crate) struct Support {
    digests: DigestChanges,
    pub(crate) campaigns: Campaigns,
    releases: Releases,
    awake: AwakePeers,
    throttles: BTreeMap<StoreId, Throttle>,
    /// The supporters that leaders have had since the last change of an epoch, to be shared.
    supporters: BTreeSet<Arc<Supporters>>,
    /// Leaders that wait for their turn to be fortified in a new epoch, or to send entries that they have held. A request lets one go first.
    deferred: BTreeSet<RegionId>,
    fortify_at: Instant,
}

impl Support {
    /// Follows the changes of a peer in its round.
    pub(crate) fn settle(
        &mut self,
        now: Instant,
        peer: &mut impl LeasePeer,
        others: &OtherStores,
        shared: &Shared,
    ) {
        peer.probe_for_operations(now);
        self.update_state(now, peer, others, shared);
        if peer.is_quarantined() {
            // The leader learns of the quarantine from the answer to its heartbeat.
            self.probe_leader(peer);
        }
        self.awake.note(now, peer);
    }

    /// Lets go of a peer that has ended.
    pub(crate) fn remove(&mut self, peer: &mut impl LeasePeer) {
        self.set_state(peer, FortifyState::Free);
        peer.idle_state().end();
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let fortify_at = (!self.deferred.is_empty()).then_some(self.fortify_at);
        [fortify_at, self.releases.deadline(), self.awake.deadline()].into_iter().flatten().min()
    }

    pub(crate) fn has_awake_peers(&self) -> bool {
        self.awake.deadline().is_some()
    }

    /// Does the work that is due by time.
    pub(crate) fn tick(
        &mut self,
        scope: &mut Scope<'_, impl LeasePeer>,
        now: Instant,
        changes: &mut LeadChanges,
    ) {
        if !self.deferred.is_empty() && self.fortify_at <= now {
            self.fortify_at = now + FORTIFY_INTERVAL;
            for _ in 0..FORTIFY_REGIONS_MAX {
                let Some(region_id) = self.deferred.pop_first() else { break };
                scope.touch(region_id);
            }
        }
        self.releases.forget_questions(now);
        self.check_awake_peers(scope, now, changes);
    }

    /// Sends the round's lists: one of each kind to a store, whatever the number of regions. Throttles the regions' own messages.
    pub(crate) fn send(&mut self, scope: &mut Scope<'_, impl LeasePeer>, now: Instant) {
        if cfg!(debug_assertions) {
            self.releases.check_views(scope.peers);
        }
        self.releases.send(now, scope.others, &mut scope.out.messages);
        self.digests.send(&scope.shared.router);
        self.throttle_messages(scope, now);
    }
}
