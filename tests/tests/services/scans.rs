//! Scans by PyPI's client, which does not know of a split yet.

use client::KeyMode;
use proto::{
    admin::SplitRegionRequest, kvrpcpb as kv, metapb, pdpb, tikvpb::tikv_client::TikvClient, vocabulary,
};
use tonic::{Response, Status, transport::Endpoint};

use super::{
    FIRST_REGION,
    api::{Api, ascending, single, start},
    put,
};

const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

async fn write_all(api: &Api) {
    let context = api.context().await;
    for key in KEYS {
        let answer =
            api.tikv().raw_put(put(context.clone(), key, "value")).await.expect("answered").into_inner();
        assert_eq!(answer, kv::RawPutResponse::default());
    }
}

async fn split(api: &Api, region_id: u64, keys: &[&'static str]) -> Vec<vocabulary::Region> {
    let split_keys = keys.iter().map(|key| (*key).into()).collect();
    let split = SplitRegionRequest { region_id, split_keys, ..Default::default() };
    api.admin().split_region(split).await.expect("it is split").into_inner().regions
}

async fn scan(api: &Api, request: kv::RawScanRequest) -> Result<kv::RawScanResponse, Status> {
    let endpoint =
        Endpoint::new(format!("http://{}", api.address)).and_then(|it| it.user_agent("tonic/0.10.2"));
    let channel = endpoint.expect("an address").connect().await.expect("it listens");
    TikvClient::new(channel).raw_scan(request).await.map(Response::into_inner)
}

fn keys_of(answer: Result<kv::RawScanResponse, Status>) -> String {
    let response = answer.expect("answered");
    assert_eq!(response.region_error, None);
    let keys = response.kvs.into_iter().map(|pair| String::from_utf8(pair.key.into()).expect("a letter"));
    keys.collect::<Vec<_>>().concat()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scan_is_whole_for_the_region_as_the_client_knows_it() {
    let (_cluster, api) = single(KeyMode::Raw).await;
    write_all(&api).await;
    let first = api.context().await;
    let last_child = split(&api, FIRST_REGION, &["c", "f"]).await.pop().expect("three regions").id;
    let second = api.context().await;
    split(&api, FIRST_REGION, &["b"]).await;
    split(&api, last_child, &["g", "h"]).await;

    let all = kv::RawScanRequest { context: first.clone(), limit: 100, ..Default::default() };
    assert_eq!(keys_of(scan(&api, all.clone()).await), "abcdefgh", "over six regions");
    assert_eq!(keys_of(scan(&api, kv::RawScanRequest { limit: 4, ..all.clone() }).await), "abcd");
    let some = kv::RawScanRequest { start_key: "bb".into(), end_key: "g".into(), ..all.clone() };
    assert_eq!(keys_of(scan(&api, some).await), "cdef");
    let reverse = kv::RawScanRequest { reverse: true, limit: 5, ..all.clone() };
    assert_eq!(keys_of(scan(&api, reverse).await), "hgfed");
    let none = kv::RawScanRequest { start_key: "x".into(), ..all.clone() };
    assert_eq!(keys_of(scan(&api, none).await), "");
    // The client continues at the end that it knows, so the answer contains no key beyond it.
    let to_c = kv::RawScanRequest { context: second, ..all.clone() };
    assert_eq!(keys_of(scan(&api, to_c).await), "ab");
    let mut foreign = first.clone().expect("a context");
    foreign.peer = foreign.peer.map(|peer| metapb::Peer { id: peer.id + (1 << 40), ..peer });
    let refused = scan(&api, kv::RawScanRequest { context: Some(foreign), ..all.clone() }).await;
    assert!(refused.is_err(), "the peer is of another cluster: {refused:?}");
    // The region has never had such a version, so the client must look it up again.
    for version in [0, 1_000] {
        let mut context = first.clone().expect("a context");
        context.region_epoch = context.region_epoch.map(|epoch| metapb::RegionEpoch { version, ..epoch });
        let refused = scan(&api, kv::RawScanRequest { context: Some(context), ..all.clone() }).await;
        assert!(refused.is_err_and(|status| status.message().contains("epoch")), "version {version}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_store_with_the_keys_answers_a_scan() {
    let (cluster, apis) = start(ascending(3)).await;
    // Balancing would move the leader after the split.
    cluster.settle(3).await.expect("it settles");
    write_all(&apis[cluster.leader().await.expect("a leader")]).await;

    let context = apis[0].context().await.expect("a context");
    let request = pdpb::GetAllStoresRequest { header: apis[0].header(), exclude_tombstone_stores: true };
    let stores = apis[0].pd().get_all_stores(request).await.expect("answered").into_inner().stores;
    let regions = split(&apis[0], FIRST_REGION, &["d"]).await;
    let peers = regions.into_iter().find(|region| region.id == FIRST_REGION).expect("it is there").peers;
    for api in &apis {
        let store = stores.iter().find(|store| store.address == api.address).expect("it has joined");
        let own = peers.iter().find(|peer| peer.store_id == store.id).expect("a peer lives there");
        let peer = Some(metapb::Peer { id: own.id, store_id: own.store_id, ..Default::default() });
        let context = kv::Context { peer, ..context.clone() };
        let request = kv::RawScanRequest { context: Some(context.clone()), limit: 100, ..Default::default() };
        assert_eq!(keys_of(scan(api, request).await), "abcdefgh");
        // Only the leader takes a write.
        let context = kv::Context { peer, ..api.context().await.expect("a context") };
        let written = api.tikv().raw_put(put(Some(context), "a", "value")).await;
        let error = written.expect("answered").into_inner().region_error;
        let leader = apis[0].context().await.and_then(|context| context.peer).expect("a leader");
        assert_eq!(error.is_some_and(|error| error.not_leader.is_some()), own.id != leader.id);
    }
}
