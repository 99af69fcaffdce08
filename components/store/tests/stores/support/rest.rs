//! The messages and timers of regions whose leaders are fortified.

use super::*;
use crate::{get, value};

#[test]
fn a_region_without_work_has_no_timer_and_serves_reads_without_a_message() {
    let mut cluster = fortified();
    for _ in 0..3_000 {
        cluster.advance(millis(7));
        assert_eq!(cluster.read(FIRST, get("a")), value("1"));
        assert_eq!(STORES.map(|store| cluster.deadline(store, "raft-0")), [None; 3]);
    }
    assert_eq!(raft_count(&cluster), 0);
    assert_eq!(sent_count(&cluster, |it| *it == StoreMessage::Sleep(store::SleepMessage::Compare)), 0);
}

#[test]
fn a_lone_put_costs_six_messages_and_is_applied_everywhere_soon() {
    let mut cluster = fortified();
    let put = cluster.start_put(FIRST, "a", "2");
    assert_eq!(put.lock().unwrap().take(), Some(Ok(Outcome::Done)), "it waits for no timer");
    cluster.advance(crate::COMMIT_WAIT);
    assert!(STORES.iter().all(|store| cluster.stored(*store, "a").as_deref() == Some(b"2")));
    cluster.pass(millis(20_000));
    assert_eq!(raft_count(&cluster), 6);
}

#[test]
fn each_lost_message_of_a_put_is_made_up_for() {
    for lost in 1..=6 {
        let (mut cluster, mut count) = (fortified(), 0);
        cluster.lose(move |_, _, message| {
            count += usize::from(envelope_of(message).is_some());
            count == lost && envelope_of(message).is_some()
        });
        assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done));
        cluster.advance(millis(2_100));
        assert!(
            STORES.iter().all(|store| cluster.stored(*store, "a").as_deref() == Some(b"2")),
            "message {lost}"
        );
        cluster.pass(millis(5_000));
        assert!(STORES.iter().all(|store| status(&cluster, *store).is_asleep), "message {lost}");
    }
}

#[test]
fn a_short_stall_of_a_follower_costs_no_epoch() {
    let mut cluster = fortified();
    cluster.stall(THIRD, millis(390));
    cluster.pass(millis(3_000));
    assert_eq!(raft_count(&cluster), 0);
}

#[test]
fn a_store_that_returns_fortifies_its_leaders_in_turns_while_their_leases_last() {
    let mut cluster = fortified();
    let regions = cluster.split_into(FIRST, 1_000);
    cluster.pass(millis(6_000));
    let disk = cluster.kill(THIRD);
    cluster.sent.clear();
    cluster.pass(millis(3_000));
    assert_eq!(raft_count(&cluster), 0, "a store that is down gets no heartbeats");
    cluster.revive(THIRD, disk);
    let is_known =
        |cluster: &Cluster, id: &RegionId| cluster.status(THIRD, *id).is_some_and(|it| it.leader.is_some());
    let known_count = |cluster: &Cluster| regions.iter().filter(|id| is_known(cluster, id)).count();
    for _ in 0..200 {
        let before = known_count(&cluster);
        cluster.advance(millis(5));
        assert!(known_count(&cluster) <= before + 100);
        assert!(regions.iter().all(|id| has_lease(&cluster, FIRST, *id)));
        if before == 0 && known_count(&cluster) > 0 {
            cluster.put_to_each(&regions[999..]);
            assert!(
                is_known(&cluster, &regions[999]) && !is_known(&cluster, &regions[998]),
                "a request goes first"
            );
        }
    }
    cluster.kill(SECOND);
    cluster.sent.clear();
    cluster.pass(millis(3_000));
    assert!(regions.iter().all(|id| has_lease(&cluster, FIRST, *id)));
    assert_eq!(raft_count(&cluster), 0);
}

#[test]
fn a_follower_whose_store_is_not_trusted_catches_up_with_the_next_write() {
    let mut cluster = fortified();
    cluster.cut(THIRD);
    cluster.advance(millis(1_000));
    assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done));
    cluster.store(FIRST).on_unreachable(THIRD, store::Unreachable::Broken);
    cluster.advance(millis(1_000));
    cluster.lose(|from, _, message| from == THIRD && matches!(message, StoreMessage::Heartbeat(_)));
    cluster.heal(THIRD);
    assert_eq!(cluster.put(FIRST, "a", "3"), Ok(Outcome::Done));
    assert_eq!(status(&cluster, THIRD).last, status(&cluster, FIRST).last);
}

#[test]
fn a_follower_that_lags_behind_a_quorum_gets_few_heartbeats_and_catches_up() {
    let mut cluster = fortified();
    cluster.lose(|_, to, it| to == THIRD && matches!(body_of(it), Some(MessageBody::Append { .. })));
    assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done));
    cluster.advance(millis(15_000));
    let count = sent_count(&cluster, |it| matches!(body_of(it), Some(MessageBody::Heartbeat { .. })));
    assert!((5..=12).contains(&count), "{count}");
    cluster.lose_nothing();
    cluster.advance(millis(3_200));
    assert_eq!(cluster.commit_index(THIRD), cluster.commit_index(FIRST));
}

#[test]
fn stores_without_support_get_few_messages_however_many_regions_lack_a_leader() {
    let mut cluster = fortified();
    let regions = cluster.split_into(FIRST, 400);
    cluster.lose(|_, _, it| matches!(it, StoreMessage::Heartbeat(_)));
    cluster.advance(millis(4_000));
    cluster.sent.clear();
    cluster.advance(millis(1_000));
    let count = sent_count(&cluster, |it| matches!(body_of(it), Some(MessageBody::Heartbeat { .. })));
    assert!((1..=6 * 550).contains(&count), "{count}");
    cluster.lose_nothing();
    cluster.advance(millis(5_000));
    cluster.put_to_each(&regions);
}
