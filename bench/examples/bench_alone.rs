//! The load generator without the rest of the executable, and so without RocksDB. Run it against the client's example
//! `echo_server` to measure the cost of the generator itself. `--spawn` needs the whole executable.

use std::process::ExitCode;

use clap::Parser;

#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    args: bench::cli::Args,
}

fn main() -> ExitCode {
    let ended = bench::cli::run(Cli::parse().args, None)
        .inspect_err(|failure| ctl::print_error(&failure.to_string()));
    ended.map_or_else(|failure| failure.exit_code(), ctl::Code::number).into()
}
