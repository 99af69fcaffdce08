//! The messages by which two stores compare the *sleepers* between them: the followers that fortify their leaders, and so have
//! no election timer (`lease/comparison.rs`). Each message is about many regions.

use types::{RegionId, Term};

use crate::limits::SLEEP_ITEMS_MAX;

/// A message about sleepers. *Leader* and *follower* are the stores that hold a region's leader and another of its
/// peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SleepMessage {
    /// Leader to follower: a digest of the sleepers.
    Digest(SleepDigest),
    /// Follower to leader: the digest differs from that of the follower's store. The leader answers with lists.
    Compare,
    /// Leader to follower: a section of the list behind the digest.
    Sleepers(SleeperList),
}

/// A region whose follower fortifies the leader of this term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sleeper {
    pub region_id: RegionId,
    pub term: Term,
}

/// The digest of a set of sleepers. Equal sets have equal digests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SleepDigest {
    pub count: u64,
    /// The sum of their hashes.
    pub sum: u64,
}

/// The complete list of sleepers in a section of the regions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SleeperList {
    pub section: Section,
    /// Ascending.
    pub sleepers: Vec<Sleeper>,
}

/// Regions by id: from `first` to `last`, and of these every `count`-th, beginning with the remainder `at`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Section {
    pub first: RegionId,
    pub last: RegionId,
    pub at: u64,
    /// Not zero.
    pub count: u64,
}

impl Section {
    /// Returns whether a region belongs to the section.
    #[must_use]
    pub fn contains(&self, region_id: RegionId) -> bool {
        (self.first..=self.last).contains(&region_id) && region_id.0.checked_rem(self.count) == Some(self.at)
    }
}

impl SleeperList {
    /// Returns the sleepers of every `count`-th region from `at` on, in lists of bounded size whose sections cover all
    /// regions.
    pub(crate) fn of(at: u64, count: u64, sleepers: &[Sleeper]) -> Vec<SleeperList> {
        let mut lists = Vec::new();
        let mut first = RegionId(0);
        let mut rest = sleepers;
        loop {
            let (chunk, behind) = rest.split_at(rest.len().min(SLEEP_ITEMS_MAX));
            rest = behind;
            let end = if rest.is_empty() { None } else { chunk.last() };
            let last = end.map_or(RegionId(u64::MAX), |sleeper| sleeper.region_id);
            let section = Section { first, last, at, count };
            lists.push(SleeperList { section, sleepers: chunk.to_vec() });
            if end.is_none() {
                return lists;
            }
            first = RegionId(last.0.saturating_add(1));
        }
    }

    /// Returns whether the list names this region in this term.
    pub(crate) fn contains(&self, sleeper: Sleeper) -> bool {
        self.sleepers.binary_search(&sleeper).is_ok()
    }
}

impl SleepDigest {
    pub(crate) fn add(&mut self, sleeper: Sleeper) {
        self.count = self.count.wrapping_add(1);
        self.sum = self.sum.wrapping_add(hash(sleeper));
    }

    pub(crate) fn remove(&mut self, sleeper: Sleeper) {
        self.count = self.count.wrapping_sub(1);
        self.sum = self.sum.wrapping_sub(hash(sleeper));
    }

    /// Adds the sleepers of another set, which has none in common with this one.
    pub(crate) fn join(&mut self, other: SleepDigest) {
        self.count = self.count.wrapping_add(other.count);
        self.sum = self.sum.wrapping_add(other.sum);
    }
}

fn hash(sleeper: Sleeper) -> u64 {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&sleeper.region_id.0.to_be_bytes());
    bytes[8..].copy_from_slice(&sleeper.term.0.to_be_bytes());
    xxhash_rust::xxh3::xxh3_64(&bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sleepers(ids: impl Iterator<Item = u64>) -> Vec<Sleeper> {
        ids.map(|id| Sleeper { region_id: RegionId(id), term: Term(3) }).collect()
    }

    #[test]
    fn the_order_of_coming_and_going_makes_no_difference_to_a_digest() {
        let [one, two, three] = [1, 2, 3].map(|id| Sleeper { region_id: RegionId(id), term: Term(7) });
        let mut left = SleepDigest::default();
        [one, two, three].into_iter().for_each(|sleeper| left.add(sleeper));
        left.remove(two);
        let mut right = SleepDigest::default();
        right.add(three);
        let mut rest = SleepDigest::default();
        rest.add(one);
        right.join(rest);
        assert_eq!(left, right);
        right.remove(one);
        right.add(Sleeper { term: Term(8), ..one });
        assert_ne!(left, right, "another term is another sleeper");
    }

    #[test]
    fn lists_name_every_region_of_their_sections_and_leave_none_out() {
        let step = 3;
        let all = sleepers((0..SLEEP_ITEMS_MAX as u64 * 2 + 5).map(|at| 4 + at * step));
        let lists = SleeperList::of(1, step, &all);
        assert_eq!(lists.iter().map(|list| list.sleepers.len()).sum::<usize>(), all.len());
        assert!(lists.iter().all(|list| list.sleepers.len() <= SLEEP_ITEMS_MAX));
        for id in (0..60_000).chain([u64::MAX]) {
            let region_id = RegionId(id);
            let telling = lists.iter().filter(|list| list.section.contains(region_id)).count();
            assert_eq!(telling, usize::from(id % step == 1), "region {id}");
        }
        assert_eq!(SleeperList::of(0, 1, &[]).len(), 1, "a store without sleepers sends an empty list");
    }
}
