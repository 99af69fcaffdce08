//! The states that a session has seen, by key.
//!
//! Every answer names the state of its region by a [`Token`], which holds for each key of the region. [`Seen`] keeps the
//! latest token of every key, and a read names it to the peer that it asks. [`Token::includes`] orders them, also across
//! splits and merges.
//!
//! An answer may lack a usable token: TiKV names none, and a write may have been applied after a split. The
//! session then knows no name for what it has seen of these keys. Only the leader can answer their next read, because
//! its answers include everything.

use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Included, Unbounded},
};

use bytes::Bytes;
use types::{KeyRange, Region, Token};

use crate::limits::SEEN_RANGES_MAX;

/// The latest state that a session has seen of each key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Seen {
    /// Each observation holds from its key to the next one. There is always one at the empty key.
    observations: BTreeMap<Bytes, Observation>,
    /// The number of answers without a usable token.
    nameless_count: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Observation {
    /// The session has seen this state. At first it is the empty one, which every state includes.
    State(Token),
    /// The session has seen a state without a name. `number` counts such answers.
    Nameless { number: u64 },
}

impl Default for Seen {
    fn default() -> Seen {
        Seen {
            observations: BTreeMap::from([(Bytes::new(), Observation::State(Token::default()))]),
            nameless_count: 0,
        }
    }
}

impl Seen {
    /// Returns the state that an answer of this region must include. `None`: only the leader can tell.
    pub(super) fn needed(&self, region: &Region) -> Option<Token> {
        let mut needed = Token::default();
        for observation in self.overlapping(&region.range) {
            let Observation::State(token) = observation else { return None };
            if token.region_id == region.id {
                // All tokens of one region name places in one log.
                needed = if needed.index > token.index { needed } else { *token };
            } else if token.version >= region.epoch.version {
                // The client knows an older region than the session has seen. The leader has the newer one.
                return None;
            }
            // Any other token is included: a peer answers only if it is at the version that the call names.
        }
        Some(needed)
    }

    /// Returns the number that [`Seen::note`] expects with the answer to a call that begins now.
    pub(super) fn nameless_count(&self) -> u64 {
        self.nameless_count
    }

    /// Notes the answer of a region. `asked_leader_at` is the value of [`Seen::nameless_count`] when the call began, if
    /// its leader answered.
    pub(super) fn note(&mut self, region: &Region, asked_leader_at: Option<u64>, token: Option<Token>) {
        let is_of_region =
            |token: &Token| token.region_id == region.id && token.version == region.epoch.version;
        let Some(token) = token.filter(is_of_region) else {
            self.nameless_count += 1;
            let number = self.nameless_count;
            return self.change(&region.range, |_| Observation::Nameless { number });
        };
        self.change(&region.range, |observation| match observation {
            Observation::State(earlier) if !token.includes(&earlier) => observation,
            // The leader's answer includes all that was answered before the question.
            Observation::Nameless { number } if asked_leader_at.is_none_or(|count| count < number) => {
                observation
            }
            Observation::State(_) | Observation::Nameless { .. } => Observation::State(token),
        });
    }

    fn overlapping(&self, range: &KeyRange) -> impl Iterator<Item = &Observation> {
        let start_key: &[u8] = &range.start_key;
        let first = self.observations.range::<[u8], _>((Unbounded, Included(start_key))).next_back();
        let others = self.observations.range::<[u8], _>((Excluded(start_key), range.end().bound()));
        first.into_iter().chain(others).map(|(_, observation)| observation)
    }

    fn change(&mut self, range: &KeyRange, change: impl Fn(Observation) -> Observation) {
        self.cut(&range.start_key);
        if !range.end_key.is_empty() {
            self.cut(&range.end_key);
        }
        let bounds = (Included::<&[u8]>(&range.start_key), range.end().bound());
        self.observations
            .range_mut::<[u8], _>(bounds)
            .for_each(|(_, observation)| *observation = change(*observation));
        self.join(range);
        if self.observations.len() > SEEN_RANGES_MAX {
            self.nameless_count += 1;
            self.observations =
                BTreeMap::from([(Bytes::new(), Observation::Nameless { number: self.nameless_count })]);
        }
    }

    /// Lets an observation begin at a key.
    fn cut(&mut self, key: &Bytes) {
        if !self.observations.contains_key(key) {
            let (_, observation) = self
                .observations
                .range::<Bytes, _>(..key)
                .next_back()
                .expect("there is an observation at the empty key");
            self.observations.insert(key.clone(), *observation);
        }
    }

    /// Removes the observations in and around a range that repeat the one before them.
    fn join(&mut self, range: &KeyRange) {
        let mut before =
            self.observations.range::<[u8], _>((Unbounded, Excluded(&*range.start_key))).next_back();
        let end = if range.end_key.is_empty() { Unbounded } else { Included(&*range.end_key) };
        let mut repeated = Vec::new();
        for entry in self.observations.range::<[u8], _>((Included(&*range.start_key), end)) {
            if before.is_some_and(|(_, observation)| observation == entry.1) {
                repeated.push(entry.0.clone());
            }
            before = Some(entry);
        }
        for key in repeated {
            self.observations.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use types::{Epoch, Index, RegionId, Term};

    use super::*;

    fn region(id: u64, version: u64, start: &'static str, end: &'static str) -> Region {
        let epoch = Epoch { conf_version: 1, version };
        Region { id: RegionId(id), range: KeyRange::new(start, end), epoch, peers: Vec::new() }
    }

    fn token(region: &Region, index: u64) -> Token {
        Token {
            region_id: region.id,
            version: region.epoch.version,
            index: Index(index),
            term: Term(1),
            ..Token::default()
        }
    }

    #[test]
    fn a_read_needs_the_latest_state_that_the_session_has_seen() {
        let mut seen = Seen::default();
        let whole = region(2, 1, "", "");
        assert_eq!(seen.needed(&whole), Some(Token::default()), "nothing yet");
        seen.note(&whole, None, Some(token(&whole, 9)));
        seen.note(&whole, None, Some(token(&whole, 7)));
        assert_eq!(seen.needed(&whole), Some(token(&whole, 9)), "answers may come in another order");
        assert_eq!(seen.observations.len(), 1);
    }

    #[test]
    fn each_child_of_a_split_has_its_own_state_and_a_merged_region_needs_none_of_them() {
        let mut seen = Seen::default();
        let parent = region(2, 1, "", "");
        seen.note(&parent, None, Some(token(&parent, 9)));
        let (left, right) = (region(2, 2, "", "m"), region(3, 2, "m", ""));
        // A child has everything of its parent, by its version.
        assert_eq!(seen.needed(&right), Some(Token::default()));
        seen.note(&right, None, Some(token(&right, 1)));
        assert_eq!(seen.needed(&right), Some(token(&right, 1)));
        assert_eq!(seen.needed(&left), Some(token(&parent, 9)));
        // A client that still knows the parent must learn of the child first.
        assert_eq!(seen.needed(&parent), None);
        let merged = region(2, 3, "", "");
        assert_eq!(seen.needed(&merged), Some(token(&parent, 9)));
        seen.note(&merged, None, Some(token(&merged, 12)));
        assert_eq!(seen.observations.len(), 1);
    }

    #[test]
    fn behind_a_state_without_a_name_only_a_later_answer_of_the_leader_helps() {
        let mut seen = Seen::default();
        let whole = region(2, 1, "", "");
        let before = seen.nameless_count();
        // The write was applied behind a split that the client does not know.
        seen.note(&whole, Some(before), Some(Token { version: 2, ..token(&whole, 5) }));
        assert_eq!(seen.needed(&whole), None);
        seen.note(&whole, Some(before), Some(token(&whole, 4)));
        seen.note(&whole, None, Some(token(&whole, 4)));
        assert_eq!(seen.needed(&whole), None, "neither answer began behind it");
        seen.note(&whole, Some(seen.nameless_count()), Some(token(&whole, 6)));
        assert_eq!(seen.needed(&whole), Some(token(&whole, 6)));
    }

    #[test]
    fn a_session_of_very_many_regions_forgets_and_asks_leaders() {
        let mut seen = Seen::default();
        for at in 0..=SEEN_RANGES_MAX as u64 {
            let key = |at: u64| Bytes::copy_from_slice(&at.to_be_bytes());
            let range = KeyRange { start_key: key(at), end_key: key(at + 1) };
            let region = Region { range, ..region(2 + at, 1, "", "") };
            seen.note(&region, None, Some(token(&region, 1)));
        }
        assert!(seen.observations.len() < SEEN_RANGES_MAX);
        assert_eq!(seen.needed(&region(2, 1, "", "\0")), None);
    }
}
