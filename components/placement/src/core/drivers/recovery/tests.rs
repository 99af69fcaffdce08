//! Five stores, of which 1 and 2 survive.

use types::{Index, PeerId, PeerSurvey, Term, WallTime};

use super::*;

const CLUSTER: ClusterId = ClusterId(9);
const LOST: [StoreId; 3] = [StoreId(3), StoreId(4), StoreId(5)];

struct Survivors(Vec<StoreSurvey>);

impl Survivors {
    /// Returns survivors that serve the placement group.
    fn new() -> Survivors {
        let survey = |id| StoreSurvey {
            cluster_id: CLUSTER,
            store_id: StoreId(id),
            addresses: (1..=5).map(|id| (StoreId(id), String::new())).collect(),
            lost_stores: Vec::new(),
            heard_stores: Vec::new(),
            peers: Vec::new(),
            record: Some(StoreRecord { id: StoreId(id), ..StoreRecord::default() }),
            settings: None,
            placement: (id == 1)
                .then(|| PlacementSurvey { stores: (1..=5).map(StoreId).collect(), regions: Vec::new() }),
        };
        let mut survivors = Survivors(vec![survey(1), survey(2)]);
        survivors.hold(1, ("", ""), 1, &[1, 2, 3]);
        survivors.peer(1, 1).is_serving = true;
        survivors
    }

    /// Gives the survivors their peers of a region with voters on `stores`. A single voter serves.
    fn hold(&mut self, id: u64, (start, end): (&'static str, &'static str), version: u64, stores: &[u64]) {
        let voter = |store: &u64| PeerIdentity {
            id: PeerId(id * 10 + store),
            store_id: StoreId(*store),
            role: PeerRole::Voter,
        };
        let region = Region {
            id: RegionId(id),
            range: KeyRange::new(start, end),
            epoch: Epoch { version, conf_version: 1 },
            peers: stores.iter().map(voter).collect(),
        };
        for survey in &mut self.0 {
            survey.peers.retain(|peer| peer.region_id != region.id);
            survey.peers.extend(region.find_peer_on(survey.store_id).map(|peer| PeerSurvey {
                region_id: region.id,
                peer_id: peer.id,
                region: Some(region.clone()),
                peers: region.peers.clone(),
                last: (Term(2), Index(10)),
                written_at: WallTime(0),
                is_serving: stores.len() == 1,
                is_merging: false,
                after_merges: Vec::new(),
            }));
        }
    }

    fn peer(&mut self, store: usize, region: u64) -> &mut PeerSurvey {
        self.0[store - 1].peers.iter_mut().find(|peer| peer.region_id.0 == region).unwrap()
    }

    fn known(&mut self) -> &mut PlacementSurvey {
        self.0[0].placement.as_mut().unwrap()
    }

    fn plan(&self) -> Result<RecoveryPlan, Refusal> {
        plan(CLUSTER, &self.0, &[])
    }

    fn fence(&mut self) {
        self.0.iter_mut().for_each(|survey| survey.lost_stores = LOST.to_vec());
    }

    fn orders(&self, plan: &RecoveryPlan) -> Vec<(StoreId, RecoveryOrder)> {
        match next_step(plan, &self.0).unwrap() {
            Step::Order { orders, .. } => orders,
            Step::Found(regions) => vec![regions.into_order(100)],
            Step::Retire(_) => panic!("the recovery is done"),
        }
    }

    /// Returns the stores and regions of the peers that the next step forces.
    fn forced(&self, plan: &RecoveryPlan) -> Vec<(u64, u64)> {
        let orders = self.orders(plan).into_iter().flat_map(|(store, order)| {
            let RecoveryOrder::Force(regions) = order else { panic!("{order:?}") };
            regions.into_iter().map(move |(region, _)| (store.0, region.0))
        });
        orders.collect()
    }
}

#[test]
fn the_fence_comes_first_then_placement_then_the_longest_log() {
    let mut survivors = Survivors::new();
    survivors.hold(1, ("", ""), 1, &[1, 3, 4]);
    survivors.hold(7, ("", ""), 1, &[1, 2, 3, 4, 5]);
    survivors.peer(2, 7).last = (Term(3), Index(9));
    let plan = survivors.plan().unwrap();
    survivors.0[0].lost_stores = LOST.to_vec();
    assert_eq!(survivors.orders(&plan), [(StoreId(2), RecoveryOrder::Fence(LOST.to_vec()))]);
    survivors.fence();
    assert_eq!(survivors.forced(&plan), [(1, 1)]);
    survivors.hold(1, ("", ""), 1, &[1]);
    assert_eq!(survivors.forced(&plan), [(2, 7)]);
    assert_eq!(coverage(&survivors.0).unserved, [RegionId(7)]);
    survivors.hold(7, ("", ""), 1, &[2]);
    assert_eq!(next_step(&plan, &survivors.0), Ok(Step::Retire(LOST.to_vec())));
}

#[test]
fn there_is_no_plan_while_a_majority_could_answer() {
    let mut survivors = Survivors::new();
    survivors.hold(7, ("", ""), 1, &[1, 2, 3]);
    assert_eq!(survivors.plan(), Err(Refusal::MajorityLeft));
    survivors.hold(7, ("", ""), 1, &[1, 3, 4]);
    assert_eq!(plan(CLUSTER, &survivors.0, &[StoreId(2)]), Err(Refusal::Alive(StoreId(2))));
    assert_eq!(plan(CLUSTER, &survivors.0, &LOST[..2]), Err(Refusal::Silent(StoreId(5))));
    survivors.0[1].heard_stores = vec![StoreId(4)];
    assert_eq!(survivors.plan(), Err(Refusal::Heard(StoreId(4), StoreId(2))));
}

#[test]
fn a_plan_is_refused_in_another_situation() {
    let mut survivors = Survivors::new();
    survivors.hold(7, ("", ""), 1, &[1, 3, 4]);
    let plan = survivors.plan().unwrap();
    let foreign = RecoveryPlan { cluster_id: ClusterId(8), ..plan.clone() };
    assert!(matches!(next_step(&foreign, &survivors.0), Err(Refusal::OtherCluster { .. })));
    assert_eq!(next_step(&plan, &survivors.0[..1]), Err(Refusal::Silent(StoreId(2))));
    survivors.peer(1, 7).last = (Term(2), Index(11));
    assert_eq!(next_step(&plan, &survivors.0), Err(Refusal::Changed(RegionId(7))));
    survivors.hold(7, ("", ""), 1, &[1, 2, 4]);
    assert_eq!(next_step(&plan, &survivors.0), Err(Refusal::Changed(RegionId(7))));
}

#[test]
fn a_region_that_missed_a_split_is_not_forced_over_its_child() {
    let mut survivors = Survivors::new();
    survivors.hold(7, ("", ""), 1, &[1, 3, 4]);
    survivors.hold(8, ("m", ""), 2, &[2]);
    let plan = survivors.plan().unwrap();
    assert_eq!((plan.regions.len(), plan.lost_ranges.clone()), (0, vec![KeyRange::new("", "m")]));
    survivors.fence();
    assert_eq!(survivors.orders(&plan), [(StoreId(1), RecoveryOrder::Discard(vec![RegionId(7)]))]);
    survivors.hold(7, ("", ""), 1, &[3, 4]);
    let [(StoreId(1), RecoveryOrder::Found(regions))] = &survivors.orders(&plan)[..] else {
        panic!("nothing begins")
    };
    assert_eq!(regions[0].range, KeyRange::new("", "m"));
}

#[test]
fn a_peer_that_missed_a_merge_is_discarded_unless_its_target_needs_the_data() {
    let mut survivors = Survivors::new();
    survivors.hold(7, ("", ""), 3, &[2]);
    survivors.hold(8, ("m", ""), 2, &[1, 3, 4]);
    survivors.fence();
    let plan = survivors.plan().unwrap();
    assert_eq!(survivors.orders(&plan), [(StoreId(1), RecoveryOrder::Discard(vec![RegionId(8)]))]);

    survivors.hold(7, ("", ""), 3, &[1, 2]);
    survivors.peer(2, 7).is_serving = true;
    let lagging = survivors.peer(1, 7).region.as_mut().unwrap();
    (lagging.range, lagging.epoch.version) = (KeyRange::new("", "m"), 2);
    assert_eq!(next_step(&plan, &survivors.0), Ok(Step::Retire(LOST.to_vec())));
}

#[test]
fn the_source_of_a_merge_waits_for_its_target() {
    let mut survivors = Survivors::new();
    survivors.hold(7, ("", "m"), 2, &[1, 3, 4]);
    survivors.hold(8, ("m", ""), 2, &[1, 3, 4]);
    survivors.peer(1, 8).is_merging = true;
    let plan = survivors.plan().unwrap();
    survivors.fence();
    assert_eq!(survivors.forced(&plan), [(1, 7)]);
    survivors.hold(7, ("", "m"), 2, &[1]);
    assert_eq!(survivors.forced(&plan), [(1, 8)]);
}

#[test]
fn a_survivor_that_placement_does_not_know_is_registered_before_any_region_is_forced() {
    let mut survivors = Survivors::new();
    survivors.hold(7, ("", ""), 1, &[2, 3, 4]);
    survivors.known().stores.retain(|id| *id != StoreId(2));
    let plan = survivors.plan().unwrap();
    survivors.fence();
    let record = survivors.0[1].record.clone().unwrap();
    assert_eq!(survivors.orders(&plan), [(StoreId(1), RecoveryOrder::Register(vec![record]))]);
    survivors.known().stores.push(StoreId(2));
    assert_eq!(survivors.forced(&plan), [(2, 7)]);
}

#[test]
fn there_is_no_plan_while_a_store_is_heard_that_was_not_surveyed() {
    let mut survivors = Survivors::new();
    survivors.hold(7, ("", ""), 1, &[1, 3, 4]);
    survivors.0[0].heard_stores = vec![StoreId(2), StoreId(6)];
    assert_eq!(survivors.plan(), Err(Refusal::Unsurveyed(StoreId(6))));
    survivors.known().stores.push(StoreId(6));
    assert!(survivors.plan().is_ok(), "it was removed");
}

#[test]
fn a_region_serves_only_if_placement_sends_clients_to_it() {
    let mut survivors = Survivors::new();
    survivors.hold(7, ("", ""), 1, &[2]);
    assert_eq!(coverage(&survivors.0).unserved, [RegionId(7)], "the directory lacks it");
    let row = survivors.peer(2, 7).region.clone().unwrap();
    survivors.known().regions.push(row);
    assert_eq!(coverage(&survivors.0).unserved, []);
    survivors.known().stores.retain(|id| *id != StoreId(2));
    assert_eq!(coverage(&survivors.0).unserved, [RegionId(7)], "its store has no address");
}

/// Returns settings in which one name is revoked.
fn revoking(name: &str, revision: u64) -> ClusterSettings {
    let grants = [(name.to_owned(), types::Rights { role: None, prefixes: Vec::new() })].into();
    ClusterSettings { cluster_id: CLUSTER, grants, revision, ..ClusterSettings::default() }
}

#[test]
fn every_survivor_has_the_newest_settings_before_placement_is_forced() {
    let mut survivors = Survivors::new();
    survivors.hold(1, ("", ""), 1, &[1, 3, 4]);
    let (plan, newest) = (survivors.plan().unwrap(), Box::new(revoking("shop", 5)));
    survivors.fence();
    survivors.0[1].settings = Some(newest.clone());
    for own in [None, Some(Box::new(revoking("mallory", 4)))] {
        survivors.0[0].settings = own;
        assert_eq!(survivors.orders(&plan), [(StoreId(1), RecoveryOrder::Settings(newest.clone()))]);
    }
    survivors.0[0].settings = Some(newest);
    assert_eq!(survivors.forced(&plan), [(1, 1)]);
}

#[test]
fn known_settings_replace_a_row_that_is_older_or_was_never_committed() {
    let mut known = revoking("shop", 5);
    known.safe_points.txn = types::txn::Timestamp(9);
    for (revision, wanted) in [(4, Some(revoking("shop", 5))), (5, Some(revoking("shop", 5))), (6, None)] {
        assert_eq!(newer_settings(&revoking("mallory", revision), &known), wanted);
    }
    assert_eq!(newer_settings(&revoking("shop", 5), &known), None, "they are taken once");
    assert_eq!(
        newer_settings(&revoking("shop", 0), &ClusterSettings::default()),
        None,
        "the store knows none"
    );
}
