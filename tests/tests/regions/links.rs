//! Partial and one-way partitions between real stores, which clients and operators all reach.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use proto::{
    kvrpcpb::{self, RawPutRequest},
    pdpb::{GetRegionRequest, RequestHeader, pd_client::PdClient},
    tikvpb::tikv_client::TikvClient,
};
use serde_json::{Value, json};
use tests::{Cluster, Machines, Verb, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
const PLACEMENT: u64 = 1;
const REGION: u64 = 2;

#[test]
fn routes_and_status_stay_true_while_links_are_broken() -> Result<()> {
    Machines::run(5, async |machines| {
        let cluster = Cluster::start(machines.options()).await?;
        let mut ids = Vec::new();
        for at in 0..5 {
            ids.push(cluster.store_id(at).await?);
        }
        cluster.set_balancing(false).await?;
        eventually("placement to have a voter on each store", TIMEOUT, async || {
            ensure!(cluster.region(PLACEMENT).await?.0.peers.len() == 5);
            Ok(())
        })
        .await?;
        cluster.ended(cluster.move_peers(REGION, &ids[..3]).await?).await?;
        // 1. Two stores can open no connection to the others. They take the region over, and placement does not hear of it.
        let one_way: Vec<_> = (0..2).flat_map(|from| (2..5).map(move |to| (from, to))).collect();
        // 2. The link between the leader and placement fails. Placement's own peer of the region knows no leader.
        let partial = vec![(0, 1), (1, 0)];
        for (links, placement, leader) in [(one_way, 3, 2), (partial, 0, 1)] {
            cluster.transfer_leader(PLACEMENT, placement).await?;
            cluster.transfer_leader(REGION, leader).await?;
            links.iter().try_for_each(|(from, to)| machines.set_blocked(*from, *to, true))?;
            let mut broken: Vec<_> = links.iter().map(|(from, to)| (ids[*from], ids[*to])).collect();
            broken.sort_unstable();
            for asked in [0, 1, 4] {
                eventually("a true status", TIMEOUT, async || check_status(&cluster, asked, &broken).await)
                    .await?;
            }
            for asked in 0..5 {
                eventually("a route", TIMEOUT, async || write_by_route(&cluster, asked, &ids).await).await?;
            }
            let found = run_at(&cluster, 0, "check --only stores").await?;
            ensure!(links_in(&found)? == broken, "{found}");
            let listed = run_at(&cluster, 4, "region list --problem no-leader").await?;
            ensure!(listed["regions"] == json!([]), "{listed}");
            links.iter().try_for_each(|(from, to)| machines.set_blocked(*from, *to, false))?;
            eventually("the links to work again", TIMEOUT, async || {
                let status = run_at(&cluster, 0, "status").await?;
                ensure!(status["verdict"] == "healthy" && links_in(&status)?.is_empty(), "{status}");
                Ok(())
            })
            .await?;
        }
        Ok(())
    })
}

/// Runs a command against one store, and returns its answer.
async fn run_at(cluster: &Cluster, at: usize, line: &str) -> Result<Value> {
    let line = format!("{line} -o json --insecure --addr {}", cluster.addresses()[at]);
    let ended = Verb::run(&line.split(' ').collect::<Vec<_>>()).await?;
    serde_json::from_str(&ended.output).with_context(|| format!("{ended:?}"))
}

/// Returns the broken links that an answer names, as the ids of sender and receiver.
fn links_in(answer: &Value) -> Result<Vec<(u64, u64)>> {
    let problems = answer["problems"].as_array().context("no problems")?;
    let mut links = Vec::new();
    for problem in problems.iter().filter(|problem| problem["code"] == "broken-link") {
        let stores: Vec<u64> = serde_json::from_value(problem["stores"].clone())?;
        links.extend(stores[1..].iter().map(|to| (stores[0], *to)));
    }
    Ok(links)
}

async fn check_status(cluster: &Cluster, asked: usize, broken: &[(u64, u64)]) -> Result<()> {
    let status = run_at(cluster, asked, "status").await?;
    ensure!(status["verdict"] == "degraded" && links_in(&status)? == broken, "{status}");
    let stores = status["stores"].as_array().context("no stores")?;
    ensure!(stores.iter().all(|store| store["state"] == "up"), "{status}");
    Ok(())
}

/// Writes as the plainest client does: to the peer that a store names, and then to the leader in that peer's hint.
async fn write_by_route(cluster: &Cluster, asked: usize, ids: &[u64]) -> Result<()> {
    let request = GetRegionRequest { header: Some(RequestHeader::default()), ..GetRegionRequest::default() };
    let route = PdClient::new(cluster.channel(asked).await?).get_region(request).await?.into_inner();
    let (region, mut next) = (route.region.context("no region")?, route.leader);
    for _ in 0..2 {
        let peer = next.context("the route ends at a peer that knows no leader")?;
        let at = ids.iter().position(|id| *id == peer.store_id).context("an unknown store")?;
        let context = kvrpcpb::Context {
            region_id: region.id,
            region_epoch: region.region_epoch,
            peer: Some(peer),
            ..kvrpcpb::Context::default()
        };
        let put = RawPutRequest {
            context: Some(context),
            key: "k".into(),
            value: "v".into(),
            ..RawPutRequest::default()
        };
        let answer = TikvClient::new(cluster.channel(at).await?).raw_put(put).await?.into_inner();
        ensure!(answer.error.is_empty(), "{}", answer.error);
        let Some(error) = answer.region_error else { return Ok(()) };
        next = error.not_leader.and_then(|refusal| refusal.leader);
    }
    bail!("the hint names a peer that does not lead")
}
