//! Commands whose messages need longer than their timeouts to cross 2 Mbit/s.

use std::{fs, time::Duration};

use anyhow::{Result, ensure};
use client::{Client, Credentials, KeyMode, KeyRange};
use script::by_tier;
use tests::{Cluster, Machines, Options, Verb, eventually, items, noise};
use tokio::time::sleep;
use types::{memcomparable::encode_key, size::value_bytes_max};

use super::{REFUSED, TIMEOUT};

/// Backs up and restores the largest value beside smaller ones, and counts the copies on the wire.
async fn back_up_and_restore(machines: Machines, keys: KeyMode) -> Result<()> {
    let cluster = Cluster::start(Options { keys, ..machines.options() }).await?;
    let mut pairs = vec![("large".to_owned(), noise(0, value_bytes_max(&encode_key(b"large"))))];
    pairs.extend((1..by_tier(100, 1_000)).map(|number| (format!("small-{number}"), noise(number, 10_000))));
    let size_bytes: usize = pairs.iter().map(|(_, value)| value.len()).sum();
    let options = client::Options { credentials: Credentials::Insecure, ..client::Options::default() };
    let client = Client::connect_without_deadlines(&cluster.addresses(), options).await?;
    eventually("the pairs", TIMEOUT, async || Ok(client.batch_put(pairs.clone()).await?)).await?;
    cluster.split_at(&["small", "small-3", "small-6"].map(String::from)).await?;
    machines.narrow(0, 2)?;
    machines.narrow_uplink(0, 2)?;

    let count_copies = async |verb: &str| {
        let (repository, before) = (cluster.folder().join("backups"), machines.traffic(0)?);
        let line =
            format!("backup {verb} {} --insecure --addr {}", repository.display(), cluster.addresses()[0]);
        let ended = Verb::run_within(by_tier(2, 4) * TIMEOUT, &Vec::from_iter(line.split(' '))).await?;
        ensure!(ended.code == Some(0), "{ended:?}");
        let after = machines.traffic(0)?;
        Ok([0, 1].map(|way| ((after[way] - before[way]) as f64 / size_bytes as f64).round()))
    };
    assert_eq!(count_copies("create").await?, [0.0, 1.0]);
    client.delete_range(KeyRange::ALL).await?;
    assert_eq!(count_copies("restore --yes").await?, [1.0, 1.0], "it writes once, and compares once");
    Ok(())
}

#[test]
fn a_backup_and_its_restore_send_the_largest_value_once() -> Result<()> {
    Machines::run(1, async |machines| Box::pin(back_up_and_restore(machines, KeyMode::Raw)).await)
}

#[test]
fn a_backup_and_its_restore_send_the_largest_transaction_once() -> Result<()> {
    Machines::run(1, async |machines| Box::pin(back_up_and_restore(machines, KeyMode::Txn)).await)
}

/// Starts a cluster whose list of regions has 2 MB.
async fn with_long_boundaries(machines: &Machines) -> Result<Cluster> {
    let cluster = Cluster::start(machines.options()).await?;
    cluster.settle(machines.options().stores).await?;
    cluster.split_at(&Vec::from_iter((0..128).map(|number| format!("{number:~<8000}")))).await?;
    cluster.whole(machines.options().stores).await?;
    Ok(cluster)
}

#[test]
fn a_client_gets_a_long_list_of_routes() -> Result<()> {
    Machines::run(1, async |machines| {
        let cluster = with_long_boundaries(&machines).await?;
        machines.narrow_uplink(0, 2)?;
        cluster.sheaf("key put 0 value --yes", 0).await.map(drop)
    })
}

#[test]
fn a_recovery_counts_a_store_with_a_long_survey_as_a_survivor() -> Result<()> {
    Machines::run(3, async |machines| {
        let mut cluster = with_long_boundaries(&machines).await?;
        cluster.kill(2)?;
        let plan = format!("recover plan --out {}", cluster.folder().join("plan.json").display());
        let finds_majority = async || {
            let said = cluster.sheaf(&plan, REFUSED).await?.error;
            ensure!(said.contains("still has a majority"), "{said}");
            Ok(())
        };
        eventually("ten seconds of the dead store's silence", TIMEOUT, finds_majority).await?;
        machines.narrow(0, 2)?;
        finds_majority().await
    })
}

#[test]
fn a_command_waits_for_the_long_lists_that_its_store_gathers() -> Result<()> {
    Machines::run(3, async |machines| {
        let cluster = Cluster::start(machines.options()).await?;
        cluster.settle(3).await?;
        let (text, at_millis) = ("x".repeat(400), std::time::UNIX_EPOCH.elapsed()?.as_millis());
        let line =
            format!(r#"{{"at_millis":{at_millis},"name":"{text}","method":"{text}","target":"{text}"}}"#);
        for at in [1, 2] {
            let folder = cluster.data_dir(at).join("audit");
            fs::create_dir_all(&folder)?;
            fs::write(folder.join("refusals.jsonl"), format!("{line}\n").repeat(2_000))?;
        }
        machines.narrow(0, 2)?;
        let line = format!("events --audit -o json --insecure --addr {}", cluster.addresses()[0]);
        let ended = Verb::run_within(TIMEOUT, &Vec::from_iter(line.split(' '))).await?;
        ensure!(ended.code == Some(0), "{}", ended.error);
        let answer: serde_json::Value = serde_json::from_str(&ended.output)?;
        assert_eq!(items(&answer["events"]).iter().filter(|it| it["fields"]["name"] == text).count(), 4_000);
        Ok(())
    })
}

#[test]
fn a_restore_fences_regions_whose_boundaries_fill_the_links() -> Result<()> {
    Machines::run(3, async |machines| {
        let cluster = Cluster::start(machines.options()).await?;
        cluster.settle(3).await?;
        cluster.client().await?.put("key", "value").await?;
        let repository = cluster.folder().join("backups").display().to_string();
        cluster.sheaf(&format!("backup create {repository}"), 0).await?;
        cluster.client().await?.delete("key").await?;
        cluster.split_at(&Vec::from_iter((0..by_tier(64, 640)).map(|it| format!("{it:~<8000}")))).await?;
        cluster.whole(3).await?;
        // A slow store may still lack megabytes of the splits and of placement's log. They would fill the narrow links for
        // minutes, and the restore would rightly refuse to begin.
        let received = || (0..3).map(|at| Ok(machines.traffic(at)?[0])).sum::<Result<u64>>();
        eventually("the links to be idle", TIMEOUT, async || {
            let before = received()?;
            sleep(Duration::from_secs(3)).await;
            let bytes = received()? - before;
            ensure!(bytes < 256 << 10, "they have carried {bytes} bytes");
            Ok(())
        })
        .await?;
        (0..3).try_for_each(|at| machines.narrow(at, 2))?;
        let line = format!("backup restore {repository} --yes --insecure --addr {}", cluster.addresses()[0]);
        let ended = Verb::run_within(by_tier(2, 10) * TIMEOUT, &Vec::from_iter(line.split(' '))).await?;
        ensure!(ended.code == Some(0), "{ended:?}");
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_waits_for_an_upload_that_a_deep_buffer_holds() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, has_wires: true, ..Options::default() }).await?;
    let client = cluster
        .client_with(client::core::RetryPolicy { operation_timeout: TIMEOUT, ..Default::default() })
        .await?;
    client.put("small", "value").await?;
    let count = async || cluster.metrics(0, ["sheaf_server_commands_received_total"]).await;
    let [before] = count().await?;
    // The link carries 80 KiB a second.
    cluster.set_distance(None, Duration::from_millis(1_600))?;
    client.put("large", noise(0, 2 << 20)).await?;
    cluster.set_distance(None, Duration::ZERO)?;
    client.put("small", "value").await?;
    assert_eq!(count().await?, [before + 2.0]);
    Ok(())
}
