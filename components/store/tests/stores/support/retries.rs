//! A lasting fault costs about as much with many regions as with few, and delays no election that can succeed.

use std::sync::atomic::Ordering;

use script::by_tier;
use store::SnapshotMessage;

use super::*;
use crate::{cluster::led_on, get};

/// Returns three stores with many sleeping regions, which the first one leads.
fn with_regions() -> (Cluster, Vec<RegionId>) {
    let mut cluster = fortified();
    cluster.is_forgetful = true;
    let regions = cluster.split_into(FIRST, by_tier(300, 2_000));
    cluster.pass(millis(6_000));
    (cluster, regions)
}

fn put_to_all(cluster: &mut Cluster, regions: &[RegionId]) {
    regions.chunks(100).for_each(|some| cluster.put_to_each(some));
}

/// Lets a fault settle for ten seconds, and returns the messages about single regions in the next ten.
fn idle_cost(cluster: &mut Cluster) -> usize {
    cluster.pass(millis(10_000));
    cluster.is_forgetful = false;
    cluster.pass(millis(10_000));
    cluster.is_forgetful = true;
    let count = sent_count(cluster, |it| {
        matches!(it, StoreMessage::Raft(_) | StoreMessage::Membership(_) | StoreMessage::Snapshot(_))
    });
    cluster.sent.clear();
    count
}

fn lagging_count(cluster: &Cluster, regions: &[RegionId]) -> usize {
    let commit_of = |store, id| cluster.status(store, id).map(|it| it.commit_index);
    regions.iter().filter(|id| commit_of(THIRD, **id) != commit_of(FIRST, **id)).count()
}

fn leaderless_count(cluster: &Cluster, regions: &[RegionId]) -> usize {
    regions
        .iter()
        .filter(|id| !cluster.stores().into_iter().any(|store| has_lease(cluster, store, **id)))
        .count()
}

#[test]
fn a_full_store_gets_no_message_until_it_has_space() {
    let (mut cluster, regions) = with_regions();
    cluster.set_free_bytes(THIRD, 0);
    put_to_all(&mut cluster, &regions);
    cluster.pass(millis(1_000));
    put_to_all(&mut cluster, &regions);
    assert_eq!(idle_cost(&mut cluster), 0);
    assert_eq!(cluster.ledger(FIRST).account_bytes(store::Account::Entries), 0);
    assert_eq!(lagging_count(&cluster, &regions), regions.len());
    cluster.set_free_bytes(THIRD, u64::MAX);
    cluster.advance(millis(1_000));
    assert_eq!(lagging_count(&cluster, &regions), 0);
}

#[test]
fn regions_whose_only_follower_is_full_send_nothing_until_it_has_space() {
    let (mut cluster, regions) = with_regions();
    cluster.kill(SECOND);
    cluster.set_free_bytes(THIRD, 0);
    cluster.pass(millis(1_000));
    let writes = Vec::from_iter(
        regions[..100].iter().map(|id| cluster.start_submit_to(*id, &format!("k{:06}", id.0), "1")),
    );
    assert_eq!(idle_cost(&mut cluster), 0);
    cluster.set_free_bytes(THIRD, u64::MAX);
    writes.into_iter().for_each(|write| assert_eq!(cluster.finish(write), Ok(Outcome::Done)));
}

#[test]
fn new_leaders_whose_followers_are_full_send_nothing_until_these_have_space() {
    let (mut cluster, regions) = with_regions();
    [SECOND, THIRD].into_iter().for_each(|id| cluster.set_free_bytes(id, 0));
    cluster.pass(millis(1_000));
    cluster.restart(FIRST);
    cluster.pass(millis(5_000));
    assert_eq!(idle_cost(&mut cluster), 0);
    [SECOND, THIRD].into_iter().for_each(|id| cluster.set_free_bytes(id, u64::MAX));
    cluster.advance(millis(2_000));
    assert_eq!(leaderless_count(&cluster, &regions), 0);
}

#[test]
fn a_region_that_stays_too_large_sends_nothing() {
    let mut cluster = Cluster::with_stores_that_split(3, 900);
    cluster.advance(millis(3_000));
    cluster.grow_to_three_voters();
    for key in ["a", "b", "c", "d"] {
        assert_eq!(cluster.put(FIRST, key, &"1".repeat(300)), Ok(Outcome::Done));
    }
    cluster.sent.clear();
    cluster.is_forgetful = true;
    assert_eq!(idle_cost(&mut cluster), 0);
    assert!(cluster.take_oversized().len() > 1, "it keeps asking for its split");
}

#[test]
fn a_full_store_that_needs_a_snapshot_gets_no_message_even_as_the_only_follower() {
    let mut cluster = fortified();
    cluster.cut(THIRD);
    assert!(!crate::replicas::keeps_log(&mut cluster, "z"));
    cluster.is_forgetful = true;
    cluster.set_free_bytes(THIRD, 0);
    cluster.heal(THIRD);
    assert_eq!(idle_cost(&mut cluster), 0);
    cluster.kill(SECOND);
    assert_eq!(idle_cost(&mut cluster), 0);
    cluster.set_free_bytes(THIRD, u64::MAX);
    cluster.advance(millis(5_000));
    assert_eq!(cluster.put(FIRST, "a", "3"), Ok(Outcome::Done));
}

#[test]
fn few_regions_test_a_stuck_link_and_all_catch_up_when_it_works() {
    let (mut cluster, regions) = with_regions();
    cluster.lose(|_, to, it| {
        to == THIRD
            && (matches!(it, StoreMessage::Probe(_))
                || matches!(body_of(it), Some(MessageBody::Append { .. })))
    });
    put_to_all(&mut cluster, &regions);
    let cost = idle_cost(&mut cluster);
    assert!((1..200).contains(&cost), "{cost}");
    cluster.lose_nothing();
    cluster.pass(millis(10_000));
    assert_eq!(lagging_count(&cluster, &regions), 0);
}

#[test]
fn a_follower_whose_acknowledgements_are_lost_seldom_asks_for_the_commit_index() {
    let mut cluster = fortified();
    cluster
        .lose(|from, _, it| from == THIRD && matches!(body_of(it), Some(MessageBody::AppendAccepted { .. })));
    assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done));
    cluster.lose(|_, to, it| to == THIRD && matches!(body_of(it), Some(MessageBody::Append { .. })));
    cluster.pass(millis(20_000));
    cluster.sent.clear();
    cluster.pass(millis(20_000));
    let count = sent_count(&cluster, |it| is_step(it, ReleaseStep::Asked));
    assert!((1..=3).contains(&count), "{count}");
    cluster.lose_nothing();
    cluster.pass(millis(10_000));
    assert_eq!(lagging_count(&cluster, &[RegionId::FIRST]), 0);
}

/// Returns stores of which the third needs a snapshot of each region, and has no capacity for any.
fn with_missed_splits(mut cluster: Cluster) -> (Cluster, Vec<RegionId>) {
    cluster.is_forgetful = true;
    let disk = cluster.kill(THIRD);
    cluster.pass(millis(1_000));
    let regions = cluster.split_into(FIRST, by_tier(300, 2_000));
    for _ in 0..100 {
        assert_eq!(cluster.put(FIRST, "a", &"x".repeat(200)), Ok(Outcome::Done));
    }
    cluster.pass(millis(2_000));
    cluster.revive(THIRD, disk);
    let is_crowded = cluster.is_crowded.clone();
    cluster.alter(move |it| {
        is_crowded
            .fetch_or(matches!(it, StoreMessage::Snapshot(SnapshotMessage::Chunk(_))), Ordering::Relaxed);
    });
    cluster.pass(millis(5_000));
    cluster.alter(|_| {});
    assert_eq!(lagging_count(&cluster, &regions), regions.len());
    (cluster, regions)
}

#[test]
fn regions_that_wait_for_their_snapshots_send_nothing_and_are_not_reported_as_down() {
    let (mut cluster, regions) = with_missed_splits(fortified());
    let cost = idle_cost(&mut cluster);
    assert!(cost < 200, "{cost}");
    let changes = std::mem::take(&mut *cluster.placement.changes.lock().expect("no test panics here"));
    let reports = BTreeMap::from_iter(changes.iter().flat_map(|it| &it.leads).map(|it| (it.region.id, it)));
    assert!(
        regions.iter().all(|id| reports[id].down_peers.is_empty() && reports[id].pending_peers.len() == 1)
    );
    cluster.is_crowded.store(false, Ordering::Relaxed);
    cluster.advance(millis(5_000));
    assert_eq!(lagging_count(&cluster, &regions), 0);
}

#[test]
fn the_snapshot_for_which_a_client_waits_goes_first() {
    let (mut cluster, regions) = with_missed_splits(fortified());
    let awaited = regions[regions.len() / 2];
    cluster.kill(SECOND);
    cluster.pass(millis(1_000));
    cluster.is_forgetful = false;
    cluster.start_submit_to(awaited, &format!("k{:06}", awaited.0), "1");
    cluster.pass(millis(3_500));
    let is_offer = |it: &StoreMessage| matches!(it, StoreMessage::Snapshot(SnapshotMessage::Header(it)) if it.region.id == awaited);
    assert!(sent_count(&cluster, is_offer) > 0);
}

#[test]
fn a_snapshot_keeps_its_turn_while_its_receiver_is_busy() {
    let (mut cluster, _) = with_missed_splits(fortified());
    cluster.is_forgetful = false;
    cluster.sent.clear();
    cluster.pass(millis(5_000));
    let offered = Vec::from_iter(cluster.sent.iter().filter_map(|(_, it)| {
        let StoreMessage::Snapshot(SnapshotMessage::Header(header)) = it else { return None };
        Some(header.region.id)
    }));
    assert!(offered.len() >= 6 && offered.iter().all(|id| offered[..2].contains(id)), "{offered:?}");
}

/// A new leader of placement proposes nothing until it has committed in its term, so its peer holds no request.
#[test]
fn the_snapshot_that_placement_needs_for_its_quorum_goes_first() {
    let mut cluster = fortified();
    let first = cluster.status(FIRST, RegionId::PLACEMENT).unwrap().peer.id.0;
    cluster.move_region(RegionId::PLACEMENT, 1, &[(first, FIRST), (3_001, SECOND), (3_002, THIRD)]);
    cluster.cut(THIRD);
    assert_eq!(cluster.admin_of(FIRST, RegionId::PLACEMENT, led_on(SECOND)), Ok(()));
    cluster.pass(millis(1_000));
    for store in [FIRST, SECOND] {
        cluster.store(store).compact(RegionId::PLACEMENT, store::Responder::new(drop));
    }
    cluster.pass(millis(1_000));
    cluster.hang(SECOND, "snapshot");
    cluster.heal(THIRD);
    let (mut cluster, _) = with_missed_splits(cluster);
    cluster.kill(SECOND);
    cluster.sent.clear();
    cluster.is_forgetful = false;
    cluster.pass(millis(6_000));
    assert_eq!(cluster.leader(RegionId::PLACEMENT), Some(FIRST));
    let is_offer = |it: &StoreMessage| matches!(it, StoreMessage::Snapshot(SnapshotMessage::Header(it)) if it.region.id == RegionId::PLACEMENT);
    assert!(sent_count(&cluster, is_offer) > 0);
}

#[test]
fn followers_behind_a_broken_link_hardly_campaign_and_elect_at_once_when_their_leader_dies() {
    let (mut cluster, regions) = with_regions();
    // The third store gets the longer logs, so the election needs the peers whose campaigns are postponed.
    cluster.lose(|_, to, it| to == SECOND && entry_bytes(it) > 0);
    put_to_all(&mut cluster, &regions);
    cut_both_ways(&mut cluster, FIRST, THIRD);
    cluster.pass(millis(10_000));
    cluster.is_forgetful = false;
    cluster.pass(millis(10_000));
    let count = sent_count(&cluster, |it| {
        matches!(it, StoreMessage::Membership(_))
            || matches!(body_of(it), Some(MessageBody::VoteRequest { .. }))
    });
    // Ten campaigns a second, each with one pre-vote and two questions about its membership.
    assert!((1..=330).contains(&count), "{count}");
    cluster.is_forgetful = true;
    cluster.kill(FIRST);
    cluster.lose_nothing();
    cluster.advance(millis(3_000));
    assert_eq!(leaderless_count(&cluster, &regions), 0);
}

#[test]
fn postponed_campaigns_begin_when_a_client_asks_or_a_link_returns() {
    let (mut cluster, regions) = with_regions();
    cluster.kill(FIRST);
    cluster.cut(THIRD);
    cluster.pass(millis(10_000));
    cluster.lose(|_, _, it| matches!(it, StoreMessage::Heartbeat(_)));
    cluster.heal(THIRD);
    let asked = Vec::from_iter(regions.iter().copied().step_by(regions.len() / 10));
    for _ in 0..4 {
        asked.iter().for_each(|id| drop(cluster.read_of(SECOND, *id, get("a"))));
        cluster.advance(millis(500));
    }
    assert_eq!(leaderless_count(&cluster, &asked), 0);
    assert!(leaderless_count(&cluster, &regions) > regions.len() / 2);
    cluster.lose_nothing();
    cluster.advance(millis(3_000));
    assert_eq!(leaderless_count(&cluster, &regions), 0);
}

#[test]
fn a_link_that_has_flapped_slows_no_failover_and_deposes_no_leader() {
    let mut cluster = fortified();
    cluster.is_forgetful = true;
    let regions = cluster.split_in_turns(FIRST, by_tier(900, 2_000), STORES.to_vec());
    for _ in 0..5 {
        cluster.cut_link(SECOND, THIRD);
        cluster.pass(millis(1_000));
        cluster.heal_link(SECOND, THIRD);
        cluster.pass(millis(5_000));
    }
    let kept = Vec::from_iter(regions.iter().filter(|id| cluster.leader(**id) != Some(FIRST)));
    let terms = |cluster: &Cluster| {
        Vec::from_iter(kept.iter().map(|id| cluster.status(THIRD, **id).map(|it| it.term)))
    };
    let before = terms(&cluster);
    cluster.kill(FIRST);
    cluster.advance(millis(1_000));
    assert_eq!(leaderless_count(&cluster, &regions), 0);
    assert!(terms(&cluster) == before);
}
