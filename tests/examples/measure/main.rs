#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::print_stdout,
    reason = "I/O shell: real processes, real time"
)]
//! Measurements of stores with many regions, with real processes on this machine: during splits, without load, after a
//! kill or a restart, and during an operator's changes. `sheaf bench` measures pure load.
//!
//! The program prints figures and does not judge them. It fails if something is wrong, such as a region that accepts no
//! writes, or an operation that does not end. `docs/reference/benchmarks.md` has the figures.

mod background;
mod backup;
mod change;
mod costs;
mod curve;
mod figures;
mod idle;
mod kill;
mod large;
mod moving;
mod overload;
mod pair;
mod presplit;
mod probe;
mod restart;
mod soak;
mod systems;
mod table;
mod testbed;
mod visible;

use anyhow::Result;
use clap::Parser;

#[derive(Parser)]
enum Verb {
    /// Puts and gets of Sheaf and, if they are installed, of TiKV and etcd: throughput, latency, and their cost.
    Table(table::Options),
    /// Puts and gets over 1 to 100,000 regions: throughput, processor time and messages.
    Curve(curve::Options),
    /// The same systems with gigabytes of data, large values and a steady load.
    Large(large::Options),
    /// A long mixed load beside scrubs, backups, moves and kills: right answers, and bounded memory, files and disks.
    Soak(soak::Options),
    /// Loads with and without sessions or TLS, in many short turns: ratio of their throughputs.
    Costs(costs::Options),
    /// Two `sheaf bench` commands at the same time, each with half of the processor: ratio of their throughputs.
    Pair(pair::Options),
    /// Split an empty keyspace: time until it is split, until the leaders are spread, and until every region accepts a
    /// write.
    Presplit(presplit::Options),
    /// Many regions without load: CPU and memory.
    Idle(idle::Options),
    /// Restart all stores at once: time until every region accepts a write.
    Restart(restart::Options),
    /// Kill a store that leads many regions: time until each of them accepts a write.
    Kill(kill::Options),
    /// Transfer leaders, and split and move regions, under half of the load that the cluster can take: time without an
    /// answer.
    Change(change::Options),
    /// Move regions to an empty store: bytes per second.
    Moving(moving::Options),
    /// Back up many busy regions: the attempts at a valid cut, and the time for which writes wait.
    Cuts(backup::CutOptions),
    /// Back up and restore much data: time, memory, the upload after a change, and the cost to clients.
    Backup(backup::SizeOptions),
    /// Send more requests than the stores can take: number of answers in time.
    Overload(overload::Options),
    /// Split regions: time until the directory shows it.
    Visible(visible::Options),
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<()> {
    match Verb::parse() {
        Verb::Table(options) => table::measure(&options).await,
        Verb::Curve(options) => curve::measure(&options).await,
        Verb::Large(options) => large::measure(&options).await,
        Verb::Soak(options) => Box::pin(soak::measure(&options)).await,
        Verb::Costs(options) => costs::measure(&options).await,
        Verb::Pair(options) => pair::measure(&options).await,
        Verb::Presplit(options) => presplit::measure(&options).await,
        Verb::Idle(options) => idle::measure(&options).await,
        Verb::Restart(options) => restart::measure(&options).await,
        Verb::Kill(options) => kill::measure(&options).await,
        Verb::Change(options) => change::measure(&options).await,
        Verb::Moving(options) => moving::measure(&options).await,
        Verb::Cuts(options) => backup::measure_cuts(&options).await,
        Verb::Backup(options) => backup::measure_size(&options).await,
        Verb::Overload(options) => overload::measure(&options).await,
        Verb::Visible(options) => visible::measure(&options).await,
    }
}
