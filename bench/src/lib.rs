#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "I/O shell: it measures time")]
//! The load generator, `sheaf bench`.
//!
//! ```text
//!   cli ─▶ Cluster (given, or spawned) ─┐
//!       └▶ Plan ────────────────────────┴▶ run ─▶ load: generator ─▶ Target (the client) ─▶ Recorder ─▶ live line, report
//!                                                 closed: N workers    open: a request each 1/R, latency from when it was due
//! ```
//!
//! It talks to a cluster as an application does, through the client, and reads `GET /metrics` of each store. It must not
//! know a store's internals.
//!
//! The results must not flatter the stores:
//!
//! - Failed and undetermined requests are counted separately and are in no latency.
//! - Requests of the warm-up are in none of the results.
//! - An open loop never skips a request.
//! - The report says so if the generator, and not the cluster, was the limit.
//!
//! Start with [`cli::run`], then `run/mod.rs` and `load/mod.rs`.

pub mod cli;
mod cluster;
mod distribution;
mod host;
mod limits;
mod live;
mod load;
mod record;
mod report;
mod run;
mod scrape;
mod spawn;
mod target;
mod workload;

pub use spawn::free_addresses;
