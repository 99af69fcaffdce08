//! Tests of each method of the public API against a real store.

mod api;
mod metrics;
mod operations;
mod rows;
mod scans;
mod scatter;
mod sizes;
mod splits;
mod start;

use std::{collections::BTreeSet, time::Duration};

use client::KeyMode;
use proto::{
    admin,
    health::{HealthCheckRequest, health_client::HealthClient},
    keyspacepb::{LoadKeyspaceRequest, keyspace_client::KeyspaceClient},
    kvrpcpb as kv, meta_storagepb as meta,
    meta_storagepb::meta_storage_client::MetaStorageClient,
    metapb, pdpb,
    tikvpb::{self, batch_commands_request::request::Cmd, batch_commands_response::response::Cmd as Answer},
};
use tonic::{Code, Request};

use self::api::single;

const TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const FIRST_REGION: u64 = 2;

pub(crate) fn put(context: Option<kv::Context>, key: &str, value: &str) -> kv::RawPutRequest {
    kv::RawPutRequest {
        context,
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..Default::default()
    }
}

pub(crate) fn get(context: Option<kv::Context>, key: &str) -> kv::RawGetRequest {
    kv::RawGetRequest { context, key: key.to_owned().into(), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn placement_answers_every_question() {
    let (_cluster, api) = single(KeyMode::Raw).await;
    let (mut pd, header) = (api.pd(), api.header());

    let members = pd.get_members(pdpb::GetMembersRequest::default()).await.expect("answered").into_inner();
    assert_eq!(members.header.map(|header| (header.cluster_id, header.error)), Some((api.cluster_id, None)));
    let url = format!("http://{}", api.address);
    assert_eq!(members.leader.map(|leader| leader.client_urls), Some(vec![url.clone()]));
    assert!(
        members.members.iter().all(|member| !member.name.is_empty() && member.client_urls == [url.clone()])
    );

    let wrong = Some(pdpb::RequestHeader { cluster_id: api.cluster_id ^ 1, sender_id: 0 });
    let refused =
        pd.get_members(pdpb::GetMembersRequest { header: wrong }).await.expect_err("another cluster");
    assert_eq!(refused.code(), Code::FailedPrecondition);

    let all = pd.get_all_stores(pdpb::GetAllStoresRequest { header, exclude_tombstone_stores: true }).await;
    let stores = all.expect("answered").into_inner().stores;
    assert_eq!(stores.len(), 1);
    assert_eq!(stores[0].address, api.address, "without a scheme");
    let request = pdpb::GetStoreRequest { header, store_id: stores[0].id };
    let store = pd.get_store(request).await.expect("answered").into_inner().store.expect("it is there");
    assert_eq!((store.version.as_str(), store.status_address), ("8.5.0", api.address.clone()));
    let missing =
        pd.get_store(pdpb::GetStoreRequest { header, store_id: 77 }).await.expect("answered").into_inner();
    let error = missing.header.and_then(|header| header.error).expect("it is not there");
    assert!(
        error.message.contains("invalid store ID") && error.message.contains("not found"),
        "{}",
        error.message
    );

    let by_id = pdpb::GetRegionByIdRequest { header, region_id: FIRST_REGION, need_buckets: true };
    let by_id = pd.get_region_by_id(by_id).await.expect("answered").into_inner();
    assert_eq!(by_id.region.map(|region| region.id), Some(FIRST_REGION));
    let group = pdpb::GetRegionByIdRequest { header, region_id: 1, need_buckets: false };
    assert_eq!(pd.get_region_by_id(group).await.expect("answered").into_inner().region, None, "never shown");
    let long_key = vec![0xff; 8_193];
    let previous = pdpb::GetRegionRequest { header, region_key: long_key.into(), need_buckets: false };
    let previous = pd.get_prev_region(previous).await.expect("answered").into_inner();
    assert_eq!(previous.region, None, "there is none before the first");
    let scan = pdpb::ScanRegionsRequest { header, limit: 64, ..Default::default() };
    let scan = pd.scan_regions(scan).await.expect("answered").into_inner();
    assert_eq!((scan.region_metas.len(), scan.leaders.len(), scan.regions.len()), (1, 1, 1));
    let ranges = vec![pdpb::KeyRange::default()];
    let scan = pdpb::BatchScanRegionsRequest { header, ranges, limit: 10, ..Default::default() };
    assert_eq!(pd.batch_scan_regions(scan).await.expect("answered").into_inner().regions.len(), 1);

    let info =
        pd.get_cluster_info(pdpb::GetClusterInfoRequest { header }).await.expect("answered").into_inner();
    assert_eq!(info.service_modes, [i32::from(pdpb::ServiceMode::PdSvcMode)]);
    let operator = pdpb::GetOperatorRequest { header, region_id: FIRST_REGION };
    assert!(pd.get_operator(operator).await.expect("answered").into_inner().header.is_some());
    let scatter = pdpb::ScatterRegionRequest { header, region_id: FIRST_REGION, ..Default::default() };
    assert_eq!(pd.scatter_region(scatter).await.expect("answered").into_inner().finished_percentage, 100);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_of_placement_answer_and_end() {
    let (cluster, api) = single(KeyMode::Raw).await;
    let (mut pd, header) = (api.pd(), api.header());

    // The client sends two requests and closes its half of the stream. It gets two answers, and then the stream ends.
    let requests = [3, 2].map(|count| pdpb::TsoRequest { header, count, ..Default::default() });
    let mut answers = pd.tso(futures::stream::iter(requests)).await.expect("opened").into_inner();
    let mut versions = Vec::new();
    while let Some(answer) = answers.message().await.expect("it ends well") {
        let timestamp = answer.timestamp.expect("a timestamp");
        versions.push(((timestamp.physical, timestamp.logical), answer.count));
    }
    assert_eq!(versions.iter().map(|(_, count)| *count).collect::<Vec<_>>(), [3, 2]);
    assert!(versions[0].0 < versions[1].0, "{versions:?}");

    cluster.split_at(&["g", "m"]).await.expect("it is split");
    let range = |start: &'static str, end: &'static str| pdpb::KeyRange {
        start_key: start.into(),
        end_key: end.into(),
    };
    let scan = pdpb::BatchScanRegionsRequest {
        header,
        ranges: vec![range("a", "b"), range("x", "")],
        ..Default::default()
    };
    let found = pd.batch_scan_regions(scan).await.expect("answered").into_inner().regions;
    let found = Vec::from_iter(found.into_iter().filter_map(|route| route.region));
    assert_eq!(Vec::from_iter(found.iter().map(|region| region.start_key.clone())), ["", "m"]);

    let request = pdpb::QueryRegionRequest {
        header,
        ids: vec![FIRST_REGION, 999_999],
        keys: vec!["a".into(), "z".into()],
        prev_keys: vec!["a".into(), "h".into()],
        ..Default::default()
    };
    let mut answers = pd.query_region(futures::stream::iter([request])).await.expect("opened").into_inner();
    let answer = answers.message().await.expect("answered").expect("one answer");
    assert_eq!(answer.key_id_map, [FIRST_REGION, found[1].id]);
    assert_eq!(answer.prev_key_id_map, [0, FIRST_REGION]);
    assert_eq!(BTreeSet::from_iter(answer.regions_by_id.into_keys()), [FIRST_REGION, found[1].id].into());
    assert!(answers.message().await.expect("it ends well").is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_single_data_request_is_answered() {
    let (_cluster, api) = single(KeyMode::Raw).await;
    let (mut tikv, context) = (api.tikv(), api.context().await);
    let done = tikv.raw_put(put(context.clone(), "a", "1")).await.expect("answered").into_inner();
    assert_eq!(done, kv::RawPutResponse::default());
    let found = tikv.raw_get(get(context.clone(), "a")).await.expect("answered").into_inner();
    assert_eq!((found.value.as_ref(), found.not_found), (&b"1"[..], false));
    let pair = |key: &'static str| kv::KvPair { key: key.into(), value: "v".into(), ..Default::default() };
    let batch = kv::RawBatchPutRequest {
        context: context.clone(),
        pairs: vec![pair("b"), pair("c"), pair("d")],
        ttls: vec![10_000],
        ..Default::default()
    };
    assert_eq!(
        tikv.raw_batch_put(batch).await.expect("answered").into_inner(),
        kv::RawBatchPutResponse::default()
    );
    let keys = vec!["a".into(), "b".into(), "nothing".into()];
    let batch = kv::RawBatchGetRequest { context: context.clone(), keys, ..Default::default() };
    assert_eq!(tikv.raw_batch_get(batch).await.expect("answered").into_inner().pairs.len(), 2);
    let ttl = kv::RawGetKeyTtlRequest { context: context.clone(), key: "b".into(), ..Default::default() };
    assert!((9_900..=10_000).contains(&tikv.raw_get_key_ttl(ttl).await.expect("answered").into_inner().ttl));
    let scan = kv::RawScanRequest { context: context.clone(), limit: 2, reverse: true, ..Default::default() };
    let scan = tikv.raw_scan(scan).await.expect("answered").into_inner();
    assert_eq!(scan.kvs.iter().map(|pair| pair.key.as_ref()).collect::<Vec<_>>(), [b"d", b"c"]);
    let ranges = vec![kv::KeyRange { start_key: "a".into(), end_key: "c".into() }];
    let scan =
        kv::RawBatchScanRequest { context: context.clone(), ranges, each_limit: 9, ..Default::default() };
    assert_eq!(tikv.raw_batch_scan(scan).await.expect("answered").into_inner().kvs.len(), 2);
    let sum = kv::RawChecksumRequest {
        context: context.clone(),
        ranges: vec![kv::KeyRange::default()],
        ..Default::default()
    };
    assert_eq!(tikv.raw_checksum(sum).await.expect("answered").into_inner().total_kvs, 4);
    let swap = kv::RawCasRequest {
        context: context.clone(),
        key: "a".into(),
        value: "2".into(),
        previous_value: "1".into(),
        ..Default::default()
    };
    let swap = tikv.raw_compare_and_swap(swap).await.expect("answered").into_inner();
    assert_eq!((swap.succeed, swap.previous_value.as_ref()), (true, &b"1"[..]));
    let delete = kv::RawDeleteRequest { context: context.clone(), key: "a".into(), ..Default::default() };
    assert_eq!(
        tikv.raw_delete(delete).await.expect("answered").into_inner(),
        kv::RawDeleteResponse::default()
    );
    let keys = vec!["b".into()];
    let delete = kv::RawBatchDeleteRequest { context: context.clone(), keys, ..Default::default() };
    assert_eq!(tikv.raw_batch_delete(delete).await.expect("answered").into_inner().region_error, None);
    let delete =
        kv::RawDeleteRangeRequest { context: context.clone(), start_key: "c".into(), ..Default::default() };
    assert_eq!(tikv.raw_delete_range(delete).await.expect("answered").into_inner().region_error, None);
    let scan = kv::RawScanRequest { context, limit: 9, ..Default::default() };
    assert!(tikv.raw_scan(scan).await.expect("answered").into_inner().kvs.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_can_act_on_refusals() {
    let (_cluster, api) = single(KeyMode::Raw).await;
    let (mut tikv, context) = (api.tikv(), api.context().await.expect("a context"));
    let mut refusal = async |context: kv::Context| {
        tikv.raw_get(get(Some(context), "a")).await.expect("answered").into_inner()
    };
    let error = refusal(kv::Context { region_id: 99, ..context.clone() }).await.region_error;
    assert!(error.is_some_and(|error| error.region_not_found.is_some()));
    let epoch = Some(metapb::RegionEpoch { conf_ver: 9, version: 9 });
    let error = refusal(kv::Context { region_epoch: epoch, ..context.clone() }).await.region_error;
    let current = error.and_then(|error| error.epoch_not_match).expect("another epoch").current_regions;
    assert_eq!(current.iter().map(|region| region.id).collect::<Vec<_>>(), [FIRST_REGION]);
    let peer = context.peer.map(|peer| metapb::Peer { store_id: 77, ..peer });
    let error = refusal(kv::Context { peer, ..context.clone() }).await.region_error;
    assert!(error.is_some_and(|error| error.store_not_match.is_some()));
    let error = refusal(kv::Context { stale_read: true, ..context.clone() }).await.region_error;
    assert!(error.is_some_and(|error| error.data_is_not_ready.is_some()));
    let answer = refusal(kv::Context { api_version: 2, ..context.clone() }).await;
    assert!(answer.region_error.is_none() && answer.error.contains("keyspace"), "{answer:?}");
    let answer = refusal(kv::Context { cluster_id: 5, ..context.clone() }).await;
    let error = answer.region_error.unwrap_or_default();
    assert!(error.store_not_match.is_some() && error.message.contains("cluster 5"), "{error:?}");
    // Some clients warm their connections up with the empty key.
    let answer = api.tikv().raw_put(put(Some(context), "", "v")).await.expect("answered").into_inner();
    assert_eq!(answer, kv::RawPutResponse::default());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_is_answered_request_by_request() {
    let (_cluster, api) = single(KeyMode::Raw).await;
    let context = api.context().await;
    let call = |cmd| tikvpb::batch_commands_request::Request { cmd };
    let requests = vec![
        call(Some(Cmd::RawPut(put(context.clone(), "a", "1")))),
        call(Some(Cmd::RawGet(kv::RawGetRequest { cf: "write".into(), ..get(context.clone(), "a") }))),
        call(None),
        call(Some(Cmd::Empty(tikvpb::BatchCommandsEmptyRequest { test_id: 7, delay_time: 1 }))),
        call(Some(Cmd::GetHealthFeedback(kv::GetHealthFeedbackRequest::default()))),
        call(Some(Cmd::RawPut(put(None, "a", "1")))),
    ];
    let batch =
        tikvpb::BatchCommandsRequest { requests, request_ids: (1..=6).collect(), client_send_time_ns: 0 };
    let mut answers =
        api.tikv().batch_commands(futures::stream::iter([batch])).await.expect("opened").into_inner();
    let mut answers_by_id = std::collections::BTreeMap::new();
    while let Some(answer) = answers.message().await.expect("it ends well, for the client has half-closed") {
        assert_eq!(answer.responses.len(), answer.request_ids.len());
        answers_by_id.extend(
            answer.request_ids.into_iter().zip(answer.responses.into_iter().map(|response| response.cmd)),
        );
    }
    assert_eq!(answers_by_id.len(), 6);
    assert_eq!(answers_by_id[&1], Some(Answer::RawPut(kv::RawPutResponse::default())));
    assert!(
        matches!(&answers_by_id[&2], Some(Answer::RawGet(answer)) if answer.error.contains("column family"))
    );
    assert_eq!(answers_by_id[&3], None, "an unknown command");
    assert!(matches!(&answers_by_id[&4], Some(Answer::Empty(answer)) if answer.test_id == 7));
    assert!(matches!(&answers_by_id[&5], Some(Answer::GetHealthFeedback(_))));
    assert!(matches!(&answers_by_id[&6], Some(Answer::RawPut(answer)) if !answer.error.is_empty()));

    // A malformed batch ends its own stream, but no other.
    let requests = vec![call(Some(Cmd::RawGet(get(context.clone(), "a"))))];
    let broken = tikvpb::BatchCommandsRequest { requests, request_ids: vec![], client_send_time_ns: 0 };
    let mut answers =
        api.tikv().batch_commands(futures::stream::iter([broken])).await.expect("opened").into_inner();
    assert_eq!(answers.message().await.expect_err("refused").code(), Code::InvalidArgument);
    let found = api.tikv().raw_get(get(context, "a")).await.expect("answered").into_inner();
    assert_eq!(found.value, "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_http_and_operators() {
    let (cluster, api) = single(KeyMode::Raw).await;
    let health = HealthClient::new(api.channel.clone()).check(HealthCheckRequest::default()).await;
    assert_eq!(health.expect("answered").into_inner().status, 1);
    let primary = meta::GetRequest { key: "/ms/7/resource-manager/primary".into(), ..Default::default() };
    let meta = MetaStorageClient::new(api.channel.clone()).get(primary).await;
    assert!(meta.expect("answered").into_inner().kvs.is_empty());
    let load = LoadKeyspaceRequest { header: api.header(), name: "DEFAULT".into() };
    let load =
        KeyspaceClient::new(api.channel.clone()).load_keyspace(load).await.expect("answered").into_inner();
    assert!(load.header.and_then(|header| header.error).is_some(), "this cluster has no keyspaces");

    let page = async |path| cluster.get(0, path).await.expect("the status is 200");
    assert_eq!(page("/livez").await, "ok\n");
    let text = page("/readyz?verbose").await;
    assert!(text.contains("[+] placement-leader-known"), "{text}");
    let config = page("/config").await;
    let config: serde_json::Value = serde_json::from_str(&config).expect("JSON");
    assert_eq!(config["storage"]["api-version"], 1);
    assert_eq!(
        (&config["sheaf"]["reserve_space"], &config["sheaf"]["single"]),
        (&"256MiB".into(), &"true".into())
    );
    assert!(config["sheaf"]["memory_limit"].as_str().is_some_and(|size| size.ends_with("MiB")), "{config}");
    assert_eq!(page("/pd/api/v1/regions/count").await, "{\"count\":1}\n");
    let metrics = page("/metrics").await;
    for name in ["sheaf_log_fsyncs_total", "process_cpu_seconds_total", "sheaf_store_regions"] {
        assert!(metrics.contains(&format!("\n{name} ")), "{name} is missing in {metrics}");
    }

    let mut client = api.admin();
    let again = client.init(admin::InitRequest::default()).await.expect("answered").into_inner();
    assert_eq!((again.cluster_id, again.was_initialized), (api.cluster_id, true));
    let status =
        client.cluster_status(admin::ClusterStatusRequest::default()).await.expect("answered").into_inner();
    assert_eq!((status.region_count, status.stores.len()), (1, 1));
    let regions =
        client.list_regions(admin::ListRegionsRequest::default()).await.expect("answered").into_inner();
    assert_eq!((regions.regions.len(), regions.next_key), (1, None));
    let own = status.stores[0].store.as_ref().map_or(0, |store| store.id);
    let transfer =
        |to_store_id| admin::TransferLeaderRequest { region_id: FIRST_REGION, to_store_id, pin: None };
    client.transfer_leader(transfer(own)).await.expect("it leads already");
    assert_eq!(
        client.transfer_leader(transfer(77)).await.expect_err("no peer").code(),
        Code::InvalidArgument
    );
    let remove = admin::RemovePeerRequest { region_id: FIRST_REGION, store_id: own, terms: None };
    assert!(client.remove_peer(Request::new(remove)).await.is_err(), "the last peer stays");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_keyspaces_do_not_see_stored_keys() {
    let (_cluster, api) = single(KeyMode::Keyspaces).await;
    let mut keyspaces = KeyspaceClient::new(api.channel.clone());
    let load = |name: &str| LoadKeyspaceRequest { header: api.header(), name: name.into() };
    let default = keyspaces.load_keyspace(load("DEFAULT")).await.expect("answered").into_inner();
    assert_eq!(default.keyspace.map(|keyspace| (keyspace.id, keyspace.state)), Some((0, 0)));
    let other = keyspaces.load_keyspace(load("other")).await.expect("answered").into_inner();
    let error = other.header.and_then(|header| header.error).map(|error| error.r#type());
    assert_eq!((other.keyspace, error), (None, Some(pdpb::ErrorType::EntryNotFound)));

    let plain = api.context().await;
    let context = plain.clone().map(|context| kv::Context { api_version: 2, ..context });
    let key = "r\0\0\0key";
    let mut tikv = api.tikv();
    assert_eq!(tikv.raw_put(put(context.clone(), key, "v")).await.expect("answered").into_inner().error, "");
    assert!(!tikv.raw_put(put(plain, key, "v")).await.expect("answered").into_inner().error.is_empty());
    assert!(
        !tikv
            .raw_put(put(context.clone(), "key", "v"))
            .await
            .expect("answered")
            .into_inner()
            .error
            .is_empty()
    );
    let scan = kv::RawScanRequest {
        context,
        start_key: "r\0\0\0".into(),
        end_key: "r\0\0\u{1}".into(),
        limit: 10,
        ..Default::default()
    };
    let scan = tikv.raw_scan(scan).await.expect("answered").into_inner();
    assert_eq!(scan.kvs.iter().map(|pair| pair.key.as_ref()).collect::<Vec<_>>(), [key.as_bytes()]);
}
