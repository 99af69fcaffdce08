#![allow(clippy::print_stdout, reason = "what was measured is worth a line")]
//! The runs of the simulator: drawn from seeds, or arranged on purpose.

mod balance;
mod directory;
mod scenarios;
mod seeds;
mod timing;
