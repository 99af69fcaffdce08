//! Addresses that name the wrong cluster, change hands, or stand for all.

use anyhow::{Result, ensure};
use client::{Client, KeyMode};
use proto::{
    admin::{ClusterStatusRequest, admin_client::AdminClient},
    kvrpcpb::{Context, RawPutRequest, SplitRegionRequest, UnsafeDestroyRangeRequest},
    tikvpb::tikv_client::TikvClient,
};
use rustix::process::Signal;
use tests::{Cluster, Machines, Options, Verb, eventually};
use tokio::net::TcpStream;

use super::{REFUSED, TIMEOUT};

async fn alone() -> Result<(Cluster, Client)> {
    let cluster = Cluster::start(Options { stores: 1, keys: KeyMode::Txn, ..Options::default() }).await?;
    let client = cluster.client().await?;
    cluster.sheaf("key put user/1 x --yes", 0).await?;
    Ok((cluster, client))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_cluster_carries_out_what_is_meant_for_another() -> Result<()> {
    let ((mut one, client), (other, other_client)) = (alone().await?, alone().await?);
    let (addresses, meant) = ([one.addresses(), other.addresses()].concat(), client.cluster_id().0);
    let run = async |line: &str| {
        Verb::run(&Vec::from_iter(format!("{line} --addr {}", addresses.join(",")).split(' '))).await
    };
    let delete = "key delete --prefix user/ --yes";
    for line in ["check", "setting set replace_after 1h --yes", delete] {
        let ended = run(line).await?;
        ensure!(
            ended.code == Some(REFUSED) && ended.error.contains(&format!("belongs to cluster {meant}")),
            "{ended:?}"
        );
    }
    let error = Client::connect(&addresses).await.err().map(|error| error.to_string()).unwrap_or_default();
    ensure!(error.contains("belong to different clusters"), "{error}");
    let said = one.sheaf("setting set replace_after 1h --yes", 0).await?.error;
    ensure!(said.contains(&format!("Target cluster: {meant}")), "{said}");

    one.kill(0)?;
    let ended = run(&format!("{delete} --expect-cluster {meant}")).await?;
    let refusal =
        format!("the request is for cluster {meant}, this is cluster {}", other_client.cluster_id());
    ensure!(ended.code == Some(REFUSED) && ended.error.contains(&refusal), "{ended:?}");
    let load = format!("bench put --allow-debug --expect-cluster {meant} --addr {}", addresses[1]);
    let ended = Verb::run(&Vec::from_iter(load.split(' '))).await?;
    ensure!(ended.code == Some(REFUSED) && ended.error.contains(&refusal), "{ended:?}");

    let mut request = tonic::Request::new(ClusterStatusRequest::default());
    request.metadata_mut().insert(proto::CLUSTER_ID, meant.into());
    let answer = AdminClient::new(other.channel(0).await?).cluster_status(request).await;
    assert_eq!(answer.err().map(|status| status.message().to_owned()), Some(refusal));
    let context = Some(Context { cluster_id: meant, ..Context::default() });
    let request = UnsafeDestroyRangeRequest { context, start_key: "a".into(), end_key: "z".into() };
    let answer = TikvClient::new(other.channel(0).await?).unsafe_destroy_range(request).await?.into_inner();
    ensure!(answer.error.contains(&format!("is for cluster {meant}")), "{answer:?}");
    other.sheaf("key get user/1", 0).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_peer_of_a_request_tells_two_young_clusters_apart() -> Result<()> {
    let one = Cluster::start(Options::default()).await?;
    let other = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    other.client().await?.put("key", "own").await?;
    let region = one.first_region().await?.region.unwrap_or_default();
    let peer = region.peers.into_iter().find(|peer| peer.store_id == 1);
    let context =
        Some(Context { region_id: region.id, region_epoch: region.region_epoch, peer, ..Context::default() });
    let mut store = TikvClient::new(other.channel(0).await?);
    let put = RawPutRequest {
        context: context.clone(),
        key: "key".into(),
        value: "foreign".into(),
        ..Default::default()
    };
    let split = SplitRegionRequest { context, split_key: "m".into(), is_raw_kv: true, ..Default::default() };
    let put = store.raw_put(put).await?.into_inner().region_error;
    let split = store.split_region(split).await?.into_inner().region_error;
    for error in [put, split] {
        ensure!(error.as_ref().is_some_and(|error| error.mismatch_peer_id.is_some()), "{error:?}");
    }

    // These peers come from the bootstrap, from placement, and from a split.
    one.split_at(&["m".to_owned()]).await?;
    let cluster_id = one.client().await?.cluster_id();
    let own_ids = cluster_id.peer_id(0).0..cluster_id.peer_id(1_000_000).0;
    for region in one.regions().await?.into_iter().filter_map(|view| view.region) {
        ensure!(
            region.id < 1_000_000 && region.peers.iter().all(|peer| own_ids.contains(&peer.id)),
            "{region:?}"
        );
    }
    Ok(())
}

#[cfg(feature = "stock-client")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stock_client_destroys_no_range_of_the_cluster_at_a_dead_stores_address() -> Result<()> {
    use proto::pdpb::{GetAllStoresRequest, pd_client::PdClient};

    let options = Options { keys: KeyMode::Txn, ..Options::default() };
    let mut one = Cluster::start(options.clone()).await?;
    one.whole(3).await?;
    let (mut addresses, id) = (one.addresses(), one.store_id(2).await?);
    let dead = addresses.split_off(2);
    one.kill(2)?;
    let other = Cluster::start(Options { stores: 1, addresses: dead, ..options }).await?;
    other.sheaf("key put user/1 x --yes", 0).await?;
    // It succeeds once placement has a leader again.
    one.sheaf("key put user/1 x --yes", 0).await?;
    let client = tikv_client::TransactionClient::new(addresses).await?;
    let destroyed = client.unsafe_destroy_range("a".to_owned().."z".to_owned()).await;
    other.sheaf("key get user/1", 0).await?;
    ensure!(destroyed.is_err());
    let omits_address = async |one: &Cluster| {
        let mut placement = PdClient::new(one.channel(0).await?);
        let stores = placement.get_all_stores(GetAllStoresRequest::default()).await?.into_inner().stores;
        ensure!(
            stores.len() == 3 && stores.iter().all(|it| it.address.is_empty() == (it.id == id)),
            "{stores:?}"
        );
        Ok(())
    };
    omits_address(&one).await?;
    // A stalled store answers no hello, but carries a deletion out later.
    other.signal(0, Signal::STOP)?;
    omits_address(&one).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_leaves_a_leaders_address_that_another_cluster_has_taken() -> Result<()> {
    let mut one = Cluster::start(Options::default()).await?;
    one.settle(3).await?;
    one.transfer_leader(2, 2).await?;
    let client = one.client().await?;
    client.put("key", "first").await?;
    one.kill(2)?;
    let addresses = one.addresses().split_off(2);
    let other = Cluster::start(Options { stores: 1, addresses, ..Options::default() }).await?;
    other.client().await?.put("key", "own").await?;
    client.put("key", "second").await?;

    // The client's connection for this store leads to the other cluster, which keeps it open.
    one.readdress(2)?;
    one.spawn(2)?;
    one.transfer_leader(2, 2).await?;
    client.put("key", "third").await?;
    assert_eq!(other.client().await?.get("key").await?, Some("own".into()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn init_creates_no_cluster_if_one_is_expected() -> Result<()> {
    let (mut cluster, _) = alone().await?;
    cluster.wipe(0)?;
    cluster.spawn(0)?;
    eventually("the empty store", TIMEOUT, async || cluster.sheaf("init --dry-run", 0).await.map(drop))
        .await?;
    let said = cluster.sheaf("init --expect-cluster 999", REFUSED).await?.error;
    ensure!(said.contains("belong to no cluster"), "{said}");
    let said = cluster.sheaf("init --dry-run", 0).await?;
    ensure!(format!("{said:?}").contains("This creates a cluster"), "{said:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stores_take_one_anothers_addresses() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let ids = [cluster.store_id(1).await?, cluster.store_id(2).await?];
    (1..3).try_for_each(|at| cluster.kill(at))?;
    cluster.swap_addresses(1, 2);
    (1..3).try_for_each(|at| cluster.spawn(at))?;
    eventually("the list to have the new addresses", TIMEOUT, async || {
        ensure!([cluster.store_id(1).await?, cluster.store_id(2).await?] == ids);
        Ok(())
    })
    .await?;
    cluster.whole(3).await?;
    cluster.transfer_leader(2, 1).await?;
    cluster.sheaf("key put key value --yes", 0).await.map(drop)
}

#[test]
fn a_store_listens_in_both_families_and_survives_a_hangup() -> Result<()> {
    Machines::run(0, async |_| {
        let launcher = ["sh", "-c", r#"exec $(echo "$@" | sed 's/ --addr [^ ]*/ --addr [::]:20160/')"#, "sh"];
        let cluster = Cluster::start(Options {
            stores: 1,
            addresses: vec!["127.0.0.1:20160".to_owned()],
            launcher: launcher.map(String::from).into(),
            configuration: "insecure = true".to_owned(),
            ..Options::default()
        })
        .await?;
        cluster.signal(0, Signal::HUP)?;
        eventually("the store to note the signal", TIMEOUT, async || {
            ensure!(cluster.log(0).contains("SIGHUP is ignored"));
            Ok(())
        })
        .await?;
        cluster.sheaf("key put key value --yes", 0).await?;
        let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
        assert_eq!(TcpStream::connect("[::1]:20160").await.is_ok(), has_ipv6);
        Ok(())
    })
}
