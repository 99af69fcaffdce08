//! Properties of the rows of the log.

use engine::{BornRegion, EndedPeer, LifecycleChange, LifecycleRecord, RaftState, StoreIdent};
use proptest::{collection::vec, option, prelude::*, sample::select};
use script::corrupted;
use types::{
    Chain, ClusterId, ConfigurationChange, Entry, EntryKind, Epoch, Incarnation, Index, KeyRange,
    LogPosition, PeerId, PeerIdentity, PeerRole, Region, RegionId, SplitTrace, StoreId, Term, WallTime,
};

use super::{
    decode_entry, decode_ident, decode_raft_state, decode_record, encode_entry, encode_ident,
    encode_raft_state, encode_record, entry_key,
};

const REGION: RegionId = RegionId(2);

fn position() -> impl Strategy<Value = LogPosition> {
    any::<(u64, u64, u128)>().prop_map(|(index, term, chain)| LogPosition {
        index: Index(index),
        term: Term(term),
        chain: Chain(chain),
    })
}

fn entry() -> impl Strategy<Value = Entry> {
    let kind =
        select(&[EntryKind::Empty, EntryKind::Command, EntryKind::Configuration, EntryKind::Region][..]);
    (position(), kind, vec(any::<u8>(), 0..9)).prop_map(
        |(LogPosition { index, term, chain }, kind, payload)| Entry {
            index,
            term,
            kind,
            payload: payload.into(),
            chain,
        },
    )
}

fn region() -> impl Strategy<Value = Region> {
    (1..u64::MAX - 3, 1..4_u64, vec(any::<u8>(), 0..4), any::<[u64; 2]>()).prop_map(
        |(id, count, key, [conf_version, version])| {
            let role = |at| if at == 2 { PeerRole::Learner } else { PeerRole::Voter };
            let peer = |at| PeerIdentity { id: PeerId(id + at), store_id: StoreId(1 + at), role: role(at) };
            let (range, epoch) = (KeyRange::new(key, ""), Epoch { conf_version, version });
            Region { id: RegionId(id), range, epoch, peers: (0..count).map(peer).collect() }
        },
    )
}

fn configuration() -> impl Strategy<Value = (Index, ConfigurationChange)> {
    (any::<[u64; 2]>(), region()).prop_map(|([index, change_id], region)| {
        (Index(index), ConfigurationChange { peers: region.peers, change_id })
    })
}

fn raft_state() -> impl Strategy<Value = RaftState> {
    (1_u64.., position(), position(), vec(configuration(), 0..3)).prop_map(
        |(id, truncated, last, configurations)| {
            let mut state =
                RaftState { peer_id: PeerId(id), truncated, last, configurations, ..RaftState::default() };
            state.hard_state.term = last.term;
            state
        },
    )
}

fn record() -> impl Strategy<Value = LifecycleRecord> {
    let numbers = (any::<[u64; 3]>(), any::<bool>());
    (0..5, [region(), region()], [position(), position()], configuration(), numbers, option::of(".{0,4}"))
        .prop_map(
            |(
                kind,
                [region, other],
                [position, frozen],
                configuration,
                ([sequence, change_id, clock], flag),
                file,
            )| {
                let (region_clock, peer_id) = (WallTime(clock), region.peers[0].id);
                let (cause, range) =
                    (flag.then_some((other.id, frozen.index)), flag.then(|| other.range.clone()));
                let source = EndedPeer { region_id: other.id, peer_id, range: other.range.clone() };
                let change = match kind {
                    0 => LifecycleChange::Create { regions: vec![region, other] },
                    1 => {
                        let children = vec![BornRegion { region: other, peer_id, is_dropped: flag }];
                        LifecycleChange::Split { region, position, region_clock, change_id, children }
                    }
                    2 => LifecycleChange::Merge { region, position, change_id, source, frozen },
                    3 => LifecycleChange::Destroy { region_id: region.id, peer_id, range },
                    _ => LifecycleChange::Snapshot {
                        last_split: flag.then(|| SplitTrace {
                            change_id,
                            regions: vec![region.clone(), other],
                            past_ends: Vec::new(),
                        }),
                        region,
                        peer_id,
                        position,
                        configuration,
                        region_clock,
                        files: file.into_iter().collect(),
                        replaced_range: range,
                        ended: vec![source],
                    },
                };
                LifecycleRecord { sequence, cause, change }
            },
        )
}

fn ident() -> impl Strategy<Value = StoreIdent> {
    (1_u64.., 1_u64.., any::<u64>()).prop_map(|(cluster, store, incarnation)| StoreIdent {
        cluster_id: ClusterId(cluster),
        store_id: StoreId(store),
        incarnation: Incarnation(incarnation),
    })
}

fn value_of(entry: &Entry) -> Vec<u8> {
    let mut value = Vec::new();
    encode_entry(entry, &mut value);
    value
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn rows_come_back(entry in entry(), state in raft_state(), record in record(), ident in ident()) {
        prop_assert_eq!(decode_entry(REGION, &entry_key(REGION, entry.index), &value_of(&entry))?, entry);
        prop_assert_eq!(decode_raft_state(REGION, &encode_raft_state(&state))?, state);
        prop_assert_eq!(decode_record(&encode_record(&record))?, record);
        prop_assert_eq!(decode_ident(&encode_ident(&ident))?, ident);
    }

    #[test]
    fn keys_of_entries_have_the_order_of_region_and_index(one in (0..3_u64, any::<u64>()), other in (0..3_u64, any::<u64>())) {
        let key = |(region, index)| entry_key(RegionId(region), Index(index));
        prop_assert_eq!(key(one).cmp(&key(other)), one.cmp(&other));
    }

    #[test]
    fn any_bytes_are_refused_or_a_row(
        key in corrupted(Just(entry_key(REGION, Index(3)).to_vec())),
        entry in corrupted(entry().prop_map(|it| value_of(&it))),
        state in corrupted(raft_state().prop_map(|it| encode_raft_state(&it))),
        record in corrupted(record().prop_map(|it| encode_record(&it))),
        ident in corrupted(ident().prop_map(|it| encode_ident(&it))),
    ) {
        if let Ok(decoded) = decode_entry(REGION, &key, &entry) {
            prop_assert_eq!(value_of(&decoded), entry);
        }
        if let Ok(state) = decode_raft_state(REGION, &state) {
            prop_assert_eq!(decode_raft_state(REGION, &encode_raft_state(&state))?, state);
        }
        if let Ok(record) = decode_record(&record) {
            prop_assert_eq!(decode_record(&encode_record(&record))?, record);
        }
        if let Ok(ident) = decode_ident(&ident) {
            prop_assert_eq!(decode_ident(&encode_ident(&ident))?, ident);
        }
    }
}
