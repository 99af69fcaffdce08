//! An operator who arranges regions and recovers a cluster, while no invariant is checked.

use placement::{
    AllocateIds, ChangeRequest, FindRegion, GetAllStores, PlacementRequest, RegionChange, RegisterStore,
    RetireLostStore, ScanRegions, SplitRequest,
    core::recovery::{self, Refusal, Step},
};
use sim::{
    checks::show,
    world::{self, Rng},
};
use types::{KeyRange, PlacementSurvey, RecoveryOrder, RecoveryPlan, Region, StoreId, StoreSurvey};

use crate::scenarios::*;

pub(super) const SECOND: Duration = Duration::from_secs(1);

/// Makes a plan for the stores that are gone, and carries it out. Returns `None` if every region has a majority left.
pub(super) fn recover_from_loss(world: &mut World, asked: HostId, seed: u64) -> Option<RecoveryPlan> {
    // A survivor that restarts without its witnesses does not vote for ten seconds. The elections that follow can apply a
    // split, and so outdate a plan.
    wait(world, 20 * SECOND);
    let surveys = world.surveys();
    let plan = match recovery::plan(surveys[0].cluster_id, &surveys, &[]) {
        Err(Refusal::MajorityLeft) => return None,
        plan => plan.unwrap_or_else(|refusal| panic!("seed {seed}: {refusal}")),
    };
    apply(world, &plan, asked, seed);
    let is_verified = (0..20).any(|_| {
        let coverage = recovery::coverage(&survey(world));
        coverage.unserved.is_empty() && coverage.lost_ranges.is_empty()
    });
    assert!(is_verified, "seed {seed}: {:?}\n{}", recovery::coverage(&survey(world)), show(world));
    let members = must(world, asked, GetAllStores { has_removed: false });
    let members: Vec<StoreId> = members.iter().map(|store| store.record.id).collect();
    assert_eq!(members, world.stores(), "seed {seed}: the members are the survivors");
    Some(plan)
}

/// Carries out a plan as the server does. The survivor that it asks loses power now and then.
fn apply(world: &mut World, plan: &RecoveryPlan, asked: HostId, seed: u64) {
    let (mut rng, mut last) = (Rng::new(seed, "steps"), None);
    for _ in 0..400 {
        let step = recovery::next_step(plan, &survey(world))
            .unwrap_or_else(|refusal| panic!("seed {seed}: {refusal}"));
        let orders = match last.insert(step).clone() {
            Step::Order { orders, .. } => orders,
            Step::Found(regions) => Vec::from_iter(
                call_placement(world, asked, AllocateIds { count: regions.id_count() })
                    .map(|id| regions.into_order(id)),
            ),
            Step::Retire(stores)
                if stores
                    .iter()
                    .all(|id| call_placement(world, asked, RetireLostStore { store_id: *id }).is_some()) =>
            {
                return;
            }
            Step::Retire(_) => Vec::new(),
        };
        let is_interrupted = !orders.is_empty() && rng.happens(100);
        for (store_id, order) in orders {
            let host = world.host_of(store_id).expect("it has answered");
            if let RecoveryOrder::Register(records) = order {
                records
                    .into_iter()
                    .for_each(|record| drop(call_placement(world, host, RegisterStore { record })));
            } else {
                world.call(Site::Operator, host, CallBody::Recover(order));
            }
        }
        wait(world, rng.skewed(Duration::from_millis(2), 2 * SECOND));
        if is_interrupted {
            world.power_loss(&[asked], Duration::from_millis(100));
            wait(world, 12 * SECOND);
        }
    }
    panic!("seed {seed}: the recovery does not end: {last:?}\n{}", show(world));
}

/// Returns the surveys of the running stores, with the answers of placement.
fn survey(world: &mut World) -> Vec<StoreSurvey> {
    let known = world.leader_of(RegionId::PLACEMENT).and_then(|(host, peer)| {
        let stores = call_placement(world, host, GetAllStores { has_removed: true })?;
        let routes = call_placement(world, host, ScanRegions::of(KeyRange::ALL))?;
        let stores = stores.iter().map(|store| store.record.id).collect();
        let regions = routes.into_iter().map(|route| route.region).collect();
        Some((peer.peer.store_id, PlacementSurvey { stores, regions }))
    });
    let mut surveys = world.surveys();
    for survey in &mut surveys {
        survey.placement = known.clone().filter(|(id, _)| *id == survey.store_id).map(|(_, known)| known);
    }
    surveys
}

/// Returns the region to which the directory sends a client with this key.
pub(super) fn route(world: &mut World, host: HostId, key: &Bytes) -> Region {
    must(world, host, FindRegion::ByKey(key.clone())).expect("every key has a region").region
}

/// Returns the new region that begins at this key.
pub(super) fn split(world: &mut World, host: HostId, key: &Bytes) -> RegionId {
    let parent = route(world, host, key).id;
    must(world, host, SplitRequest::new(parent, vec![key.clone()]));
    wait(world, 2 * SECOND);
    route(world, host, key).id
}

pub(super) fn move_to(world: &mut World, region_id: RegionId, hosts: &[HostId]) {
    let mut ids: Vec<_> =
        hosts.iter().filter_map(|host| Some(world.store(*host)?.ident().store_id)).collect();
    ids.sort();
    for _ in 0..30 {
        call_placement(world, hosts[0], ChangeRequest::new(region_id, RegionChange::SetStores(ids.clone())));
        wait(world, 3 * SECOND);
        let region = world.leader_of(region_id).and_then(|(_, peer)| peer.region);
        let mut now: Vec<_> = region.iter().flat_map(|it| &it.peers).map(|peer| peer.store_id).collect();
        now.sort();
        if now == ids {
            return;
        }
    }
    panic!("region {region_id} does not move:\n{}", show(world));
}

/// Lets time pass without clients and checks. Returns the answers that the operator has got.
pub(super) fn wait(world: &mut World, time: Duration) -> Vec<world::Answered> {
    let (end, mut answers) = (world.now() + time, Vec::new());
    while let Some(step) = world.step(end) {
        assert!(!matches!(step, world::Step::Stopped(..)), "{step:?}");
        if let world::Step::Answer(answered) = step {
            answers.push(*answered);
        }
    }
    answers
}

/// Repeats a request to placement until it succeeds.
pub(super) fn must<C: PlacementRequest + Clone>(world: &mut World, host: HostId, request: C) -> C::Answer {
    (0..60)
        .find_map(|_| call_placement(world, host, request.clone()))
        .unwrap_or_else(|| panic!("{}", show(world)))
}

fn call_placement<C: PlacementRequest>(world: &mut World, host: HostId, request: C) -> Option<C::Answer> {
    let call = world.call(Site::Operator, host, CallBody::Placement(request.into()));
    let answered =
        wait(world, Duration::from_millis(500)).into_iter().find(|answered| answered.id == call)?;
    let AnswerBody::Placement(answer) = answered.body else { return None };
    answer.and_then(C::unwrap).ok()
}
