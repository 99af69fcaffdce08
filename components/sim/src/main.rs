//! `cargo sim`: runs seeds of the simulator and reports the events in them.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command line talks to its user")]

use std::{process::ExitCode, time::Duration};

use clap::Parser;
use sim::{
    outage::Figures,
    run::{Goal, Totals},
    runner::{self, Seeds},
};

/// Run seeds of the simulator.
#[derive(Parser)]
#[command(bin_name = "cargo sim", args_override_self = true)]
struct Arguments {
    /// Run one seed. The same seed always does the same.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(..u64::MAX))]
    seed: u64,
    /// Run the seeds from A up to, not including, B.
    #[arg(long, value_name = "A..B", value_parser = parse_seeds, overrides_with = "seed")]
    seeds: Option<Seeds>,
    /// Let faults go on for at least S seconds of virtual time.
    #[arg(long, value_name = "S", default_value_t = Goal::default().time.as_secs())]
    virtual_seconds: u64,
    /// Let faults go on until N requests of clients have ended.
    #[arg(long, value_name = "N", default_value_t = Goal::default().requests)]
    requests: u64,
    /// Let faults go on until N of them have happened.
    #[arg(long, value_name = "N", default_value_t = Goal::default().faults)]
    faults: u64,
    /// Run N seeds at once, at most 64.
    #[arg(long, value_name = "N", default_value_t = 2)]
    threads: usize,
    /// Check the invariants less often. A seed has the same events, and ends sooner.
    #[arg(long)]
    sparse_checks: bool,
    /// Print every event of a single seed.
    #[arg(long)]
    trace: bool,
}

impl Arguments {
    fn seeds(&self) -> Seeds {
        self.seeds.clone().unwrap_or(self.seed..self.seed + 1)
    }

    fn goal(&self) -> Goal {
        Goal {
            time: Duration::from_secs(self.virtual_seconds),
            requests: self.requests,
            faults: self.faults,
            has_sparse_checks: self.sparse_checks,
        }
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    println!("seed     {}  trace", Totals::HEADER);
    let mut totals = Totals::default();
    let mut failed = Vec::new();
    runner::run_all(
        arguments.seeds(),
        arguments.goal(),
        arguments.threads.clamp(1, 64),
        arguments.trace,
        |end| {
            if let Some(trace) = &end.trace {
                print!("{trace}");
            }
            println!(
                "{:<8} {}  {:016x} refusals {} downtime {:.1?}",
                end.seed, end.totals, end.digest, end.totals.refusals, end.totals.outages.downtime_max
            );
            totals.add(&end.totals);
            if let Some(failure) = end.failure {
                println!("seed {} failed: {failure}", end.seed);
                println!("  again: cargo sim --seed {}", end.seed);
                failed.push(end.seed);
            }
        },
    );
    println!("total    {totals}");
    let kinds: Vec<_> = totals.by_kind.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
    println!("faults by kind: {}", kinds.join(", "));
    println!("{}\nlast correct replicas lost, by cause: {:?}", totals.overlaps, totals.losses);
    let Figures { outage_count, probe_count, downtime_max } = totals.outages;
    println!("{outage_count} outages, {probe_count} probes served, longest downtime {downtime_max:.1?}");
    if failed.is_empty() {
        return ExitCode::SUCCESS;
    }
    println!("failed seeds: {failed:?}");
    ExitCode::FAILURE
}

fn parse_seeds(value: &str) -> Result<Seeds, String> {
    let malformed = || "it is not of the form A..B".to_owned();
    let (first, end) = value.split_once("..").ok_or_else(malformed)?;
    Ok(first.parse().map_err(|_| malformed())?..end.parse().map_err(|_| malformed())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_choice_of_seeds_counts() {
        let seeds = |line: &str| Arguments::try_parse_from(line.split(' ')).ok().map(|it| it.seeds());
        assert_eq!(seeds("sim"), Some(1..2));
        assert_eq!(seeds("sim --seed 3 --seed 7"), Some(7..8));
        assert_eq!(seeds("sim --seeds 1..9 --seed 7"), Some(7..8));
        assert_eq!(seeds("sim --seed 7 --seeds 1..9"), Some(1..9));
        assert_eq!(seeds("sim --seeds 9"), None);
        assert_eq!(seeds(&format!("sim --seed {}", u64::MAX)), None);
    }
}
