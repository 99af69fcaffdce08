//! The transactions of the unmodified crate `tikv-client`.

use anyhow::{Result, ensure};
use client::{KeyRange, core::txn::Cluster as _};
use proto::{
    kvrpcpb::ResolveLockRequest,
    tikvpb::{
        BatchCommandsRequest,
        batch_commands_request::{Request, request::Cmd},
        tikv_client::TikvClient,
    },
};
use tikv_client::{
    CheckLevel, Error, Key, KvPair, TransactionClient, TransactionOptions, transaction::ResolveLocksOptions,
};
use tonic::transport::Endpoint;
use types::{
    memcomparable::encode_key,
    txn::{Commit, Prewrite, TxnCommand},
};

use super::{divided, get_at, prewrite, step};

fn key(text: &str) -> Key {
    text.to_owned().into()
}

fn text(pairs: impl Iterator<Item = KvPair>) -> String {
    pairs
        .map(|KvPair(key, value)| format!("{}={} ", Vec::from(key).escape_ascii(), value.escape_ascii()))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_mode_of_the_stock_client_works() -> Result<()> {
    let (cluster, _) = divided(3).await?;
    let client = TransactionClient::new(cluster.addresses()).await?;
    for base in [TransactionOptions::new_optimistic(), TransactionOptions::new_pessimistic()] {
        let base = base.drop_check(CheckLevel::None);
        for (options, last) in
            [(base.clone(), "z"), (base.clone().use_async_commit(), "z"), (base.try_one_pc(), "c")]
        {
            let (mut txn, mut rival) =
                (client.begin_with_options(options).await?, client.begin_optimistic().await?);
            assert_eq!(rival.get(key("b")).await?, None);
            for name in ["a", "b", last] {
                txn.put(key(name), name).await?;
            }
            txn.commit().await?;
            rival.put(key("b"), "lost").await?;
            let error: Error = rival.commit().await.expect_err("a conflict");
            ensure!(format!("{error:?}").contains("write conflict"), "{error:?}");
            rival.rollback().await?;

            let mut txn = client.begin_pessimistic().await?;
            assert_eq!(text(txn.scan(key("").., 10).await?), format!("a=a b=b {last}={last} "));
            assert_eq!(
                text(txn.scan_reverse(key("a")..key("f"), 1).await?),
                if last == "c" { "c=c " } else { "b=b " }
            );
            assert_eq!(txn.batch_get([key("a"), key("n"), key(last)]).await?.count(), 2);
            assert_eq!(txn.get_for_update(key("a")).await?, Some(b"a".to_vec()));
            ensure!(txn.send_heart_beat().await? > 0 && txn.insert(key("b"), "again").await.is_err());
            txn.rollback().await?;
            client.unsafe_destroy_range(key("a")..key("zz")).await?;
        }
    }
    let old = client.current_timestamp().await?;
    ensure!(client.gc(client.current_timestamp().await?).await?);
    let mut snapshot = client.snapshot(old, TransactionOptions::new_optimistic());
    tests::eventually("a refusal below the safe point", super::TIMEOUT, async || {
        ensure!(
            snapshot.scan(key("").., 1).await.is_err_and(|error| format!("{error:?}").contains("safe point"))
        );
        Ok(())
    })
    .await
}

fn optimistic() -> TransactionOptions {
    TransactionOptions::new_optimistic().drop_check(CheckLevel::None)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_with_a_key_that_was_inserted_and_deleted_stays_whole() -> Result<()> {
    let (cluster, own) = divided(1).await?;
    let client = TransactionClient::new(cluster.addresses()).await?;
    for options in [optimistic().use_async_commit(), optimistic()] {
        // The first key is the primary, and the one with a dash is only checked.
        for names in [["a", "b-", "z"], ["a", "h-", "z"], ["b-", "a", "z"]] {
            let mut txn = client.begin_with_options(options.clone()).await?;
            for name in names {
                txn.insert(key(name), "new").await?;
                if name.ends_with('-') {
                    txn.delete(key(name)).await?;
                }
            }
            txn.commit().await?;
            assert_eq!(own.scan_keys(KeyRange::ALL, 9).await?, ["a", "z"], "{names:?}");
            own.batch_delete(["a", "z"]).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cleanup_of_locks_gives_each_asynchronous_commit_its_status() -> Result<()> {
    let (cluster, own) = divided(1).await?;
    let client = TransactionClient::new(cluster.addresses()).await?;
    // The primary has the latest timestamp; there is no secondary; a secondary has no lock.
    for (primary, others, locked) in
        [("a1", &["z1"][..], &["z1", "a1"][..]), ("a2", &[], &["a2"]), ("a3", &["h3", "z3"], &["a3", "z3"])]
    {
        let start_ts = own.timestamp().await?;
        for name in locked {
            get_at(&own, "b", own.timestamp().await?).await?;
            let secondaries = others.iter().map(|other| encode_key(other.as_bytes())).collect();
            step(
                &own,
                TxnCommand::Prewrite(Prewrite {
                    is_async: true,
                    secondaries,
                    ttl_ms: 600_000,
                    ..prewrite(start_ts, name, primary)
                }),
            )
            .await?;
        }
    }
    client.cleanup_locks(.., &client.current_timestamp().await?, ResolveLocksOptions::default()).await?;
    assert_eq!(cluster.json("lock list --older-than 0s", 0).await?["lock_count"], 0);
    assert_eq!(own.scan_keys(KeyRange::ALL, 9).await?, ["a1", "a2", "z1"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_requests_are_taken_whatever_they_replace_or_repeat() -> Result<()> {
    let (cluster, own) = divided(1).await?;
    let client = TransactionClient::new(cluster.addresses()).await?;
    let names = || (0..script::by_tier(90, 900)).map(|at| format!("a{at}"));
    own.batch_put(names().map(|name| (name, vec![7; 100 << 10]))).await?;
    let mut txn = client.begin_with_options(optimistic().use_async_commit().try_one_pc()).await?;
    for name in names() {
        txn.delete(name).await?;
    }
    txn.commit().await?;

    let mut txn = client.begin_with_options(optimistic()).await?;
    for name in ["h".repeat(4_096)].into_iter().chain((0..1_700).map(|at| format!("i{at}"))) {
        txn.put(name, "1").await?;
    }
    txn.commit().await?;
    assert_eq!(own.scan_keys(KeyRange::ALL, 9_999).await?.len(), 1_701);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_range_is_destroyed_only_with_a_bound_and_each_call_is_recorded() -> Result<()> {
    let (cluster, own) = divided(1).await?;
    let client = TransactionClient::new(cluster.addresses()).await?;
    own.batch_put([("a", "1"), ("z", "1")]).await?;
    ensure!(
        client.unsafe_destroy_range(..).await.is_err_and(|error| error.to_string().contains("name a bound"))
    );
    client.unsafe_destroy_range(key("y")..).await?;
    assert_eq!(own.scan_keys(KeyRange::ALL, 9).await?, ["a"]);
    tests::eventually("both calls in the trail", super::TIMEOUT, async || {
        let trail = cluster.sheaf("events --audit", 0).await?.output;
        let has = |words: [&str; 2]| trail.lines().any(|line| words.iter().all(|word| line.contains(word)));
        ensure!(has([r#"from "" to """#, "failed"]) && has([r#"from "y""#, "accepted"]), "{trail}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rollback_in_a_region_asks_the_primary_of_each_lock() -> Result<()> {
    let cluster = super::start(1).await?;
    let client = cluster.client().await?;
    let endpoint =
        Endpoint::new(format!("http://{}", cluster.addresses()[0]))?.user_agent("grpc-go/1.54.0")?;
    let mut store = TikvClient::new(endpoint.connect().await?);
    for (is_batched, [primary, secondary]) in [(false, ["a", "b"]), (true, ["c", "d"])] {
        let start_ts = client.timestamp().await?;
        for key in [primary, secondary] {
            step(
                &client,
                TxnCommand::Prewrite(Prewrite { ttl_ms: 600_000, ..prewrite(start_ts, key, primary) }),
            )
            .await?;
        }
        let (keys, commit_ts) = (vec![encode_key(primary.as_bytes())], client.timestamp().await?);
        step(&client, TxnCommand::Commit(Commit { keys, start_ts, commit_ts })).await?;
        // So a garbage collection goes on after it has met a pessimistic lock with an abandoned primary.
        let context = Some(crate::bad_input::requests::context(&cluster).await?);
        let request = ResolveLockRequest { context, start_version: start_ts.0, ..Default::default() };
        if is_batched {
            let requests = vec![Request { cmd: Some(Cmd::ResolveLock(request)) }];
            let batch = BatchCommandsRequest { requests, request_ids: vec![1], ..Default::default() };
            store.batch_commands(futures::stream::iter([batch])).await?.into_inner().message().await?;
        } else {
            assert_eq!(store.kv_resolve_lock(request).await?.into_inner(), Default::default());
        }
        assert_eq!(cluster.json("lock list --older-than 0s", 0).await?["locks"], serde_json::json!([]));
        assert_eq!(get_at(&client, secondary, commit_ts).await?.as_deref(), Some("dead"));
    }
    Ok(())
}
