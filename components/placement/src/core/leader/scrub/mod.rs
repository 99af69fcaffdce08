//! The scrub: the comparison of a region's replicas (`docs/internals/scrub.md`).
//!
//! Raft makes logs equal, but notices no replica whose data has diverged. So the placement leader has the peers of one
//! region after the other hash their rows at one index, and compares the digests. A comparison lives in memory, and only
//! its result is a row.
//!
//! - A missing digest is unknown, never equal.
//! - A peer is convicted when it is outvoted twice in a row. Any other difference is an alarm, and nothing is deleted.
//! - Copying never ends a dispute.

mod corruption;
mod judge;
mod moves;
mod verdict;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use telemetry::names;
use types::{
    Digest, DigestCommand, Epoch, Incarnation, Index, Instant, PeerId, PeerIdentity, Region, RegionId,
    WallTime,
};

use super::{cluster::Cluster, outbox::Outbox, timers::Timers, transaction::Transaction};
use crate::core::{
    api::{
        Error, Result,
        operation::Operation,
        protocol::Order,
        request::{Verdict, Verification, VerifyRegion},
    },
    limits::{
        GOAL_REPEAT_INTERVAL, MOVE_SCRUB_GRACE_PART, SCRUB_DEADLINE, SCRUB_PAUSE_MAX, SCRUB_SKIPS_MAX,
        SCRUBS_RUNNING_MAX, VERDICT_LIFE, VERDICTS_MAX,
    },
};

/// The scrub during one event: its state, and the parts of the placement leader that it uses.
pub(super) struct Scrubber<'a> {
    pub(super) scrubs: &'a mut Scrubs,
    /// The scrub changes only the reported corruption, and the moves that it has cleared.
    pub(super) cluster: &'a mut Cluster,
    pub(super) outbox: &'a mut Outbox,
    pub(super) timers: &'a mut Timers,
}

/// The comparisons under way, their findings, and the position of the periodic pass.
#[derive(Debug, Default)]
pub(super) struct Scrubs {
    runs: BTreeMap<RegionId, Run>,
    /// The regions to compare as soon as they are healthy.
    wanted: BTreeSet<RegionId>,
    /// The peers that were outvoted in the last comparison of their region.
    suspects: BTreeMap<RegionId, PeerId>,
    /// Those that were outvoted twice, until they are removed.
    convicted: BTreeMap<RegionId, PeerId>,
    /// The corrupt peers beside which another replica has since been read whole.
    spare: BTreeSet<PeerId>,
    /// The peers of each disputed region at its last comparison, and those that took part.
    disputes: BTreeMap<RegionId, (Epoch, Vec<PeerId>)>,
    /// The regions for which operators wait, each with the time of the last request.
    asked: BTreeMap<RegionId, (Instant, Verification)>,
    /// The key of the next region of the pass; `None` for the placement group, which comes first.
    cursor: Option<Bytes>,
    /// The time up to which the pass has done its share.
    paced_to: Instant,
    /// The time at which orders are repeated.
    repeat_at: Instant,
    count_at: Instant,
    last_began: WallTime,
}

/// A comparison under way.
#[derive(Debug)]
struct Run {
    region: Region,
    /// The peers that take part: all, unless one is corrupt or a move cannot wait for it.
    members: Vec<PeerId>,
    command: DigestCommand,
    deadline: Instant,
    /// The incarnation of each peer's store at the beginning.
    incarnations: Vec<Option<Incarnation>>,
    before_move: Option<WaitingMove>,
    /// The region's peers with the learners that its move fills meanwhile; empty if it fills none.
    early_peers: Vec<PeerIdentity>,
    /// A new leader may propose the command a second time.
    digests: BTreeMap<(Index, PeerId), Digest>,
}

/// The operation that waits for a comparison.
#[derive(Clone, Copy, Debug)]
struct WaitingMove {
    operation_id: u64,
    /// The time from which it waits only for the digests of replicas that count, on fit stores.
    grace_until: Instant,
}

impl Run {
    fn awaits(&self, peer_id: PeerId) -> bool {
        self.members.contains(&peer_id) && self.digests.keys().all(|(_, id)| *id != peer_id)
    }
}

impl Scrubs {
    /// Returns the number of comparisons that may begin. Those before moves have a limit of their own, and so delay no repair.
    fn room(&self) -> usize {
        SCRUBS_RUNNING_MAX - self.runs.values().filter(|run| run.before_move.is_none()).count()
    }

    pub(super) fn compared_regions(&self) -> BTreeSet<RegionId> {
        self.runs.keys().copied().collect()
    }

    pub(super) fn want(&mut self, region_id: RegionId) {
        self.wanted.insert(region_id);
    }

    /// Returns the corrupt peers, with `true` for those that the scheduler may remove.
    pub(super) fn removable_peers(&self, cluster: &Cluster) -> BTreeMap<PeerId, bool> {
        cluster
            .reported
            .corruption
            .peers()
            .map(|it| (it.peer_id, it.is_quarantined && self.spare.contains(&it.peer_id)))
            .collect()
    }

    /// Returns whether the comparison for which an operation waits is under way.
    pub(super) fn is_comparing_for(&self, operation: &Operation) -> bool {
        let waiting = self.runs.get(&operation.region_id).and_then(|run| run.before_move);
        waiting.is_some_and(|it| it.operation_id == operation.id)
    }
}

impl Scrubber<'_> {
    /// Answers an operator who waits for a verdict.
    pub(super) fn verify(&mut self, VerifyRegion { region_id, since }: VerifyRegion) -> Result<Verification> {
        self.cluster.find_region(region_id).ok_or(Error::RegionNotFound(region_id))?;
        let scrubs = &mut self.scrubs;
        let known = scrubs.asked.remove(&region_id).map(|(_, known)| known);
        if scrubs.asked.len() >= VERDICTS_MAX {
            return Err(Error::Busy { reason: format!("{VERDICTS_MAX} regions wait to be verified") });
        }
        let answer =
            known.filter(|known| since != WallTime(0) && known.since >= since).unwrap_or_else(|| {
                let since = self.cluster.now.wall.max(WallTime(scrubs.last_began.0 + 1));
                Verification { since, ..Verification::default() }
            });
        scrubs.asked.insert(region_id, (self.cluster.now.monotonic, answer.clone()));
        Ok(answer)
    }

    /// Ends the comparisons that are complete, and begins those that are due.
    pub(super) fn step(&mut self, txn: &mut Transaction) {
        if !self.cluster.has_all_reports() {
            return;
        }
        let now = self.cluster.now.monotonic;
        for (region_id, run) in std::mem::take(&mut self.scrubs.runs) {
            if txn.changes_region(region_id) || !self.end_run(&run, txn) {
                self.scrubs.runs.insert(region_id, run);
            }
        }
        let scrubs = &mut self.scrubs;
        scrubs.asked.retain(|_, (at, _)| now.since(*at) < VERDICT_LIFE);
        let asked = scrubs.asked.iter().filter(|(_, (_, answer))| answer.verdict == Verdict::Pending);
        let asked: Vec<_> = asked.map(|(id, _)| *id).collect();
        asked.into_iter().for_each(|region_id| self.begin_asked(region_id, txn));
        self.prove_other_replicas(txn);
        self.compare_before_moves(txn);
        if self.scrubs.repeat_at <= now {
            self.repeat(txn);
        }
        if self.scrubs.count_at <= now {
            self.count_unsound();
        }
        self.pace(txn);
    }

    /// Sets the gauges for alerts.
    fn count_unsound(&mut self) {
        self.scrubs.count_at = self.cluster.now.monotonic + SCRUB_PAUSE_MAX;
        let (due, rows) = (self.cluster.settings.scrub_due(self.cluster.now.wall), || {
            self.cluster.verified.iter().filter(|(id, _)| **id != RegionId::PLACEMENT)
        });
        let fresh_count = rows().filter(|(_, row)| row.at >= due).count();
        let overdue_count = if due == WallTime(0) {
            0
        } else {
            self.cluster.directory.regions().len().saturating_sub(fresh_count)
        };
        metrics::gauge!(names::PLACEMENT_OVERDUE).set(overdue_count as f64);
        metrics::gauge!(names::PLACEMENT_DISPUTED).set(self.cluster.disputed_regions().count() as f64);
    }

    /// Does what is due once a second: orders may have been lost, and regions may have become healthy.
    fn repeat(&mut self, txn: &Transaction) {
        if self.scrubs.repeat_at == Instant::ZERO {
            self.scrubs.wanted.extend(self.cluster.disputed_regions());
        }
        self.scrubs.repeat_at = self.cluster.now.monotonic + GOAL_REPEAT_INTERVAL;
        self.order_quarantines();
        self.announce_disputes();
        let running: Vec<_> = self.scrubs.runs.keys().copied().collect();
        running.into_iter().for_each(|region_id| self.order_digest(region_id));
        // An operator may have removed the wrong replica.
        let changed = self.scrubs.disputes.extract_if(.., |id, (epoch, _)| {
            self.cluster.find_region(*id).is_none_or(|it| it.epoch != *epoch)
        });
        self.scrubs.wanted.extend(changed.map(|(id, _)| id));
        let mut wanted = std::mem::take(&mut self.scrubs.wanted);
        wanted.retain(|id| self.cluster.find_region(*id).is_some() && !self.begin_if_healthy(*id, true, txn));
        self.scrubs.wanted = wanted;
    }

    fn announce_disputes(&mut self) {
        // A disputed region has been compared, is being compared, or waits for that.
        let Scrubs { disputes, runs, wanted, .. } = &self.scrubs;
        let ids = disputes
            .keys()
            .chain(runs.keys())
            .chain(wanted)
            .filter(|id| self.cluster.verified_of(**id).is_disputed);
        let regions = ids.filter_map(|id| self.cluster.find_region(*id));
        let peers: BTreeSet<_> =
            regions.flat_map(|it| it.peers.iter().map(|peer| (peer.store_id, it.id))).collect();
        peers
            .into_iter()
            .for_each(|(store_id, region_id)| self.outbox.order(store_id, Order::Dispute(region_id)));
    }

    /// Goes on with the pass, so that it visits every region once in `scrub_every`. It passes over a region that was verified in
    /// the last half of that time, so a new placement leader finds the place of the one before.
    fn pace(&mut self, txn: &Transaction) {
        let now = self.cluster.now.monotonic;
        let Some(every) = self.cluster.settings.scrub_every() else { return };
        let interval = every / u32::try_from(self.cluster.directory.regions().len() + 1).unwrap_or(u32::MAX);
        // The setting may have been lowered. Rounds come at least once a second, and no more is made up for.
        let scrubs = &mut self.scrubs;
        scrubs.paced_to = scrubs.paced_to.clamp(now - GOAL_REPEAT_INTERVAL, now + interval);
        for _ in 0..SCRUB_SKIPS_MAX {
            let scrubs = &mut self.scrubs;
            if scrubs.paced_to > now || scrubs.room() == 0 {
                return;
            }
            let region = scrubs.cursor.as_ref().map(|key| self.cluster.directory.find(key));
            let (region_id, end_key) =
                region.map_or((RegionId::PLACEMENT, Bytes::new()), |it| (it.id, it.range.end_key.clone()));
            let is_last = region.is_some() && end_key.is_empty();
            scrubs.cursor = Some(end_key).filter(|_| !is_last);
            let is_due = self
                .cluster
                .settings
                .unverified_for(self.cluster.verified_of(region_id).at, self.cluster.now.wall)
                >= every / 2;
            if is_due && self.begin_if_healthy(region_id, false, txn) {
                self.scrubs.paced_to += interval;
            } else if is_last {
                self.scrubs.paced_to = now + interval.min(SCRUB_PAUSE_MAX);
            }
        }
        self.scrubs.paced_to = self.scrubs.paced_to.max(now + interval.min(SCRUB_PAUSE_MAX));
    }

    /// Begins a comparison if all peers can take part. Returns whether it has.
    fn begin_if_healthy(&mut self, region_id: RegionId, is_urgent: bool, txn: &Transaction) -> bool {
        let Some(region) = self.cluster.find_region(region_id) else { return false };
        let is_healthy = self.cluster.reported.leader_store(region).is_some()
            && self.cluster.replicas(region).check_all().is_ok()
            && !self.scrubs.convicted.contains_key(&region_id);
        is_healthy && self.begin_run(region_id, is_urgent, txn)
    }

    /// Begins the comparison for which an operator waits, or tells why there is none.
    fn begin_asked(&mut self, region_id: RegionId, txn: &Transaction) {
        let Some(region) = self.cluster.find_region(region_id) else { return };
        let silent = region.peers.iter().find(|peer| !self.cluster.is_live(peer.store_id));
        let unknown = |id| (Verdict::Unknown, format!("store {id} has not reported for a while"));
        match self.verdict_on_corruption(region).or_else(|| silent.map(|peer| unknown(peer.store_id))) {
            Some((verdict, text)) => self.tell(region_id, WallTime(u64::MAX), verdict, text),
            None => drop(self.begin_run(region_id, true, txn)),
        }
    }

    /// Begins a comparison of all replicas, unless they are changing.
    fn begin_run(&mut self, region_id: RegionId, is_urgent: bool, txn: &Transaction) -> bool {
        let region = self.cluster.find_region(region_id);
        let region = region.filter(|_| self.cluster.operations.find_by_region(region_id).is_none());
        let members = region.map(|region| region.peers.iter().map(|peer| peer.id).collect());
        members.is_some_and(|members| self.begin_run_of(region_id, members, is_urgent, None, txn))
    }

    fn begin_run_of(
        &mut self,
        region_id: RegionId,
        members: Vec<PeerId>,
        is_urgent: bool,
        operation_id: Option<u64>,
        txn: &Transaction,
    ) -> bool {
        let scrubs = &self.scrubs;
        let is_free = |region: &&Region| {
            (operation_id.is_some() || scrubs.room() > 0)
                && !scrubs.runs.contains_key(&region_id)
                && !txn.changes_region(region_id)
                && !region.is_joint()
        };
        let Some(region) = self.cluster.find_region(region_id).filter(is_free).cloned() else { return false };
        let since = scrubs.asked.get(&region_id).map(|(_, answer)| answer.since).unwrap_or_default();
        let before = self.cluster.verified_of(region_id);
        let began =
            self.cluster.now.wall.max(since).max(WallTime(before.equal_at().max(before.disputed_at).0 + 1));
        let size_bytes = self.cluster.reported.size(region_id).unwrap_or_default().size_bytes;
        let time = SCRUB_DEADLINE + Duration::from_secs((size_bytes >> 20).min(1 << 20));
        let (deadline, grace_until) =
            (self.cluster.now.monotonic + time, self.cluster.now.monotonic + time / MOVE_SCRUB_GRACE_PART);
        let before_move = operation_id.map(|operation_id| WaitingMove { operation_id, grace_until });
        let incarnations = self.incarnations_of(&region);
        let skips_files = operation_id.is_some_and(|id| self.may_skip_files(id, &region, &members));
        let scrubs = &mut self.scrubs;
        scrubs.last_began = began.max(WallTime(scrubs.last_began.0 + 1));
        let command = DigestCommand { began: scrubs.last_began, is_urgent, skips_files };
        scrubs.runs.insert(
            region_id,
            Run {
                region,
                members,
                command,
                deadline,
                incarnations,
                before_move,
                early_peers: Vec::new(),
                digests: BTreeMap::new(),
            },
        );
        self.order_digest(region_id);
        true
    }

    fn incarnations_of(&self, region: &Region) -> Vec<Option<Incarnation>> {
        region.peers.iter().map(|peer| Some(self.cluster.registry.find(peer.store_id)?.incarnation)).collect()
    }

    /// Returns whether a store has restarted before it has sent its digest, which is then lost.
    fn has_lost_digest(&self, run: &Run) -> bool {
        let pairs = self.incarnations_of(&run.region).into_iter().zip(&run.incarnations);
        run.region.peers.iter().zip(pairs).any(|(peer, (now, before))| now != *before && run.awaits(peer.id))
    }

    fn order_digest(&mut self, region_id: RegionId) {
        let Some(run) = self.scrubs.runs.get(&region_id).filter(|run| run.digests.is_empty()) else {
            return;
        };
        if let Some(leader) = self.cluster.reported.leader_store(&run.region) {
            self.outbox.order(leader, Order::Digest(region_id, run.command));
        }
    }
}
