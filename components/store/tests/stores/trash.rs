//! The copy that a store keeps of a removed peer's data. `steps.rs` cuts the power while it is written.

use std::time::Duration;

use store::{AdminAction, Config};
use types::{Outcome, Region, RegionId, StoreId};

use crate::{FIRST, cluster::Cluster};

const THIRD: StoreId = StoreId(1_002);
const MINUTE: Duration = Duration::from_secs(60);

/// The keys of the region. Their values fill several slices of a copy.
const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
const VALUE_BYTES: usize = 100 << 10;

fn filled(mut cluster: Cluster) -> Cluster {
    cluster.is_forgetful = true;
    for key in KEYS {
        assert_eq!(cluster.put(FIRST, key, &key.repeat(VALUE_BYTES)), Ok(Outcome::Done));
        cluster.advance(crate::COMMIT_WAIT);
    }
    cluster
}

/// Returns the order with which a faulty placement ends a peer that its region still has.
fn false_order(cluster: &Cluster, store: StoreId) -> AdminAction {
    let mut region = Region::clone(&cluster.region(store));
    region.epoch.conf_version += 1;
    region.peers.retain(|peer| peer.store_id != store);
    AdminAction::DestroyPeer(region)
}

fn destroy(cluster: &mut Cluster, store: StoreId) {
    assert_eq!(cluster.admin(store, false_order(cluster, store)), Ok(()));
    cluster.advance(Duration::from_secs(1));
    assert!(!cluster.has_remains(store));
}

/// Sets the free space to `bytes` above the reserve.
fn set_spare(cluster: &mut Cluster, bytes: usize) {
    cluster.set_free_bytes(FIRST, Config::default().reserve_bytes + bytes as u64);
    cluster.advance(Duration::from_secs(1));
}

#[test]
fn a_destroyed_peer_leaves_a_whole_copy_that_survives_a_loss_of_power() {
    let mut cluster = filled(Cluster::three_voters());
    let index = cluster.last_index(THIRD);
    destroy(&mut cluster, THIRD);
    cluster.lose_power(&[THIRD], &[THIRD]);
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.staged_files(THIRD), [format!("trash-2-{index}")]);
    cluster.ingest_trash(THIRD);
    for key in KEYS {
        assert!(cluster.stored(THIRD, key) == Some(key.repeat(VALUE_BYTES).into_bytes()), "{key}");
    }
}

#[test]
fn the_copy_of_a_leader_has_the_writes_that_its_applier_acknowledges_late() {
    let mut cluster = filled(Cluster::with_stores(1));
    cluster.hang(FIRST, "apply-0");
    let put = cluster.start_put(FIRST, "late", "1");
    cluster.advance(Duration::from_millis(10));
    assert_eq!(cluster.admin(FIRST, false_order(&cluster, FIRST)), Ok(()));
    cluster.advance(Duration::from_millis(10));
    cluster.resume(FIRST, "apply-0");
    assert_eq!(cluster.finish(put), Ok(Outcome::Done));
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.status(FIRST, RegionId::FIRST).map(drop), None);
    cluster.ingest_trash(FIRST);
    assert_eq!(cluster.stored(FIRST, "late").as_deref(), Some(b"1".as_slice()));
}

#[test]
fn the_trash_keeps_a_copy_for_an_hour() {
    for is_restarted in [false, true] {
        let mut cluster = filled(Cluster::with_stores(1));
        destroy(&mut cluster, FIRST);
        if is_restarted {
            cluster.restart_with_wall_ahead(FIRST, 86_400_000);
        }
        cluster.pass(59 * MINUTE);
        assert_eq!(cluster.staged_files(FIRST).len(), 1, "restarted: {is_restarted}");
        cluster.pass(2 * MINUTE);
        assert_eq!(cluster.staged_files(FIRST).len(), 0, "restarted: {is_restarted}");
    }
}

#[test]
fn the_trash_yields_its_room_before_the_disk_is_full() {
    let mut cluster = filled(Cluster::with_stores(1));
    destroy(&mut cluster, FIRST);
    set_spare(&mut cluster, 5 * KEYS.len() * VALUE_BYTES);
    assert_eq!(cluster.staged_files(FIRST).len(), 1);
    set_spare(&mut cluster, 3 * KEYS.len() * VALUE_BYTES);
    assert_eq!(cluster.staged_files(FIRST).len(), 0);
}

#[test]
fn a_peer_ends_without_a_copy_on_a_disk_with_little_room() {
    // With the second number, the room ends in the middle of the copy.
    for spare_bytes in [0, 2 * KEYS.len() * VALUE_BYTES] {
        let mut cluster = filled(Cluster::with_stores(1));
        set_spare(&mut cluster, spare_bytes);
        destroy(&mut cluster, FIRST);
        assert_eq!(cluster.staged_files(FIRST).len(), 0, "{spare_bytes} spare bytes");
    }
}
