//! The scrub: the placement leader has the peers of one region after the other hash their rows at one index, and compares the
//! digests (`docs/internals/scrub.md`). A comparison is soft state. Only its result is a row.
//!
//! - A missing digest is unknown, never equal.
//! - A peer is convicted when it is outvoted twice in a row. Any other difference is an alarm, and nothing is deleted.
//! - Copying never ends a dispute.

mod damage;
mod judge;
mod moves;
mod verdict;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use telemetry::names;
use types::{DigestCommand, Feature, Instant, PeerId, Region, RegionId, WallTime};

use super::{
    scrub_state::{Run, Scrubs, WaitingMove},
    serving::Serving,
    transact::Transaction,
};
use crate::core::{
    api::{
        Error, Result,
        protocol::Order,
        request::{Verdict, Verification, VerifyRegion},
    },
    limits::{
        GOAL_REPEAT_INTERVAL, MOVE_SCRUB_GRACE_PART, SCRUB_DEADLINE, SCRUB_PAUSE_MAX, SCRUB_SKIPS_MAX,
        VERDICT_LIFE, VERDICTS_MAX,
    },
    state::{
        directory::Replacement,
        rows::{Row, Verified},
    },
};

impl Serving {
    pub(super) fn verified_of(&self, region_id: RegionId) -> Verified {
        self.verified.get(&region_id).copied().unwrap_or_default()
    }

    /// Gives the regions of a split or a merge the worst result of those that had their keys.
    pub(super) fn inherit_verified(
        &self,
        Replacement { removed, added }: &Replacement,
        txn: &mut Transaction,
    ) {
        let gone = removed.iter().filter(|old| added.iter().all(|new| new.id != old.id));
        let rows = added.iter().map(|new| {
            let parents = removed.iter().filter(|old| old.range.overlaps(&new.range));
            let worse = |one: Verified, other: Verified| Verified {
                at: one.at.min(other.at),
                is_disputed: one.is_disputed || other.is_disputed,
                disputed_at: [one, other]
                    .iter()
                    .filter(|it| it.is_disputed)
                    .map(|it| it.disputed_at)
                    .min()
                    .unwrap_or_default(),
            };
            (new.id, parents.map(|old| self.verified_of(old.id)).reduce(worse).unwrap_or_default())
        });
        let rows = rows.chain(gone.map(|old| (old.id, Verified::default())));
        rows.filter(|(id, row)| self.verified_of(*id) != *row)
            .for_each(|(id, row)| txn.add(Row::Verified(id, row)));
    }

    /// Answers an operator who waits for a verdict.
    pub(super) fn verify(&mut self, VerifyRegion { region_id, since }: VerifyRegion) -> Result<Verification> {
        if !self.settings.cluster_version.has(Feature::Scrub) {
            return Err(Error::Invalid(
                "this needs cluster version 2: run `sheaf upgrade finalize`".to_owned(),
            ));
        }
        self.find_region(region_id).ok_or(Error::RegionNotFound(region_id))?;
        let scrubs = &mut self.soft.scrubs;
        let known = scrubs.asked.remove(&region_id).map(|(_, known)| known);
        if scrubs.asked.len() >= VERDICTS_MAX {
            return Err(Error::Busy { reason: format!("{VERDICTS_MAX} regions wait to be verified") });
        }
        let answer =
            known.filter(|known| since != WallTime(0) && known.since >= since).unwrap_or_else(|| {
                let since = self.now.wall.max(WallTime(scrubs.last_began.0 + 1));
                Verification { since, ..Verification::default() }
            });
        scrubs.asked.insert(region_id, (self.now.monotonic, answer.clone()));
        Ok(answer)
    }

    /// Ends the comparisons that are complete, and begins those that are due.
    pub(super) fn scrub(&mut self, txn: &mut Transaction) {
        if !self.settings.cluster_version.has(Feature::Scrub)
            || !self.soft.is_complete(self.now, &self.registry)
        {
            return;
        }
        let now = self.now.monotonic;
        for (region_id, run) in std::mem::take(&mut self.soft.scrubs.runs) {
            if txn.changes_region(region_id) || !self.end_run(&run, txn) {
                self.soft.scrubs.runs.insert(region_id, run);
            }
        }
        let scrubs = &mut self.soft.scrubs;
        scrubs.asked.retain(|_, (at, _)| now.since(*at) < VERDICT_LIFE);
        let asked = scrubs.asked.iter().filter(|(_, (_, answer))| answer.verdict == Verdict::Pending);
        let asked: Vec<_> = asked.map(|(id, _)| *id).collect();
        asked.into_iter().for_each(|region_id| self.begin_asked(region_id, txn));
        self.prove_other_copies(txn);
        self.compare_before_moves(txn);
        if self.soft.scrubs.repeat_at <= now {
            self.repeat(txn);
        }
        if self.soft.scrubs.count_at <= now {
            self.count_unsound();
        }
        self.pace(txn);
    }

    /// Sets the gauges for alerts.
    fn count_unsound(&mut self) {
        self.soft.scrubs.count_at = self.now.monotonic + SCRUB_PAUSE_MAX;
        let (due, rows) = (self.settings.scrub_due(self.now.wall), || {
            self.verified.iter().filter(|(id, _)| **id != RegionId::PLACEMENT)
        });
        let fresh_count = rows().filter(|(_, row)| row.at >= due).count();
        let overdue_count =
            if due == WallTime(0) { 0 } else { self.directory.regions().len().saturating_sub(fresh_count) };
        metrics::gauge!(names::PLACEMENT_OVERDUE).set(overdue_count as f64);
        metrics::gauge!(names::PLACEMENT_DISPUTED)
            .set(self.verified.values().filter(|row| row.is_disputed).count() as f64);
    }

    /// Does what is due once a second: orders may have been lost, and regions may have become healthy.
    fn repeat(&mut self, txn: &Transaction) {
        if self.soft.scrubs.repeat_at == Instant::ZERO {
            let disputed = self.verified.iter().filter(|(_, row)| row.is_disputed);
            self.soft.scrubs.wanted.extend(disputed.map(|(id, _)| *id));
        }
        self.soft.scrubs.repeat_at = self.now.monotonic + GOAL_REPEAT_INTERVAL;
        self.order_quarantines();
        self.announce_disputes();
        let running: Vec<_> = self.soft.scrubs.runs.keys().copied().collect();
        running.into_iter().for_each(|region_id| self.order_digest(region_id));
        let mut disputes = std::mem::take(&mut self.soft.scrubs.disputes);
        // An operator may have removed the wrong copy.
        let changed = disputes
            .extract_if(.., |id, (epoch, _)| self.find_region(*id).is_none_or(|it| it.epoch != *epoch));
        let changed: Vec<_> = changed.map(|(id, _)| id).collect();
        self.soft.scrubs.wanted.extend(changed);
        self.soft.scrubs.disputes = disputes;
        let mut wanted = std::mem::take(&mut self.soft.scrubs.wanted);
        wanted.retain(|id| self.find_region(*id).is_some() && !self.begin_if_healthy(*id, true, txn));
        self.soft.scrubs.wanted = wanted;
    }

    fn announce_disputes(&mut self) {
        if !self.settings.cluster_version.has(Feature::Healing) {
            return;
        }
        // A disputed region has been compared, is being compared, or waits for that.
        let Scrubs { disputes, runs, wanted, .. } = &self.soft.scrubs;
        let ids =
            disputes.keys().chain(runs.keys()).chain(wanted).filter(|id| self.verified_of(**id).is_disputed);
        let regions = ids.filter_map(|id| self.find_region(*id));
        let peers: BTreeSet<_> =
            regions.flat_map(|it| it.peers.iter().map(|peer| (peer.store_id, it.id))).collect();
        peers.into_iter().for_each(|(store_id, region_id)| self.order(store_id, Order::Dispute(region_id)));
    }

    /// Goes on with the pass, so that it visits every region once in `scrub_every`. It passes over a region that was verified in
    /// the last half of that time, so a new placement leader finds the place of the one before.
    fn pace(&mut self, txn: &Transaction) {
        let now = self.now.monotonic;
        let Some(every) = self.settings.scrub_every() else { return };
        let interval = every / u32::try_from(self.directory.regions().len() + 1).unwrap_or(u32::MAX);
        // The setting may have been lowered. Rounds come at least once a second, and no more is made up for.
        let scrubs = &mut self.soft.scrubs;
        scrubs.paced_to = scrubs.paced_to.clamp(now - GOAL_REPEAT_INTERVAL, now + interval);
        for _ in 0..SCRUB_SKIPS_MAX {
            let scrubs = &mut self.soft.scrubs;
            if scrubs.paced_to > now || scrubs.room() == 0 {
                return;
            }
            let region = scrubs.cursor.as_ref().map(|key| self.directory.find(key));
            let (region_id, end_key) =
                region.map_or((RegionId::PLACEMENT, Bytes::new()), |it| (it.id, it.range.end_key.clone()));
            let is_last = region.is_some() && end_key.is_empty();
            scrubs.cursor = Some(end_key).filter(|_| !is_last);
            let is_due =
                self.settings.unverified_for(self.verified_of(region_id).at, self.now.wall) >= every / 2;
            if is_due && self.begin_if_healthy(region_id, false, txn) {
                self.soft.scrubs.paced_to += interval;
            } else if is_last {
                self.soft.scrubs.paced_to = now + interval.min(SCRUB_PAUSE_MAX);
            }
        }
        self.soft.scrubs.paced_to = self.soft.scrubs.paced_to.max(now + interval.min(SCRUB_PAUSE_MAX));
    }

    /// Begins a comparison if all peers can take part. Returns whether it has.
    fn begin_if_healthy(&mut self, region_id: RegionId, is_urgent: bool, txn: &Transaction) -> bool {
        let Some(region) = self.find_region(region_id) else { return false };
        let is_healthy = self.soft.leader_store(region).is_some()
            && self.copies(region).check_all().is_ok()
            && !self.soft.scrubs.convicted.contains_key(&region_id);
        is_healthy && self.begin_run(region_id, is_urgent, txn)
    }

    /// Begins the comparison for which an operator waits, or tells why there is none.
    fn begin_asked(&mut self, region_id: RegionId, txn: &Transaction) {
        let Some(region) = self.find_region(region_id) else { return };
        let silent = region.peers.iter().find(|peer| !self.soft.is_live(self.now, peer.store_id));
        let unknown = |id| (Verdict::Unknown, format!("store {id} has not reported for a while"));
        match self.verdict_on_damage(region).or_else(|| silent.map(|peer| unknown(peer.store_id))) {
            Some((verdict, text)) => self.tell(region_id, WallTime(u64::MAX), verdict, text),
            None => drop(self.begin_run(region_id, true, txn)),
        }
    }

    /// Begins a comparison of all copies, unless they are changing.
    fn begin_run(&mut self, region_id: RegionId, is_urgent: bool, txn: &Transaction) -> bool {
        let region =
            self.find_region(region_id).filter(|_| self.operations.find_by_region(region_id).is_none());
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
        let scrubs = &self.soft.scrubs;
        let is_free = |region: &&Region| {
            (operation_id.is_some() || scrubs.room() > 0)
                && !scrubs.runs.contains_key(&region_id)
                && !txn.changes_region(region_id)
                && !region.configuration().is_joint()
        };
        let Some(region) = self.find_region(region_id).filter(is_free).cloned() else { return false };
        let since = scrubs.asked.get(&region_id).map(|(_, answer)| answer.since).unwrap_or_default();
        let before = self.verified_of(region_id);
        let began = self.now.wall.max(since).max(WallTime(before.at.max(before.disputed_at).0 + 1));
        let size_bytes = self.soft.size(region_id).unwrap_or_default().size_bytes;
        let time = SCRUB_DEADLINE + Duration::from_secs((size_bytes >> 20).min(1 << 20));
        let (deadline, grace_until) =
            (self.now.monotonic + time, self.now.monotonic + time / MOVE_SCRUB_GRACE_PART);
        let before_move = operation_id.map(|operation_id| WaitingMove { operation_id, grace_until });
        let scrubs = &mut self.soft.scrubs;
        scrubs.last_began = began.max(WallTime(scrubs.last_began.0 + 1));
        let command = DigestCommand { began: scrubs.last_began, is_urgent };
        scrubs.runs.insert(
            region_id,
            Run { region, members, command, deadline, before_move, digests: BTreeMap::new() },
        );
        self.order_digest(region_id);
        true
    }

    fn order_digest(&mut self, region_id: RegionId) {
        let Some(run) = self.soft.scrubs.runs.get(&region_id).filter(|run| run.digests.is_empty()) else {
            return;
        };
        if let Some(leader) = self.soft.leader_store(&run.region) {
            self.order(leader, Order::Digest(region_id, run.command));
        }
    }
}
