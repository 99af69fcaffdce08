#![allow(clippy::disallowed_methods, reason = "I/O shell")]
#![allow(clippy::print_stdout, reason = "it prints a table")]
//! A benchmark that counts instructions, cache misses, allocations and copied bytes per request: `make bench-counts`.
//!
//! Wall time drifts too much to show a gain of 2 %. So three stores run under Callgrind, on a virtual clock and with fixed
//! batches, and two runs do the same work. Decoding, frames, the stores and RocksDB are the production code.
//!
//! `counts FOLDER [LOAD…]` leaves a profile of each load and stage in the folder, and fails if a load exceeds `budget.txt`.
//!
//! # Caveats
//!
//! The counts leave out the kernel, gRPC, the server's checks of a caller, placement, and compactions. A run is short, because
//! Callgrind is slow: memtables stay small, and the fixed costs of a flush weigh more than in production.

mod callgrind;
mod cluster;
mod load;
mod ports;
mod serve;
mod stage;

use std::{env, path::Path};

use anyhow::{Context, Result, bail, ensure};
// As in the server.
use mimalloc as _;

use crate::{
    callgrind::Counts,
    load::{LOADS, Load},
    stage::Stage,
};

/// The factor by which a count may exceed the budget. Another C library or CPU copies and hashes with other instructions.
const TOLERANCE: f64 = 1.05;

fn main() -> Result<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    let Some((folder, names)) = args.split_first() else { bail!("usage: counts FOLDER [LOAD…]") };
    let named = names.iter().map(|name| Load::named(name)).collect::<Result<Vec<_>>>()?;
    let (folder, loads) = (Path::new(folder), if named.is_empty() { &LOADS[..] } else { &named });
    if callgrind::is_inside() {
        let _recorder = telemetry::Exporter::install()?;
        return loads[0].run(|stages, work| callgrind::measure(folder, stages, work));
    }
    println!("load       stage     instructions  cache misses   allocations  copied bytes");
    let mut excessive = Vec::new();
    for load in loads {
        let total = print(load, &callgrind::profile(&folder.join(load.name), load.name)?);
        if total.into_iter().zip(budget_of(load)?).any(|(count, budget)| count > budget * TOLERANCE) {
            excessive.push(load.name);
        }
    }
    ensure!(excessive.is_empty(), "these loads exceed tests/counts/budget.txt: {}", excessive.join(", "));
    Ok(())
}

/// Prints the counts per request of each stage, and returns their sums.
fn print(load: &Load, stages: &[Counts]) -> [f64; 4] {
    let row = |stage: &str, [instructions, misses, allocations, bytes]: [f64; 4]| {
        println!(
            "{:<11}{stage:<8}{instructions:>14.0}{misses:>14.1}{allocations:>14.2}{bytes:>14.0}",
            load.name
        );
    };
    let mut total = [0.0; 4];
    for (stage, counts) in Stage::ALL.iter().zip(stages) {
        let Counts { instructions, misses, allocations, copied_bytes } = *counts;
        let each =
            [instructions, misses, allocations, copied_bytes].map(|it| it as f64 / load.request_count as f64);
        total.iter_mut().zip(each).for_each(|(sum, count)| *sum += count);
        row(stage.name(), each);
    }
    row("total", total);
    total
}

fn budget_of(load: &Load) -> Result<[f64; 4]> {
    let mut rows = include_str!("../budget.txt").lines().map(|line| Vec::from_iter(line.split_whitespace()));
    let row = rows.find(|row| row.starts_with(&[load.name, "total"])).unwrap_or_default();
    let counts: Vec<f64> = row.iter().skip(2).map(|count| count.parse()).collect::<Result<_, _>>()?;
    counts.try_into().ok().with_context(|| format!("budget.txt lacks the four totals of {}", load.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_load_gets_its_answers_and_has_a_budget() -> Result<()> {
        for load in LOADS {
            budget_of(&load)?;
            Load { region_count: load.region_count.min(32), request_count: 256, ..load }
                .run(|_, work| work())?;
        }
        Ok(())
    }
}
