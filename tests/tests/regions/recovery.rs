//! Two of three stores are lost for good.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use tests::{Cluster, Options, eventually};

const TIMEOUT: Duration = Duration::from_secs(120);

/// The number of writes by which the log of one region is longer than the others.
const EXTRA_WRITES: u64 = 50;

const REFUSED: i32 = 5;
const TIMED_OUT: i32 = 7;
const UNAVAILABLE: i32 = 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_store_recovers_a_thousand_regions() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.whole(3).await?;
    let keys: Vec<String> = (0..1_000).map(|number| format!("key-{number:04}")).collect();
    cluster.split_at(&keys[1..]).await?;
    cluster.sheaf("feed create some --prefix key-05 --yes", 0).await?;
    let mut watch = cluster.client().await?.watch(client::KeyRange::with_prefix(b"key-05"), None);
    let cursor = watch.next().await?.cursor;
    drop(watch);
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("plan.json").display().to_string();
    let (plan, apply) = (format!("recover plan --out {file}"), format!("recover apply {file} --yes"));
    refused(&cluster, &format!("{plan} --lost 1,2"), "is alive").await?;
    let survivor = cluster.store_id(2).await?;
    cluster.kill(0)?;
    refused(&cluster, &plan, "still has a majority").await?;
    // Both remaining stores have to take these writes.
    let client = cluster.client().await?;
    client.batch_put(keys.iter().map(|key| (key.clone(), "before"))).await?;
    for _ in 0..EXTRA_WRITES {
        client.put("key-0500", "before").await?;
    }
    cluster.kill(1)?;
    cluster.sheaf("recover verify", UNAVAILABLE).await?;
    eventually("ten seconds of silence", TIMEOUT, async || cluster.sheaf(&plan, 0).await.map(drop)).await?;
    let shown = cluster.sheaf(&format!("recover show {file}"), 0).await?;
    check_shown(&shown.output, survivor)?;

    let written = fs::read_to_string(&file)?;
    fs::write(&file, written.replace("key-0500", "key-0501"))?;
    refused(&cluster, &apply, "was edited").await?;
    fs::write(&file, written)?;
    refused(&Cluster::start(Options { stores: 1, ..Options::default() }).await?, &apply, "belong to cluster")
        .await?;

    let began = Instant::now();
    // The pauses between the first steps alone take longer.
    cluster.sheaf(&format!("{apply} --timeout 300ms"), TIMED_OUT).await?;
    cluster.sheaf(&apply, 0).await?;
    cluster.sheaf("recover verify", 0).await?;
    println!("1,000 regions are recovered after {:.1?}", began.elapsed());
    let client = cluster.client().await?;
    let resumed = client.watch(client::KeyRange::with_prefix(b"key-05"), Some(cursor)).next().await;
    ensure!(
        matches!(resumed, Err(client::WatchError::FellBehind(_))),
        "history may have gone back: {resumed:?}"
    );
    for key in &keys {
        ensure!(client.get(key.clone()).await?.is_some_and(|value| value == "before"), "{key} is lost");
    }
    client.batch_put(keys.iter().map(|key| (key.clone(), "after"))).await?;

    // Together, the lost stores would be a majority of their old regions.
    cluster.spawn(0)?;
    cluster.spawn(1)?;
    for at in [0, 1] {
        eventually("a lost store to end", TIMEOUT, async || {
            cluster.try_wait(at)?.map(drop).context("it runs")
        })
        .await?;
    }
    cluster.sheaf("recover verify", 0).await.map(drop)
}

/// One store fails, it is replaced, and then the other two fail. The first returns with the only replica of placement.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_that_placement_never_knew_keeps_its_writes_and_its_id() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.whole(3).await?;
    cluster.set_balancing(false).await?;
    let lost = [cluster.store_id(0).await?, cluster.store_id(1).await?];
    cluster.client().await?.put("k", "old").await?;
    cluster.kill(2)?;
    let client = cluster.client().await?;
    eventually("a write", TIMEOUT, async || Ok(client.put("k", "new").await?)).await?;
    let (fourth, mut fourth_id) = (cluster.add_store()?, 0);
    eventually("the fourth store to have the region", TIMEOUT, async || {
        fourth_id = cluster.store_id(fourth).await?;
        cluster.move_peers(2, &[lost[0], lost[1], fourth_id]).await.map(drop)
    })
    .await?;
    eventually("the snapshot", TIMEOUT, async || {
        let peers = cluster.region(2).await?.0.peers;
        ensure!(peers.len() == 3 && peers.iter().any(|peer| peer.store_id == fourth_id), "{peers:?}");
        Ok(())
    })
    .await?;
    cluster.kill(0)?;
    cluster.kill(1)?;
    cluster.spawn(2)?;

    let (file, address) = (cluster.folder().join("plan.json").display().to_string(), &cluster.addresses()[2]);
    let call = |words: &[&str]| Cluster::run_well(&[&["recover"], words, &["--addr", address]].concat());
    eventually("ten seconds of silence", TIMEOUT, async || call(&["plan", "--out", &file])).await?;
    call(&["apply", &file, "--yes"])?;
    call(&["verify"])?;
    ensure!(cluster.client().await?.get("k").await?.is_some_and(|value| value == "new"));
    let fifth = cluster.add_store()?;
    eventually("a new id", TIMEOUT, async || {
        ensure!(cluster.store_id(fifth).await? > fourth_id && cluster.store_id(fourth).await? == fourth_id);
        Ok(())
    })
    .await
}

/// Checks that `recover show` names the survivor of a region, the end of its log, and the writes that may be lost.
fn check_shown(text: &str, survivor: u64) -> Result<()> {
    ensure!(text.contains("1,001 regions") && text.contains("even if they were acknowledged"), "{text}");
    let last_index = |keys: &str| -> Result<u64> {
        let (_, row) = text.lines().find_map(|line| line.split_once(keys)).context("the region has a row")?;
        let words: Vec<_> = row.split_whitespace().collect();
        let ["store", store, term, index, "writes", "of", "the", "last", _, ..] = words[..] else {
            bail!("the row of {keys} ends with {row}")
        };
        ensure!(store.parse() == Ok(survivor) && term.parse::<u64>()? > 0, "{row}");
        Ok(index.parse()?)
    };
    let (long, short) =
        (last_index(r#""key-0500" to "key-0501""#)?, last_index(r#""key-0501" to "key-0502""#)?);
    // Each election adds an entry, too.
    ensure!(long > EXTRA_WRITES && long > short + EXTRA_WRITES / 2, "the logs end at {long} and {short}");
    Ok(())
}

/// Waits until a command is refused for this reason. Another one may come first, for ten seconds after a store's death.
async fn refused(cluster: &Cluster, line: &str, reason: &str) -> Result<()> {
    eventually(line, TIMEOUT, async || {
        let ended = cluster.sheaf(line, REFUSED).await?;
        ensure!(ended.error.contains(reason), "{ended:?}");
        Ok(())
    })
    .await
}
