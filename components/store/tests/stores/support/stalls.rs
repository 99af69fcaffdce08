//! A leader that cannot commit steps down within the manual's limit, whatever the other stores are fit for.

use store::Reason;

use super::*;
use crate::cluster::{CHILD, LEDGER_BYTES, led_on, to_peers};

const STEPS_DOWN_WITHIN_MS: u64 = 5_000;
const MTU: usize = 1_400;

/// Starts a large write on the first store, and returns the other store that accepts one within the limit.
fn successor(cluster: &mut Cluster) -> StoreId {
    let value = "x".repeat(64 << 10);
    cluster.is_forgetful = true;
    cluster.start_put(FIRST, "a", &value);
    watch(cluster, STEPS_DOWN_WITHIN_MS);
    assert!(has_new_leader(cluster));
    assert_eq!(cluster.put_to(RegionId::FIRST, "a", &value), Ok(Outcome::Done));
    cluster.leader(RegionId::FIRST).expect("it has taken a write")
}

#[test]
fn a_leader_whose_own_quorum_alone_is_stuck_steps_down_and_does_not_get_the_region_back() {
    let mut cluster = among_five(3);
    drop_large(&mut cluster, MTU, |from, to| from == FIRST || to == FIRST);
    let next = successor(&mut cluster);
    assert!(!cluster.store(FIRST).may_lead());
    assert!(cluster.admin(next, led_on(FIRST)).is_err());
    cluster.pass(millis(60_000));
    assert_eq!(cluster.leader(RegionId::FIRST), Some(next));
}

#[test]
fn the_acknowledgement_of_an_empty_probe_keeps_no_leader() {
    let mut cluster = fortified();
    cluster.lose(|from, _, message| from == FIRST && entry_bytes(message) > MTU);
    successor(&mut cluster);
}

#[test]
fn a_stuck_leader_steps_down_although_its_followers_are_drained() {
    for drained in [&[SECOND][..], &[SECOND, THIRD]] {
        let mut cluster = fortified();
        drained.iter().for_each(|store| cluster.store(*store).set_resigned(true));
        drop_large(&mut cluster, MTU, |from, _| from == FIRST);
        successor(&mut cluster);
    }
}

#[test]
fn a_leader_steps_down_if_one_link_is_stuck_and_the_other_is_cut() {
    let mut cluster = fortified();
    cut_both_ways(&mut cluster, FIRST, THIRD);
    drop_large(&mut cluster, MTU, |from, _| from == FIRST);
    successor(&mut cluster);
}

#[test]
fn a_stuck_leader_steps_down_although_its_uncommitted_configuration_needs_it() {
    let mut cluster = fortified();
    cluster.lose(|from, _, message| from == FIRST && entry_bytes(message) > 0);
    let (goal, last_index) = (cluster.region(FIRST).peers[..2].to_vec(), cluster.last_index(FIRST));
    assert_eq!(cluster.admin(FIRST, to_peers(goal, 9)), Ok(()));
    cluster.advance(millis(500));
    assert!(status(&cluster, FIRST).last.index > last_index, "it has entered the joint configuration");
    successor(&mut cluster);
}

#[test]
fn a_stuck_leader_that_stays_leaves_its_memory_to_the_other_regions() {
    let mut cluster = fortified();
    assert_eq!(cluster.admin(FIRST, cluster.split_at(FIRST, "m", 8)), Ok(()));
    cluster.pass(millis(1_000));
    let voters = [FIRST, THIRD].map(|store| (status(&cluster, store).peer.id.0, store));
    cluster.set_peers(FIRST, 9, &voters);
    cluster.is_forgetful = true;
    drop_large(&mut cluster, MTU, |_, to| to == THIRD);
    // Nine of these fill the writes' share of the memory: first as entries, and then as waiting writes.
    let value = "x".repeat(usize::try_from(LEDGER_BYTES / 19).unwrap());
    let stuck = [(); 9].map(|()| cluster.start_put(FIRST, "a", &value));
    cluster.pass(millis(STEPS_DOWN_WITHIN_MS + 1_000));
    (0..9).for_each(|_| drop(cluster.start_put(FIRST, "b", &value)));
    assert_eq!(cluster.leaders(CHILD), [FIRST]);
    assert_eq!(cluster.put_to(CHILD, "z", &value), Ok(Outcome::Done));

    cluster.lose_nothing();
    cluster.pass(millis(30_000));
    stuck.into_iter().for_each(|put| assert_eq!(cluster.finish(put), Ok(Outcome::Done)));
}

#[test]
fn a_leader_with_one_working_link_stays() {
    let mut cluster = fortified();
    drop_large(&mut cluster, MTU, |_, to| to == THIRD);
    for _ in 0..15 {
        assert_eq!(cluster.put(FIRST, "a", &"x".repeat(2 * MTU)), Ok(Outcome::Done));
        cluster.pass(millis(1_000));
    }
    assert!(!cluster.store(FIRST).condition().unfitness.has(Reason::Flapping));
}

#[test]
fn a_store_whose_disk_fails_hands_over_to_a_drained_one() {
    for actor in [None, Some("apply-0"), Some("log-writer")] {
        let mut cluster = fortified();
        [SECOND, THIRD].into_iter().for_each(|store| cluster.store(store).set_resigned(true));
        cluster.advance(millis(500));
        match actor {
            Some(actor) => cluster.hang(FIRST, actor),
            None => cluster.set_free_bytes(FIRST, 0),
        }
        successor(&mut cluster);
    }
}

#[test]
fn a_store_without_any_space_hands_over_to_a_full_one_that_can_still_delete() {
    let mut cluster = fortified();
    [SECOND, THIRD].into_iter().for_each(|store| cluster.set_free_bytes(store, 200 << 20));
    cluster.pass(millis(1_000));
    cluster.set_free_bytes(FIRST, 0);
    watch(&mut cluster, STEPS_DOWN_WITHIN_MS);
    let leader = cluster.leader(RegionId::FIRST).expect("a store leads");
    let context = store::RequestContext { region_id: RegionId::FIRST, ..Default::default() };
    assert_eq!(
        cluster.submit(leader, context, types::Command::Delete { key: "a".into() }),
        Ok(Outcome::Done)
    );
}

#[test]
fn the_only_voter_that_reaches_a_quorum_is_elected_although_its_id_is_low() {
    let mut cluster = among_five(5);
    let spokes = cluster.stores().split_off(2);
    [(0, 1), (1, 2), (2, 0)]
        .into_iter()
        .for_each(|(one, other)| cut_both_ways(&mut cluster, spokes[one], spokes[other]));
    cluster.cut(SECOND);
    cluster.kill(FIRST);
    cluster.pass(millis(5_000));
    cluster.heal(SECOND);
    cluster.advance(millis(5_000));
    assert!(has_lease(&cluster, SECOND, RegionId::FIRST));
}
