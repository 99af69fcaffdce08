//! Two load generators at the same time, each with stores of its own. A machine's drift then slows both alike.
//!
//! Each command runs in a session of its own, so the kernel gives it half of the processor. The commands need different times
//! to start, and the later one ends alone at twice its speed. So only the seconds in which both run count.

use std::{ops::Range, process::Stdio, time::Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    join,
    process::Command,
};

#[derive(Args)]
pub(crate) struct Options {
    /// The reference, such as "old/sheaf bench put".
    reference: String,
    /// The command to compare with it.
    candidate: String,
    /// Number of rounds.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Further arguments of both commands.
    #[arg(last = true)]
    arguments: Vec<String>,
}

/// The rate that a load generator has reported for one interval.
struct Sample {
    time: Range<Instant>,
    rate: f64,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let mut ratios = Vec::new();
    for _ in 0..options.rounds {
        let (reference, candidate) =
            join!(run(&options.reference, &options.arguments), run(&options.candidate, &options.arguments));
        let (reference, candidate) = (reference?, candidate?);
        let (one, other) = (span(&reference)?, span(&candidate)?);
        let shared = one.start.max(other.start)..one.end.min(other.end);
        ensure!(!shared.is_empty(), "the commands never measured at the same time: raise --duration");
        let (reference, candidate) = (mean_rate(&reference, &shared), mean_rate(&candidate, &shared));
        let (seconds, ratio) = ((shared.end - shared.start).as_secs(), candidate / reference);
        println!("{reference:.0}/s and {candidate:.0}/s in {seconds} shared seconds: {ratio:.3}");
        ratios.push(ratio);
    }
    ratios.sort_by(f64::total_cmp);
    let (lowest, median, highest) = (ratios[0], ratios[(ratios.len() - 1) / 2], ratios[ratios.len() - 1]);
    let mean = ratios.iter().sum::<f64>() / ratios.len() as f64;
    println!("candidate / reference: mean {mean:.3}, median {median:.3}, from {lowest:.3} to {highest:.3}");
    Ok(())
}

/// Runs a load generator, and returns the rates that it reports each second after its warm-up.
async fn run(command: &str, arguments: &[String]) -> Result<Vec<Sample>> {
    let mut child = Command::new("setsid")
        .arg("--wait")
        .args(command.split_whitespace())
        .args(arguments)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot run setsid")?;
    let mut lines = BufReader::new(child.stderr.take().context("the child has no stderr")?).lines();
    let (mut samples, mut last_line, mut since) = (Vec::new(), String::new(), Instant::now());
    while let Some(line) = lines.next_line().await? {
        let time = since..Instant::now();
        since = time.end;
        let rate = line.split_whitespace().nth(1).and_then(|word| word.parse().ok());
        samples.extend(rate.filter(|_| !line.ends_with("warm-up")).map(|rate| Sample { time, rate }));
        last_line = line;
    }
    ensure!(child.wait().await?.success(), "`{command}` failed: {last_line}");
    // The last interval includes the end of the load.
    samples.pop();
    Ok(samples)
}

fn span(samples: &[Sample]) -> Result<Range<Instant>> {
    let (first, last) = samples.first().zip(samples.last()).context("a command reported no rates")?;
    Ok(first.time.start..last.time.end)
}

fn mean_rate(samples: &[Sample], time: &Range<Instant>) -> f64 {
    let overlap = |sample: &Sample| {
        sample.time.end.min(time.end).saturating_duration_since(sample.time.start.max(time.start))
    };
    let count: f64 = samples.iter().map(|sample| sample.rate * overlap(sample).as_secs_f64()).sum();
    count / (time.end - time.start).as_secs_f64()
}
