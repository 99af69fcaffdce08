//! A bit flips in a table or a blob file of the leader's store.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
};

use anyhow::{Context, Result, ensure};
use tests::{Cluster, Options, eventually};

use super::{TIMEOUT, key, value};

const REGION: u64 = 2;
/// The values together, which are larger than the cache.
const TOTAL_BYTES: usize = 4 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_reports_a_damaged_table_and_a_sound_copy_serves() -> Result<()> {
    damage("sst", 896).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_reports_a_damaged_blob_file_and_a_sound_copy_serves() -> Result<()> {
    damage("blob", 64 << 10).await
}

/// Damages the largest file with this ending. Values of this size lie in such files.
async fn damage(ending: &str, value_bytes: usize) -> Result<()> {
    let key_count = (TOTAL_BYTES / value_bytes) as u64;
    let configuration = "block_cache_size = \"1MiB\"\n".to_owned();
    let mut cluster = Cluster::start(Options { configuration, ..Options::default() }).await?;
    cluster.set_balancing(false).await?;
    let client = cluster.client().await?;
    client.batch_put((0..key_count).map(|number| (key(number), value(number, value_bytes)))).await?;
    let damaged = cluster.leader_of(REGION).await?;
    cluster.restart(damaged).await?;
    eventually("the store to lead again", TIMEOUT, async || cluster.transfer_leader(REGION, damaged).await)
        .await?;

    let files = fs::read_dir(cluster.data_dir(damaged).join("kv"))?.flatten();
    let tables = files.filter(|file| file.path().extension().is_some_and(|own| own == ending));
    let (len, path) =
        tables.flat_map(|file| file.metadata().map(|it| (it.len(), file.path()))).max().context("a table")?;
    let (table, mut byte) = (File::options().read(true).write(true).open(path)?, [0]);
    table.read_exact_at(&mut byte, len / 2)?;
    table.write_all_at(&[byte[0] ^ 1], len / 2)?;

    for number in 0..key_count {
        let mut found = None;
        eventually("a sound copy to answer", TIMEOUT, async || {
            found = client.get(key(number)).await?;
            Ok(())
        })
        .await?;
        ensure!(found == Some(value(number, value_bytes)), "key {number} has another value");
    }
    ensure!(cluster.log(damaged).contains("the data of region 2 on this store is damaged"));
    ensure!(cluster.metrics(damaged, ["sheaf_kv_damaged_reads_total"]).await?[0] >= 1.0);
    eventually("`check` to name the damage", TIMEOUT, async || {
        let checked = tests::Verb::run(&["check", "--addr", &cluster.addresses().join(",")]).await?;
        ensure!(checked.output.contains("damaged"), "{checked:?}");
        Ok(())
    })
    .await
}
