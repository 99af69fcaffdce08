//! The fields of TiKV's answers on which clients act, and the answers for what Sheaf lacks.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::{KeyMode, core::txn::Cluster as _};
use futures::stream;
use proto::{
    Message, kvrpcpb as kv,
    tikvpb::{BatchCommandsResponse, tikv_client::TikvClient},
};
use tests::{Cluster, EncodedBatch, Options, eventually, streamed, unary};
use tonic::transport::Channel;

use super::{JAVA, TIMEOUT, alone, channel_of, put};
use crate::bad_input::requests::context;

const GO: &str = "grpc-go/1.54.0";

async fn serving(keys: KeyMode) -> Result<(Cluster, TikvClient<Channel>, Option<kv::Context>)> {
    let cluster = alone(Options { keys, ..Options::default() }).await?;
    let store = TikvClient::new(channel_of(&cluster, GO).await?);
    let api_version = if keys == KeyMode::Keyspaces { 2 } else { 0 };
    let context = kv::Context { api_version, ..context(&cluster).await? };
    Ok((cluster, store, Some(context)))
}

/// Sends a request without fields in a stream of its own.
async fn in_stream(channel: &Channel, arm: u32) -> Result<BatchCommandsResponse> {
    let mut request = Vec::new();
    prost::encoding::bytes::encode(arm, &Bytes::new(), &mut request);
    let batch = EncodedBatch { items: vec![request.into()], request_ids: vec![1] }.encode_to_vec();
    let mut answers =
        streamed(channel, "/tikvpb.Tikv/BatchCommands", stream::iter([Bytes::from(batch)])).await?;
    Ok(BatchCommandsResponse::decode(answers.message().await?.context("an answer")?)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_checksum_is_the_same_with_and_without_keyspaces() -> Result<()> {
    let mut sums = Vec::new();
    for keys in [KeyMode::Raw, KeyMode::Keyspaces] {
        let (_cluster, mut store, context) = serving(keys).await?;
        store.raw_put(put(context.as_ref(), "r\0\0\0fruit", "apple")).await?;
        let ranges = vec![kv::KeyRange { start_key: "r\0\0\0".into(), end_key: "r\0\0\x01".into() }];
        sums.push(
            store.raw_checksum(kv::RawChecksumRequest { context, ranges, algorithm: 0 }).await?.into_inner(),
        );
    }
    assert_eq!((&sums[1], sums[1].total_bytes), (&sums[0], 14));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deadlock_names_its_waits_and_the_key_that_its_transaction_holds() -> Result<()> {
    let (cluster, store, context) = serving(KeyMode::Keyspaces).await?;
    let client = cluster.client().await?;
    let (keys, starts) =
        (["x\0\0\0a", "x\0\0\0b"], [client.timestamp().await?.0, client.timestamp().await?.0]);
    let lock = async |txn: usize, key: usize| {
        let op = kv::Op::PessimisticLock.into();
        let request = kv::PessimisticLockRequest {
            context: context.clone(),
            mutations: vec![kv::Mutation { op, key: keys[key].into(), ..Default::default() }],
            primary_lock: keys[txn].into(),
            start_version: starts[txn],
            for_update_ts: starts[txn],
            lock_ttl: 600_000,
            ..Default::default()
        };
        anyhow::Ok(store.clone().kv_pessimistic_lock(request).await?.into_inner())
    };
    for txn in 0..2 {
        assert_eq!(lock(txn, txn).await?, kv::PessimisticLockResponse::default());
    }
    eventually("both transactions to wait at once", TIMEOUT, async || {
        let (first, second) = tokio::try_join!(Box::pin(lock(0, 1)), Box::pin(lock(1, 0)))?;
        let deadlock = first
            .errors
            .into_iter()
            .chain(second.errors)
            .find_map(|it| it.deadlock)
            .context("no deadlock")?;
        let (own, other) = if deadlock.lock_ts == starts[1] { (0, 1) } else { (1, 0) };
        let waits: Vec<_> =
            deadlock.wait_chain.iter().map(|it| (it.txn, it.wait_for_txn, &it.key[..])).collect();
        let wait = |waiter: usize, holder: usize| (starts[waiter], starts[holder], keys[holder].as_bytes());
        assert_eq!(waits, [wait(other, own), wait(own, other)]);
        assert_eq!(deadlock.deadlock_key, keys[own]);
        assert_eq!(deadlock.deadlock_key_hash, deadlock.wait_chain[0].key_hash);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_feedback_counts_up_and_comes_with_the_messages_of_a_stream() -> Result<()> {
    const GET_HEALTH_FEEDBACK: u32 = 39;
    const EMPTY: u32 = 255;
    let (cluster, mut store, _) = serving(KeyMode::Raw).await?;
    let (go, java) = (channel_of(&cluster, GO).await?, channel_of(&cluster, JAVA).await?);
    let (store_id, mut last_number) = (cluster.store_id(0).await?, 0);
    for feedback in [
        in_stream(&java, GET_HEALTH_FEEDBACK).await?.health_feedback,
        in_stream(&go, EMPTY).await?.health_feedback,
        store
            .get_health_feedback(kv::GetHealthFeedbackRequest::default())
            .await?
            .into_inner()
            .health_feedback,
    ] {
        let feedback = feedback.context("no feedback")?;
        ensure!(
            feedback.store_id == store_id
                && feedback.slow_score >= 1
                && feedback.feedback_seq_no > last_number,
            "{feedback:?}"
        );
        last_number = feedback.feedback_seq_no;
    }
    assert_eq!(in_stream(&java, EMPTY).await?.health_feedback, None);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_sheaf_lacks_is_refused_by_name_in_a_response() -> Result<()> {
    let (cluster, mut store, context) = serving(KeyMode::Txn).await?;
    let channel = channel_of(&cluster, GO).await?;
    for (method, arm) in [
        ("KvImport", Some(5)),
        ("KvGC", Some(11)),
        ("Coprocessor", Some(22)),
        ("RawCoprocessor", Some(34)),
        ("KvFlashbackToVersion", Some(35)),
        ("KvPrepareFlashbackToVersion", Some(36)),
        ("KvFlush", Some(37)),
        ("KvBufferBatchGet", Some(38)),
        ("MvccGetByKey", None),
        ("MvccGetByStartTs", None),
        ("GetLockWaitInfo", None),
    ] {
        let words = format!("{method}: Sheaf does not support");
        let single = unary(&channel, format!("/tikvpb.Tikv/{method}").leak(), "").await?;
        ensure!(format!("{single:?}").contains(&words), "{single:?}");
        if let Some(arm) = arm {
            let batched = in_stream(&channel, arm).await?;
            ensure!(format!("{batched:?}").contains(&words), "{batched:?}");
        }
    }
    let prewrite = kv::PrewriteRequest { context, ..Default::default() };
    let shared = kv::Mutation { op: kv::Op::SharedLock.into(), ..Default::default() };
    for (request, words) in [
        (kv::PrewriteRequest { mutations: vec![shared], ..prewrite.clone() }, "shared locks"),
        (kv::PrewriteRequest { txn_file_chunks: vec![1], ..prewrite }, "file-based"),
    ] {
        let errors = store.kv_prewrite(request).await?.into_inner().errors;
        ensure!(errors.iter().any(|error| error.abort.contains(words)), "{errors:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_split_at_the_empty_key_gets_an_error_that_clients_do_not_retry() -> Result<()> {
    let (_cluster, mut store, context) = serving(KeyMode::Txn).await?;
    let answer = store.split_region(kv::SplitRegionRequest { context, ..Default::default() }).await?;
    let error = answer.into_inner().region_error.context("the region is split")?;
    ensure!(error.raft_entry_too_large.is_some() && error.message.contains("boundary"), "{error:?}");
    Ok(())
}
