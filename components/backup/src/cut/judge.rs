//! The judge of a cut: it finds the proven peers, and covers a range with them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use types::{BackupPeer, Index, KeyRange, LogPosition, PeerId, PeerIdentity, RegionId, StoreId};

use super::{Piece, Reports};

/// The keys that no proven peer has.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Gap {
    /// The first of them.
    pub(super) key: Bytes,
    /// The regions in the range of which no peer is proven.
    pub(super) regions: Vec<RegionId>,
}

/// A state of a region, with the stores that have proven it.
struct Proven<'a> {
    peer: &'a BackupPeer,
    stores: Vec<u64>,
}

/// Returns pieces that cover `range`, from the peers of `taken` that the logs of `confirmed` prove.
pub(super) fn cover(range: &KeyRange, taken: &Reports, confirmed: &Reports) -> Result<Vec<Piece>, Gap> {
    let ends = confirmed.values().flat_map(|report| &report.log_ends);
    let ends: BTreeMap<_, _> = ends.map(|end| ((end.region_id, end.peer_id), end.last_index)).collect();
    let peers =
        taken.iter().flat_map(|(store_id, report)| report.peers.iter().map(move |peer| (*store_id, peer)));
    let (proven, unproven): (Vec<(StoreId, _)>, Vec<_>) = peers
        .filter(|(_, peer)| peer.region.range.overlaps(range))
        .partition(|(_, peer)| is_proven(peer, &ends));
    let mut states = BTreeMap::new();
    for &(store_id, peer) in &proven {
        let key = (&peer.region.range.start_key, peer.region.id, peer.applied.index);
        states.entry(key).or_insert(Proven { peer, stores: Vec::new() }).stores.push(store_id.0);
    }
    tile(range, states.into_values()).map_err(|key| {
        let ids = |peers: &[(StoreId, &BackupPeer)]| peers.iter().map(|(_, peer)| peer.region.id).collect();
        let (proven, unproven): (BTreeSet<_>, BTreeSet<_>) = (ids(&proven), ids(&unproven));
        Gap { key, regions: unproven.difference(&proven).copied().collect() }
    })
}

/// The next entry to be committed needs a majority of the applied configuration, or of the incoming half of a joint one. A
/// frozen region proves nothing, because its neighbour may have taken writes to its keys.
fn is_proven(peer: &BackupPeer, ends: &BTreeMap<(RegionId, PeerId), Index>) -> bool {
    let has_no_more =
        |it: &PeerIdentity| ends.get(&(peer.region.id, it.id)).is_some_and(|end| *end <= peer.applied.index);
    !peer.is_frozen && types::has_majority(&peer.region.peers, has_no_more)
}

/// Covers a range with states, which ascend by their first keys. Returns the first key that none has. States overlap only in a
/// cut per region, where the newest one wins.
fn tile<'a>(range: &KeyRange, states: impl Iterator<Item = Proven<'a>>) -> Result<Vec<Piece>, Bytes> {
    let (mut states, mut rest) = (states.peekable(), range.clone());
    let (mut pieces, mut open) = (Vec::new(), Vec::new());
    loop {
        let key = rest.start_key.clone();
        open.extend(std::iter::from_fn(|| states.next_if(|state| state.peer.region.range.start_key <= key)));
        open.retain(|state| state.peer.region.range.contains_key(&key));
        let newest =
            open.iter().max_by_key(|state| (state.peer.region.epoch.version, state.peer.applied.index));
        let Proven { peer, stores } = newest.ok_or(key)?;
        let (LogPosition { index, term, chain }, mut stores) = (peer.applied, stores.clone());
        // Neighbours begin with different stores, so that all share the reads.
        let first = pieces.len() % stores.len();
        stores.rotate_left(first);
        pieces.push(Piece {
            range: peer.region.range.intersection(&rest),
            region_id: peer.region.id.0,
            state: format!("{}/{index}/{term}/{:032x}", peer.region.id, chain.0),
            stores,
            size_bytes: peer.size_bytes,
        });
        if peer.region.range.end() >= rest.end() {
            assert!(range.is_tiled_by(pieces.iter().map(|it| &it.range)), "a cut has each key once");
            return Ok(pieces);
        }
        rest.start_key = peer.region.range.end_key.clone();
    }
}

#[cfg(test)]
mod tests {
    use types::{CutReport, Epoch, LogEnd, PeerIdentity, PeerRole, PeerRole::*, Region};

    use super::*;

    /// Returns a peer of a region whose peers 1, 2, … have these roles.
    fn peer(id: u64, range: KeyRange, applied: u64, roles: &[PeerRole]) -> BackupPeer {
        let peers = (1..).zip(roles).map(|(id, role)| PeerIdentity {
            id: PeerId(id),
            store_id: StoreId(id),
            role: *role,
        });
        BackupPeer {
            region: Region { id: RegionId(id), range, epoch: Epoch::FIRST, peers: peers.collect() },
            applied: LogPosition { index: Index(applied), ..LogPosition::default() },
            is_frozen: false,
            size_bytes: 0,
        }
    }

    /// Judges peers that store 1 has in its snapshot. The logs of all regions end at these indexes, peer by peer.
    fn judge(peers: &[BackupPeer], ends: &[Option<u64>]) -> Result<Vec<Piece>, Gap> {
        let end = |region_id, id, end: &Option<u64>| {
            Some(LogEnd { region_id, peer_id: PeerId(id), last_index: Index((*end)?) })
        };
        let log_ends = peers
            .iter()
            .flat_map(|peer| (1..).zip(ends).filter_map(move |(id, at)| end(peer.region.id, id, at)));
        let report =
            CutReport { peers: peers.to_vec(), log_ends: log_ends.collect(), ..CutReport::default() };
        let reports = Reports::from([(StoreId(1), report)]);
        cover(&KeyRange::ALL, &reports, &reports)
    }

    #[test]
    fn a_majority_of_each_configuration_proves_a_peer() {
        let joint = [Voter, Voter, DemotingVoter, IncomingVoter];
        let cases: [(&[_], &[_], bool); 8] = [
            (&[Voter; 3], &[Some(5), Some(4), Some(9)], true),
            (&[Voter; 3], &[Some(5), Some(5), None], true),
            (&[Voter; 3], &[Some(5), Some(6), None], false),
            (&[Voter; 3], &[Some(5), None, None], false),
            (&[Voter, Voter, Learner], &[Some(5), Some(6), Some(5)], false),
            (&joint, &[Some(5), None, Some(5), Some(5)], true),
            (&joint, &[Some(5), None, Some(5), None], false),
            (&joint, &[Some(5), None, None, Some(5)], false),
        ];
        for (roles, ends, is_valid) in cases {
            assert_eq!(
                judge(&[peer(2, KeyRange::ALL, 5, roles)], ends).is_ok(),
                is_valid,
                "{roles:?} {ends:?}"
            );
        }
    }

    #[test]
    fn a_frozen_region_leaves_a_gap() {
        let left = peer(2, KeyRange::new("", "m"), 5, &[Voter]);
        let right = BackupPeer { is_frozen: true, ..peer(3, KeyRange::new("m", ""), 5, &[Voter]) };
        assert_eq!(
            judge(&[left, right], &[Some(5)]),
            Err(Gap { key: "m".into(), regions: vec![RegionId(3)] })
        );
    }

    #[test]
    fn the_newest_of_overlapping_states_wins() {
        let mut left = peer(2, KeyRange::new("", "m"), 7, &[Voter]);
        left.region.epoch.version += 1;
        let pieces = judge(&[peer(2, KeyRange::ALL, 5, &[Voter]), left], &[Some(5)]).expect("no gap");
        let found: Vec<_> = pieces.iter().map(|piece| (piece.range.clone(), &piece.state[..3])).collect();
        assert_eq!(found, [(KeyRange::new("", "m"), "2/7"), (KeyRange::new("m", ""), "2/5")]);
    }
}
