//! The ids, bounds and commits of requests, which scripts do not show.

use types::StoreState;

use super::{cluster::Cluster, *};
use crate::core::{
    api::{
        ChangeRequest, RegionChange, ScatterRequest,
        request::{Call, CancelOperation, ChangeSettings, FinalizeUpgrade, RetireLostStore, SetStoreState},
    },
    limits::{
        OPERATIONS_ENDED_KEPT, SCATTER_GROUP_BYTES_MAX, SCATTER_REGIONS_MAX, STORE_UNHEARD_KEPT,
        STORES_UNHEARD_MAX,
    },
};

fn after(commands: &str) -> Cluster {
    let mut cluster = Cluster::bootstrapped();
    cluster.run(commands).unwrap();
    cluster
}

/// Returns the request that moves a voter of region 2 from `b` to `d`, at the present epoch.
fn moving(cluster: &Cluster) -> ChangeRequest {
    let change = RegionChange::SetStores(cluster.store_ids(&["a", "c", "d"]));
    ChangeRequest {
        epoch: Some(cluster.regions[&RegionId(2)].epoch),
        ..ChangeRequest::new(RegionId(2), change)
    }
}

fn scatter(ids: impl IntoIterator<Item = u64>, group: &str) -> ScatterRequest {
    let region_ids = ids.into_iter().map(RegionId).collect();
    ScatterRequest { region_ids, group: group.to_owned() }
}

#[test]
fn a_change_has_one_name_and_one_outcome() {
    let mut cluster = after("cluster");
    let change_id = cluster.bench.ids(&mut cluster.group, 1);
    let request = ChangeRequest { change_id, ..moving(&cluster) };
    assert_eq!(cluster.call(request.clone()), Ok(change_id));
    assert_eq!(cluster.call(request.clone()), Ok(change_id), "the request came twice");
    let stage = "the replicas are being compared".to_owned();
    let changing = Error::Changing { region_id: RegionId(2), operation_id: change_id, stage };
    assert_eq!(cluster.run("add 2 d"), Err(changing));
    cluster.run("obey; lose-goals").unwrap();
    assert_eq!(cluster.call(request.clone()), Ok(change_id), "the request comes after the change");
    assert_eq!(cluster.bench.goals, []);
    cluster.run("new-leader").unwrap();
    assert_eq!(cluster.call(request), Ok(change_id), "the next placement leader knows the change too");
    assert_eq!(cluster.run("operation-of 2").unwrap(), ["operation 1: MovePeers of region 2, Done"]);
}

#[test]
fn a_change_needs_the_present_epoch_and_an_allocated_id() {
    let mut cluster = after("cluster");
    let request = moving(&cluster);
    let stale = ChangeRequest { epoch: Some(Epoch { conf_version: 9, version: 9 }), ..request.clone() };
    let current = request.epoch.unwrap();
    assert_eq!(cluster.call(stale), Err(Error::EpochNotMatch { region_id: RegionId(2), current }));
    assert!(matches!(cluster.call(ChangeRequest { change_id: 1 << 40, ..request }), Err(Error::Invalid(_))));
    assert_eq!(cluster.bench.goals, []);
}

#[test]
fn ended_operations_are_forgotten_one_by_one() {
    let cluster = after(&format!("cluster; repeat {} move 2 b d, cancel", OPERATIONS_ENDED_KEPT + 5));
    let is_operation = |key: &&Bytes| matches!(RowKey::decode(key), Some(RowKey::Operation(_)));
    assert_eq!(cluster.group.rows.keys().filter(is_operation).count(), OPERATIONS_ENDED_KEPT);
}

#[test]
fn invalid_requests_to_scatter_are_refused() {
    let mut cluster = after("cluster; split 2 into 2; report");
    let many = SCATTER_REGIONS_MAX as u64 + 1;
    let long = "g".repeat(SCATTER_GROUP_BYTES_MAX + 1);
    for call in [scatter([], "g"), scatter(2..2 + many, "g"), scatter([2], &long)] {
        assert!(matches!(cluster.call(call), Err(Error::Invalid(_))));
    }
    assert_eq!(cluster.run("scatter 2 3").unwrap(), ["begun: 2 3; missing: none"]);
}

#[test]
fn callers_are_answered_after_their_operations_are_committed() {
    let mut cluster = after("cluster; split 2 into 4; report");
    let bench = &mut cluster.bench;
    let id = bench.send(FIRST_STORE, Request::Call(scatter(2..=5, "g").into()));
    // A repeated request takes the place of the first one.
    let caller = Caller { store_id: StoreId(FIRST_STORE), request_id: id };
    bench.placement_leader.on_request(bench.now, caller, Request::Call(scatter(2..=5, "g").into()));
    let answered = |effects: &[Effect]| {
        let is_answer = |effect: &&Effect| matches!(effect, Effect::Respond(to, _) if *to == caller);
        effects.iter().filter(is_answer).count()
    };
    let effects = bench.placement_leader.end_round(bench.now);
    assert_eq!(answered(&effects), 0);
    let tag = effects.iter().find_map(|effect| match effect {
        Effect::Propose(tag, _) => Some(*tag),
        Effect::ReadRows { .. }
        | Effect::Confirm(_)
        | Effect::Respond(..)
        | Effect::Record(_)
        | Effect::UnreadableRows(_) => None,
    });
    let tag = tag.expect("the operations are proposed");
    bench.placement_leader.on_proposed(bench.now, tag, Err("the answer was lost".to_owned()));
    let effects = bench.placement_leader.end_round(bench.now);
    assert_eq!(answered(&effects), 1);
    let is_refusal = |effect: &Effect| matches!(effect, Effect::Respond(to, Response::Failed(Error::Unavailable { .. })) if *to == caller);
    assert!(effects.iter().any(is_refusal), "{effects:?}");
}

/// A registered store may never start.
#[test]
fn stores_that_never_report_are_few_and_forgotten() {
    let mut cluster = after("cluster");
    let register = |cluster: &mut Cluster, number: u64| {
        let address = format!("never-{number}:1");
        let record = StoreRecord {
            address,
            registration_nonce: 1_000 + number,
            incarnation: Incarnation(0),
            ..record(0)
        };
        Ok(cluster.call(RegisterStore { record })?.store_id)
    };
    let count = STORES_UNHEARD_MAX as u64;
    let ids: Vec<_> = (1..=count).map(|number| register(&mut cluster, number).unwrap()).collect();
    assert!(matches!(register(&mut cluster, count + 1), Err(Error::Busy { .. })));
    assert_eq!(register(&mut cluster, count), Ok(ids[ids.len() - 1]), "the store repeats its request");
    cluster.run(&format!("pass {}s", STORE_UNHEARD_KEPT.as_secs() + 60)).unwrap();
    assert!(ids.iter().all(|id| cluster.status(*id).record.state == StoreState::Removed));
    assert!(register(&mut cluster, count + 1).is_ok());
}

#[test]
fn only_members_change_the_cluster_and_the_placement_leader_records_which_one_asks() {
    let mut cluster = after("cluster; split 2 into 2; report");
    let (member, removed) = (cluster.store_id("b"), StoreId(98));
    cluster.call(RetireLostStore { store_id: removed }).unwrap();
    let operation_id = cluster.bench.ids(&mut cluster.group, 1);
    let record = StoreRecord { address: "new:1".to_owned(), registration_nonce: 9, ..record(0) };
    let changes: [LeaderCall; 8] = [
        FinalizeUpgrade { version: ClusterVersion::LATEST, author: "ada".to_owned() }.into(),
        ChangeRequest { change_id: operation_id, ..moving(&cluster) }.into(),
        CancelOperation { operation_id }.into(),
        scatter([3], "g").into(),
        ChangeSettings { is_balancing: Some(true), ..ChangeSettings::default() }.into(),
        SetStoreState { store_id: member, state: StoreState::Draining, author: "ada".to_owned() }.into(),
        RetireLostStore { store_id: StoreId(99) }.into(),
        RegisterStore { record }.into(),
    ];
    let Cluster { bench, group, .. } = &mut cluster;
    for call in changes {
        for store_id in [StoreId(77), removed, member] {
            bench.records.clear();
            let rows = group.rows.clone();
            let id = bench.send(store_id.0, Request::Call(call.clone()));
            bench.settle(group);
            let [record] = &bench.records[..] else { panic!("{call:?}: {:?}", bench.records) };
            assert_eq!((record.store_id, &record.call), (store_id, &Call::Leader(call.clone())));
            assert_eq!(record.refusal.is_none(), store_id == member, "{record:?}");
            if store_id != member {
                assert!(matches!(bench.take(id), Some(Response::Failed(Error::Unavailable { .. }))));
                assert_eq!(group.rows, rows, "{call:?}");
            }
        }
    }
}
