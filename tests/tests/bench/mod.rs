//! `sheaf bench` against real stores: its verdicts, faults, checks, workloads and sweeps.

mod bottlenecks;
mod faults;
mod leases;
mod majority;
mod proxy;
mod sweeps;
mod transactions;
mod verdicts;
mod verify;
mod workloads;

use std::{process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tests::Verb;
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{Child, ChildStderr},
    time::timeout,
};

pub(crate) use self::{faults::outlive_store_faults, workloads::WORKLOADS};

const TIMEOUT: Duration = Duration::from_secs(180);

/// A run of `sheaf bench` that answers in JSON.
pub(crate) struct Bench {
    child: Child,
    lines: Lines<BufReader<ChildStderr>>,
}

impl Bench {
    /// Starts a run without a warm-up. An underscore in a word of `line` stands for a space.
    pub(crate) fn start(line: &str) -> Result<Bench> {
        let mut command = Verb::command()?;
        command.arg("bench").args(
            line.split(' ')
                .map(|word| if word.contains('/') { word.to_owned() } else { word.replace('_', " ") }),
        );
        command.args(["--warmup", "0s", "--allow-debug", "-o", "json"]);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let lines = BufReader::new(child.stderr.take().context("it is piped")?).lines();
        Ok(Bench { child, lines })
    }

    /// Runs to the end, and returns the report. Fails unless the exit code is `code`.
    pub(crate) async fn run(line: &str, code: i32) -> Result<Value> {
        Bench::start(line)?.report(code).await.with_context(|| line.to_owned())
    }

    /// Starts a load over several regions that goes on until [`Bench::end_verified`].
    pub(crate) async fn begin_verified(cluster: &tests::Cluster) -> Result<Bench> {
        let load =
            "mixed --keys 200 --regions 8 --rate 200 --verify --duration 1h --errors-max 1 --yes --insecure";
        let mut bench = Bench::start(&format!("{load} --addr {}", cluster.addresses().join(",")))?;
        bench.prints_second(true).await?;
        Ok(bench)
    }

    /// Ends that load, and fails unless its history is linearizable.
    pub(crate) async fn end_verified(self) -> Result<()> {
        self.signal(Signal::INT)?;
        check_verified(&self.report(0).await?)
    }

    /// Waits for a line on standard error whose words fit.
    async fn prints(&mut self, fits: impl Fn(&[&str]) -> bool) -> Result<()> {
        let read = async {
            while !fits(
                &self
                    .lines
                    .next_line()
                    .await?
                    .context("it has ended")?
                    .split_whitespace()
                    .collect::<Vec<_>>(),
            ) {}
            Ok(())
        };
        timeout(TIMEOUT, read).await?
    }

    /// Waits for the line of a second with successes, or of one without any.
    pub(crate) async fn prints_second(&mut self, has_success: bool) -> Result<()> {
        self.prints(|words| words.len() == 13 && words[0] != "time" && (words[4] != "-") == has_success).await
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(self.child.id().context("it runs")?.cast_signed());
        Ok(kill_process(pid.context("a process id")?, signal)?)
    }

    pub(crate) async fn report(mut self, code: i32) -> Result<Value> {
        let mut errors = String::new();
        let listen = async {
            while let Some(line) = self.lines.next_line().await? {
                errors += &format!("{line}\n");
            }
            Ok(())
        };
        let (ended, ()) =
            timeout(TIMEOUT, async { tokio::try_join!(self.child.wait_with_output(), listen) }).await??;
        let report: Value = serde_json::from_slice(&ended.stdout).unwrap_or_default();
        ensure!(
            ended.status.code() == Some(code),
            "{}: {errors}\n{:#}\n{:#}",
            ended.status,
            report["verdict"],
            report["verification"]
        );
        Ok(if report.is_null() { errors.into() } else { report })
    }
}

/// Returns the status of the finding of this kind.
fn finding<'a>(report: &'a Value, kind: &str) -> Option<&'a str> {
    report["verdict"]["findings"].as_array()?.iter().find(|finding| finding["kind"] == kind)?["status"]
        .as_str()
}

/// Fails unless the run has verified acknowledged writes, and read each of their keys back.
pub(crate) fn check_verified(report: &Value) -> Result<()> {
    let checked = &report["verification"];
    let is_whole = checked["read_back_count"].as_u64() > Some(0)
        && checked["acknowledged_write_count"].as_u64() > Some(0);
    ensure!(
        is_whole && checked["wrong_key_count"] == 0 && checked["undecided_key_count"] == 0,
        "{checked:#}"
    );
    Ok(())
}

/// Fails unless the report has each of these figures of the costs, and it is not zero.
pub(crate) fn check_costs(report: &Value, pointers: &[&str]) -> Result<()> {
    let costs = &report["costs"];
    for pointer in ["/cpu_micros_per_op", "/total/peak_memory_bytes"].iter().chain(pointers) {
        ensure!(costs.pointer(pointer).and_then(Value::as_f64) > Some(0.0), "{pointer} in {costs:#}");
    }
    let mut stores = costs["stores"].as_object().into_iter().flat_map(|stores| stores.values());
    ensure!(stores.all(|it| it["disk_bytes"].as_f64() <= costs["peak_disk_bytes"].as_f64()), "{costs:#}");
    Ok(())
}
