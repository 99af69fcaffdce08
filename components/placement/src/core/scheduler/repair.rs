//! Gives every region the right number of voters, one per store. The placement group comes first, because all other work
//! needs it.
//!
//! - The number of voters is odd: an even number survives no more failures than the odd one below, and costs a replica more. So
//!   a cluster of two stores keeps one voter a region.
//! - The placement group has three voters, five in a cluster of five stores or more, and no fewer than other regions.
//! - A voter on a store that drains, is lost or was removed is replaced. It stays until there is a store for its replacement,
//!   except on a removed store.
//! - A voter on a store that is merely silent stays: the store may return, and its data are worth more than a new replica.
//! - Provisional stores get at most a minority of a region's voters: their data may be gone when the disks that they stand
//!   for return.
//! - A learner that neither an operator nor a running operation wants is left over from an operation that ended early. It is
//!   removed.

use std::{cmp::Reverse, collections::BTreeMap, fmt, time::Duration};

use types::{Goal, Objection, PeerId, PeerIdentity, PeerRole, Pin, Region, RegionId, StoreId};

use super::{Change, ClusterView, Eligibility, Plan, tie_break};

const PLACEMENT_VOTERS_MIN: usize = 3;
const PLACEMENT_VOTERS_MAX: usize = 5;

/// The reason why a voter stays on a store that should have none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error(transparent)]
    Objection(#[from] Objection),
    #[error("its voter on store {0} is needed, and that store is unresponsive")]
    Silent(StoreId),
    /// Every other store has a voter of the region already, drains or is silent.
    #[error("no other store is left for its replica: add a store")]
    NoStore,
    #[error("every store that is left is full: add a store, or free up space")]
    NoRoom,
    #[error(
        "the stores that are left have taken the addresses of unresponsive stores, and get no majority of a region: \
         start the unresponsive stores with their disks, or add a store"
    )]
    OnlyProvisional,
}

/// The regions that keep a voter on a store that should have none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stuck {
    pub region_count: usize,
    /// The first of the regions.
    pub region_id: RegionId,
    /// The obstacle of that region.
    pub obstacle: Obstacle,
}

pub(super) fn repair(view: &mut ClusterView<'_>, Plan { goals, stuck, .. }: &mut Plan) {
    if view.placement_group_changing.is_none()
        && let Some(group) = view.placement_group
        && let Some(change) = goal_or_note(group, view.group_troubled_peers, &[], view, stuck)
    {
        // The group's head start begins now: no other change does.
        view.placement_group_changing = Some(Duration::ZERO);
        goals.push(change);
    }
    if view.is_group_first() {
        return;
    }
    let leaving: Vec<StoreId> =
        view.stores.iter().filter(|(_, store)| !store.keeps()).map(|(id, _)| *id).collect();
    let is_fine =
        |peer: &PeerIdentity| peer.role == PeerRole::Voter && leaving.binary_search(&peer.store_id).is_err();
    view.take_goals(goals, |view, summary| {
        let peers = &summary.region.peers;
        // Every look visits all regions, and nearly all of them are complete.
        let is_complete =
            view.corrupt.is_empty() && peers.len() == view.voter_count && peers.iter().all(is_fine);
        if is_complete {
            None
        } else {
            goal_or_note(summary.region, summary.troubled_peers, summary.pins, view, stuck)
        }
    });
}

/// Returns the number of voters that the placement group should have in a cluster of this many stores.
pub(crate) fn placement_voter_count(store_count: usize, voter_count: usize) -> usize {
    let odd_count = store_count.saturating_sub(1) | 1;
    odd_count.clamp(PLACEMENT_VOTERS_MIN, PLACEMENT_VOTERS_MAX.max(voter_count))
}

/// Returns the largest number of a region's voters that may be on provisional stores.
pub(crate) fn provisional_voters_max(voter_count: usize) -> usize {
    voter_count.saturating_sub(1) / 2
}

/// Returns the region's goal, if it has to change. Notes the obstacle for each voter that should go and stays.
fn goal_or_note(
    region: &Region,
    troubled: [&[PeerId]; 2],
    pins: &[Pin],
    view: &mut ClusterView<'_>,
    stuck: &mut BTreeMap<StoreId, Stuck>,
) -> Option<Change> {
    let goal = if region.is_joint() {
        Ok(None)
    } else if let Some(change) = heal(region, troubled, view) {
        Ok(Some(change))
    } else {
        goal_for(region, troubled, pins, view)
    };
    let obstacle = match goal {
        Ok(goal) => return goal,
        Err(obstacle) => obstacle,
    };
    for id in voters_of(region).into_iter().filter(|id| !view.store(*id).keeps()) {
        let first = Stuck { region_count: 0, region_id: region.id, obstacle };
        stuck.entry(id).or_insert(first).region_count += 1;
    }
    None
}

/// Returns the peers that the region should have, unless it has them.
fn goal_for(
    region: &Region,
    troubled: [&[PeerId]; 2],
    pins: &[Pin],
    view: &mut ClusterView<'_>,
) -> Result<Option<Change>, Obstacle> {
    let voters = voters_of(region);
    let (mut staying, leaving): (Vec<StoreId>, Vec<StoreId>) =
        voters.iter().copied().partition(|id| view.store(*id).keeps());
    let store_count = || view.stores.values().filter(|store| store.keeps() && !store.is_displaced).count();
    let is_group = region.id == RegionId::PLACEMENT;
    let wanted =
        if is_group { placement_voter_count(store_count(), view.voter_count) } else { view.voter_count };
    let is_wanted =
        |peer: &PeerIdentity| peer.role == PeerRole::Voter || view.wanted_learners.contains(&peer.id);
    let has_wanted_peers = region.peers.iter().all(is_wanted);
    if leaving.is_empty() && staying.len() == wanted && has_wanted_peers {
        return Ok(None);
    }
    if is_group || view.is_trimming {
        // The placement group shrinks with the cluster. Else regions keep the voters that an operator has added.
        view.keep_best(region, troubled, pins, &mut staying, wanted);
    }
    let count_min = voters.len().min(wanted);
    let arriving = arriving(region, &staying, count_min, wanted, view);
    let mut goal = staying;
    goal.extend(&arriving);
    goal.extend(view.stand_ins(region, &leaving).take(count_min.saturating_sub(goal.len())));
    goal.sort_unstable();
    let is_as_it_is =
        goal.len() == voters.len() && goal.iter().all(|id| voters.contains(id)) && has_wanted_peers;
    if is_as_it_is || goal.is_empty() {
        return view.obstacle(region).map_or(Ok(None), Err);
    }
    let peers = Goal::on_stores(region, &goal, &view.staying_learners(region, &goal));
    view.replicas(region, troubled).check_change(peers.peers())?;
    if let Some(id) = goal.iter().find(|id| !view.store(**id).is_live()) {
        return Err(Obstacle::Silent(*id));
    }
    view.link_reports.links().check_change(&view.replicas(region, troubled), peers.peers())?;
    for id in arriving {
        if let Some(store) = view.stores.get_mut(&id) {
            store.peer_count += 1;
            store.arriving_count += 1;
        }
    }
    let why = match leaving.iter().find(|id| !goal.contains(id)).map(|id| (id, view.store(*id).eligibility)) {
        Some((id, Eligibility::Open | Eligibility::Full | Eligibility::Silent | Eligibility::Lost)) => {
            format!("store {id} has been unresponsive for longer than replace_after, or is replaced")
        }
        Some((id, Eligibility::Draining { .. })) => format!("store {id} is being drained"),
        Some((id, Eligibility::Removed { .. })) => format!("store {id} was removed"),
        None if goal.len() == voters.len() => "a change that ended early has left a learner".to_owned(),
        None if voters.len() == 1 => format!("it has one replica, and should have {wanted}"),
        None => format!("it has {} replicas, and should have {wanted}", voters.len()),
    };
    for id in voters.iter().filter(|id| !goal.contains(id) && !leaving.contains(id)) {
        view.stores
            .get_mut(id)
            .into_iter()
            .for_each(|store| store.peer_count = store.peer_count.saturating_sub(1));
    }
    Ok(Some(Change::new(region, peers, why)))
}

/// Returns the stores of a region's voters, without those that a joint configuration adds or demotes.
pub(crate) fn voters_of(region: &Region) -> Vec<StoreId> {
    region.peers.iter().filter(|peer| peer.role == PeerRole::Voter).map(|peer| peer.store_id).collect()
}

/// Returns the stores that get a voter beside those of `staying`: enough for the wanted number, or else for the next smaller
/// odd one. To replace voters that leave, it returns enough for `count_min`, even if that is an even number.
fn arriving(
    region: &Region,
    staying: &[StoreId],
    count_min: usize,
    wanted: usize,
    view: &ClusterView<'_>,
) -> Vec<StoreId> {
    let candidates = candidates(region, view);
    let choose = |count: usize| {
        let mut voters = staying.to_vec();
        while voters.len() < count
            && let Some(id) = next_voter(&voters, count, &candidates, view)
        {
            voters.push(id);
        }
        voters.split_off(staying.len())
    };
    let odd_counts = (staying.len() + 1..=wanted).rev().filter(|count| !count.is_multiple_of(2));
    odd_counts
        .map(|count| (count, choose(count)))
        .find(|(count, chosen)| staying.len() + chosen.len() == *count)
        .filter(|(count, _)| *count >= count_min)
        .map_or_else(|| choose(count_min), |(_, chosen)| chosen)
}

/// Returns the candidate with the least colocation beside these voters, on their way to `count`. If all such stores are
/// busy, the region waits for them: a voter in the wrong zone would have to move again.
pub(super) fn next_voter(
    voters: &[StoreId],
    count: usize,
    candidates: &[StoreId],
    view: &ClusterView<'_>,
) -> Option<StoreId> {
    let has_provisional_room =
        voters.iter().filter(|id| view.store(**id).is_provisional).count() < provisional_voters_max(count);
    let is_allowed =
        |id: &StoreId| !voters.contains(id) && (has_provisional_room || !view.store(*id).is_provisional);
    let is_busy = |id: &StoreId| !view.store(*id).may_get();
    let rank = |id: &StoreId| (view.colocation(&[voters, &[*id]].concat()), is_busy(id));
    candidates.iter().copied().filter(is_allowed).min_by_key(rank).filter(|id| !is_busy(id))
}

/// Returns the stores that may get a voter of the region, the best first. A store behind broken links may be no help to
/// the quorum. One with a learner of the region has the data already.
pub(super) fn candidates(region: &Region, view: &ClusterView<'_>) -> Vec<StoreId> {
    let voters = voters_of(region);
    let is_corrupt = |id| region.find_peer_on(id).is_some_and(|peer| view.corrupt.contains_key(&peer.id));
    let is_candidate = |id: &StoreId| view.store(*id).has_room() && !voters.contains(id) && !is_corrupt(*id);
    let mut candidates: Vec<StoreId> = view.stores.keys().copied().filter(is_candidate).collect();
    let links = view.link_reports.links();
    candidates.sort_by_cached_key(|id| {
        let is_cut_off = |voter: &&StoreId| view.store(**voter).is_heard() && !links.connect(**voter, *id);
        let broken_count = voters.iter().filter(is_cut_off).count();
        let has_learner = region.find_peer_on(*id).is_some();
        (broken_count, !has_learner, view.store(*id).fullness(), tie_break(view.seed, region.id, *id))
    });
    candidates
}

impl ClusterView<'_> {
    /// Returns the stores of the region's learners that stay when its voters are on `voters`. A silent store's learner goes,
    /// because the change would wait for it.
    pub(super) fn staying_learners(&self, region: &Region, voters: &[StoreId]) -> Vec<StoreId> {
        let stays = |peer: &&PeerIdentity| {
            let is_wanted = self.wanted_learners.contains(&peer.id);
            is_wanted && self.store(peer.store_id).is_live() && !voters.contains(&peer.store_id)
        };
        region.peers.iter().filter(stays).map(|peer| peer.store_id).collect()
    }

    /// Keeps at most `count` stores. Sound replicas on live stores that are not provisional go before others, then those that keep
    /// the voters apart, then a pinned leader's, then pinned ones, then those on the emptiest stores.
    fn keep_best(
        &self,
        region: &Region,
        troubled: [&[PeerId]; 2],
        pins: &[Pin],
        stores: &mut Vec<StoreId>,
        count: usize,
    ) {
        if stores.len() <= count {
            return;
        }
        let replicas = self.replicas(region, troubled);
        for at in 0..stores.len() {
            let rank = |id: &StoreId| {
                let store = self.store(*id);
                let worth = region.find_peer_on(*id).map(|peer| (replicas.facts)(&peer).worth());
                let colocation = self.colocation(&[&stores[..at], &[*id]].concat());
                let is_pinned_leader = pins.iter().any(|pin| pin.store_id == Some(*id));
                let is_pinned = pins.iter().any(|pin| pin.original_stores.contains(id));
                (
                    Reverse(worth),
                    store.is_provisional,
                    colocation,
                    !is_pinned_leader,
                    !is_pinned,
                    store.fullness(),
                    *id,
                )
            };
            let best = (at..stores.len()).min_by_key(|place| rank(&stores[*place])).unwrap_or(at);
            stores.swap(at, best);
        }
        let (provisional, mut kept): (Vec<StoreId>, Vec<StoreId>) =
            stores.iter().partition(|id| self.store(**id).is_provisional);
        let provisional_count = provisional_voters_max(count).min(count.saturating_sub(kept.len()));
        kept.truncate(count);
        kept.extend(provisional.into_iter().take(provisional_count));
        *stores = kept;
    }

    /// Returns, of the stores that voters should leave, those that keep theirs until another store gets it, live ones first.
    /// A removed store keeps one only while the other stores are merely busy.
    fn stand_ins(&self, region: &Region, leaving: &[StoreId]) -> impl Iterator<Item = StoreId> {
        let is_short = self.obstacle(region).is_none();
        let is_there =
            |id: &StoreId| is_short || !matches!(self.store(*id).eligibility, Eligibility::Removed { .. });
        let mut stores: Vec<StoreId> = leaving.iter().copied().filter(is_there).collect();
        stores.sort_by_key(|id| !self.store(*id).is_live());
        stores.into_iter()
    }

    /// Returns the reason why no store can get a voter of the region; `None`: a store that could is merely busy.
    fn obstacle(&self, region: &Region) -> Option<Obstacle> {
        let voters = voters_of(region);
        let others = || self.stores.keys().filter(|id| !voters.contains(id)).map(|id| self.store(*id));
        let others = || others().filter(|store| store.is_up());
        if others().next().is_none() {
            Some(Obstacle::NoStore)
        } else if others().all(|store| !store.has_room()) {
            Some(Obstacle::NoRoom)
        } else if others().all(|store| !store.has_room() || store.is_provisional) {
            Some(Obstacle::OnlyProvisional)
        } else {
            None
        }
    }
}

impl fmt::Display for Stuck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Stuck { region_count, region_id, obstacle } = self;
        write!(f, "{region_count} regions keep a replica there; region {region_id}: {obstacle}")
    }
}

/// Returns the next step of a region with a peer in quarantine that may go.
///
/// Beside a majority that counts, the peer is removed. Then the region gets a new voter, which may be on the same store. Without
/// that majority the region needs the votes of its corrupt peers. So a new voter comes first if a store is left for it, and they
/// go one at a time.
fn heal(region: &Region, troubled: [&[PeerId]; 2], view: &ClusterView<'_>) -> Option<Change> {
    let replicas = view.replicas(region, troubled);
    let removable = region.peers.iter().filter(|peer| view.corrupt.get(&peer.id) == Some(&true));
    let leaving =
        removable.min_by_key(|peer| ((replicas.facts)(peer).is_heard, (replicas.facts)(peer).is_current))?;
    let (mut voters, candidates) = (voters_of(region), candidates(region, view));
    let is_needed = voters.contains(&leaving.store_id) && !replicas.can_spare(|id| id == leaving.store_id);
    let goal = if is_needed && !candidates.is_empty() {
        if voters.len() >= view.voter_count {
            voters.retain(|id| *id != leaving.store_id);
        }
        voters.push(next_voter(&voters, voters.len() + 1, &candidates, view)?);
        Goal::on_stores(region, &voters, &view.staying_learners(region, &voters))
    } else {
        Goal::Peers(region.peers.iter().filter(|peer| *peer != leaving).copied().collect())
    };
    replicas.check_change(goal.peers()).ok()?;
    let sound = match replicas.count() {
        1 => "one replica is".to_owned(),
        count => format!("{count} replicas are"),
    };
    Some(Change::new(
        region,
        goal,
        format!("its replica on store {} is corrupt, and {sound} healthy", leaving.store_id),
    ))
}
