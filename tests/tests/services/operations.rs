//! Operations as a program follows them: by their ids, and by the reasons of refusals.

use anyhow::{Context, Result, ensure};
use proto::{
    admin::{
        ListOperationsRequest, MergeRegionsRequest, MovePeersRequest, SplitRegionRequest,
        WaitOperationRequest, admin_client::AdminClient,
    },
    placement::OperationState,
    vocabulary::Epoch,
};
use rustix::process::Signal;
use tests::{Cluster, Options, eventually};
use tonic::Status;
use tonic_types::StatusExt;

use super::{FIRST_REGION, TIMEOUT};

fn reason_of<T: std::fmt::Debug>(result: Result<T, Status>) -> Result<(String, Option<String>)> {
    let status = result.err().context("a refusal")?;
    let mut info = status.get_details_error_info().with_context(|| status.to_string())?;
    Ok((info.reason, info.metadata.remove("operation_id")))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_id_finds_its_operation_in_every_state_on_every_store() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 4, ..Options::default() }).await?;
    cluster.settle(3).await?;
    let admin = async |at| anyhow::Ok(AdminClient::new(cluster.channel(at).await?));
    let wait = async |at, operation_id| {
        anyhow::Ok(admin(at).await?.wait_operation(WaitOperationRequest { operation_id }).await)
    };
    let split =
        SplitRegionRequest { region_id: FIRST_REGION, split_keys: vec!["m".into()], ..Default::default() };
    let stale = SplitRegionRequest { epoch: Some(Epoch { conf_version: 1, version: 99 }), ..split.clone() };
    assert_eq!(reason_of(admin(0).await?.split_region(stale).await)?.0, "EPOCH_NOT_MATCH");
    let split_id = admin(0).await?.split_region(split).await?.into_inner().change_id;

    // The new replica's store is paused, so the move runs until the test lets it end.
    let mut store_ids =
        Vec::from_iter(cluster.region(FIRST_REGION).await?.0.peers.iter().map(|peer| peer.store_id));
    let all = cluster.stores().await?.into_iter().filter_map(|view| view.store).map(|row| row.id);
    store_ids[0] = all.max_by_key(|id| !store_ids.contains(id)).context("a store")?;
    let spare = cluster.find_store(store_ids[0]).await?;
    let other = (spare + 1) % 4;
    cluster.signal(spare, Signal::STOP)?;
    let move_id = cluster.move_peers(FIRST_REGION, &store_ids).await?;
    eventually("the new replica", TIMEOUT, async || {
        ensure!(cluster.region(FIRST_REGION).await?.0.peers.len() == 4);
        Ok(())
    })
    .await?;
    let again =
        SplitRegionRequest { region_id: FIRST_REGION, split_keys: vec!["c".into()], ..Default::default() };
    let refused = admin(other).await?.split_region(again).await;
    assert_eq!(reason_of(refused)?, ("OPERATION_RUNNING".to_owned(), Some(move_id.to_string())));
    let (ended, resumed) = tokio::join!(wait(other, move_id), async { cluster.signal(spare, Signal::CONT) });
    resumed?;
    assert_eq!(ended??.into_inner().state(), OperationState::Done);

    for (at, operation_id) in (0..4).flat_map(|at| [(at, split_id), (at, move_id)]) {
        let request = ListOperationsRequest { operation_id, ..Default::default() };
        let listed = admin(at).await?.list_operations(request).await?.into_inner().operations;
        assert_eq!(
            Vec::from_iter(listed.iter().map(|row| (row.id, row.state()))),
            [(operation_id, OperationState::Done)]
        );
        assert_eq!(wait(at, operation_id).await??.into_inner().id, operation_id);
    }
    assert_eq!(reason_of(wait(0, 987_654_321).await?)?.0, "OPERATION_NOT_FOUND");
    let nowhere = MovePeersRequest { region_id: 999, store_ids, terms: None };
    assert_eq!(reason_of(admin(0).await?.move_peers(nowhere).await)?.0, "REGION_NOT_FOUND");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_merge_or_split_beside_lost_replicas_does_not_blame_placement() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.settle(3).await?;
    cluster.split_at(&["m"]).await?;
    let neighbour_id = cluster.regions().await?.remove(1).region.context("a region")?.id;
    cluster.kill(2)?;
    eventually("the store to count as down", TIMEOUT, async || {
        ensure!(cluster.stores().await?.iter().any(|view| !view.is_alive));
        Ok(())
    })
    .await?;
    eventually("the region's objection", TIMEOUT, async || {
        let merge = MergeRegionsRequest { region_id: FIRST_REGION, neighbour_id, terms: None };
        let refused = AdminClient::new(cluster.channel(0).await?).merge_regions(merge).await;
        ensure!(refused.as_ref().is_err_and(|it| !it.message().contains("placement")), "{refused:?}");
        ensure!(reason_of(refused.map(drop))?.0 == "REPLICAS_NOT_READY");
        Ok(())
    })
    .await?;
    cluster.kill(1)?;
    let split = SplitRegionRequest {
        region_id: FIRST_REGION,
        split_keys: vec!["c".into()],
        change_id: 1,
        ..Default::default()
    };
    let refused = AdminClient::new(cluster.channel(0).await?).split_region(split).await;
    assert_eq!(reason_of(refused)?.0, "REPLICAS_NOT_READY");
    Ok(())
}
