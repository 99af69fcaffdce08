//! A store with the default settings fills a real ext4. Mounting an image needs root, so only `make ext4` runs these tests.

use std::{fs::File, process::Command, time::Duration};

use anyhow::{Result, bail, ensure};
use client::{
    Cause, Client, Error, KeyRange,
    core::{RegionError, RetryPolicy},
};
use futures::future::try_join_all;
use rustix::process::Signal;
use tempfile::NamedTempFile;
use tests::{Cluster, Options, eventually};

use super::{TIMEOUT, key, value};

const VALUE_BYTES: usize = 64 << 10;
const WRITER_COUNT: u64 = 8;
/// The refusals in a row after which a writer takes the disk for full. A compaction may make room in between.
const REFUSALS_MIN: u32 = 4;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_of_500_mib_fills_up() -> Result<()> {
    fill(500).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_of_1400_mib_fills_up() -> Result<()> {
    fill(1_400).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_of_4_gib_fills_up() -> Result<()> {
    fill(4_096).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_is_full_of_expired_values_takes_writes_again() -> Result<()> {
    let (cluster, _image) = start_on_image(1_400).await?;
    let client = cluster.client().await?;
    let written = fill_up(&client, Duration::from_secs(90)).await?;
    await_room(&client, written.len() as u64 / 2).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_disk_gets_a_small_share_and_replicas_leave_a_disk_that_fills_up() -> Result<()> {
    let mount = "case $DATA_DIR in *5) size=2G;; *) size=4G;; esac; truncate -s $size $DATA_DIR.img && \
                 mkfs.ext4 -qF -m0 $DATA_DIR.img && mount -o loop $DATA_DIR.img $DATA_DIR && exec \"$@\"";
    let launcher = ["unshare", "--mount", "--propagation", "private", "sh", "-c", mount, "sh"]
        .map(str::to_owned)
        .to_vec();
    let cluster = Cluster::start(Options { stores: 5, launcher, ..Options::default() }).await?;
    cluster.split_at(&Vec::from_iter((1..60).map(|number| format!("key-{number:06}")))).await?;
    cluster
        .client()
        .await?
        .batch_put((0..60).map(|number| (key(number), value(number, VALUE_BYTES))))
        .await?;
    let await_count = async |at, counts: std::ops::RangeInclusive<u64>| {
        let id = cluster.store_id(at).await?;
        eventually("a store to have its share", TIMEOUT, async || {
            let all = cluster.status().await?.region_counts;
            ensure!(counts.contains(all.get(&id).unwrap_or(&0)), "store {id}: {all:?}");
            Ok(())
        })
        .await
    };
    await_count(4, 16..=21).await?;
    await_count(0, 38..=42).await?;

    let other_file = format!("/proc/{}/root{}/other", cluster.pid(0)?, cluster.data_dir(0).display());
    ensure!(Command::new("fallocate").args(["-l", "3000M", &other_file]).status()?.success());
    await_count(0, 0..=20).await?;
    let events = cluster.sheaf("events", 0).await?.output;
    ensure!(events.contains("% free, and that of store") && !events.contains("is full"), "{events}");
    Ok(())
}

async fn start_on_image(size_mib: u64) -> Result<(Cluster, NamedTempFile)> {
    let image = NamedTempFile::new()?;
    File::create(image.path())?.set_len(size_mib << 20)?;
    ensure!(Command::new("mkfs.ext4").args(["-qF", "-m0"]).arg(image.path()).status()?.success());
    // Only the store's process sees the mount, which vanishes with it.
    let mount = format!("mount -o loop {} \"$DATA_DIR\" && exec \"$@\"", image.path().display());
    let launcher = ["unshare", "--mount", "--propagation", "private", "sh", "-c", &mount, "sh"];
    let options = Options { stores: 1, launcher: launcher.map(str::to_owned).to_vec(), ..Options::default() };
    Ok((Cluster::start(options).await?, image))
}

async fn fill(size_mib: u64) -> Result<()> {
    let (mut cluster, _image) = start_on_image(size_mib).await?;
    let mounted = format!("/proc/{}/root{}", cluster.pid(0)?, cluster.data_dir(0).display());
    let counted = String::from_utf8(Command::new("du").args(["-sB1", &mounted]).output()?.stdout)?;
    let used_bytes: u64 = counted.split_whitespace().next().unwrap_or_default().parse()?;
    ensure!(used_bytes < 8 << 20, "an empty store takes {used_bytes} bytes");

    let client = cluster.client().await?;
    let written = fill_up(&client, Duration::ZERO).await?;
    let written_mib = (written.len() * VALUE_BYTES) as u64 >> 20;
    println!("{written_mib} MiB of values on {size_mib} MiB");
    ensure!(written_mib > (size_mib - 300) / 4, "only {written_mib} MiB fit");

    let (before, after) = written.split_at(written.len() / 2);
    read_and_delete(&cluster, before).await?;
    cluster.kill(0)?;
    cluster.spawn(0)?;
    read_and_delete(&cluster, after).await?;
    // A third goes by its keys, and a third as a range.
    client.batch_delete(written.iter().copied().filter(|number| *number < 333_333).map(key)).await?;
    client.delete_range(KeyRange::new(key(666_666), "")).await?;
    await_room(&client, written.len() as u64 / 3).await?;
    cluster.signal(0, Signal::TERM)?;
    ensure!(cluster.wait(0)?.success());
    ensure!(!cluster.log(0).contains("no space left"), "{}", cluster.log(0));
    Ok(())
}

/// Returns the numbers of the keys that fit.
async fn fill_up(client: &Client, ttl: Duration) -> Result<Vec<u64>> {
    Ok(try_join_all((0..WRITER_COUNT).map(|writer| write_until_full(client, writer, ttl))).await?.concat())
}

/// Waits until this many new values fit.
async fn await_room(client: &Client, count: u64) -> Result<()> {
    let write = async |writer| {
        for number in (writer..count).step_by(usize::try_from(WRITER_COUNT)?) {
            let put = async || Ok(client.put(format!("new-{number}"), value(number, VALUE_BYTES)).await?);
            eventually("room for a value", 2 * TIMEOUT, put).await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..WRITER_COUNT).map(write)).await.map(drop)
}

/// Returns the numbers of the keys that it has written. They lie all over the key space, so that compactions have work.
async fn write_until_full(client: &Client, writer: u64, ttl: Duration) -> Result<Vec<u64>> {
    let (mut written, mut refusal_count) = (Vec::new(), 0);
    while refusal_count < REFUSALS_MIN {
        let number = (written.len() as u64 * WRITER_COUNT + writer) * 7_919 % 1_000_000;
        match client.put_with_ttl(key(number), value(number, VALUE_BYTES), ttl).await {
            Ok(()) => {
                written.push(number);
                refusal_count = 0;
            }
            Err(Error::Failed(Cause::Region(RegionError::DiskFull))) => refusal_count += 1,
            Err(Error::Failed(Cause::Region(_))) => {}
            Err(error) => bail!("after {} writes: {error}", written.len()),
        }
    }
    Ok(written)
}

async fn read_and_delete(cluster: &Cluster, numbers: &[u64]) -> Result<()> {
    let client = cluster.client_with(RetryPolicy { backoffs_max: 40, ..RetryPolicy::default() }).await?;
    eventually("the store to serve", TIMEOUT, async || Ok(client.get(key(0)).await.map(drop)?)).await?;
    for number in numbers.iter().copied().step_by(20) {
        ensure!(client.get(key(number)).await? == Some(value(number, VALUE_BYTES)), "key {number} is lost");
        client.delete(key(number)).await?;
    }
    Ok(())
}
