//! The verdict on the digests of a region's peers at one index.

use std::collections::BTreeMap;

use types::{Digest, PeerId, PeerRole, Region, WallTime};

use crate::core::state::rows::Verified;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Judgement {
    Equal,
    /// They are equal after a dispute, but these peers are missing or have copied rows since. They may have been the right ones.
    Unproven(Vec<PeerId>),
    /// A majority of the voters are witnesses, and agree against this peer alone.
    Outvoted(PeerId),
    /// The peers in groups of equal digests, the largest first.
    Split(Vec<Vec<PeerId>>),
}

/// Compares digests. A peer that has copied rows since all replicas were last equal is no witness: it may have copied the corruption.
pub(super) fn judge(region: &Region, digests: &[Digest], before: Verified) -> Judgement {
    let mut groups: BTreeMap<u64, Vec<&Digest>> = BTreeMap::new();
    digests.iter().for_each(|digest| groups.entry(digest.hash).or_default().push(digest));
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|group| std::cmp::Reverse(group.len()));
    let is_voter = |id| region.find_peer(id).is_some_and(|peer| peer.role == PeerRole::Voter);
    let is_witness = |it: &&&Digest| is_voter(it.peer_id) && is_independent(it, before);
    let voter_count = region.peers.iter().filter(|peer| is_voter(peer.id)).count();
    let are_witnesses = |group: &[&Digest]| group.iter().filter(is_witness).count() * 2 > voter_count;
    let is_own = |it: &Digest| before.disputed_at == WallTime(0) || it.own_since <= before.disputed_at;
    let is_unproven = |id: &PeerId| !digests.iter().any(|it| it.peer_id == *id && is_own(it));
    let unproven: Vec<_> = region.peers.iter().map(|peer| peer.id).filter(is_unproven).collect();
    match groups.as_slice() {
        // An operator who leaves one replica has named the right one.
        [all]
            if before.is_disputed
                && region.peers.len() > 1
                && !unproven.is_empty()
                && !are_witnesses(all) =>
        {
            Judgement::Unproven(unproven)
        }
        [] | [_] => Judgement::Equal,
        [most, odd] if odd.len() == 1 && are_witnesses(most) => Judgement::Outvoted(odd[0].peer_id),
        _ => {
            Judgement::Split(groups.iter().map(|group| group.iter().map(|it| it.peer_id).collect()).collect())
        }
    }
}

/// Returns whether a peer has taken no snapshot since all replicas were last equal.
pub(super) fn is_independent(digest: &Digest, before: Verified) -> bool {
    (Digest::ALWAYS..=before.equal_at().max(Digest::ALWAYS)).contains(&digest.own_since)
}
