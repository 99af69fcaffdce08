//! Properties of the payloads of log entries, and of tokens.

use bytes::Bytes;
use proptest::{collection::vec, option, prelude::*};
use proto::{
    Message,
    convert::{decode_command, decode_region_command, encode_command, encode_region_command},
    kvrpcpb::SheafToken,
};
use script::corrupted;
use types::{
    Chain, ClusterId, ClusterVersion, Command, CompareAndSwap, Condition, Epoch, Index, KeyRange, LogCommand,
    LogPosition, MergeCommand, MergeStep, Pair, PeerId, PeerIdentity, PeerRole, PlacementTxn, Region,
    RegionCommand, RegionId, Request, SessionStamp, Split, SplitChild, StoreId, Term, Token, WallTime,
};

fn bytes() -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 0..4).prop_map(Bytes::from)
}

/// Numbers that are often equal, neighbours, or at the limit of a step.
fn number() -> impl Strategy<Value = u64> {
    prop_oneof![0..3_u64, (1_u64 << 31) - 2..(1 << 31) + 2, u64::MAX - 2.., any::<u64>()]
}

fn pair() -> impl Strategy<Value = Pair> {
    (bytes(), bytes(), number()).prop_map(|(key, value, ttl_seconds)| Pair { key, value, ttl_seconds })
}

fn command() -> impl Strategy<Value = Command> {
    let condition = prop_oneof![
        bytes().prop_map(|key| Condition::Absent { key }),
        (bytes(), bytes()).prop_map(|(key, value)| Condition::Equals { key, value }),
        (bytes(), number()).prop_map(|(key, number)| Condition::AtMost { key, number }),
    ];
    prop_oneof![
        pair().prop_map(Command::Put),
        vec(pair(), 0..3).prop_map(|pairs| Command::BatchPut { pairs }),
        bytes().prop_map(|key| Command::Delete { key }),
        vec(bytes(), 0..3).prop_map(|keys| Command::BatchDelete { keys }),
        (bytes(), bytes()).prop_map(|(start, end)| Command::DeleteRange { range: KeyRange::new(start, end) }),
        (bytes(), option::of(bytes()), option::of(bytes()), number()).prop_map(
            |(key, expected, replacement, ttl_seconds)| {
                Command::CompareAndSwap(CompareAndSwap { key, expected, replacement, ttl_seconds })
            }
        ),
        (number(), vec(condition, 0..3), vec((bytes(), option::of(bytes())), 0..3)).prop_map(
            |(term, conditions, writes)| Command::Placement(PlacementTxn {
                term: Term(term),
                conditions,
                writes
            })
        ),
    ]
}

fn log_command() -> impl Strategy<Value = LogCommand> {
    let stamp = (0..2_u64, number(), number(), any::<bool>(), 0..2_u32).prop_map(
        |(client_id, sequence, low_water_mark, is_part, holder)| SessionStamp {
            client_id,
            sequence,
            low_water_mark,
            is_part,
            holder,
        },
    );
    let request = (option::weighted(0.9, stamp), command()).prop_map(|(session, command)| Request {
        session,
        owner: 0,
        command,
    });
    (
        ClusterVersion::OLDEST_STORED.0..=ClusterVersion::LATEST.0,
        number(),
        number(),
        option::of((number(), number())),
        vec(request, 0..8),
    )
        .prop_map(|(version, wall, horizon, forgotten_reset, requests)| LogCommand {
            version: ClusterVersion(version),
            wall: WallTime(wall),
            session_horizon: WallTime(horizon),
            forgotten_reset,
            min_commit_ts: types::txn::Timestamp(wall ^ horizon),
            requests,
        })
}

fn region_command() -> impl Strategy<Value = RegionCommand> {
    let child = (bytes(), 1_u64.., vec((1_u64..).prop_map(PeerId), 0..4))
        .prop_map(|(start_key, id, peer_ids)| SplitChild { start_key, region_id: RegionId(id), peer_ids });
    let parts = (vec(child, 0..3), vec((1_u64..).prop_map(StoreId), 1..3), bytes(), any::<u128>());
    (0..7, [number(), number(), number()], 1_u64.., parts).prop_map(
        |(kind, [change_id, conf_version, version], id, (children, leader_stores, key, chain))| {
            let epoch = Epoch { conf_version, version };
            let peers =
                vec![PeerIdentity { id: PeerId(id), store_id: leader_stores[0], role: PeerRole::Voter }];
            let source = Region { id: RegionId(id), range: KeyRange::new(key, ""), epoch, peers };
            let frozen = LogPosition { index: Index(id), term: Term(version), chain: Chain(chain) };
            let step = match kind {
                0 => return RegionCommand::Split(Split { change_id, epoch, leader_stores, children }),
                1 => MergeStep::Hold { epoch, source },
                2 => MergeStep::Freeze { epoch, target_id: RegionId(id) },
                3 => MergeStep::Seal,
                4 => MergeStep::Thaw { epoch },
                5 => MergeStep::Absorb { frozen },
                _ => MergeStep::Release,
            };
            RegionCommand::Merge(MergeCommand { change_id, step })
        },
    )
}

fn token() -> impl Strategy<Value = Token> {
    [(); 5].map(|()| number()).prop_map(|[cluster, region, version, index, term]| Token {
        cluster_id: ClusterId(cluster),
        region_id: RegionId(region),
        version,
        index: Index(index),
        term: Term(term),
    })
}

fn encode_token(token: Token) -> Vec<u8> {
    SheafToken::from(token).encode_to_vec()
}

fn decode_token(bytes: &[u8]) -> Option<Token> {
    SheafToken::decode(bytes).ok().map(Token::from)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn a_command_comes_back(command in log_command()) {
        prop_assert_eq!(decode_command(encode_command(command.clone())), Ok(command));
    }

    #[test]
    fn any_bytes_are_refused_or_a_command(bytes in corrupted(log_command().prop_map(|it| encode_command(it).into()))) {
        if let Ok(command) = decode_command(bytes.into()) {
            prop_assert_eq!(decode_command(encode_command(command.clone())), Ok(command));
        }
    }

    #[test]
    fn a_region_command_comes_back(command in region_command()) {
        prop_assert_eq!(decode_region_command(encode_region_command(command.clone())), Ok(command));
    }

    #[test]
    fn any_bytes_are_refused_or_a_region_command(
        bytes in corrupted(region_command().prop_map(|it| encode_region_command(it).into())),
    ) {
        if let Ok(command) = decode_region_command(bytes.into()) {
            prop_assert_eq!(decode_region_command(encode_region_command(command.clone())), Ok(command));
        }
    }

    #[test]
    fn a_token_comes_back(token in token()) {
        prop_assert_eq!(decode_token(&encode_token(token)), Some(token));
    }

    #[test]
    fn any_bytes_are_refused_or_a_token_that_has_an_order(bytes in corrupted(token().prop_map(encode_token)), other in token()) {
        if let Some(token) = decode_token(&bytes) {
            prop_assert!(token.includes(&token));
            if token.includes(&other) && other.includes(&token) {
                prop_assert_eq!((token.region_id, token.index, token.term), (other.region_id, other.index, other.term));
            }
        }
    }
}
