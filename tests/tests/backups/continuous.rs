//! A bank and raw writes under faults, with a watcher and a continuous backup. Then a mistake, a disaster, and a restore.

use std::sync::atomic::{AtomicU64, Ordering};

use client::{Client, KeyMode, KeyspacePart, TxnOptions, TxnResult};
use rustix::process::{Signal, kill_process};
use script::by_tier;
use tokio::io::{AsyncBufReadExt, BufReader};

use super::*;
use crate::{commands::pid_of, watches::Mirror};

const ACCOUNT_COUNT: u64 = 20;
const BALANCE: i64 = 100;

fn account(number: u64) -> String {
    format!("account-{:02}", number % ACCOUNT_COUNT)
}

/// The keys of consecutive writes lie in different regions.
pub(super) fn raw_key(number: u64) -> String {
    format!("raw-{}-{number}", number % 10)
}

fn amount(value: &[u8]) -> i64 {
    String::from_utf8_lossy(value).parse().expect("an account has a number")
}

pub(super) async fn open_accounts(bank: &Client) -> Result<()> {
    Ok(bank.batch_put((0..ACCOUNT_COUNT).map(|number| (account(number), BALANCE.to_string()))).await?)
}

/// Checks that transfers have happened, and that each is whole.
pub(super) async fn check_bank(bank: &Client) -> Result<()> {
    let accounts = bank.scan(KeyRange::with_prefix(b"account-"), 100).await?;
    let balances = Vec::from_iter(accounts.iter().map(|(_, value)| amount(value)));
    ensure!(
        balances.iter().sum::<i64>() == BALANCE * ACCOUNT_COUNT.cast_signed()
            && balances.iter().any(|it| *it != BALANCE),
        "{balances:?}"
    );
    Ok(())
}

pub(super) async fn transfer(bank: &Client, seed: u64) -> Result<()> {
    let mut random = types::Random::new(seed);
    loop {
        let first = random.draw() % ACCOUNT_COUNT;
        let moved = bank.transact(TxnOptions::default(), async |txn| -> TxnResult<()> {
            for (key, change) in [(account(first), -7), (account(first + 9), 7)] {
                let balance = amount(&txn.get(key.clone()).await?.unwrap_or_default());
                txn.put(key, (balance + change).to_string());
            }
            Ok(())
        });
        // Whatever a fault makes of it, the sum stays.
        drop(Box::pin(moved).await);
        tokio::time::sleep(Duration::from_millis(by_tier(30, 1))).await;
    }
}

pub(super) async fn write_raw(raw: &Client, acknowledged: &AtomicU64) -> Result<()> {
    loop {
        let number = acknowledged.load(Ordering::Relaxed);
        if raw.put(raw_key(number), value(number, 200)).await.is_ok() {
            acknowledged.store(number + 1, Ordering::Relaxed);
        }
        tokio::time::sleep(Duration::from_millis(by_tier(10, 1))).await;
    }
}

async fn cause_faults(cluster: &mut Cluster, round: usize, parts: [(&Client, &str); 2]) -> Result<()> {
    for (at, (client, key)) in parts.into_iter().enumerate() {
        let victim = (2 * round + at) % 3;
        eventually("a split", TIMEOUT, async || {
            ensure!(client.split([key.to_owned()]).await?.finished_percent == 100);
            Ok(())
        })
        .await?;
        cluster.kill(victim)?;
        eventually("a read without the store", TIMEOUT, async || {
            Ok(client.get(key.to_owned()).await.map(drop)?)
        })
        .await?;
        cluster.spawn(victim)?;
        eventually("a move and a merge", TIMEOUT, async || {
            let [left, right] =
                [client.find_region("a").await?.id.0, client.find_region(key.to_owned()).await?.id.0];
            if left != right {
                let stores = [0, 1, 2].map(|step| (victim as u64 + step + 1) % 4 + 1);
                for region_id in [right, left] {
                    cluster.ended(cluster.move_peers(region_id, &stores).await?).await?;
                }
                cluster.sheaf(&format!("region merge {left} --yes"), 0).await?;
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Waits until `backup list` shows one span.
pub(super) async fn await_saved(place: &str) -> Result<()> {
    eventually("the changes to be saved", TIMEOUT, async || {
        let list = Verb::run(&Vec::from_iter(format!("backup list {place} -o json").split(' '))).await?;
        let list: serde_json::Value = serde_json::from_str(&list.output)?;
        ensure!(tests::items(&list["restorable"]).len() == 1, "{list}");
        Ok(())
    })
    .await
}

pub(super) async fn clients(cluster: &Cluster) -> Result<[Client; 2]> {
    let client = cluster.client().await?;
    Ok([client.in_keyspace(KeyspacePart::raw(1))?, client.in_keyspace(KeyspacePart::txn(1))?])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watcher_keeps_up_and_the_moment_before_a_mistake_outlives_all_stores() -> Result<()> {
    let options = |stores| Options { stores, keys: KeyMode::Keyspaces, ..Options::default() };
    let (mut cluster, vault) = (Cluster::start(options(4)).await?, tempfile::tempdir()?);
    cluster.set_balancing(false).await?;
    let key_file = vault.path().join("key").display().to_string();
    alone(&format!("backup keygen {key_file}"), 0).await?;
    let (place, variables) =
        (format!("{}/prod --key-file {key_file}", vault.path().display()), cluster_variable(&cluster));
    let follow = || spawn(&format!("backup follow {place}"), &variables);
    let mut follower = follow()?;
    await_saved(&place).await?;
    cluster.sheaf("keyspace create shop --yes", 0).await?;
    let ([raw, bank], acknowledged) = (clients(&cluster).await?, AtomicU64::new(0));
    let mut mirrors = [Mirror::begin(&raw).await?, Mirror::begin(&bank).await?];
    open_accounts(&bank).await?;

    let mut before_mistake = (0, String::new());
    for round in 0..by_tier(1, 10) {
        let [of_raw, of_bank] = &mut mirrors;
        let load = async {
            tokio::try_join!(
                transfer(&bank, 1),
                transfer(&bank, 2),
                write_raw(&raw, &acknowledged),
                of_raw.follow("end"),
                of_bank.follow("end")
            )
        };
        let faults = async {
            cause_faults(&mut cluster, round, [(&raw, "raw-5"), (&bank, "account-10")]).await?;
            follower.kill().await?;
            follower = follow()?;
            let count = acknowledged.load(Ordering::Relaxed);
            // A restore counts whole milliseconds.
            tokio::time::sleep(Duration::from_millis(1)).await;
            anyhow::Ok((count, jiff::Timestamp::now().to_string()))
        };
        before_mistake = tokio::select! { Err(error) = Box::pin(load) => return Err(error), moment = Box::pin(faults) => moment? };
    }
    // A write that was cut off above may still be under way.
    let last = acknowledged.load(Ordering::Relaxed);
    raw.put(raw_key(last), value(last, 200)).await?;
    mirrors[0].check("end").await?;
    raw.delete_range(KeyRange::with_prefix(b"raw-")).await?;
    mirrors[0].check("after").await?;
    mirrors[1].check("end").await?;
    // A command that stops saves all changes up to then.
    follower.kill().await?;
    cluster.sheaf(&format!("backup follow {place} --exit-after 2s"), 0).await?;
    ensure!(cluster.metrics(0, ["sheaf_backup_lag_seconds"]).await?[0] > 0.0);
    drop(cluster);

    Box::pin(check_restores(&Cluster::start(options(1)).await?, &place, before_mistake)).await
}

/// Restores a time at which `count` raw writes were acknowledged, and then the latest one.
async fn check_restores(cluster: &Cluster, place: &str, (count, time): (u64, String)) -> Result<()> {
    alone(&format!("backup prune {place} --keep-last 1 --yes"), 0).await?;
    alone(&format!("backup verify {place}"), 0).await?;
    ensure!(
        cluster
            .sheaf(&format!("backup restore {place} --at -1d --yes"), 4)
            .await?
            .error
            .contains("Any time from")
    );
    ensure!(
        cluster.sheaf(&format!("backup restore {place} --dry-run"), 0).await?.error.contains("later changes")
    );
    cluster.sheaf(&format!("backup restore {place} --at {time} --dry-run"), 0).await?;
    cluster.sheaf(&format!("backup restore {place} --at {time} --yes"), 0).await?;
    let [raw, bank] = clients(cluster).await?;
    check_bank(&bank).await?;
    let pairs = std::collections::BTreeMap::from_iter(raw.scan(KeyRange::ALL, u32::MAX).await?);
    ensure!(
        count > 0
            && (0..count)
                .all(|it| pairs.get(raw_key(it).as_bytes()).is_some_and(|found| *found == value(it, 200)))
    );
    cluster
        .sheaf(&format!("backup restore {place} --at latest --keyspace shop --kind raw --replace --yes"), 0)
        .await?;
    assert_eq!(raw.checksum(KeyRange::ALL).await?.total_pairs, 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_continuous_backup_goes_on_when_another_cluster_takes_its_first_address() -> Result<()> {
    let mut cluster = start(3).await?;
    cluster.settle(3).await?;
    let place = repository_of(&cluster);
    let mut follower = spawn(&format!("backup follow {place}"), &cluster_variable(&cluster))?;
    await_saved(&place).await?;
    let client = cluster.client().await?;
    cluster.kill(0)?;
    let addresses = cluster.addresses()[..1].to_vec();
    let other = Cluster::start(Options { stores: 1, addresses, ..Options::default() }).await?;

    // Without a quorum the watch fails, and the command connects again.
    cluster.kill(1)?;
    let mut errors = BufReader::new(follower.stderr.take().context("it is piped")?).lines();
    while let Some(line) = timeout(TIMEOUT, errors.next_line()).await??
        && !line.contains("keeps trying")
    {}
    cluster.spawn(1)?;
    eventually("a write", TIMEOUT, async || Ok(client.put("key", "later").await.map(drop)?)).await?;
    kill_process(pid_of(&follower)?, Signal::INT)?;
    end(follower, 0).await?;
    other.sheaf(&format!("backup restore {place} --at latest --yes"), 0).await?;
    assert_eq!(other.client().await?.get("key").await?, Some("later".into()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_segment_has_the_name_of_a_keyspace_from_just_before_the_stop() -> Result<()> {
    let options = || Options { stores: 1, keys: KeyMode::Keyspaces, ..Options::default() };
    let (source, target) = (Cluster::start(options()).await?, Cluster::start(options()).await?);
    let place = repository_of(&source);
    for name in ["shop1", "shop2", "shop3"] {
        let mut follower = spawn(&format!("backup follow {place}"), &cluster_variable(&source))?;
        let mut lines = BufReader::new(follower.stdout.take().context("it is piped")?).lines();
        while !timeout(TIMEOUT, lines.next_line()).await??.context("it has ended")?.contains("Saving changes")
        {
        }
        source.sheaf(&format!("keyspace create {name} --yes"), 0).await?;
        kill_process(pid_of(&follower)?, Signal::TERM)?;
        end(follower, 0).await?;
        let plan = target.sheaf(&format!("backup restore {place} --at latest --dry-run"), 0).await?;
        ensure!(plan.output.contains(name), "{plan:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_and_the_status_tell_whether_a_time_can_be_restored() -> Result<()> {
    let cluster = filled(1).await?;
    let place = repository_of(&cluster);
    let said = cluster.sheaf(&format!("backup follow {place} --rate 64KiB --exit-after 3s"), 6).await?.error;
    ensure!(said.contains("NO time can be restored"), "{said}");
    ensure!(cluster.json("feed list", 0).await?["feeds"][0]["backed_up_to"].is_null());
    ensure!(cluster.json("status", 0).await?["backed_up_to"].is_null());

    let follower = spawn(&format!("backup follow {place}"), &cluster_variable(&cluster))?;
    eventually("the status to know the backup", TIMEOUT, async || {
        let status = cluster.json("status", 0).await?;
        ensure!(status["last_backup"]["id"].is_string() && status["backed_up_to"].is_string(), "{status}");
        Ok(())
    })
    .await?;
    let time = cluster.json("status", 0).await?["backed_up_to"].as_str().context("a time")?.to_owned();
    cluster.sheaf(&format!("backup restore {place} --at {time} --replace --dry-run"), 0).await?;

    // The command would notice this only at its next look.
    fs::remove_file(chunks(&place).pop().context("it has chunks")?)?;
    kill_process(pid_of(&follower)?, Signal::TERM)?;
    end(follower, 6).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_local_time_is_refused_if_its_zone_is_unknown() -> Result<()> {
    let restore = |time: &str| {
        let line = format!("backup restore /dev/null/vault --at {time} --addr 127.0.0.1:1");
        spawn(&line, &[("TZ", "Europe/Berln".to_owned())])
    };
    ensure!(end(restore("2027-01-02T14:05")?, 2).await?.error.contains("the zone in TZ"));
    // This gets as far as the repository.
    end(restore("2027-01-02T14:05Z")?, 4).await.map(drop)
}
