//! Many more small writes than a region can take.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Result, bail, ensure};
use futures::{StreamExt, future::try_join_all, stream};
use proto::{
    kvrpcpb::{Context, RawGetRequest, RawPutRequest, RawPutResponse},
    tikvpb::{
        BatchCommandsRequest,
        batch_commands_request::{Request, request::Cmd as RequestCmd},
        batch_commands_response::response::Cmd as Reply,
        tikv_client::TikvClient,
    },
};
use tests::{Cluster, Fsync, Options};
use tokio::time::timeout;
use tonic::transport::Channel;
use types::KeyRange;

use super::answers::context_of;

const STREAM_COUNT: u64 = 4;
const MESSAGES_PER_STREAM: u64 = 500;
/// The last request of each message is a get, and the others are puts.
const REQUESTS_PER_MESSAGE: u64 = 128;
const PUT_COUNT: u64 = STREAM_COUNT * MESSAGES_PER_STREAM * (REQUESTS_PER_MESSAGE - 1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_write_of_a_flood_takes_effect_or_is_told_busy_and_reads_go_on() -> Result<()> {
    let cluster = slow_stores().await?;
    let written = flood(&cluster).await?;
    println!("{} of {PUT_COUNT} puts took effect", written.len());
    ensure!(!written.is_empty() && (written.len() as u64) < PUT_COUNT, "there was no overload");

    let stored = cluster.client().await?.scan_keys(KeyRange::ALL, u32::try_from(PUT_COUNT)?).await?;
    let written: BTreeSet<_> = written.into_iter().map(key).collect();
    ensure!(written.into_iter().eq(stored), "the answers do not match the data");
    Ok(())
}

/// Any write may time out in the queue of a slow machine. So the test checks the reason of each refusal.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_overloaded_region_accepts_the_writes_of_a_light_client() -> Result<()> {
    const OVERLOADED: &str = "too many writes wait";
    let cluster = slow_stores().await?;
    let context = context_of(&cluster, "0").await?;
    let mut client = TikvClient::new(cluster.channel(cluster.leader().await?).await?);
    let mut reasons = BTreeSet::new();
    let put_often = async {
        let put =
            RawPutRequest { context, key: "light".into(), value: "v".into(), ..RawPutRequest::default() };
        // A client with 50 requests a second has 50 pending if each takes a second.
        let request_ids: Vec<u64> = (0..50).collect();
        let requests = vec![Request { cmd: Some(RequestCmd::RawPut(put.clone())) }; request_ids.len()];
        let message = BatchCommandsRequest { requests, request_ids, ..Default::default() };
        loop {
            let single = client.raw_put(put.clone()).await?.into_inner();
            let mut answers = client.batch_commands(stream::iter([message.clone()])).await?.into_inner();
            let reason = |put: RawPutResponse| Some(put.region_error?.server_is_busy?.reason);
            reasons.insert(reason(single));
            let mut pending_count = message.requests.len();
            while pending_count > 0 {
                let Some(answer) = answers.message().await? else {
                    bail!("{pending_count} puts got no answer")
                };
                pending_count -= answer.responses.len();
                for response in answer.responses {
                    let Some(Reply::RawPut(batched)) = response.cmd else { bail!("a put got {response:?}") };
                    reasons.insert(reason(batched));
                }
            }
        }
    };
    let floods = async {
        for _ in 0..8 {
            ensure!((flood(&cluster).await?.len() as u64) < PUT_COUNT, "there was no overload");
        }
        Ok(())
    };
    tokio::select! {
        result = put_often => return result,
        result = floods => result?,
    }
    ensure!(reasons.contains(&None) && !reasons.contains(&Some(OVERLOADED.to_owned())), "{reasons:?}");
    Ok(())
}

/// Starts stores with slow disks, so that an overload arises on a machine of any speed.
async fn slow_stores() -> Result<Cluster> {
    let cluster = Cluster::start(Options { has_power_supply: true, ..Options::default() }).await?;
    cluster.set_balancing(false).await?;
    for at in 0..3 {
        cluster.set_fsync(at, Fsync::Slow).await?;
    }
    Ok(cluster)
}

/// Sends all streams at once. Returns the ids of the puts that took effect.
async fn flood(cluster: &Cluster) -> Result<Vec<u64>> {
    let (context, leader) = (context_of(cluster, "0").await?, cluster.leader().await?);
    let streams = (0..STREAM_COUNT).map(async |number| {
        let first_message = number * MESSAGES_PER_STREAM;
        send(cluster.channel(leader).await?, context.clone(), first_message).await
    });
    Ok(timeout(Duration::from_secs(60), try_join_all(streams)).await??.concat())
}

fn key(id: u64) -> bytes::Bytes {
    id.to_string().into()
}

/// Sends messages as fast as the store reads them. Returns the ids of the puts that took effect.
async fn send(channel: Channel, context: Option<Context>, first_message: u64) -> Result<Vec<u64>> {
    let messages = (first_message..first_message + MESSAGES_PER_STREAM).map(move |at| message(&context, at));
    let mut answers = TikvClient::new(channel).batch_commands(stream::iter(messages)).await?.into_inner();
    let (mut answered, mut written) = (BTreeSet::new(), Vec::new());
    while let Some(answer) = answers.next().await.transpose()? {
        for (id, response) in answer.request_ids.into_iter().zip(answer.responses) {
            ensure!(answered.insert(id), "request {id} has two answers");
            match response.cmd {
                Some(Reply::RawGet(get)) if is_get(id) && get.not_found => {}
                Some(Reply::RawPut(put)) if !is_get(id) && put.error.is_empty() => match put.region_error {
                    None => written.push(id),
                    Some(error) => ensure!(error.server_is_busy.is_some(), "{}", error.message),
                },
                other => bail!("request {id} got {other:?}"),
            }
        }
    }
    ensure!(answered.len() as u64 == MESSAGES_PER_STREAM * REQUESTS_PER_MESSAGE, "answers are missing");
    Ok(written)
}

fn is_get(id: u64) -> bool {
    (id + 1).is_multiple_of(REQUESTS_PER_MESSAGE)
}

fn message(context: &Option<Context>, number: u64) -> BatchCommandsRequest {
    let ids = number * REQUESTS_PER_MESSAGE..(number + 1) * REQUESTS_PER_MESSAGE;
    let request = |id| {
        let (context, key) = (context.clone(), key(id));
        let cmd = if is_get(id) {
            RequestCmd::RawGet(RawGetRequest { context, key, ..RawGetRequest::default() })
        } else {
            RequestCmd::RawPut(RawPutRequest { context, key, value: "v".into(), ..RawPutRequest::default() })
        };
        Request { cmd: Some(cmd) }
    };
    BatchCommandsRequest {
        requests: ids.clone().map(request).collect(),
        request_ids: ids.collect(),
        ..Default::default()
    }
}
