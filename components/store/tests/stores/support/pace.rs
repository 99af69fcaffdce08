//! The cost of heartbeats between stores.

use std::{cell::Cell, rc::Rc};

use super::*;

/// Returns the number of heartbeats from the second store to the third in some seconds, in which none suspects another.
fn count_heartbeats(cluster: &mut Cluster, seconds: u64) -> u64 {
    let count = Rc::new(Cell::new(0));
    let counted = Rc::clone(&count);
    cluster.lose(move |from, to, message| {
        let is_meant = (from, to) == (SECOND, THIRD) && matches!(message, StoreMessage::Heartbeat(_));
        counted.set(counted.get() + u64::from(is_meant));
        false
    });
    for _ in 0..seconds * 10 {
        cluster.advance(millis(100));
        assert!(STORES.iter().all(|store| cluster.store(*store).condition().unreachable.is_empty()));
    }
    count.get()
}

/// Returns three stores of which only the first has regions.
fn unrelated() -> Cluster {
    let mut cluster = Cluster::with_stores(3);
    cluster.advance(millis(5_000));
    cluster
}

fn is_suspected_after(cluster: &mut Cluster, time_ms: u64) -> bool {
    cluster.cut(THIRD);
    cluster.advance(millis(time_ms));
    cluster.store(SECOND).condition().suspected.contains(&THIRD)
}

#[test]
fn stores_exchange_few_heartbeats_until_they_share_a_region() {
    let mut cluster = unrelated();
    let count = count_heartbeats(&mut cluster, 30);
    assert!((30..50).contains(&count), "{count}");
    cluster.grow_to_three_voters();
    assert!(count_heartbeats(&mut cluster, 30) >= 145);
    assert!(is_suspected_after(&mut cluster, 1_100));
}

#[test]
fn placement_notices_a_silent_store_at_once_and_an_unrelated_store_later() {
    let mut cluster = unrelated();
    assert!(!is_suspected_after(&mut cluster, 1_100));
    assert_eq!(cluster.store(FIRST).condition().suspected, [THIRD]);
    assert!(is_suspected_after(&mut cluster, 2_500));
    cluster.heal(THIRD);
    cluster.advance(millis(3_000));
    assert!(count_heartbeats(&mut cluster, 30) < 50);
}

#[test]
fn answers_that_wait_for_a_heartbeat_leave_no_gap_in_a_lease() {
    let mut cluster = fortified();
    let is_held = |it: &StoreMessage| {
        matches!(it, StoreMessage::Support(SupportMessage::Answer { held_micros: 1.., .. }))
    };
    for _ in 0..8 {
        // It shifts the leader's heartbeats against those of the others.
        cluster.stall(FIRST, millis(230));
        cluster.advance(millis(500));
        for _ in 0..1_000 {
            cluster.advance(millis(1));
            assert!(has_lease(&cluster, FIRST, RegionId::FIRST));
        }
    }
    assert!(sent_count(&cluster, is_held) > 100);
}
