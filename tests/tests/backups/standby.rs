//! Two sites: a bank and raw writes in one, a standby in the other, and then a disaster.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use client::core::txn::Cluster as _;
use jiff::Timestamp;

use super::{
    continuous::{await_saved, check_bank, clients, open_accounts, raw_key, transfer, write_raw},
    *,
};

/// Waits until the standby has all changes up to a time.
pub(crate) async fn await_standby(standby: &Cluster, time: Timestamp) -> Result<()> {
    eventually("the standby to advance", TIMEOUT, async || {
        let status = Verb::run(&["status", "-o", "json", "--addr", &standby.addresses().join(",")]).await?;
        let status: serde_json::Value = serde_json::from_str(&status.output)?;
        let at: Timestamp = status["standby"]["at"].as_str().context("it is no standby")?.parse()?;
        ensure!(at > time, "it is at {at}");
        Ok(())
    })
    .await
}

async fn keep(standby: &Cluster, place: &str, flags: &str) -> Result<Child> {
    await_saved(place).await?;
    spawn(&format!("backup restore {place} --follow --yes {flags}"), &cluster_variable(standby))
}

async fn await_revocation(standby: &Cluster) -> Result<()> {
    eventually("the revocation to arrive", TIMEOUT, async || {
        let roles = standby.sheaf("role list", 0).await?.output;
        ensure!(roles.lines().any(|line| line.contains("thief") && !line.contains("operator")), "{roles}");
        Ok(())
    })
    .await
}

async fn check_taken_over(standby: &Cluster, place: &str) -> Result<()> {
    for (line, words) in [
        ("keyspace list", "late"),
        ("role list", "thief"),
        ("role list", "5 requests/s"),
        ("setting get scrub_every", "3d"),
    ] {
        ensure!(standby.sheaf(line, 0).await?.output.contains(words), "{line}");
    }
    // A unit that starts again must not turn it back.
    standby.sheaf(&format!("backup restore {place} --follow --yes"), 5).await?;
    standby.sheaf(&format!("backup promote {place} --yes"), 5).await?;
    Ok(())
}

/// Returns the standby after its promotion. The bank is in the keyspace `shop`.
pub(crate) async fn fail_over() -> Result<Cluster> {
    let options = || Options { keys: KeyMode::Keyspaces, ..Options::default() };
    let (mut primary, mut standby) = tokio::try_join!(Cluster::start(options()), Cluster::start(options()))?;
    // As on a cluster that was the primary before.
    standby.sheaf("role grant thief operator --yes", 0).await?;
    tokio::try_join!(primary.settle(3), standby.settle(3))?;
    let (place, acknowledged) = (repository_of(&standby), AtomicU64::new(0));
    primary.sheaf("keyspace create shop --yes", 0).await?;
    let [raw, bank] = clients(&primary).await?;
    open_accounts(&bank).await?;
    raw.batch_put([("gone", "1"), ("gone/1", "1")]).await?;
    let mut saver = spawn(&format!("backup follow {place}"), &cluster_variable(&primary))?;
    let mut follower = keep(&standby, &place, "").await?;

    let load =
        async { tokio::try_join!(transfer(&bank, 1), transfer(&bank, 2), write_raw(&raw, &acknowledged)) };
    let faults = async {
        await_standby(&standby, Timestamp::now()).await?;
        let status = standby.sheaf("status", 0).await?;
        ensure!(status.output.contains("\nSTANDBY: ") && !status.output.contains("INCOMPLETE"), "{status:?}");
        ensure!(standby.metrics(0, ["sheaf_standby_lag_seconds"]).await?[0] > 0.0);
        for client in clients(&standby).await? {
            ensure!(client.put("a", "1").await.is_err() && client.get("account-00").await.is_err());
        }
        for line in [
            "keyspace create late",
            "role revoke thief",
            "role grant etl --rate 5",
            "setting set scrub_every 3d",
        ] {
            primary.sheaf(&format!("{line} --yes"), 0).await?;
        }
        await_revocation(&standby).await?;
        standby.sheaf("keyspace create own --yes", 5).await?;
        raw.delete("gone").await?;
        raw.delete_range(KeyRange::with_prefix(b"gone/")).await?;
        for site in [&mut standby, &mut primary] {
            (0..3).try_for_each(|at| site.kill(at))?;
            (0..3).try_for_each(|at| site.spawn(at))?;
        }
        await_standby(&standby, Timestamp::now()).await?;
        follower.kill().await?;
        follower = keep(&standby, &place, "").await?;
        primary.sheaf(&format!("backup create {place}"), 0).await?;
        alone(&format!("backup prune {place} --keep-last 1 --yes"), 0).await?;
        let (count, ts) = (acknowledged.load(Ordering::Relaxed), bank.timestamp().await?);
        await_standby(&standby, Timestamp::now()).await?;
        saver.kill().await?;
        (0..3).try_for_each(|at| primary.kill(at))?;
        anyhow::Ok((count, ts))
    };
    let (count, ts) = tokio::select! { Err(error) = Box::pin(load) => return Err(error), ended = Box::pin(faults) => ended? };
    drop(primary);

    standby.sheaf(&format!("backup promote {place} --yes"), 0).await?;
    end(follower, 5).await?;
    let [raw, bank] = clients(&standby).await?;
    check_bank(&bank).await?;
    let pairs = BTreeMap::from_iter(raw.scan(KeyRange::ALL, u32::MAX).await?);
    let has =
        |number| pairs.get(raw_key(number).as_bytes()).is_some_and(|found| *found == value(number, 200));
    ensure!(count > 0 && bank.timestamp().await? > ts && pairs.len() as u64 >= count);
    ensure!((0..pairs.len() as u64).all(has), "the writes are no prefix of the history");
    check_taken_over(&standby, &place).await?;
    Ok(standby)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_outlives_restarts_and_takes_over_from_a_lost_site() -> Result<()> {
    Box::pin(fail_over()).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sites_change_places_and_change_back() -> Result<()> {
    let sites = [start(1).await?, start(1).await?];
    for (at, flags) in [(0, ""), (1, "--replace")] {
        let (primary, standby) = (&sites[at], &sites[1 - at]);
        let (client, place) = (primary.client().await?, repository_of(primary));
        let saver = spawn(&format!("backup follow {place}"), &cluster_variable(primary))?;
        let follower = keep(standby, &place, flags).await?;
        primary.sheaf(&format!("backup restore {place} --follow --replace --yes"), 5).await?;
        await_standby(standby, Timestamp::now()).await?;
        if at == 1 {
            let watched = standby.client().await?.watch(KeyRange::ALL, None).next().await;
            ensure!(watched.is_err_and(|error| error.to_string().contains("standby")));
        }
        primary.sheaf(&format!("key put saved-{at} 1 --ttl 1h --yes"), 0).await?;
        rustix::process::kill_process(crate::commands::pid_of(&saver)?, rustix::process::Signal::INT)?;
        end(saver, 0).await?;
        standby.sheaf(&format!("backup promote {place} --yes"), 0).await?;
        end(follower, 5).await?;
        standby.sheaf(&format!("key compare --system sheaf --source {}", primary.addresses()[0]), 0).await?;
        client.put("stray", "1").await?;
    }
    assert_eq!(sites[0].client().await?.scan_keys(KeyRange::ALL, 9).await?, ["saved-0", "saved-1"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_refuses_a_wrong_repository_and_does_not_lose_the_changes_behind_a_gap_unasked()
-> Result<()> {
    let (primary, standby, empty) = (start(1).await?, start(1).await?, tempfile::tempdir()?);
    let place = repository_of(&primary);
    let _saver = spawn(&format!("backup follow {place}"), &cluster_variable(&primary))?;
    let mut follower = keep(&standby, &place, "").await?;
    await_standby(&standby, Timestamp::UNIX_EPOCH).await?;
    standby.sheaf(&format!("backup promote {} --yes", empty.path().display()), 4).await?;
    await_standby(&standby, Timestamp::now()).await?;
    follower.kill().await?;
    primary.client().await?.put("late", "1").await?;
    eventually("a gap", TIMEOUT, async || {
        primary.sheaf(&format!("backup create {place}"), 0).await?;
        alone(&format!("backup prune {place} --keep-last 1 --yes"), 0).await?;
        await_saved(&place).await?;
        ensure!(
            standby
                .sheaf(&format!("backup promote {place} --dry-run"), 5)
                .await?
                .error
                .contains("--before-gap")
        );
        Ok(())
    })
    .await?;
    let follower = keep(&standby, &place, "").await?;
    await_standby(&standby, Timestamp::now()).await?;
    standby.sheaf(&format!("backup promote {place} --yes"), 0).await?;
    ensure!(end(follower, 5).await?.error.contains("begins again from a backup"));
    assert_eq!(standby.client().await?.get("late").await?, Some("1".into()));
    Ok(())
}

/// Ends the standby of a primary whose clock is an hour ahead.
async fn end_ahead(is_promoted: bool) -> Result<()> {
    let options = || Options { stores: 1, keys: KeyMode::Txn, ..Options::default() };
    let (mut machines, standby) =
        (tests::FaultyMachines::start(options()).await?, Cluster::start(options()).await?);
    machines.restart_ahead(0, 3_600)?;
    let (primary, place) = (&machines.cluster, repository_of(&standby));
    primary.ready(0).await?;
    let (theirs, own) = (primary.client().await?, standby.client().await?);
    theirs.put("key", "old").await?;
    let ts = theirs.timestamp().await?;
    let saver = spawn(&format!("backup follow {place}"), &cluster_variable(primary))?;
    let _follower = keep(&standby, &place, "").await?;
    await_standby(&standby, Timestamp::UNIX_EPOCH).await?;
    ensure!(own.timestamp().await? < ts);
    drop(saver);
    standby.sheaf("setting set backup_max_age 1s --yes", 0).await?;
    eventually("the lag to show", TIMEOUT, async || {
        let [lag, overdue] =
            standby.metrics(0, ["sheaf_standby_lag_seconds", "sheaf_backup_overdue"]).await?;
        ensure!(lag > 3.0 && overdue == 0.0, "{lag} s, {overdue}");
        Ok(())
    })
    .await?;
    let line =
        if is_promoted { format!("backup promote {place} --yes") } else { "backup abandon --yes".to_owned() };
    standby.sheaf(&line, 0).await?;
    ensure!(own.timestamp().await? > ts && own.get("key").await? == Some("old".into()));
    own.put("key", "new").await?;
    assert_eq!(own.get("key").await?, Some("new".into()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_timestamps_are_above_those_of_a_primary_whose_clock_is_ahead() -> Result<()> {
    Box::pin(end_ahead(true)).await?;
    Box::pin(end_ahead(false)).await
}
