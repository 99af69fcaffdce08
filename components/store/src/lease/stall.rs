//! The step-down of a leader that cannot commit.
//!
//! Followers keep a leader for as long as its store's heartbeats arrive, and those may pass where entries do not, as behind a wrong
//! MTU. So the leader has to leave by itself. The rule: it steps down if its entries wait, the stores of no quorum are receiving
//! entries from here, and the other voters may be able to serve without it. With the default timeouts that takes at most 5 s.
//!
//! A store is receiving entries unless its link is stuck, or it has acknowledged no new entry of any region for
//! [`STALL_TIMEOUTS`] election timeouts. A narrow link that moves a backlog gets [`STALL_BEHIND_BACKLOG_MAX`].
//!
//! A leader that stays may wait for hours, so it [gives its memory up](must_free_memory) to the regions that can commit.

use std::{collections::BTreeSet, time::Duration};

use raft::{MessageBody, PeerStatus, Replication, quorum};
use types::{Instant, PeerId, Reason, RegionId, StoreId};

use super::{LeasePeer, Support};
use crate::{
    admission::policy::is_exempt,
    health::state::other_stores::OtherStores,
    limits::{STALL_BEHIND_BACKLOG_MAX, STALL_TIMEOUTS},
    mail::{LivenessMail, SnapshotMail},
    message::{RaftEnvelope, StoreMessage},
    region_map::RegionMap,
    replica::Scope,
    shared::Shared,
};

/// A time in which a peer's oldest uncommitted entry gets no nearer to its commit.
#[derive(Clone, Copy)]
pub(super) struct Stall {
    since: Instant,
    /// A sum that each step towards the commit changes.
    progress: u64,
}

impl Support {
    /// Applies the rule to the leaders whose entries have waited for these times.
    pub(super) fn judge_stalled_leaders(
        &mut self,
        scope: &mut Scope<'_, impl LeasePeer>,
        now: Instant,
        stalled: &[(RegionId, Duration)],
    ) {
        let timeout = scope.shared.config.election_timeout * STALL_TIMEOUTS;
        let acknowledged_at = scope.shared.health.acknowledged_at.lock().clone();
        let (mut count, mut awaited) = (0, BTreeSet::new());
        for (region_id, stalled_for) in stalled {
            let Some(peer) = scope.peers.get_mut(region_id) else { continue };
            if must_free_memory(scope.shared, *region_id, *stalled_for) {
                peer.group_mut().release_uncommitted();
            }
            let is_receiving = |store| {
                let health = scope.others.health_of(store);
                let silence = now.since(acknowledged_at.get(&store).copied().unwrap_or_default());
                let limit =
                    if health.link.has_backlog { timeout.max(STALL_BEHIND_BACKLOG_MAX) } else { timeout };
                !health.link.is_stuck && silence.min(*stalled_for) < limit
            };
            let may_commit = quorum::joint(peer.group().configuration(), |id| {
                id == peer.me().id || peer.find_store(id).is_some_and(is_receiving)
            });
            if !may_commit && is_replaceable(peer, scope.others) {
                peer.group_mut().quorum_lost(now);
                peer.touch(scope.touched);
                count += 1;
            } else if self.campaigns.has_waiting_client(now, peer) {
                awaited.insert(*region_id);
            }
        }
        if count > 0 {
            tracing::warn!(
                regions = count,
                "leaders on this store step down: their entries reach no majority"
            );
            scope.shared.router.liveness.send(LivenessMail::SteppedDown);
        }
        if !awaited.is_empty() {
            scope.out.operations.snapshots.push(SnapshotMail::Awaited(awaited));
        }
    }
}

/// Returns whether a region whose writes have stood still for this long may keep neither entries nor waiting writes in memory.
/// The placement group keeps both, because only the bytes in memory bound its uncommitted log.
pub(crate) fn must_free_memory(shared: &Shared, region_id: RegionId, stalled_for: Duration) -> bool {
    stalled_for >= shared.config.election_timeout * STALL_TIMEOUTS
        && shared.ledger.is_tight()
        && !is_exempt(region_id)
}

/// Notes whether a batch of one store acknowledges new entries. An empty probe passes even where entries do not.
pub(crate) fn note_acknowledgements(
    peers: &RegionMap<impl LeasePeer>,
    shared: &Shared,
    now: Instant,
    messages: &[StoreMessage],
) {
    let is_news = |it: &&RaftEnvelope| {
        let MessageBody::AppendAccepted { match_index, .. } = it.message.body else { return false };
        let known = peers.get(&it.region_id).and_then(|peer| peer.group().match_index(it.from.id));
        known.is_some_and(|known| known < match_index)
    };
    if let Some(envelope) = messages.iter().filter_map(StoreMessage::envelope).find(is_news) {
        note_receiving(shared, now, envelope.from.store_id);
    }
}

pub(crate) fn note_receiving(shared: &Shared, now: Instant, store: StoreId) {
    shared.health.acknowledged_at.lock().insert(store, now);
}

/// Returns the time for which entries have waited without progress. It begins again when followers become able to write.
pub(super) fn time_of_stall(
    peer: &impl LeasePeer,
    now: Instant,
    others: &OtherStores,
    stall: &mut Option<Stall>,
) -> Duration {
    let (before, commit) = (stall.take(), peer.group().commit_index());
    if commit == peer.group().last().index {
        return Duration::ZERO;
    }
    let followers = if peer.is_leader() { peer.group().status().peers } else { Vec::new() };
    let step = |it: &PeerStatus| it.match_index.min(commit.next()).0 + u64::from(may_write(peer, it, others));
    let progress = followers.iter().map(step).fold(commit.0 + peer.group().term().0, u64::wrapping_add);
    let since = before.filter(|it| it.progress == progress).map_or(now, |it| it.since);
    *stall = Some(Stall { since, progress });
    now.since(since)
}

/// Returns whether the other voters may be able to serve. If they cannot, a leader that stays still serves reads. Their fitness
/// to lead does not matter, because any leader that commits is better than this one.
fn is_replaceable(peer: &impl LeasePeer, others: &OtherStores) -> bool {
    let (followers, changes) = (peer.group().status().peers, peer.group().configurations());
    let may_write = |id: PeerId| followers.iter().any(|it| it.id == id && may_write(peer, it, others));
    // An uncommitted configuration may be among the entries that reach no follower.
    let committed = changes.iter().rposition(|(index, _)| *index <= peer.group().commit_index());
    changes[committed.unwrap_or(0)..].iter().map(|(_, change)| change.configuration()).any(|it| {
        quorum::joint(&it, may_write)
            && it.voters.iter().any(|id| may_write(*id) && !peer.is_in_quarantine(*id))
    })
}

/// Returns whether a follower may accept the entries of another leader. One that is cut off from here may well reach the others.
fn may_write(peer: &impl LeasePeer, follower: &PeerStatus, others: &OtherStores) -> bool {
    let health = peer.find_store(follower.id).map(|store| others.health_of(store)).unwrap_or_default();
    let needs_snapshot = follower.replication == Replication::Snapshot
        || follower.next_index <= peer.group().truncated().index;
    let is_blocked_here = health.is_cut_off() || health.link.are_snapshots_stuck;
    // These explain a silence only if the link does not.
    let is_busy = needs_snapshot
        || health.unfitness.has(Reason::ApplyStuck)
        || (health.unfitness.has(Reason::DiskFull) && peer.region_id() != RegionId::PLACEMENT);
    !health.refuses_entries(peer.region_id()) && (is_blocked_here || !is_busy)
}
