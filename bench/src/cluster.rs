//! The cluster that gets the load.

use std::{path::PathBuf, pin::pin, rc::Rc};

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use client::{Client, Credentials, KeyMode, KeyRange, Options, PeerIdentity, Region, core::RetryPolicy};
use ctl::{Code, Failure, Moment};
use proto::pdpb::{
    GetAllStoresRequest, GetStoreRequest, RequestHeader, ScatterRegionRequest, pd_client::PdClient,
};
use tokio::time::timeout;

use crate::{
    limits::{
        CLUSTER_WAIT_MAX, LOOKUP_WAIT_MAX, SCATTER_REGIONS_MAX, SCRAPE_TIMEOUT, SILENCE_REPORTED_AFTER,
    },
    scrape,
    spawn::{Spawn, Spawned, voter_count},
    system::System,
    target::{Driver, Etcd, Target},
    wait::poll_for,
};

/// The stores of a cluster, and the options of its client.
#[derive(Clone, Debug)]
pub(crate) struct Description {
    pub(crate) system: System,
    pub(crate) stores: Stores,
    pub(crate) retry: RetryPolicy,
    pub(crate) streams_per_store: usize,
    pub(crate) has_transactions: bool,
}

/// The origin of a cluster's stores.
#[derive(Clone, Debug)]
pub(crate) enum Stores {
    /// Stores that run already. Their client learns of the others from those at `seeds`.
    Given { seeds: Vec<String>, certs: Option<PathBuf>, is_insecure: bool, cluster_id: Option<u64> },
    /// Child processes, which end with the [`Cluster`].
    Spawned(Spawn),
}

/// A cluster that is ready for a run.
pub(crate) struct Cluster {
    pub(crate) system: System,
    pub(crate) driver: Driver,
    pub(crate) credentials: Credentials,
    /// In the order of their ids; those of etcd in the order of their addresses.
    pub(crate) stores: Vec<Store>,
    pub(crate) spawned: Option<Spawned>,
}

#[derive(Clone, Debug)]
pub(crate) struct Store {
    pub(crate) id: u64,
    pub(crate) address: String,
    pub(crate) metrics_address: String,
    /// The version of its binary, with the commit if the store names one.
    pub(crate) build: String,
}

impl Description {
    pub(crate) fn spawn(&self) -> Option<&Spawn> {
        match &self.stores {
            Stores::Spawned(spawn) => Some(spawn),
            Stores::Given { .. } => None,
        }
    }
}

impl Cluster {
    /// Connects to a given cluster, or starts one and waits until it is fully replicated.
    pub(crate) async fn open(description: &Description) -> Result<Cluster> {
        match &description.stores {
            Stores::Given { seeds, certs, is_insecure, cluster_id } => {
                let cluster =
                    connect(description, seeds, &Credentials::load(certs.as_deref(), *is_insecure)?).await?;
                if let Some((meant, client)) = cluster_id.zip(cluster.driver.client()) {
                    ctl::check_cluster(client.cluster_id().0, meant)?;
                }
                Ok(cluster)
            }
            Stores::Spawned(spawn) => {
                let spawned = Spawned::start(description.system, spawn).await?;
                let cluster = tokio::select! {
                    cluster = Box::pin(assemble(description, &spawned, spawn.count)) => cluster?,
                    exit = spawned.next_exit() => bail!("start the cluster: {exit}"),
                };
                Ok(Cluster { spawned: Some(spawned), ..cluster })
            }
        }
    }

    /// Directs the load to a keyspace. Fails if the cluster needs one, and none is named.
    pub(crate) async fn enter(&mut self, keyspace: &ctl::KeyspaceArgs) -> Result<()> {
        if let Some(client) = self.driver.client().filter(|_| self.system == System::Sheaf).cloned() {
            let context = ctl::Context::new(client.endpoints(), &self.credentials)?;
            self.driver = Driver::Regions(keyspace.enter(&context, client).await?);
        }
        Ok(())
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.stores.iter().map(|store| store.address.clone()).collect()
    }

    /// Returns whether all stores run on this machine.
    pub(crate) fn is_here(&self) -> bool {
        self.stores.iter().all(|store| is_loopback(&store.address))
    }

    /// Returns the region that holds a key, with its leader.
    pub(crate) async fn region_of(&self, key: &Bytes) -> Result<(Region, PeerIdentity)> {
        let client = self.driver.client().context("there are no regions")?;
        let range = KeyRange { start_key: key.clone(), end_key: [key.as_ref(), &[0]].concat().into() };
        let (region, leader) =
            client.regions(range).await?.into_iter().next().context("no region holds the key")?;
        Ok((region, leader.context("the region has no leader")?))
    }

    /// Returns the id of the store that takes the writes of a key.
    pub(crate) async fn leader_of(&self, key: &Bytes) -> Result<u64> {
        match &self.driver {
            Driver::Regions(_) => Ok(self.region_of(key).await?.1.store_id.0),
            Driver::Etcd(etcd) => Ok(etcd.find_leader().await?.id),
        }
    }

    /// Asks placement to spread these regions among one another. Only their leaders show whether it has.
    pub(crate) async fn scatter(&self, region_ids: &[u64]) {
        let Some(client) = self.driver.client() else { return };
        let header = Some(RequestHeader { cluster_id: client.cluster_id().0, sender_id: 0 });
        let group = format!("bench-{}", std::process::id());
        for ids in region_ids.chunks(SCATTER_REGIONS_MAX) {
            let request = ScatterRegionRequest {
                header,
                regions_id: ids.to_vec(),
                group: group.clone(),
                ..Default::default()
            };
            for channel in
                client.endpoints().iter().filter_map(|address| self.credentials.channel(address).ok())
            {
                if PdClient::new(channel).scatter_region(request.clone()).await.is_ok() {
                    break;
                }
            }
        }
    }

    /// Returns the events since a moment. Only Sheaf lists them, and only to a caller with the role.
    pub(crate) async fn events_since(&self, moment: Moment) -> Vec<(Moment, String)> {
        let Some(context) = self.operator() else { return Vec::new() };
        timeout(LOOKUP_WAIT_MAX, context.events_since(moment))
            .await
            .ok()
            .and_then(Result::ok)
            .unwrap_or_default()
    }

    /// Returns what `sheaf check` finds about the speed of the last seconds.
    pub(crate) async fn bottlenecks(&self) -> Option<Vec<(&'static str, String)>> {
        timeout(SCRAPE_TIMEOUT, self.operator()?.bottlenecks()).await.ok()?.ok()
    }

    /// Returns the different builds of the stores.
    pub(crate) async fn builds(&self) -> Vec<String> {
        // Sheaf tells stock clients a version of TiKV, and its own one only to operators.
        let mut builds = match self.operator() {
            Some(context) => {
                timeout(SCRAPE_TIMEOUT, context.builds()).await.ok().and_then(Result::ok).unwrap_or_default()
            }
            None => self.stores.iter().map(|store| store.build.clone()).collect(),
        };
        builds.sort();
        builds.dedup();
        builds
    }

    fn operator(&self) -> Option<ctl::Context> {
        ctl::Context::new(&self.addresses(), &self.credentials).ok().filter(|_| self.system == System::Sheaf)
    }
}

/// Connects to a given cluster, and says so if that takes long.
async fn connect(description: &Description, seeds: &[String], credentials: &Credentials) -> Result<Cluster> {
    let addresses = seeds.join(", ");
    let attempt = async || {
        // The client would retry writes on TiKV as if it had sessions.
        let other =
            scrape::recognise(credentials, &seeds[0]).await.filter(|found| *found != description.system);
        let Some(other) = other else { return look(description, seeds, credentials).await.map(Ok) };
        let failure =
            Failure::new(Code::Usage, format!("{other} answers at {}, not {}", seeds[0], description.system));
        Ok(Err(failure.hint(format!("pass --system {}", other.word()))))
    };
    let mut connecting = pin!(poll_for(CLUSTER_WAIT_MAX, attempt));
    let connected = match timeout(SILENCE_REPORTED_AFTER, &mut connecting).await {
        Ok(connected) => connected,
        Err(_) => {
            let left = (CLUSTER_WAIT_MAX - SILENCE_REPORTED_AFTER).as_secs();
            ctl::print_error(&format!(
                "no store answers at {addresses} yet; retrying for {left} more seconds"
            ));
            connecting.await
        }
    };
    Ok(connected
        .map_err(|error| Failure::new(Code::Unreachable, format!("connect to {addresses}: {error:#}")))??)
}

/// Makes started stores a cluster, and waits for all of them and for the voters of the first region. A write to a region
/// without all its replicas is cheaper than a replicated one, and would flatter the result.
async fn assemble(description: &Description, spawned: &Spawned, store_count: usize) -> Result<Cluster> {
    if description.system == System::Sheaf {
        let init = if description.has_transactions { "init --keys txn" } else { "init" };
        poll_for(CLUSTER_WAIT_MAX, async || spawned.operate(init).await)
            .await
            .context("initialize the cluster")?;
        // A run measures the regions that it has asked for.
        let balancing = "setting set balance_by copies,space,leaders,speed --yes";
        poll_for(CLUSTER_WAIT_MAX, async || spawned.operate(balancing).await)
            .await
            .context("stop balancing by load")?;
    }
    let credentials = Credentials::load(spawned.certs.as_deref(), false)?;
    let complete = poll_for(CLUSTER_WAIT_MAX, async || {
        let cluster = look(description, &spawned.seeds(), &credentials).await?;
        ensure!(cluster.stores.len() == store_count, "only {} stores have joined", cluster.stores.len());
        if cluster.driver.client().is_some() {
            let peers = cluster.region_of(&Bytes::new()).await?.0.configuration();
            let is_whole = peers.voters.len() >= voter_count(store_count) && peers.outgoing.is_empty();
            ensure!(is_whole, "the first region has only {} voters", peers.voters.len());
        }
        Ok(cluster)
    });
    complete.await.context("wait for replication")
}

/// Connects once, and asks for the stores.
async fn look(description: &Description, seeds: &[String], credentials: &Credentials) -> Result<Cluster> {
    let Description { system, retry, streams_per_store, has_transactions, .. } = *description;
    let (driver, stores) = match system {
        System::Sheaf | System::Tikv => {
            let options = Options { retry, streams_per_store, credentials: credentials.clone() };
            let client = if system == System::Tikv {
                let leader = ctl::Context::new(seeds, credentials)?.pd_leader().await?;
                let key_mode = if has_transactions { KeyMode::Txn } else { KeyMode::Raw };
                Client::connect_to_tikv(&[&[leader], seeds].concat(), options, key_mode).await?
            } else {
                Client::connect_with(seeds, options).await?
            };
            let stores = list_stores(&client, credentials).await?;
            (Driver::Regions(client), stores)
        }
        System::Etcd => {
            let etcd = Etcd::new(seeds, credentials, retry)?;
            let build = etcd.follow_leader().await?;
            let store = |(id, address): (u64, String)| Store {
                id,
                metrics_address: address.clone(),
                address,
                build: build.clone(),
            };
            let mut stores: Vec<_> = etcd.members().await?.into_iter().map(store).collect();
            stores.sort_by(|one, other| one.address.cmp(&other.address));
            (Driver::Etcd(Rc::new(etcd)), stores)
        }
    };
    Ok(Cluster { system, driver, credentials: credentials.clone(), stores, spawned: None })
}

/// Asks placement, or PD, for the stores that are not removed.
async fn list_stores(client: &Client, credentials: &Credentials) -> Result<Vec<Store>> {
    let header = Some(RequestHeader { cluster_id: client.cluster_id().0, sender_id: 0 });
    for address in client.endpoints() {
        let mut placement = PdClient::new(credentials.channel(address).map_err(|reason| anyhow!(reason))?);
        let question =
            placement.get_all_stores(GetAllStoresRequest { header, exclude_tombstone_stores: true });
        let Ok(Ok(answer)) = timeout(SCRAPE_TIMEOUT, question).await else { continue };
        let mut stores = answer.into_inner().stores;
        stores.sort_by_key(|store| store.id);
        // The list lacks the address of a store that is down, which may come back during the run.
        for store in stores.iter_mut().filter(|store| store.address.is_empty()) {
            let question = placement.get_store(GetStoreRequest { header, store_id: store.id });
            if let Ok(Ok(answer)) = timeout(SCRAPE_TIMEOUT, question).await
                && let Some(whole) = answer.into_inner().store
            {
                *store = whole;
            }
        }
        let store = |store: proto::metapb::Store| Store {
            id: store.id,
            build: format!("{} ({:.7})", store.version, store.git_hash),
            address: store.address,
            metrics_address: store.status_address,
        };
        if !stores.is_empty() {
            return Ok(stores.into_iter().map(store).collect());
        }
    }
    bail!("placement lists no stores")
}

fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}
