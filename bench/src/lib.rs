#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "I/O shell: it measures time")]
//! The load generator, `sheaf bench`.
//!
//! ```text
//!   cli ─▶ sweep ─▶ run ─┬▶ load: generator ─▶ verify ─▶ target (a client) ─▶ cluster (given, or spawned)
//!                        ├▶ fault, costs: beside the load
//!                        └▶ report, with its verdict ─▶ document ─▶ text, compare, export
//! ```
//!
//! It talks to a cluster as an application does, through a client, and reads `GET /metrics` of each store. It must not
//! know a store's internals.
//!
//! The results must not flatter the stores:
//!
//! - Failed and undetermined requests are counted separately and are in no latency.
//! - Requests of the warm-up are in none of the results.
//! - An open loop never skips a request.
//! - The report says so if the generator, and not the cluster, was the limit.
//! - The verdict names each outage, each store that was absent, reads that found nothing, and work that the stores put off.
//!
//! The demo and the process tests start their stores with this crate too: see [`Launch`] and [`Child`]. The demo
//! runs a [`PlainLoad`]. A measurement with requests of its own uses [`Schedule::run`] and [`Latencies`].
//!
//! Start with [`cli::run`], then `run/mod.rs` and `load/mod.rs`.

mod bank;
pub mod cli;
mod cluster;
mod compare;
mod costs;
mod document;
mod export;
mod fault;
mod figures;
mod host;
mod limits;
mod live;
mod load;
mod plain;
mod record;
mod report;
mod run;
mod scrape;
mod spawn;
mod sweep;
mod system;
mod target;
mod verify;
mod wait;
mod workload;

pub use load::Schedule;
pub use plain::PlainLoad;
pub use record::{Latencies, Second};
pub use spawn::{Child, Launch, Process, ReservedPorts, free_addresses, log_tail};
