//! The votes that a fortification forbids, and the leases that rest on it.

use store::AdminAction;
use types::{KeyRange, PeerId};

use super::*;
use crate::{CHILD, cluster::led_on, get, value};

#[test]
fn a_leader_that_is_cut_off_loses_its_lease_before_another_is_elected() {
    let mut cluster = fortified();
    cluster.cut(FIRST);
    watch(&mut cluster, 1_200);
    assert!(has_new_leader(&cluster));
    assert!(!cluster.leaders(RegionId::FIRST).contains(&FIRST));
}

/// A firewall refuses the connections of a store that lives.
#[test]
fn an_early_suspicion_withdraws_support_when_the_promise_ends() {
    let mut cluster = fortified();
    cluster.cut(FIRST);
    for store in [SECOND, THIRD] {
        cluster.store(store).on_unreachable(FIRST, store::Unreachable::Refused);
    }
    watch(&mut cluster, 600);
    assert!(has_new_leader(&cluster));
}

#[test]
fn a_store_that_leaves_the_cluster_is_supported_until_the_promise_ends() {
    let mut cluster = fortified();
    cluster.cut(FIRST);
    [SECOND, THIRD].into_iter().for_each(|store| cluster.store(store).set_stores(vec![SECOND, THIRD]));
    watch(&mut cluster, 600);
    assert!(has_new_leader(&cluster));
}

#[test]
fn a_late_answer_gives_a_lease_from_the_time_of_its_request() {
    let mut cluster = fortified();
    cluster.hang(SECOND, "liveness");
    cluster.cut(THIRD);
    cluster.advance(millis(200));
    cluster.cut_link(FIRST, SECOND);
    cluster.advance(millis(300));
    cluster.resume(SECOND, "liveness");
    cluster.advance(millis(101));
    assert!(!has_lease(&cluster, FIRST, RegionId::FIRST));
}

#[test]
fn an_answer_to_another_run_gives_no_lease() {
    let mut cluster = fortified();
    cluster.alter(|message| {
        if let StoreMessage::Support(SupportMessage::Answer { request, .. }) = message {
            request.run ^= 1;
        }
    });
    cluster.advance(millis(401));
    assert!(!has_lease(&cluster, FIRST, RegionId::FIRST));
    assert_eq!(cluster.read(FIRST, get("a")), value("1"), "a majority confirms the read");
}

#[test]
fn a_higher_term_alone_frees_no_follower() {
    let mut cluster = fortified();
    cluster.lose(|from, _, message| from == FIRST && envelope_of(message).is_some());
    let answer = of_next_term(&cluster, MessageBody::VoteResponse { is_pre_vote: false, is_granted: false });
    cluster.receive(THIRD, SECOND, StoreMessage::Raft(answer));
    assert_eq!(sent_count(&cluster, |it| is_step(it, ReleaseStep::Asked)), 1);
    assert!(!third_votes(&mut cluster));
}

#[test]
fn a_transfer_overrides_the_fortification() {
    let mut cluster = fortified();
    // The old leader does not learn of the election.
    cluster.lose(|_, to, message| to == FIRST && envelope_of(message).is_some());
    assert_eq!(cluster.admin(FIRST, led_on(SECOND)), Ok(()));
    watch(&mut cluster, 10);
    assert!(has_lease(&cluster, SECOND, RegionId::FIRST));
}

#[test]
fn a_peer_keeps_fortifying_through_a_snapshot_and_in_quarantine() {
    let mut cluster = fortified();
    cluster.lose(|_, to, message| to == THIRD && envelope_of(message).is_some());
    (0..200).for_each(|_| assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done)));
    cluster.advance(millis(2_000));
    assert!(cluster.truncated(FIRST, RegionId::FIRST) > status(&cluster, THIRD).last.index);
    // No message behind the snapshot asks for a new fortification.
    let mut is_sent = false;
    cluster.lose(move |from, to, message| {
        is_sent |= matches!(message, StoreMessage::Snapshot(_));
        is_sent && (from, to) == (FIRST, THIRD) && envelope_of(message).is_some()
    });
    cluster.advance(millis(3_000));
    assert_eq!(cluster.stored(THIRD, "a").as_deref(), Some(&b"2"[..]));
    assert!(!third_votes(&mut cluster));
    assert_eq!(cluster.admin(THIRD, AdminAction::Quarantine(status(&cluster, THIRD).peer.id)), Ok(()));
    assert!(!third_votes(&mut cluster));
}

/// Only such a peer can end and be made anew under its id.
#[test]
fn a_peer_without_a_log_fortifies_no_leader() {
    let mut cluster = fortified();
    let mut peers = cluster.region(FIRST).peers.clone();
    cluster.set_peers(FIRST, 2, &[(peers[0].id.0, FIRST), (peers[1].id.0, SECOND)]);
    cluster.lose(|_, _, message| matches!(message, StoreMessage::Snapshot(_)));
    peers[2].id = PeerId(3_002);
    assert_eq!(cluster.admin(FIRST, crate::to_peers(peers, 3)), Ok(()));
    cluster.advance(millis(2_000));
    let answers: Vec<_> = cluster
        .sent
        .iter()
        .filter_map(|(_, it)| envelope_of(it))
        .filter(|it| it.from.id == PeerId(3_002))
        .collect();
    assert!(!answers.is_empty() && answers.iter().all(|answer| answer.support_epoch.is_none()));
}

#[test]
fn a_peer_that_is_created_after_a_start_keeps_the_promise_of_the_run_before() {
    let mut cluster = fortified();
    let request =
        RaftEnvelope { region_id: RegionId::PLACEMENT, range: Some(KeyRange::ALL), ..vote_request(&cluster) };
    cluster.restart(THIRD);
    cluster.advance(millis(300));
    assert!(!is_granted(&mut cluster, request.clone()));
    assert!(cluster.status(THIRD, RegionId::PLACEMENT).is_some());
    cluster.advance(millis(100));
    assert!(is_granted(&mut cluster, request));
}

#[test]
fn an_answer_of_a_former_epoch_fortifies_nothing() {
    let mut cluster = fortified();
    assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done));
    let late = cluster
        .sent
        .iter()
        .filter_map(|(_, it)| envelope_of(it))
        .find(|it| it.from.store_id == THIRD)
        .cloned();
    cluster.lose(|from, to, message| (from == THIRD || to == THIRD) && envelope_of(message).is_some());
    cluster.restart(THIRD);
    cluster.advance(millis(1_000));
    cluster.cut(SECOND);
    cluster.receive(FIRST, THIRD, StoreMessage::Raft(late.expect("the follower has answered")));
    cluster.advance(millis(301));
    assert!(!has_lease(&cluster, FIRST, RegionId::FIRST));
}

#[test]
fn a_child_has_no_lease_until_its_own_followers_have_answered() {
    let mut cluster = fortified();
    cluster
        .lose(|_, to, message| to == FIRST && envelope_of(message).is_some_and(|it| it.region_id == CHILD));
    assert_eq!(cluster.admin(FIRST, cluster.split_at(FIRST, "m", 7)), Ok(()));
    cluster.advance(millis(200));
    assert_eq!(cluster.leader(CHILD), Some(FIRST));
    assert!(has_lease(&cluster, FIRST, RegionId::FIRST) && !has_lease(&cluster, FIRST, CHILD));
    cluster.lose_nothing();
    cluster.advance(millis(200));
    assert!(has_lease(&cluster, FIRST, CHILD));
}

#[test]
fn support_gives_no_lease_after_the_monotonic_clock_has_stood_still() {
    let mut cluster = put_to_sleep(Cluster::three_voters_with_leases());
    cluster.cut(FIRST);
    cluster.stall(FIRST, millis(2_000));
    cluster.parts(FIRST).1.miss(millis(2_000));
    cluster.parts(FIRST).1.set_wall_ahead(2_000);
    assert_eq!(cluster.put_to(RegionId::FIRST, "a", "2"), Ok(Outcome::Done));
    assert!(cluster.read(FIRST, get("a")).is_err());
}
