//! The executable `sheaf`.

use std::process::ExitCode;

// It replaces `malloc`, for Rust and RocksDB alike. As Rust's global allocator it would get each request with an alignment, and
// take a slow path for every size that is no power of two.
use mimalloc as _;

fn main() -> ExitCode {
    // Only this file reads the variable, so a new commit compiles no library again.
    server::cli::run(option_env!("BUILD_COMMIT").filter(|commit| !commit.is_empty()))
}
