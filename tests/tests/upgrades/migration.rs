//! The migration from the formats 1 to 3, when it is refused, interrupted or late.

use std::{
    collections::BTreeMap,
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};
use client::KeyRange;
use engine::LogEngine;
use engine_rocks::RocksLog;
use proto::raft::Hello;
use tests::{Cluster, Golden, Load, Options};

use super::{REFUSED, finalize_with_kills, format_of, golden::compare_keys, hold_format};
use crate::{access::squat, disks::await_soundness};

const MIGRATED: &str = "migrated the data directory from cluster version";

fn open_log(cluster: &Cluster, at: usize) -> Result<RocksLog> {
    Ok(RocksLog::open(&cluster.data_dir(at).join("log"), &engine_rocks::Options::default())?)
}

fn files_in(folder: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.into_iter().filter(|path| path.is_file()).map(|path| Ok((path.clone(), fs::read(path)?))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn beside_a_running_old_store_nothing_is_migrated_and_no_new_store_joins() -> Result<()> {
    let mut cluster = Cluster::prepare(Options::default())?;
    Golden::extract("format-3-raw", &cluster)?;
    let stored = |cluster: &Cluster| {
        let log = open_log(cluster, 0)?;
        let data = files_in(&cluster.data_dir(0).join("kv"))?;
        anyhow::Ok((log.ident()?, log.local_rows()?, format_of(cluster, 0)?, data))
    };
    let before = stored(&cluster)?;
    let cluster_id = before.0.map_or(0, |ident| ident.cluster_id.0);
    // It is the last release, whose cluster was never finalized.
    let old =
        Hello { cluster_id, store_id: 3, cluster_version: 3, cluster_version_max: 4, ..Hello::default() };
    // At first it is paused: the kernel accepts connections, and nobody answers.
    let paused = TcpListener::bind(&cluster.addresses()[2])?;
    cluster.spawn(0)?;
    ensure!(
        cluster.wait(0)?.code() == Some(REFUSED) && cluster.log(0).contains("listens but does not answer")
    );
    drop(paused);
    let _old_store = squat(&cluster, "none", old).await?;
    let refusal = format!("the store at {} runs at cluster version 3", cluster.addresses()[2]);
    for at in [0, cluster.prepare_store()?] {
        cluster.spawn(at)?;
        ensure!(cluster.wait(at)?.code() == Some(REFUSED));
        let log = cluster.log(at);
        ensure!(
            [&refusal, "stop all stores", "0.4 and finalize"].iter().all(|it| log.contains(*it)),
            "{log}"
        );
    }
    ensure!(stored(&cluster)? == before, "the directory has changed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_migration_is_repeated_and_a_store_may_return_last() -> Result<()> {
    for (name, format) in [("6edfa72", 1), ("format-3-raw", 3)] {
        let mut cluster = Cluster::prepare(Options::default())?;
        let golden = Golden::extract(name, &cluster)?;
        // The first store fails before it has raised its marker.
        let rows = open_log(&cluster, 0)?.local_rows()?;
        hold_format(&cluster, 0, true)?;
        cluster.spawn(0)?;
        ensure!(cluster.wait(0)?.code() == Some(1) && format_of(&cluster, 0)? == format);
        ensure!(open_log(&cluster, 0)?.local_rows()? == rows);
        hold_format(&cluster, 0, false)?;
        // The second one has crashed between marker and row, or while its cluster finalized.
        fs::write(cluster.data_dir(1).join("SHEAF"), "sheaf data directory, format 4\n")?;

        (0..2).try_for_each(|at| cluster.spawn(at))?;
        cluster.ready(0).await?;
        compare_keys(&cluster, &golden).await?;
        let load = Load::over(cluster.client().await?, 4, (0..8).map(|at| format!("load-{at}")).collect());
        cluster.split_at(&["key-333", "load-4"]).await?;
        load.run_for(100).await?;
        ensure!(format_of(&cluster, 2)? == format);
        cluster.resume(2).await?;
        cluster.whole(3).await?;
        for at in 0..3 {
            ensure!(cluster.log(at).contains(&format!("{MIGRATED} {format} to 4")), "{}", cluster.log(at));
        }
        await_soundness(&cluster).await?;
        finalize_with_kills(&mut cluster).await?;
        load.finish().await?;
        ensure!((0..3).all(|at| cluster.log(at).matches(MIGRATED).count() == 1));
        cluster.client().await?.delete_range(KeyRange::with_prefix(b"load-")).await?;
        compare_keys(&cluster, &golden).await?;
    }
    Ok(())
}
