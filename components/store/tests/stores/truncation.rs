//! The entries that a log keeps after their data is flushed (docs/internals/life-of-a-snapshot.md).

use std::time::Duration;

use store::StoreMessage;
use types::RegionId;

use crate::{
    FIRST,
    cluster::{Cluster, STORES},
};

/// Writes and flushes 30 entries. Returns the entries that each store keeps then.
fn kept_after_writes(cluster: &mut Cluster) -> [u64; 3] {
    for _ in 0..3 {
        (0..10).for_each(|_| drop(cluster.put(FIRST, "a", &"x".repeat(5_000)).expect("a majority is up")));
        cluster.pass(Duration::from_secs(1));
    }
    STORES.map(|id| cluster.last_index(id).since(cluster.truncated(id, RegionId::FIRST)))
}

#[test]
fn no_store_keeps_an_entry_that_every_peer_has() {
    let kept = kept_after_writes(&mut Cluster::three_voters());
    assert!(kept.iter().all(|count| *count <= 1), "{kept:?}");
}

#[test]
fn a_peer_that_was_away_gets_entries_and_no_snapshot() {
    let mut cluster = Cluster::three_voters();
    kept_after_writes(&mut cluster);
    cluster.cut(STORES[2]);
    let [leader, follower, _] = kept_after_writes(&mut cluster);
    assert_eq!([leader, follower], [30, 10]);
    cluster.sent.clear();
    cluster.heal(STORES[2]);
    cluster.pass(Duration::from_secs(5));
    assert_eq!(cluster.last_index(STORES[2]), cluster.last_index(FIRST));
    assert!(!cluster.sent.iter().any(|(_, message)| matches!(message, StoreMessage::Snapshot(_))));
}
