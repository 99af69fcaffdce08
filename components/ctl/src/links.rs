//! Broken links between stores, and the state of the cluster behind them.
//!
//! No store sees the whole of a divided cluster, but clients and operators may reach all its parts. So the command asks the
//! stores itself which stores they hear and which regions they lead.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use client::KeyRange;
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use proto::{
    admin::{ClusterStatusResponse, LaneDelay, ListRegionsRequest, RegionProblem, Vitals, VitalsRequest},
    placement::RegionView,
};
use tokio::time::timeout;
use types::{Links, StoreId};

use crate::{
    Context, Result,
    cluster::{ListedRegion, stats_of},
    context::Admin,
    escape::escape_status,
};

/// The wait for a store that the asked store could not reach. Most such stores are down.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The links from a running store on which no message has arrived for seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BrokenLinks {
    pub(crate) from: u64,
    pub(crate) to: Vec<u64>,
}

impl fmt::Display for BrokenLinks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = if self.to.len() == 1 { "store" } else { "stores" };
        let ids: Vec<_> = self.to.iter().map(u64::to_string).collect();
        write!(f, "store {} runs, but its messages do not reach {noun} {}", self.from, ids.join(", "))
    }
}

/// Returns the broken links between the stores that have sent their stats. A store that is down has none.
pub(crate) fn broken_links(status: &ClusterStatusResponse) -> Vec<BrokenLinks> {
    let of = |sender: &Vitals| {
        let receivers = status.vitals.iter().filter(|it| it.unheard_store_ids.contains(&sender.store_id));
        BrokenLinks { from: sender.store_id, to: receivers.map(|it| it.store_id).collect() }
    };
    status.vitals.iter().map(of).filter(|links| !links.to.is_empty()).collect()
}

/// A lane that is stuck, or has a backlog, with its sender.
#[derive(Clone, Copy)]
pub(crate) struct DelayedLane<'a>(pub(crate) u64, pub(crate) &'a LaneDelay);

impl fmt::Display for DelayedLane<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DelayedLane(from, LaneDelay { to_store_id, lane, backlog_millis, is_stuck }) = self;
        write!(f, "the link from store {from} to store {to_store_id} ")?;
        let lane = input::escaped(lane);
        match is_stuck {
            true => write!(f, "carries heartbeats, and its {lane} lane is stuck"),
            false => write!(f, "has a backlog of {} s in its {lane} lane", backlog_millis / 1_000),
        }
    }
}

pub(crate) fn delayed_lanes(status: &ClusterStatusResponse) -> impl Iterator<Item = DelayedLane<'_>> {
    status.vitals.iter().flat_map(|it| it.lane_delays.iter().map(|delay| DelayedLane(it.store_id, delay)))
}

/// Returns the lanes that carry no entries.
pub(crate) fn stuck_appends(status: &ClusterStatusResponse) -> impl Iterator<Item = DelayedLane<'_>> {
    delayed_lanes(status).filter(|DelayedLane(_, delay)| delay.is_stuck && delay.lane == "append")
}

/// Returns the links by the stats of the stores. These are newer than placement's knowledge.
pub(crate) fn links_of(status: &ClusterStatusResponse) -> Links<impl Fn(StoreId, StoreId) -> bool> {
    let unheard =
        status.vitals.iter().flat_map(|it| it.unheard_store_ids.iter().map(|id| (it.store_id, *id)));
    let stuck = stuck_appends(status).map(|DelayedLane(from, delay)| (from, delay.to_store_id));
    let broken: BTreeSet<_> = unheard.chain(stuck).collect();
    Links { reports_broken: move |one: StoreId, other: StoreId| broken.contains(&(one.0, other.0)) }
}

/// Describes a link that keeps entries from a running store, if there is one.
pub(crate) fn first_blocked_link(status: &ClusterStatusResponse) -> Option<String> {
    let broken = broken_links(status).first().map(BrokenLinks::to_string);
    broken.or_else(|| stuck_appends(status).next().map(|lane| lane.to_string()))
}

impl Context {
    /// Asks like [`Context::status_with`]. If links are broken, the answer is true of all stores that this command reaches.
    pub(crate) async fn status_across_links(&self, request: VitalsRequest) -> Result<ClusterStatusResponse> {
        self.add_other_stores(self.status_with(Some(request)).await?, request).await
    }

    /// Completes a status that has the stats of `request`, like [`Context::status_across_links`]. Its map stays as it is.
    pub(crate) async fn add_other_stores(
        &self,
        mut status: ClusterStatusResponse,
        request: VitalsRequest,
    ) -> Result<ClusterStatusResponse> {
        self.add_missing_stats(&mut status, request).await;
        let broken = broken_links(&status);
        if broken.is_empty() {
            return Ok(status);
        }
        if status.is_from_memory
            && let Some(better) = self.find_placement(&status).await
        {
            status = ClusterStatusResponse { vitals: status.vitals, map: status.map, ..better };
        }
        correct_stores(&mut status);
        status.warnings.extend(broken.iter().map(BrokenLinks::to_string));
        if status.regions_without_leader_count > 0
            && let Ok(found) = self.regions_across_links(&status, KeyRange::ALL, None).await
        {
            recount(&mut status, &found);
        }
        Ok(status)
    }

    /// Returns regions like [`Context::known_regions`], with the leaders that placement does not hear. `status` is an answer
    /// of [`Context::status_across_links`].
    pub(crate) async fn regions_across_links(
        &self,
        status: &ClusterStatusResponse,
        range: KeyRange,
        store_id: Option<u64>,
    ) -> Result<Vec<ListedRegion>> {
        if broken_links(status).is_empty() {
            return self.known_regions(status, range, store_id).await;
        }
        let stores = self.stores_of(status, |id| stats_of(status, id).is_some());
        let asked = stores.get(&status.answered_by_store_id).unwrap_or(self);
        let led = join_all(stores.iter().map(|(id, store)| store.leaders_on(*id)));
        let (found, led) = tokio::join!(asked.known_regions(status, range, store_id), led);
        let (mut found, leaders) = (found?, led.into_iter().flatten().flatten().collect());
        let links = links_of(status);
        found.iter_mut().for_each(|found| correct(found, &leaders, &links, |id| stores.contains_key(&id)));
        Ok(found)
    }

    /// Returns the ways to single stores of a status, by id.
    fn stores_of(
        &self,
        status: &ClusterStatusResponse,
        is_meant: impl Fn(u64) -> bool,
    ) -> BTreeMap<u64, Context> {
        let rows = status.stores.iter().filter_map(|view| view.store.as_ref()).filter(|row| is_meant(row.id));
        rows.filter_map(|row| Some((row.id, self.at(&row.address).ok()?))).collect()
    }

    /// Asks the stores whose stats the asked store could not get.
    async fn add_missing_stats(&self, status: &mut ClusterStatusResponse, request: VitalsRequest) {
        let stores = self.stores_of(status, |id| stats_of(status, id).is_none());
        let answers = stores.iter().map(|(id, store)| async move {
            let answer = store.stats("ask for the stats", request);
            // Another store may have taken the address.
            timeout(PROBE_TIMEOUT, answer).await.ok()?.ok().filter(|vitals| vitals.store_id == *id)
        });
        let vitals = join_all(answers).await.into_iter().flatten().collect();
        status.vitals.extend(escape_status(ClusterStatusResponse { vitals, ..Default::default() }).vitals);
        status.vitals.sort_by_key(|vitals| vitals.store_id);
    }

    /// Returns the status from another store, which placement answers.
    async fn find_placement(&self, status: &ClusterStatusResponse) -> Option<ClusterStatusResponse> {
        let is_other = |id| id != status.answered_by_store_id && stats_of(status, id).is_some();
        let stores = self.stores_of(status, is_other);
        let mut answers: FuturesUnordered<_> = stores.values().map(Context::status).collect();
        while let Some(answer) = answers.next().await {
            if let Some(better) = answer.ok().filter(|it| it.settings.is_some() && !it.is_from_memory) {
                return Some(better);
            }
        }
        None
    }

    /// Returns the regions that the asked store leads, each with its leader's peer id. A leader that hears no majority steps
    /// down within a second.
    async fn leaders_on(&self, store_id: u64) -> Result<Vec<(u64, u64)>> {
        let own_leader = |view: &RegionView| {
            let region = view.region.as_ref().filter(|_| leader_store(view) == Some(store_id))?;
            Some((region.id, view.leader_peer_id))
        };
        let (mut leaders, mut next_key) = (Vec::new(), Some(KeyRange::ALL.start_key));
        while let Some(start_key) = next_key {
            let range = Some(proto::vocabulary::KeyRange { start_key, ..Default::default() });
            let request = ListRegionsRequest { range, has_only_own: true, ..ListRegionsRequest::default() };
            let question = async |mut admin: Admin| admin.list_regions(request.clone()).await;
            let page = self.request("ask for the store's regions", question).await?;
            leaders.extend(page.regions.iter().filter_map(own_leader));
            next_key = page.next_key;
        }
        Ok(leaders)
    }
}

/// Takes back what a status says against the stores that have answered, and against a placement group that has.
fn correct_stores(status: &mut ClusterStatusResponse) {
    for id in status.vitals.iter().map(|vitals| vitals.store_id) {
        let views =
            status.stores.iter_mut().filter(|view| view.store.as_ref().is_some_and(|row| row.id == id));
        views.for_each(|view| view.is_alive = true);
        let subject = format!("store {id} ");
        status.warnings.retain(|text| !(text.starts_with(&subject) && text.ends_with("does not answer")));
    }
    if !status.is_from_memory {
        status.placement_group_problems.retain(|problem| *problem != i32::from(RegionProblem::NoMajority));
    }
}

/// Counts the leaders of all regions, and the regions without one or without writes.
fn recount(status: &mut ClusterStatusResponse, found: &[ListedRegion]) {
    let count = |problem| found.iter().filter(|it| it.problems.contains(&problem)).count() as u64;
    status.regions_without_majority_count = count(RegionProblem::NoMajority);
    status.regions_without_leader_count = count(RegionProblem::NoLeader);
    status.regions_without_writes_count = count(RegionProblem::NoWrites);
    status.leader_counts.values_mut().for_each(|count| *count = 0);
    let led = found.iter().filter(|it| !it.problems.contains(&RegionProblem::NoLeader));
    for store_id in led.filter_map(|it| leader_store(&it.view)) {
        *status.leader_counts.entry(store_id).or_default() += 1;
    }
}

fn leader_store(view: &RegionView) -> Option<u64> {
    let peers = &view.region.as_ref()?.peers;
    peers.iter().find(|peer| peer.id == view.leader_peer_id).map(|peer| peer.store_id)
}

/// Takes back the problems that the stores themselves contradict, and judges the links of their leaders. `leaders` has the peer
/// ids by region.
fn correct(
    found: &mut ListedRegion,
    leaders: &BTreeMap<u64, u64>,
    links: &Links<impl Fn(StoreId, StoreId) -> bool>,
    is_running: impl Fn(u64) -> bool,
) {
    let Some(region) = &found.view.region else { return };
    let peers: Vec<_> = region.peers.iter().filter_map(|peer| (*peer).try_into().ok()).collect();
    let has_majority = types::has_majority(&peers, |peer| is_running(peer.store_id.0));
    let leader = leaders.get(&region.id).copied();
    found.problems.retain(|problem| {
        let is_led =
            leader.is_some() && [RegionProblem::NoLeader, RegionProblem::NoMajority].contains(problem);
        !(is_led || (has_majority && *problem == RegionProblem::NoMajority))
    });
    let is_stuck =
        peers.iter().any(|it| Some(it.id.0) == leader && !links.has_quorum_at(it.store_id, &peers, |_| true));
    if is_stuck && !found.problems.contains(&RegionProblem::NoWrites) {
        found.problems.insert(0, RegionProblem::NoWrites);
    }
    found.view.leader_peer_id = leader.unwrap_or(found.view.leader_peer_id);
}

#[cfg(test)]
mod tests {
    use proto::vocabulary::{Peer, PeerRole, Region};

    use super::*;

    #[test]
    fn a_link_is_broken_only_between_stores_that_run() {
        let vitals = |(store_id, unheard): (u64, &[u64])| Vitals {
            store_id,
            unheard_store_ids: unheard.to_vec(),
            ..Vitals::default()
        };
        let vitals = [(1, &[4][..]), (2, &[1, 4]), (3, &[1, 2, 4])].map(vitals).into();
        let broken = broken_links(&ClusterStatusResponse { vitals, ..ClusterStatusResponse::default() });
        assert_eq!(
            broken.iter().map(BrokenLinks::to_string).collect::<Vec<_>>(),
            [
                "store 1 runs, but its messages do not reach stores 2, 3",
                "store 2 runs, but its messages do not reach store 3"
            ]
        );
    }

    #[test]
    fn a_region_serves_only_if_a_store_says_that_it_leads_and_reaches_a_quorum() {
        use RegionProblem::{FewCopies, NoLeader, NoMajority, NoWrites};
        let links = Links { reports_broken: |one: StoreId, _: StoreId| one.0 == 3 };
        let corrected = |leaders: &[(u64, u64)], running: &[u64]| {
            let peer = |id| Peer { id, store_id: id, role: PeerRole::Voter.into() };
            let region = Some(Region { id: 7, peers: [1, 2, 3].map(peer).into(), ..Region::default() });
            let view = RegionView { region, ..RegionView::default() };
            let mut found = ListedRegion { view, ..ListedRegion::default() };
            found.problems.extend([NoMajority, NoLeader, FewCopies]);
            correct(&mut found, &leaders.iter().copied().collect(), &links, |id| running.contains(&id));
            (found.view.leader_peer_id, found.problems)
        };
        assert_eq!(corrected(&[(7, 2)], &[1, 2, 3]), (2, vec![FewCopies]));
        assert_eq!(corrected(&[(7, 3)], &[1, 2, 3]), (3, vec![NoWrites, FewCopies]));
        assert_eq!(corrected(&[(8, 2)], &[1, 2, 3]), (0, vec![NoLeader, FewCopies]));
        assert_eq!(corrected(&[], &[3]), (0, vec![NoMajority, NoLeader, FewCopies]));
    }
}
