//! Splits by each of the services that offer them.

use std::time::{Duration, Instant};

use client::KeyMode;
use proto::{
    admin::{SplitRegionRequest, SplitRegionResponse},
    kvrpcpb as kv, metapb, pdpb,
    placement::AllocateIds,
    vocabulary::Epoch,
};
use tests::Options;
use tonic::{Code, Status};

use super::{
    FIRST_REGION, TIMEOUT,
    api::{Api, ascending, single, start},
    get, put,
};

fn at_keys(region_id: u64, keys: &[&'static str]) -> SplitRegionRequest {
    let split_keys = keys.iter().map(|key| (*key).into()).collect();
    SplitRegionRequest { region_id, split_keys, ..SplitRegionRequest::default() }
}

fn at_middle(region_id: u64) -> SplitRegionRequest {
    SplitRegionRequest { is_at_middle: true, ..at_keys(region_id, &[]) }
}

fn into_parts(region_id: u64, count: u32) -> SplitRegionRequest {
    SplitRegionRequest { part_count: Some(count), ..at_keys(region_id, &[]) }
}

/// Returns the start keys of the regions after a split.
fn starts_of(done: &SplitRegionResponse) -> Vec<bytes::Bytes> {
    let ranges = done.regions.iter().map(|region| region.range.clone().unwrap_or_default());
    ranges.map(|range| range.start_key).collect()
}

/// Writes a pair for each number. All pairs have the same size.
async fn put_numbers(api: &Api, context: &kv::Context, numbers: std::ops::Range<u32>) {
    let pair = |number| kv::KvPair {
        key: format!("r\0\0\0{number:04}").into(),
        value: "v".repeat(100).into(),
        ..kv::KvPair::default()
    };
    let pairs = numbers.map(pair).collect();
    let put = kv::RawBatchPutRequest { context: Some(context.clone()), pairs, ..Default::default() };
    let done = api.tikv().raw_batch_put(put).await.expect("answered").into_inner();
    assert_eq!(done, kv::RawBatchPutResponse::default());
}

async fn split(api: &Api, request: SplitRegionRequest) -> Result<SplitRegionResponse, Status> {
    api.admin().split_region(request).await.map(tonic::Response::into_inner)
}

/// Returns the start keys of all regions in placement's directory.
async fn starts(api: &Api) -> Vec<String> {
    let scan = pdpb::ScanRegionsRequest { header: api.header(), limit: 0, ..Default::default() };
    let scan = api.pd().scan_regions(scan).await.expect("answered").into_inner();
    let key = |region: &metapb::Region| String::from_utf8_lossy(&region.start_key).into_owned();
    scan.region_metas.iter().map(key).collect()
}

async fn context_of(api: &Api, key: &'static str) -> kv::Context {
    let began = Instant::now();
    loop {
        let request =
            pdpb::GetRegionRequest { header: api.header(), region_key: key.into(), need_buckets: false };
        let route = api.pd().get_region(request).await.expect("no key is without a region").into_inner();
        let region = route.region.expect("there is a region");
        if let Some(leader) = route.leader {
            return kv::Context {
                region_id: region.id,
                region_epoch: region.region_epoch,
                peer: Some(leader),
                ..kv::Context::default()
            };
        }
        assert!(began.elapsed() < TIMEOUT, "region {} is not led", region.id);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operators_split_a_region_once_for_one_id() {
    let (_cluster, api) = single(KeyMode::Raw).await;
    let before = api.context().await;
    for key in ["a", "g", "x"] {
        let done = api.tikv().raw_put(put(before.clone(), key, key)).await.expect("answered").into_inner();
        assert_eq!(done, kv::RawPutResponse::default());
    }
    let ids = api.admin().allocate_ids(AllocateIds { count: 1 }).await.expect("answered").into_inner();
    let named = SplitRegionRequest { change_id: ids.first_id, ..at_keys(FIRST_REGION, &["g", "m"]) };
    let done = split(&api, named.clone()).await.expect("it is split");
    assert_eq!(done.change_id, ids.first_id);
    let bounds: Vec<_> = done.regions.iter().map(|region| region.range.clone().unwrap_or_default()).collect();
    let bounds: Vec<_> =
        bounds.iter().map(|range| (range.start_key.as_ref(), range.end_key.as_ref())).collect();
    assert_eq!(bounds, [(&b""[..], &b"g"[..]), (b"g", b"m"), (b"m", b"")]);
    assert_eq!(starts(&api).await, ["", "g", "m"], "the directory has the split when the call returns");

    // The same request with the same id returns the same answer. One with a new id and the old epoch is refused.
    let again = split(&api, named).await.expect("it is the same");
    assert_eq!(again, done);
    let old = Some(Epoch { conf_version: 1, version: 1 });
    let stale = split(&api, SplitRegionRequest { epoch: old, ..at_keys(FIRST_REGION, &["c"]) }).await;
    let stale = stale.expect_err("another epoch");
    let version = done.regions[0].epoch.expect("it has one").version;
    assert_eq!(stale.code(), Code::FailedPrecondition);
    assert!(stale.message().contains(&format!(".{version} now")), "{}", stale.message());

    // A read with the old epoch learns of the new regions, which hold the data.
    let refused = api.tikv().raw_get(get(before, "g")).await.expect("answered").into_inner();
    let reported = refused.region_error.and_then(|error| error.epoch_not_match).expect("another epoch");
    assert_eq!(
        (reported.current_regions[0].id, reported.current_regions[0].end_key.as_ref()),
        (FIRST_REGION, &b"g"[..])
    );
    for key in ["a", "g", "x"] {
        let found = api.tikv().raw_get(get(Some(context_of(&api, key).await), key)).await;
        assert_eq!(found.expect("answered").into_inner().value, key);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn impossible_splits_are_refused_with_the_reason() {
    let (_cluster, api) = single(KeyMode::Raw).await;
    let done = split(&api, at_keys(FIRST_REGION, &["m"])).await.expect("it is split");
    let child = done.regions[1].id;
    let cases = [
        (at_keys(child, &["m"]), Code::InvalidArgument, "begins at key \"m\" already"),
        (at_keys(FIRST_REGION, &["m"]), Code::InvalidArgument, "is not inside region"),
        (at_keys(child, &["a"]), Code::InvalidArgument, "is not inside region"),
        (at_keys(child, &["z", "p"]), Code::InvalidArgument, "ascend"),
        (at_keys(child, &[]), Code::InvalidArgument, "from 1 to"),
        (at_keys(1, &["m"]), Code::InvalidArgument, "placement group"),
        (at_keys(999_999, &["m"]), Code::NotFound, "no region 999999"),
    ];
    for (request, code, text) in cases {
        let refused = split(&api, request.clone()).await.expect_err("it cannot be");
        assert_eq!(refused.code(), code, "{request:?}: {refused:?}");
        assert!(refused.message().contains(text), "{request:?}: {}", refused.message());
    }
    assert_eq!(starts(&api).await, ["", "m"], "no region was split");
    let other = SplitRegionRequest { change_id: done.change_id, ..at_keys(child, &["p"]) };
    let refused = split(&api, other).await.expect_err("the id of another split");
    assert_eq!(refused.code(), Code::InvalidArgument);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operators_split_a_region_evenly() {
    let (_cluster, api) = single(KeyMode::Raw).await;
    let context = api.context().await.expect("a context");
    put_numbers(&api, &context, 0..100).await;
    let ids = api.admin().allocate_ids(AllocateIds { count: 1 }).await.expect("answered").into_inner();
    let named = SplitRegionRequest { change_id: ids.first_id, ..at_middle(FIRST_REGION) };
    let done = split(&api, named.clone()).await.expect("it is split");
    assert_eq!(starts_of(&done), ["", "r\0\0\x00005"]);
    assert_eq!(done.change_id, ids.first_id);
    // A request with the same id returns the same answer, even if it asks for another split.
    for again in [named, SplitRegionRequest { change_id: ids.first_id, ..into_parts(FIRST_REGION, 7) }] {
        assert_eq!(split(&api, again).await.expect("it is the same"), done);
    }
    let child = done.regions[1].clone();
    let current = SplitRegionRequest { epoch: child.epoch, ..into_parts(child.id, 5) };
    let done = split(&api, current.clone()).await.expect("it is split");
    let keys = ["r\0\0\x00005", "r\0\0\x00006", "r\0\0\x00007", "r\0\0\x00008", "r\0\0\x00009"];
    assert_eq!(starts_of(&done), keys);
    let stale = split(&api, current).await.expect_err("another epoch");
    assert_eq!(stale.code(), Code::FailedPrecondition);
    assert!(stale.message().contains("has epoch"), "{}", stale.message());
    assert_eq!(starts(&api).await.len(), 6);
    // A region with fewer keys than parts gets one region for each key.
    let few = split(&api, into_parts(child.id, 256)).await.expect("it is split");
    assert_eq!(few.regions.len(), 10, "one for each key");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn impossible_even_splits_are_refused_with_the_reason() {
    let (_cluster, api) = single(KeyMode::Raw).await;
    let empty = split(&api, at_middle(FIRST_REGION)).await.expect_err("it holds nothing");
    assert!(empty.message().contains("holds no key"), "{}", empty.message());
    let context = api.context().await.expect("a context");
    put_numbers(&api, &context, 0..1).await;
    let both = SplitRegionRequest { is_at_middle: true, ..into_parts(FIRST_REGION, 2) };
    let keys_and_parts = SplitRegionRequest { part_count: Some(2), ..at_keys(FIRST_REGION, &["m"]) };
    let cases = [
        (at_middle(FIRST_REGION), Code::InvalidArgument, "holds one key"),
        (into_parts(FIRST_REGION, 3), Code::InvalidArgument, "holds one key"),
        (into_parts(FIRST_REGION, 0), Code::InvalidArgument, "2 to 256 parts, not 0"),
        (into_parts(FIRST_REGION, 1), Code::InvalidArgument, "2 to 256 parts, not 1"),
        (into_parts(FIRST_REGION, 257), Code::InvalidArgument, "2 to 256 parts, not 257"),
        (into_parts(FIRST_REGION, u32::MAX), Code::InvalidArgument, "2 to 256 parts"),
        (both, Code::InvalidArgument, "one of them"),
        (keys_and_parts, Code::InvalidArgument, "one of them"),
        (at_middle(1), Code::InvalidArgument, "placement group"),
        (at_middle(999_999), Code::NotFound, "no region 999999"),
    ];
    for (request, code, text) in cases {
        let refused = split(&api, request.clone()).await.expect_err("it cannot be");
        assert_eq!(refused.code(), code, "{request:?}: {refused:?}");
        assert!(refused.message().contains(text), "{request:?}: {}", refused.message());
    }
    assert_eq!(starts(&api).await, [""], "no region was split");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn boundaries_of_keyspaces_are_keys_in_their_stored_form() {
    let (_cluster, api) = single(KeyMode::Keyspaces).await;
    let refused = split(&api, at_keys(FIRST_REGION, &["plain"])).await.expect_err("no boundary");
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert!(refused.message().contains("memcomparable"), "{}", refused.message());
    let header = api.header();
    let request = pdpb::SplitRegionsRequest { header, split_keys: vec!["plain".into()], retry_limit: 0 };
    let refused = api.pd().split_regions(request).await.expect_err("no boundary");
    assert_eq!(refused.code(), Code::InvalidArgument);
    // The data service takes keys in the form in which clients send them.
    let context = api.context().await.map(|context| kv::Context { api_version: 2, ..context });
    let request = kv::SplitRegionRequest {
        context,
        split_keys: vec!["r\0\0\0k".into()],
        is_raw_kv: true,
        ..kv::SplitRegionRequest::default()
    };
    let done = api.tikv().split_region(request).await.expect("answered").into_inner();
    assert_eq!(done.region_error, None);
    let stored = b"r\0\0\0k\0\0\0\xfc";
    assert_eq!(done.right.expect("two regions").start_key.as_ref(), stored);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_split_the_region_that_they_know() {
    let (_cluster, api) = single(KeyMode::Raw).await;
    let context = api.context().await.expect("a context");
    let at_keys = |context: &kv::Context, keys: &[&'static str]| kv::SplitRegionRequest {
        context: Some(context.clone()),
        split_keys: keys.iter().map(|key| (*key).into()).collect(),
        is_raw_kv: true,
        ..kv::SplitRegionRequest::default()
    };
    let done =
        api.tikv().split_region(at_keys(&context, &["m", "g", "g"])).await.expect("answered").into_inner();
    assert_eq!(done.region_error, None);
    let keys: Vec<_> = done.regions.iter().map(|region| region.start_key.as_ref()).collect();
    assert_eq!(keys, [&b""[..], b"g", b"m"]);
    let stale = api.tikv().split_region(at_keys(&context, &["c"])).await.expect("answered").into_inner();
    let reported = stale.region_error.and_then(|error| error.epoch_not_match).expect("another epoch");
    assert_eq!(reported.current_regions[0].id, context.region_id);
    let unknown = kv::Context { region_id: 999_999, ..context };
    let unknown = api.tikv().split_region(at_keys(&unknown, &["c"])).await.expect("answered").into_inner();
    assert!(unknown.region_error.is_some_and(|error| error.region_not_found.is_some()));
}

/// Two of three stores are gone, so no region can be split. A client with a timeout of two seconds gets the answer in time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn splits_are_answered_while_the_client_waits() {
    let (mut cluster, apis) = start(ascending(3)).await;
    (1..3).try_for_each(|at| cluster.kill(at)).expect("they run");
    let split_keys = vec!["m".into()];
    let request = pdpb::SplitRegionsRequest { header: apis[0].header(), split_keys, retry_limit: 0 };
    let mut request = tonic::Request::new(request);
    request.set_timeout(Duration::from_secs(2));
    let done = apis[0].pd().split_regions(request).await.expect("it is answered in time").into_inner();
    assert_eq!((done.finished_percentage, done.regions_id.len()), (0, 0));
}

/// Each split looks its region up in placement's directory, which learns of the previous split only after its caller.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_split_behind_another_waits_for_no_clock() {
    let configuration = "log_filter = 'info,server::service=debug'".to_owned();
    let (cluster, apis) = start(Options { configuration, ..ascending(3) }).await;
    for at in (0..60).rev() {
        let split_keys = vec![format!("k{at:02}").into()];
        let api = &apis[at % 3];
        let request = pdpb::SplitRegionsRequest { header: api.header(), split_keys, retry_limit: 0 };
        let done = api.pd().split_regions(request).await.expect("answered").into_inner();
        assert_eq!((done.finished_percentage, done.regions_id.len()), (100, 1));
    }
    let logs: String = (0..3).map(|at| cluster.log(at)).collect();
    let waits = ["is retried after a pause", "does not know the region's new epoch yet"];
    let count: usize = waits.iter().map(|words| logs.matches(words).count()).sum();
    // A change of the leader may cost a few retries.
    assert!(count < 6, "{count} waits for a timer");
}
