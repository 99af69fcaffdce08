//! Restores into clusters of other sizes, of parts, and of keyspaces.

use std::collections::BTreeSet;

use client::{Ttl, core::txn::Cluster as _};
use proto::{kvrpcpb as kv, tikvpb::tikv_client::TikvClient};
use types::{
    memcomparable::encode_key,
    txn::{Commit, Mutation, Prewrite, TxnCommand, TxnOutcome},
};

use super::*;
use crate::transactions::step;

const HOUR: Duration = Duration::from_secs(3_600);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_stores_are_restored_to_one_and_to_five() -> Result<()> {
    let source = filled(3).await?;
    let (client, repository) = (source.client().await?, repository_of(&source));
    client.put(&b"\0\xff"[..], "").await?;
    client.put_with_ttl("mortal", "it", HOUR).await?;
    let created = source.sheaf(&format!("backup create {repository}"), 0).await?.output;
    ensure!(created.contains("2,050 keys") && created.contains("It is consistent as of"), "{created}");
    let again = source.sheaf(&format!("backup create {repository} --per-region"), 0).await?.output;
    ensure!(again.contains("Uploaded 0 B") && again.contains("NOT consistent across regions"), "{again}");
    alone(&format!("backup prune {repository} --keep-last 1 --yes"), 0).await?;

    for stores in [1, 5] {
        let configuration = "region_split_size = '2MiB'\n".to_owned();
        let target = Cluster::start(Options { stores, configuration, ..Options::default() }).await?;
        target.set_balancing(false).await?;
        eventually("every store, and all copies of the first region", TIMEOUT, async || {
            let peer_count =
                target.regions().await?.pop().and_then(|view| view.region).map(|it| it.peers.len());
            let live_count = target.status().await?.stores.iter().filter(|view| view.is_alive).count();
            ensure!((live_count, peer_count) == (stores, Some(stores.min(3))));
            Ok(())
        })
        .await?;
        target.sheaf(&format!("backup restore {repository} --yes"), 0).await?;
        assert_eq!(sum(&target).await?, sum(&source).await?);
        let ttls = (target.client().await?.ttl("mortal").await?, client.ttl("mortal").await?);
        ensure!(
            matches!(ttls, (Ttl::Left(one), Ttl::Left(other)) if one.abs_diff(other) < TIMEOUT / 2 && one <= HOUR),
            "{ttls:?}"
        );
        // Balancing is off, so only the scatter has moved replicas.
        eventually("a copy on every store", TIMEOUT, async || {
            let peers = target
                .regions()
                .await?
                .into_iter()
                .filter_map(|view| view.region)
                .flat_map(|region| region.peers);
            ensure!(peers.map(|peer| peer.store_id).collect::<BTreeSet<_>>().len() == stores);
            Ok(())
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_range_with_keys_is_replaced_only_on_request_and_only_by_a_sound_backup() -> Result<()> {
    let cluster = filled(1).await?;
    let (client, repository) = (cluster.client().await?, repository_of(&cluster));
    cluster.sheaf(&format!("backup create {repository}"), 0).await?;
    client.batch_put([("key-000100", "changed"), ("key-0001-new", "new"), ("key-000200", "outside")]).await?;
    let (changed, restore) =
        (sum(&cluster).await?, format!("backup restore {repository} --prefix key-0001 --yes"));
    ensure!(cluster.sheaf(&restore, 5).await?.error.contains("--replace"));

    let folder = Path::new(&repository);
    fs::rename(folder.join("chunks"), folder.join("hidden"))?;
    ensure!(cluster.sheaf(&format!("{restore} --replace"), 1).await?.error.contains("nothing was done"));
    assert_eq!(sum(&cluster).await?, changed);
    fs::rename(folder.join("hidden"), folder.join("chunks"))?;

    ensure!(cluster.sheaf(&format!("{restore} --replace"), 0).await?.output.contains("Restored 100 keys"));
    let found = client.batch_get(["key-000100", "key-0001-new", "key-000200"]).await?;
    assert_eq!(found, [(key(100), value(100, VALUE_BYTES)), (key(200), "outside".into())]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keyspaces_are_restored_only_into_keyspaces() -> Result<()> {
    let cluster =
        Cluster::start(Options { stores: 1, keys: client::KeyMode::Keyspaces, ..Options::default() }).await?;
    cluster.leader().await?;
    let region_epoch = cluster.first_region().await?.region.context("a region")?.region_epoch;
    let context = Some(kv::Context { region_id: 2, region_epoch, api_version: 2, ..Default::default() });
    let (store, repository) = (TikvClient::new(cluster.channel(0).await?), repository_of(&cluster));
    let put = async |key: &'static str, value: &'static str| {
        let request = kv::RawPutRequest {
            context: context.clone(),
            key: key.into(),
            value: value.into(),
            ..Default::default()
        };
        let answer = store.clone().raw_put(request).await?.into_inner();
        ensure!(answer.region_error.is_none() && answer.error.is_empty(), "{answer:?}");
        Ok(())
    };
    eventually("a write", TIMEOUT, async || put("r\0\0\x01a key of more than eight bytes", "old").await)
        .await?;
    put("r\0\0\x02b", "old").await?;
    cluster.sheaf(&format!("backup create {repository}"), 0).await?;
    for key in ["r\0\0\x01a key of more than eight bytes", "r\0\0\x01new", "r\0\0\x02b"] {
        put(key, "new").await?;
    }
    cluster.sheaf(&format!(r"backup restore {repository} --prefix r\x00\x00\x01 --replace --yes"), 0).await?;
    // The restore has split at the bounds of its range.
    let mut values = Vec::new();
    for start_key in ["r\0\0\0", "r\0\0\x01", "r\0\0\x02"] {
        let region = cluster.client().await?.find_region(encode_key(start_key.as_bytes())).await?;
        let scan = kv::RawScanRequest {
            context: Some(kv::Context { api_version: 2, ..tests::region_context(&region) }),
            start_key: start_key.into(),
            end_key: "s".into(),
            limit: 9,
            ..Default::default()
        };
        values
            .extend(store.clone().raw_scan(scan).await?.into_inner().kvs.into_iter().map(|pair| pair.value));
    }
    assert_eq!(values, ["old", "new"]);

    let refused = start(1).await?.sheaf(&format!("backup restore {repository} --yes"), 5).await?;
    ensure!(refused.error.contains("--keys keyspaces"), "{refused:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_input_is_named() -> Result<()> {
    let (cluster, other) = (start(1).await?, start(1).await?);
    let repository = repository_of(&cluster);
    cluster.sheaf(&format!("backup create {repository}"), 0).await?;
    ensure!(
        other
            .sheaf(&format!("backup create {repository}"), 5)
            .await?
            .error
            .contains("has backups of cluster")
    );
    let endpoint = format!("--s3-endpoint http://{}", tests::free_address()?);
    for (line, code, words) in [
        (format!("list {repository}/none"), 4, "no directory"),
        (format!("show {repository} --id 20200101T000000Z"), 4, "no complete backup"),
        (format!("show {repository} --id yesterday"), 2, "looks like"),
        (format!("prune {repository} --yes"), 2, "--keep-last"),
        (format!("prune {repository} --keep-last 0 --yes"), 2, "--keep-last"),
        (format!("create {repository} --rate 32"), 2, "write a unit"),
        (format!("restore {repository} --from b --to a --yes"), 2, "not before"),
        ("list ftp://vault".to_owned(), 2, "cannot use the scheme ftp://"),
        (format!("list s3://vault/prod {endpoint}"), 2, "no credentials for S3"),
        (format!("list s3://id:hush@vault/prod {endpoint}"), 2, "neither credentials"),
    ] {
        let error = end(spawn(&format!("backup {line}"), &cluster_variable(&cluster))?, code).await?.error;
        ensure!(error.contains(words) && !error.contains("hush"), "{line}: {error}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_committed_key_outside_the_range_outlives_the_restore_of_its_primary() -> Result<()> {
    restore_half_a_transaction(false).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_asynchronous_commit_outlives_the_restore_of_its_secondary() -> Result<()> {
    restore_half_a_transaction(true).await
}

async fn restore_half_a_transaction(is_async: bool) -> Result<()> {
    let cluster =
        Cluster::start(Options { stores: 1, keys: client::KeyMode::Txn, ..Options::default() }).await?;
    let (client, repository) = (cluster.client().await?, repository_of(&cluster));
    client.put("user/a", "saved").await?;
    cluster.sheaf(&format!("backup create {repository}"), 0).await?;

    // The client dies after the commit of its key in the range.
    let ([inside, outside], start_ts) =
        ([b"user/a", b"zoo/aa"].map(|key| encode_key(key)), client.timestamp().await?);
    let mutations = [inside.clone(), outside.clone()].map(|key| Mutation {
        key,
        value: "committed".into(),
        ..Mutation::default()
    });
    let (primary, secondaries) =
        if is_async { (outside, vec![inside.clone()]) } else { (inside.clone(), Vec::new()) };
    let (mutations, ttl_ms) = (mutations.into(), 600_000);
    let prewrite =
        Prewrite { mutations, primary, start_ts, ttl_ms, is_async, secondaries, ..Prewrite::default() };
    step(&client, TxnCommand::Prewrite(prewrite)).await?;
    let commit = Commit { keys: vec![inside], start_ts, commit_ts: client.timestamp().await? };
    assert_eq!(step(&client, TxnCommand::Commit(commit)).await?, TxnOutcome::Done);

    cluster.sheaf(&format!("backup restore {repository} --prefix user/ --replace --yes"), 0).await?;
    assert_eq!(client.get("user/a").await?, Some("saved".into()));
    assert_eq!(client.get("zoo/aa").await?, Some("committed".into()));
    Ok(())
}
