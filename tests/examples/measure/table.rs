//! The table of `make bench`: the same loads against Sheaf and etcd, each with three processes, fsync, and 256-byte values.

use std::{
    fs,
    hash::{BuildHasher, RandomState},
    path::PathBuf,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use bytes::Bytes;
use futures::future::try_join_all;
use prost::Message;
use serde_json::{Value, json};
use tests::{Cluster, eventually, free_address, unary};
use tokio::{process::Command, time::sleep};
use tonic::transport::{Channel, Endpoint};

const KEY_COUNT: u64 = 20_000;
const PAIR_BYTES: f64 = 16.0 + 256.0;
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The length of each load.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// The file for the figures as JSON.
    #[arg(long, default_value = "sheaf-bench-table.json")]
    report: PathBuf,
}

#[derive(Clone)]
pub(crate) enum Target {
    Sheaf(client::Client),
    Etcd(Channel),
}

/// The fields that etcd's requests to put and to get share, as long as a get leaves the second one empty.
#[derive(Message)]
struct EtcdRequest {
    #[prost(bytes, tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

/// A running system, and the figures so far.
struct Bench<'a> {
    name: &'static str,
    target: Target,
    pids: Vec<u32>,
    length: Duration,
    rows: &'a mut Vec<Value>,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let (length, mut rows) = (Duration::from_secs(options.seconds), Vec::new());
    println!(
        "{:<40}{:>9}{:>9}{:>9}{:>11}{:>13}{:>15}",
        "", "ops/s", "p50 ms", "p99 ms", "CPU µs/op", "switches/op", "written/byte"
    );
    for regions in [1, 32, 1_000] {
        let cluster = Cluster::start(tests::Options::default()).await?;
        let (client, pids) =
            (cluster.client().await?, (0..3).map(|at| cluster.pid(at)).collect::<Result<_>>()?);
        let mut bench = Bench { name: "sheaf", target: Target::Sheaf(client), pids, length, rows: &mut rows };
        if regions == 1 {
            bench.run_all().await?;
            continue;
        }
        divide(&cluster, regions).await?;
        bench.run(&format!("put, {regions} regions"), 512, true).await?;
        if regions == 1_000 {
            bench.rest().await?;
        }
    }
    if Command::new("etcd").arg("--version").output().await.is_ok() {
        etcd(length, &mut rows).await?;
    } else {
        println!("etcd is not installed (Debian: etcd-server)");
    }
    Ok(fs::write(
        &options.report,
        format!("{:#}\n", json!({ "schema": "sheaf.bench.table/v1", "rows": rows })),
    )?)
}

async fn etcd(length: Duration, rows: &mut Vec<Value>) -> Result<()> {
    let (folder, mut members) = (tempfile::tempdir()?, Vec::new());
    let urls: Vec<String> =
        (0..6).map(|_| Ok(format!("http://{}", free_address()?))).collect::<Result<_>>()?;
    for at in 0..3 {
        // The first member campaigns first, so that the load goes to the leader, as that of Sheaf does.
        let (peer, client, election) = (&urls[at], &urls[3 + at], if at == 0 { 1_000 } else { 30_000 });
        let flags = format!(
            "--name {at} --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --listen-client-urls {client} \
             --advertise-client-urls {client} --election-timeout {election} --initial-election-tick-advance=false \
             --initial-cluster 0={},1={},2={}",
            urls[0], urls[1], urls[2]
        );
        members.push(
            Command::new("etcd")
                .args(flags.split(' '))
                .current_dir(&folder)
                .stderr(Stdio::null())
                .kill_on_drop(true)
                .spawn()?,
        );
    }
    let target = Target::Etcd(Endpoint::new(urls[3].clone())?.connect_lazy());
    eventually("etcd", TIMEOUT, async || target.call(key(0), "first".into()).await).await?;
    Bench {
        name: "etcd",
        target,
        pids: members.iter().filter_map(|member| member.id()).collect(),
        length,
        rows,
    }
    .run_all()
    .await
}

/// Divides the keys of the loads evenly among regions.
pub(crate) async fn divide(cluster: &Cluster, regions: u64) -> Result<()> {
    let keys: Vec<_> = (1..regions).map(|part| Bytes::from(key(part * KEY_COUNT / regions))).collect();
    cluster.client().await?.split(keys).await?;
    cluster.whole(3).await.map(drop)
}

fn key(number: u64) -> Vec<u8> {
    format!("{number:016}").into()
}

impl Target {
    /// Puts a value, or gets the key if the value is empty.
    async fn call(&self, key: Vec<u8>, value: Bytes) -> Result<()> {
        match self {
            Target::Sheaf(client) if value.is_empty() => drop(client.get(key).await?),
            Target::Sheaf(client) => client.put(key, value).await?,
            Target::Etcd(channel) => {
                let method = if value.is_empty() { "/etcdserverpb.KV/Range" } else { "/etcdserverpb.KV/Put" };
                unary(channel, method, EtcdRequest { key, value }.encode_to_vec()).await?;
            }
        }
        Ok(())
    }

    /// Keeps `in_flight` calls under way for a time, and returns their latencies.
    pub(crate) async fn drive(
        &self,
        in_flight: usize,
        is_put: bool,
        length: Duration,
    ) -> Result<Vec<Duration>> {
        let end = Instant::now() + length;
        let workers = (0..in_flight).map(|_| tokio::spawn(self.clone().work(is_put, end)));
        Ok(try_join_all(workers).await?.into_iter().collect::<Result<Vec<_>>>()?.concat())
    }

    /// Calls until `end`, and returns the latencies.
    async fn work(self, is_put: bool, end: Instant) -> Result<Vec<Duration>> {
        let (random, mut latencies) = (RandomState::new(), Vec::new());
        let value: Bytes =
            (0..32).filter(|_| is_put).flat_map(|at| random.hash_one(at).to_le_bytes()).collect();
        while let Some(began) = Some(Instant::now()).filter(|now| *now < end) {
            self.call(key(random.hash_one(latencies.len()) % KEY_COUNT), value.clone()).await?;
            latencies.push(began.elapsed());
        }
        Ok(latencies)
    }
}

impl Bench<'_> {
    async fn run_all(&mut self) -> Result<()> {
        for (load, in_flight, is_put) in
            [("put", 512, true), ("put", 1, true), ("get", 512, false), ("get", 1, false)]
        {
            self.run(load, in_flight, is_put).await?;
        }
        Ok(())
    }

    async fn run(&mut self, load: &str, in_flight: usize, is_put: bool) -> Result<()> {
        self.target.drive(in_flight, is_put, Duration::from_secs(1)).await?;
        let (before, began) = (self.used()?, Instant::now());
        let mut latencies = self.target.drive(in_flight, is_put, self.length).await?;
        let (after, count) = (self.used()?, latencies.len() as f64);
        let rate = count / began.elapsed().as_secs_f64();
        latencies.sort_unstable();
        let [p50, p99] =
            [50, 99].map(|percent| latencies[latencies.len() * percent / 100].as_secs_f64() * 1e3);
        let [cpu, switches, written] =
            [(0, 1e3), (1, 1.0), (2, PAIR_BYTES)].map(|(at, unit)| (after[at] - before[at]) / count / unit);
        println!(
            "{:<40}{rate:>9.0}{p50:>9.2}{p99:>9.2}{cpu:>11.0}{switches:>13.1}{written:>15.1}",
            format!("{} {load}, {in_flight} in flight", self.name)
        );
        self.rows.push(json!({
            "system": self.name, "load": load, "in_flight": in_flight, "per_second": rate, "p50_millis": p50,
            "p99_millis": p99, "cpu_micros": cpu, "context_switches": switches,
            "written_per_user_byte": written,
        }));
        Ok(())
    }

    async fn rest(&mut self) -> Result<()> {
        sleep(self.length).await;
        let [before, ..] = self.used()?;
        sleep(self.length).await;
        let percent = (self.used()?[0] - before) / 1e7 / self.length.as_secs_f64();
        println!("{} idle with these regions: {percent:.1} % of a core", self.name);
        self.rows.push(json!({ "system": self.name, "load": "idle", "core_percent": percent }));
        Ok(())
    }

    /// Returns the nanoseconds on a processor, the context switches, and the bytes written to disk, of all servers.
    fn used(&self) -> Result<[f64; 3]> {
        let mut used = [0.0; 3];
        for pid in &self.pids {
            used[0] += tests::cpu_time(&pid.to_string())?.as_nanos() as f64;
            let threads = fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
            for text in threads.flat_map(|thread| fs::read_to_string(thread.path().join("schedstat"))) {
                let figures: Vec<f64> = text.split_whitespace().flat_map(str::parse).collect();
                used[1] += figures[2];
            }
            let io = fs::read_to_string(format!("/proc/{pid}/io"))?;
            used[2] += io
                .lines()
                .find_map(|line| line.strip_prefix("write_bytes: "))
                .context("written bytes")?
                .parse::<f64>()?;
        }
        Ok(used)
    }
}
