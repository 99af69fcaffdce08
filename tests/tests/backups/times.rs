//! Restores to random times, judged by the clock of the test and by what its clients saw.

use std::cell::RefCell;

use client::{Client, KeyMode};
use jiff::Timestamp;
use script::by_tier;
use tests::{FaultyMachines, items};

use super::{
    continuous::{await_saved, check_bank, clients, open_accounts, transfer},
    *,
};

/// The most by which the clock of placement's leader may be wrong, unnoticed.
const CLOCK_ERROR_MS: i64 = 500;

/// Two raw keys in different regions, and one of transactions.
const KEYS: [&str; 3] = ["raw-a", "raw-b", "count"];

/// A write of the only client that changes [`KEYS`], with the numbers that they have after it.
#[derive(Debug)]
struct Step {
    began_ms: i64,
    acknowledged_ms: i64,
    state: [Option<usize>; 3],
}

fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

/// Writes the keys in turn, each after the answer to the last. Now and then it deletes a range by mistake.
async fn write_in_order([raw, bank]: &[Client; 2], steps: &RefCell<Vec<Step>>) -> Result<()> {
    let mut state = [None; 3];
    for number in 0.. {
        let (at, began_ms, is_mistake) = (number % 3, now_ms(), number % 30 == 15);
        eventually("a write", TIMEOUT, async || match is_mistake {
            true => Ok(raw.delete_range(KeyRange::new("", "raw-b")).await?),
            false => Ok([raw, raw, bank][at].put(KEYS[at], number.to_string()).await?),
        })
        .await?;
        state[at] = (!is_mistake).then_some(number);
        steps.borrow_mut().push(Step { began_ms, acknowledged_ms: now_ms(), state });
    }
    Ok(())
}

async fn await_steps(steps: &RefCell<Vec<Step>>) -> Result<()> {
    let count = steps.borrow().len() + by_tier(60, 600);
    eventually("further writes", TIMEOUT, async || {
        ensure!(steps.borrow().len() >= count);
        Ok(())
    })
    .await
}

/// Returns the times that `backup list` offers.
async fn offered(place: &str) -> Result<Vec<[i64; 2]>> {
    let list: serde_json::Value =
        serde_json::from_str(&alone(&format!("backup list {place} -o json"), 0).await?.output)?;
    let millis = |time: &serde_json::Value| {
        anyhow::Ok(time.as_str().context("no time")?.parse::<Timestamp>()?.as_millisecond())
    };
    items(&list["restorable"]).iter().map(|it| Ok([millis(&it["from"])?, millis(&it["to"])?])).collect()
}

async fn check_restore(cluster: &Cluster, place: &str, at_ms: i64, steps: &[Step]) -> Result<()> {
    cluster.sheaf(&format!("backup restore {place} --at {at_ms} --replace --yes"), 0).await?;
    let ([raw, bank], mut state) = (clients(cluster).await?, [None; 3]);
    check_bank(&bank).await?;
    for (at, client) in [&raw, &raw, &bank].into_iter().enumerate() {
        let value = client.get(KEYS[at]).await?;
        state[at] = value.map(|it| String::from_utf8_lossy(&it).parse()).transpose()?;
    }
    let place =
        steps.iter().position(|it| it.state == state).with_context(|| format!("{state:?} never existed"))?;
    let (last, next) = (&steps[place], steps.get(place + 1));
    ensure!(last.began_ms <= at_ms + CLOCK_ERROR_MS, "a restore to {at_ms} has {last:?}");
    ensure!(next.is_none_or(|it| it.acknowledged_ms >= at_ms - CLOCK_ERROR_MS), "{at_ms} lacks {next:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_offered_time_gives_a_state_of_that_time_after_restarts_wrong_clocks_and_mistakes() -> Result<()>
{
    let options = |stores| Options { stores, keys: KeyMode::Keyspaces, ..Options::default() };
    let mut machines = FaultyMachines::start(options(3)).await?;
    machines.cluster.settle(3).await?;
    machines.cluster.sheaf("keyspace create shop --yes", 0).await?;
    let (both, steps) = (clients(&machines.cluster).await?, RefCell::default());
    both[0].split(["raw-b"]).await?;
    open_accounts(&both[1]).await?;
    let place = repository_of(&machines.cluster);
    let mut follower = spawn(&format!("backup follow {place}"), &cluster_variable(&machines.cluster))?;
    await_saved(&place).await?;

    let load = async { tokio::try_join!(transfer(&both[1], 1), write_in_order(&both, &steps)) };
    let faults = async {
        for at in 0..3 {
            await_steps(&steps).await?;
            machines.cluster.restart(at).await?;
            machines.cluster.settle(3).await?;
        }
        machines.restart_ahead(machines.cluster.leader_of(1).await?, 300)?;
        await_steps(&steps).await?;
        let end_ms = now_ms();
        (0..3).try_for_each(|at| machines.restart_ahead(at, 300))?;
        await_steps(&steps).await?;
        (0..3).try_for_each(|at| machines.restart_ahead(at, 0))?;
        await_steps(&steps).await?;
        anyhow::Ok((end_ms, now_ms()))
    };
    let (end_ms, undated_ms) = tokio::select! { Err(error) = Box::pin(load) => return Err(error), times = Box::pin(faults) => times? };
    follower.kill().await?;
    machines.cluster.sheaf(&format!("backup follow {place} --exit-after 2s"), 0).await?;

    let (target, steps) = (Cluster::start(options(1)).await?, steps.take());
    let refusal = target.sheaf(&format!("backup restore {place} --at {undated_ms} --yes"), 4).await?.error;
    ensure!(refusal.contains("clock"), "{refusal}");
    let windows = offered(&place).await?;
    ensure!(windows.iter().all(|[_, to]| *to < undated_ms), "{windows:?}");
    let times =
        Vec::from_iter(windows.iter().flat_map(|[from, to]| steps[40].acknowledged_ms.max(*from)..=*to));
    ensure!(times.len() > usize::try_from(end_ms - steps[40].acknowledged_ms)? / 3, "{windows:?}");
    let mut random = types::Random::new(end_ms.cast_unsigned());
    for _ in 0..by_tier(6, 50) {
        let at_ms = times[usize::try_from(random.draw() % times.len() as u64)?];
        check_restore(&target, &place, at_ms, &steps).await?;
    }
    check_latest(&target, &place, &steps).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_time_of_an_earlier_restore_is_not_offered() -> Result<()> {
    let cluster = filled(1).await?;
    let place = repository_of(&cluster);
    let mut follower = spawn(&format!("backup follow {place}"), &cluster_variable(&cluster))?;
    await_saved(&place).await?;
    let began_ms = now_ms();
    cluster.sheaf(&format!("backup restore {place} --at latest --replace --yes"), 0).await?;
    let ended_ms = now_ms();
    follower.kill().await?;
    cluster.sheaf(&format!("backup follow {place} --exit-after 2s"), 0).await?;
    // The repository knows of that time also when the feed is gone.
    cluster.sheaf("feed drop backup --yes", 0).await?;
    let [[_, from], [to, _]] = offered(&place).await?[..] else { anyhow::bail!("the times have no gap") };
    ensure!(began_ms <= from && to <= ended_ms + CLOCK_ERROR_MS, "{from} to {to}");
    cluster.sheaf(&format!("backup restore {place} --at {} --replace --yes", from.midpoint(to)), 4).await?;
    Ok(())
}

/// The newest state needs no time of day.
async fn check_latest(cluster: &Cluster, place: &str, steps: &[Step]) -> Result<()> {
    cluster.sheaf(&format!("backup restore {place} --at latest --replace --yes"), 0).await?;
    let value = clients(cluster).await?[0].get(KEYS[1]).await?.context("the key is missing")?;
    ensure!(Some(String::from_utf8_lossy(&value).parse()?) >= steps.last().and_then(|it| it.state[1]));
    Ok(())
}
