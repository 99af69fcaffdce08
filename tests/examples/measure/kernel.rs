//! The kernel's part in a put: system calls, wake-ups and page faults of three real stores, which Callgrind cannot see.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
};

use crate::pair::{children_of, rate_of};

const LOADS: [&str; 4] = [
    "--regions 1 --concurrency 512",
    "--regions 1000 --concurrency 512",
    "--regions 1000 --rate 2k",
    "--regions 1 --concurrency 1",
];

/// The arguments of `perf stat` for each figure. A thread that leaves its core to sleep needs a wake-up.
const EVENTS: [&str; 3] =
    ["-e raw_syscalls:sys_enter", "-e sched:sched_switch --filter prev_state&255", "-e page-faults"];

const COUNTED_SECONDS: u32 = 8;

pub(crate) async fn measure() -> Result<()> {
    println!("{:<34}{:>14}{:>14}{:>14}", "per put", "system calls", "wake-ups", "page faults");
    for load in LOADS {
        let [calls, wakes, faults] = count(load).await?;
        println!("{load:<34}{calls:>14.2}{wakes:>14.2}{faults:>14.3}");
    }
    Ok(())
}

async fn count(load: &str) -> Result<[f64; 3]> {
    let arguments =
        format!("bench put --spawn 3 --keys 100k --warmup 3s --duration {}s {load}", COUNTED_SECONDS + 2);
    let mut bench = Command::new(tests::binary()?)
        .args(arguments.split(' '))
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    let generator = bench.id().context("the load generator has ended")?;
    let mut lines = BufReader::new(bench.stderr.take().context("the child has no stderr")?).lines();
    // Each line reports one second, so the counters begin behind the first one.
    let (mut perf, mut rates) = (None, Vec::new());
    while let Some(line) = lines.next_line().await? {
        let Some(rate) = rate_of(&line).filter(|_| !line.ends_with("warm-up")) else { continue };
        if perf.is_some() {
            rates.push(rate);
            continue;
        }
        let mut command = Command::new("perf");
        command.args(["stat", "-x,", "-p", &children_of(generator).join(",")]);
        command.args(EVENTS.iter().flat_map(|event| event.split(' ')));
        command.args(["--", "sleep", &COUNTED_SECONDS.to_string()]).stderr(Stdio::piped());
        perf = Some(command.spawn().context("cannot run perf")?);
    }
    ensure!(bench.wait().await?.success(), "`sheaf {arguments}` failed");
    let output = perf.context("the load generator reported no second")?.wait_with_output().await?;
    let text = String::from_utf8_lossy(&output.stderr);
    let request_count: f64 = rates.iter().take(COUNTED_SECONDS as usize).sum();
    let counts = text.lines().filter_map(|line| line.split(',').next()?.parse::<f64>().ok());
    let each = Vec::from_iter(counts.map(|count| count / request_count));
    each.try_into()
        .ok()
        .with_context(|| format!("perf, which needs the rights of root, did not count:\n{text}"))
}
