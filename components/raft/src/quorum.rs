//! One function for every question about a quorum: votes, commit, read index, lease, check-quorum.
//!
//! Each question has the form "up to which value have enough voters come?" The value is the match index for commit, the
//! nonce for a read index, the send time for a lease, and yes or no for a vote. In a joint configuration, enough means
//! a majority of each half. A peer that is no voter never counts, even if it leads.

use types::{Configuration, PeerId};

/// The most voters of one half for which no allocation is needed.
const INLINE_VOTERS: usize = 9;

/// The result of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoteResult {
    /// Enough voters have granted their votes.
    Won,
    /// The missing answers cannot change the result, because too many voters have refused.
    Lost,
    /// The missing answers decide.
    Open,
}

/// Returns the highest value that a majority of each half of `configuration` has reached. Without voters, it returns
/// the default, which must be the lowest value.
pub fn joint<T: Copy + Ord + Default>(configuration: &Configuration, value: impl Fn(PeerId) -> T) -> T {
    let incoming = majority(&configuration.voters, &value);
    if configuration.outgoing.is_empty() {
        return incoming;
    }
    incoming.min(majority(&configuration.outgoing, &value))
}

/// Returns the result of an election, given the answer of each voter, or `None` if it has not answered.
#[must_use]
pub fn vote_result(configuration: &Configuration, answer: impl Fn(PeerId) -> Option<bool>) -> VoteResult {
    if joint(configuration, |peer| answer(peer) == Some(true)) {
        VoteResult::Won
    } else if joint(configuration, |peer| answer(peer) != Some(false)) {
        VoteResult::Open
    } else {
        VoteResult::Lost
    }
}

/// Returns the size of the smallest majority of `voters`.
#[must_use]
pub fn majority_count(voters: &[PeerId]) -> usize {
    voters.len() / 2 + 1
}

/// Returns the highest value that a majority of `voters` has reached, or the default if there are no voters.
pub fn majority<T: Copy + Ord + Default>(voters: &[PeerId], value: impl Fn(PeerId) -> T) -> T {
    match *voters {
        [] => T::default(),
        // A put asks more than ten times, and the median of the usual three voters needs no sort.
        [first, second, third] => {
            let (first, second) = (value(first), value(second));
            value(third).clamp(first.min(second), first.max(second))
        }
        _ => majority_by_sorting(voters, value),
    }
}

#[inline(never)]
fn majority_by_sorting<T: Copy + Ord + Default>(voters: &[PeerId], value: impl Fn(PeerId) -> T) -> T {
    let mut inline = [T::default(); INLINE_VOTERS];
    let mut spilled;
    let values = if let Some(values) = inline.get_mut(..voters.len()) {
        for (slot, voter) in values.iter_mut().zip(voters) {
            *slot = value(*voter);
        }
        values
    } else {
        spilled = voters.iter().map(|voter| value(*voter)).collect::<Vec<_>>();
        &mut spilled[..]
    };
    values.sort_unstable();
    // The values are ascending, so each is reached by its own voter and by all after it.
    values[voters.len() - majority_count(voters)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peers(ids: &[u64]) -> Vec<PeerId> {
        ids.iter().map(|id| PeerId(*id)).collect()
    }

    fn configuration(voters: &[u64], outgoing: &[u64]) -> Configuration {
        Configuration { voters: peers(voters), outgoing: peers(outgoing), learners: Vec::new() }
    }

    /// Returns the majority's value by its definition instead of by sorting.
    fn majority_by_counting(voters: &[PeerId], value: impl Fn(PeerId) -> u64) -> u64 {
        let reached = |v: u64| voters.iter().filter(|voter| value(**voter) >= v).count() * 2 > voters.len();
        voters.iter().map(|voter| value(*voter)).filter(|v| reached(*v)).max().unwrap_or(0)
    }

    #[test]
    fn agrees_with_counting_for_every_size() {
        let mut random = types::Random::new(7);
        for _ in 0..20_000 {
            let count = random.draw() % 12;
            let voters: Vec<_> = (1..=count).map(PeerId).collect();
            let salt = random.draw();
            let value = |peer: PeerId| types::Random::new(peer.0 ^ salt).draw() % 7;
            assert_eq!(majority(&voters, value), majority_by_counting(&voters, value));
        }
    }

    #[test]
    fn a_joint_configuration_needs_both_halves() {
        let joint_one = configuration(&[1, 4, 5], &[1, 2, 3]);
        let value = |peer: PeerId| if [1, 2, 3].contains(&peer.0) { 9_u64 } else { 4 };
        assert_eq!(joint(&joint_one, value), 4);
        assert_eq!(joint(&configuration(&[1, 4, 5], &[]), value), 4);
        assert_eq!(joint(&configuration(&[1, 2, 3], &[]), value), 9);
        assert_eq!(joint(&configuration(&[], &[]), value), 0);
    }

    #[test]
    fn votes_are_open_until_the_missing_cannot_matter() {
        let three = configuration(&[1, 2, 3], &[]);
        let answers = |yes: &'static [u64], no: &'static [u64]| {
            move |peer: PeerId| match (yes.contains(&peer.0), no.contains(&peer.0)) {
                (true, _) => Some(true),
                (false, true) => Some(false),
                (false, false) => None,
            }
        };
        assert_eq!(vote_result(&three, answers(&[1], &[2])), VoteResult::Open);
        assert_eq!(vote_result(&three, answers(&[1], &[2, 3])), VoteResult::Lost);
        assert_eq!(vote_result(&three, answers(&[1, 3], &[2])), VoteResult::Won);
        let joint_one = configuration(&[3, 4], &[1, 2]);
        assert_eq!(vote_result(&joint_one, answers(&[3, 4, 1], &[])), VoteResult::Open);
        assert_eq!(vote_result(&joint_one, answers(&[3, 4, 1], &[2])), VoteResult::Lost);
        assert_eq!(vote_result(&joint_one, answers(&[1, 2, 3, 4], &[])), VoteResult::Won);
    }
}
