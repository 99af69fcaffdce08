//! Requests that a cluster must refuse, and that change nothing.

use std::time::Duration;

use anyhow::{Result, ensure};
use client::{KeyMode, KeyRange, Timestamp, TxnOptions, core::txn::Cluster as _};
use tests::{Cluster, Options};
use types::{
    WallTime,
    txn::{Prewrite, TxnCommand},
};

use super::{get_at, prewrite, start, step};

fn assert_says<T: std::fmt::Debug>(result: Result<T, impl std::fmt::Display>, words: &str) {
    let text = result.map_or_else(|error| error.to_string(), |answer| format!("{answer:?}"));
    assert!(text.contains(words), "no {words:?} in {text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_raw_cluster_names_the_next_step() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let client = cluster.client().await?;
    let mut txn = client.begin_transaction(TxnOptions::default()).await?;
    txn.put("a", "1");
    let committed = txn.commit().await;
    ensure!(!committed.as_ref().is_err_and(client::TxnError::is_undetermined));
    assert_says(committed, "sheaf init --keys txn");
    assert_says(get_at(&client, "a", client.timestamp().await?).await, "sheaf init --keys txn");
    let stock = tikv_client::TransactionClient::new(cluster.addresses()).await?;
    let mut snapshot =
        stock.snapshot(stock.current_timestamp().await?, tikv_client::TransactionOptions::new_optimistic());
    assert_says(snapshot.get("a".to_owned()).await, "sheaf init --keys txn");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timestamps_from_the_future_and_keys_beyond_the_limit_change_nothing() -> Result<()> {
    let cluster = start(1).await?;
    let client = cluster.client().await?;
    let tomorrow = Timestamp::at(WallTime(client.timestamp().await?.time().0 + 86_400_000));
    assert_says(get_at(&client, "a", tomorrow).await, "in the future");
    assert_says(step(&client, TxnCommand::Prewrite(prewrite(tomorrow, "a", "a"))).await, "in the future");
    let late = Prewrite { min_commit_ts: tomorrow, ..prewrite(client.timestamp().await?, "a", "a") };
    assert_says(step(&client, TxnCommand::Prewrite(late)).await, "in the future");
    assert_says(client.put("k".repeat(8_193), "1").await, "KeyTooLarge");
    assert_says(client.put_with_ttl("a", "1", Duration::from_secs(9)).await, "no TTL");
    assert_says(
        tikv_client::RawClient::new(cluster.addresses()).await?.get("a".to_owned()).await,
        "transactions",
    );
    client.put("k".repeat(8_192), "1").await?;
    let mut txn = client.begin_transaction(TxnOptions::default()).await?;
    txn.put("a", "1");
    ensure!(txn.commit().await? <= client.timestamp().await?);
    assert_eq!(client.scan_keys(KeyRange::ALL, 10).await?.len(), 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_a_prefix_stays_within_it_and_stores_end_its_locks() -> Result<()> {
    let cluster = Cluster::start(Options { has_tls: true, keys: KeyMode::Txn, ..Options::default() }).await?;
    cluster.cert("client app --prefix shop/")?;
    let (operator, app) = (cluster.client().await?, cluster.client_as("app").await?);
    operator.batch_put([("bank/a", "1"), ("shop/a", "2"), ("tax/a", "3")]).await?;
    assert_eq!(app.scan_keys(KeyRange::ALL, 10).await?, ["shop/a"]);
    ensure!(
        app.get("bank/a").await.is_err() && app.batch_put([("shop/b", "4"), ("tax/a", "4")]).await.is_err()
    );
    let foreign = prewrite(app.timestamp().await?, "shop/c", "bank/a");
    assert_says(step(&app, TxnCommand::Prewrite(foreign)).await, "may only use keys");
    step(&app, TxnCommand::Prewrite(prewrite(app.timestamp().await?, "shop/c", "shop/c"))).await?;
    cluster.sheaf_as("app", "lock list", 5).await?;
    let store = cluster.client_as("store-1").await?;
    assert_says(store.get("bank/a").await, "needs the role client");
    assert_says(store.put("bank/a", "5").await, "needs the role client");
    tests::eventually("the lock to go", super::TIMEOUT, async || {
        ensure!(cluster.json("lock list --older-than 0s", 0).await?["lock_count"] == 0);
        Ok(())
    })
    .await?;
    assert_eq!(operator.scan_keys(KeyRange::ALL, 10).await?, ["bank/a", "shop/a", "tax/a"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_does_not_show_a_client_with_a_prefix_its_foreign_primary() -> Result<()> {
    use prost::Message;
    use proto::{
        kvrpcpb as kv,
        tikvpb::{BatchCommandsRequest, batch_commands_request as batch},
    };

    let options = Options { stores: 1, has_tls: true, keys: KeyMode::Txn, ..Options::default() };
    let cluster = Cluster::start(options).await?;
    cluster.cert("client app --prefix shop/")?;
    let operator = cluster.client().await?;
    let locking =
        Prewrite { ttl_ms: 600_000, ..prewrite(operator.timestamp().await?, "shop/a", "bank/secret") };
    step(&operator, TxnCommand::Prewrite(locking)).await?;
    let context = Some(tests::region_context(&operator.find_region("shop/a").await?));
    let (key, ts) = (bytes::Bytes::from("shop/a"), operator.timestamp().await?.0);
    let get =
        kv::GetRequest { context: context.clone(), key: key.clone(), version: ts, ..Default::default() };
    let mutations = vec![kv::Mutation { key: key.clone(), value: "1".into(), ..Default::default() }];
    let write = kv::PrewriteRequest {
        context,
        mutations,
        primary_lock: key,
        start_version: ts,
        ..Default::default()
    };
    let in_batch = |cmd| {
        let requests = vec![batch::Request { cmd: Some(cmd) }];
        BatchCommandsRequest { requests, request_ids: vec![1], ..Default::default() }.encode_to_vec()
    };
    for (method, request) in [
        ("/tikvpb.Tikv/KvGet", get.encode_to_vec()),
        ("/tikvpb.Tikv/KvPrewrite", write.encode_to_vec()),
        ("/tikvpb.Tikv/BatchCommands", in_batch(batch::request::Cmd::Get(get))),
        ("/tikvpb.Tikv/BatchCommands", in_batch(batch::request::Cmd::Prewrite(write.into()))),
    ] {
        for (name, is_shown) in [("operator", true), ("app", false)] {
            let channel =
                cluster.credentials(name)?.channel(&cluster.addresses()[0]).map_err(anyhow::Error::msg)?;
            let requests = futures::stream::iter([request.clone().into()]);
            let answer =
                tests::streamed(&channel, method, requests).await?.message().await?.unwrap_or_default();
            let answer = answer.escape_ascii().to_string();
            ensure!(
                answer.contains("shop/a") && answer.contains("bank") == is_shown,
                "{name} calls {method}: {answer}"
            );
        }
    }
    // The client cannot end the lock, and does not read past it.
    assert_says(cluster.client_as("app").await?.get("shop/a").await, "may only use keys");
    Ok(())
}
