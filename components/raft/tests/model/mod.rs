//! A model check of the group: all orders of events within bounds, breadth first, each state once.
//!
//! The check runs the production code. A peer of the model is a [`crate::RaftGroup`] with a disk whose writes become
//! durable later, or never. The network loses, delays, repeats and reorders messages ([`world`]). There is no time
//! ([`crate::group::timeless`]): any timeout may pass at any moment. The invariants are those of Raft's figure 3 and
//! the crate's own assertions.
//!
//! `make model` explores more states than `cargo test`. `RAFT_MODEL_STATES` sets their number.

#![allow(
    clippy::cast_possible_truncation,
    clippy::wildcard_enum_match_arm,
    clippy::print_stdout,
    reason = "a test: it looks at few kinds of things, and its numbers are small"
)]

mod explore;
mod peer;
mod scenarios;
mod support;
mod tables;
mod world;

use explore::{Saw, explore};
use scenarios::Scenario;

/// The default number of states, over all scenarios.
const STATES: usize = 1_000_000;

fn states_max() -> usize {
    std::env::var("RAFT_MODEL_STATES").map_or(STATES, |states| states.parse().expect("a number of states"))
}

/// Explores these scenarios with half of the states.
fn explore_all(scenarios: &[Scenario]) -> Saw {
    let each = states_max().div_ceil(2 * scenarios.len());
    let mut saw = Saw::default();
    for scenario in scenarios {
        let report = explore(scenario, each);
        println!("{}: {report:?}", scenario.name);
        assert!(report.states >= each || report.is_complete);
        saw = saw.and(report.saw);
    }
    saw
}

#[test]
fn a_group_whose_configuration_stays() {
    let saw = explore_all(&scenarios::static_ones());
    assert!(saw.leader_term == 3 && saw.committed >= 3 && saw.crash, "the search went nowhere: {saw:?}");
}

#[test]
fn a_group_whose_configuration_changes() {
    let saw = explore_all(&scenarios::changing_ones());
    assert!(saw.leader_term == 3 && saw.committed >= 4 && saw.crash, "the search went nowhere: {saw:?}");
    assert!(saw.joint && saw.left_joint, "no configuration was replaced: {saw:?}");
}
