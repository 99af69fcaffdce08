//! The simulator: the production code of raft, kv, store, placement and client routing, driven by one seed.
//!
//! ```text
//!   runner ──▶ run ──▶ scene ──▶ World::step, again and again     plan: the faults and their times
//!                                │                                clients: requests, recorded in a history
//!                                ├──▶ a host: one actor's round   readers: sessions that read from any peer
//!                                │                                operator: joins, transfers, timestamps
//!                                │                                backups: each one a read of all keys
//!                                └──▶ checks, after every event   status: the data for the checkers
//! ```
//!
//! A run has up to four parts. The first has faults and requests. In the second, the [`outage`], faults last, and every healthy
//! majority must serve. The third has no faults, and every client must be served. The fourth has no requests, and all peers
//! must become equal. The simulator checks the invariants after every event.
//! At the end it checks for each key that some order of the requests explains the clients' answers.
//! `cargo sim --seed N` repeats a run, event for event.
//!
//! Only [`runner`] runs threads at the same time, one for each seed, and all random numbers come from [`world::Rng`]. The
//! simulator must not know the inside of a store: it assembles one from the same parts as `server`, and reaches it through
//! the same ports.
//!
//! Start reading at `run.rs`, then `scene.rs` and `world/mod.rs`.
//!
//! # Caveats
//!
//! Actors interleave between rounds and at calls of the KV engine, and nowhere else. [`engine::mem`] chooses the data that
//! survive a loss of power. Parallel threads and the bytes on the wire are not simulated; tests with real processes cover them.

pub mod backups;
pub mod care;
pub mod checks;
pub mod clients;
mod driver;
pub mod feeds;
pub mod operator;
pub mod outage;
pub mod plan;
mod port;
pub mod readers;
pub mod run;
pub mod runner;
pub mod scene;
mod status;
pub mod txns;
pub mod world;
