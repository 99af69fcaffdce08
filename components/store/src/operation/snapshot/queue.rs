//! The snapshots that wait to be sent, and their order.
//!
//! A store that has no capacity for one snapshot has none for the next either. So such a refusal pauses all snapshots to that store,
//! and the waiting regions cost nothing in the meantime.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use types::{Instant, RegionId, StoreId};

use crate::{
    limits::{SNAPSHOT_PAUSE_MAX, SNAPSHOT_PAUSE_MIN},
    mail::Wanted,
};

// The refusals that concern the whole store. Senders recognise them by their texts, which every release must keep.
pub(super) const DISK_FULL: &str = "the disk is full";
pub(super) const COMPACTING: &str = "compactions are behind";
pub(super) const NOT_INSTALLED: &str = "earlier snapshots are not installed yet";
pub(super) const TOO_MANY: &str = "too many snapshots are being received";

/// Returns whether a refusal is one of a header, by a store that will soon have capacity again.
pub(super) fn is_busy(reason: &str) -> bool {
    [COMPACTING, NOT_INSTALLED, TOO_MANY].contains(&reason)
}

#[derive(Default)]
pub(super) struct Queue {
    wanted: VecDeque<Wanted>,
    /// The end of each running pause.
    paused_until: BTreeMap<StoreId, Instant>,
    /// The last pause of each store that has accepted no snapshot since.
    pauses: BTreeMap<StoreId, Duration>,
}

impl Queue {
    /// Adds a request. It replaces that of an earlier term, so a long pause does not let the queue grow.
    pub(super) fn push(&mut self, wanted: Wanted) {
        match self.find(&wanted) {
            Some(at) => self.wanted[at] = wanted,
            None => self.wanted.push_back(wanted),
        }
    }

    /// Returns a request to the head of the queue, for its store was busy. If Raft had to ask again, an awaited snapshot could lose
    /// its turn to every other one.
    pub(super) fn put_back(&mut self, wanted: Wanted) {
        let newer = self.find(&wanted).and_then(|at| self.wanted.remove(at));
        self.wanted.push_front(newer.unwrap_or(wanted));
    }

    fn find(&self, like: &Wanted) -> Option<usize> {
        self.wanted.iter().position(|it| (it.region_id, it.to.store_id) == (like.region_id, like.to.store_id))
    }

    pub(super) fn put_first(&mut self, regions: &BTreeSet<RegionId>) {
        self.wanted.make_contiguous().sort_by_key(|it| !regions.contains(&it.region_id));
    }

    /// Takes the first request for the store that receives the fewest snapshots, so that a store that does not answer
    /// delays the others as little as possible. Repairs pass moves.
    pub(super) fn take_fairest(
        &mut self,
        has_place: impl Fn(&Wanted) -> bool,
        sending_count: impl Fn(StoreId) -> usize,
    ) -> Option<Wanted> {
        let (at, _) = self
            .unpaused()
            .filter(|(_, it)| has_place(it))
            .min_by_key(|(at, it)| (sending_count(it.to.store_id), !it.is_repair, *at))?;
        self.wanted.remove(at)
    }

    /// Returns whether a repair waits only for the end of another transfer.
    pub(super) fn has_repair(&self) -> bool {
        self.unpaused().any(|(_, it)| it.is_repair)
    }

    fn unpaused(&self) -> impl Iterator<Item = (usize, &Wanted)> {
        self.wanted.iter().enumerate().filter(|(_, it)| !self.paused_until.contains_key(&it.to.store_id))
    }

    pub(super) fn on_sent(&mut self, to: StoreId) {
        self.pauses.remove(&to);
        self.paused_until.remove(&to);
    }

    pub(super) fn on_refused(&mut self, now: Instant, to: StoreId, reason: &str) {
        if reason == DISK_FULL || is_busy(reason) {
            let pause = self.pauses.entry(to).or_default();
            *pause = (*pause * 2).clamp(SNAPSHOT_PAUSE_MIN, SNAPSHOT_PAUSE_MAX);
            self.paused_until.insert(to, now + *pause);
        }
    }

    /// Ends the pauses that are over. That of a store lasts while its heartbeats say that it is full.
    pub(super) fn end_pauses(&mut self, now: Instant, is_full: impl Fn(StoreId) -> bool) {
        self.paused_until.retain(|store, until| {
            if *until <= now && is_full(*store) {
                *until = now + SNAPSHOT_PAUSE_MAX / 4;
            }
            now < *until
        });
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.paused_until.values().copied().min()
    }
}
