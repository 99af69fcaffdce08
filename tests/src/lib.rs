#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::print_stderr,
    clippy::print_stdout,
    reason = "I/O shell: real processes, real time"
)]
//! Helpers for the tests with real processes: stores as child processes, and load with a checked history.
//!
//! No test sleeps for a guessed time. Instead it polls for a condition, with a deadline.

#![cfg(feature = "harness")]

mod bystander;
mod cluster;
mod container;
mod corruption;
mod faulty;
mod golden;
mod growth;
mod load;
mod machines;
mod observe;
mod operate;
mod power;
mod restart;
pub mod results;
mod verb;
mod wire;
mod wires;

pub use bystander::{Bystander, Waits};
pub use cluster::{Cluster, Options, binary, eventually, free_address};
pub use container::Container;
pub use corruption::{flip_in_file, noise};
pub use faulty::FaultyMachines;
pub use golden::{Golden, GoldenFeed, GoldenValue};
pub use growth::check_growth;
pub use load::{Load, Tally};
pub use machines::Machines;
pub use observe::{Page, cpu_time};
pub use operate::refusal;
pub use power::{Fsync, PowerSupply, Tail};
pub use verb::{Verb, items};
pub use wire::{EncodedBatch, region_context, streamed, unary, unfinished};
