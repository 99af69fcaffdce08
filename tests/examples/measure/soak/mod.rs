//! `make soak`: a long mixed load beside a watch, a continuous backup, scrubs, moves and kills. It fails at a wrong answer or change,
//! at a backup that fails or restores other data, at a stall of RocksDB, and if memory, open files or disks pass their bounds.

mod load;
mod record;

use std::{
    fs,
    path::PathBuf,
    rc::Rc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tests::{
    Cluster, Verb,
    results::{self, Table},
};
use tokio::{
    process::Child,
    time::{MissedTickBehavior, interval},
};
use types::Random;

use self::{
    load::{Load, PAIR_BYTES},
    record::{Point, Usage},
};
use crate::{
    systems::{self, PAGE, grouped, header},
    testbed::first_key,
    watch::last_restorable,
};

/// The length of the soak that the benchmarks show.
const FULL_MINUTES: u64 = 60;
/// The time between two points. Everything else happens at multiples of it.
const STEP: Duration = Duration::from_secs(10);
const STEPS_PER_MINUTE: u64 = 6;
const KILL_STEPS: u64 = 24;
const DOWN_STEPS: u64 = 2;
const BACKUP_STEPS: u64 = 168;

/// The settings of a machine with 2 GiB, whose cache fills early, and the sum of their limits.
const CONFIGURATION: &str = "memory_limit = '512MiB'\nblock_cache_size = '256MiB'\nlog_memtable_size = '128MiB'\nkv_memtable_size = '64MiB'\n";
const MEMORY_BYTES_MAX: u32 = (512 + 256 + 2 * 128 + 4 * 64) << 20;

#[derive(clap::Args, serde::Serialize)]
pub(crate) struct Options {
    #[arg(long, default_value_t = FULL_MINUTES, value_parser = clap::value_parser!(u64).range(1..))]
    minutes: u64,
    /// The time without load at the end, in which the disks shrink.
    #[arg(long, default_value_t = 10)]
    idle_minutes: u64,
    /// Kills and backups need three stores, and moves four.
    #[arg(long, default_value_t = 4)]
    stores: usize,
    /// Each has a value of 1 KiB, in up to three replicas.
    #[arg(long, default_value_t = 4_000_000)]
    keys: usize,
    #[arg(long, default_value_t = 3_000)]
    regions: usize,
    /// The requests a second.
    #[arg(long, default_value_t = 1_500, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// The folder for the figures, their picture, and the stores' logs.
    #[arg(long, default_value = "sheaf-soak")]
    #[serde(skip)]
    out: PathBuf,
    /// The page whose table a soak that passes replaces. The default page takes no soak of less than an hour.
    #[arg(long, default_value = PAGE)]
    #[serde(skip)]
    page: PathBuf,
}

struct Soak<'a> {
    options: &'a Options,
    cluster: Cluster,
    load: &'a Rc<Load>,
    began: Instant,
    points: Vec<Point>,
    down: Option<usize>,
    backup: Option<Child>,
    counts: Counts,
}

#[derive(Default, serde::Serialize)]
struct Counts {
    answers: u64,
    kills: usize,
    backups: u64,
    moves: u64,
    paused_seconds: u64,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    results::check_place(&options.page, "soak")?;
    fs::create_dir_all(&options.out)?;
    let (stores, configuration) = (options.stores, CONFIGURATION.to_owned());
    let cluster =
        Cluster::start(tests::Options { stores, configuration, ..tests::Options::default() }).await?;
    cluster.whole(stores.min(3)).await?;
    cluster.sheaf("setting set merge_after never --yes", 0).await?;
    cluster
        .split_at(&Vec::from_iter((1..options.regions).map(|part| first_key(part, options.regions))))
        .await?;
    await_balance(&cluster, options).await?;
    let load = &Rc::new(Load::fill(cluster.client().await?, options.keys).await?);
    cluster.sheaf(&format!("setting set change_life {}s --yes", options.change_life().as_secs()), 0).await?;
    // The first region is due after half of this time.
    cluster.sheaf(&format!("setting set scrub_every {}s --yes", options.minutes * 30), 0).await?;

    let (points, down, backup, counts) = Default::default();
    let mut soak = Soak { options, cluster, load, began: Instant::now(), points, down, backup, counts };
    let ended = soak.run().await;
    for at in 0..stores {
        fs::write(options.out.join(format!("store-{}.log", at + 1)), soak.cluster.log(at))?;
    }
    let peak = record::peak(&soak.points);
    soak.report(peak).await.and(ended)?;
    record::check(&soak.points, peak, MEMORY_BYTES_MAX.into(), options.data_bytes())?;
    if options.minutes < FULL_MINUTES && options.page.as_os_str() == PAGE {
        return Ok(());
    }
    let origin = systems::own_origin(systems::own_command()).await?;
    systems::publish(&options.page, "soak", &origin, &soak.table(peak))
}

async fn await_balance(cluster: &Cluster, options: &Options) -> Result<()> {
    let share = (options.regions * options.stores.min(3) / options.stores) as f64;
    tests::eventually("each store to have its share", Duration::from_secs(900), async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        for at in 0..options.stores {
            let [count] = cluster.metrics(at, ["sheaf_store_regions"]).await?;
            ensure!(count >= 0.9 * share, "one has {count} regions");
        }
        Ok(())
    })
    .await
}

impl Options {
    /// Journals are trimmed for most of the run.
    fn change_life(&self) -> Duration {
        Duration::from_secs((self.minutes * 10).max(120))
    }

    /// Returns the bytes of the keys and values on each store.
    fn data_bytes(&self) -> f64 {
        (self.keys * PAIR_BYTES * self.stores.min(3) / self.stores) as f64
    }
}

impl Soak<'_> {
    async fn run(&mut self) -> Result<()> {
        let (load, follower) = (self.load, self.begin_following().await?);
        let mut watch = self.cluster.client().await?.watch(client::KeyRange::ALL, None);
        watch.next().await?;
        self.began = Instant::now();
        tokio::select! {
            wrong = load.consume(watch) => return wrong,
            ended = self.run_load() => ended?,
        }
        self.restore(follower).await
    }

    /// Starts the continuous backup, and waits for its first changes.
    async fn begin_following(&self) -> Result<Child> {
        let follower = self.command("backup follow vault")?;
        tests::eventually("a restorable time", Duration::from_mins(30), async || {
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.backup_lag().await.map(drop)
        })
        .await?;
        Ok(follower)
    }

    async fn backup_lag(&self) -> Result<Duration> {
        let vault = self.cluster.folder().join("vault").display().to_string();
        Ok(last_restorable(&vault).await?.elapsed().unwrap_or_default())
    }

    /// Ends the continuous backup, replaces all keys with those of its last instant, and reads them.
    async fn restore(&self, mut follower: Child) -> Result<()> {
        let id = follower.id().and_then(|id| Pid::from_raw(id.cast_signed())).context("no follower")?;
        kill_process(id, Signal::TERM)?;
        ensure!(follower.wait().await?.success(), "the continuous backup has failed");
        self.finish("feed drop backup --yes").await?;
        self.finish("backup verify vault").await?;
        self.finish("backup restore vault --at latest --replace --yes").await?;
        self.load.verify().await
    }

    async fn run_load(&mut self) -> Result<()> {
        let (load, options) = (self.load, self.options);
        tokio::select! {
            wrong = load.run(options.rate) => return wrong,
            ended = self.observe(options.minutes, true) => ended?,
        }
        if let Some(at) = self.down.take() {
            self.cluster.resume(at).await?;
        }
        self.end_backup().await?;
        self.cluster.whole(options.stores.min(3)).await?;
        tokio::try_join!(load.verify(), self.observe(options.idle_minutes, false))?;
        load.await_changes().await?;
        let [hashed_bytes] = self.cluster.metrics(0, ["sheaf_scrub_bytes_total"]).await?;
        ensure!(hashed_bytes > 0.0 || options.stores == 1, "no copy was scrubbed");
        for at in 0..options.stores {
            if let Some(line) = self.cluster.find_stall(at)? {
                bail!("RocksDB has stalled store {}: {line}", at + 1);
            }
        }
        // It would name replicas that differ.
        self.cluster.sheaf("status", 0).await.map(drop)
    }

    async fn observe(&mut self, minutes: u64, is_loaded: bool) -> Result<()> {
        let mut ticks = interval(STEP);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.reset();
        for step in 1..=minutes * STEPS_PER_MINUTE {
            ticks.tick().await;
            self.note(is_loaded).await?;
            if is_loaded && self.options.stores >= 3 {
                self.disturb(step).await?;
            }
        }
        Ok(())
    }

    async fn note(&mut self, is_loaded: bool) -> Result<()> {
        let (minute, answers) = (self.began.elapsed().as_secs_f64() / 60.0, self.load.done_count.get());
        let seconds = 60.0 * (minute - self.points.last().map_or(0.0, |last| last.minute));
        let new_count = answers - std::mem::replace(&mut self.counts.answers, answers);
        let (watch_lag, backup_lag) = (self.load.watch_lag(), self.backup_lag().await?);
        // Consumers do not slow writers. Where the load takes all cores, they would lose their changes to the trimmer.
        let pauses = is_loaded && watch_lag.max(backup_lag) > self.options.change_life() / 2;
        self.load.is_paused.set(pauses);
        self.counts.paused_seconds += u64::from(pauses) * STEP.as_secs();
        let mut point = Point {
            minute,
            per_second: is_loaded.then_some(new_count as f64 / seconds),
            p99_millis: self.load.take_p99().map(|time| 1e3 * time.as_secs_f64()),
            watch_lag_seconds: watch_lag.as_secs_f64(),
            backup_lag_seconds: backup_lag.as_secs_f64(),
            stores: Vec::new(),
        };
        for at in 0..self.options.stores {
            if self.down != Some(at)
                && let Some(status) = self.cluster.try_wait(at)?
            {
                bail!("store {} has ended with {status}", at + 1);
            }
            let names = [
                "process_resident_memory_bytes",
                "process_open_fds",
                "sheaf_kv_disk_bytes",
                "sheaf_log_disk_bytes",
            ];
            let usage = |[memory_bytes, open_files, kv, log]: [f64; 4]| Usage {
                memory_bytes,
                open_files,
                disk_bytes: kv + log,
            };
            point
                .stores
                .push(self.cluster.metrics(at, names).await.ok().map(usage).filter(|it| it.disk_bytes > 0.0));
        }
        println!("{}", serde_json::to_string(&point)?);
        self.points.push(point);
        Ok(())
    }

    /// Spares the first store, so that whatever it leaks adds up.
    async fn disturb(&mut self, step: u64) -> Result<()> {
        if let Some(backup) = &mut self.backup
            && backup.try_wait()?.is_some()
        {
            self.end_backup().await?;
        }
        if step.is_multiple_of(KILL_STEPS) {
            // A backup begins anew at the latest when all three stores of a region have restarted, so it meets the kills of two.
            let count = if self.backup.is_some() { 2 } else { self.options.stores - 1 };
            self.cluster.kill(*self.down.insert(1 + self.counts.kills % count))?;
            self.counts.kills += 1;
        } else if let Some(at) = self.down.take_if(|_| step % KILL_STEPS == DOWN_STEPS) {
            self.cluster.spawn(at)?;
        }
        if step % BACKUP_STEPS == KILL_STEPS * 2 / 3 && self.backup.is_none() {
            self.backup = Some(self.command("backup create vault")?);
        }
        // A move is refused while a replica of its region is down.
        self.counts.moves += u64::from(self.begin_move(step).await.is_ok());
        Ok(())
    }

    async fn begin_move(&self, step: u64) -> Result<()> {
        let part = Random::new(step).place(self.options.regions);
        let key = first_key(part, self.options.regions);
        let regions =
            self.cluster.client().await?.regions(client::KeyRange::new(key.clone(), key + "0")).await?;
        let (region, _) = regions.first().context("no region")?;
        let mut stores = self.cluster.stores().await?.into_iter().filter_map(|view| Some(view.store?.id));
        let to =
            stores.find(|id| region.peers.iter().all(|peer| peer.store_id.0 != *id)).context("no store")?;
        let from = region.peers[part % region.peers.len()].store_id;
        let line = format!("region move {} --from {from} --to {to} --pin-for 0s --detach --yes", region.id);
        self.cluster.sheaf(&line, 0).await.map(drop)
    }

    async fn end_backup(&mut self) -> Result<()> {
        let Some(mut backup) = self.backup.take() else { return Ok(()) };
        ensure!(backup.wait().await?.success(), "a backup has failed");
        // A prune would hide a gap ahead of this backup.
        self.backup_lag().await?;
        self.finish("backup prune vault --keep-last 1 --yes").await?;
        self.counts.backups += 1;
        Ok(())
    }

    /// Runs a command that may take minutes.
    async fn finish(&self, line: &str) -> Result<()> {
        let status = self.command(line)?.wait().await?;
        ensure!(status.success(), "sheaf {line}: {status}");
        Ok(())
    }

    fn command(&self, line: &str) -> Result<Child> {
        let mut command = Verb::command()?;
        command.args(line.split(' ')).env("SHEAF_CLUSTER", self.cluster.addresses().join(","));
        Ok(command.current_dir(self.cluster.folder()).spawn()?)
    }

    fn table(&self, peak: Usage) -> Table {
        let counts = &self.counts;
        let mut table = header(
            "checked answers | checked changes | failed | kills | moves | backups | most lag of the watch, s | load paused, s | \
             most memory, MB | sum of its limits, MB | most open files | most disk per byte",
        );
        let whole = [
            counts.answers as f64,
            self.load.watched_count.get() as f64,
            self.load.failed_count.get() as f64,
            counts.kills as f64,
            counts.moves as f64,
            counts.backups as f64,
            self.points.iter().map(|it| it.watch_lag_seconds).fold(0.0, f64::max),
            counts.paused_seconds as f64,
            peak.memory_bytes / 1e6,
            f64::from(MEMORY_BYTES_MAX) / 1e6,
            peak.open_files,
        ];
        let disk = peak.disk_bytes / self.options.data_bytes();
        table.push(whole.map(grouped).into_iter().chain([format!("{disk:.2}")]).collect());
        table
    }

    async fn report(&self, peak: Usage) -> Result<()> {
        let (points, data_bytes) = (&self.points, self.options.data_bytes());
        let [scrubbed_bytes] = self.cluster.metrics(0, ["sheaf_scrub_bytes_total"]).await.unwrap_or_default();
        let mut summary = json!({
            "options": self.options,
            "counts": self.counts,
            "failed": self.load.failed_count.get(),
            "changes": self.load.watched_count.get(),
            "scrubbed_bytes": scrubbed_bytes,
            "peak_memory_bytes": peak.memory_bytes,
            "peak_open_files": peak.open_files,
            "peak_disk_per_byte": peak.disk_bytes / data_bytes,
            "last_disk_per_byte": record::peak(&points[points.len().saturating_sub(1)..]).disk_bytes / data_bytes,
        });
        println!("{summary:#}");
        summary["points"] = serde_json::to_value(points)?;
        fs::write(self.options.out.join("soak.json"), summary.to_string())?;
        record::draw(points, &self.options.out.join("soak.svg"))
    }
}
