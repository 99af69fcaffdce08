//! A leader reports its region to placement, and after that only changes.
//!
//! Mail between this store's workers and its placement client is not lost, and the client repeats each report until the
//! placement leader acknowledges it. So a region that does not change costs nothing. No timer is needed: a leader that
//! is awake checks for changes every second, and a sleeping region does not change.

use std::sync::Arc;

use raft::{PeerStatus, Replication};
use types::{Epoch, Index, Instant, LeaderReport, PeerId, Region, RegionSize, Term};

use super::Peer;
use crate::{
    limits::{COMMIT_OVERDUE_AFTER, PEER_DOWN_AFTER, REPORT_LOOK_INTERVAL},
    ports::LeadChanges,
    replica::Replica,
};

/// The last report of a leadership.
#[derive(Debug)]
pub(super) struct Reported {
    /// The term of the leadership.
    term: Term,
    /// The time of the first report.
    since: Instant,
    epoch: Epoch,
    /// The peers that are down and those that are behind, if there are any.
    troubled_peers: Option<Box<[Vec<PeerId>; 2]>>,
    size: RegionSize,
    /// The time of the next check for changes, unless an event brings it forward.
    check_at: Instant,
    commits: Commits,
}

/// Two earlier commit indexes, which measure lag in time: a count of entries says nothing about their bytes or the link.
#[derive(Clone, Copy, Debug)]
struct Commits {
    /// A peer that lacks this one is behind.
    older: Index,
    /// A peer that was behind or down has caught up with this one.
    newer: Index,
    newer_at: Instant,
    /// The time since which the entry after `newer` waits for its commit.
    waits_since: Option<Instant>,
}

impl Commits {
    /// Returns the indexes after a look at the leader's commit index and last index.
    fn after(known: Option<Commits>, now: Instant, commit: Index, last: Index) -> Commits {
        if let Some(known) = known.filter(|known| now.since(known.newer_at) < REPORT_LOOK_INTERVAL) {
            return known;
        }
        let waited_since = known.filter(|known| known.newer == commit).and_then(|known| known.waits_since);
        Commits {
            older: known.map_or(commit, |known| known.newer),
            newer: commit,
            newer_at: now,
            waits_since: (commit < last).then(|| waited_since.unwrap_or(now)),
        }
    }

    /// Returns the index that a peer needs not to be behind. If nothing commits, every peer has all that is committed, so the
    /// first entry that waits is the measure.
    fn needed(self, was_troubled: bool) -> Index {
        if self.waits_since.is_some_and(|since| self.newer_at.since(since) >= COMMIT_OVERDUE_AFTER) {
            self.newer.next()
        } else if was_troubled {
            self.newer
        } else {
            self.older
        }
    }
}

impl Reported {
    /// Returns whether to check for changes: always while a peer is down or behind, for this may be the last check
    /// before the region sleeps.
    fn is_due(&self, now: Instant, term: Term, epoch: Epoch) -> bool {
        self.term != term || self.epoch != epoch || self.troubled_peers.is_some() || self.check_at <= now
    }
}

impl Peer {
    /// Adds the report of this peer's region, if it leads and the report has changed.
    pub(crate) fn report(&mut self, now: Instant, changes: &mut LeadChanges) {
        // The descriptor of a peer in quarantine may be outdated.
        if !self.is_leader() || self.is_quarantined {
            return self.report_lost_leadership(changes);
        }
        let term = self.group.term();
        // A leader that is about to sleep sends its pending report now: it gets no later chance.
        let reported = self.reported.as_deref();
        let is_due =
            |epoch| self.is_asleep() || reported.is_none_or(|reported| reported.is_due(now, term, epoch));
        let Some(region) = self.region.as_ref().filter(|region| is_due(region.epoch)) else {
            return;
        };
        let region = Arc::clone(region);
        let reported = reported.filter(|reported| reported.term == term);
        let since = reported.map_or(now, |reported| reported.since);
        let known = reported.map(|reported| reported.commits);
        let commits = Commits::after(known, now, self.group.commit_index(), self.group.last().index);
        let (down_peers, pending_peers) = self.troubled_peers(now, since, commits);
        let troubled_peers = (down_peers.len() + pending_peers.len() > 0)
            .then(|| Box::new([down_peers.clone(), pending_peers.clone()]));
        let size = self.view.read(|view| view.size);
        let check_at = now + REPORT_LOOK_INTERVAL;
        if let Some(reported) = &mut self.reported
            && reported.term == term
            && reported.epoch == region.epoch
            && reported.troubled_peers == troubled_peers
            && !size.has_moved_from(reported.size)
        {
            (reported.check_at, reported.commits) = (check_at, commits);
            return;
        }
        self.reported = Some(Box::new(Reported {
            term,
            since,
            epoch: region.epoch,
            troubled_peers,
            size,
            check_at,
            commits,
        }));
        changes.leads.push(LeaderReport {
            leader: region.find_peer(self.me.id).unwrap_or(self.me),
            region: Region::clone(&region),
            term,
            down_peers,
            pending_peers,
            size,
        });
    }

    /// Reports that this peer no longer leads, if its leadership was reported.
    pub(crate) fn report_lost_leadership(&mut self, changes: &mut LeadChanges) {
        if self.reported.take().is_some() {
            changes.leads_no_longer.push(self.region_id);
        }
    }

    /// Returns an index that was committed a second or two ago.
    pub(super) fn due_index(&self) -> Index {
        self.reported.as_ref().map_or(Index(0), |reported| reported.commits.older)
    }

    /// Returns the peers that have not been heard for long, and those whose log is far behind, each in order of id. A
    /// new leader still probes for the ends of the other logs; that is no sign of trouble.
    fn troubled_peers(&self, now: Instant, since: Instant, commits: Commits) -> (Vec<PeerId>, Vec<PeerId>) {
        let status = self.group.status();
        let others = || status.peers.iter().filter(|peer| peer.id != self.me.id);
        // A leader sleeps beside a peer that lacks entries only if that peer waits, or its store gives no support.
        let is_absent = |peer: &PeerStatus| self.is_asleep() && peer.match_index < status.last.index;
        let is_down = |peer: &&PeerStatus| {
            (now.since(peer.heard_at) > PEER_DOWN_AFTER || is_absent(peer)) && !self.group.is_waiting(peer.id)
        };
        let is_new = now.since(since) < REPORT_LOOK_INTERVAL;
        let was_troubled = |id| {
            self.reported
                .iter()
                .filter_map(|it| it.troubled_peers.as_deref())
                .flatten()
                .any(|ids| ids.contains(&id))
        };
        let is_pending = |peer: &&PeerStatus| match peer.replication {
            Replication::Replicate => peer.match_index < commits.needed(was_troubled(peer.id)),
            Replication::Probe => !is_new || peer.next_index <= commits.older,
            Replication::Snapshot => true,
        };
        (
            others().filter(is_down).map(|peer| peer.id).collect(),
            others().filter(is_pending).map(|peer| peer.id).collect(),
        )
    }
}

types::prefetch! { Reported {} }
