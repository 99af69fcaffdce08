//! A store sizes itself by the limits of its process, and works with several threads of each kind.

use std::{fs, time::Duration};

use anyhow::{Context, Result, ensure};
use client::{Cause, core::RegionError};
use futures::future::try_join_all;
use proto::{
    kvrpcpb::{KeyRange, RawBatchScanRequest},
    tikvpb::tikv_client::TikvClient,
};
use tests::{Cluster, Container, Load, Options};
use tokio::{process::Command, time::timeout};

#[tokio::test]
async fn the_check_prints_the_values_that_follow_from_the_limits() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -n 4000 && exec \"$@\"", "sh"]).arg(tests::binary()?);
    command.args([
        "start",
        "--check",
        "--single",
        "--set",
        "stores_per_machine=64",
        "--set",
        "read_workers=3",
        "--data-dir",
    ]);
    let ended = command.arg(folder.path().join("data")).output().await?;
    let printed = String::from_utf8(ended.stdout)?;
    for words in [
        "and 4,000 open files:\n",
        "open_files_max = 250\n",
        "read_workers = 3 (given)\n",
        "raft_workers = 1\n",
    ] {
        assert!(printed.contains(words), "{words:?} in {printed}{}", String::from_utf8_lossy(&ended.stderr));
    }
    Ok(())
}

#[tokio::test]
async fn the_allocator_keeps_free_pages_as_the_sizes_allow_unless_the_operator_has_chosen() -> Result<()> {
    let folder = tempfile::tempdir()?;
    for (cache, chosen, delay) in
        [("64MiB", None, "10"), ("256MiB", None, "1000"), ("2GiB", None, "30000"), ("2GiB", Some("7"), "7")]
    {
        let mut command = Command::new(tests::binary()?);
        command.args(["start", "--check", "--single", "--data-dir"]).arg(folder.path().join("data"));
        command.env("SHEAF_MEMORY_LIMIT", "128MiB").env("SHEAF_BLOCK_CACHE_SIZE", cache);
        // The allocator then prints its options as each process starts.
        command.env("MIMALLOC_VERBOSE", "1").env_remove("MIMALLOC_PURGE_DELAY");
        let ended = command.envs(chosen.map(|it| ("MIMALLOC_PURGE_DELAY", it))).output().await?;
        let options = String::from_utf8(ended.stderr)?;
        assert!(ended.status.success(), "{options}");
        let in_force =
            options.rsplit_once("'purge_delay': ").and_then(|(_, rest)| rest.split_whitespace().next());
        assert_eq!(in_force, Some(delay), "{options}");
    }
    Ok(())
}

#[tokio::test]
async fn a_store_starts_through_the_dynamic_loader() -> Result<()> {
    let (folder, maps) = (tempfile::tempdir()?, fs::read_to_string("/proc/self/maps")?);
    let loader = maps.split_whitespace().find(|word| word.contains("/ld-")).context("find the loader")?;
    let mut command = Command::new(loader);
    command.arg(tests::binary()?).args(["start", "--check", "--single", "--data-dir"]);
    let ended = command.arg(folder.path().join("data")).env_remove("MIMALLOC_PURGE_DELAY").output().await?;
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_workers_of_each_kind_lose_nothing_in_splits_merges_and_kills() -> Result<()> {
    let keys = ["runtime_threads", "raft_workers", "apply_workers", "read_workers", "compaction_threads"];
    let configuration =
        keys.map(|key| format!("{key} = 3\n")).concat() + "kv_memtable_size = '1MiB'\nflush_size = '1MiB'\n";
    let mut cluster = Cluster::start(Options { configuration, ..Options::default() }).await?;
    cluster.settle(3).await?;
    assert!(cluster.log(0).contains("raft_workers = 3 (given)"), "{}", cluster.log(0));
    let names = fs::read_dir(format!("/proc/{}/task", cluster.pid(0)?))?
        .flatten()
        .flat_map(|it| fs::read_to_string(it.path().join("comm")));
    assert_eq!(
        names.filter(|name| name.starts_with("rocksdb:high")).count(),
        2,
        "each engine has a thread for its flushes"
    );

    let (client, load) = (cluster.client().await?, Load::start(cluster.client().await?, 8, 90));
    for at in 0..3 {
        load.run_for(500).await?;
        client.split((1..9).map(|digit| format!("key-{digit}{at}"))).await?;
        // These values make flushes, and so compactions.
        client.batch_put((0..64).map(|number| (format!("large-{number}"), vec![number; 64 << 10]))).await?;
        crate::protocol::merge_at(&cluster, &[format!("key-4{at}")]).await?;
        cluster.kill(at)?;
        load.run_for(500).await?;
        cluster.spawn(at)?;
        cluster.whole(3).await?;
    }
    load.finish().await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_stays_within_its_container_while_it_catches_up_fills_its_cache_and_answers_large_reads()
-> Result<()> {
    let all = [(512, 96), (512, 2), (1_024, 96), (4_096, 96)];
    for (mebibytes, cores) in script::by_tier(&all[..1], &all[..]) {
        let container = Container::new(mebibytes << 20, *cores)?;
        let mut cluster = Cluster::start(container.options()).await?;
        cluster.settle(3).await?;
        let client = cluster.client().await?;
        client.batch_put((0..7_000).map(|number| (format!("a{number:04}"), ""))).await?;
        client.split((0..16).map(|part| format!("key-{part:02}"))).await?;
        cluster.whole(3).await?;
        cluster.kill(2)?;
        // Each round writes a mebibyte.
        for round in 0..script::by_tier(mebibytes / 4, *mebibytes) {
            let pair = |part| {
                (format!("key-{part:02}-{round:04}"), crate::disks::value(round * 16 + part, 64 << 10))
            };
            client.batch_put((0..16).map(pair)).await?;
        }
        for at in 0..2 {
            ensure!(cluster.status_bytes(at, "VmHWM:")? < mebibytes << 20, "store {at} under writes");
            cluster.kill(at)?;
        }
        (0..3).try_for_each(|at| cluster.spawn(at))?;
        cluster.whole(3).await?;
        // Together the answers exceed `memory_limit`, so some scans are told "busy" for as long as the others take.
        let scan = async |part| {
            let range = client::KeyRange::with_prefix(format!("key-{part:02}").as_bytes());
            loop {
                match client.scan(range.clone(), 10_000).await {
                    Err(error) if matches!(error.cause(), Cause::Region(RegionError::Busy { .. })) => {}
                    answer => return answer.map(drop),
                }
            }
        };
        timeout(Duration::from_secs(300), try_join_all((0..16).map(scan))).await??;
        let region = client.find_region("a").await?;
        let request = RawBatchScanRequest {
            context: Some(tests::region_context(&region)),
            ranges: vec![KeyRange { start_key: "a".into(), end_key: "b".into() }; 1_000],
            each_limit: 7_000,
            key_only: true,
            ..RawBatchScanRequest::default()
        };
        let mut leader = TikvClient::new(cluster.channel(cluster.leader_of(region.id.0).await?).await?);
        let refusal =
            leader.raw_batch_scan(request).await?.into_inner().region_error.context("it is answered")?;
        ensure!(refusal.server_is_busy.is_none() && refusal.message.contains("fewer"), "{refusal:?}");
        let peak = cluster.peak_memory_bytes()? >> 20;
        println!("with {cores} cores a store peaks at {peak} of {mebibytes} MiB");
        ensure!(peak < *mebibytes);
    }
    Ok(())
}
