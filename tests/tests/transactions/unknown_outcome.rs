//! The form in which a client learns that its commit may have happened.

use anyhow::{Result, bail, ensure};
use client::core::txn::Cluster as _;
use futures::{StreamExt, future::join_all, stream};
use proto::{
    kvrpcpb::CommitRequest,
    tikvpb::{
        BatchCommandsRequest,
        batch_commands_request::{Request, request::Cmd},
        batch_commands_response::response::Cmd as Reply,
        tikv_client::TikvClient,
    },
};
use rustix::process::Signal;
use tonic::transport::{Channel, Endpoint};
use types::txn::{Prewrite, TxnCommand};

use super::{get_at, prewrite, start, step};
use crate::bad_input::requests::context;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_of_unknown_outcome_fails_the_call_of_every_client_but_ours() -> Result<()> {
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
    // The last one is our client.
    let mut callers = Vec::new();
    for (agent, header) in
        [("grpc-go/1.54.0", None), ("tonic/0.14.2", None), ("tonic/0.14.2", Some("sheaf-client"))]
    {
        let endpoint = Endpoint::new(format!("http://{}", cluster.addresses()[leader]))?.user_agent(agent)?;
        callers.push((TikvClient::new(endpoint.connect().await?), header));
    }

    (0..3).filter(|at| *at != leader).try_for_each(|at| cluster.signal(at, Signal::STOP))?;
    let checks =
        callers.into_iter().map(|(store, header)| check(store, header, commit.clone(), batch.clone()));
    join_all(checks).await.into_iter().collect()
}

async fn check(
    mut store: TikvClient<Channel>,
    header: Option<&'static str>,
    commit: CommitRequest,
    batch: BatchCommandsRequest,
) -> Result<()> {
    let mut single = store.clone();
    let mut requests = tonic::Request::new(stream::iter([batch]).chain(stream::pending()));
    if let Some(header) = header {
        requests.metadata_mut().insert(header, 1.into());
    }
    let on_stream = async { store.batch_commands(requests).await?.into_inner().message().await };
    if header.is_some() {
        let reply = on_stream.await?.and_then(|mut answers| answers.responses.pop()?.cmd);
        let Some(Reply::Commit(answer)) = reply else { bail!("{reply:?}") };
        ensure!(
            answer.region_error.as_ref().is_some_and(|it| it.undetermined_result.is_some()),
            "{answer:?}"
        );
        return Ok(());
    }
    // With `NOT_BEGUN`, a client would take the commit for one that never ran.
    let is_unknown = |status: &tonic::Status| {
        status.message().contains("may be committed") && !status.metadata().contains_key(proto::NOT_BEGUN)
    };
    let answers = tokio::join!(single.kv_commit(commit), on_stream);
    ensure!(
        matches!(&answers, (Err(one), Err(other)) if is_unknown(one) && is_unknown(other)),
        "{answers:?}"
    );
    Ok(())
}
