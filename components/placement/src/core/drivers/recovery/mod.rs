//! The recovery of lost majorities (decision 0033), as pure functions of the surviving stores' surveys.
//!
//! [`plan`] names the losses to which an operator has to agree. The caller then surveys the stores, carries out the
//! [`next_step`], and repeats both. No state lies between two steps, so any store resumes a recovery that was interrupted.
//!
//! # Invariants
//!
//! - Every survivor has fenced the lost stores before any peer is forced, and no step follows while a lost store is heard.
//! - Only keys that the plan names can lose writes.
//! - No two regions serve one key: an outdated region is never forced. A region counts with the keys that its log leads to.
//! - Every survivor is surveyed, and has a row in placement before a region of clients is forced.
//! - No survivor knows a feed when a region of clients is forced. Its history may go back, and a watch could not tell.
//! - Every survivor has the newest settings of any survivor before the placement group is forced. So whichever of them leads
//!   placement finds those that its log lacks ([`newer_settings`]), and never sends an older table of roles.

mod remains;

use std::collections::{BTreeMap, BTreeSet};

use types::{
    ClusterId, ClusterSettings, Epoch, KeyRange, PeerIdentity, PeerRole, PlacementSurvey, RecoveryOrder,
    RecoveryPlan, Region, RegionId, StoreId, StoreRecord, StoreSurvey,
};

use self::remains::{Remains, Remnant};
use crate::core::limits::BOOTSTRAPPED_REGIONS_MAX;

/// The next step of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send these orders. There are none while the recovery waits for the stores. `stage` describes the step.
    Order { stage: String, orders: Vec<(StoreId, RecoveryOrder)> },
    /// Ask placement for ids, and send the order that begins regions over lost keys.
    Found(EmptyRegions),
    /// Every key is served. Ask placement to retire these stores; then the recovery is done.
    Retire(Vec<StoreId>),
}

/// Regions that begin over lost keys, and have no ids yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmptyRegions {
    cluster_id: ClusterId,
    store_id: StoreId,
    epoch: Epoch,
    ranges: Vec<KeyRange>,
}

/// The regions and keys that the surveyed stores serve, or do not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Coverage {
    pub serving_count: usize,
    pub unserved: Vec<RegionId>,
    pub lost_ranges: Vec<KeyRange>,
}

/// The reason why there is no plan, or why a plan cannot go on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(
        "store {0} is alive, so it cannot be declared lost: make a new plan, or stop it if a recovery has begun"
    )]
    Alive(StoreId),
    #[error(
        "store {0} may be alive: store {1} had a message from it in the last ten seconds, or has just started; retry later"
    )]
    Heard(StoreId, StoreId),
    #[error("store {0} does not answer, and is not named as lost: start it, or make a plan that names it")]
    Silent(StoreId),
    #[error(
        "store {0} is alive, and the stores that were asked do not know its address: name it with --addr, and make a new plan"
    )]
    Unsurveyed(StoreId),
    #[error("there is no store {0}")]
    Unknown(StoreId),
    #[error(
        "every region still has a majority, so nothing needs a recovery: `sheaf store drain` replaces the replicas of a dead store"
    )]
    MajorityLeft,
    #[error("no store that answers has a replica of the placement group: start one that had, with its disk")]
    NoPlacement,
    #[error("the plan is for cluster {planned}, and these stores belong to cluster {found}")]
    OtherCluster { planned: ClusterId, found: ClusterId },
    #[error("region {0} has changed since the plan was made: make a new plan")]
    Changed(RegionId),
}

/// Returns the plan for the loss of the stores that the operator names or, if there are none, of all that do not answer.
pub fn plan(
    cluster_id: ClusterId,
    surveys: &[StoreSurvey],
    named: &[StoreId],
) -> Result<RecoveryPlan, Refusal> {
    let remains = Remains::of(surveys);
    let silent = silent_stores(surveys, &remains);
    check_stores(if named.is_empty() { &silent } else { named }, surveys)?;
    if let Some(id) = named.iter().find(|id| !silent.contains(id)) {
        return Err(Refusal::Unknown(*id));
    }
    let empty =
        RecoveryPlan { cluster_id, lost_stores: silent, regions: Vec::new(), lost_ranges: Vec::new() };
    if empty.lost_stores.is_empty() {
        return Ok(empty);
    }
    remains.placement_group().ok_or(Refusal::NoPlacement)?;
    let stranded = remains.current.iter().filter(|remnant| is_stranded(remnant, &empty.lost_stores));
    let regions: Vec<_> = stranded.map(Remnant::stranded).collect();
    // After the fence, a plan may have only the last step left.
    if regions.is_empty()
        && remains.holes.is_empty()
        && !surveys.iter().any(|survey| has_fenced(survey, &empty))
    {
        return Err(Refusal::MajorityLeft);
    }
    Ok(RecoveryPlan { regions, lost_ranges: remains.holes, ..empty })
}

/// Returns the next step of a plan.
pub fn next_step(plan: &RecoveryPlan, surveys: &[StoreSurvey]) -> Result<Step, Refusal> {
    // 1. The plan still fits.
    if let Some(survey) = surveys.iter().find(|survey| survey.cluster_id != plan.cluster_id) {
        return Err(Refusal::OtherCluster { planned: plan.cluster_id, found: survey.cluster_id });
    }
    check_stores(&plan.lost_stores, surveys)?;
    let remains = Remains::of(surveys);
    let group = remains.placement_group().ok_or(Refusal::NoPlacement)?;
    check_regions(plan, &remains, surveys.iter().any(|survey| has_fenced(survey, plan)))?;
    // 2. Every survivor refuses the lost stores.
    let open = surveys.iter().filter(|survey| !has_fenced(survey, plan));
    let orders: Vec<_> =
        open.map(|survey| (survey.store_id, RecoveryOrder::Fence(plan.lost_stores.clone()))).collect();
    if !orders.is_empty() {
        return Ok(Step::Order { stage: "the survivors fence the lost stores".to_owned(), orders });
    }
    // 3. The placement group gets a leader, and learns of the survivors that have joined behind its log.
    if !group.is_serving() {
        let orders = spread_settings(surveys);
        if !orders.is_empty() {
            return Ok(Step::Order {
                stage: "the survivors take the newest roles and settings".to_owned(),
                orders,
            });
        }
        return Ok(Step::Order {
            stage: "the placement group has no leader yet".to_owned(),
            orders: force(plan, &[group]),
        });
    }
    let Some((placement_leader, known)) = placement_of(surveys) else {
        let stage =
            "placement does not answer yet; if that persists, run this version of sheaf on every survivor";
        return Ok(Step::Order { stage: stage.to_owned(), orders: Vec::new() });
    };
    let unknown: Vec<_> = surveys.iter().filter(|survey| !known.stores.contains(&survey.store_id)).collect();
    if let Some(first) = unknown.first() {
        let records = unknown.iter().filter_map(|survey| survey.record.clone()).collect();
        return Ok(Step::Order {
            stage: format!("placement does not know store {} yet", first.store_id),
            orders: vec![(placement_leader, RecoveryOrder::Register(records))],
        });
    }
    if let Some(order) = drop_feeds(surveys).filter(|_| {
        !remains.holes.is_empty() || plan.regions.iter().any(|it| it.region_id != RegionId::PLACEMENT)
    }) {
        return Ok(Step::Order {
            stage: "the feeds are dropped".to_owned(),
            orders: vec![(placement_leader, order)],
        });
    }
    // 4. The other regions get leaders.
    let unserved: Vec<_> = remains.current.iter().filter(|remnant| !remnant.is_serving()).collect();
    if let Some(first) = unserved.first() {
        let stage =
            format!("{} regions have no leader yet, such as region {}", unserved.len(), first.region.id);
        return Ok(Step::Order { stage, orders: force(plan, &unserved) });
    }
    // 5. Keys without a replica begin again.
    if !remains.holes.is_empty() {
        return Ok(fill_holes(plan, &remains, surveys, known));
    }
    // 6. Peers that have missed a merge end. Only lost stores may have had the tombstones that would tell them.
    let orders = discard_absorbed(plan, &remains, surveys);
    if !orders.is_empty() {
        return Ok(Step::Order { stage: "outdated replicas are left of merged regions".to_owned(), orders });
    }
    // 7. Placement replaces the remaining peers of the lost stores.
    Ok(Step::Retire(plan.lost_stores.clone()))
}

/// Returns the regions and keys that clients can use, or cannot. Clients find a region only by placement's rows.
#[must_use]
pub fn coverage(surveys: &[StoreSurvey]) -> Coverage {
    let remains = Remains::of(surveys);
    let known = placement_of(surveys).map(|(_, known)| known);
    let rows: BTreeMap<_, _> =
        known.iter().flat_map(|known| &known.regions).map(|row| (row.id, row)).collect();
    let is_found = |remnant: &Remnant<'_>| {
        let (region, stores) = (remnant.region, known.map_or(&[][..], |known| &known.stores));
        let has_row = |row: &&Region| row.epoch.version == region.epoch.version;
        (region.id == RegionId::PLACEMENT || rows.get(&region.id).is_some_and(has_row))
            && remnant.peers.iter().any(|(id, peer)| peer.is_serving && stores.contains(id))
    };
    let (serving, unserved): (Vec<_>, Vec<_>) =
        remains.current.iter().partition(|remnant| remnant.is_serving() && is_found(remnant));
    let group = remains.placement_group().is_none().then_some(RegionId::PLACEMENT);
    let unserved = group.into_iter().chain(unserved.iter().map(|remnant| remnant.region.id)).collect();
    Coverage { serving_count: serving.len(), unserved, lost_ranges: remains.holes }
}

/// Returns whether placement's address book may lack survivors: it still has a store that the recovery has fenced. A store then
/// keeps its own rows, by which the surveys find those survivors.
#[must_use]
pub fn may_lack_survivors(book: &[StoreRecord], lost: &[StoreId]) -> bool {
    book.iter().any(|record| lost.contains(&record.id))
}

/// Returns the settings that replace the `row` of a recovered placement group, if its leader's store has `known` newer ones.
///
/// A store knows only committed settings. They also win at the same revision: the forced log may end with a change that was
/// never committed, and whose revision the lost majority gave to another. The safe points stay, because they must not lie
/// above the timestamps of the same log.
#[must_use]
pub fn newer_settings(row: &ClusterSettings, known: &ClusterSettings) -> Option<ClusterSettings> {
    let is_of_cluster = (known.cluster_id, known.key_mode) == (row.cluster_id, row.key_mode);
    let newer = ClusterSettings { safe_points: row.safe_points.clone(), ..known.clone() };
    (is_of_cluster && known.revision >= row.revision && newer != *row).then_some(newer)
}

/// Returns the orders for the survivors that lack the newest settings.
fn spread_settings(surveys: &[StoreSurvey]) -> Vec<(StoreId, RecoveryOrder)> {
    let known = surveys.iter().filter_map(|survey| survey.settings.as_ref());
    let Some(newest) = known.max_by_key(|settings| settings.revision) else { return Vec::new() };
    let is_behind =
        |survey: &&StoreSurvey| survey.settings.as_ref().is_none_or(|own| own.revision < newest.revision);
    surveys
        .iter()
        .filter(is_behind)
        .map(|survey| (survey.store_id, RecoveryOrder::Settings(newest.clone())))
        .collect()
}

fn drop_feeds(surveys: &[StoreSurvey]) -> Option<RecoveryOrder> {
    let known = surveys.iter().flat_map(|survey| &survey.settings).flat_map(|settings| &settings.feeds.list);
    let ids: BTreeSet<_> = known.map(|feed| feed.id).collect();
    (!ids.is_empty()).then(|| RecoveryOrder::DropFeeds(ids.into_iter().collect()))
}

/// Returns the store that leads placement, and placement's answers.
fn placement_of(surveys: &[StoreSurvey]) -> Option<(StoreId, &PlacementSurvey)> {
    surveys.iter().find_map(|survey| Some((survey.store_id, survey.placement.as_ref()?)))
}

/// Returns the stores that an address book or a region names, and that have not answered.
fn silent_stores(surveys: &[StoreSurvey], remains: &Remains<'_>) -> Vec<StoreId> {
    let members = remains.current.iter().flat_map(Remnant::members).map(|member| member.store_id);
    let known: BTreeSet<_> =
        surveys.iter().flat_map(|survey| survey.addresses.keys().copied()).chain(members).collect();
    known.into_iter().filter(|id| surveys.iter().all(|survey| survey.store_id != *id)).collect()
}

/// Checks that the lost stores are silent for every survivor, and that all other stores answer.
fn check_stores(lost: &[StoreId], surveys: &[StoreSurvey]) -> Result<(), Refusal> {
    let answers = |id: &StoreId| surveys.iter().any(|survey| survey.store_id == *id);
    if let Some(id) = lost.iter().find(|id| answers(id)) {
        return Err(Refusal::Alive(*id));
    }
    for survey in surveys {
        if let Some(id) = survey.heard_stores.iter().find(|id| lost.contains(id)) {
            return Err(Refusal::Heard(*id, survey.store_id));
        }
        if let Some(id) = survey.addresses.keys().find(|id| !answers(id) && !lost.contains(id)) {
            return Err(Refusal::Silent(*id));
        }
        // A store that placement knows and no book has was removed, and is about to end.
        let is_removed =
            |id: StoreId| placement_of(surveys).is_some_and(|(_, known)| known.stores.contains(&id));
        let is_unsurveyed =
            |id: &&StoreId| !answers(id) && !survey.lost_stores.contains(id) && !is_removed(**id);
        if let Some(id) = survey.heard_stores.iter().find(is_unsurveyed) {
            return Err(Refusal::Unsurveyed(*id));
        }
    }
    Ok(())
}

/// Checks that the regions without a majority are those of the plan. Once the recovery has begun, they get leaders, which
/// may find splits in their logs; the children then lack a majority like their parents.
fn check_regions(plan: &RecoveryPlan, remains: &Remains<'_>, has_begun: bool) -> Result<(), Refusal> {
    let mut planned: BTreeMap<_, _> = plan.regions.iter().map(|line| (line.region_id, line)).collect();
    let of_clients = plan.regions.iter().filter(|line| line.region_id != RegionId::PLACEMENT);
    let ranges: Vec<_> = of_clients.map(|line| &line.range).chain(&plan.lost_ranges).collect();
    for found in remains
        .current
        .iter()
        .filter(|remnant| is_stranded(remnant, &plan.lost_stores))
        .map(Remnant::stranded)
    {
        let is_agreed = match planned.remove(&found.region_id) {
            Some(line) => found.last == line.last || (has_begun && found.last > line.last),
            None => has_begun && ranges.iter().any(|range| range.overlaps(&found.range)),
        };
        if !is_agreed {
            return Err(Refusal::Changed(found.region_id));
        }
    }
    planned.into_keys().next().filter(|_| !has_begun).map_or(Ok(()), |id| Err(Refusal::Changed(id)))
}

fn is_stranded(remnant: &Remnant<'_>, lost: &[StoreId]) -> bool {
    !remnant.has_majority() && remnant.members().iter().any(|member| lost.contains(&member.store_id))
}

fn has_fenced(survey: &StoreSurvey, plan: &RecoveryPlan) -> bool {
    plan.lost_stores.iter().all(|id| survey.lost_stores.contains(id))
}

/// Returns the orders that force the winners of these regions, which are in the order of their keys. The source of a merge
/// waits for its target, whose log may hold the command that absorbs it.
fn force(plan: &RecoveryPlan, unserved: &[&Remnant<'_>]) -> Vec<(StoreId, RecoveryOrder)> {
    let mut by_store: BTreeMap<StoreId, Vec<_>> = BTreeMap::new();
    for (at, remnant) in unserved.iter().enumerate() {
        let left = unserved[..at].last().filter(|left| left.region.is_left_of(remnant.region));
        let may_be_absorbed = left.is_some_and(|left| left.is_merging() || remnant.is_merging());
        if is_stranded(remnant, &plan.lost_stores) && !may_be_absorbed {
            by_store.entry(remnant.winner).or_default().push((remnant.region.id, remnant.absent_peers()));
        }
    }
    by_store.into_iter().map(|(id, regions)| (id, RecoveryOrder::Force(regions))).collect()
}

/// Returns the next step for keys without a region. No peer may claim them when a new region begins there: outdated peers
/// are discarded, and a peer that only lags behind its region has to catch up, which may bring the missing region back.
fn fill_holes(
    plan: &RecoveryPlan,
    remains: &Remains<'_>,
    surveys: &[StoreSurvey],
    known: &PlacementSurvey,
) -> Step {
    let order = |stage: &str, orders| Step::Order { stage: stage.to_owned(), orders };
    if !remains.holes.iter().all(|hole| plan.lost_ranges.iter().any(|lost| lost.contains_range(hole))) {
        // The survey may have fallen into a split.
        return order(
            "keys that the plan does not name have no region; if that persists, make a new plan",
            Vec::new(),
        );
    }
    let is_in_hole = |region: &Region| {
        region.id != RegionId::PLACEMENT && remains.holes.iter().any(|hole| hole.overlaps(&region.range))
    };
    let regions = || surveys.iter().flat_map(|survey| &survey.peers).filter_map(|peer| peer.region.as_ref());
    if regions().any(is_in_hole) {
        let outdated = remains.outdated.iter().filter(|remnant| is_in_hole(remnant.region));
        let orders = outdated.flat_map(|remnant| {
            remnant.peers.keys().map(|id| (*id, RecoveryOrder::Discard(vec![remnant.region.id])))
        });
        return order("outdated replicas still claim some of the lost keys", orders.collect());
    }
    // The directory takes only a higher version, and an earlier recovery may have raised that of a lost region.
    let version =
        regions().chain(&known.regions).map(|region| region.epoch.version).max().unwrap_or_default();
    Step::Found(EmptyRegions {
        cluster_id: plan.cluster_id,
        // Every attempt names the same store, which refuses a second region over the same keys.
        store_id: surveys.iter().map(|survey| survey.store_id).min().unwrap_or_default(),
        epoch: Epoch { version, ..Epoch::FIRST }.after_recovery(),
        ranges: remains.holes.iter().take(BOOTSTRAPPED_REGIONS_MAX).cloned().collect(),
    })
}

/// Returns the orders that end the peers of outdated regions without a majority. A peer stays while its left neighbour on the same
/// store lags, because that one may absorb its data.
fn discard_absorbed(
    plan: &RecoveryPlan,
    remains: &Remains<'_>,
    surveys: &[StoreSurvey],
) -> Vec<(StoreId, RecoveryOrder)> {
    let is_current = |region: &Region| {
        let mut current = remains.current.iter().map(|remnant| remnant.region);
        current.any(|it| it.id == region.id && it.epoch.version == region.epoch.version)
    };
    let mut orders = Vec::new();
    for remnant in remains.outdated.iter().filter(|remnant| !remnant.has_majority()) {
        for survey in surveys {
            let Some(region) = remnant.peers.get(&survey.store_id).and_then(|peer| peer.region.as_ref())
            else {
                continue;
            };
            let held = survey.peers.iter().filter_map(|peer| peer.region.as_ref());
            // A store discards only a peer whose descriptor names a lost store.
            if region.peers.iter().any(|peer| plan.lost_stores.contains(&peer.store_id))
                && held.filter(|left| left.is_left_of(region)).all(is_current)
            {
                orders.push((survey.store_id, RecoveryOrder::Discard(vec![region.id])));
            }
        }
    }
    orders
}

impl EmptyRegions {
    /// Returns the number of ids that the regions and their peers need.
    #[must_use]
    pub fn id_count(&self) -> u64 {
        2 * self.ranges.len() as u64
    }

    /// Returns the order that begins the regions, and its store.
    #[must_use]
    pub fn into_order(self, first_id: u64) -> (StoreId, RecoveryOrder) {
        let EmptyRegions { cluster_id, store_id, epoch, ranges } = self;
        let regions = ranges.into_iter().zip((first_id..).step_by(2)).map(|(range, id)| {
            let peers =
                vec![PeerIdentity { id: cluster_id.peer_id(id + 1), store_id, role: PeerRole::Voter }];
            Region { id: RegionId(id), range, epoch, peers }
        });
        (store_id, RecoveryOrder::Found(regions.collect()))
    }
}

#[cfg(test)]
mod tests;
