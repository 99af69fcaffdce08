//! Regions find a leader without a request, however the last one has ended.

use store::{AdminAction, Follower, SleepDigest, SleepMessage, SleeperList};
use types::RecoveryOrder;

use super::*;
use crate::{CHILD, cluster::led_on, get, merges::merge_of, to_peers};

fn is_release_or_raft(message: &StoreMessage) -> bool {
    is_step(message, ReleaseStep::Granted) || envelope_of(message).is_some()
}

/// Makes the leader step down while its store lives.
fn quarantine_leader(cluster: &mut Cluster) {
    assert_eq!(cluster.admin(FIRST, AdminAction::Quarantine(status(cluster, FIRST).peer.id)), Ok(()));
    assert!(!has_lease(cluster, FIRST, RegionId::FIRST));
}

/// Returns a region whose followers fortify a former leader. Its store takes them for released.
fn with_forgotten_followers() -> Cluster {
    let mut cluster = fortified();
    cluster.lose(|from, _, message| from == FIRST && is_release_or_raft(message));
    quarantine_leader(&mut cluster);
    for store in [SECOND, THIRD] {
        cluster.receive(FIRST, store, step_of(&cluster, ReleaseStep::Acknowledged, store));
    }
    cluster.lose(|from, _, message| from == FIRST && envelope_of(message).is_some());
    cluster.advance(millis(2_000));
    assert_eq!(cluster.leader(RegionId::FIRST), None);
    cluster
}

fn step_of(cluster: &Cluster, step: ReleaseStep, store: StoreId) -> StoreMessage {
    let RegionStatus { id, peer, term, .. } = status(cluster, store);
    StoreMessage::Support(SupportMessage::Release(
        step,
        vec![Follower { region_id: id, peer_id: peer.id, term }],
    ))
}

/// Writes a key, and returns the appends of that write.
fn appends_of_put(cluster: &mut Cluster) -> Vec<RaftEnvelope> {
    assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done));
    let appends = cluster
        .sent
        .iter()
        .filter_map(|(_, it)| envelope_of(it))
        .filter(|it| it.from.store_id == FIRST)
        .cloned()
        .collect();
    // Followers learn the commit index late.
    cluster.advance(millis(500));
    appends
}

/// Delivers appends of the former leader to followers that could not elect another yet, and lets them try.
fn elects_despite(mut cluster: Cluster, appends: Vec<RaftEnvelope>) -> bool {
    assert_eq!(appends.len(), 2);
    appends.into_iter().for_each(|late| cluster.receive(late.to.store_id, FIRST, StoreMessage::Raft(late)));
    cluster.lose(|from, _, message| from == FIRST && envelope_of(message).is_some());
    watch(&mut cluster, 2_000);
    has_new_leader(&cluster)
}

#[test]
fn a_lost_release_is_repeated_until_it_is_answered() {
    let mut cluster = fortified();
    cluster.lose(|from, _, message| from == FIRST && is_release_or_raft(message));
    quarantine_leader(&mut cluster);
    cluster.advance(millis(2_000));
    assert_eq!(cluster.leader(RegionId::FIRST), None);
    cluster.lose(|from, _, message| from == FIRST && envelope_of(message).is_some());
    watch(&mut cluster, 2_000);
    assert!(has_new_leader(&cluster));
    assert_eq!(sent_count(&cluster, |it| is_step(it, ReleaseStep::Granted)), 2);
}

#[test]
fn a_leader_that_ends_releases_its_followers() {
    let mut cluster = fortified();
    let mut without = types::Region::clone(&cluster.region(FIRST));
    without.peers.remove(0);
    without.epoch.conf_version += 1;
    assert_eq!(cluster.admin(FIRST, AdminAction::DestroyPeer(without)), Ok(()));
    watch(&mut cluster, 500);
    assert!(has_new_leader(&cluster));
}

#[test]
fn a_merge_of_sleeping_regions_releases_the_follower_that_misses_it() {
    let mut cluster = fortified();
    assert_eq!(cluster.admin(FIRST, cluster.split_at(FIRST, "m", 7)), Ok(()));
    cluster.pass(millis(6_000));
    assert!(cluster.status(FIRST, CHILD).is_some_and(|child| child.is_asleep));
    cluster.hang(THIRD, "apply-0");
    assert_eq!(cluster.admin(FIRST, merge_of(&cluster, 8).expect("both regions are led")), Ok(()));
    cluster.advance(millis(500));
    assert_eq!(cluster.status(THIRD, CHILD).map(|child| child.leader), Some(None));
}

#[test]
fn a_follower_that_gets_a_request_asks_its_leader() {
    let mut cluster = with_forgotten_followers();
    assert!(cluster.put(SECOND, "a", "2").is_err() && cluster.read(THIRD, get("a")).is_err());
    watch(&mut cluster, 500);
    assert!(has_new_leader(&cluster));
}

#[test]
fn the_comparison_finds_followers_that_no_release_has_reached() {
    let mut cluster = with_forgotten_followers();
    watch(&mut cluster, 10_000);
    assert!(has_new_leader(&cluster));
}

#[test]
fn neither_a_difference_nor_a_third_store_releases_a_follower() {
    let mut cluster = fortified();
    cluster.lose(|from, _, message| from == FIRST && envelope_of(message).is_some());
    cluster.alter(|message| {
        if let StoreMessage::Sleep(SleepMessage::Sleepers(SleeperList { sleepers, .. })) = message {
            sleepers.clear();
        }
    });
    cluster.receive(THIRD, FIRST, StoreMessage::Sleep(SleepMessage::Digest(SleepDigest::default())));
    assert_eq!(sent_count(&cluster, |it| is_step(it, ReleaseStep::Asked)), 1);
    cluster.receive(THIRD, SECOND, step_of(&cluster, ReleaseStep::Granted, THIRD));
    assert!(!third_votes(&mut cluster));
    cluster.receive(THIRD, FIRST, step_of(&cluster, ReleaseStep::Granted, THIRD));
    assert!(third_votes(&mut cluster));
}

#[test]
fn a_leader_whose_timeout_now_is_lost_ends_its_term() {
    let mut cluster = fortified();
    cluster.lose(|_, _, message| body_of(message) == Some(&MessageBody::TimeoutNow));
    assert_eq!(cluster.admin(FIRST, led_on(SECOND)), Ok(()));
    assert!(!has_lease(&cluster, FIRST, RegionId::FIRST));
    watch(&mut cluster, 800);
    assert!(STORES.into_iter().any(|store| has_lease(&cluster, store, RegionId::FIRST)));
}

#[test]
fn a_follower_that_misses_its_removal_is_released_and_ends() {
    let mut cluster = fortified();
    cluster.lose(|_, to, message| {
        to == THIRD && (is_release_or_raft(message) || matches!(message, StoreMessage::Membership(_)))
    });
    let term = status(&cluster, FIRST).term;
    assert_eq!(cluster.admin(FIRST, to_peers(cluster.region(FIRST).peers[..2].to_vec(), 2)), Ok(()));
    cluster.advance(millis(2_000));
    cluster.receive(FIRST, THIRD, step_of(&cluster, ReleaseStep::Acknowledged, THIRD));
    cluster.lose_nothing();
    cluster.pass(millis(16_000));
    assert!(cluster.status(THIRD, RegionId::FIRST).is_none());
    assert_eq!(status(&cluster, FIRST).term, term);
}

#[test]
fn a_late_append_of_a_released_term_fortifies_nothing() {
    let mut cluster = fortified();
    let appends = appends_of_put(&mut cluster);
    cluster.lose(|_, _, message| envelope_of(message).is_some());
    quarantine_leader(&mut cluster);
    assert!(elects_despite(cluster, appends));
}

#[test]
fn a_late_append_of_a_former_run_fortifies_nothing() {
    let mut cluster = fortified();
    let appends = appends_of_put(&mut cluster);
    cluster.lose(|_, _, message| envelope_of(message).is_some());
    cluster.restart(FIRST);
    cluster.advance(millis(1_500));
    assert!(elects_despite(cluster, appends));
}

#[test]
fn a_leader_whose_appends_do_not_pass_steps_down() {
    let mut cluster = fortified();
    cluster.lose(|from, _, message| {
        from == FIRST && matches!(body_of(message), Some(MessageBody::Append { .. }))
    });
    let write = cluster.start_put(FIRST, "a", "2");
    watch(&mut cluster, 4_500);

    assert!(has_new_leader(&cluster) && cluster.finish(write).is_err());
}

#[test]
fn a_leader_stays_if_the_disks_of_its_followers_hang() {
    let mut cluster = fortified();
    [SECOND, THIRD].into_iter().for_each(|store| cluster.hang(store, "log-writer"));
    cluster.start_put(FIRST, "a", "2");
    cluster.advance(millis(8_000));
    assert!(has_lease(&cluster, FIRST, RegionId::FIRST));
}

#[test]
fn a_store_with_a_worker_that_hangs_loses_its_regions() {
    for actor in ["raft-0", "log-writer", "apply-0"] {
        let mut cluster = fortified();
        cluster.hang(FIRST, actor);
        cluster.start_put(FIRST, "a", "2");
        watch(&mut cluster, 4_000);
        assert!(has_new_leader(&cluster), "{actor}");
    }
}

#[test]
fn a_store_that_hears_no_other_steps_down_and_asks_for_no_support() {
    let mut cluster = fortified();
    cluster.lose(|_, to, message| to == FIRST || is_step(message, ReleaseStep::Granted));
    watch(&mut cluster, 1_600);
    assert!(has_new_leader(&cluster) && !cluster.leaders(RegionId::FIRST).contains(&FIRST));
}

#[test]
fn a_recovery_forces_a_follower_of_a_lost_store_to_lead() {
    let mut cluster = fortified();
    cluster.lose_power(&[FIRST, SECOND], &[]);
    cluster.pass(millis(11_000));
    for order in
        [RecoveryOrder::Fence(vec![FIRST, SECOND]), RecoveryOrder::Force(vec![(RegionId::FIRST, vec![])])]
    {
        assert_eq!(cluster.store(THIRD).recover(order), Ok(()));
    }
    cluster.advance(millis(1_000));
    assert!(has_new_leader(&cluster));
}

#[test]
fn a_leader_stays_while_its_appends_wait_behind_those_of_other_regions() {
    let mut cluster = fortified();
    assert_eq!(cluster.admin(FIRST, cluster.split_at(FIRST, "m", 7)), Ok(()));
    cluster.advance(millis(1_000));
    cluster.lose(|_, _, message| {
        envelope_of(message)
            .is_some_and(|it| it.region_id != CHILD && matches!(it.message.body, MessageBody::Append { .. }))
    });
    let write = cluster.start_put(FIRST, "a", "2");
    for _ in 0..8 {
        assert_eq!(cluster.put_to(CHILD, "z", "1"), Ok(Outcome::Done));
        cluster.advance(millis(1_000));
    }
    cluster.lose_nothing();
    assert_eq!(cluster.finish(write), Ok(Outcome::Done));
}
