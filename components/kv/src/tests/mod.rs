//! Tests of the whole crate: scripts with their output, and a comparison with a map.

mod model;
mod script;
mod txn;
mod txn_costs;
