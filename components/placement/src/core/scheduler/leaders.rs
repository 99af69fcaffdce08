//! Balances the leaders: a store that leads at least two regions more than another voter's store hands one over, so every
//! transfer brings the two closer. If the two stores have no suitable region in common, leadership goes by way of other
//! stores, which lead as many regions as before. A store that drains, or reports that it should lead nothing now, hands over
//! all regions that another store can lead.
//!
//! Only the number of leaders counts, and no transfer adds to an overload. Bytes say little about work. Besides, a region's
//! size is its leader's estimate: a transfer would change the very measure, and balancing might never end.

use std::{cmp::Reverse, collections::BTreeMap, iter::successors};

use types::{Goal, RegionId, StoreId};

use super::{Busy, Change, ClusterView, Goals, RegionSummary, tie_break};
use crate::core::limits::transfers_running_max;

pub(super) fn balance(view: &mut ClusterView<'_>, goals: &mut Goals) {
    if are_balanced(view) {
        return;
    }
    let mut led = Led::new(view);
    while let Some(path) = find_path(view, &mut led) {
        let (before, why) = (Potential::of(view), why(view, &path));
        for Transfer { region_id, from, to } in path {
            led.regions.entry(from).or_default().retain(|at| view.regions[*at].region.id != region_id);
            led.transferees.remove(&from);
            goals.push(Change { region_id, goal: Goal::Leader(to), why: why.clone() });
            view.budget -= 1;
            view.count_transfer(from, to);
            if let Some(load) = view.busy.get(&region_id).map(Busy::of_leadership) {
                view.count_load(from, to, load);
                led.transferees.clear();
            }
        }
        debug_assert!(Potential::of(view) < before, "transfers bring two stores closer");
    }
}

fn why(view: &ClusterView<'_>, path: &[Transfer]) -> String {
    let (from, to) = (path[0].from, path[path.len() - 1].to);
    let (source, target) = (view.store(from), view.store(to));
    if source.is_leaving() {
        format!("store {from} is being drained")
    } else if source.is_unfit {
        format!("store {from} reports that it is unfit to lead")
    } else {
        format!(
            "store {from} leads {} regions, and store {to} leads {}",
            source.leader_count, target.leader_count
        )
    }
}

/// The distance of the leaders from being balanced. Leaders on stores that should lead nothing come first. Every transfer lowers
/// it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Potential {
    misplaced_count: usize,
    counts_squared: u128,
}

#[derive(Clone, Copy)]
struct Transfer {
    region_id: RegionId,
    from: StoreId,
    to: StoreId,
}

/// The regions that can be handed over, by the store that leads them.
struct Led {
    /// Their places in the view.
    regions: BTreeMap<StoreId, Vec<usize>>,
    /// The answers of [`Led::transferees`].
    transferees: BTreeMap<StoreId, BTreeMap<StoreId, (u64, RegionId)>>,
}

impl Potential {
    fn of(view: &ClusterView<'_>) -> Potential {
        let counts = |is_up: bool| {
            let stores = view.stores.values().filter(move |store| store.may_lead() == is_up);
            stores.map(|store| store.leader_count)
        };
        Potential {
            misplaced_count: counts(false).sum(),
            counts_squared: counts(true).map(|count| (count as u128).pow(2)).sum(),
        }
    }
}

impl Led {
    fn new(view: &ClusterView<'_>) -> Led {
        let mut regions: BTreeMap<StoreId, Vec<usize>> = BTreeMap::new();
        for (at, summary) in view.regions.iter().enumerate() {
            if let Some(leader) =
                summary.leader.filter(|_| summary.is_plain(|_| true) && summary.may_hand_over(view))
            {
                regions.entry(leader).or_default().push(at);
            }
        }
        // A suspected store would not get its goal, and its regions are about to elect other leaders.
        regions.retain(|id, _| !view.store(*id).is_suspected);
        Led { regions, transferees: BTreeMap::new() }
    }

    /// Returns the stores to which a store can hand over a region, each with one such region behind its rank.
    fn transferees(&mut self, view: &ClusterView<'_>, from: StoreId) -> &BTreeMap<StoreId, (u64, RegionId)> {
        self.transferees.entry(from).or_insert_with(|| {
            let mut transferees = BTreeMap::new();
            for RegionSummary { region, .. } in
                self.regions.get(&from).into_iter().flatten().map(|at| &view.regions[*at])
            {
                let others = region.peers.iter().map(|peer| peer.store_id).filter(|to| *to != from);
                for to in others.filter(|to| view.allows_transfer(region.id, from, *to)) {
                    let choice = (tie_break(view.seed, region.id, to), region.id);
                    let best = transferees.entry(to).or_insert(choice);
                    *best = choice.min(*best);
                }
            }
            transferees.retain(|to, _| view.is_transferee(from, *to));
            transferees
        })
    }
}

impl ClusterView<'_> {
    /// Returns the number of transfers that may begin.
    pub(super) fn transfer_room(&self) -> usize {
        transfers_running_max(self.stores.values().filter(|store| store.is_live()).count())
            .saturating_sub(self.transfers_running)
    }

    /// Returns whether a store may take a leadership from another one.
    pub(super) fn is_transferee(&self, from: StoreId, to: StoreId) -> bool {
        let (from, to) = (self.store(from), self.store(to));
        let stays_preferred = from.may_lead() && from.location.is_preferred;
        to.is_heard() && to.may_lead() && (to.location.is_preferred || !stays_preferred)
    }
}

/// Returns whether the leaders are balanced, without a look at the regions.
fn are_balanced(view: &ClusterView<'_>) -> bool {
    let stores = || view.stores.values();
    let is_balanced = |is_preferred| {
        let used =
            || stores().filter(|store| store.may_lead() && store.location.is_preferred == is_preferred);
        let most = used().map(|store| store.leader_count).max();
        let fewest = used().filter(|store| store.is_heard()).map(|store| store.leader_count).min();
        most.zip(fewest).is_none_or(|(most, fewest)| most < fewest + 2)
    };
    stores().all(|store| store.may_lead() || store.leader_count == 0)
        && is_balanced(true)
        && is_balanced(false)
}

/// Returns the next transfers, in order: from a store that should lead nothing or, if there is none, from the one that leads
/// most and can hand over.
fn find_path(view: &ClusterView<'_>, led: &mut Led) -> Option<Vec<Transfer>> {
    let mut sources: Vec<_> = view.stores.iter().filter(|(_, store)| store.leader_count > 0).collect();
    sources.sort_by_key(|(_, store)| (store.may_lead(), Reverse(store.leader_count)));
    sources.into_iter().find_map(|(id, _)| find_path_from(view, led, *id))
}

/// Returns the shortest way to a store that leads fewer regions; of several stores, to the one that leads fewest.
fn find_path_from(view: &ClusterView<'_>, led: &mut Led, source: StoreId) -> Option<Vec<Transfer>> {
    let steps_max = view.budget.min(view.transfer_room());
    let store = view.store(source);
    let count = |id: &StoreId| view.store(*id).leader_count;
    let is_wanted = |id: &&StoreId| !store.may_lead() || count(id) + 2 <= store.leader_count;
    if !view.stores.keys().any(|id| is_wanted(&id) && view.is_transferee(source, *id)) {
        return None;
    }
    // The last transfer on the way to each store.
    let mut steps: BTreeMap<StoreId, Transfer> = BTreeMap::new();
    let mut reached = vec![source];
    for _ in 0..steps_max {
        let mut next = Vec::new();
        for from in reached {
            for (&to, &(_, region_id)) in led.transferees(view, from) {
                if to != source && !steps.contains_key(&to) {
                    steps.insert(to, Transfer { region_id, from, to });
                    next.push(to);
                }
            }
        }
        if let Some(target) = next.iter().filter(is_wanted).min_by_key(|id| (count(id), **id)) {
            let mut path: Vec<_> =
                successors(steps.get(target), |step| steps.get(&step.from)).copied().collect();
            path.reverse();
            return Some(path);
        }
        reached = next;
    }
    None
}
