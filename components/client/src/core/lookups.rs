//! The requests that wait for placement. They ask in order, and one answer or failure ends the wait of all whom it concerns.

use std::collections::VecDeque;

use super::{Position, RegionCache};
use crate::limits::LOOKUPS_MAX;

/// A question to placement, whose answer goes into the cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// See [`Action::LookUp`](super::Action::LookUp).
    Region { position: Position, newer_than: u64 },
    /// See [`Action::BeginSession`](super::Action::BeginSession).
    Sessions,
}

/// Questions, each with a waiter `W`. After any change the driver asks what [`Lookups::pop`] returns.
#[derive(Debug)]
pub struct Lookups<W> {
    waiting: VecDeque<(Question, W)>,
    running_count: usize,
}

impl Question {
    fn is_answered(&self, cache: &RegionCache) -> bool {
        match self {
            Question::Region { position, newer_than } => cache.is_newer(position, *newer_than),
            Question::Sessions => cache.sessions.has_room(),
        }
    }
}

impl<W> Default for Lookups<W> {
    fn default() -> Self {
        Lookups { waiting: VecDeque::new(), running_count: 0 }
    }
}

impl<W> Lookups<W> {
    /// Lets a request wait. Returns false if the cache has the answer already.
    pub fn push(&mut self, cache: &RegionCache, question: Question, waiter: W) -> bool {
        let is_open = !question.is_answered(cache);
        self.waiting.extend(is_open.then_some((question, waiter)));
        is_open
    }

    /// Returns the next question to ask, and its waiter. It drops those whose waiter is gone.
    pub fn pop(&mut self, is_gone: impl Fn(&W) -> bool) -> Option<(Question, W)> {
        while self.waiting.pop_front_if(|(_, waiter)| is_gone(waiter)).is_some() {}
        let next = self.waiting.pop_front_if(|_| self.running_count < LOOKUPS_MAX)?;
        self.running_count += 1;
        Some(next)
    }

    /// Takes the end of a question, and returns the other waiters that share its result.
    pub fn on_end(&mut self, cache: &RegionCache, has_failed: bool) -> Vec<W> {
        self.running_count -= 1;
        let (served, waiting): (VecDeque<_>, _) =
            self.waiting.drain(..).partition(|(question, _)| has_failed || question.is_answered(cache));
        self.waiting = waiting;
        served.into_iter().map(|(_, waiter)| waiter).collect()
    }
}

#[cfg(test)]
mod tests {
    use types::{Epoch, KeyRange, Region, RegionId};

    use super::*;

    #[test]
    fn one_answer_or_failure_serves_all_who_wait_for_it() {
        let (mut lookups, mut cache) = (Lookups::default(), RegionCache::new());
        let question =
            |key: &'static str| Question::Region { position: Position::At(key.into()), newer_than: 0 };
        for key in ["a", "b", "w", "c", "x", "d", "y", "z"] {
            assert!(lookups.push(&cache, question(key), key));
        }
        let asked = |lookups: &mut Lookups<_>| {
            Vec::from_iter(std::iter::from_fn(|| Some(lookups.pop(|key| *key == "w")?.1)))
        };
        assert_eq!(asked(&mut lookups), ["a", "b"]);

        cache.insert(
            Region { id: RegionId(2), range: KeyRange::new("", "m"), epoch: Epoch::FIRST, peers: Vec::new() },
            None,
        );
        assert_eq!(lookups.on_end(&cache, false), ["c", "d"]);
        assert!(!lookups.push(&cache, question("e"), "e"));
        assert_eq!(asked(&mut lookups), ["x"]);
        assert_eq!(lookups.on_end(&cache, true), ["y", "z"]);
    }
}
