//! The form in which a stock client learns that its commit may have happened.

use anyhow::{Result, ensure};
use client::core::txn::Cluster as _;
use futures::{StreamExt, stream};
use proto::{
    kvrpcpb::CommitRequest,
    tikvpb::{
        BatchCommandsRequest,
        batch_commands_request::{Request, request::Cmd},
        tikv_client::TikvClient,
    },
};
use rustix::process::Signal;
use tonic::transport::Endpoint;
use types::txn::{Prewrite, TxnCommand};

use super::{get_at, prewrite, start, step};
use crate::bad_input::requests::context;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_of_unknown_outcome_fails_its_call() -> Result<()> {
    let cluster = start(3).await?;
    cluster.set_balancing(false).await?;
    cluster.whole(3).await?;
    let client = cluster.client().await?;
    let start_ts = client.timestamp().await?;
    step(&client, TxnCommand::Prewrite(Prewrite { ttl_ms: 600_000, ..prewrite(start_ts, "a", "a") })).await?;
    // After this read the leader knows the timestamp, and needs no placement for the commit.
    let commit_ts = client.timestamp().await?;
    get_at(&client, "b", commit_ts).await?;
    let (leader, context) = (cluster.leader().await?, Some(context(&cluster).await?));
    let commit = CommitRequest {
        context,
        start_version: start_ts.0,
        keys: vec!["a".into()],
        commit_version: commit_ts.0,
    };
    let batch = BatchCommandsRequest {
        requests: vec![Request { cmd: Some(Cmd::Commit(commit.clone())) }],
        request_ids: vec![1],
        ..Default::default()
    };
    let channel = Endpoint::new(format!("http://{}", cluster.addresses()[leader]))?
        .user_agent("grpc-go/1.54.0")?
        .connect()
        .await?;
    let [mut single, mut streamed] = [channel.clone(), channel].map(TikvClient::new);

    (0..3).filter(|at| *at != leader).try_for_each(|at| cluster.signal(at, Signal::STOP))?;
    let on_stream = async {
        streamed
            .batch_commands(stream::iter([batch]).chain(stream::pending()))
            .await?
            .into_inner()
            .message()
            .await
    };
    let answers = tokio::join!(single.kv_commit(commit), on_stream);
    ensure!(
        matches!(&answers, (Err(one), Err(other)) if [one, other].iter().all(|it| it.message().contains("may be committed"))),
        "{answers:?}"
    );
    Ok(())
}
