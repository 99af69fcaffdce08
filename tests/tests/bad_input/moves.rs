//! Changes of a region's peers that are invalid, come too early, or come twice.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use proto::{
    admin::{ChangeTerms, MovePeersRequest, SplitRegionRequest},
    placement::{AllocateIds, OperationState},
    vocabulary::Epoch,
};
use rustix::process::Signal;
use tests::{Cluster, eventually, refusal};
use tonic::Code;

use crate::regions::moves::{four_stores, stores_with_and_without};

const TIMEOUT: Duration = Duration::from_secs(120);
const REGION: u64 = 2;

/// Returns the region's epoch, the stores of its peers, and a store without one.
async fn region(cluster: &Cluster) -> Result<(Epoch, Vec<u64>, u64)> {
    let (region, _) = cluster.region(REGION).await?;
    let (with, without) = stores_with_and_without(cluster).await?;
    Ok((region.epoch.context("an epoch")?, with, without))
}

fn move_to(store_ids: &[u64], terms: ChangeTerms) -> MovePeersRequest {
    MovePeersRequest { region_id: REGION, store_ids: store_ids.to_vec(), terms: Some(terms) }
}

/// Checks that a request is refused with this code and a text that contains these words.
async fn check_refused(cluster: &Cluster, request: MovePeersRequest, code: Code, words: &str) -> Result<()> {
    let mut found = None;
    // The leader of the placement group may be changing.
    eventually("a refusal", TIMEOUT, async || {
        let asked = cluster.operate(async |mut admin| admin.move_peers(request.clone()).await).await;
        found = Some(refusal(asked).with_context(|| format!("{request:?}"))?);
        ensure!(found.as_ref().is_some_and(|status| status.code() == code), "{request:?}: {found:?}");
        Ok(())
    })
    .await?;
    let status = found.context("a status")?;
    ensure!(status.message().contains(words), "{words:?} is missing in {status:?}");
    Ok(())
}

/// During a change, the refusal of another one or of a split names the running operation. A repetition of the same
/// change, with the same id, is recognised then and later.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_happens_once_and_alone() -> Result<()> {
    let cluster = four_stores().await?;
    cluster.client().await?.batch_put([("a", "1"), ("z", "1")]).await?;
    let (epoch, with, without) = region(&cluster).await?;
    let any = ChangeTerms::default();
    let early = ChangeTerms { epoch: Some(Epoch { version: epoch.version + 1, ..epoch }), ..any };
    for (request, code, words) in [
        (move_to(&[with[0], with[1], 99_999], any), Code::NotFound, "there is no store 99999"),
        (MovePeersRequest { region_id: 99_999, ..move_to(&with, any) }, Code::NotFound, "no region 99999"),
        (move_to(&[], any), Code::InvalidArgument, "at least one voter"),
        (move_to(&[with[0], with[1], without], early), Code::FailedPrecondition, "has epoch"),
    ] {
        check_refused(&cluster, request, code, words).await?;
    }

    let allocate = AllocateIds { count: 1 };
    let change_id = cluster.operate(async |mut admin| admin.allocate_ids(allocate).await).await?.first_id;
    let terms = ChangeTerms { epoch: Some(epoch), change_id, ..ChangeTerms::default() };
    let request = move_to(&[with[0], with[1], without], terms);
    let call = async || {
        eventually("placement to know the change", TIMEOUT, async || {
            let asked = cluster.operate(async |mut admin| admin.move_peers(request.clone()).await).await?;
            ensure!(asked.operation_id == change_id, "{asked:?} instead of {change_id}");
            Ok(())
        })
        .await
    };

    // The new peer's store does not answer, so the change cannot end.
    let target = cluster.find_store(without).await?;
    cluster.signal(target, Signal::STOP)?;
    for _ in 0..3 {
        call().await?;
    }
    let words = format!("operation {change_id} on region {REGION} is running: ");
    let other = move_to(&[with[1], with[2], without], any);
    check_refused(&cluster, other, Code::FailedPrecondition, &words).await?;
    eventually("the change to be under way", TIMEOUT, async || {
        ensure!(cluster.region(REGION).await?.0.peers.iter().any(|peer| peer.store_id == without));
        Ok(())
    })
    .await?;
    let split = SplitRegionRequest { region_id: REGION, ..SplitRegionRequest::default() };
    for split in [
        SplitRegionRequest { split_keys: vec!["m".into()], ..split.clone() },
        SplitRegionRequest { is_at_middle: true, ..split },
    ] {
        let status =
            refusal(cluster.operate(async |mut admin| admin.split_region(split.clone()).await).await)?;
        ensure!(status.code() == Code::FailedPrecondition && status.message().contains(&words), "{status:?}");
    }
    cluster.signal(target, Signal::CONT)?;
    let row = cluster.ended(change_id).await?;
    assert_eq!(row.state(), OperationState::Done, "{row:?}");

    // The epoch has changed, but the repeated request is not refused for that, because its change has happened.
    let before = cluster.operations().await?.len();
    call().await?;
    assert_eq!(cluster.operations().await?.len(), before);
    let (_, mut now_with, _) = region(&cluster).await?;
    now_with.sort_unstable();
    let mut wanted = request.store_ids.clone();
    wanted.sort_unstable();
    assert_eq!(now_with, wanted);
    Ok(())
}
