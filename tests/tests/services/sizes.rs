//! Regions that exceed a limit, and that their store therefore splits by itself.

use std::time::{Duration, Instant};

use client::KeyMode;
use proto::{kvrpcpb as kv, metapb, pdpb};
use tests::Options;
use types::memcomparable;

use super::{
    TIMEOUT,
    api::{Api, single_with},
};

/// Returns a key as requests contain it.
fn user_key(number: u32) -> Vec<u8> {
    // It has the prefix of the keyspace `DEFAULT`, which is nothing special in a cluster of raw keys.
    format!("r\0\0\0key {number:05}").into_bytes()
}

/// Returns a key as the regions' boundaries contain it.
fn stored_key(keys: KeyMode, number: u32) -> Vec<u8> {
    match keys {
        KeyMode::Raw => user_key(number),
        KeyMode::Keyspaces | KeyMode::Txn => memcomparable::encode_key(&user_key(number)).into(),
    }
}

/// Returns the context for the region that holds a key.
async fn context_of(api: &Api, keys: KeyMode, number: u32) -> kv::Context {
    let region_key = stored_key(keys, number).into();
    let request = pdpb::GetRegionRequest { header: api.header(), region_key, need_buckets: false };
    let route = api.pd().get_region(request).await.expect("no key is without a region").into_inner();
    let region = route.region.expect("there is a region");
    kv::Context {
        region_id: region.id,
        region_epoch: region.region_epoch,
        peer: route.leader,
        api_version: if keys == KeyMode::Raw { 0 } else { 2 },
        ..kv::Context::default()
    }
}

/// Writes a key, and repeats this while splits make the context outdated.
async fn put(api: &Api, keys: KeyMode, number: u32) {
    let began = Instant::now();
    loop {
        let context = Some(context_of(api, keys, number).await);
        let (key, value) = (user_key(number).into(), vec![b'v'; 512].into());
        let request = kv::RawPutRequest { context, key, value, ..kv::RawPutRequest::default() };
        let done = api.tikv().raw_put(request).await.expect("answered").into_inner();
        if done.region_error.is_none() {
            assert_eq!(done.error, "");
            return;
        }
        assert!(began.elapsed() < TIMEOUT, "{done:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn regions(api: &Api) -> Vec<metapb::Region> {
    let scan = pdpb::ScanRegionsRequest { header: api.header(), limit: 0, ..Default::default() };
    api.pd().scan_regions(scan).await.expect("answered").into_inner().region_metas
}

/// Writes `count` keys, and waits until the store has made at least `least` regions of the first one.
async fn grow(keys: KeyMode, setting: &str, count: u32, least: usize) {
    let options = Options { keys, configuration: setting.to_owned(), ..Options::default() };
    let (_cluster, api) = single_with(options).await;
    for number in 0..count {
        put(&api, keys, number).await;
    }
    let began = Instant::now();
    let regions = loop {
        let regions = regions(&api).await;
        if regions.len() >= least {
            break regions;
        }
        assert!(began.elapsed() < TIMEOUT, "{} regions", regions.len());
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    // Each region begins at the end of the previous one, and that key is a valid boundary in this cluster.
    let mut end_key = bytes::Bytes::new();
    for region in &regions {
        assert_eq!(region.start_key, end_key);
        end_key.clone_from(&region.end_key);
        let is_boundary = keys == KeyMode::Raw || memcomparable::decode_key(&end_key).is_some();
        assert!(is_boundary || end_key.is_empty(), "{end_key:?}");
    }
    assert!(end_key.is_empty());
    for number in 0..count {
        let context = Some(context_of(&api, keys, number).await);
        let get = kv::RawGetRequest { context, key: user_key(number).into(), ..Default::default() };
        let found = api.tikv().raw_get(get).await.expect("answered").into_inner();
        assert_eq!((found.region_error, found.value.len()), (None, 512), "key {number}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_that_holds_too_many_keys_becomes_several() {
    grow(KeyMode::Raw, "region_split_keys = 50", 400, 8).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regions_of_keyspaces_become_several_at_keys() {
    grow(KeyMode::Keyspaces, "region_split_size = '32KiB'", 400, 7).await;
}
