#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "I/O shell: the process itself")]
//! The process: one executable that is store, placement service, demo, load generator and command line.
//!
//! ```text
//!   one port ── gRPC ──▶ service/ ── decode ──▶ Store, placement ── answer ──▶ encode
//!            └─ HTTP/1 ─▶ http.rs (metrics, health, configuration), console/
//!   access/ checks every request first.
//!
//!   start/: data directory → engines → (init or join) → store, placement, threads → services
//! ```
//!
//! It converts, and does I/O. Decisions about a cluster belong to `store` and `placement`, where tests play them with faults and
//! without a clock. A call that takes several steps has a driver there (`placement::core::{bootstrapping, contact, division,
//! scattering}`, `store::past_scan`): the driver returns the next action, and the server carries it out.
//!
//! Start with [`cli::run`], then `start/mod.rs`, then `service/tikv/batch.rs`, by which nearly every request comes.

mod access;
mod book;
mod callers;
pub mod cli;
mod clock;
mod config;
mod connections;
mod console;
mod data_dir;
mod demo;
mod exit;
mod failure;
mod http;
mod listener;
mod local_operations;
mod local_rows;
mod lock_resolver;
mod log;
mod machine;
mod operator;
mod random;
mod service;
mod spool;
mod start;
mod state;
mod stats;
#[cfg(test)]
mod testing;
mod trash;
