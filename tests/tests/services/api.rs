//! The gRPC services of one store, without the routing and the retries of a client.

use anyhow::ensure;
use client::KeyMode;
use proto::{
    admin::{ClusterStatusRequest, ListRegionsRequest, admin_client::AdminClient},
    kvrpcpb as kv,
    pdpb::{self, pd_client::PdClient},
    tikvpb::tikv_client::TikvClient,
};
use tests::{Cluster, Options, eventually, free_address};
use tonic::transport::Channel;

use super::TIMEOUT;

/// Starts a single store.
pub(crate) async fn single(keys: KeyMode) -> (Cluster, Api) {
    single_with(Options { keys, ..Options::default() }).await
}

pub(crate) async fn single_with(options: Options) -> (Cluster, Api) {
    let (cluster, mut apis) = start(Options { stores: 1, is_single: true, ..options }).await;
    (cluster, apis.remove(0))
}

/// Starts a cluster, and connects to each store.
pub(crate) async fn start(options: Options) -> (Cluster, Vec<Api>) {
    let cluster = Cluster::start(options).await.expect("it starts");
    let apis = futures::future::join_all(cluster.answering().map(|at| Api::connect(&cluster, at))).await;
    (cluster, apis)
}

/// Returns the options of stores whose addresses ascend, so that the first one bootstraps the cluster.
pub(crate) fn ascending(stores: usize) -> Options {
    let mut addresses: Vec<_> = (0..stores).map(|_| free_address().expect("a free port")).collect();
    addresses.sort();
    Options { stores, addresses, ..Options::default() }
}

/// A connection to a store.
pub(crate) struct Api {
    pub(crate) address: String,
    pub(crate) channel: Channel,
    pub(crate) cluster_id: u64,
}

impl Api {
    /// Connects to a store, once it knows the leader of the first region.
    pub(crate) async fn connect(cluster: &Cluster, at: usize) -> Api {
        let mut found = None;
        let serves = eventually("the store to serve", TIMEOUT, async || {
            let channel = cluster.channel(at).await?;
            // Answers to clients name a stand-in while there is no leader. Answers to operators do not.
            let mut admin = AdminClient::new(channel.clone());
            let regions = admin.list_regions(ListRegionsRequest::default()).await?.into_inner().regions;
            ensure!(regions.first().is_some_and(|view| view.leader_peer_id != 0), "no leader");
            let status = admin.cluster_status(ClusterStatusRequest::default()).await?.into_inner();
            let cluster_id = status.settings.map_or(0, |settings| settings.cluster_id);
            ensure!(cluster_id != 0, "placement has not answered");
            found = Some(Api { address: cluster.addresses().remove(at), channel, cluster_id });
            Ok(())
        });
        serves.await.expect("it serves");
        found.expect("it has answered")
    }

    pub(crate) fn admin(&self) -> AdminClient<Channel> {
        AdminClient::new(self.channel.clone())
    }

    pub(crate) fn header(&self) -> Option<pdpb::RequestHeader> {
        Some(pdpb::RequestHeader { cluster_id: self.cluster_id, sender_id: 0 })
    }

    pub(crate) fn pd(&self) -> PdClient<Channel> {
        PdClient::new(self.channel.clone())
    }

    pub(crate) fn tikv(&self) -> TikvClient<Channel> {
        TikvClient::new(self.channel.clone())
    }

    /// Returns the context that a client sends after it has looked up the region.
    pub(crate) async fn context(&self) -> Option<kv::Context> {
        let request =
            pdpb::GetRegionRequest { header: self.header(), region_key: "a".into(), need_buckets: false };
        let route = self.pd().get_region(request).await.expect("there is a region").into_inner();
        let region = route.region.expect("there is a region");
        Some(kv::Context {
            region_id: region.id,
            region_epoch: region.region_epoch,
            peer: route.leader,
            ..kv::Context::default()
        })
    }
}
