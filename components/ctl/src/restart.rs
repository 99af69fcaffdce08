//! `sheaf store ok-to-stop`: the regions that would be left without a quorum that can reach each other if one store stopped.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use client::KeyRange;
use proto::{
    admin::{ClusterStatusResponse, VitalsRequest},
    placement::RegionView,
    vocabulary::Peer,
};
use serde_json::json;
use types::{PeerIdentity, PeerRole, Reason, RegionId, RegionRoute, StoreId};

use crate::{
    Code, Context, Failure, Result,
    cluster::{no_store, stats_of},
    links::{first_blocked_link, links_of},
    output::{Answer, Reading},
    print_error, units,
    wait::{Progress, WaitFlags, Waited},
};

/// The pauses in which followers may learn of a commit. Each is followed by another look, and the first is a heartbeat long.
const COMMIT_WAITS_MS: [u64; 3] = [125, 375, 1_000];

/// The entries by which a store's replica of the placement group may lag. The stores are not asked at the same moment.
const PLACEMENT_LAG_MAX: u64 = 16;

/// The regions that an answer names.
const NAMED_MAX: usize = 5;

/// The flags of `store ok-to-stop`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Wait until the store may be stopped.
    #[arg(long, conflicts_with = "watch")]
    wait: bool,
    /// Wait at most this long (such as 30s or 5min).
    #[arg(long, value_name = "DURATION", value_parser = input::duration, requires = "wait")]
    timeout: Option<Duration>,
    #[command(flatten)]
    reading: Reading,
}

/// The replicas of all regions, and the stores that they can count on.
pub(crate) struct Replicas {
    pub(crate) status: ClusterStatusResponse,
    /// The placement group comes first.
    regions: Vec<RegionRoute>,
    reliable: BTreeSet<u64>,
}

pub(crate) async fn run(store_id: u64, args: Args) -> Result<Code> {
    if args.wait {
        let context = args.reading.endpoints.context()?;
        let look = async || {
            let replicas = Replicas::fetch(&context).await?;
            replicas.check_store(store_id)?;
            Ok(replicas.obstacle(store_id).map_or(Progress::Ended(replicas), Progress::Running))
        };
        return match WaitFlags::at_most(args.timeout).watch(look).await? {
            Waited::Ended(replicas, _) => args.reading.output.show(async || replicas.answer(store_id)).await,
            Waited::Left(code) => {
                print_error(&format!("Stopped waiting, and store {store_id} may not be stopped yet."));
                Ok(code)
            }
        };
    }
    args.reading.show(async |context| Replicas::fetch(context).await?.answer(store_id)).await
}

impl Replicas {
    pub(crate) async fn fetch(context: &Context) -> Result<Replicas> {
        let vitals = VitalsRequest {
            region_id: RegionId::PLACEMENT.0,
            has_commit_indexes: true,
            ..VitalsRequest::default()
        };
        let mut status = context.status_with(Some(vitals)).await?;
        let mut committed = BTreeMap::<u64, u64>::new();
        for (id, index) in status.vitals.iter().flat_map(|vitals| &vitals.commit_indexes) {
            committed.entry(*id).and_modify(|most| *most = *index.max(most)).or_insert(*index);
        }
        for wait_ms in COMMIT_WAITS_MS {
            let mut indexes = status.vitals.iter().flat_map(|vitals| &vitals.commit_indexes);
            if indexes.all(|(id, index)| Some(index) >= committed.get(id)) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(wait_ms)).await;
            status = context.status_with(Some(vitals)).await?;
        }
        let found = context.known_regions(&status, KeyRange::ALL, None).await?;
        Replicas::new(status, found.into_iter().map(|found| found.view), &committed)
    }

    /// Judges the replicas by the commit index that each region had when the question was asked.
    fn new(
        status: ClusterStatusResponse,
        regions: impl IntoIterator<Item = RegionView>,
        committed: &BTreeMap<u64, u64>,
    ) -> Result<Replicas> {
        let answering =
            status.vitals.iter().filter(|it| it.unfit_reasons.iter().all(|it| Reason::is_harmless_name(it)));
        let reliable = answering.map(|vitals| vitals.store_id).collect();
        let judge = |view: RegionView| {
            let mut route = RegionRoute::try_from(view)
                .map_err(|error| Failure::new(Code::Failed, "read a region").because(&error))?;
            let id = &route.region.id.0;
            let lags = |peer: &&PeerIdentity| {
                stats_of(&status, peer.store_id.0)
                    .is_some_and(|it| it.commit_indexes.get(id) < committed.get(id))
            };
            route.pending_peers.extend(route.region.peers.iter().filter(lags).map(|peer| peer.id));
            Ok(route)
        };
        let regions = placement_view(&status).into_iter().chain(regions).map(judge).collect::<Result<_>>()?;
        Ok(Replicas { regions, reliable, status })
    }

    /// Returns the number of regions whose replica on a store is not up to date.
    pub(crate) fn behind_count(&self, store_id: u64) -> u64 {
        let is_behind = |route: &&RegionRoute| {
            let peer = route.region.peers.iter().find(|peer| peer.store_id.0 == store_id);
            peer.map(route.replicas(|_| true).facts).is_some_and(|it| !it.is_heard || !it.is_current)
        };
        self.regions.iter().filter(is_behind).count() as u64
    }

    /// Returns the reason why a store may not be stopped now.
    pub(crate) fn obstacle(&self, store_id: u64) -> Option<String> {
        if self.status.is_from_memory || self.status.placement_group.is_none() {
            return Some("placement does not answer, so the state of the replicas is not known".to_owned());
        }
        let needing = self.needing(store_id);
        (!needing.is_empty()).then(|| {
            let count = units::counted(needing.len() as u64, "region");
            let first = units::listed(&needing[..needing.len().min(NAMED_MAX)]);
            let is_disputed =
                self.regions.iter().any(|it| it.soundness.is_disputed && needing.contains(&it.region.id.0));
            let dispute = if is_disputed { "; no replica of a disputed region counts" } else { "" };
            let (reach, link) = first_blocked_link(&self.status)
                .map(|link| (" and can reach each other", format!("; {link}")))
                .unwrap_or_default();
            format!("without it {count} would have no majority that is up to date{reach} (first: {first}){dispute}{link}")
        })
    }

    /// Returns the regions with a voter on the store that are not known to go on without it.
    fn needing(&self, store_id: u64) -> Vec<u64> {
        let links = links_of(&self.status);
        let needs = |route: &&RegionRoute| {
            let replicas = route.replicas(|id| self.reliable.contains(&id.0));
            // Only a leader knows which replicas are up to date.
            let goes_on = route.leader.is_some() && links.can_spare(&replicas, StoreId(store_id));
            !goes_on
                && replicas
                    .peers
                    .iter()
                    .any(|peer| peer.store_id.0 == store_id && peer.role != PeerRole::Learner)
        };
        self.regions.iter().filter(needs).map(|route| route.region.id.0).collect()
    }

    fn check_store(&self, store_id: u64) -> Result<()> {
        let mut rows = self.status.stores.iter().filter_map(|view| view.store.as_ref());
        if rows.any(|row| row.id == store_id) { Ok(()) } else { Err(no_store(store_id)) }
    }

    fn answer(&self, store_id: u64) -> Result<Answer> {
        self.check_store(store_id)?;
        let obstacle = self.obstacle(store_id);
        let head = match &obstacle {
            None => {
                format!("Yes, store {store_id} may be stopped. Every region keeps a majority without it.")
            }
            Some(obstacle) => format!("No, store {store_id} may not be stopped now: {obstacle}."),
        };
        let data = json!({
            "id": store_id,
            "may_stop": obstacle.is_none(),
            "obstacle": obstacle,
            "regions_in_need": self.needing(store_id),
        });
        let next =
            obstacle.as_ref().map(|_| format!("To wait for it: sheaf store ok-to-stop {store_id} --wait"));
        Ok(Answer::new("sheaf.store.ok-to-stop/v1", data, head)
            .dated(&self.status)
            .foot(next)
            .code_if(obstacle.is_some(), Code::Refused)
            .code_if(self.status.is_from_memory, Code::Unavailable))
    }
}

/// Returns the placement group as if it were a region of the directory. The applied indexes show which replicas lag.
fn placement_view(status: &ClusterStatusResponse) -> Option<RegionView> {
    let group = status.placement_group.clone()?;
    let newest = status.vitals.iter().filter_map(|vitals| vitals.applied_index).max().unwrap_or_default();
    let lags = |peer: &&Peer| {
        let applied = stats_of(status, peer.store_id).and_then(|it| it.applied_index);
        applied.is_none_or(|applied| newest - applied > PLACEMENT_LAG_MAX)
    };
    let leader = group.peers.iter().find(|peer| peer.store_id == status.placement_leader_store_id);
    Some(RegionView {
        leader_peer_id: leader.map_or(0, |peer| peer.id),
        pending_peers: group.peers.iter().filter(lags).map(|peer| peer.id).collect(),
        region: Some(group),
        ..RegionView::default()
    })
}

#[cfg(test)]
mod tests {
    use proto::{
        admin::Vitals,
        placement::DownPeer,
        vocabulary::{PeerRole, Region},
    };

    use super::*;
    use crate::verdict::tests::stuck;

    /// Returns a region that store 1 leads. Its peers are on the stores from 1 on, and have their ids.
    fn view(id: u64, roles: &[PeerRole]) -> RegionView {
        let peers = (1..).zip(roles).map(|(id, role)| Peer { id, store_id: id, role: (*role).into() });
        let region = Region {
            id,
            peers: peers.collect(),
            range: Some(KeyRange::ALL.into()),
            epoch: Some(types::Epoch::FIRST.into()),
        };
        RegionView { region: Some(region), leader_peer_id: 1, ..RegionView::default() }
    }

    /// Returns five stores that answer, of which the first three have the placement group.
    fn status() -> ClusterStatusResponse {
        let vitals = |store_id| Vitals {
            store_id,
            applied_index: Some(100),
            commit_indexes: [(2, 50)].into(),
            ..Vitals::default()
        };
        ClusterStatusResponse {
            placement_group: view(1, &[PeerRole::Voter; 3]).region,
            placement_leader_store_id: 1,
            vitals: (1..=5).map(vitals).collect(),
            ..ClusterStatusResponse::default()
        }
    }

    /// Returns the stores that may be stopped.
    fn stoppable(status: ClusterStatusResponse, region: RegionView) -> Vec<u64> {
        let replicas = Replicas::new(status, [region], &[(2, 50)].into()).unwrap();
        (1..=5).filter(|id| replicas.obstacle(*id).is_none()).collect()
    }

    #[test]
    fn a_replica_that_is_behind_or_down_does_not_count() {
        let whole = view(2, &[PeerRole::Voter; 3]);
        assert_eq!(stoppable(status(), whole.clone()), [1, 2, 3, 4, 5]);
        assert_eq!(stoppable(status(), RegionView { pending_peers: vec![3], ..whole.clone() }), [3, 4, 5]);
        let down_peers = vec![DownPeer { peer_id: 2, down_seconds: 0 }];
        assert_eq!(stoppable(status(), RegionView { down_peers, ..whole.clone() }), [2, 4, 5]);
        assert_eq!(stoppable(status(), RegionView { leader_peer_id: 0, ..whole }), [4, 5]);
    }

    #[test]
    fn a_store_that_is_silent_or_stops_or_lags_in_placement_does_not_count() {
        let changes: [fn(&mut ClusterStatusResponse); 3] = [
            |status| drop(status.vitals.remove(1)),
            |status| status.vitals[1].unfit_reasons.push("stopping".to_owned()),
            |status| status.vitals[1].applied_index = Some(10),
        ];
        for change in changes {
            let mut status = status();
            change(&mut status);
            assert_eq!(stoppable(status, view(2, &[PeerRole::Voter; 5])), [2, 4, 5]);
        }
        let from_memory = ClusterStatusResponse { is_from_memory: true, ..status() };
        assert_eq!(stoppable(from_memory, view(2, &[PeerRole::Voter; 3])), [0; 0]);
    }

    #[test]
    fn a_replica_that_is_corrupt_or_disputed_or_lacks_a_commit_does_not_count() {
        let (whole, mut asked) = (view(2, &[PeerRole::Voter; 3]), status());
        assert_eq!(stoppable(status(), RegionView { damaged_peers: vec![3], ..whole.clone() }), [3, 4, 5]);
        assert_eq!(stoppable(status(), RegionView { is_disputed: true, ..whole.clone() }), [4, 5]);
        for (vitals, index) in asked.vitals.iter_mut().zip([60, 49, 50]) {
            vitals.commit_indexes = [(2, index)].into();
        }
        assert_eq!(stoppable(asked, whole), [2, 4, 5]);
    }

    #[test]
    fn both_majorities_of_a_change_count_and_a_learner_does_not() {
        use PeerRole::{DemotingVoter, IncomingVoter, Learner, Voter};
        let moving = view(2, &[Voter, Voter, DemotingVoter, IncomingVoter, Learner]);
        assert_eq!(stoppable(status(), moving.clone()), [1, 2, 3, 4, 5]);
        assert_eq!(stoppable(status(), RegionView { pending_peers: vec![4], ..moving }), [3, 4, 5]);
        assert_eq!(stoppable(status(), view(2, &[Voter, Voter, Learner])), [3, 4, 5]);
    }

    #[test]
    fn the_store_that_connects_the_other_two_may_not_stop() {
        let after = |change: fn(&mut Vitals)| {
            let mut status = status();
            change(&mut status.vitals[1]);
            stoppable(status, view(2, &[PeerRole::Voter; 3]))
        };
        assert_eq!(after(|it| it.unheard_store_ids.push(3)), [2, 3, 4, 5]);
        assert_eq!(after(|it| it.lane_delays.push(stuck("append", 3))), [2, 3, 4, 5]);
        assert_eq!(after(|it| it.lane_delays.push(stuck("snapshot", 3))), [1, 2, 3, 4, 5]);
        assert_eq!(after(|it| it.unheard_store_ids.push(4)), [1, 2, 3, 4, 5]);
    }
}
