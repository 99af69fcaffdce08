//! The executable `sheaf`.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // Only this file reads the variable, so a new commit compiles no library again.
    server::cli::run(option_env!("BUILD_COMMIT").filter(|commit| !commit.is_empty()))
}
