//! The guards of transactions hold for callers that the store does not know, in single calls and in streams.

use anyhow::{Context, Result, bail, ensure};
use client::core::txn::Cluster as _;
use proto::{
    kvrpcpb::{Action, BatchRollbackRequest, CheckTxnStatusRequest, ResolveLockRequest},
    tikvpb::{
        BatchCommandsRequest,
        batch_commands_request::{Request, request::Cmd},
        batch_commands_response::response::Cmd as Reply,
        tikv_client::TikvClient,
    },
};
use tests::Cluster;
use tonic::transport::{Channel, Endpoint};
use types::{
    memcomparable::encode_key,
    txn::{Commit, Prewrite, TxnCommand, TxnOutcome},
};

use super::{get_at, prewrite, start, step};
use crate::bad_input::requests::context;

const GO: &str = "grpc-go/1.54.0";

/// Returns each user agent twice: for single calls, and for a stream.
fn callers() -> impl Iterator<Item = (&'static str, bool)> {
    let agents = ["tonic/0.14.2", "tonic/0.10.2", "grpc-java-netty/1.48.0", "unknown/1.0", GO];
    agents.into_iter().flat_map(|agent| [(agent, false), (agent, true)])
}

async fn connect(cluster: &Cluster, agent: &'static str) -> Result<TikvClient<Channel>> {
    let endpoint = Endpoint::new(format!("http://{}", cluster.addresses()[0]))?.user_agent(agent)?;
    Ok(TikvClient::new(endpoint.connect().await?))
}

async fn in_stream(mut store: TikvClient<Channel>, cmd: Cmd) -> Result<Reply> {
    let requests = vec![Request { cmd: Some(cmd) }];
    let batch = BatchCommandsRequest { requests, request_ids: vec![1], ..Default::default() };
    let answers = store.batch_commands(futures::stream::iter([batch])).await?.into_inner().message().await?;
    answers.and_then(|mut answers| answers.responses.pop()?.cmd).context("an answer")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rollback_of_a_secondary_follows_its_primary_for_every_caller() -> Result<()> {
    let cluster = start(1).await?;
    let client = cluster.client().await?;
    for ((agent, is_batched), is_committed) in callers().flat_map(|it| [(it, true), (it, false)]) {
        client.batch_put([("a", "old"), ("z", "old")]).await?;
        let start_ts = client.timestamp().await?;
        for key in ["a", "z"] {
            step(&client, TxnCommand::Prewrite(Prewrite { ttl_ms: 600_000, ..prewrite(start_ts, key, "a") }))
                .await?;
        }
        let commit_ts = client.timestamp().await?;
        let commit = TxnCommand::Commit(Commit { keys: vec![encode_key(b"a")], start_ts, commit_ts });
        if is_committed {
            ensure!(step(&client, commit.clone()).await? == TxnOutcome::Done);
        }
        let (mut store, context) = (connect(&cluster, agent).await?, Some(context(&cluster).await?));
        let request = BatchRollbackRequest { context, start_version: start_ts.0, keys: vec!["z".into()] };
        let reply = if is_batched {
            in_stream(store, Cmd::BatchRollback(request)).await?
        } else {
            Reply::BatchRollback(store.kv_batch_rollback(request).await?.into_inner())
        };
        let Reply::BatchRollback(answer) = reply else { bail!("{reply:?}") };
        // A commit that was still on its way.
        step(&client, commit).await?;
        let wanted = Some(if is_committed { "dead" } else { "old" });
        for key in ["a", "z"] {
            assert_eq!(get_at(&client, key, commit_ts).await?.as_deref(), wanted, "{key} of {agent}");
        }
        ensure!(answer.region_error.is_none() && answer.error.is_some() == is_committed, "{answer:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_without_a_lock_cannot_commit_once_a_caller_may_take_it_for_rolled_back() -> Result<()> {
    let cluster = start(1).await?;
    let client = cluster.client().await?;
    for (at, (agent, is_batched)) in callers().enumerate() {
        let (primary, start_ts) = (format!("key-{at}"), client.timestamp().await?);
        get_at(&client, "a", start_ts).await?;
        let request = CheckTxnStatusRequest {
            context: Some(context(&cluster).await?),
            primary_key: primary.clone().into(),
            lock_ts: start_ts.0,
            current_ts: start_ts.0,
            rollback_if_not_exist: true,
            resolving_pessimistic_lock: true,
            ..Default::default()
        };
        let mut store = connect(&cluster, agent).await?;
        let reply = if is_batched {
            in_stream(store, Cmd::CheckTxnStatus(request)).await?
        } else {
            Reply::CheckTxnStatus(store.kv_check_txn_status(request).await?.into_inner())
        };
        let Reply::CheckTxnStatus(answer) = reply else { bail!("{reply:?}") };
        assert_eq!(answer.action(), Action::LockNotExistDoNothing, "{agent}: {answer:?}");
        let outcome = step(&client, TxnCommand::Prewrite(prewrite(start_ts, &primary, &primary))).await?;
        assert_eq!(
            matches!(outcome, TxnOutcome::Refused(_)),
            (agent, is_batched) != (GO, true),
            "{agent}: {outcome:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn named_locks_are_resolved_by_their_primary_and_not_by_the_word_of_the_caller() -> Result<()> {
    let cluster = start(1).await?;
    let client = cluster.client().await?;
    let start_ts = client.timestamp().await?;
    for key in ["a", "z", "z0"] {
        step(&client, TxnCommand::Prewrite(Prewrite { ttl_ms: 600_000, ..prewrite(start_ts, key, "a") }))
            .await?;
    }
    let commit_ts = client.timestamp().await?;
    step(&client, TxnCommand::Commit(Commit { keys: vec![encode_key(b"a")], start_ts, commit_ts })).await?;
    let (context, keys) = (Some(context(&cluster).await?), vec!["a".into(), "z".into()]);
    let request = ResolveLockRequest { context, keys, start_version: start_ts.0, ..Default::default() };
    let answer = connect(&cluster, "unknown/1.0").await?.kv_resolve_lock(request).await?;
    assert_eq!(answer.into_inner(), Default::default());
    assert_eq!(cluster.json("lock list --older-than 0s", 0).await?["lock_count"], 1);
    assert_eq!(get_at(&client, "z", commit_ts).await?.as_deref(), Some("dead"));
    Ok(())
}
