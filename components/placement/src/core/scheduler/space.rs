//! Gives each store a share that follows the size of its disk, and moves peers from a disk that runs out of room.
//!
//! Sizes decide the shares, because they do not change. Free space comes back late, and other programs use it too, so it only
//! tells when a store is worse off than the others. Such a store first gets no more peers, and then loses one at a time.
//!
//! Both rules count the moves that the reports do not show yet, each to its safe side. A store gets a peer only if it has room after
//! all arrivals, and loses one only if it lacks room after all departures.

use std::cmp::Reverse;

use types::{Balance, StoreId};

use super::{
    ClusterView, Goals,
    movable::{Movable, Move},
};
use crate::core::limits::{DISK_SHORT_BELOW_PERCENT, DISK_TIGHT_BELOW_PERCENT, DISKS_ALIKE_PERCENT};

/// The weight of the largest disk.
pub(super) const WEIGHT_MAX: u64 = 1 << 12;

/// The disk of a store, without its reserve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Disk {
    /// Zero: unknown.
    size_bytes: u64,
    free_bytes: u64,
    /// The bytes of peers that are on their way, or have just moved.
    arriving_bytes: u64,
    leaving_bytes: u64,
    /// [`WEIGHT_MAX`] less the weight.
    handicap: u64,
    /// The free part of all disks together.
    usual_free_percent: u64,
}

impl Disk {
    pub(crate) fn new(size_bytes: u64, free_bytes: u64) -> Disk {
        Disk { size_bytes, free_bytes, ..Disk::default() }
    }

    pub(crate) fn count_arrival(&mut self, size_bytes: u64) {
        self.arriving_bytes = self.arriving_bytes.saturating_add(size_bytes);
    }

    pub(crate) fn count_departure(&mut self, size_bytes: u64) {
        self.leaving_bytes = self.leaving_bytes.saturating_add(size_bytes);
    }

    /// Returns the number to which the store's share is proportional, at least 1.
    pub(super) fn weight(&self) -> u64 {
        WEIGHT_MAX - self.handicap
    }

    /// Returns whether balancing brings the store no more peers.
    pub(super) fn is_tight(&self) -> bool {
        !self.has_room_for(0)
    }

    pub(super) fn has_room_for(&self, size_bytes: u64) -> bool {
        let free_bytes = self.free_bytes.saturating_sub(self.arriving_bytes).saturating_sub(size_bytes);
        percent(free_bytes.into(), self.size_bytes.into())
            >= DISK_TIGHT_BELOW_PERCENT.min(self.usual_free_percent * 3 / 4)
    }

    fn is_short(&self) -> bool {
        let free_bytes = self.free_bytes.saturating_add(self.leaving_bytes);
        percent(free_bytes.into(), self.size_bytes.into())
            < DISK_SHORT_BELOW_PERCENT.min(self.usual_free_percent / 2)
    }

    fn free_percent(&self) -> u64 {
        percent(self.free_bytes.into(), self.size_bytes.into())
    }

    /// Returns the size, if the store's share is not the whole one, as an addition to a sentence.
    pub(super) fn remark(&self) -> String {
        match self.handicap {
            0 => String::new(),
            _ => {
                format!(" on a disk of {} % of the largest", percent(self.weight().into(), WEIGHT_MAX.into()))
            }
        }
    }
}

fn percent(part: u128, whole: u128) -> u64 {
    (part * 100).checked_div(whole).map_or(100, |percent| u64::try_from(percent).unwrap_or(100))
}

/// Compares the disks. Those of nearly the same size get the same weight.
pub(super) fn weigh(view: &mut ClusterView<'_>) {
    if !view.balancing.has(Balance::Space) {
        return;
    }
    let known = view.stores.values_mut().filter(|store| store.is_up() && store.disk.size_bytes > 0);
    let mut disks: Vec<&mut Disk> = known.map(|store| &mut store.disk).collect();
    disks.sort_by_key(|disk| Reverse(disk.size_bytes));
    let sum = |of: fn(&Disk) -> u64| disks.iter().map(|disk| u128::from(of(disk))).sum::<u128>();
    let usual_free_percent = percent(sum(|disk| disk.free_bytes), sum(|disk| disk.size_bytes));
    let largest_bytes = disks.first().map_or(1, |disk| u128::from(disk.size_bytes));
    let mut alike_bytes = largest_bytes;
    for disk in disks {
        if percent(disk.size_bytes.into(), alike_bytes) < DISKS_ALIKE_PERCENT {
            alike_bytes = disk.size_bytes.into();
        }
        let weight =
            u64::try_from(alike_bytes * u128::from(WEIGHT_MAX) / largest_bytes).unwrap_or(WEIGHT_MAX);
        *disk = Disk { handicap: WEIGHT_MAX - weight.max(1), usual_free_percent, ..*disk };
    }
}

/// Returns whether no store has to lose peers.
pub(super) fn has_room(view: &ClusterView<'_>) -> bool {
    !view.stores.values().any(|store| store.disk.is_short())
}

/// Moves the largest region that can move from each store that is short of room.
pub(super) fn relieve<'a>(view: &mut ClusterView<'a>, movable: &mut Movable<'a>, goals: &mut Goals) {
    let short =
        view.stores.iter().filter(|(_, it)| it.disk.is_short() && it.takes_part() && it.leaving_count == 0);
    for from in short.map(|(id, _)| *id).collect::<Vec<_>>() {
        let Some(change) = find_move(view, movable, from).filter(|_| view.budget > 0) else { continue };
        let [free, other] = [from, change.to].map(|id| view.store(id).disk.free_percent());
        let why = format!(
            "the disk of store {from} has {free} % free, and that of store {} has {other} %",
            change.to
        );
        movable.add_move(view, goals, change, why);
    }
}

fn find_move<'a>(view: &ClusterView<'_>, movable: &Movable<'a>, from: StoreId) -> Option<Move<'a>> {
    view.by_share(1, |store| store.is_target() && store.may_get()).into_iter().find_map(|(_, to)| {
        let fitting = movable.keeping_apart(view, from, to);
        fitting.max_by_key(|summary| summary.size_bytes).map(|summary| Move { summary: *summary, from, to })
    })
}
