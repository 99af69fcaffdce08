//! Real stores whose disks lose unsynced data, and whose fsync fails or hangs.

use std::{fs, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use check::history::Violation;
use proto::{kvrpcpb as kv, tikvpb::tikv_client::TikvClient};
use tests::{Cluster, Fsync, Load, Options, Tail, Verb, eventually};

use crate::bench::Bench;

const KEYS: u64 = 12;
const CLIENTS: u64 = 8;
const TIMEOUT: Duration = Duration::from_secs(60);

async fn start() -> Result<Cluster> {
    Cluster::start(Options { has_power_supply: true, ..Options::default() }).await
}

/// The state of the data after the power has returned.
#[derive(Debug, PartialEq, Eq)]
enum Aftermath {
    /// Some order of the requests explains all answers.
    Whole,
    /// No order does, because acknowledged writes are lost.
    Lost,
    /// A store reports that its files may lack acknowledged writes, and does not serve.
    Refused,
}

/// Cuts the power under load, and returns the result. Any other result is an error.
async fn lose_power_under_load(fsync: Option<Fsync>) -> Result<Aftermath> {
    let mut cluster = start().await?;
    let load = Load::start(cluster.client().await?, CLIENTS, KEYS);
    load.run_for(500).await?;
    if let Some(fsync) = fsync {
        // If a lying disk lost a split, the client would wait for the routes that it knows.
        cluster.set_balancing(false).await?;
        for at in 0..3 {
            cluster.set_fsync(at, fsync).await?;
        }
    }
    load.run_for(2_000).await?;
    cluster.lose_power(Tail::Missing)?;
    // The clients first read the acknowledged writes, before new writes can hide a loss.
    load.set_read_only(true);
    (0..3).try_for_each(|at| cluster.spawn(at))?;
    let goal = load.done() + 500;
    let mut refused = None;
    eventually("the load to go on, or a store to end", TIMEOUT, async || {
        for at in 0..3 {
            if refused.is_none() && cluster.try_wait(at)?.is_some() {
                refused = Some(at);
            }
        }
        ensure!(refused.is_some() || load.done() >= goal, "neither goes on nor refuses");
        Ok(())
    })
    .await?;
    if let Some(at) = refused {
        let log = cluster.log(at);
        // The store's own files may show the loss, or another store remembers its writes. If a slow run has flushed the log,
        // nothing is left of it: the old files are deleted, and the new ones were never durable.
        let causes = [
            "writes that this store acknowledged may be lost",
            "knows of later writes of this store",
            "belongs to no store",
        ];
        ensure!(causes.iter().any(|cause| log.contains(cause)), "store {at} ended: {log}");
        return Ok(Aftermath::Refused);
    }
    load.set_read_only(false);
    load.run_for(500).await?;
    match load.finish().await {
        Ok(tally) => {
            println!("{tally:?}");
            Ok(Aftermath::Whole)
        }
        Err(error) => match error.downcast_ref::<Violation>() {
            Some(Violation::NotLinearizable(_)) => Ok(Aftermath::Lost),
            Some(Violation::Undecided { .. }) | None => Err(error),
        },
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_acknowledged_survives_a_power_loss_of_every_store() -> Result<()> {
    assert_eq!(lose_power_under_load(None).await?, Aftermath::Whole);
    Ok(())
}

/// Under this load, followers hold committed entries that they have not applied, and have not heard of the last commits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn puts_over_many_regions_survive_a_kill_and_a_power_loss() -> Result<()> {
    let mut cluster = start().await?;
    let (region_count, concurrency) = script::by_tier((32, 32), (1_000, 512));
    let load = format!("put --keys 100k --regions {region_count} --concurrency {concurrency}");
    let flags = "--verify --duration 1h --errors-max 100% --yes";
    let mut bench = Bench::start(&format!("{load} {flags} --addr {}", cluster.addresses().join(",")))?;
    bench.prints_second(true).await?;
    cluster.kill(0)?;
    // The first line may be of a second that began before the kill.
    bench.prints_second(true).await?;
    bench.prints_second(true).await?;
    cluster.spawn(0)?;
    cluster.store_id(0).await?;
    bench.prints_second(true).await?;
    cluster.lose_power(Tail::Missing)?;
    bench.prints_second(false).await?;
    (0..3).try_for_each(|at| cluster.spawn(at))?;
    bench.prints_second(true).await?;
    bench.end_verified().await
}

/// Returns the length of a store's write-ahead log.
fn log_len(cluster: &Cluster, at: usize) -> Result<u64> {
    let mut len = 0;
    for file in fs::read_dir(cluster.data_dir(at).join("log"))? {
        let file = file?;
        if file.path().extension().is_some_and(|ending| ending == "log") {
            len += file.metadata()?.len();
        }
    }
    Ok(len)
}

/// A file system may know the new length of the log before it has stored the blocks. The written bytes are zeros, too,
/// so that a block does not show whether it was stored.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_whose_last_blocks_read_as_zeros_keeps_no_store_from_starting() -> Result<()> {
    const VALUE_LEN: usize = 200_000;
    let mut cluster = start().await?;
    cluster.set_balancing(false).await?;
    let client = cluster.client().await?;
    for round in 0..3_u8 {
        client.put("acknowledged", vec![round]).await?;
        // Placement writes after each restart. If its sync hung first, the put would never reach a file.
        let before = (0..3).map(|at| log_len(&cluster, at)).collect::<Result<Vec<_>>>()?;
        for at in 0..3 {
            cluster.set_fsync(at, Fsync::HangsAfterLargeWrite).await?;
        }
        let pending = client.put("unfinished", vec![0; VALUE_LEN]);
        let is_written = eventually("the write to be on its way to every disk", TIMEOUT, async || {
            for (at, len) in before.iter().enumerate() {
                let is_there = log_len(&cluster, at)? >= len + VALUE_LEN as u64;
                ensure!(is_there, "store {at} has not written it");
            }
            Ok(())
        });
        tokio::select! {
            Ok(()) = pending => bail!("it is acknowledged though no disk has it"),
            result = is_written => result?,
        }
        cluster.lose_power(Tail::Zeros)?;
        (0..3).try_for_each(|at| cluster.spawn(at))?;
        eventually("the stores to serve what was acknowledged", TIMEOUT, async || {
            let value = client.get("acknowledged").await?;
            ensure!(value.as_deref() == Some(&[round][..]), "{value:?} in round {round}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Proves that the test above can fail. Without fsync it does, and only because acknowledged writes are lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_fsync_a_power_loss_takes_what_was_acknowledged() -> Result<()> {
    let aftermath = lose_power_under_load(Some(Fsync::Lies)).await?;
    println!("{aftermath:?}");
    assert!(matches!(aftermath, Aftermath::Lost | Aftermath::Refused), "{aftermath:?}");
    Ok(())
}

/// After a failed fsync a store does not know the state of its disk, so it stops. The others continue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_fsync_stops_the_store_with_a_message() -> Result<()> {
    let mut cluster = start().await?;
    let load = Load::start(cluster.client().await?, CLIENTS, KEYS);
    load.run_for(500).await?;
    let leader = cluster.leader().await?;
    cluster.set_fsync(leader, Fsync::Fails).await?;
    assert_eq!(cluster.wait(leader)?.code(), Some(1));
    let log = cluster.log(leader);
    for words in ["the store cannot continue", "Input/output error", "hint:", "keep this data directory"] {
        assert!(log.contains(words), "{words} is missing in {log}");
    }
    load.run_for(500).await?;
    // The disk works again without any repair.
    cluster.spawn(leader)?;
    load.run_for(500).await?;
    println!("{:?}", load.finish().await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_fails_keeps_to_its_json_log() -> Result<()> {
    let configuration = "log_format = \"json\"".to_owned();
    let options = Options { stores: 1, has_power_supply: true, configuration, ..Options::default() };
    let mut cluster = Cluster::start(options).await?;

    // A second store fails at its start, because the first one has the port. No filter hides that.
    let (address, folder) = (&cluster.addresses()[0], tempfile::tempdir()?);
    let line = format!(
        "start --single --log-format json --set log_filter=off --addr {address} --data-dir {}",
        folder.path().display()
    );
    let refused = Verb::run(&line.split(' ').collect::<Vec<_>>()).await?;
    assert_eq!(refused.code, Some(1));
    let line = line_with_hint(&refused.error)?;
    assert_eq!(line["message"], format!("listen on {address}"));
    assert!(line["cause"].to_string().contains("in use"), "{line}");

    let client = cluster.client().await?;
    cluster.set_fsync(0, Fsync::Fails).await?;
    let writing = tokio::spawn(async move { client.put("key", "value").await });
    assert_eq!(cluster.wait(0)?.code(), Some(1));
    writing.abort();
    let line = line_with_hint(&cluster.log(0))?;
    assert!(line["message"].to_string().contains("Input/output error"), "{line}");
    assert!(line["hint"].to_string().contains("keep this data directory"), "{line}");
    Ok(())
}

/// Checks that every line of a log is JSON, and returns the error that has a hint.
fn line_with_hint(log: &str) -> Result<serde_json::Value> {
    let parse = |line| serde_json::from_str(line).with_context(|| format!("{line:?} is not JSON"));
    let lines = log.lines().map(parse).collect::<Result<Vec<serde_json::Value>>>()?;
    let found = lines.into_iter().find(|line| line["level"] == "ERROR" && line["hint"].is_string());
    found.with_context(|| format!("no error has a hint in {log}"))
}

/// The leader counts its own vote only for entries on its own disk. The other two stores are a majority without it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_entry_commits_while_the_leaders_fsync_hangs() -> Result<()> {
    let cluster = start().await?;
    let leader_at = cluster.leader().await?;
    let route = cluster.first_region().await?;
    let (region, leader) = (route.region.context("a region")?, route.leader.context("a leader")?);
    let context = |peer| kv::Context {
        region_id: region.id,
        region_epoch: region.region_epoch,
        peer: Some(peer),
        ..kv::Context::default()
    };
    cluster.set_fsync(leader_at, Fsync::Hangs).await?;
    let put = kv::RawPutRequest {
        context: Some(context(leader)),
        key: "k".into(),
        value: "v".into(),
        ..kv::RawPutRequest::default()
    };
    let mut client = TikvClient::new(cluster.channel(leader_at).await?);
    let put = tokio::spawn(async move { client.raw_put(put).await });

    // A follower answers with the committed value.
    let follower =
        *region.peers.iter().find(|peer| peer.store_id != leader.store_id).context("a follower")?;
    let get = kv::RawGetRequest {
        context: Some(kv::Context { replica_read: true, ..context(follower) }),
        key: "k".into(),
        ..kv::RawGetRequest::default()
    };
    let mut answered = 0;
    eventually("the entry to commit", TIMEOUT, async || {
        for at in (0..3).filter(|at| *at != leader_at) {
            let mut client = TikvClient::new(cluster.channel(at).await?);
            let answer = client.raw_get(get.clone()).await?.into_inner();
            if answer.region_error.is_none() {
                answered += 1;
                ensure!(answer.value == "v", "it is not committed yet");
                return Ok(());
            }
        }
        anyhow::bail!("no follower answers")
    })
    .await?;
    assert!(answered > 0 && !put.is_finished(), "the leader's disk still hangs");
    cluster.set_fsync(leader_at, Fsync::GoesOn).await?;
    let done = put.await??.into_inner();
    assert_eq!(done, kv::RawPutResponse::default());
    Ok(())
}
