//! The tests of RocksDB behind both ports that can share a process.

mod buffers;
mod conformance;
mod corruption;
mod deletions;
mod reclaim;
mod salvage;
mod throttle;
mod truncation;
