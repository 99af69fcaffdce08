//! The freedom that pins leave to the schedulers, and the return of a leadership to its pinned store.
//!
//! Repair and locality overrule pins, but spare a pinned replica if another one serves as well.
//! A pinned region counts for its stores, so balancing makes up for it with the others.

use types::{Goal, PeerRole, Pin, PinKind, Region, StoreId};

use super::{Change, ClusterView, Goals, Plan, RegionSummary, locality, repair};

/// Returns whether a change of a region's peers or leader goes against a pin.
pub(crate) fn breaks(goal: &Goal, region: &Region, pin: &Pin) -> bool {
    match pin.kind {
        PinKind::Split => false,
        PinKind::Replicas => !goal.has_peers_of(region),
        PinKind::Leader => {
            goal.leader().is_some_and(|id| Some(id) != pin.store_id)
                || !(goal.peers().is_empty() || pin.fits(goal.peers()))
        }
    }
}

/// Hands regions back to their pinned leaders, as after a restart or a split.
pub(super) fn restore_leaders(view: &mut ClusterView<'_>, goals: &mut Goals) {
    if view.displaced.is_empty() {
        return;
    }
    view.take_goals(goals, |view, summary| {
        let (from, to) = summary.leader.zip(summary.pinned_leader()).filter(|(from, to)| from != to)?;
        let is_ready = view.displaced.contains(&summary.region.id)
            && summary.region.find_peer_on(to).is_some_and(|peer| summary.is_following(&peer));
        if !is_ready || view.transfer_room() == 0 || view.obstacle_to_leader(to).is_some() {
            return None;
        }
        view.count_transfer(from, to);
        Some(Change::new(summary.region, Goal::Leader(to), "its leader is pinned there".to_owned()))
    });
}

impl RegionSummary<'_> {
    pub(super) fn pinned_leader(&self) -> Option<StoreId> {
        self.pins.iter().find_map(|pin| pin.store_id)
    }

    /// Returns whether the replicas or the leader are pinned.
    pub(super) fn is_pinned_to_stores(&self) -> bool {
        self.pins.iter().any(|pin| pin.kind != PinKind::Split)
    }

    /// Returns whether balancing may take the replica from this store.
    pub(super) fn may_leave(&self, id: StoreId) -> bool {
        !self.pins.iter().any(|pin| pin.holds_replica_on(id))
    }

    /// Returns whether balancing may choose the leader.
    pub(super) fn may_hand_over(&self, view: &ClusterView<'_>) -> bool {
        self.pinned_leader().is_none() || self.leader.is_some_and(|id| !view.store(id).may_lead())
    }
}

impl<'a> ClusterView<'a> {
    /// Returns the reason why a store cannot lead the regions that are pinned to it.
    pub(crate) fn obstacle_to_leader(&self, id: StoreId) -> Option<String> {
        let store = self.store(id);
        let reason = if store.is_leaving() {
            "is being drained"
        } else if !store.is_heard() {
            "is unresponsive"
        } else if store.is_unfit {
            "reports that it is unfit to lead"
        } else if !store.location.is_preferred && self.stores.values().any(locality::is_transferee) {
            "is not in leader_zones"
        } else {
            return None;
        };
        Some(format!("store {id} {reason}"))
    }

    /// Returns the reason for which repair or locality would change a healthy region with these peers.
    pub(crate) fn obstacle_to_replicas(mut self, region: &'a Region) -> Option<String> {
        let leader = region.peers.first().map(|peer| peer.store_id);
        self.regions = vec![RegionSummary {
            region,
            leader,
            is_cold: false,
            troubled_peers: [&[], &[]],
            size_bytes: None,
            key_count: 0,
            pins: &[],
        }];
        self.wanted_learners
            .extend(region.peers.iter().filter(|peer| peer.role == PeerRole::Learner).map(|peer| peer.id));
        self.budget = 1;
        let mut plan = Plan::default();
        repair::repair(&mut self, &mut plan);
        locality::spread(&mut self, &mut plan.goals);
        let stuck = plan.stuck.keys().next().map(|id| format!("store {id} is being emptied"));
        plan.goals.pop().map(|change| change.why).or(stuck)
    }
}

/// The pinned regions of a view, each with `true` if balancing may choose its leader.
pub(super) struct Pinned<'a>(Vec<(RegionSummary<'a>, bool)>);

impl<'a> Pinned<'a> {
    pub(super) fn of(view: &ClusterView<'a>) -> Pinned<'a> {
        Pinned(
            view.regions
                .iter()
                .filter(|it| !it.pins.is_empty())
                .map(|it| (*it, it.may_hand_over(view)))
                .collect(),
        )
    }

    /// Checks that the changes which placement makes by choice keep all pins.
    pub(super) fn check_invariants(&self, changes: &[Change]) {
        let find = |id| self.0.iter().find(|(summary, _)| summary.region.id == id);
        let pins_of = |id| find(id).map_or(&[][..], |(summary, _)| summary.pins);
        for change @ Change { region_id, goal, .. } in changes {
            let is_kept = match (goal.absorbs(), find(*region_id)) {
                (Some((source_id, _)), _) => Pin::allow_merge(pins_of(*region_id), pins_of(source_id)),
                (None, Some((summary, true))) => !summary
                    .pins
                    .iter()
                    .any(|pin| breaks(&Goal::Peers(goal.peers().to_vec()), summary.region, pin)),
                (None, Some((summary, false))) => {
                    !summary.pins.iter().any(|pin| breaks(goal, summary.region, pin))
                }
                (None, None) => true,
            };
            assert!(is_kept, "{change:?} breaks a pin");
        }
    }
}
