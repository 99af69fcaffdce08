//! Spreads requests: busy leaders and peers leave a store that has had far more than the mean load for some seconds.
//!
//! - A store's *excess* is its load beyond a level a little above the mean. Every move here lowers the sum of the squared
//!   excesses, and only a lack of space raises it. So under steady load the moves end.
//! - A leadership may follow a burst. A replica moves only if the store's overload and the region's load have both lasted much
//!   longer than the move takes. A split waits too if some store lacks the region, because balancing then moves its new replicas.
//! - A region is split only if no whole region's move helps, and that of a part would. Parts have a least load, so the splits
//!   end too.

use std::{cmp::Reverse, time::Duration};

use types::{Balance, Goal, PeerIdentity, RegionId, StoreId};

use super::{Change, ClusterView, Plan, RegionSummary, StoreSummary, locality::exchanged, repair::voters_of};
use crate::core::{
    api::protocol::Spread,
    limits::{
        HOT_KEY_BYTES_SHOWN, LOAD_LEVEL_PERCENT, LOAD_MARGIN_PERCENT, LOAD_MOVE_BYTES_PER_SECOND,
        LOAD_MOVE_TIME, MEAN_LOAD_MIN, OVERLOAD_PERCENT, OVERLOAD_TIME,
    },
};

/// The requests to a region in a second. Its leader has them all, and a follower half of the work of each write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Busy {
    pub read_rate: u64,
    pub write_rate: u64,
    /// [`Spread::Unknown`] until the region has been busy for a while.
    pub spread: Spread,
    /// True if its split has been ordered.
    pub is_splitting: bool,
    /// The time for which the region has been busy on its present stores.
    pub lasted: Duration,
}

/// A way to take load from a store.
#[derive(Clone, Copy)]
struct Shift<'a> {
    summary: RegionSummary<'a>,
    to: StoreId,
    load: u64,
    /// True if a peer moves, and false if only the leadership does.
    is_move: bool,
}

impl Busy {
    fn of_leader(&self) -> u64 {
        self.read_rate + self.write_rate
    }

    pub(super) fn of_follower(&self) -> u64 {
        self.write_rate / 2
    }

    pub(super) fn of_leadership(&self) -> u64 {
        self.of_leader() - self.of_follower()
    }

    /// Returns the load of one of the region's peers.
    pub(crate) fn of_peer(&self, peer: &PeerIdentity, leader: Option<StoreId>) -> u64 {
        if leader == Some(peer.store_id) { self.of_leader() } else { self.of_follower() }
    }
}

/// Finds the mean load, and the stores that have too much.
pub(super) fn measure(view: &mut ClusterView<'_>, plan: &mut Plan) {
    let stores = || view.stores.iter().filter(|(_, store)| store.takes_part());
    let sum: u64 = stores().map(|(_, store)| store.load).sum();
    let mean_load = MEAN_LOAD_MIN.max(sum / stores().count().max(1) as u64);
    plan.overloaded =
        stores().filter(|(_, it)| it.load * 100 > mean_load * OVERLOAD_PERCENT).map(|(id, _)| *id).collect();
    view.mean_load = mean_load;
}

pub(super) fn spread(view: &mut ClusterView<'_>, plan: &mut Plan) {
    let mut sources: Vec<_> = plan
        .overloaded
        .iter()
        .copied()
        .filter(|id| view.store(*id).overloaded_for >= OVERLOAD_TIME)
        .collect();
    if sources.is_empty() {
        return;
    }
    sources.sort_by_key(|id| Reverse(view.store(*id).load));
    let is_busy = |summary: &&RegionSummary<'_>| {
        view.busy.contains_key(&summary.region.id) && summary.is_plain(|id| view.store(id).is_heard())
    };
    let mut regions: Vec<_> = view.regions.iter().filter(is_busy).copied().collect();
    let first = plan.goals.len();
    for from in sources {
        let shifts = find_shifts(view, &regions, from);
        if !shifts.iter().any(|shift| view.helps(from, shift.to, shift.load)) {
            divide(view, &regions, &shifts, from, plan);
        } else if view.balancing.has(Balance::Load) {
            relieve(view, &mut regions, from, plan);
        }
    }
    let changed = &plan.goals[first..];
    view.regions.retain(|summary| changed.iter().all(|change| change.region_id != summary.region.id));
}

/// Takes load from a store while that helps. Transfers come first: they copy nothing.
fn relieve(view: &mut ClusterView<'_>, regions: &mut Vec<RegionSummary<'_>>, from: StoreId, plan: &mut Plan) {
    while view.budget > 0 && view.excess(view.store(from).load) > 0 {
        let is_possible = |shift: &Shift<'_>| match shift.is_move {
            true => view.store(from).may_give() && view.store(shift.to).may_get(),
            false => view.transfer_room() > 0,
        };
        let gain = |shift: &Shift<'_>| {
            u128::from(shift.load)
                * u128::from(view.store(from).load - view.store(shift.to).load - shift.load)
        };
        let shifts =
            find_shifts(view, regions, from).into_iter().filter(|it| view.helps(from, it.to, it.load));
        let Some(shift) = shifts.filter(is_possible).max_by_key(|shift| (!shift.is_move, gain(shift))) else {
            return;
        };
        let Shift { summary: RegionSummary { region, leader, size_bytes, .. }, to, load, is_move } = shift;
        let why = format!(
            "{}, and store {to} has {}; this takes {load} from it",
            view.overload(from),
            view.store(to).load
        );
        let mut peers = Vec::new();
        if is_move {
            peers = Goal::on_stores(region, &exchanged(&voters_of(region), from, to), &[]).peers().to_vec();
            view.count_peer_move(from, to, size_bytes.unwrap_or(0));
        }
        let next_leader = (leader == Some(from)).then_some(to);
        next_leader.into_iter().for_each(|to| view.count_transfer(from, to));
        view.count_load(from, to, load);
        view.budget -= 1;
        plan.goals.push(Change::new(region, Goal::new(peers, next_leader), why));
        regions.retain(|other| other.region.id != region.id);
    }
}

/// Returns, for each busy region on a store, the transfer and the move to the idlest store that may take it.
fn find_shifts<'a>(view: &ClusterView<'_>, regions: &[RegionSummary<'a>], from: StoreId) -> Vec<Shift<'a>> {
    let idler =
        view.stores.iter().filter(|(_, store)| store.takes_part() && store.load < view.store(from).load);
    let mut targets: Vec<(&StoreId, &StoreSummary)> = idler.collect();
    targets.sort_by_key(|(_, store)| (store.load, store.fullness()));
    let mut shifts = Vec::new();
    for summary in regions.iter().copied() {
        let Some(peer) = summary.region.find_peer_on(from) else { continue };
        let (busy, voters, is_led) =
            (&view.busy[&summary.region.id], voters_of(summary.region), summary.leader == Some(from));
        if is_led && !summary.may_hand_over(view) {
            continue;
        }
        let mut transferees =
            targets.iter().filter(|(to, _)| is_led && voters.contains(to) && view.is_transferee(from, **to));
        shifts.extend(transferees.next().map(|(to, _)| Shift {
            summary,
            to: **to,
            load: busy.of_leadership(),
            is_move: false,
        }));
        let copy_time = Duration::from_secs(summary.size_bytes.unwrap_or(0) / LOAD_MOVE_BYTES_PER_SECOND);
        if view.time_under_load(&summary, from) < LOAD_MOVE_TIME + copy_time {
            continue;
        }
        let may_take = |(to, store): &&(&StoreId, &StoreSummary)| {
            summary.may_leave(from)
                && store.is_target_for(&summary)
                && !voters.contains(to)
                && (!is_led || view.is_transferee(from, **to))
                && view.keeps_apart(&voters, from, **to)
        };
        let load = busy.of_peer(&peer, summary.leader);
        shifts.extend(targets.iter().find(may_take).map(|(to, _)| Shift {
            summary,
            to: **to,
            load,
            is_move: true,
        }));
    }
    shifts
}

/// Splits the busiest region of a store whose part could move, and names load that no split divides.
fn divide(
    view: &mut ClusterView<'_>,
    regions: &[RegionSummary<'_>],
    shifts: &[Shift<'_>],
    from: StoreId,
    plan: &mut Plan,
) {
    let here = || regions.iter().filter(|it| it.region.find_peer_on(from).is_some());
    let led = here().filter(|it| it.leader == Some(from)).map(|it| (it.region.id, &view.busy[&it.region.id]));
    if let Some((region_id, busy)) = led.max_by_key(|(_, busy)| busy.of_leader()) {
        let target = match &busy.spread {
            Spread::OneKey(key) => Some(format!(
                "mostly to the key \"{}\"",
                key[..key.len().min(HOT_KEY_BYTES_SHOWN)].escape_ascii()
            )),
            Spread::Ascending => Some("to ascending keys".to_owned()),
            Spread::Unknown | Spread::Middle(_) => None,
        };
        let rate = busy.of_leader();
        let text =
            |target| format!("{}; {rate} of them go {target} in region {region_id}", view.overload(from));
        plan.hot_spots.extend(target.map(|target| (from, text(target))));
    }
    if !view.balancing.has(Balance::Splits) || here().any(|it| view.busy[&it.region.id].is_splitting) {
        return;
    }
    let is_worth_it =
        |shift: &&Shift<'_>| shift.load >= view.margin() && view.helps(from, shift.to, shift.load / 4);
    let store_count = view.stores.values().filter(|store| store.takes_part()).count();
    let is_due = |shift: &&Shift<'_>| {
        store_count <= shift.summary.region.peers.len()
            || view.time_under_load(&shift.summary, from) >= LOAD_MOVE_TIME
    };
    let divisible = shifts.iter().filter(is_worth_it).filter(is_due).filter_map(|shift| {
        let busy = &view.busy[&shift.summary.region.id];
        let Spread::Middle(key) = &busy.spread else { return None };
        Some((busy.of_leader(), shift.summary.region.id, key.clone()))
    });
    if let Some((rate, region_id, key)) = divisible.max() {
        plan.splits.push((
            region_id,
            key,
            format!("it has {rate} requests a second, and {}", view.overload(from)),
        ));
        view.busy.entry(region_id).or_default().is_splitting = true;
    }
}

impl ClusterView<'_> {
    fn excess(&self, load: u64) -> u128 {
        load.saturating_sub(self.mean_load * LOAD_LEVEL_PERCENT / 100).into()
    }

    /// Returns the time for which a busy region has been part of a store's overload.
    fn time_under_load(&self, summary: &RegionSummary<'_>, id: StoreId) -> Duration {
        self.busy[&summary.region.id].lasted.min(self.store(id).overloaded_for)
    }

    fn margin(&self) -> u64 {
        self.mean_load * LOAD_MARGIN_PERCENT / 100
    }

    /// Returns whether a shift leaves its receiver clearly below what the overloaded store has now.
    fn helps(&self, from: StoreId, to: StoreId, load: u64) -> bool {
        load > 0 && self.store(to).load + load + self.margin() <= self.store(from).load
    }

    fn overload(&self, id: StoreId) -> String {
        let load = self.store(id).load;
        let sum: u64 = self.stores.values().filter(|it| it.takes_part()).map(|it| it.load).sum();
        let count = self.stores.values().filter(|it| it.takes_part()).count().max(1);
        format!("store {id} has {load} requests a second against a mean of {}", sum / count as u64)
    }

    fn allows(&self, from: StoreId, to: StoreId, load: u64) -> bool {
        let (from, to) = (self.store(from).load, self.store(to).load);
        let squares = |loads: [u64; 2]| loads.map(|load| self.excess(load).pow(2)).iter().sum::<u128>();
        squares([from.saturating_sub(load), to + load]) <= squares([from, to])
    }

    /// Returns whether other balancing may move a voter. Any voter may take over from a leader that moves.
    pub(super) fn allows_move(&self, summary: &RegionSummary<'_>, from: StoreId, to: StoreId) -> bool {
        let Some(busy) = self.busy.get(&summary.region.id).filter(|_| self.balancing.has(Balance::Load))
        else {
            return true;
        };
        let may_lead = |peer: &PeerIdentity| {
            let next_leader = if peer.store_id == from { to } else { peer.store_id };
            self.excess(self.store(next_leader).load + busy.of_leader()) == 0
        };
        self.allows(from, to, busy.of_follower())
            && (summary.leader != Some(from) || summary.region.peers.iter().all(may_lead))
    }

    /// Returns whether other balancing may hand over a leadership.
    pub(super) fn allows_transfer(&self, region_id: RegionId, from: StoreId, to: StoreId) -> bool {
        self.busy.get(&region_id).is_none_or(|busy| {
            !self.balancing.has(Balance::Load)
                || !self.store(from).may_lead()
                || self.allows(from, to, busy.of_leadership())
        })
    }

    pub(super) fn count_load(&mut self, from: StoreId, to: StoreId, load: u64) {
        self.stores.get_mut(&from).into_iter().for_each(|store| store.load = store.load.saturating_sub(load));
        self.stores.get_mut(&to).into_iter().for_each(|store| store.load += load);
    }
}
