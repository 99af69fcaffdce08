//! Sleep as a state. A peer without open work has no timer, so it needs no agreement to sleep. The worker checks the peers that
//! are awake once a second, and frees the memory of those that have rested for `sleep_after`.

use std::time::Duration;

use telemetry::names;
use types::{Instant, RegionId};

use super::stall::Stall;
use crate::{
    limits::{AWAKE_CHECK_INTERVAL, LEADER_ASK_AFTER, LEADER_ASK_PAUSE_MAX},
    peer::{Peer, rest::Rest},
    round::RaftWorker,
};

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
    pub(super) fn note(&mut self, now: Instant, peer: &mut Peer) {
        match peer.rest {
            Rest::Awake { .. } | Rest::Asleep if peer.is_at_rest() => return,
            Rest::Awake { .. } => {}
            Rest::Unchecked | Rest::Asleep => self.regions.push(AwakePeer {
                region_id: peer.region_id,
                worked_at: now,
                stall: None,
                ask_after: LEADER_ASK_AFTER,
            }),
        }
        peer.rest.end();
        peer.rest = Rest::Awake { has_worked: true };
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.regions.is_empty()).then_some(self.check_at)
    }
}

impl RaftWorker {
    pub(super) fn check_awake_peers(&mut self, now: Instant) {
        if self.support.awake.deadline().is_none_or(|at| now < at) {
            return;
        }
        let config = &self.shared.config;
        let (mut regions, mut asleep_count) = (std::mem::take(&mut self.support.awake.regions), 0_u32);
        let mut stalled = Vec::new();
        regions.retain_mut(|AwakePeer { region_id, worked_at, stall, ask_after }| {
            let Some(peer) = self.peers.get_mut(region_id) else { return false };
            let Rest::Awake { has_worked } = &mut peer.rest else { return false };
            if std::mem::take(has_worked) {
                *worked_at = now;
            }
            if now.since(*worked_at) >= config.sleep_after && peer.fall_asleep() {
                peer.touch(&mut self.touched);
                asleep_count += 1;
                return false;
            }
            // A leader sends a commit index only once.
            let stalled_for = peer.time_of_stall(now, &self.others, stall);
            // The pauses double, because no answer helps a follower whose acknowledgements are lost.
            let next = stalled_for + stalled_for.clamp(LEADER_ASK_AFTER, LEADER_ASK_PAUSE_MAX);
            let is_due = stalled_for >= *ask_after;
            *ask_after = if is_due { next } else { next.min(*ask_after) };
            if is_due || peer.is_quarantined {
                self.support.probe_leader(peer);
            }
            if peer.is_leader() && !stalled_for.is_zero() {
                stalled.push((*region_id, stalled_for));
            }
            peer.report(now, &mut self.leadership_changes);
            true
        });
        regions.shrink_to(2 * regions.len());
        self.support.awake =
            AwakePeers { regions, check_at: now + AWAKE_CHECK_INTERVAL.min(config.sleep_after) };
        metrics::counter!(names::SLEEPS).increment(asleep_count.into());
        metrics::gauge!(names::SLEEPING_PEERS).increment(asleep_count);
        self.judge_stalled_leaders(now, &stalled);
        self.support.campaigns.forget_clients(now);
    }
}
