use types::{
    Chain, Epoch, HardState, Incarnation, Index, KeyRange, LogPosition, PeerId, PeerIdentity, PeerRole,
    Region, StoreId, Term,
};

use super::*;

const REGION_ID: RegionId = RegionId(2);
const NOW: Instant = Instant(1_000);

/// Returns a position whose chain follows from index and term.
fn at(index: u64, term: u64) -> LogPosition {
    LogPosition { index: Index(index), term: Term(term), chain: Chain(u128::from(index * 1_000 + term)) }
}

fn region(id: RegionId, range: KeyRange, peer_ids: [u64; 3]) -> Region {
    let peer = |(place, id)| PeerIdentity {
        id: PeerId(id),
        store_id: StoreId(place as u64 + 1),
        role: PeerRole::Voter,
    };
    Region { id, range, epoch: Epoch::FIRST, peers: peer_ids.into_iter().enumerate().map(peer).collect() }
}

/// Adds a region with a peer on each store. The first peer leads term 3, and all have applied index 10.
fn add_region(status: &mut ClusterStatus, region: &Region) {
    let leader = region.peers[0].id;
    for peer in &region.peers {
        let log = LogStatus {
            vote: Some(leader),
            durable: HardState { term: Term(3), vote: Some(leader), commit: Index(8) },
            persisted_index: Index(12),
            truncated: at(4, 1),
            last: at(12, 3),
            positions: vec![at(6, 2)],
            flushed_index: Some(Index(5)),
            configuration: (Index(1), region.configuration()),
        };
        let store = status.stores.iter_mut().find(|store| store.id == peer.store_id).unwrap();
        store.peers.push(PeerStatus {
            region_id: region.id,
            peer_id: peer.id,
            is_leader: peer.id == leader,
            term: Term(3),
            commit_index: Index(10),
            applied: at(10, 3),
            descriptor: Some(region.clone()),
            digest: Some(77),
            log: Some(log),
            ..PeerStatus::default()
        });
    }
}

/// Returns a cluster of three stores with one region.
fn cluster() -> ClusterStatus {
    let store = |id| StoreStatus { id: StoreId(id), incarnation: Incarnation(1), ..StoreStatus::default() };
    let mut status = ClusterStatus { stores: (1..=3).map(store).collect() };
    add_region(&mut status, &region(REGION_ID, KeyRange::ALL, [11, 12, 13]));
    status
}

fn peer(status: &mut ClusterStatus, store: usize) -> &mut PeerStatus {
    &mut status.stores[store].peers[0]
}

fn log(status: &mut ClusterStatus, store: usize) -> &mut LogStatus {
    peer(status, store).log.as_mut().unwrap()
}

/// Checks a status of the cluster, then one with a change, and then one with a further change.
fn observe(
    first: impl FnOnce(&mut ClusterStatus),
    second: impl FnOnce(&mut ClusterStatus),
) -> Result<(), Violation> {
    let mut checker = Checker::new();
    let mut status = cluster();
    checker.observe(NOW, &status).unwrap();
    first(&mut status);
    checker.observe(NOW, &status)?;
    second(&mut status);
    checker.observe(NOW, &status)
}

fn nothing(_: &mut ClusterStatus) {}

#[track_caller]
fn assert_broken(invariant: Invariant, change: impl FnOnce(&mut ClusterStatus)) -> Violation {
    assert_broken_after(invariant, nothing, change)
}

#[track_caller]
fn assert_broken_after(
    invariant: Invariant,
    first: impl FnOnce(&mut ClusterStatus),
    second: impl FnOnce(&mut ClusterStatus),
) -> Violation {
    let violation = observe(first, second).expect_err("nothing was found");
    assert_eq!(violation.invariant, invariant, "{violation}");
    violation
}

/// Makes peer 13 the leader of term 4, with peer 12 as its follower.
fn elect_third(status: &mut ClusterStatus) {
    peer(status, 0).is_leader = false;
    peer(status, 2).is_leader = true;
    for store in 0..3 {
        peer(status, store).term = Term(4);
        log(status, store).vote = Some(PeerId(13));
        log(status, store).durable = HardState { term: Term(4), vote: Some(PeerId(13)), commit: Index(8) };
    }
}

/// Lets all peers receive and apply entries of a term.
fn advance(status: &mut ClusterStatus, index: u64, term: u64) {
    for store in 0..3 {
        let peer = peer(status, store);
        (peer.commit_index, peer.applied, peer.digest) = (Index(index), at(index, term), None);
        log(status, store).last = at(index, term);
        log(status, store).persisted_index = Index(index);
    }
}

#[test]
fn a_cluster_that_moves_on_is_right() {
    observe(|status| advance(status, 12, 3), nothing).unwrap();
    observe(elect_third, |status| advance(status, 13, 4)).unwrap();
}

#[test]
fn one_leader() {
    let violation = assert_broken(Invariant::OneLeader, |status| peer(status, 1).is_leader = true);
    assert_eq!(violation.to_string(), "0.000001s: I1 OneLeader, region 2: peers 11 and 12 both lead term 3");
    // The two leaders may also appear one after the other.
    let resign = |status: &mut ClusterStatus| peer(status, 0).is_leader = false;
    assert_broken_after(Invariant::OneLeader, resign, |status| peer(status, 1).is_leader = true);
}

#[test]
fn log_matching() {
    assert_broken(Invariant::LogMatching, |status| log(status, 1).last.chain = Chain(1));
    assert_broken(Invariant::LogMatching, |status| log(status, 2).positions[0].chain = Chain(1));
    // As long as an index is not committed, another peer may have an entry of another term there.
    observe(|status| log(status, 1).last = at(12, 2), nothing).unwrap();
}

#[test]
fn committed_stays() {
    // One peer has applied a different entry.
    assert_broken(Invariant::CommittedStays, |status| peer(status, 1).applied = at(10, 2));
    // The entry was seen committed earlier.
    let forget = |status: &mut ClusterStatus| advance(status, 11, 3);
    assert_broken_after(Invariant::CommittedStays, forget, |status| {
        peer(status, 0).log.as_mut().unwrap().positions = vec![at(10, 2)];
    });
}

#[test]
fn a_leader_has_what_was_committed() {
    assert_broken_after(Invariant::CommittedStays, elect_third, |status| {
        peer(status, 2).commit_index = Index(9);
        peer(status, 2).applied = at(9, 3);
        log(status, 2).last = at(9, 3);
        log(status, 2).persisted_index = Index(9);
        // The restart makes sure that no other invariant breaks first.
        status.stores[2].incarnation = Incarnation(2);
    });
    // The new leader has a different entry at a committed index.
    assert_broken(Invariant::CommittedStays, |status| {
        elect_third(status);
        status.stores[2].incarnation = Incarnation(2);
        peer(status, 2).commit_index = Index(9);
        peer(status, 2).applied = at(9, 3);
        log(status, 2).positions = vec![at(10, 2)];
    });
}

#[test]
fn a_deposed_leader_may_lag() {
    // Peer 11 still leads term 3, and does not know the entries that peer 13 has committed in term 4.
    let mut checker = Checker::new();
    let mut status = cluster();
    checker.observe(NOW, &status).unwrap();
    let old = status.stores[0].clone();
    elect_third(&mut status);
    advance(&mut status, 20, 4);
    status.stores[0] = old;
    checker.observe(NOW, &status).unwrap();
}

#[test]
fn same_data() {
    assert_broken(Invariant::SameData, |status| peer(status, 1).digest = Some(78));
}

#[test]
fn durable_quorum() {
    let lose = |status: &mut ClusterStatus, store: usize| log(status, store).persisted_index = Index(9);
    observe(|status| lose(status, 1), nothing).unwrap();
    assert_broken(Invariant::DurableQuorum, |status| {
        lose(status, 1);
        lose(status, 2);
    });
    // Nothing is known of a store that is down.
    observe(
        |status| {
            lose(status, 1);
            status.stores.pop();
        },
        nothing,
    )
    .unwrap();
    // Both halves of a joint configuration count as soon as it is committed itself.
    let join = |status: &mut ClusterStatus, index: u64| {
        let (since, configuration) = &mut log(status, 0).configuration;
        *since = Index(index);
        configuration.voters = vec![PeerId(11)];
        configuration.outgoing = vec![PeerId(12), PeerId(13)];
        lose(status, 1);
    };
    assert_broken(Invariant::DurableQuorum, |status| join(status, 10));
    observe(|status| join(status, 11), nothing).unwrap();
}

#[test]
fn tiling() {
    let split = |status: &mut ClusterStatus, start_key: &'static str| {
        add_region(status, &region(RegionId(3), KeyRange::new(start_key, ""), [21, 22, 23]));
        for store in 0..3 {
            let descriptor = peer(status, store).descriptor.as_mut().unwrap();
            descriptor.range = KeyRange::new("", "m");
            descriptor.epoch.version += 1;
        }
    };
    observe(|status| split(status, "m"), nothing).unwrap();
    let violation = assert_broken(Invariant::Tiling, |status| split(status, "l"));
    assert!(violation.message.contains("region 2 with"), "{violation}");

    let mut status = cluster();
    split(&mut status, "m");
    for store in 0..3 {
        for peer in &mut status.stores[store].peers {
            peer.commit_index = Index(10);
        }
    }
    check_settled(NOW, &status).unwrap();
    let mut gap = cluster();
    split(&mut gap, "n");
    assert_eq!(check_settled(NOW, &gap).unwrap_err().invariant, Invariant::Tiling);
    for store in &mut gap.stores {
        store.peers.pop();
    }
    assert_eq!(check_settled(NOW, &gap).unwrap_err().invariant, Invariant::Tiling);
    assert_eq!(check_settled(NOW, &ClusterStatus::default()).unwrap_err().invariant, Invariant::Tiling);
}

#[test]
fn the_placement_group_has_no_range() {
    observe(|status| add_region(status, &region(RegionId::PLACEMENT, KeyRange::ALL, [1, 2, 3])), nothing)
        .unwrap();
}

#[test]
fn epochs() {
    let change = |status: &mut ClusterStatus| {
        peer(status, 1).descriptor.as_mut().unwrap().range = KeyRange::new("", "m");
    };
    assert_broken(Invariant::Epochs, change);
    let raise = |status: &mut ClusterStatus| {
        change(status);
        peer(status, 1).descriptor.as_mut().unwrap().epoch.version = 2;
    };
    observe(raise, nothing).unwrap();
    assert_broken_after(Invariant::Epochs, raise, |status| {
        peer(status, 1).descriptor = peer(status, 0).descriptor.clone();
    });
}

#[test]
fn no_return() {
    let destroyed = || cluster().stores[1].peers.pop().unwrap();
    let destroy = |status: &mut ClusterStatus| drop(status.stores[1].peers.pop());
    assert_broken_after(Invariant::NoReturn, destroy, |status| status.stores[1].peers.push(destroyed()));
    // A new peer is allowed, and so are the peers of a store that was down.
    observe(destroy, |status| {
        status.stores[1].peers.push(PeerStatus { peer_id: PeerId(14), ..destroyed() });
    })
    .unwrap();
    let down = cluster().stores.pop().unwrap();
    observe(|status| drop(status.stores.pop()), |status| status.stores.push(down)).unwrap();
    // A peer stays on one store, and a region has one peer per store.
    assert_broken(Invariant::NoReturn, |status| status.stores[2].id = StoreId(4));
    assert_broken(Invariant::NoReturn, |status| {
        status.stores[1].peers.push(PeerStatus { peer_id: PeerId(14), ..destroyed() });
    });
}

#[test]
fn one_lease() {
    let lease =
        |status: &mut ClusterStatus, store, until| peer(status, store).lease_until = Some(Instant(until));
    observe(|status| lease(status, 0, 2_000), nothing).unwrap();
    assert_broken(Invariant::OneLease, |status| {
        lease(status, 0, 2_000);
        lease(status, 1, 1_001);
    });
    observe(
        |status| {
            lease(status, 0, 2_000);
            lease(status, 1, 1_000);
        },
        nothing,
    )
    .unwrap();
    // No other peer may lead before the lease has ended.
    let elect_early = |status: &mut ClusterStatus, until| {
        let mut old = status.stores[0].clone();
        old.peers[0].lease_until = Some(Instant(until));
        elect_third(status);
        status.stores[0] = old;
    };
    assert_broken(Invariant::OneLease, |status| elect_early(status, 1_001));
    observe(|status| elect_early(status, 1_000), nothing).unwrap();
}

#[test]
fn no_step_back() {
    let broken = |change: fn(&mut ClusterStatus)| assert_broken(Invariant::NoStepBack, change);
    broken(|status| {
        peer(status, 1).commit_index = Index(9);
        peer(status, 1).applied = at(9, 3);
    });
    broken(|status| peer(status, 1).applied = at(9, 3));
    broken(|status| {
        peer(status, 1).term = Term(2);
        log(status, 1).durable.term = Term(2);
    });
    broken(|status| log(status, 1).vote = Some(PeerId(13)));
    broken(|status| log(status, 1).durable.vote = Some(PeerId(13)));
    broken(|status| log(status, 1).durable.term = Term(2));
    broken(|status| log(status, 1).flushed_index = Some(Index(4)));
    broken(|status| status.stores[1].incarnation = Incarnation(0));
}

#[test]
fn a_restart_forgets_what_was_not_durable_and_nothing_else() {
    let restart = |status: &mut ClusterStatus, commit: u64, applied: u64| {
        status.stores[1].incarnation = Incarnation(2);
        peer(status, 1).commit_index = Index(commit);
        peer(status, 1).applied = at(applied, 3);
        peer(status, 1).digest = None;
    };
    observe(|status| restart(status, 8, 5), nothing).unwrap();
    assert_broken(Invariant::NoStepBack, |status| restart(status, 7, 5));
    assert_broken(Invariant::NoStepBack, |status| {
        restart(status, 8, 4);
        log(status, 1).truncated = at(4, 1);
        log(status, 1).flushed_index = Some(Index(4));
    });
    assert_broken(Invariant::NoStepBack, |status| {
        restart(status, 8, 5);
        peer(status, 1).term = Term(2);
        log(status, 1).durable.term = Term(2);
    });
}

#[test]
fn log_and_data() {
    let broken = |change: fn(&mut ClusterStatus)| assert_broken(Invariant::LogAndData, change);
    broken(|status| peer(status, 1).applied = at(11, 3));
    broken(|status| peer(status, 1).commit_index = Index(13));
    broken(|status| log(status, 1).persisted_index = Index(13));
    broken(|status| log(status, 1).flushed_index = Some(Index(11)));
    broken(|status| log(status, 1).truncated = at(6, 2));
    broken(|status| log(status, 1).durable.term = Term(4));
    // The snapshot is not flushed yet, so its lifecycle record replaces it.
    observe(
        |status| {
            log(status, 1).truncated = at(10, 3);
            log(status, 1).flushed_index = None;
        },
        nothing,
    )
    .unwrap();
}

#[test]
fn budget() {
    let reserve = |status: &mut ClusterStatus, reserved_bytes| {
        status.stores[0].budget = Some(BudgetStatus { reserved_bytes, limit_bytes: 100 });
    };
    observe(|status| reserve(status, 100), nothing).unwrap();
    let violation = assert_broken(Invariant::Budget, |status| reserve(status, 101));
    assert_eq!(violation.region_id, None);
}

#[test]
fn quarantine() {
    let isolate = |status: &mut ClusterStatus| {
        peer(status, 1).is_quarantined = true;
        peer(status, 1).digest = Some(78);
        log(status, 1).last.chain = Chain(1);
    };
    observe(isolate, nothing).unwrap();
    assert_broken_after(Invariant::Quarantine, isolate, |status| peer(status, 1).is_leader = true);
}

#[test]
fn served() {
    check_settled(NOW, &cluster()).unwrap();
    let unserved = |change: fn(&mut ClusterStatus)| {
        let mut status = cluster();
        change(&mut status);
        let violation = check_settled(NOW, &status).unwrap_err();
        assert_eq!(
            (violation.invariant, violation.region_id),
            (Invariant::Served, Some(REGION_ID)),
            "{violation}"
        );
    };
    unserved(|status| peer(status, 0).is_leader = false);
    unserved(|status| peer(status, 1).is_leader = true);
    unserved(|status| peer(status, 1).applied = at(9, 3));
    unserved(|status| peer(status, 1).commit_index = Index(11));
    unserved(|status| peer(status, 1).peer_id = PeerId(14));
    unserved(|status| peer(status, 1).is_quarantined = true);
    unserved(|status| drop(status.stores.pop()));
    unserved(|status| {
        for store in 0..3 {
            peer(status, store).descriptor.as_mut().unwrap().peers[0].role = PeerRole::IncomingVoter;
        }
    });
}

#[test]
fn what_a_later_leader_must_have() {
    let mut committed = CommittedLog::default();
    committed.record(at(10, 2), Term(5)).unwrap();
    committed.record(at(20, 6), Term(6)).unwrap();
    committed.record(at(15, 5), Term(7)).unwrap();
    let must_reach = |committed: &CommittedLog| [4, 5, 6, 7].map(|term| committed.must_reach(Term(term)).0);
    assert_eq!(must_reach(&committed), [0, 10, 20, 20]);
    committed.record(at(15, 5), Term(5)).unwrap();
    assert_eq!(must_reach(&committed), [0, 15, 20, 20]);
    assert_eq!(committed.must_have(Index(15), Term(5)), Some(at(15, 5)));
    assert_eq!(committed.must_have(Index(15), Term(4)), None);
    committed.record(at(20, 6), Term(5)).unwrap();
    assert_eq!(must_reach(&committed), [0, 20, 20, 20]);
    assert!(committed.record(at(10, 3), Term(9)).is_err());
}
