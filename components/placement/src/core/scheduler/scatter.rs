//! Spreads the regions that a request names over the stores, within their group: every store gets the same number of peers,
//! and of leaders, of the group's regions.
//!
//! - Regions are looked at one after the other. A voter moves from the store with the most peers of the group to the one with
//!   the fewest, if that brings the two closer, and leadership likewise. So a repeated request changes nothing.
//! - Only healthy regions with voters on live stores move. Others are repaired first: they have to wait, as do regions for
//!   which the limits of levelling leave no room.

use std::collections::{BTreeMap, BTreeSet};

use types::{Goal, PeerRole, RegionId, StoreId, StoreState};

use super::{Goals, Picture, RegionSummary, StoreSummary, movable::takes_part, tie_break};
use crate::core::limits::{OPERATIONS_PER_SOURCE_MAX, TRANSFERS_RUNNING_MAX};

/// Regions of one group that are scattered together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Scatter {
    /// The regions that may move.
    pub region_ids: BTreeSet<RegionId>,
    /// The share of each store in the group's other regions.
    pub others: BTreeMap<StoreId, Tally>,
}

/// The share of a store in a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub peer_count: usize,
    pub leader_count: usize,
}

/// The decision about a region to scatter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ScatterOutcome {
    /// The region is where it should be.
    Settled,
    /// Its change begins now.
    Moving,
    /// The region cannot move now.
    Later,
}

/// The stores of a region's voters, and of its leader.
#[derive(Debug, PartialEq, Eq)]
struct Seat {
    /// Ascending.
    voters: Vec<StoreId>,
    leader: Option<StoreId>,
}

pub(super) fn scatter(
    picture: &mut Picture<'_>,
    asked: Scatter,
    goals: &mut Goals,
) -> BTreeMap<RegionId, ScatterOutcome> {
    let Scatter { region_ids, others: mut tallies } = asked;
    let mut outcomes = BTreeMap::new();
    let regions = std::mem::take(&mut picture.regions);
    let is_asked = |summary: &RegionSummary<'_>| region_ids.contains(&summary.region.id);
    for summary in regions.iter().filter(|summary| is_asked(summary)) {
        Seat::of(summary).count(&mut tallies, |count| count + 1);
    }
    for summary in regions {
        if !is_asked(&summary) {
            picture.regions.push(summary);
            continue;
        }
        let (id, present) = (summary.region.id, Seat::of(&summary));
        present.count(&mut tallies, |count| count.saturating_sub(1));
        let better = is_ready(picture, &summary).then(|| present.improved(picture, &tallies, id));
        let outcome = match &better {
            None => ScatterOutcome::Later,
            Some(better) if *better == present => ScatterOutcome::Settled,
            Some(better) if !picture.has_room(&present, better) => ScatterOutcome::Later,
            Some(_) => ScatterOutcome::Moving,
        };
        outcomes.insert(id, outcome);
        match better.filter(|_| outcome == ScatterOutcome::Moving) {
            Some(better) => {
                picture.count_move(&present, &better, summary.size_bytes.unwrap_or(0));
                better.count(&mut tallies, |count| count + 1);
                let goal = Goal::on_stores(summary.region, &better.voters, &[]);
                goals.push((id, Goal { leader: better.leader, ..goal }));
            }
            // The other schedulers may move a region that stays here.
            None => {
                present.count(&mut tallies, |count| count + 1);
                picture.regions.push(summary);
            }
        }
    }
    outcomes
}

/// Returns whether a region can move: it is healthy, and has only voters, on live stores that stay.
fn is_ready(picture: &Picture<'_>, summary: &RegionSummary<'_>) -> bool {
    let stays =
        |id| picture.stores.get(&id).is_some_and(|store| store.is_live && store.state == StoreState::Up);
    let peers = &summary.region.peers;
    summary.is_healthy() && peers.iter().all(|peer| peer.role == PeerRole::Voter && stays(peer.store_id))
}

impl Seat {
    /// Returns the present seat of a region.
    fn of(summary: &RegionSummary<'_>) -> Seat {
        let mut voters: Vec<StoreId> = summary.region.peers.iter().map(|peer| peer.store_id).collect();
        voters.sort_unstable();
        Seat { voters, leader: summary.leader }
    }

    /// Counts the region for its stores, or takes it out of the count.
    fn count(&self, tallies: &mut BTreeMap<StoreId, Tally>, change: impl Fn(usize) -> usize) {
        for id in &self.voters {
            let tally = tallies.entry(*id).or_default();
            tally.peer_count = change(tally.peer_count);
        }
        if let Some(leader) = self.leader {
            let tally = tallies.entry(leader).or_default();
            tally.leader_count = change(tally.leader_count);
        }
    }

    /// Returns a better seat by the stores' shares in the group's other regions, or the same one if there is none.
    fn improved(
        &self,
        picture: &Picture<'_>,
        tallies: &BTreeMap<StoreId, Tally>,
        region_id: RegionId,
    ) -> Seat {
        let tally = |id: &StoreId| tallies.get(id).copied().unwrap_or_default();
        let tie = |id: &StoreId| tie_break(picture.seed, region_id, *id);
        let may_hold = |store: &StoreSummary| takes_part(store) && !store.is_full;
        let mut voters = self.voters.clone();
        for _ in 0..self.voters.len() {
            // Of stores that are equally full, the leader's own is left last.
            let mut fullest: Vec<usize> = (0..voters.len()).collect();
            fullest.sort_by_key(|at| {
                let id = &voters[*at];
                (tally(id).peer_count, Some(*id) != self.leader, tie(id))
            });
            let found = fullest.into_iter().rev().find_map(|from| {
                let is_emptier = |id: &StoreId| tally(id).peer_count < tally(&voters[from]).peer_count;
                let targets = picture.stores.iter().filter(|(id, store)| {
                    may_hold(store)
                        && !voters.contains(id)
                        && is_emptier(id)
                        && picture.keeps_apart(&voters, voters[from], **id)
                });
                let (to, _) = targets
                    .min_by_key(|(id, store)| (tally(id).peer_count, store.peer_count, tie(id), **id))?;
                Some((from, *to))
            });
            let Some((from, to)) = found else { break };
            voters[from] = to;
        }
        voters.sort_unstable();
        let leads = |id: &StoreId| picture.stores.get(id).map_or(0, |store| store.leader_count);
        let is_unfit = |id: &StoreId| picture.stores.get(id).is_some_and(|store| store.is_unfit);
        let heir = voters.iter().min_by_key(|id| {
            let is_other = Some(**id) != self.leader;
            (
                is_unfit(id),
                !picture.location(**id).is_preferred,
                tally(id).leader_count,
                is_other,
                leads(id),
                tie(id),
                **id,
            )
        });
        let leader = heir.copied();
        Seat { voters, leader }
    }

    /// Returns the stores of this seat that another one lacks.
    fn without<'a>(&'a self, other: &'a Seat) -> impl Iterator<Item = &'a StoreId> {
        self.voters.iter().filter(|id| !other.voters.contains(id))
    }
}

impl Picture<'_> {
    /// Returns whether the limits allow a region to go from one seat to another.
    fn has_room(&self, from: &Seat, to: &Seat) -> bool {
        let store = |id: &StoreId| self.stores.get(id).copied().unwrap_or_default();
        let is_transfer = from.voters == to.voters;
        self.budget > 0
            && to.without(from).all(|id| store(id).may_get())
            && from.without(to).all(|id| store(id).leaving_count < OPERATIONS_PER_SOURCE_MAX)
            && (!is_transfer || self.transfers_running < TRANSFERS_RUNNING_MAX)
    }

    /// Counts a region of this size that goes from one seat to another.
    fn count_move(&mut self, from: &Seat, to: &Seat, size_bytes: u64) {
        self.budget -= 1;
        self.transfers_running += usize::from(from.voters == to.voters);
        for (from, to) in from.without(to).zip(to.without(from)) {
            self.count_peer_move(*from, *to, size_bytes);
        }
        if let Some(store) = from.leader.and_then(|id| self.stores.get_mut(&id)) {
            store.leader_count = store.leader_count.saturating_sub(1);
        }
        if let Some(store) = to.leader.and_then(|id| self.stores.get_mut(&id)) {
            store.leader_count += 1;
        }
    }
}
