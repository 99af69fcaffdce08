//! The reasons for which this store should lead nothing now.
//!
//! The liveness worker judges it. An unfit store hands its leaderships to fitter stores that answer, and waits longer than
//! others before it campaigns. It tells the other stores with every heartbeat, and placement with every report, so that
//! none of them gives it a leadership. If no other store can lead a region, the unfit one goes on.

use types::Fault;
pub use types::{Reason, Unfitness};

use crate::limits::{NOT_PREFERRED_PRIORITY, PREFERRED_PRIORITY, UNFIT_PRIORITY};

/// The service that a leader on a store can give, from worst to best. A full store thus hands over even to a drained one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ability {
    /// Its reads or writes fail, or are about to.
    Failing,
    /// It serves reads, and the deletions that free its disk.
    Full,
    /// It serves no transactions.
    RawOnly,
    /// It serves, but another store should.
    Reluctant,
    Fit,
}

impl Ability {
    pub(crate) fn of(unfitness: Unfitness, is_out_of_space: bool) -> Ability {
        // Stuck links and corrupt data concern single regions, whose leaders step down by themselves.
        let fails = |fault| match fault {
            Fault::Leaving | Fault::Stuck | Fault::ReadsStuck => true,
            Fault::Full | Fault::Corrupt | Fault::CutOff => false,
        };
        if unfitness.is_fit() {
            Ability::Fit
        } else if is_out_of_space || Fault::all(unfitness).any(fails) {
            Ability::Failing
        } else if unfitness.has(Reason::DiskFull) {
            Ability::Full
        } else if unfitness.has(Reason::NoTimestamps) {
            Ability::RawOnly
        } else {
            Ability::Reluctant
        }
    }
}

/// The place in which the cluster's settings want leaders, as one store sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaderPreference {
    #[default]
    Anywhere,
    /// This store's zone should lead.
    Here,
    /// Other zones should lead.
    Elsewhere,
}

impl LeaderPreference {
    /// Returns the priority of a store's peers in elections.
    pub(crate) fn priority(self, unfitness: Unfitness) -> i32 {
        match self {
            _ if !unfitness.is_fit() => UNFIT_PRIORITY,
            LeaderPreference::Anywhere => 0,
            LeaderPreference::Here => PREFERRED_PRIORITY,
            LeaderPreference::Elsewhere => NOT_PREFERRED_PRIORITY,
        }
    }
}
