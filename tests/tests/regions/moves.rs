//! Peers that come and go under load.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use proto::{
    admin::{AddPeerRequest, OperationStarted, PromoteLearnerRequest, RemovePeerRequest},
    placement::OperationState,
    vocabulary::PeerRole,
};

use tests::{Cluster, Load, Options, eventually};

const TIMEOUT: Duration = Duration::from_secs(120);
const KEYS: u64 = 12;
const CLIENTS: u64 = 8;
const REGION: u64 = 2;

pub(crate) async fn four_stores() -> Result<Cluster> {
    let cluster = Cluster::start(Options { stores: 4, ..Options::default() }).await?;
    cluster.settle(3).await?;
    Ok(cluster)
}

/// Returns the stores of a region's peers, and one without a peer, by their ids.
pub(crate) async fn stores_with_and_without(cluster: &Cluster) -> Result<(Vec<u64>, u64)> {
    let (region, _) = cluster.region(REGION).await?;
    let with: Vec<u64> = region.peers.iter().map(|peer| peer.store_id).collect();
    let all = cluster.stores().await?.into_iter().filter_map(|view| view.store.map(|row| row.id));
    let without = all.into_iter().find(|id| !with.contains(id)).context("a store without a peer")?;
    Ok((with, without))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_are_added_promoted_and_removed_under_load() -> Result<()> {
    let cluster = four_stores().await?;
    let load = Load::start(cluster.client().await?, CLIENTS, KEYS);
    for is_learner in [false, true] {
        load.run_for(300).await?;
        let (with, store_id) = stores_with_and_without(&cluster).await?;
        let role = async || {
            let peers = cluster.region(REGION).await?.0.peers;
            peers.iter().find(|peer| peer.store_id == store_id).map(|peer| peer.role()).context("no peer")
        };
        let add = AddPeerRequest { region_id: REGION, store_id, is_learner, terms: None };
        change(&cluster, async || cluster.operate(async |mut admin| admin.add_peer(add).await).await).await?;
        if is_learner {
            assert_eq!(role().await?, PeerRole::Learner);
            let promote = PromoteLearnerRequest { region_id: REGION, store_id, terms: None };
            change(&cluster, async || {
                cluster.operate(async |mut admin| admin.promote_learner(promote).await).await
            })
            .await?;
        }
        assert_eq!(role().await?, PeerRole::Voter);
        let remove = RemovePeerRequest { region_id: REGION, store_id: with[0], terms: None };
        change(&cluster, async || cluster.operate(async |mut admin| admin.remove_peer(remove).await).await)
            .await?;
        cluster.whole(3).await?;
    }
    load.finish().await.map(drop)
}

/// Repeats a request until it is accepted, and waits for its end. The region may be leaving a joint configuration, or have
/// no leader.
async fn change(cluster: &Cluster, call: impl AsyncFn() -> Result<OperationStarted>) -> Result<()> {
    let mut id = 0;
    eventually("a change to begin", TIMEOUT, async || {
        id = call().await?.operation_id;
        Ok(())
    })
    .await?;
    let row = cluster.ended(id).await?;
    ensure!(row.state() == OperationState::Done, "{row:?}");
    Ok(())
}
