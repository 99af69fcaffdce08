//! PD's lists, its HTTP API, and the answer to the parts of it that Sheaf lacks.

use anyhow::{Context, Result, ensure};
use client::core::txn::Cluster as _;
use proto::pdpb::{self, pd_client::PdClient};
use serde_json::Value;
use tests::{Cluster, Options, eventually, items, unary};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tonic::{Code, transport::Channel};

use super::{TIMEOUT, alone};

/// Long keys make a large answer of few regions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_of_regions_is_never_cut_short() -> Result<()> {
    let cluster = alone(Options::default()).await?;
    let keys: Vec<_> = (1..120).map(|at| format!("{at:03}0{}", "0".repeat(8_000))).collect();
    cluster.split_at(&keys).await?;
    let mut pd = PdClient::new(cluster.channel(0).await?);
    for (limit, count) in [(0, 120), (-1, 120), (110, 110)] {
        let scan = pdpb::ScanRegionsRequest { limit, ..Default::default() };
        assert_eq!(pd.scan_regions(scan).await?.into_inner().regions.len(), count);
    }
    let range = |start: u32, end: u32| pdpb::KeyRange {
        start_key: format!("{start:04}").into(),
        end_key: format!("{end:04}").into(),
    };
    let batch = |ranges| pdpb::BatchScanRegionsRequest { ranges, ..Default::default() };
    // These are more ranges than placement takes in one call.
    let ranges = (0..2_048).map(|at| range(at, at + 1)).collect();
    assert_eq!(pd.batch_scan_regions(batch(ranges)).await?.into_inner().regions.len(), 120);
    let reversed = pd.batch_scan_regions(batch(vec![range(2, 1)])).await;
    assert_eq!(reversed.err().map(|status| status.code()), Some(Code::InvalidArgument));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_gc_state_lists_the_safe_points_of_services() -> Result<()> {
    let cluster = alone(Options { keys: client::KeyMode::Txn, ..Options::default() }).await?;
    let safe_point = cluster.client().await?.timestamp().await?.0;
    let mut pd = PdClient::new(cluster.channel(0).await?);
    let hold = pdpb::UpdateServiceGcSafePointRequest {
        header: None,
        service_id: "copy".into(),
        ttl: 3_600,
        safe_point,
    };
    pd.update_service_gc_safe_point(hold).await?;
    eventually("the store to know the service", TIMEOUT, async || {
        let state = pd.get_gc_state(pdpb::GetGcStateRequest::default()).await?.into_inner().gc_state;
        let barrier = state.and_then(|mut state| state.gc_barriers.pop()).context("there is no barrier")?;
        ensure!(barrier.barrier_id == "copy" && barrier.barrier_ts == safe_point, "{barrier:?}");
        ensure!((1..=3_600).contains(&barrier.ttl_seconds), "{barrier:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_gc_state_is_current_on_each_store_and_outlives_placement() -> Result<()> {
    let mut cluster = Cluster::start(Options { keys: client::KeyMode::Txn, ..Options::default() }).await?;
    let client = cluster.client().await?;
    let safe_point = async |pd: &mut PdClient<Channel>| {
        let state = pd.get_gc_state(pdpb::GetGcStateRequest::default()).await?.into_inner().gc_state;
        anyhow::Ok(state.context("there is no state")?.txn_safe_point)
    };
    for at in (0..3).cycle().take(9) {
        let (mut pd, target) = (PdClient::new(cluster.channel(at).await?), client.timestamp().await?.0);
        pd.advance_txn_safe_point(pdpb::AdvanceTxnSafePointRequest { target, ..Default::default() }).await?;
        assert_eq!(safe_point(&mut pd).await?, target);
    }
    (0..2).try_for_each(|at| cluster.kill(at))?;
    safe_point(&mut PdClient::new(cluster.channel(2).await?)).await.map(drop)
}

async fn page(cluster: &Cluster, path: &str) -> Result<Value> {
    Ok(serde_json::from_str(&cluster.get(0, &format!("/pd/api/v1/{path}")).await?)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_find_regions_by_range_store_key_and_id() -> Result<()> {
    let cluster = alone(Options::default()).await?;
    cluster.split_at(&["b".to_owned(), "m/".to_owned()]).await?;
    for (path, starts) in [
        ("regions", vec!["", "62", "6D2F"]),
        ("regions/store/1", vec!["", "62", "6D2F"]),
        ("regions/store/9", vec![]),
        ("regions/key?key=c&end_key=&limit=-1", vec!["62", "6D2F"]),
        ("regions/key?key=61&end_key=6d2f&format=hex", vec!["", "62"]),
        ("regions/key?limit=1", vec![""]),
    ] {
        let list = page(&cluster, path).await?;
        let found: Vec<_> =
            items(&list["regions"]).iter().filter_map(|it| it["start_key"].as_str()).collect();
        ensure!(found == starts && list["count"] == starts.len(), "{path}: {list}");
    }
    let last = page(&cluster, "region/key/m%2F%FF").await?;
    ensure!(last["start_key"] == "6D2F" && last["leader"]["store_id"] == 1, "{last}");
    assert_eq!(page(&cluster, &format!("region/id/{}", last["id"])).await?["start_key"], "6D2F");
    assert_eq!(page(&cluster, "region/key/").await?["end_key"], "62");
    for (path, status) in
        [("region/id/999999", 404), ("store/9", 404), ("store/x", 400), ("stores?state=7", 400)]
    {
        assert_eq!(
            cluster.get_as("operator", 0, &format!("/pd/api/v1/{path}")).await?.status,
            status,
            "{path}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_show_which_store_is_down() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.whole(3).await?;
    let dead = cluster.store_id(2).await?;
    cluster.kill(2)?;
    eventually("the pages to show it", TIMEOUT, async || {
        let (health, stores) = (page(&cluster, "health").await?, page(&cluster, "stores").await?);
        ensure!(items(&health).len() == 3 && items(&stores["stores"]).len() == 3, "{health} {stores}");
        for (member, store) in items(&health).iter().zip(items(&stores["stores"])) {
            let is_up = member["member_id"] != dead;
            let state = if is_up { "Up" } else { "Disconnected" };
            ensure!(member["health"] == is_up && store["store"]["state_name"] == state, "{member} {store}");
        }
        ensure!(page(&cluster, "leader").await?["member_id"].as_u64().is_some_and(|id| id != dead));
        ensure!(page(&cluster, "stores?state=1&state=2").await?["count"] == 0);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unsupported_method_or_page_fails_with_its_name() -> Result<()> {
    let cluster = alone(Options::default()).await?;
    let channel = cluster.channel(0).await?;
    for method in [
        "/pdpb.PD/AllocID",
        "/pdpb.PD/GetExternalTimestamp",
        "/keyspacepb.Keyspace/WatchKeyspaces",
        "/tsopb.TSO/Tso",
        "/tikvpb.Tikv/CoprocessorStream",
    ] {
        let status = unary(&channel, method, "").await.err().context("it is answered")?;
        ensure!(status.code() == Code::Unimplemented && status.message().contains(method), "{status:?}");
    }
    for (method, path, status) in [
        ("GET", "/pd/api/v1/schedulers", 404),
        ("GET", "/pd/api/v1/regions/check/miss-peer", 404),
        ("POST", "/pd/api/v1/config", 400),
        ("DELETE", "/pd/api/v1/store/1", 400),
    ] {
        let (mut stream, mut answer) = (TcpStream::connect(&cluster.addresses()[0]).await?, String::new());
        let request = format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_string(&mut answer).await?;
        ensure!(answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.contains(path), "{answer}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_of_metadata_fails_with_its_name_unless_stock_clients_need_it() -> Result<()> {
    use prost::Message;
    use proto::{etcdserverpb::RangeRequest, meta_storagepb::GetRequest};

    const SAFE_POINT: &str = "/tidb/store/gcworker/saved_safe_point";
    let cluster = alone(Options::default()).await?;
    cluster.client().await?.put("/cfg/a", "hello").await?;
    let etcd = |key: &'static str, end: &'static str, revision| {
        let request = RangeRequest { key: key.into(), range_end: end.into(), revision };
        ("/etcdserverpb.KV/Range", request.encode_to_vec())
    };
    let meta = |key: &'static str, end: &'static str| {
        let request = GetRequest { key: key.into(), range_end: end.into(), ..GetRequest::default() };
        ("/meta_storagepb.MetaStorage/Get", request.encode_to_vec())
    };
    for ((method, request), is_served) in [
        (etcd(SAFE_POINT, "", 0), true),
        (etcd("/keyspaces/tidb/1/tidb/store/gcworker/saved_safe_point", "", 0), true),
        (etcd("/cfg/a", "", 0), false),
        (etcd("health", "", 0), false),
        (etcd(SAFE_POINT, "\0", 0), false),
        (etcd(SAFE_POINT, "", 7), false),
        (meta("/ms/7/resource-manager/primary", ""), true),
        (meta("/ms/7/router/registry/", "/ms/7/router/registry0"), true),
        (meta("/cfg/a", ""), false),
        (meta("/ms/", "\0"), false),
        (meta("/ms/", "/z"), false),
    ] {
        let asked = request.escape_ascii().to_string();
        let refusal = unary(&cluster.channel(0).await?, method, request).await.err();
        let is_named = |it: tonic::Status| it.code() == Code::Unimplemented && it.message().contains(method);
        assert_eq!(refusal.map(is_named), (!is_served).then_some(true), "{asked}");
    }
    Ok(())
}
