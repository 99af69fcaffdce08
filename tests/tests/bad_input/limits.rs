//! Requests beyond a store's limits, and a store that cannot be reached. Each is refused, and other clients are served.

use anyhow::{Result, ensure};
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use proto::{
    pdpb::{SplitRegionsRequest, pd_client::PdClient},
    placement::{RegisterStore, StoreRow},
};
use tests::{Cluster, Options, refusal};
use tonic::Code;

use super::messages::OpenStream;

/// Streams that one connection may have open.
const STREAMS: usize = 1_024;

async fn alone() -> Result<Cluster> {
    Cluster::start(Options { stores: 1, ..Options::default() }).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_has_a_limited_number_of_streams() -> Result<()> {
    let cluster = alone().await?;
    let channel = cluster.channel(0).await?;
    let opening: FuturesUnordered<_> = (0..STREAMS).map(|_| OpenStream::open(&channel)).collect();
    let mut open: Vec<_> = opening.collect().await;
    let mut first = open.pop().expect("a stream")?;
    let mut one_more = Box::pin(OpenStream::open(&channel));
    for _ in 0..3 {
        ensure!((&mut one_more).now_or_never().is_none(), "there is one stream too many");
        first.check().await?;
    }
    drop(first);
    one_more.await?.check().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_would_make_thousands_of_regions_is_refused() -> Result<()> {
    let cluster = alone().await?;
    let split_keys = (0..4_097).map(|at| format!("{at:04}").into()).collect();
    let request = SplitRegionsRequest { split_keys, ..SplitRegionsRequest::default() };
    let status = PdClient::new(cluster.channel(0).await?).split_regions(request).await.expect_err("too many");
    assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    assert!(status.message().contains("split at 4096 at most"), "{status}");
    assert_eq!(cluster.regions().await?.len(), 1);
    Ok(())
}

/// Placement calls a new store back before it gives it an id. So a store with a false address gets no id, and does not
/// count among the stores.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_does_not_answer_at_its_address_gets_no_id() -> Result<()> {
    let cluster = alone().await?;
    let nowhere = StoreRow { address: "127.0.0.1:9".to_owned(), ..StoreRow::default() };
    let request = RegisterStore { store: Some(nowhere) };
    let registered = cluster.operate(async |mut admin| admin.register_store(request.clone()).await).await;
    let status = refusal(registered)?;
    assert!(status.message().contains("127.0.0.1:9"), "{status}");
    assert_eq!(cluster.stores().await?.len(), 1);
    Ok(())
}
