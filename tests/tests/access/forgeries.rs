//! Messages between stores that would destroy a cluster which believed them.

use prost::Message as _;
use proto::{
    placement::{
        ChangeSettings, Grant, Request, Response, SetStoreState, SplitRegion, StoreReportResponse, StoreRow,
        StoreState, request, response,
    },
    raft::{self, RaftMessage, SnapshotChunk, SnapshotPair, raft_message::Body, store_message::Message},
    vocabulary::{Epoch, IndexedConfiguration, LogPosition, Peer, Region},
};
use xxhash_rust::xxh3::Xxh3;

/// An address on which no process listens.
pub(crate) const NOWHERE: &str = "127.0.0.1:9";

/// A term, an index and a version that are ahead of those of a young cluster, and still plausible.
const AHEAD: u64 = 100;
const FLOOD: std::ops::Range<u64> = 100_000..101_000;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Forgery {
    /// A term after which no election could be won.
    Term,
    /// The news that the receiver's peer must delete its data.
    Removed,
    /// A committed entry that no store can read.
    PoisonEntry,
    /// An address book from a made-up placement leader.
    PlacementPush,
    /// An operator's calls to placement: a role for the intruder, a drain of the receiver, and a split.
    PlacementCall,
    /// A snapshot whose keys descend, which the engine would take for a broken disk.
    SnapshotOrder,
    /// Heartbeats for regions that do not exist.
    EmptyPeers,
    /// Acknowledgements of entries, from the sender and from peers that do not exist.
    StrangeSenders,
    /// A heartbeat of a later term, which deposes the leader.
    StepDown,
    /// A snapshot that never ends.
    SnapshotFill,
    /// A snapshot in which the key `a` has the value `forged`.
    SnapshotReplace,
}

impl Forgery {
    pub(crate) const ALL: [Forgery; 11] = [
        Self::Term,
        Self::Removed,
        Self::PoisonEntry,
        Self::PlacementPush,
        Self::PlacementCall,
        Self::SnapshotOrder,
        Self::EmptyPeers,
        Self::StrangeSenders,
        Self::StepDown,
        Self::SnapshotFill,
        Self::SnapshotReplace,
    ];

    pub(crate) fn messages(self, region: &Region, from: Peer, to: Peer) -> Vec<Message> {
        let raft = |term, body| RaftMessage {
            region_id: region.id,
            from: Some(from),
            to: Some(to),
            epoch: region.epoch,
            range: region.range.clone(),
            term,
            replicated_index: 0,
            is_quarantined: false,
            sync_mark: None,
            support_epoch: 0,
            body: Some(body),
        };
        let heartbeat = |term| {
            raft(
                term,
                Body::Heartbeat(raft::Heartbeat {
                    stamp: Some(raft::Stamp::default()),
                    ..Default::default()
                }),
            )
        };
        match self {
            Self::Term => vec![Message::Raft(heartbeat(u64::MAX / 2 - 1))],
            Self::StepDown => vec![Message::Raft(heartbeat(AHEAD))],
            Self::Removed => {
                let region = Some(with_peers(region, vec![from]));
                vec![Message::MembershipRemoved(raft::MembershipRemoved { peer_id: to.id, region })]
            }
            Self::PoisonEntry => vec![Message::Raft(raft(AHEAD, unreadable_append()))],
            Self::PlacementPush => vec![address_book(region)],
            Self::PlacementCall => vec![grant("intruder", "operator"), drain(to.store_id), split(region)],
            Self::EmptyPeers => {
                FLOOD.map(|region_id| Message::Raft(RaftMessage { region_id, ..heartbeat(1) })).collect()
            }
            Self::StrangeSenders => {
                let ack = raft(
                    1,
                    Body::AppendAccepted(raft::AppendAccepted {
                        match_index: AHEAD,
                        stamp: Some(raft::Stamp::default()),
                    }),
                );
                let senders = FLOOD.chain([from.id]).map(|id| Some(Peer { id, ..from }));
                senders.map(|from| Message::Raft(RaftMessage { from, ..ack.clone() })).collect()
            }
            Self::SnapshotOrder => vec![header(region, from, to), chunk(0, &["z", "a"], true)],
            Self::SnapshotReplace => vec![header(region, from, to), chunk(0, &["a"], true)],
            Self::SnapshotFill => {
                let chunks = (0..256).map(|number| chunk(number, &[&format!("{number:03}")], false));
                [header(region, from, to)].into_iter().chain(chunks).collect()
            }
        }
    }
}

fn position() -> LogPosition {
    LogPosition { index: AHEAD, term: AHEAD, ..Default::default() }
}

fn with_peers(region: &Region, mut peers: Vec<Peer>) -> Region {
    peers.sort_unstable_by_key(|peer| peer.id);
    peers.dedup();
    Region {
        peers,
        epoch: region.epoch.map(|epoch| Epoch { conf_version: AHEAD, ..epoch }),
        ..region.clone()
    }
}

fn unreadable_append() -> Body {
    let entries = vec![raft::Entry {
        term: AHEAD,
        kind: raft::EntryKind::Command.into(),
        payload: vec![0xff; 3].into(),
    }];
    Body::Append(raft::Append {
        prev: Some(position()),
        entries,
        commit: AHEAD + 1,
        stamp: Some(raft::Stamp::default()),
    })
}

fn address_book(region: &Region) -> Message {
    let row = |peer: &Peer| StoreRow {
        id: peer.store_id,
        address: NOWHERE.to_owned(),
        incarnation: u64::MAX,
        ..Default::default()
    };
    let stores = region.peers.iter().map(row).collect();
    let answer = StoreReportResponse { placement_term: AHEAD, stores, ..Default::default() };
    let body = Response { response: Some(response::Response::StoreReport(answer)) }.encode_to_vec().into();
    Message::PlacementResponse(raft::PlacementResponse { id: 0, body })
}

/// Returns the call with which a store passes on `sheaf role grant`, in the name of `ada`.
pub(crate) fn grant(name: &str, role: &str) -> Message {
    let grant = Some(Grant { name: name.to_owned(), role: role.to_owned(), prefixes: Vec::new() });
    let change = ChangeSettings { grant, author: "ada".to_owned(), ..Default::default() };
    placement_call(request::Request::ChangeSettings(change))
}

fn drain(store_id: u64) -> Message {
    let change = SetStoreState { store_id, state: StoreState::Draining.into(), author: "ada".to_owned() };
    placement_call(request::Request::SetStoreState(change))
}

fn split(region: &Region) -> Message {
    let (region_id, keys) = (region.id, vec!["m".into()]);
    let split = SplitRegion { region_id, keys, epoch: region.epoch, change_id: AHEAD, ..Default::default() };
    placement_call(request::Request::SplitRegion(split))
}

fn placement_call(call: request::Request) -> Message {
    let body = Request { request: Some(call) }.encode_to_vec().into();
    Message::PlacementRequest(raft::PlacementRequest { id: 1, body })
}

fn header(region: &Region, from: Peer, to: Peer) -> Message {
    let region = with_peers(region, [&region.peers[..], &[from]].concat());
    let peers = types::Region::try_from(region.clone()).expect("each store has one peer").peers;
    let change = types::ConfigurationChange { peers, change_id: 0 }.encode();
    Message::SnapshotHeader(raft::SnapshotHeader {
        snapshot_id: 1,
        region: Some(region),
        from: Some(from),
        to: Some(to),
        term: AHEAD,
        position: Some(position()),
        configuration: Some(IndexedConfiguration { index: AHEAD, change }),
        ..Default::default()
    })
}

fn chunk(number: u64, keys: &[&str], is_last: bool) -> Message {
    // docs/internals/disk-format.md explains the first byte of keys and values.
    let pair = |key| SnapshotPair { key: format!("u{key}").into(), value: "\0forged".into() };
    let (pairs, mut hasher): (Vec<_>, _) = (keys.iter().map(pair).collect(), Xxh3::with_seed(number));
    for bytes in pairs.iter().flat_map(|pair| [&pair.key, &pair.value]) {
        hasher.update(&(bytes.len() as u64).to_le_bytes());
        hasher.update(bytes);
    }
    Message::SnapshotChunk(SnapshotChunk {
        snapshot_id: 1,
        number,
        pairs,
        checksum: hasher.digest(),
        is_last,
    })
}
