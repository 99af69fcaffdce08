//! The cluster that gets the load.

use std::{path::PathBuf, pin::pin};

use anyhow::{Result, anyhow};
use client::{Client, Credentials, Options, core::RetryPolicy};
use ctl::{Code, Failure};
use tokio::time::{Instant, timeout};

use crate::{
    limits::{CLUSTER_POLL, CLUSTER_WAIT_MAX, SILENCE_REPORTED_AFTER},
    load,
    spawn::Spawned,
};

/// Voters of a region if the cluster has enough stores.
const VOTERS: usize = 3;

/// The stores of a cluster, and the options of its client.
#[derive(Clone, Debug)]
pub(crate) struct Description {
    pub(crate) stores: Stores,
    pub(crate) retry: RetryPolicy,
    pub(crate) streams_per_store: usize,
}

/// The origin of a cluster's stores.
#[derive(Clone, Debug)]
pub(crate) enum Stores {
    /// Stores that run already. Their client learns of the others from those at `seeds`.
    Given { seeds: Vec<String>, certs: Option<PathBuf>, is_insecure: bool },
    /// Child processes, which end with the [`Cluster`].
    Spawned { count: usize, dir: Option<PathBuf>, settings: Vec<String>, has_tls: bool },
}

/// A cluster that is ready for runs.
pub(crate) struct Cluster {
    pub(crate) client: Client,
    pub(crate) credentials: Credentials,
    pub(crate) addresses: Vec<String>,
    pub(crate) spawned: Option<Spawned>,
}

impl Cluster {
    /// Connects to a given cluster, or starts one and waits until it is fully replicated.
    pub(crate) async fn open(description: &Description) -> Result<Cluster> {
        let deadline = Instant::now() + CLUSTER_WAIT_MAX;
        match &description.stores {
            Stores::Given { seeds, certs, is_insecure } => {
                let credentials = Credentials::load(certs.as_deref(), *is_insecure)?;
                let client = connect(description, seeds, &credentials, deadline).await?;
                let addresses = client.endpoints().to_vec();
                Ok(Cluster { client, credentials, addresses, spawned: None })
            }
            Stores::Spawned { count, dir, settings, has_tls } => {
                let spawned = Spawned::start(*count, dir.as_deref(), settings, *has_tls).await?;
                let credentials = Credentials::load(spawned.certs.as_deref(), false)?;
                let addresses = spawned.addresses();
                let client = connect(description, &addresses, &credentials, deadline).await?;
                wait_for_replication(&client, &spawned, deadline).await?;
                Ok(Cluster { client, credentials, addresses, spawned: Some(spawned) })
            }
        }
    }

    /// Returns whether all stores run on this machine.
    pub(crate) fn is_here(&self) -> bool {
        self.addresses.iter().all(|address| is_loopback(address))
    }
}

async fn connect(
    description: &Description,
    addresses: &[String],
    credentials: &Credentials,
    deadline: Instant,
) -> Result<Client> {
    let options = Options {
        retry: description.retry,
        streams_per_store: description.streams_per_store,
        credentials: credentials.clone(),
    };
    let attempt = async || {
        let connected = Client::connect_with(addresses, options.clone()).await;
        connected.map_err(|error| error.to_string())
    };
    let mut connecting = pin!(load::poll_until(deadline, CLUSTER_POLL, attempt));
    let connected = match timeout(SILENCE_REPORTED_AFTER, &mut connecting).await {
        Ok(connected) => connected,
        Err(_) => {
            let left = deadline.duration_since(Instant::now()).as_secs();
            ctl::print_error(&format!(
                "no store answers at {} yet; retrying for {left} more seconds",
                addresses.join(", ")
            ));
            connecting.await
        }
    };
    connected.map_err(|reason| {
        Failure::new(Code::Unreachable, format!("connect to {}: {reason}", addresses.join(", "))).into()
    })
}

/// Waits for the voters of the first region. A write to a region without all its replicas is cheaper than a replicated one,
/// and would flatter the result.
async fn wait_for_replication(client: &Client, spawned: &Spawned, deadline: Instant) -> Result<()> {
    let store_count = spawned.addresses().len();
    let replicated = load::poll_until(deadline, CLUSTER_POLL, async || {
        spawned.check().map_err(|error| error.to_string())?;
        let region = client.find_region(Vec::new()).await.map_err(|error| error.to_string())?;
        let voter_count = region.configuration().voters.len();
        if voter_count >= store_count.min(VOTERS) && region.configuration().outgoing.is_empty() {
            return Ok(());
        }
        Err(format!("the first region has only {voter_count} voters"))
    });
    replicated.await.map_err(|reason| anyhow!("wait for replication: {reason}"))
}

fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}
