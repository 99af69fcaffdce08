#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::print_stdout,
    reason = "I/O shell: real processes, real time"
)]
//! The tests with real processes. They mostly wait for stores, so they are one program and run side by side.

mod access;
mod backups;
mod bad_input;
mod bench;
mod blocked_log;
mod clients;
mod commands;
mod console;
mod demo;
mod deployments;
mod disks;
mod kills;
mod networks;
mod overload;
mod power;
mod protocol;
mod regions;
mod released;
mod restarts;
mod rust_client;
mod services;
mod sizing;
#[cfg(feature = "stock-client")]
mod stock_client;
mod tikv;
mod transactions;
mod upgrades;
mod watches;
