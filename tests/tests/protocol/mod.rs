//! The rules of TiKV's protocol and of gRPC on which stock clients rely, call by call. The clients themselves run in
//! [`crate::clients`].

mod answers;
mod calls;
mod large;
mod pd;
mod scans;

use std::time::Duration;

use anyhow::{Result, bail};
use bytes::Bytes;
use proto::{kvrpcpb as kv, vocabulary::Region};
use tests::{Cluster, Options, eventually, region_context};
use tonic::transport::{Channel, Endpoint};

const TIMEOUT: Duration = Duration::from_secs(120);

/// The user agents of Java's client, and of PyPI's `tikv-client` and the crate of that name.
const JAVA: &str = "grpc-java-netty/1.48.0";
const RUST: &str = "tonic/0.10.2";

/// Starts a single store, and waits until it serves.
async fn alone(options: Options) -> Result<Cluster> {
    let cluster = Cluster::start(Options { stores: 1, ..options }).await?;
    cluster.leader().await?;
    Ok(cluster)
}

async fn channel_of(cluster: &Cluster, agent: &'static str) -> Result<Channel> {
    Ok(Endpoint::new(format!("http://{}", cluster.addresses()[0]))?.user_agent(agent)?.connect().await?)
}

/// Returns the context for the region of a key, once that region answers.
async fn context_of(cluster: &Cluster, key: &'static str) -> Result<Option<kv::Context>> {
    let client = cluster.client().await?;
    client.get(key).await?;
    let region = client.find_region(key).await?;
    Ok(Some(region_context(&region)))
}

fn put(context: Option<&kv::Context>, key: impl Into<Bytes>, value: impl Into<Bytes>) -> kv::RawPutRequest {
    kv::RawPutRequest {
        context: context.cloned(),
        key: key.into(),
        value: value.into(),
        ..Default::default()
    }
}

/// Merges regions until none begins at one of these keys.
pub(crate) async fn merge_at(cluster: &Cluster, keys: &[impl AsRef<[u8]>]) -> Result<()> {
    for key in keys {
        let key: &[u8] = key.as_ref();
        eventually("two regions to be merged", TIMEOUT, async || {
            let regions: Vec<_> =
                cluster.regions().await?.into_iter().filter_map(|view| view.region).collect();
            let begins_there =
                |region: &Region| region.range.as_ref().is_some_and(|range| range.start_key == *key);
            let Some([left, right]) = regions.windows(2).find(|pair| begins_there(&pair[1])) else {
                return Ok(());
            };
            cluster.sheaf(&format!("region merge {} --with {} --yes", left.id, right.id), 0).await?;
            bail!("a region began at {}", key.escape_ascii())
        })
        .await?;
    }
    Ok(())
}
