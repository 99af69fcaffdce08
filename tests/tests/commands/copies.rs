//! `key copy` and `key compare` between two clusters of Sheaf, of which one also stands in for TiKV. `deployments` has etcd.

use client::{KeyMode, KeyRange, TxnOptions, TxnResult};
use serde_json::json;
use tests::Options;

use super::*;

async fn pair_of(keys: KeyMode) -> Result<(Cluster, Cluster)> {
    let start = || Cluster::start(Options { stores: 1, keys, ..Options::default() });
    try_join(start(), start()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_resumes_after_a_kill_and_a_comparison_names_each_difference() -> Result<()> {
    let (source, target) = pair_of(KeyMode::Raw).await?;
    let (theirs, own) = (source.client().await?, target.client().await?);
    theirs.batch_put((0..3_000).map(|number| (format!("a/{number:04}"), "x".repeat(1_000)))).await?;
    source.sheaf("key put a/brief 1 --ttl 1h --yes", 0).await?;
    own.put("b", "own").await?;
    target.split_at(&["a/0100", "a/0100x", "a/2000"]).await?;
    let before = theirs.checksum(KeyRange::ALL).await?;
    let flags = format!("--source {} --prefix a/ --system tikv --source-keys raw-ttl", source.addresses()[0]);
    let slow = Running::start(&target, &format!("key copy {flags} --rate 64KiB --yes"))?;
    eventually("a key", END_TIMEOUT, async || own.get("a/0000").await?.map(drop).context("it is missing"))
        .await?;
    drop(slow);
    target.sheaf(&format!("key compare {flags}"), 11).await?;
    target.sheaf(&format!("key copy {flags} --yes"), 5).await?;
    let copied = target.sheaf(&format!("key copy {flags} --replace --yes"), 0).await?.output;
    ensure!(copied.contains("Copied 3,001 keys") && !copied.contains("written 3,001"), "{copied}");
    target.sheaf(&format!("key compare {flags}"), 0).await?;

    own.batch_put([("a/0007", "y"), ("a/brief", "1"), ("a/more", "1")]).await?;
    own.delete("a/2999").await?;
    let differing = target.json(&format!("key compare {flags}"), 11).await?;
    let named =
        Vec::from_iter(tests::items(&differing["keys"]).iter().map(|it| [&it["key"], &it["difference"]]));
    assert_eq!(
        json!(named),
        json!([["a/0007", "value"], ["a/2999", "missing"], ["a/brief", "ttl"], ["a/more", "extra"]])
    );
    ensure!(
        target
            .sheaf(&format!("key copy {flags} --replace --yes"), 0)
            .await?
            .output
            .contains("written 3, and deleted 1")
    );
    assert_eq!((theirs.checksum(KeyRange::ALL).await?, own.get("b").await?), (before, Some("own".into())));
    source.sheaf(&format!("key copy {flags} --replace --yes"), 5).await?;
    target.sheaf(&format!("key copy {flags} --replace --follow --yes"), 2).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactional_keys_come_from_one_snapshot() -> Result<()> {
    let (source, target) = pair_of(KeyMode::Txn).await?;
    let (theirs, own) = (source.client().await?, target.client().await?);
    theirs.batch_put((0..500).map(|number| (format!("m{number:03}"), "x".repeat(1_000)))).await?;
    let write = async |number: u64| {
        let both = theirs.transact(TxnOptions::default(), async |txn| -> TxnResult<()> {
            txn.put("a", number.to_string());
            txn.put("z", number.to_string());
            Ok(())
        });
        Box::pin(both).await
    };
    write(0).await?;
    let line = format!(
        "key copy --source {} --system tikv --source-keys txn --rate 128KiB --yes",
        source.addresses()[0]
    );
    let writes = async {
        for number in 1.. {
            write(number).await?;
        }
        anyhow::Ok(())
    };
    tokio::select! { failed = writes => failed?, copied = target.sheaf(&line, 0) => drop(copied?) }
    let first = own.get("a").await?;
    ensure!(first.is_some() && first == own.get("z").await? && first != theirs.get("a").await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_follows_sheaf_through_a_restart_and_shows_its_lag() -> Result<()> {
    let (mut source, target) = pair_of(KeyMode::Raw).await?;
    let theirs = source.client().await?;
    theirs.batch_put([("a", "1"), ("b/1", "1"), ("c", "1")]).await?;
    let flags = format!("--source {} --system sheaf", source.addresses()[0]);
    source.sheaf("feed create all --yes", 0).await?;
    let copy = Running::start(&target, &format!("key copy {flags} --follow --yes"))?;
    copy.prints(|line| line.starts_with("following, ") && line.ends_with(" behind")).await?;
    source.kill(0)?;
    source.resume(0).await?;
    for line in ["put d 1 --ttl 1h", "delete a", "delete --prefix b/"] {
        source.sheaf(&format!("key {line} --yes"), 0).await?;
    }
    let compare = async || target.sheaf(&format!("key compare {flags}"), 0).await.map(drop);
    eventually("the changes", END_TIMEOUT, compare).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ttl_that_a_later_change_loses_among_transactions_is_reported() -> Result<()> {
    let start = |keys| Cluster::start(Options { stores: 1, keys, ..Options::default() });
    let (source, target) = try_join(start(KeyMode::Raw), start(KeyMode::Txn)).await?;
    let flags = format!("--source {} --system sheaf", source.addresses()[0]);
    for line in ["feed create all --yes", "key put a 1 --yes"] {
        source.sheaf(line, 0).await?;
    }
    let copy = Running::start(&target, &format!("key copy {flags} --follow --yes"))?;
    copy.prints(|line| line.starts_with("following, ")).await?;
    source.sheaf("key put b 1 --ttl 1h --yes", 0).await?;
    copy.prints(|line| line.starts_with("WARNING: keys with a TTL")).await?;
    let said = target.sheaf(&format!("key compare {flags}"), 11).await?.output;
    ensure!(said.contains("differ in 1 key") && said.contains("ttl"), "{said}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_followed_change_keeps_its_ttl_although_the_clocks_differ() -> Result<()> {
    let options = || Options { stores: 1, ..Options::default() };
    let (mut machines, target) =
        (tests::FaultyMachines::start(options()).await?, Cluster::start(options()).await?);
    machines.restart_ahead(0, 3_600)?;
    let source = &machines.cluster;
    source.ready(0).await?;
    for line in ["feed create all --yes", "key put a 1 --yes"] {
        source.sheaf(line, 0).await?;
    }
    let flags = format!("--source {} --system sheaf", source.addresses()[0]);
    let copy = Running::start(&target, &format!("key copy {flags} --follow --yes"))?;
    copy.prints(|line| line.starts_with("following, ")).await?;
    source.sheaf("key put b 1 --ttl 30m --yes", 0).await?;
    eventually("the change", END_TIMEOUT, async || {
        target.sheaf(&format!("key compare {flags}"), 0).await.map(drop)
    })
    .await
}
