use std::time::Duration;

use types::{
    ClusterId, ClusterSettings, Epoch, Goal, Incarnation, KeyMode, KeyRange, LeaderReport, PeerId,
    PeerIdentity, PeerRole, Region, RegionRoute, RegionSize, StoreLoad, StoreRecord, StoreState, StoreStatus,
    Term, WallTime,
};

use super::*;
use crate::core::{
    api::{
        ChangeRequest, OperationState, OperationStatus, RegionChange, SplitAt, SplitRequest,
        operation::{Operation, Seen},
        protocol::{BusyRegion, Order, Spread},
        request::{FindRegion, LookUp, Rehearse},
    },
    state::rows::Row,
};

pub(super) fn region(id: u64) -> Region {
    let peer = |id: u64, store_id: u64, role: PeerRole| PeerIdentity {
        id: PeerId(id),
        store_id: StoreId(store_id),
        role,
    };
    Region {
        id: RegionId(id),
        range: KeyRange::new("a", "m"),
        epoch: Epoch { conf_version: 3, version: 4 },
        peers: vec![
            peer(11, 1, PeerRole::Voter),
            peer(12, 2, PeerRole::Learner),
            peer(13, 3, PeerRole::IncomingVoter),
        ],
    }
}

pub(super) fn record(id: u64) -> StoreRecord {
    StoreRecord {
        id: StoreId(id),
        address: "host:20160".to_owned(),
        status_address: "host:20180".to_owned(),
        version: "1.2.3".to_owned(),
        labels: vec![("zone".to_owned(), "z1".to_owned())],
        incarnation: Incarnation(4),
        started: WallTime(5),
        state: StoreState::Draining,
        registration_nonce: 6,
        replaces: StoreId(7),
        certificate_name: "n1".to_owned(),
        commit: "abc".to_owned(),
        cluster_version_min: types::ClusterVersion(2),
        cluster_version_max: types::ClusterVersion(4),
        data_format: types::ClusterVersion(3),
        drain: None,
    }
}

fn feed() -> types::feed::Feed {
    let (range, saved_ts) = (types::KeyRange::new("a", "b"), types::txn::Timestamp(5));
    types::feed::Feed { id: 8, name: "orders".to_owned(), range, saved_ts }
}

pub(super) fn settings() -> ClusterSettings {
    ClusterSettings {
        leader_zones: vec!["a".to_owned()],
        is_trimming: true,
        auto_region_bytes: 1 << 30,
        feeds: Box::new(types::feed::Feeds { revision: 9, list: vec![feed()] }),
        undated: [(WallTime(5), WallTime(9))].into_iter().collect(),
        change_life: Some(Duration::from_secs(70)),
        quotas: vec![types::Quota { bytes_per_second: Some(9), ..Default::default() }],
        log_filter: "debug".to_owned(),
        balance_by: types::Balancing::of(|kind| kind != types::Balance::Load),
        scrub_every: Some(Duration::ZERO),
        grants: [(
            "app".to_owned(),
            types::Rights { role: Some(types::AccessRole::Client), prefixes: vec!["a/".into()] },
        )]
        .into(),
        revision: 3,
        changed: [("balancing".to_owned(), ("ada".to_owned(), WallTime(9)))].into(),
        merge_after: Duration::from_secs(60),
        backup_max_age: Duration::from_secs(80),
        last_backup: Some(types::LastBackup { id: "a".to_owned(), taken_at: WallTime(5), corrupt_count: 2 }),
        restore_revision: 3,
        keyspaces: vec![types::Keyspace { id: 7, name: "shop".to_owned() }],
        restore: Some(Box::new(types::OpenRestore {
            standby: Some(types::Standby {
                reached_at: types::WallTime(97),
                feed_id: 1,
                at: types::txn::Timestamp(2),
                upto: types::txn::Timestamp(3),
            }),
            stage: types::RestoreStage::Complete,
            owner: 7,
            backup_id: "b".to_owned(),
            origin: "7".to_owned(),
            range: types::KeyRange::new("c", "d"),
        })),
        version_life: Some(Duration::from_secs(50)),
        safe_points: Box::new(types::txn::SafePoints {
            txn: types::txn::Timestamp(8),
            gc: types::txn::Timestamp(7),
            services: [(
                "copy".to_owned(),
                types::txn::ServicePoint { ts: types::txn::Timestamp(9), expires: WallTime(6) },
            )]
            .into(),
        }),
        cluster_id: ClusterId(9),
        key_mode: KeyMode::Keyspaces,
        cluster_version: types::ClusterVersion(4),
        target_version: types::ClusterVersion(5),
        created: WallTime(77),
        voter_count: 3,
        is_balancing: false,
        replace_after: Duration::from_secs(90),
        session_life: Duration::from_secs(400),
    }
}

pub(super) fn operation() -> Operation {
    Operation {
        pin: None,
        author: "ada".to_owned(),
        why: "store 1 is being drained".to_owned(),
        then_merges: None,
        id: 1_500,
        region_id: RegionId(7),
        goal: Goal::Peers(vec![region(7).peers[0]]),
        epoch: Epoch::FIRST,
        created: WallTime(8),
        deadline: WallTime(9_000),
    }
}

pub(super) fn transfer() -> Operation {
    Operation { goal: Goal::Leader(StoreId(1)), ..operation() }
}

pub(super) fn merge() -> Operation {
    Operation { goal: Goal::Absorb(RegionId(8), Epoch::FIRST), ..operation() }
}

pub(super) fn scatter() -> Operation {
    Operation { goal: Goal::PeersAndLeader(region(7).peers, StoreId(2)), ..operation() }
}

fn change(change: RegionChange) -> LeaderCall {
    LeaderCall::ChangeRegion(ChangeRequest {
        author: "ada".to_owned(),
        epoch: Some(Epoch { conf_version: 3, version: 4 }),
        change_id: 1_700,
        deadline: Some(std::time::Duration::from_millis(77)),
        ..ChangeRequest::new(RegionId(3), change)
    })
}

fn route(id: u64) -> RegionRoute {
    let region = region(id);
    RegionRoute {
        leader: Some(region.peers[0]),
        stand_in: None,
        region,
        down_peers: vec![PeerId(12)],
        pending_peers: vec![PeerId(13)],
        size: RegionSize { size_bytes: 14, key_count: 15 },
        pins: vec![types::Pin {
            kind: types::PinKind::Leader,
            store_id: Some(StoreId(2)),
            until: None,
            original_stores: vec![StoreId(3)],
            author: "ada".to_owned(),
        }],
        soundness: types::Soundness {
            verified: WallTime(16),
            is_disputed: true,
            corrupt_peers: vec![PeerId(17)],
        },
    }
}

#[test]
fn rows_come_back() {
    let mut rows =
        vec![Row::Settings(settings()), Row::Store(record(1)), Row::Region(RegionId(2), Some(region(2)))];
    for operation in [operation(), transfer()] {
        let status = operation.status(WallTime(108), Some(&region(7)), Seen::default());
        let ended = OperationStatus { state: OperationState::Failed, ..status.clone() };
        rows.extend([status, ended].map(|status| Row::Operation(status.operation.id, Some(status))));
    }
    for row in rows {
        let (key, value) = row.encode();
        assert_eq!(Row::decode(&key, &value.unwrap()), Ok(row));
    }
}

pub(super) fn splits() -> Vec<Message> {
    let named = SplitRequest { change_id: 1_700, ..SplitRequest::new(RegionId(3), vec!["a".into()]) };
    let (epoch, first_leader) = (Some(Epoch { conf_version: 3, version: 4 }), Some(StoreId(5)));
    let full = SplitRequest { epoch, first_leader, ..named.clone() };
    let evenly = [SplitAt::Parts(2), SplitAt::Parts(7)];
    let evenly = evenly.map(|at| SplitRequest { at, ..named.clone() });
    [full, named].into_iter().chain(evenly).map(Message::Split).collect()
}

pub(super) fn full_report() -> StoreReport {
    let lead = LeaderReport {
        region: region(7),
        leader: region(7).peers[0],
        term: Term(5),
        down_peers: vec![PeerId(12)],
        pending_peers: vec![PeerId(13)],
        size: RegionSize { size_bytes: 14, key_count: 15 },
    };
    let spreads = [Spread::Unknown, Spread::Middle("m".into()), Spread::OneKey("".into()), Spread::Ascending];
    let (region_id, peer_id) = (RegionId(7), PeerId(8));
    StoreReport {
        arrivals: vec![Arrival { region_id: RegionId(7), received_bytes: 9 }],
        book_hash: 5,
        traffic: Some(Traffic {
            regions: spreads
                .map(|spread| BusyRegion { region_id, read_rate: 1, write_rate: 2, spread })
                .into(),
            other_rate: 3,
        }),
        corrupt_peers: vec![types::CorruptPeer { region_id, peer_id, is_quarantined: true }],
        digests: vec![types::Digest {
            region_id,
            peer_id,
            began: WallTime(1),
            index: types::Index(2),
            hash: 3,
            own_since: WallTime(4),
            copied_from: Some(StoreId(5)),
        }],
        used_regions: vec![RegionId(7)],
        record: record(1),
        number: 3,
        follows: 2,
        is_full: true,
        has_more: true,
        load: StoreLoad { region_count: 3, leader_count: 4, is_unfit: true, ..StoreLoad::default() },
        unreachable: vec![StoreId(2)],
        leads: vec![lead],
        leads_no_longer: vec![RegionId(8)],
        siblings: vec![region(9)],
        orphan_peers: vec![OrphanPeer {
            start_key: "k".into(),
            region_id: RegionId(10),
            peer_id: PeerId(14),
            epoch: Epoch { conf_version: 5, version: 6 },
        }],
    }
}

#[test]
fn requests_come_back() {
    let key = Bytes::from_static(b"\x00key");
    let calls = [
        AllocateTimestamps { count: 4 }.into(),
        AllocateIds { count: 6 }.into(),
        LookUp(FindRegion::ByKey(key.clone())).into(),
        LookUp(FindRegion::ByKey(Bytes::new())).into(),
        LookUp(FindRegion::BeforeKey(key.clone())).into(),
        LookUp(FindRegion::ById(RegionId(3))).into(),
        LookUp(FindRegion::Awaited { region_id: RegionId(3), epoch: None }).into(),
        LookUp(FindRegion::Awaited { region_id: RegionId(3), epoch: Some(region(3).epoch) }).into(),
        ScanPage { range: KeyRange::new(key, ""), limit: 5 }.into(),
        GetStore { store_id: StoreId(1) }.into(),
        GetAllStores { has_removed: false }.into(),
        GetAllStores { has_removed: true }.into(),
        RegisterStore { record: record(0) }.into(),
        change(RegionChange::SetStores(vec![StoreId(1), StoreId(2)])),
        change(RegionChange::AddPeer(StoreId(1))),
        change(RegionChange::RemovePeer(StoreId(1))),
        change(RegionChange::AddLearner(StoreId(1))),
        change(RegionChange::PromoteLearner(StoreId(1))),
        ChangeRequest::new(RegionId(3), RegionChange::TransferLeader(StoreId(1))).into(),
        SetStoreState { store_id: StoreId(4), state: StoreState::Draining, author: "ada".into() }.into(),
        ChangeSettings { is_balancing: Some(false), ..ChangeSettings::default() }.into(),
        Rehearse::ChangeSettings(ChangeSettings::default()).into(),
        GetRestores {}.into(),
        Rehearse::ChangeRegion(ChangeRequest::new(RegionId(3), RegionChange::Merge(RegionId(4)))).into(),
        ChangeSettings {
            leader_zones: Some(Vec::new()),
            voter_count: Some(5),
            balance_by: Some(types::Balancing::of(|_| false)),
            scrub_every: Some(Duration::ZERO),
            grant: Some(Box::new(("app".to_owned(), types::Rights::default()))),
            expected_revision: Some(0),
            author: "ada".to_owned(),
            merge_after: Some(Duration::ZERO),
            backup_max_age: Some(Duration::ZERO),
            version_life: Some(Duration::from_secs(50)),
            last_backup: settings().last_backup.map(Box::new),
            begun_restore: settings().restore,
            ended_restore: Some(Box::default()),
            seen_restore_revision: Some(0),
            new_keyspace: Some(types::Keyspace { id: 7, name: "shop".to_owned() }),
            feeds: Some(Box::new(types::feed::FeedsChange {
                created: Some(feed()),
                dropped_ids: vec![3],
                saved: Some(feed()),
            })),
            change_life: Some(Duration::from_secs(70)),
            quota: Some(Box::new(types::Quota { requests_per_second: Some(0), ..Default::default() })),
            log_filter: Some(String::new()),
            is_balancing: None,
            replace_after: Some(Duration::from_secs(60)),
            session_life: Some(Duration::from_secs(400)),
        }
        .into(),
        RetireLostStore { store_id: StoreId(4) }.into(),
        FinalizeUpgrade { version: types::ClusterVersion(5), author: "ada".to_owned() }.into(),
        change(RegionChange::Merge(RegionId(4))),
        CancelOperation { operation_id: 9 }.into(),
        ListOperations { region_id: Some(RegionId(3)) }.into(),
        ListOperations { region_id: None }.into(),
        VerifyRegion { region_id: RegionId(3), since: WallTime(4) }.into(),
        ScatterRequest { region_ids: vec![RegionId(3), RegionId(4)], group: "table".to_owned() }.into(),
    ];
    let requests = calls.into_iter().map(Request::Call).chain([Request::Report(Box::new(full_report()))]);
    for message in requests.map(Message::ToLeader).chain(splits()) {
        assert_eq!(decode_request(encode_request(message.clone())), Ok(message));
    }
}

/// A leader that is being removed keeps leading until another peer takes over. Its descriptor no longer names it.
#[test]
fn one_region_whose_leader_is_leaving_does_not_spoil_a_report() {
    let lead = |id: u64, leader: PeerIdentity| LeaderReport {
        region: region(id),
        leader,
        term: Term(5),
        down_peers: Vec::new(),
        pending_peers: Vec::new(),
        size: RegionSize::default(),
    };
    let [leaving, leading] = [PeerIdentity { id: PeerId(99), ..region(7).peers[0] }, region(8).peers[0]];
    let leads = vec![lead(7, leaving), lead(8, leading)];
    let report = StoreReport { record: record(1), number: 3, leads, ..StoreReport::default() };
    let message = Message::ToLeader(Request::Report(Box::new(report)));
    let Ok(Message::ToLeader(Request::Report(report))) = decode_request(encode_request(message)) else {
        panic!("the report was refused");
    };
    assert_eq!(report.leads, [lead(8, leading)]);
    assert_eq!(report.siblings, [region(7)], "the descriptor is valid without its leader");
}

/// Returns a response of each kind, except for errors.
pub(super) fn responses() -> Vec<Response> {
    let status = StoreStatus {
        record: record(1),
        load: Some(StoreLoad { capacity_bytes: 1, available_bytes: 2, ..StoreLoad::default() }),
        last_heard: WallTime(3),
        is_live: true,
        obstacle: "it is full".to_owned(),
        hot_spot: "one key".to_owned(),
        unreachable: vec![StoreId(2)],
    };
    let goal = operation().next_goal(&region(7));
    let report = ReportAnswer {
        placement_term: Term(4),
        number: 5,
        is_full_wanted: true,
        goals: vec![goal, transfer().next_goal(&region(7)), scatter().next_goal(&region(8))],
        destroys: vec![region(10)],
        absorbed: vec![RegionId(11)],
        orders: vec![
            Order::Split(RegionId(7), Epoch::FIRST, "m".into()),
            Order::Digest(
                RegionId(7),
                types::DigestCommand { began: WallTime(1), is_urgent: true, skips_files: true },
            ),
            Order::Dispute(RegionId(7)),
            Order::Quarantine(RegionId(7), PeerId(8)),
        ],
        wanted: vec![KeyRange::new("a", "m"), KeyRange::ALL],
        stores: vec![record(1), record(2)],
        settings: Some(settings()),
    };
    let running = operation().status(WallTime(20), Some(&region(7)), Seen::default());
    let mut ended = transfer().status(WallTime(20), None, Seen::default());
    let scattered = scatter().status(WallTime(20), None, Seen::default());
    (ended.state, ended.reason) = (OperationState::Cancelled, "because".to_owned());
    let unled = RegionRoute { leader: None, stand_in: Some(region(2).peers[1]), ..route(2) };
    let answers = [
        LeaderAnswer::AllocateTimestamps(Timestamp { physical_ms: 1 << 40, logical: 77 }),
        LeaderAnswer::AllocateIds(1_003),
        LeaderAnswer::LookUp(Box::new(RouteAnswer { route: None, next: None })),
        LeaderAnswer::LookUp(Box::new(RouteAnswer { route: Some(route(2)), next: None })),
        LeaderAnswer::LookUp(Box::new(RouteAnswer {
            route: None,
            next: Some(RegionRoute { leader: None, ..route(2) }),
        })),
        LeaderAnswer::LookUp(Box::new(RouteAnswer { route: Some(unled), next: Some(route(3)) })),
        LeaderAnswer::ScanPage(vec![route(2), route(3)]),
        LeaderAnswer::GetStore(None),
        LeaderAnswer::GetStore(Some(status.clone())),
        LeaderAnswer::GetAllStores(vec![status]),
        LeaderAnswer::RegisterStore(Registered {
            store_id: StoreId(4),
            settings: settings(),
            stores: vec![record(4)],
        }),
        LeaderAnswer::ChangeRegion(5),
        LeaderAnswer::ScatterRegions(Scattered {
            begun: vec![RegionId(3)],
            missing: vec![RegionId(4), RegionId(5)],
        }),
        LeaderAnswer::SetStoreState(()),
        LeaderAnswer::ChangeSettings(()),
        LeaderAnswer::GetRestores(Box::new(settings().into())),
        LeaderAnswer::Rehearse(()),
        LeaderAnswer::CancelOperation(()),
        LeaderAnswer::RetireLostStore(()),
        LeaderAnswer::FinalizeUpgrade(()),
        LeaderAnswer::ListOperations(vec![running, ended, scattered]),
    ];
    let split = Response::Split(SplitRegions { change_id: 7, regions: vec![region(7), region(8)] });
    answers.into_iter().map(Response::Answer).chain([split, Response::Report(Box::new(report))]).collect()
}

#[test]
fn responses_come_back() {
    for response in responses() {
        assert_eq!(decode_response(encode_response(response.clone())), Ok(response));
    }
}

#[test]
fn errors_come_back() {
    let errors = [
        api::Error::NotLeader { hint: Some(StoreId(3)) },
        api::Error::NotLeader { hint: None },
        api::Error::Unavailable { reason: "x".to_owned() },
        api::Error::Unready { region_id: RegionId(2), reason: "x".to_owned() },
        api::Error::Busy { reason: "y".to_owned() },
        api::Error::Invalid("z".to_owned()),
        api::Error::StoreNotFound(StoreId(5)),
        api::Error::StoreRemoved(StoreId(6)),
        api::Error::RegionNotFound(RegionId(7)),
        api::Error::OperationNotFound(8),
        api::Error::EpochNotMatch { region_id: RegionId(7), current: Epoch { conf_version: 1, version: 2 } },
        api::Error::Changing { region_id: RegionId(7), operation_id: 9, stage: "s".to_owned() },
    ];
    for response in errors.map(Response::Failed) {
        assert_eq!(decode_response(encode_response(response.clone())), Ok(response));
    }
}

#[test]
fn a_message_without_a_required_field_is_refused_by_name() {
    let missing = |message, field| Some(Error::Missing { message, field });
    let orphan =
        wire::OrphanPeer { region_id: 1, peer_id: 2, epoch: Some(Epoch::FIRST.into()), ..Default::default() };
    let refusal = |orphan: wire::OrphanPeer| OrphanPeer::try_from(orphan).err();
    assert_eq!(refusal(orphan.clone()), None);
    assert_eq!(refusal(wire::OrphanPeer { peer_id: 0, ..orphan.clone() }), missing("OrphanPeer", "peer_id"));
    assert_eq!(refusal(wire::OrphanPeer { epoch: None, ..orphan }), missing("OrphanPeer", "epoch"));
    let answer = wire::StoreReportResponse { stores: vec![record(0).into()], ..Default::default() };
    assert_eq!(ReportAnswer::try_from(answer).err(), missing("StoreReportResponse", "stores"));
}

#[test]
fn what_is_malformed_is_refused() {
    assert!(decode_request(Bytes::from_static(b"\xff\xff")).is_err());
    assert!(decode_request(Bytes::new()).is_err(), "an empty request");
    assert!(decode_response(Bytes::new()).is_err());
    let no_id = encode_response(Response::Answer(LeaderAnswer::AllocateIds(0)));
    assert!(decode_response(no_id).is_err(), "zero is no id");
    let row = wire::StoreRow { id: 1, state: 99, ..wire::StoreRow::default() };
    assert!(rows::store_from(row).is_err());
    let row = wire::StoreRow::default();
    assert!(rows::store_from(row).is_err(), "a store row without an id");
    let row = wire::SettingsRow { cluster_id: 1, ..wire::SettingsRow::default() };
    assert!(ClusterSettings::try_from(row).is_err(), "settings without a key mode");
    let stranger = wire::LeaderReport {
        region: Some(region(7).into()),
        leader_peer_id: 99,
        ..wire::LeaderReport::default()
    };
    assert!(LeaderReport::try_from(stranger).is_err());
    let unnamed = Message::Split(SplitRequest::new(RegionId(3), vec!["a".into()]));
    assert!(decode_request(encode_request(unnamed)).is_err(), "a forwarded split without a change id");
    let both = wire::SplitRegion {
        keys: vec!["a".into()],
        part_count: 2,
        change_id: 1,
        ..wire::SplitRegion::default()
    };
    assert!(SplitRequest::try_from(both).is_err(), "a split that names its keys in two ways");
    let leaderless = wire::OperationRow {
        goal_leader_store_id: 99,
        ..wire::OperationRow::from(scatter().status(WallTime(20), None, Seen::default()))
    };
    assert!(OperationStatus::try_from(leaderless).is_err(), "a leader that is no peer of the region");
    // A real message with a byte cut or changed is an error or another message, never a panic.
    let body = encode_response(Response::Answer(LeaderAnswer::ScanPage(vec![route(2)])));
    for at in 0..body.len() {
        drop(decode_response(body.slice(..at)));
        let mut changed = body.to_vec();
        changed[at] ^= 0x55;
        drop(decode_response(changed.into()));
    }
}

#[test]
fn the_oldest_rows_of_operations_name_their_leader_by_its_peer() {
    let read = |kind: wire::OperationKind, peers: Vec<PeerIdentity>, leader: u64| {
        let row = wire::OperationRow {
            kind: kind.into(),
            goal_peers: peers.into_wire(),
            goal_leader_store_id: leader,
            ..operation().status(WallTime(20), None, Seen::default()).into()
        };
        let key = crate::core::state::rows::RowKey::Operation(row.id).encode();
        let Ok(Row::Operation(_, Some(status))) = Row::decode(&key, &row.encode_to_vec().into()) else {
            panic!("{row:?} is not read")
        };
        (status.operation.goal.peers().to_vec(), status.operation.goal.leader().map(|store| store.0))
    };
    let peers = region(7).peers;
    assert_eq!(read(wire::OperationKind::TransferLeader, vec![peers[2]], 13), (vec![], Some(3)));
    assert_eq!(read(wire::OperationKind::Scatter, peers.clone(), 11), (peers.clone(), Some(1)));
    // A store that joins such a cluster later may get the id of a peer.
    let peers = vec![peers[0], PeerIdentity { store_id: StoreId(11), ..peers[2] }];
    assert_eq!(read(wire::OperationKind::Scatter, peers.clone(), 11), (peers, Some(11)));
}
