//! The run of each other store whose messages are accepted. Only one run of a store is accepted at a time: messages of
//! an earlier one may be outdated, and two processes on copies of one data directory would vote twice.

use std::{collections::BTreeMap, time::Instant};

use types::{Incarnation, StoreId};

use crate::limits::{RUN_SILENT_AFTER, RUNS_MAX, STARTS_MAX};

/// One process of a store, from its start to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    /// The number of starts of the store.
    pub(crate) incarnation: Incarnation,
    /// A random number that distinguishes two processes on copies of one data directory.
    pub(crate) nonce: u64,
}

/// The reason to refuse a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotHeard {
    #[error("a later run of the store is active: its incarnation is {0}")]
    Newer(Incarnation),
    #[error("another process runs as the same store, from a copy of its data directory")]
    Copy,
    #[error("the incarnation of the store is implausible: it was {0} a moment ago")]
    Implausible(Incarnation),
    #[error("too many stores have sent messages to this one")]
    TooMany,
}

/// For each store, the run that was accepted last, and the time of its last message.
#[derive(Default)]
pub(crate) struct Runs(BTreeMap<StoreId, (Run, Instant)>);

impl Runs {
    /// Decides whether the messages of a run are accepted now. As long as one run is heard, only a plausible later
    /// start replaces it. After it has been silent for a while, any other run does. So no false claim about a store
    /// keeps it out for long.
    pub(crate) fn admit(&mut self, now: Instant, from: StoreId, run: Run) -> Result<(), NotHeard> {
        let is_silent = |heard_at: Instant| now.duration_since(heard_at) >= RUN_SILENT_AFTER;
        match self.0.get(&from) {
            Some((known, heard_at)) if *known != run && !is_silent(*heard_at) => {
                let last = known.incarnation;
                if run.incarnation == last {
                    return Err(NotHeard::Copy);
                }
                match run.incarnation.0.checked_sub(last.0) {
                    None => return Err(NotHeard::Newer(last)),
                    Some(starts) if starts > STARTS_MAX => return Err(NotHeard::Implausible(last)),
                    Some(_) => {}
                }
            }
            Some(_) => {}
            None if self.0.len() < RUNS_MAX => {}
            None => {
                self.0.retain(|_, (_, heard_at)| !is_silent(*heard_at));
                if self.0.len() >= RUNS_MAX {
                    return Err(NotHeard::TooMany);
                }
            }
        }
        self.0.insert(from, (run, now));
        Ok(())
    }

    /// Returns the time of the last accepted message of a store.
    pub(crate) fn heard_at(&self, id: StoreId) -> Option<Instant> {
        self.0.get(&id).map(|(_, heard_at)| *heard_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORE: StoreId = StoreId(7);

    fn run(incarnation: u64, nonce: u64) -> Run {
        Run { incarnation: Incarnation(incarnation), nonce }
    }

    #[test]
    fn a_newer_run_takes_the_place_of_an_older_one() {
        let (mut runs, now) = (Runs::default(), Instant::now());
        assert_eq!(runs.admit(now, STORE, run(4, 1)), Ok(()));
        assert_eq!(runs.admit(now, STORE, run(5, 2)), Ok(()));
        assert_eq!(runs.admit(now, STORE, run(4, 1)), Err(NotHeard::Newer(Incarnation(5))));
        assert_eq!(runs.admit(now, STORE, run(5, 2)), Ok(()));
    }

    #[test]
    fn of_two_copies_the_first_is_heard_until_it_ends() {
        let (mut runs, now) = (Runs::default(), Instant::now());
        assert_eq!(runs.admit(now, STORE, run(4, 1)), Ok(()));
        assert_eq!(runs.admit(now, STORE, run(4, 2)), Err(NotHeard::Copy));
        assert_eq!(runs.admit(now + RUN_SILENT_AFTER, STORE, run(4, 2)), Ok(()));
        assert_eq!(runs.admit(now + RUN_SILENT_AFTER, STORE, run(4, 1)), Err(NotHeard::Copy));
    }

    #[test]
    fn a_claim_that_cannot_be_true_does_not_keep_the_store_out() {
        let (mut runs, now) = (Runs::default(), Instant::now());
        assert_eq!(runs.admit(now, STORE, run(4, 1)), Ok(()));
        let forged = run(u64::MAX, 9);
        assert_eq!(runs.admit(now, STORE, forged), Err(NotHeard::Implausible(Incarnation(4))));
        assert_eq!(runs.admit(now, STORE, run(4, 1)), Ok(()));
        // While the store is away, any claim is believed as long as it is repeated.
        let later = now + RUN_SILENT_AFTER;
        assert_eq!(runs.admit(later, STORE, forged), Ok(()));
        assert_eq!(runs.admit(later, STORE, run(5, 2)), Err(NotHeard::Newer(Incarnation(u64::MAX))));
        assert_eq!(runs.admit(later + RUN_SILENT_AFTER, STORE, run(5, 2)), Ok(()));
    }

    #[test]
    fn a_store_that_was_started_all_year_long_is_heard() {
        let (mut runs, now) = (Runs::default(), Instant::now());
        assert_eq!(runs.admit(now, STORE, run(4, 1)), Ok(()));
        let year = std::time::Duration::from_secs(365 * 24 * 3_600);
        assert_eq!(runs.admit(now + year, STORE, run(40_000_000, 2)), Ok(()));
    }

    #[test]
    fn stores_that_are_silent_make_room() {
        let (mut runs, now) = (Runs::default(), Instant::now());
        for id in 0..RUNS_MAX as u64 {
            assert_eq!(runs.admit(now, StoreId(id), run(1, 1)), Ok(()));
        }
        let next = StoreId(RUNS_MAX as u64);
        assert_eq!(runs.admit(now, next, run(1, 1)), Err(NotHeard::TooMany));
        assert_eq!(runs.admit(now + RUN_SILENT_AFTER, next, run(1, 1)), Ok(()));
    }
}
