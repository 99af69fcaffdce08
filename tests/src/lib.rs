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

#[cfg(feature = "processes")]
mod bystander;
#[cfg(feature = "processes")]
mod cluster;
#[cfg(feature = "processes")]
mod damage;
#[cfg(feature = "processes")]
mod faulty;
#[cfg(feature = "processes")]
mod golden;
#[cfg(feature = "processes")]
mod growth;
#[cfg(feature = "processes")]
mod load;
#[cfg(feature = "processes")]
mod machines;
#[cfg(feature = "processes")]
mod observe;
#[cfg(feature = "processes")]
mod operate;
#[cfg(feature = "processes")]
mod power;
#[cfg(feature = "processes")]
mod restart;
#[cfg(feature = "processes")]
pub mod results;
#[cfg(feature = "processes")]
mod verb;
#[cfg(feature = "processes")]
mod wire;
#[cfg(feature = "processes")]
mod wires;

#[cfg(feature = "processes")]
pub use bystander::{Bystander, Waits};
#[cfg(feature = "processes")]
pub use cluster::{Cluster, Options, binary, eventually, free_address};
#[cfg(feature = "processes")]
pub use damage::{flip_in_file, noise};
#[cfg(feature = "processes")]
pub use faulty::FaultyMachines;
#[cfg(feature = "processes")]
pub use golden::{Golden, GoldenFeed, GoldenValue};
#[cfg(feature = "processes")]
pub use growth::check_growth;
#[cfg(feature = "processes")]
pub use load::{Load, Tally};
#[cfg(feature = "processes")]
pub use machines::Machines;
#[cfg(feature = "processes")]
pub use observe::{Page, own_cpu_time};
#[cfg(feature = "processes")]
pub use operate::refusal;
#[cfg(feature = "processes")]
pub use power::{Fsync, PowerSupply, Tail};
#[cfg(feature = "processes")]
pub use verb::{Verb, items};
#[cfg(feature = "processes")]
pub use wire::{EncodedBatch, region_context, streamed, unary, unfinished};
