//! Full disks and corrupt files.

use std::{
    fs::{self, File},
    io::{Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use proto::{kvrpcpb as kv, tikvpb::tikv_client::TikvClient};
use tests::{Cluster, Options, eventually};

use super::requests;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The sizes of the small device, of the file that fills it at first, and of the space that the store keeps free.
const DEVICE_MIB: usize = 512;
const FILLER_MIB: usize = 320;
pub(crate) const RESERVE_MIB: usize = 128;

/// Returns a store on a small device of its own. Only the store's process sees the mounted device, which vanishes with
/// it, however the test ends.
pub(crate) async fn on_small_device() -> Result<Cluster> {
    let mount = format!("mount -t tmpfs -o size={DEVICE_MIB}m sheaf-test \"$DATA_DIR\" && exec \"$@\"");
    let own_users = if rustix::process::getuid().is_root() { "--mount" } else { "--map-root-user" };
    let launcher = ["unshare", "--mount", own_users, "--propagation", "private", "sh", "-c", &mount, "sh"];
    let options = Options {
        stores: 1,
        // A flush would truncate the log, and these values compress so well that the device would never fill.
        configuration: format!(
            "reserve_space = \"{RESERVE_MIB}MiB\"\nlog_memtable_size = \"16MiB\"\nkv_memtable_size = \"16MiB\"\n\
             flush_size = \"1GiB\"\n"
        ),
        launcher: launcher.map(str::to_owned).to_vec(),
        ..Options::default()
    };
    Cluster::start(options)
        .await
        .context("a store on a mount of its own (this needs `unshare` and the right to use it)")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_warning_of_a_filling_disk_comes_before_the_first_refusal() -> Result<()> {
    let cluster = on_small_device().await?;
    let (client, filler) = (cluster.client().await?, cluster.data_dir(0).join("filler"));
    let mut filler = File::create(format!("/proc/{}/root{}", cluster.pid(0)?, filler.display()))?;
    // The compaction of this data needs a tenth of the device.
    for first in (0..64_000).step_by(1_000) {
        client.batch_put((first..first + 1_000).map(|it| (it.to_string(), tests::noise(it, 900)))).await?;
    }
    cluster.sheaf("region compact 2 --yes", 0).await?;
    let room = async || -> Result<f64> {
        let [room, size] =
            cluster.metrics(0, ["sheaf_store_room_bytes", "sheaf_store_capacity_bytes"]).await?;
        Ok(room / size)
    };
    let mut leave = async |share: f64| {
        if room().await? > share {
            filler.write_all(&vec![1; if room().await? > 0.15 { 32 << 20 } else { 8 << 20 }])?;
            eventually("the store to notice", TIMEOUT, async || {
                let [seen] = cluster.metrics(0, ["sheaf_store_available_bytes"]).await?;
                let device = rustix::fs::fstatvfs(&filler)?;
                ensure!(seen < (device.f_bavail * device.f_frsize) as f64 + 1e6);
                Ok(())
            })
            .await?;
        }
        room().await.map(|left| left <= share)
    };
    cluster.sheaf("check --only disk", 0).await?;
    // The alert fires below a tenth, and placement avoids the store below a twentieth.
    eventually("the warnings", 2 * TIMEOUT, async || {
        ensure!(leave(0.045).await?);
        ensure!(cluster.sheaf("check --only disk", 11).await?.output.contains("it refuses writes below"));
        let load = types::StoreLoad::from(cluster.stores().await?[0].stats.context("no stats")?);
        ensure!(load.room_bytes() * 20 < load.capacity_bytes, "{load:?}");
        Ok(())
    })
    .await?;
    client.put("key", "value").await?;
    ensure!(!cluster.log(0).contains("the disk is full"));
    eventually("the refusal", 2 * TIMEOUT, async || {
        ensure!(leave(0.0).await? && cluster.log(0).contains("the disk is full"));
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_fills_up_refuses_writes_and_heals() -> Result<()> {
    let cluster = on_small_device().await?;
    // This path leads to the device as the store sees it.
    let filler = format!("/proc/{}/root{}/filler", cluster.pid(0)?, cluster.data_dir(0).display());
    fs::write(&filler, vec![1; FILLER_MIB << 20])?;

    let context = requests::context(&cluster).await?;
    let mut client = TikvClient::new(cluster.channel(0).await?);
    let put = |key: String, len: usize| kv::RawPutRequest {
        context: Some(context.clone()),
        key: key.into(),
        value: vec![2; len].into(),
        ..kv::RawPutRequest::default()
    };
    let mut written = 0;
    let refused = loop {
        let answer = client.raw_put(put(format!("fill-{written:04}"), 1 << 20)).await?.into_inner();
        match answer.region_error {
            Some(error) => break error,
            None => written += 1,
        }
        ensure!(written < DEVICE_MIB, "the device is smaller than what was written");
    };
    assert!(refused.disk_full.is_some(), "{refused:?}");
    assert!(written > 0, "there was room at first");

    // There is far more free space than a write needs, so no lower layer has met a full device. Reads still work.
    let get = |key: String| kv::RawGetRequest {
        context: Some(context.clone()),
        key: key.into(),
        ..kv::RawGetRequest::default()
    };
    for at in [0, written - 1] {
        let found = client.raw_get(get(format!("fill-{at:04}"))).await?.into_inner();
        assert_eq!((found.region_error, found.value.len()), (None, 1 << 20));
    }
    assert!(
        client.raw_get(get(format!("fill-{written:04}"))).await?.into_inner().not_found,
        "nothing was done"
    );
    assert!(cluster.log(0).contains("the disk is full"), "{}", cluster.log(0));

    fs::remove_file(&filler)?;
    eventually("writes to be taken again", TIMEOUT, async || {
        let answer = client.raw_put(put("healed".to_owned(), 10)).await?.into_inner();
        ensure!(answer.region_error.is_none(), "{answer:?}");
        Ok(())
    })
    .await?;
    assert_eq!(client.raw_get(get("healed".to_owned())).await?.into_inner().value.len(), 10);
    Ok(())
}

/// Returns a store that was killed after it had acknowledged `count` writes.
async fn killed(count: u64) -> Result<Cluster> {
    let mut cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let client = cluster.client().await?;
    for at in 0..count {
        client.put(key(at), vec![3; 200]).await?;
    }
    cluster.kill(0)?;
    Ok(cluster)
}

fn key(at: u64) -> Bytes {
    format!("key-{at:04}").into()
}

/// Returns the files of the log engine whose names contain `part`, oldest first.
fn log_files(cluster: &Cluster, part: &str) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(cluster.data_dir(0).join("log"))? {
        let path = entry?.path();
        if path.file_name().is_some_and(|name| name.to_string_lossy().contains(part))
            && fs::metadata(&path)?.len() > 0
        {
            paths.push(path);
        }
    }
    paths.sort();
    ensure!(!paths.is_empty(), "no {part} file");
    Ok(paths)
}

/// Starts the store. Returns whether it serves the first `count` writes, or its messages if it has ended with code 1.
async fn start(cluster: &mut Cluster, count: u64) -> Result<std::result::Result<(), String>> {
    let before = cluster.log(0).len();
    cluster.spawn(0)?;
    let mut ended = None;
    eventually("the store to serve or to end", TIMEOUT, async || {
        if let Some(status) = cluster.try_wait(0)? {
            ended = Some(status);
            return Ok(());
        }
        let client = cluster.client_as("operator").await?;
        for at in 0..count {
            let value = client.get(key(at)).await?;
            ensure!(value.is_some(), "key {at} is lost");
        }
        Ok(())
    })
    .await?;
    match ended {
        None => Ok(Ok(())),
        Some(status) => {
            ensure!(status.code() == Some(1), "it ended with {status}");
            Ok(Err(cluster.log(0)[before..].to_owned()))
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_last_record_that_is_cut_short_opens() -> Result<()> {
    let mut cluster = killed(50).await?;
    for cut in [1, 5, 12] {
        let path = log_files(&cluster, ".log")?.pop().context("a file")?;
        let file = File::options().write(true).open(&path)?;
        file.set_len(file.metadata()?.len() - cut)?;
        // A loss of power cuts only a write that was not synced, and so not noted either.
        fs::remove_file(cluster.data_dir(0).join("log.synced"))?;
        // The write before the last one is complete.
        if let Err(said) = start(&mut cluster, 48).await? {
            bail!("{cut} bytes were cut off: {said}");
        }
        let client = cluster.client().await?;
        client.put(key(48), vec![3; 200]).await?;
        client.put(key(49), vec![3; 200]).await?;
        cluster.kill(0)?;
    }
    Ok(())
}

/// Flips a bit. A second call restores the file.
fn flip(path: &Path, offset: u64) -> Result<()> {
    let mut file = File::options().read(true).write(true).open(path)?;
    let mut byte = [0];
    file.seek(SeekFrom::Start(offset))?;
    file.read_exact(&mut byte)?;
    byte[0] ^= 1 << (offset % 8);
    file.seek(SeekFrom::Start(offset))?;
    file.write_all(&byte)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flipped_bytes_in_the_log_are_refused_and_name_the_way_out() -> Result<()> {
    let mut cluster = killed(50).await?;
    for (part, count) in [(".log", 8), ("MANIFEST", 4), ("CURRENT", 2)] {
        for path in log_files(&cluster, part)? {
            let len = fs::metadata(&path)?.len();
            for offset in (0..count).map(|at| (len - 1) * at / (count - 1)) {
                flip(&path, offset)?;
                let Err(said) = start(&mut cluster, 50).await? else {
                    bail!("it serves with a flipped bit at {offset} of {}", path.display());
                };
                for words in ["must not vote again", "hint:", "keep this data directory"] {
                    ensure!(
                        said.contains(words),
                        "byte {offset} of {}: {words} is missing in {said}",
                        path.display()
                    );
                }
                flip(&path, offset)?;
            }
        }
    }
    // The refusals have not changed the files.
    match start(&mut cluster, 50).await? {
        Ok(()) => Ok(()),
        Err(said) => bail!("the repaired files are refused: {said}"),
    }
}
