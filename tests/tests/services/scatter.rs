//! `ScatterRegion`, which clients call after they have split a table.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use client::KeyMode;
use proto::{
    admin::{SetBalancingRequest, SplitRegionRequest},
    pdpb,
};
use tonic::Code;

use super::{
    FIRST_REGION, TIMEOUT,
    api::{Api, ascending, single, start},
};

async fn scatter(api: &Api, regions_id: &[u64]) -> Result<pdpb::ScatterRegionResponse, tonic::Status> {
    let regions_id = regions_id.to_vec();
    let request = pdpb::ScatterRegionRequest {
        header: api.header(),
        regions_id,
        group: "table".to_owned(),
        ..pdpb::ScatterRegionRequest::default()
    };
    api.pd().scatter_region(request).await.map(tonic::Response::into_inner)
}

async fn operator_of(api: &Api, region_id: u64) -> pdpb::GetOperatorResponse {
    let request = pdpb::GetOperatorRequest { header: api.header(), region_id };
    api.pd().get_operator(request).await.expect("answered").into_inner()
}

/// Waits as clients do until the region's operation has ended, or is of another kind.
async fn wait_until_scattered(api: &Api, region_id: u64) {
    let began = Instant::now();
    loop {
        let operator = operator_of(api, region_id).await;
        let is_running = operator.status == i32::from(pdpb::OperatorStatus::Running);
        if operator.desc.as_ref() != b"scatter-region" || !is_running {
            return;
        }
        assert!(began.elapsed() < TIMEOUT, "{operator:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the number of these regions' peers and leaders on each store that has any.
async fn counts(api: &Api, region_ids: &[u64]) -> BTreeMap<u64, (usize, usize)> {
    let scan = pdpb::ScanRegionsRequest { header: api.header(), limit: 0, ..Default::default() };
    let scan = api.pd().scan_regions(scan).await.expect("answered").into_inner();
    let mut counts: BTreeMap<u64, (usize, usize)> = BTreeMap::new();
    for (region, leader) in scan.region_metas.iter().zip(&scan.leaders) {
        if region_ids.contains(&region.id) {
            region.peers.iter().for_each(|peer| counts.entry(peer.store_id).or_default().0 += 1);
            counts.entry(leader.store_id).or_default().1 += 1;
        }
    }
    counts
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regions_are_spread_over_four_stores() {
    let (_cluster, apis) = start(ascending(4)).await;
    let mut admin = apis[0].admin();
    // Only the test moves regions.
    admin.set_balancing(SetBalancingRequest { is_balancing: false }).await.expect("answered");
    let split_keys = (1..12).map(|at| format!("k{at:02}").into()).collect();
    let split = SplitRegionRequest { region_id: FIRST_REGION, split_keys, ..Default::default() };
    let regions = admin.split_region(split).await.expect("it is split").into_inner().regions;
    let ids: Vec<u64> = regions.iter().map(|region| region.id).collect();
    assert_eq!(ids.len(), 12);

    // The call waits until the placement leader knows the leaders of the new regions.
    let done = scatter(&apis[1], &ids).await.expect("answered");
    assert_eq!((done.finished_percentage, done.header.and_then(|header| header.error)), (100, None));
    for id in &ids {
        wait_until_scattered(&apis[2], *id).await;
    }
    let began = Instant::now();
    loop {
        let counts = counts(&apis[3], &ids).await;
        if counts.len() == 4 && counts.values().all(|count| *count == (9, 3)) {
            break;
        }
        assert!(began.elapsed() < TIMEOUT, "{counts:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let mut operators = Vec::new();
    for id in &ids {
        operators.push(operator_of(&apis[0], *id).await);
    }
    let is_scatter = |operator: &&pdpb::GetOperatorResponse| {
        operator.desc.as_ref() == b"scatter-region" && operator.kind.as_ref() == b"scatter"
    };
    let scattered: Vec<_> = operators.iter().filter(is_scatter).collect();
    assert!(scattered.len() >= 9, "{operators:?}");
    assert!(scattered.iter().all(|operator| operator.status == i32::from(pdpb::OperatorStatus::Success)));
    // A second call with the regions in another order moves nothing.
    let reversed: Vec<u64> = ids.iter().rev().copied().collect();
    assert_eq!(scatter(&apis[0], &reversed).await.expect("answered").finished_percentage, 100);
    for (id, before) in ids.iter().zip(operators) {
        assert_eq!(operator_of(&apis[0], *id).await, before);
    }
}

/// A client can name a new region before placement's directory contains it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_that_is_about_to_appear_is_scattered() {
    let (_cluster, api) = single(KeyMode::Raw).await;
    let admin = api.admin();
    let split = async |key: &'static str| {
        let split_keys = vec![key.into()];
        let split = SplitRegionRequest { region_id: FIRST_REGION, split_keys, ..Default::default() };
        let regions = admin.clone().split_region(split).await.expect("it is split").into_inner().regions;
        regions.last().expect("there are two").id
    };
    // Each split uses the same number of ids, so the next region's id is known in advance.
    let (first, second) = (split("m").await, split("k").await);
    let third = second + (second - first);
    let named = [third];
    let (done, made) = tokio::join!(scatter(&api, &named), split("h"));
    assert_eq!(made, third);
    assert_eq!(done.expect("answered").finished_percentage, 100);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regions_that_are_not_there_are_not_scattered() {
    let (_cluster, api) = single(KeyMode::Raw).await;
    let one =
        |region_id| pdpb::ScatterRegionRequest { header: api.header(), region_id, ..Default::default() };
    let done = api.pd().scatter_region(one(FIRST_REGION)).await.expect("answered").into_inner();
    assert_eq!((done.finished_percentage, done.header.and_then(|header| header.error)), (100, None));
    for id in [0, 1, 999_999] {
        let answer = api.pd().scatter_region(one(id)).await.expect("answered").into_inner();
        let error = answer.header.and_then(|header| header.error).expect("there is none");
        assert_eq!(error.r#type, i32::from(pdpb::ErrorType::RegionNotFound));
        assert!(error.message.contains(&format!("region {id} not found")), "{error:?}");
        assert_eq!(answer.finished_percentage, 0);
    }
    let half = scatter(&api, &[FIRST_REGION, 999_999, FIRST_REGION]).await.expect("answered");
    assert_eq!((half.finished_percentage, half.header.and_then(|header| header.error)), (50, None));
    assert_eq!(half.failed_regions_id, [999_999]);
    let many: Vec<u64> = (1..20_000).collect();
    let refused = scatter(&api, &many).await.expect_err("too many");
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused:?}");
    let group = "g".repeat(300);
    let refused = pdpb::ScatterRegionRequest { group, ..one(FIRST_REGION) };
    let refused = api.pd().scatter_region(refused).await.expect_err("a long name");
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused:?}");
    let cluster_id = api.cluster_id ^ 1;
    let other = Some(pdpb::RequestHeader { cluster_id, sender_id: 0 });
    let other = pdpb::ScatterRegionRequest { header: other, ..one(FIRST_REGION) };
    let refused = api.pd().scatter_region(other).await.expect_err("another cluster");
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused:?}");
}
