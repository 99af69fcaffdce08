//! The disk of a store that sends a region over a narrow link, beside steady overwrites and scrubs.

use std::{pin::pin, time::Duration};

use anyhow::{Context, Result, ensure};
use script::by_tier;
use tests::{Cluster, Machines, Options, Verb, eventually, noise};

use super::TIMEOUT;

const AGE: &str = "sheaf_kv_oldest_snapshot_seconds";
const VALUE_BYTES: usize = 1 << 20;
const VALUE_COUNT: u64 = 64;

#[test]
fn a_slow_move_ends_its_engine_snapshot_and_the_disk_stays_within_its_rule() -> Result<()> {
    Machines::run(2, async |machines| {
        let mut cluster = Cluster::start(Options { stores: 1, ..machines.options() }).await?;
        cluster.set_balancing(false).await?;
        cluster.sheaf("setting set replicas 1 --yes", 0).await?;
        cluster.sheaf("setting set scrub_every 1m --yes", 0).await?;
        cluster.split_at(&["1".to_owned()]).await?;
        let client = cluster.client().await?;
        for number in 0..VALUE_COUNT {
            client.put(format!("0{number}"), noise(number, VALUE_BYTES)).await?;
        }
        let key_count = by_tier(5_000, 2_000_000);
        put(&cluster, key_count, "--preload --ops 1").await?;

        machines.narrow(1, 1)?;
        let new = cluster.add_store()?;
        let region_id = cluster.regions().await?[0].region.as_ref().context("no region")?.id;
        let operation = cluster.move_peers(region_id, &[cluster.store_id(new).await?]).await?;
        let flags = format!("--ops {}", 2 * key_count);
        let (mut overwrites, mut peaks) = (pin!(put(&cluster, key_count, &flags)), [0.0_f64; 2]);
        loop {
            let [kv, log, age] =
                cluster.metrics(0, ["sheaf_kv_disk_bytes", "sheaf_log_disk_bytes", AGE]).await?;
            peaks = [peaks[0].max(kv + log), peaks[1].max(age)];
            if let Ok(result) = tokio::time::timeout(Duration::from_millis(500), &mut overwrites).await {
                break result?;
            }
        }
        let data_bytes = f64::from(key_count) * 1_040.0 + VALUE_COUNT as f64 * VALUE_BYTES as f64;
        let [scrubbed] = cluster.metrics(0, ["sheaf_scrub_bytes_total"]).await?;
        let [peak, scrubbed] = [peaks[0], scrubbed].map(|bytes| bytes / data_bytes);
        println!(
            "÷ data: the disk's peak {peak:.2}, scrubbed {scrubbed:.2}; the oldest engine snapshot: {} s",
            peaks[1]
        );
        ensure!(
            peaks[0] < 2.0 * data_bytes + 0.8 * 2_f64.powi(31),
            "a fifth of a disk of the advised size stays free"
        );

        let spool_count = || anyhow::Ok(cluster.data_dir(0).join("kv/staged").read_dir()?.count());
        eventually("the transfer to go on from a spool", TIMEOUT, async || {
            ensure!(spool_count()? == 1 && cluster.metrics(0, [AGE]).await? == [0.0]);
            Ok(())
        })
        .await?;
        machines.narrow(1, 1_000)?;
        cluster.ended(operation).await?;
        let counts =
            cluster.metrics(0, ["sheaf_snapshots_sent_total", "sheaf_snapshots_failed_total"]).await?;
        assert_eq!(counts, [1.0, 0.0]);
        for number in 0..VALUE_COUNT {
            ensure!(
                client.get(format!("0{number}")).await?.is_some_and(|it| it == noise(number, VALUE_BYTES))
            );
        }
        Ok(())
    })
}

async fn put(cluster: &Cluster, key_count: u32, flags: &str) -> Result<()> {
    let line = format!(
        "bench put {flags} --keys {key_count} --value-size 1024 --concurrency 256 --warmup 0s --errors-max 5% --yes \
         --allow-debug --insecure --addr {}",
        cluster.addresses()[0]
    );
    let ended = Verb::run_within(Duration::from_hours(1), &Vec::from_iter(line.split(' '))).await?;
    ensure!(ended.code == Some(0), "sheaf {line}: {}", ended.error);
    Ok(())
}
