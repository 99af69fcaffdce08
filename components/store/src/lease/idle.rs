//! The sleep of idle peers.
//!
//! A store holds tens of thousands of peers, and cannot afford buffers or regular visits for all of them. A fortified peer
//! without open work has no timer, so each peer sleeps on its own. The worker lists the peers that are awake, checks them
//! once a second, and frees the memory of those that have been idle for `sleep_after`. A sleeping peer has no work: the round
//! that gives it any puts it back on the list.

use std::time::Duration;

use telemetry::names;
use types::{Instant, RegionId};

use super::{
    LeasePeer, Support,
    stall::{Stall, time_of_stall},
};
use crate::{
    limits::{AWAKE_CHECK_INTERVAL, LEADER_ASK_AFTER, LEADER_ASK_PAUSE_MAX},
    ports::LeadChanges,
    replica::Scope,
};

#[derive(Clone, Copy, Default)]
pub(crate) enum IdleState {
    /// The peer has had no round yet.
    #[default]
    Unchecked,
    /// `has_worked`: since the last check.
    Awake {
        has_worked: bool,
    },
    Asleep,
}

impl IdleState {
    pub(crate) fn end(&mut self) {
        if matches!(std::mem::take(self), IdleState::Asleep) {
            metrics::counter!(names::WAKES).increment(1);
            metrics::gauge!(names::SLEEPING_PEERS).decrement(1.0);
        }
    }
}

#[derive(Default)]
pub(super) struct AwakePeers {
    regions: Vec<AwakePeer>,
    check_at: Instant,
}

struct AwakePeer {
    region_id: RegionId,
    /// The last check that has found work.
    worked_at: Instant,
    stall: Option<Stall>,
    /// The length of the stall at which a follower next asks its leader.
    ask_after: Duration,
}

impl AwakePeers {
    /// Notes whether a peer has open work after its round.
    pub(super) fn note(&mut self, now: Instant, peer: &mut impl LeasePeer) {
        let state = *peer.idle_state();
        match state {
            IdleState::Awake { .. } | IdleState::Asleep if is_at_rest(peer) => return,
            IdleState::Awake { .. } => {}
            IdleState::Unchecked | IdleState::Asleep => self.regions.push(AwakePeer {
                region_id: peer.region_id(),
                worked_at: now,
                stall: None,
                ask_after: LEADER_ASK_AFTER,
            }),
        }
        peer.idle_state().end();
        *peer.idle_state() = IdleState::Awake { has_worked: true };
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.regions.is_empty()).then_some(self.check_at)
    }
}

impl Support {
    pub(super) fn check_awake_peers(
        &mut self,
        scope: &mut Scope<'_, impl LeasePeer>,
        now: Instant,
        changes: &mut LeadChanges,
    ) {
        if self.awake.deadline().is_none_or(|at| now < at) {
            return;
        }
        let config = &scope.shared.config;
        let (mut regions, mut asleep_count) = (std::mem::take(&mut self.awake.regions), 0_u32);
        let mut stalled = Vec::new();
        regions.retain_mut(|AwakePeer { region_id, worked_at, stall, ask_after }| {
            let Some(peer) = scope.peers.get_mut(region_id) else { return false };
            let IdleState::Awake { has_worked } = peer.idle_state() else { return false };
            if std::mem::take(has_worked) {
                *worked_at = now;
            }
            if now.since(*worked_at) >= config.sleep_after && fall_asleep(peer) {
                peer.touch(scope.touched);
                asleep_count += 1;
                return false;
            }
            // A leader sends a commit index only once.
            let stalled_for = time_of_stall(peer, now, scope.others, stall);
            // The pauses double, because no answer helps a follower whose acknowledgements are lost.
            let next = stalled_for + stalled_for.clamp(LEADER_ASK_AFTER, LEADER_ASK_PAUSE_MAX);
            let is_due = stalled_for >= *ask_after;
            *ask_after = if is_due { next } else { next.min(*ask_after) };
            if is_due || peer.is_quarantined() {
                self.probe_leader(peer);
            }
            if peer.is_leader() && !stalled_for.is_zero() {
                stalled.push((*region_id, stalled_for));
            }
            peer.report_changes(now, changes);
            true
        });
        regions.shrink_to(2 * regions.len());
        self.awake = AwakePeers { regions, check_at: now + AWAKE_CHECK_INTERVAL.min(config.sleep_after) };
        metrics::counter!(names::SLEEPS).increment(asleep_count.into());
        metrics::gauge!(names::SLEEPING_PEERS).increment(asleep_count);
        self.judge_stalled_leaders(scope, now, &stalled);
    }
}

fn is_at_rest(peer: &impl LeasePeer) -> bool {
    peer.group().is_at_rest() && !peer.has_work()
}

/// Frees the memory of a peer that has neither work nor readers. Returns whether it has.
fn fall_asleep(peer: &mut impl LeasePeer) -> bool {
    if !is_at_rest(peer) || peer.view().update(|view| std::mem::take(&mut view.was_read)) {
        *peer.idle_state() = IdleState::Awake { has_worked: true };
        return false;
    }
    peer.group_mut().shrink();
    peer.shrink();
    *peer.idle_state() = IdleState::Asleep;
    true
}
