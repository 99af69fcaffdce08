//! The cost of a feed to puts, the delay of a watch and its rate when it is behind, and the lag of a continuous backup.

use std::{
    process::Stdio,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, bail, ensure};
use client::{Edit, KeyRange};
use tests::{Cluster, Verb, eventually};
use tokio::time::{interval, sleep};

use crate::{
    figures::{Figures, Summary},
    systems::{grouped, number},
    testbed::{first_key, spell},
};

/// A prefix would put all keys into one region.
const PUTS: &str = "bench put --prefix= --keys 20k --concurrency 512 --quiet";

#[derive(clap::Args)]
pub(crate) struct Options {
    #[arg(long, default_value_t = 1)]
    regions: usize,
    /// Number of turns without a feed, with one, and with a continuous backup.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    turns: u32,
}

pub(crate) async fn measure(options: &Options, summary: &mut Summary) -> Result<()> {
    let cluster = Cluster::start(tests::Options::default()).await?;
    let key = |part| first_key(part, options.regions);
    if options.regions > 1 {
        cluster.client().await?.split((1..options.regions).map(key)).await?;
    }
    cluster.whole(3).await?;
    let (mut ratios, mut lag) = ([Vec::new(), Vec::new()], Duration::ZERO);
    put_rate(&cluster).await?;
    for _ in 0..options.turns {
        let plain = put_rate(&cluster).await?;
        cluster.sheaf("feed create backup --yes", 0).await?;
        ratios[0].push(put_rate(&cluster).await? / plain);
        ratios[1].push(followed_put_rate(&cluster, &mut lag).await? / plain);
        cluster.sheaf("feed drop backup --yes", 0).await?;
        eventually("the journals to go", Duration::from_mins(1), async || {
            ensure!(cluster.metrics(0, ["sheaf_journal_bytes"]).await?[0] < 1.0);
            Ok(())
        })
        .await?;
    }
    for (name, ratios) in ["in a feed", "with `backup follow`"].into_iter().zip(ratios) {
        let ratios = Vec::from_iter(ratios.iter().map(|ratio| format!("{ratio:.2}")));
        summary.add(format!("puts {name} ÷ plain puts"), ratios.join(", "));
    }
    summary.add("the most that a disaster would lose", format!("{:.1} s", lag.as_secs_f64()));
    cluster.sheaf("feed create all --yes", 0).await?;
    summary.add(
        "puts beside 120 idle watches ÷ puts in a feed",
        beside_idle_watches(&cluster, options.turns).await?,
    );
    summary.add("from sending a put to its change, at 100 a second", delays(&cluster).await?);
    summary.add("changes a second of a watch that is behind", grouped(backlog_rate(&cluster).await?));
    Ok(())
}

async fn put_rate(cluster: &Cluster) -> Result<f64> {
    let line = format!("{PUTS} --warmup 1s --duration 4s");
    Ok(number(&cluster.json(&line, 0).await?, "/ops/put/per_second"))
}

/// The watches have keys of the loaded regions that nobody writes.
async fn beside_idle_watches(cluster: &Cluster, turns: u32) -> Result<String> {
    let (client, mut ratios) = (cluster.client().await?, Vec::new());
    for _ in 0..turns {
        let (alone, mut watches) = (put_rate(cluster).await?, tokio::task::JoinSet::new());
        for number in 0..120 {
            let prefix = first_key(number, 120) + "/idle";
            let mut watch = client.watch(KeyRange::with_prefix(prefix.as_bytes()), None);
            watch.next().await?;
            watches.spawn(async move { while watch.next().await.is_ok() {} });
        }
        ratios.push(format!("{:.2}", put_rate(cluster).await? / alone));
        ensure!(watches.try_join_next().is_none(), "a watch has ended");
    }
    Ok(ratios.join(", "))
}

/// Returns the last time that a continuous backup can restore. Fails if it has saved nothing, or has a gap.
pub(crate) async fn last_restorable(vault: &str) -> Result<SystemTime> {
    let list: serde_json::Value =
        serde_json::from_str(&Verb::run(&["backup", "list", vault, "-o", "json"]).await?.output)?;
    let [span] = tests::items(&list["restorable"]) else {
        bail!("the continuous backup should restore one span of time, and has {}", list["restorable"]);
    };
    Ok(span["to"].as_str().context("a span has no end")?.parse::<jiff::Timestamp>()?.into())
}

/// Raises `lag` to the highest age of the last restorable time, under the load and until the next save after it.
async fn followed_put_rate(cluster: &Cluster, lag: &mut Duration) -> Result<f64> {
    let folder = tempfile::tempdir()?;
    let (vault, mut command) = (folder.path().join("vault").display().to_string(), Verb::command()?);
    command.args(["backup", "follow", &vault, "--addr", &cluster.addresses().join(",")]);
    let _follower = command.stdout(Stdio::null()).kill_on_drop(true).spawn()?;
    let saved = async || last_restorable(&vault).await;
    eventually("the first changes", Duration::from_mins(1), async || saved().await.map(drop)).await?;
    let (end, mut last) = (SystemTime::now() + Duration::from_secs(5), saved().await?);
    let sample = async {
        while last < end {
            sleep(Duration::from_secs(1)).await;
            let next = saved().await?;
            // The repository may have stayed at the older time until just now.
            (*lag, last) = (last.elapsed().unwrap_or_default().max(*lag), next);
        }
        Ok(())
    };
    Ok(tokio::try_join!(put_rate(cluster), sample)?.0)
}

async fn delays(cluster: &Cluster) -> Result<Figures> {
    const COUNT: u64 = 1_200;
    let (client, began, mut figures) = (cluster.client().await?, Instant::now(), Figures::default());
    let mut watch = client.watch(KeyRange::ALL, None);
    client.checksum(KeyRange::ALL).await?;
    watch.next().await?;
    let write = async {
        let (mut ticks, mut random) = (interval(Duration::from_millis(10)), types::Random::new(1));
        for _ in 0..COUNT {
            ticks.tick().await;
            client.put(spell(random.draw().into()), began.elapsed().as_micros().to_string()).await?;
        }
        anyhow::Ok(())
    };
    let read = async {
        while figures.0.count() < COUNT {
            for change in watch.next().await?.changes {
                if let Edit::Put { value, .. } = change.edit {
                    figures
                        .0
                        .record((began + Duration::from_micros(str::from_utf8(&value)?.parse()?)).elapsed());
                }
            }
        }
        Ok(())
    };
    tokio::try_join!(write, read)?;
    Ok(figures)
}

/// Writes more than a memtable holds, and then reads it.
async fn backlog_rate(cluster: &Cluster) -> Result<f64> {
    let client = cluster.client().await?;
    let cursor = client.watch(KeyRange::ALL, None).next().await?.cursor;
    let line = format!("{PUTS} --value-size 1024 --warmup 0s --ops 80k");
    cluster.json(&line, 0).await?;
    client.delete("end").await?;
    let (mut watch, began, mut count) = (client.watch(KeyRange::ALL, Some(cursor)), Instant::now(), 0);
    loop {
        let changes = watch.next().await?.changes;
        count += changes.len();
        if changes.iter().any(|it| matches!(it.edit, Edit::Delete { .. })) {
            return Ok(count as f64 / began.elapsed().as_secs_f64());
        }
    }
}
