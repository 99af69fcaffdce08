//! Sleep as a state. A peer without open work has no timer, so it needs no agreement to sleep. The worker checks the peers that
//! are awake once a second, and frees the memory of those that have rested for `sleep_after`.

use std::time::Duration;

use raft::Replication;
use telemetry::names;
use types::{Instant, Reason, RegionId};

use crate::{
    ledger::Account,
    limits::{
        AWAKE_CHECK_INTERVAL, LEADER_ASK_AFTER, STALL_BYTES_MAX, STALL_BYTES_PER_TIMEOUT, STALL_TIMEOUTS,
    },
    peer::{Peer, rest::Rest},
    round::RaftWorker,
    shared::Shared,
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
}

/// A time in which a peer's last entries get no nearer to their commit.
#[derive(Clone, Copy)]
struct Stall {
    since: Instant,
    /// A sum of indexes that each acknowledgement changes.
    progress: u64,
}

impl AwakePeers {
    /// Notes whether a peer has open work after its round.
    pub(super) fn note(&mut self, now: Instant, peer: &mut Peer) {
        match peer.rest {
            Rest::Awake { .. } | Rest::Asleep if peer.is_at_rest() => return,
            Rest::Awake { .. } => {}
            Rest::Unchecked | Rest::Asleep => {
                self.regions.push(AwakePeer { region_id: peer.region_id, worked_at: now, stall: None })
            }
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
        regions.retain_mut(|AwakePeer { region_id, worked_at, stall }| {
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
            let stalled_for = peer.time_of_stall(now, stall);
            if stalled_for >= LEADER_ASK_AFTER || peer.is_quarantined {
                self.support.probe_leader(peer);
            }
            if peer.is_leader()
                && !stalled_for.is_zero()
                && (self.unfitness.has(Reason::LinksStuck)
                    || stalled_for.min(peer.time_of_blocked_lanes(now, &self.shared))
                        >= stall_timeout(&self.shared))
            {
                tracing::info!(region = region_id.0, "this leader steps down: its entries reach no majority");
                peer.group.quorum_lost(now);
                peer.touch(&mut self.touched);
            }
            peer.report(now, &mut self.leadership_changes);
            true
        });
        regions.shrink_to(2 * regions.len());
        self.support.awake =
            AwakePeers { regions, check_at: now + AWAKE_CHECK_INTERVAL.min(config.sleep_after) };
        metrics::counter!(names::SLEEPS).increment(asleep_count.into());
        metrics::gauge!(names::SLEEPING_PEERS).increment(asleep_count);
    }
}

impl Peer {
    /// Returns the time for which entries have waited without any progress. A leader's wait counts only while the other voters
    /// could do without it.
    fn time_of_stall(&self, now: Instant, stall: &mut Option<Stall>) -> Duration {
        let (before, commit) = (stall.take(), self.group.commit_index());
        if commit == self.group.last().index {
            return Duration::ZERO;
        }
        let peers = if self.is_leader() { self.group.status().peers } else { Vec::new() };
        let is_able = |id| {
            self.would_lead(id)
                && peers.iter().any(|it| it.id == id && it.replication != Replication::Snapshot)
        };
        if self.is_leader() && !raft::quorum::joint(self.group.configuration(), is_able) {
            return Duration::ZERO;
        }
        let progress =
            peers.iter().fold(commit.0 + self.group.term().0, |sum, it| sum.wrapping_add(it.match_index.0));
        let since = before.filter(|it| it.progress == progress).map_or(now, |it| it.since);
        *stall = Some(Stall { since, progress });
        now.since(since)
    }

    /// Returns the time since the stores of a quorum have acknowledged any append. This region's may wait behind those of others.
    fn time_of_blocked_lanes(&self, now: Instant, shared: &Shared) -> Duration {
        let acknowledged_at = shared.health.acknowledged_at.lock();
        let of_other = |id| acknowledged_at.get(&self.find_store(id)?).copied();
        now.since(raft::quorum::joint(self.group.configuration(), |id| {
            if id == self.me.id { now } else { of_other(id).unwrap_or_default() }
        }))
    }
}

/// Returns the stall after which a leader steps down: its heartbeats may pass where its appends do not. A frame arrives only as a
/// whole, and may hold the entries of all regions.
fn stall_timeout(shared: &Shared) -> Duration {
    let waiting_bytes =
        shared.ledger.account_bytes(Account::Entries) + shared.ledger.account_bytes(Account::Reread);
    let for_size = u32::try_from(waiting_bytes.min(STALL_BYTES_MAX) / STALL_BYTES_PER_TIMEOUT)
        .expect("the bytes are bounded");
    shared.config.election_timeout * (STALL_TIMEOUTS + for_size)
}
