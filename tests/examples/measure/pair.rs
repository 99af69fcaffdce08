//! The comparison of two binaries, or of two sets of flags. Both sides run `sheaf bench` at the same time, each with stores of
//! its own, so a machine's drift slows them alike.
//!
//! Each side runs in a session of its own, so the kernel gives it half of the CPU. The sides need different times to start,
//! and the later one ends alone, with other batches and other costs. So only the seconds in which both run count.

use std::{fs, ops::Range, process::Stdio, time::Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    join,
    process::Command,
};

use crate::systems::spread;

#[derive(Args)]
pub(crate) struct Options {
    /// The reference, such as "old/sheaf bench".
    reference: String,
    /// The command to compare with it.
    candidate: String,
    /// Number of rounds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Further arguments of both commands, such as `put --spawn 3 --regions 1000 --duration 10s`.
    #[arg(last = true)]
    arguments: Vec<String>,
}

/// One interval between two lines of a load generator.
struct Sample {
    time: Range<Instant>,
    per_second: f64,
    /// The CPU time of all its stores, divided by the length of the interval.
    cores: f64,
}

const FIGURES: [&str; 2] = ["stores' CPU per request, µs", "requests per second"];

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let mut rounds = Vec::new();
    for round in 1..=options.rounds {
        let (reference, candidate) =
            join!(run(&options.reference, &options.arguments), run(&options.candidate, &options.arguments));
        let sides = [reference?, candidate?];
        let (one, other) = (span(&sides[0])?, span(&sides[1])?);
        let shared = one.start.max(other.start)..one.end.min(other.end);
        ensure!(!shared.is_empty(), "the commands never measured at the same time: raise --duration");
        let [old, new] = sides.map(|samples| figures(&samples, &shared));
        println!(
            "round {round}, {:.0} shared seconds: {:.1} and {:.1} µs of CPU, {:.0} and {:.0} requests per second",
            (shared.end - shared.start).as_secs_f64(),
            old[0],
            new[0],
            old[1],
            new[1]
        );
        rounds.push([old, new]);
    }
    for (at, name) in FIGURES.iter().enumerate() {
        let [old, new] = [0, 1].map(|side| spread(rounds.iter().map(|round| round[side][at]))[1]);
        let [least, ratio, most] = spread(rounds.iter().map(|[old, new]| new[at] / old[at]));
        println!(
            "{name}: reference {old:.1}, candidate {new:.1}, ratio {ratio:.3} ({least:.3} to {most:.3})"
        );
    }
    Ok(())
}

/// Runs a load generator, and takes a sample at each line that it prints after its warm-up.
async fn run(command: &str, arguments: &[String]) -> Result<Vec<Sample>> {
    // `setsid` becomes the command, which so has the child's id.
    let mut child = Command::new("setsid")
        .args(command.split_whitespace())
        .args(arguments)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot run setsid")?;
    let generator = child.id().context("the child has ended")?;
    let mut lines = BufReader::new(child.stderr.take().context("the child has no stderr")?).lines();
    let (mut samples, mut messages, mut before) = (Vec::new(), String::new(), (Instant::now(), 0.0));
    while let Some(line) = lines.next_line().await? {
        let now = (Instant::now(), cpu_seconds_of_children(generator));
        let rate = rate_of(&line);
        if let Some(per_second) = rate.filter(|_| !line.ends_with("warm-up")) {
            let cores = (now.1 - before.1) / (now.0 - before.0).as_secs_f64();
            samples.push(Sample { time: before.0..now.0, per_second, cores });
        }
        if rate.is_none() {
            messages += &format!("\n{line}");
        }
        before = now;
    }
    ensure!(child.wait().await?.success(), "`{command}` failed:{messages}");
    // The first interval may include the start of the stores, and the last one their end.
    samples.pop();
    let samples = Vec::from_iter(samples.into_iter().skip(1));
    ensure!(
        samples.iter().all(|it| it.cores >= 0.0)
            && (samples.is_empty() || samples.iter().any(|it| it.cores > 0.0)),
        "`{command}` must keep the same stores of its own: pass --spawn, and no --runs or fault that ends a store"
    );
    Ok(samples)
}

/// Returns the requests per second, if this line of a load generator reports a second.
pub(crate) fn rate_of(line: &str) -> Option<f64> {
    line.split_whitespace().nth(1)?.parse().ok()
}

fn cpu_seconds_of_children(parent: u32) -> f64 {
    children_of(parent).iter().flat_map(|id| tests::cpu_time(id)).map(|time| time.as_secs_f64()).sum()
}

/// Returns the ids of the living children of a process.
pub(crate) fn children_of(parent: u32) -> Vec<String> {
    let threads = fs::read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten();
    let lists = Vec::from_iter(threads.flat_map(|thread| fs::read_to_string(thread.path().join("children"))));
    lists.iter().flat_map(|list| list.split_whitespace()).map(str::to_owned).collect()
}

fn span(samples: &[Sample]) -> Result<Range<Instant>> {
    let ends = samples.first().zip(samples.last());
    let (first, last) =
        ends.context("a command reported too few seconds: raise --duration, and omit --quiet")?;
    Ok(first.time.start..last.time.end)
}

/// Returns the [`FIGURES`] of one side during this time.
fn figures(samples: &[Sample], time: &Range<Instant>) -> [f64; 2] {
    let (mut count, mut cpu_seconds) = (0.0, 0.0);
    for sample in samples {
        let overlap =
            sample.time.end.min(time.end).saturating_duration_since(sample.time.start.max(time.start));
        count += sample.per_second * overlap.as_secs_f64();
        cpu_seconds += sample.cores * overlap.as_secs_f64();
    }
    [1e6 * cpu_seconds / count, count / (time.end - time.start).as_secs_f64()]
}
