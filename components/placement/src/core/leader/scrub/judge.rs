//! The verdict on the digests of a region's peers at one index.

use std::collections::BTreeMap;

use types::{Digest, PeerId, PeerRole, Region, WallTime};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Judgement {
    Equal,
    /// A majority of the voters are witnesses, and agree against this peer alone.
    Outvoted(PeerId),
    /// The peers in groups of equal digests, the largest first.
    Split(Vec<Vec<PeerId>>),
}

/// Compares digests. `verified` is the last comparison that found all copies equal. A peer that has copied rows since is no
/// witness: it may have copied the damage.
pub(super) fn judge(region: &Region, digests: &[Digest], verified: WallTime) -> Judgement {
    let mut groups: BTreeMap<u64, Vec<&Digest>> = BTreeMap::new();
    digests.iter().for_each(|digest| groups.entry(digest.hash).or_default().push(digest));
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|group| std::cmp::Reverse(group.len()));
    let is_voter = |id| region.find_peer(id).is_some_and(|peer| peer.role == PeerRole::Voter);
    let is_witness = |it: &&&Digest| {
        is_voter(it.peer_id) && (Digest::ALWAYS..=verified.max(Digest::ALWAYS)).contains(&it.own_since)
    };
    let voter_count = region.peers.iter().filter(|peer| is_voter(peer.id)).count();
    match groups.as_slice() {
        [] | [_] => Judgement::Equal,
        [most, odd] if odd.len() == 1 && most.iter().filter(is_witness).count() * 2 > voter_count => {
            Judgement::Outvoted(odd[0].peer_id)
        }
        _ => {
            Judgement::Split(groups.iter().map(|group| group.iter().map(|it| it.peer_id).collect()).collect())
        }
    }
}
