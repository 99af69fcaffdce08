#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::print_stdout,
    reason = "I/O shell: real processes, real time"
)]
//! Measurements of stores with many regions, with real processes on this machine: during splits, moves and backups,
//! without load, and after a restart. `sheaf bench` measures load and faults.
//!
//! The program prints figures and does not judge them. It fails if something is wrong, such as a region that accepts no
//! writes, or an operation that does not end. `docs/reference/benchmarks.md` has the figures.

mod alone;
mod background;
mod backup;
mod costs;
mod curve;
mod figures;
mod idle;
mod kernel;
mod large;
mod moving;
mod operation;
mod pair;
mod presplit;
mod probe;
mod restart;
mod soak;
mod steady;
mod stores;
mod systems;
mod table;
mod testbed;
mod watch;

use std::fs;

use anyhow::Result;
use clap::Parser;

#[derive(Parser)]
enum Verb {
    /// Puts and gets of Sheaf and, if they are installed, of TiKV and etcd: throughput, latency, and their cost.
    Table(table::Options),
    /// The same systems with gigabytes of data, large values and a steady load.
    Large(large::Options),
    /// A long mixed load beside scrubs, backups, moves and kills: right answers, and bounded memory, files and disks.
    Soak(soak::Options),
    /// The tables of Sheaf alone: regions, faults, transactions, operations, backups, watches and large stores.
    Alone(alone::Options),
    /// Write the tables of the page again from its result files.
    Page,
    /// Two `sheaf bench` commands at the same time, each with half of the CPU: their stores' CPU time per request, and
    /// their throughput.
    Pair(pair::Options),
    /// The system calls, wake-ups and page faults of a put, at full and at light load. It needs `perf`, and root.
    Kernel,
    /// Every operation through client-go, the Rust client and the command line, beside the plainest one with the same bytes.
    Costs(costs::Options),
    #[command(flatten)]
    Operation(operation::Operation),
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<()> {
    match Verb::parse() {
        Verb::Table(options) => table::measure(&options).await,
        Verb::Large(options) => large::measure(&options).await,
        Verb::Soak(options) => Box::pin(soak::measure(&options)).await,
        Verb::Alone(options) => Box::pin(alone::measure(&options)).await,
        Verb::Page => Ok(fs::write(systems::PAGE, tests::results::with_tables(systems::PAGE.as_ref())?)?),
        Verb::Pair(options) => pair::measure(&options).await,
        Verb::Kernel => kernel::measure().await,
        Verb::Costs(options) => Box::pin(costs::measure(&options)).await,
        Verb::Operation(operation) => operation.measure().await.map(drop),
    }
}
