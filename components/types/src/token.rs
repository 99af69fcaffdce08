//! Names for the states of a region's data, and the order of these states.
//!
//! Every answer to a client names the state that it shows by a [`Token`]: a region, the version of its range, and the
//! last applied entry. The client passes the token on with its next read. A replica compares it with its own state by
//! [`Token::includes`], and needs no other store to know that its answer will be no older.
//!
//! # The rule
//!
//! State `S` includes state `T` of a key if
//!
//! - both are of one region, and `S` has applied at least the entries of `T`, or
//! - they are of two regions, and the version of `S` is higher.
//!
//! # Proof
//!
//! *One region.* Every replica applies the same entries in the same order, and a snapshot holds the effects of all
//! entries up to its position. So the data depends on the index alone, however a replica came to it.
//!
//! *Two regions.* At any time one region holds the key. The key moves to another region only by a split or a merge.
//!
//! - A split's child begins, on every store, with everything that its parent had applied at the split, and its version
//!   is higher than the parent's was before.
//! - A merge's target holds the keys of its source once both have applied everything up to the merge, and then has a
//!   higher version than both had before.
//!
//! So the versions of the regions that hold the key, one after the other, ascend, and each region begins with the state
//! in which the one before it ended. A region that holds the key at a higher version comes later, and includes the
//! state. One at a lower version comes earlier. Two regions that hold the key never have the same version.
//!
//! A replica therefore answers a request for state `T` as follows:
//!
//! | replica | answer |
//! | --- | --- |
//! | has applied `T`'s index | the replica reads |
//! | is behind in `T`'s region, or will be there by a snapshot | it waits for the index |
//! | is a split's child that was born after `T` | the replica reads, however short its own log is |
//! | has not applied the split that created `T`'s region | its version is lower: it refuses |
//! | gets a token of a future index | it waits for a while, and then refuses |
//!
//! # Caveats
//!
//! The rule needs keys that both regions have held. [`Token`]s of other keys compare at random.

use std::{cmp::Ordering, time::Duration};

use crate::{ClusterId, Index, LogPosition, Region, RegionId, Term};

/// A state of the keys of a region: the one after an entry of its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Token {
    /// The server fills it in, and refuses tokens of other clusters. Zero inside a store.
    pub cluster_id: ClusterId,
    pub region_id: RegionId,
    /// The version of the region's epoch. It rises whenever the region's range changes.
    pub version: u64,
    /// The last applied entry.
    pub index: Index,
    /// The term of that entry.
    pub term: Term,
}

/// The demands of a read that any replica may answer. Without any of them the read is linearizable: the replica lets its
/// leader confirm an index first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaRead {
    /// The answer includes this state.
    pub token: Option<Token>,
    /// The answer includes every write that was acknowledged longer ago than this.
    pub staleness_max: Option<Duration>,
}

impl Token {
    /// Returns the name of a region's state after the entry at `position`.
    #[must_use]
    pub fn new(region: &Region, position: LogPosition) -> Token {
        Token {
            region_id: region.id,
            version: region.epoch.version,
            index: position.index,
            term: position.term,
            ..Token::default()
        }
    }

    /// Returns whether this state includes everything that `other` includes, for every key that both regions have held.
    #[must_use]
    pub fn includes(&self, other: &Token) -> bool {
        if self.region_id != other.region_id {
            return self.version > other.version;
        }
        // An entry has one term, and terms never fall along a log. Otherwise the tokens are of two logs.
        match self.index.cmp(&other.index) {
            Ordering::Less => false,
            Ordering::Equal => self.term == other.term,
            Ordering::Greater => self.term >= other.term,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Random;

    /// Regions that split and merge at random. One of them holds the key.
    struct Regions {
        /// The present state of each region. Its id is its place.
        states: Vec<Token>,
        holder: usize,
        random: Random,
    }

    impl Regions {
        /// Applies an entry, perhaps of another term.
        fn apply(&mut self, at: usize) {
            let is_new_term = self.random.place(4) == 0;
            let state = &mut self.states[at];
            state.index = state.index.next();
            state.term.0 += u64::from(is_new_term);
        }

        /// Splits a region. The key stays in its region or goes to the child.
        fn split(&mut self, at: usize) {
            self.apply(at);
            self.states[at].version += 1 + self.random.place(3) as u64;
            let region_id = RegionId(self.states.len() as u64);
            let version = self.states[at].version;
            self.states.push(Token {
                region_id,
                version,
                index: Index::FIRST,
                term: Term::FIRST,
                ..Token::default()
            });
            if self.holder == at && self.random.place(2) == 0 {
                self.holder = self.states.len() - 1;
            }
        }

        /// Merges a region into another one, which gets the key if the source had it.
        fn merge(&mut self, source: usize, target: usize) {
            self.apply(target);
            self.states[target].version = self.states[source].version.max(self.states[target].version) + 1;
            if self.holder == source {
                self.holder = target;
            }
        }
    }

    #[test]
    fn a_later_state_of_a_key_includes_every_earlier_one_and_no_other_does() {
        for seed in 0..50 {
            let first = Token {
                region_id: RegionId(0),
                version: 1,
                index: Index::FIRST,
                term: Term::FIRST,
                ..Token::default()
            };
            let mut regions = Regions { states: vec![first], holder: 0, random: Random::new(seed) };
            let mut history = vec![first];
            for _ in 0..200 {
                let count = regions.states.len();
                let at =
                    if regions.random.place(2) == 0 { regions.holder } else { regions.random.place(count) };
                match regions.random.place(8) {
                    0 => regions.split(at),
                    1 => {
                        let target = regions.random.place(count);
                        if target != at {
                            regions.merge(at, target);
                        }
                    }
                    _ => regions.apply(at),
                }
                let state = regions.states[regions.holder];
                if history.last() != Some(&state) {
                    history.push(state);
                }
            }
            for (at, state) in history.iter().enumerate() {
                for (other_at, other) in history.iter().enumerate() {
                    assert_eq!(state.includes(other), at >= other_at, "seed {seed}: {state:?}, {other:?}");
                }
            }
        }
    }

    #[test]
    fn a_token_of_another_log_is_not_included() {
        let state =
            Token { region_id: RegionId(2), version: 1, index: Index(10), term: Term(3), ..Token::default() };
        assert!(state.includes(&Token { index: Index(9), term: Term(2), ..state }));
        assert!(!state.includes(&Token { term: Term(2), ..state }), "an entry has one term");
        assert!(!state.includes(&Token { index: Index(9), term: Term(4), ..state }), "terms do not fall");
    }
}
