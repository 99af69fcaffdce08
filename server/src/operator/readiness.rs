//! The checks that a store passes before it serves clients (docs/reference/health.md).

use std::sync::atomic::Ordering;

use placement::{GetAllStores, GetCluster};
use store::{Reason, StoreCondition};
use types::{Links, PeerRole, RegionId, RegionRoute, StoreId, StoreState};

use super::{cluster::Stores, health::Fault, regions::visit_regions};
use crate::state::{Phase, Running, State};

/// The name of each check, and true if the store passes it.
type Checks = [(&'static str, bool); 10];

/// Returns the checks of this store.
pub(crate) async fn readiness(state: &State) -> Checks {
    let Some(running) = state.running() else {
        return checks(state.phase(), &StoreCondition::default(), false, false);
    };
    let mut condition = running.store.condition();
    // The only store of a cluster waits for no other clock.
    condition.is_time_doubted &=
        state.book.records().iter().filter(|store| store.state != StoreState::Removed).count() > 1;
    let is_leader_known = is_placement_leader_known(running, &condition).await;
    // A full store cannot catch up before deletions reach it.
    let is_current = condition.unfitness.has(Reason::DiskFull)
        || state.has_caught_up.load(Ordering::Relaxed)
        || (is_leader_known && has_caught_up(state, running).await);
    state.has_caught_up.fetch_or(is_current, Ordering::Relaxed);
    checks(state.phase(), &condition, is_leader_known, is_current)
}

/// Returns whether no leader waits for a voter on this store, and no other store is needed only for this one's broken links.
/// Corruption has a check of its own, and a dispute is not this store's.
///
/// A rolling restart waits for this. It is not asked again later: one bad port breaks a link of every store, and a load balancer
/// would be left with none.
async fn has_caught_up(state: &State, running: &Running) -> bool {
    // No hellos: they would take a store behind a broken link for dead.
    let Ok(statuses) = running.call(GetAllStores { has_removed: false }).await else { return false };
    let voter_count = state.access.settings.borrow().voter_count;
    let conditions = Stores { statuses, is_from_memory: false }.conditions(state, running, voter_count);
    let mut is_current = true;
    let visited = visit_regions(running, |route| {
        let own = route.region.find_peer_on(running.ident.store_id).filter(|it| it.role != PeerRole::Learner);
        is_current &=
            own.as_ref().map(route.replicas(|_| true).facts).is_none_or(|it| it.is_heard && it.is_current);
        is_current &= own.is_none_or(|own| !lacks_link(own.store_id, &route, &conditions.links()));
    });
    visited.await.is_ok() && is_current
}

/// Returns whether a region cannot spare some store, but could if all links of this one worked. A store that the leader does not
/// reach either may be down, which is not this one's fault.
fn lacks_link(own: StoreId, route: &RegionRoute, links: &Links<impl Fn(StoreId, StoreId) -> bool>) -> bool {
    let replicas = route
        .replicas(|id| id == own || route.leader.is_some_and(|leader| links.connect(leader.store_id, id)));
    let fixed = Links {
        reports_broken: |one: StoreId, other: StoreId| {
            one != own && other != own && !links.connect(one, other)
        },
    };
    replicas
        .peers
        .iter()
        .any(|peer| !links.can_spare(&replicas, peer.store_id) && fixed.can_spare(&replicas, peer.store_id))
}

/// Returns false also if the store only remembers a leader: that one is suspected, or has lost its majority.
async fn is_placement_leader_known(running: &Running, condition: &StoreCondition) -> bool {
    let own_peer = running.store.region(RegionId::PLACEMENT).filter(|group| group.region.is_some());
    let leader = running.call(GetCluster).await.ok().and_then(|cluster| cluster.placement_leader);
    leader.is_some_and(|id| !condition.suspected.contains(&id))
        && own_peer.is_none_or(|group| group.leader.is_some())
}

fn checks(phase: Phase, condition: &StoreCondition, is_leader_known: bool, has_caught_up: bool) -> Checks {
    let (mut is_leaving, mut is_stuck, mut is_corrupt) = (phase >= Phase::Draining, false, false);
    let mut is_cut_off = false;
    for fault in Fault::all(condition.unfitness) {
        match fault {
            Fault::Leaving => is_leaving = true,
            Fault::Stuck | Fault::ReadsStuck => is_stuck = true,
            Fault::Corrupt => is_corrupt = true,
            Fault::CutOff => is_cut_off = true,
            // The reads and deletions that make room must reach the store.
            Fault::Full => {}
        }
    }
    [
        ("engines-open", phase > Phase::Opening),
        ("in-cluster", phase > Phase::WaitingForInit),
        ("store-open", phase > Phase::Starting),
        ("placement-leader-known", is_leader_known),
        ("not-draining", !is_leaving),
        ("clock-confirmed", !condition.is_time_doubted),
        ("disk-responds", !is_stuck),
        ("data-undamaged", !is_corrupt),
        ("caught-up", has_caught_up),
        ("links-work", !is_cut_off),
    ]
}

#[cfg(test)]
mod tests {
    use store::{Reason, Unfitness};

    use super::*;
    use crate::{operator::health::tests::route, testing::documented};

    /// Returns the answer as docs/reference/health.md writes it: the code, and the first check that fails.
    fn answer(phase: Phase, condition: &StoreCondition) -> String {
        let failed = checks(phase, condition, true, true).into_iter().find(|(_, is_passed)| !is_passed);
        failed.map_or_else(|| "200".to_owned(), |(name, _)| format!("503: `{name}`"))
    }

    #[test]
    fn every_reason_of_a_store_has_the_documented_answer() {
        for reason in Reason::ALL {
            let condition = StoreCondition {
                unfitness: Unfitness::from_bits(reason as u32),
                ..StoreCondition::default()
            };
            assert_eq!(
                answer(Phase::Serving, &condition),
                documented("A store is unfit", reason.name())[4],
                "{reason:?}"
            );
        }
        let doubted = StoreCondition { is_time_doubted: true, ..StoreCondition::default() };
        assert_eq!(answer(Phase::Serving, &doubted), "503: `clock-confirmed`");
    }

    #[test]
    fn every_phase_has_the_documented_answer() {
        let mut next = Some(Phase::Opening);
        while let Some(phase) = next {
            let name;
            (name, next) = match phase {
                Phase::Opening => ("opening", Some(Phase::WaitingForInit)),
                Phase::WaitingForInit => ("waiting for init", Some(Phase::Starting)),
                Phase::Starting => ("starting", Some(Phase::Serving)),
                Phase::Serving => ("serving", Some(Phase::Draining)),
                Phase::Draining => ("draining", Some(Phase::Closing)),
                Phase::Closing => ("closing", None),
            };
            let row = documented("A store does not serve", name);
            assert_eq!(answer(phase, &StoreCondition::default()), row[3], "{phase:?}");
            assert_eq!(row[1].ends_with(phase.text()), matches!(phase, Phase::Opening | Phase::Starting));
        }
    }

    #[test]
    fn a_store_has_not_caught_up_while_another_is_needed_for_its_broken_link() {
        let lacking = |stores: &[u64], broken: &[(u64, u64)]| {
            let links =
                Links { reports_broken: |one: StoreId, other: StoreId| broken.contains(&(one.0, other.0)) };
            Vec::from_iter(
                stores.iter().copied().filter(|id| lacks_link(StoreId(*id), &route(2, stores), &links)),
            )
        };
        assert_eq!(lacking(&[1, 2, 3], &[(2, 3)]), [2, 3]);
        assert_eq!(lacking(&[1, 2, 3], &[(1, 3), (2, 3)]), [3], "to the others, store 3 is down");
        assert_eq!(lacking(&[1, 2, 3, 4, 5], &[(2, 3)]), [0; 0], "any store may stop");
    }
}
