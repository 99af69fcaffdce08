//! The deletion of ranges: of empty ones, and of those on which transactions depend.

use anyhow::{Context, Result, ensure};
use client::{
    Client, KeyRange,
    core::txn::{self, Cluster as _},
};
use proto::{
    admin::{VitalsRequest, inspect_client::InspectClient},
    kvrpcpb::UnsafeDestroyRangeRequest,
    tikvpb::tikv_client::TikvClient,
};
use types::{
    memcomparable::encode_key,
    txn::{Commit, Prewrite, TxnCommand, TxnOutcome},
};

use super::{divided, get_at, prewrite, start, step};

async fn destroy_a(client: &Client) -> Result<()> {
    Ok(txn::destroy(client, KeyRange::new(encode_key(b"a"), encode_key(b"b"))).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_that_is_repeated_after_a_deletion_gets_its_first_answer() -> Result<()> {
    let cluster = start(1).await?;
    let client = cluster.client().await?;
    // More keys than one command keeps.
    client.batch_put((0..10_000).map(|n| (format!("a{n}"), "v"))).await?;
    let commit = TxnCommand::Prewrite(Prewrite {
        is_one_phase: true,
        ..prewrite(client.timestamp().await?, "az", "az")
    });
    let first = step(&client, commit.clone()).await?;
    assert!(matches!(first, TxnOutcome::Prewritten { commit_ts, .. } if !commit_ts.is_zero()), "{first:?}");
    tokio::try_join!(destroy_a(&client), destroy_a(&client))?;
    assert_eq!(step(&client, commit).await?, first);
    assert_eq!(client.get("az").await?, None);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_takes_no_other_keys_from_the_transactions_of_dead_clients() -> Result<()> {
    let (_cluster, client) = divided(1).await?;
    let (start_ts, async_ts) = (client.timestamp().await?, client.timestamp().await?);
    // The first has committed its primary in the range. The second is committed by its locks, of which one lies there.
    for key in ["a1", "x"] {
        step(&client, TxnCommand::Prewrite(Prewrite { ttl_ms: 3_000, ..prewrite(start_ts, key, "a1") }))
            .await?;
    }
    let commit = Commit { keys: vec![encode_key(b"a1")], start_ts, commit_ts: client.timestamp().await? };
    assert_eq!(step(&client, TxnCommand::Commit(commit.clone())).await?, TxnOutcome::Done);
    for (key, secondaries) in [("a2", Vec::new()), ("y", vec![encode_key(b"a2")])] {
        let request = Prewrite { is_async: true, secondaries, ttl_ms: 3_000, ..prewrite(async_ts, key, "y") };
        ensure!(step(&client, TxnCommand::Prewrite(request)).await?.first_error().is_none());
    }
    destroy_a(&client).await?;
    assert_eq!(step(&client, TxnCommand::Commit(commit)).await?, TxnOutcome::Done);
    let now = client.timestamp().await?;
    for (key, value) in [("a1", None), ("a2", None), ("x", Some("dead")), ("y", Some("dead"))] {
        assert_eq!(get_at(&client, key, now).await?.as_deref(), value, "{key}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_versions_are_destroyed_and_an_empty_range_costs_no_entry() -> Result<()> {
    let cluster = start(1).await?;
    let (client, channel) = (cluster.client().await?, cluster.channel(0).await?);
    let destroy = async || {
        let request = UnsafeDestroyRangeRequest { context: None, start_key: "a".into(), end_key: "c".into() };
        let answer = TikvClient::new(channel.clone()).unsafe_destroy_range(request).await?.into_inner();
        ensure!(answer.error.is_empty(), "{answer:?}");
        Ok(())
    };
    let applied_index = async || {
        let request = VitalsRequest { region_id: 2, ..VitalsRequest::default() };
        InspectClient::new(channel.clone())
            .get_vitals(request)
            .await?
            .into_inner()
            .applied_index
            .context("no replica")
    };
    client.batch_put([("b", "old"), ("c", "outside")]).await?;
    let ts = client.timestamp().await?;
    client.delete("b").await?;
    assert_eq!(get_at(&client, "b", ts).await?.as_deref(), Some("old"));
    destroy().await?;
    assert_eq!(get_at(&client, "b", ts).await?, None);

    let before = applied_index().await?;
    for _ in 0..40 {
        destroy().await?;
    }
    // Background jobs make entries too.
    let entry_count = applied_index().await? - before;
    ensure!(entry_count < 20, "{entry_count} entries");
    Ok(())
}
