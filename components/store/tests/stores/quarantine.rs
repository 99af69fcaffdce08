//! The digests by which placement compares replicas, and the peers that serve nothing because they are corrupt.

use std::time::Duration;

use bytes::Bytes;
use engine::KvBatch;
use kv::keys;
use store::{AdminAction, Error, Holdings, RequestContext};
use types::{Command, CompareAndSwap, Digest, DigestCommand, Outcome, PeerId, RegionId, StoreId, WallTime};

use crate::{
    FIRST,
    cluster::{CHILD, Cluster},
    get, value,
};

const SECOND: StoreId = StoreId(1_001);
const THIRD: StoreId = StoreId(1_002);
const THIRD_PEER: PeerId = PeerId(2_002);
const WHILE: Duration = Duration::from_secs(3);

/// Returns three voters. The first one has applied every write itself.
pub(crate) fn three_voters() -> Cluster {
    let mut cluster = Cluster::with_stores(3);
    cluster.advance(WHILE);
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    cluster.grow_to_three_voters();
    cluster
}

fn engine_key(key: &str) -> Vec<u8> {
    keys::join(keys::user_key(key.as_bytes()))
}

pub(crate) fn overwrite(cluster: &Cluster, store: StoreId, key: &str, row: &[u8]) {
    let mut batch = KvBatch::new();
    batch.put(&[&engine_key(key)], &[row]);
    cluster.disk(store).1.write(&batch).expect("memory does not fail");
}

fn digests(cluster: &mut Cluster, began: u64) -> [Digest; 3] {
    let command = DigestCommand { began: WallTime(began), is_urgent: false, skips_files: false };
    assert_eq!(cluster.admin(FIRST, AdminAction::Digest(command)), Ok(()));
    assert_eq!(cluster.put(FIRST, "later", "1"), Ok(Outcome::Done));
    cluster.advance(WHILE);
    let mut digests = cluster.take_digests();
    digests.sort_by_key(|digest| digest.peer_id);
    digests.try_into().expect("each peer has one")
}

fn is_quarantined(cluster: &Cluster, store: StoreId) -> bool {
    cluster.status(store, RegionId::FIRST).expect("a peer lives there").is_quarantined
}

#[test]
fn a_routine_digest_becomes_urgent_when_its_engine_snapshot_is_overdue() {
    for (seconds, order) in [(10, [2, 1]), (25, [1, 2])] {
        let mut cluster = Cluster::with_stores(1);
        let regions = cluster.split_into(FIRST, 2);
        cluster.hang(FIRST, "scrubber");
        for (region_id, (began, is_urgent)) in regions.into_iter().zip([(1, false), (2, true)]) {
            cluster.pass(Duration::from_secs(seconds));
            let command = DigestCommand { began: WallTime(began), is_urgent, skips_files: false };
            assert_eq!(cluster.admin_of(FIRST, region_id, AdminAction::Digest(command)), Ok(()));
        }
        cluster.resume(FIRST, "scrubber");
        cluster.advance(WHILE);
        assert_eq!(Vec::from_iter(cluster.take_digests().iter().map(|digest| digest.began.0)), order);
    }
}

#[test]
fn peers_hash_their_rows_at_one_index_and_tell_since_when_they_are_their_own() {
    let mut cluster = three_voters();
    let first = digests(&mut cluster, 50);
    assert!(
        first.iter().all(|digest| (digest.index, digest.hash) == (first[0].index, first[0].hash)),
        "{first:?}"
    );
    assert_eq!(first.map(|digest| digest.own_since), [Digest::ALWAYS, WallTime(50), WallTime(50)]);
    assert_eq!(first.map(|digest| digest.copied_from), [None, Some(FIRST), Some(FIRST)]);

    overwrite(&cluster, THIRD, "a", b"\x002");
    let [one, two, three] = digests(&mut cluster, 60);
    assert_ne!(one.hash, first[0].hash, "the first digests were taken before the write behind them");
    assert!(one.hash == two.hash && one.hash != three.hash);
    assert_eq!(three.own_since, WallTime(50));
}

#[test]
fn a_peer_in_quarantine_serves_nothing_also_after_a_restart_until_it_is_replaced() {
    let mut cluster = three_voters();
    assert!(cluster.admin(THIRD, AdminAction::Quarantine(PeerId(7))).is_err(), "that is another peer");
    assert_eq!(cluster.admin(THIRD, AdminAction::Quarantine(THIRD_PEER)), Ok(()));
    cluster.advance(WHILE);
    let disk = cluster.kill(THIRD);
    cluster.revive(THIRD, disk);
    assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done));
    cluster.advance(WHILE);
    assert!(is_quarantined(&cluster, THIRD));
    assert_eq!(cluster.stored(THIRD, "a").as_deref(), Some(&b"1"[..]));
    assert!(matches!(cluster.read(THIRD, get("a")), Err(Error::NotLeader { leader: None, .. })));

    let peers = cluster.region(FIRST).peers.iter().map(|peer| (peer.id.0, peer.store_id)).collect::<Vec<_>>();
    cluster.set_peers(FIRST, 2, &peers[..2]);
    cluster.set_peers(FIRST, 3, &[peers[0], peers[1], (3_002, THIRD)]);
    assert_eq!(cluster.stored(THIRD, "a").as_deref(), Some(&b"2"[..]));
    assert!(!is_quarantined(&cluster, THIRD) && cluster.store(THIRD).corrupt_peers().is_empty());
}

#[test]
fn a_follower_that_cannot_apply_an_entry_goes_into_quarantine_and_its_store_goes_on() {
    let mut cluster = three_voters();
    overwrite(&cluster, SECOND, "a", b"\xff\xff\xff");
    let [expected, replacement] = ["1", "2"].map(|value| Some(Bytes::from(value)));
    let swap =
        Command::CompareAndSwap(CompareAndSwap { key: "a".into(), expected, replacement, ttl_seconds: 0 });
    drop(cluster.submit(
        FIRST,
        RequestContext { region_id: RegionId::FIRST, ..RequestContext::default() },
        swap,
    ));
    assert_eq!(cluster.put(FIRST, "b", "1"), Ok(Outcome::Done));
    cluster.advance(WHILE);
    assert_eq!(cluster.read(FIRST, get("a")), value("2"));
    assert_eq!(cluster.stored(SECOND, "b"), None);
    assert_eq!([FIRST, SECOND, THIRD].map(|id| is_quarantined(&cluster, id)), [false, true, false]);
}

#[test]
fn a_store_gives_up_keys_only_if_others_have_them_and_then_starts_in_quarantine() {
    let give_up = |cluster: &mut Cluster, store, lost: (Vec<u8>, Vec<u8>)| {
        cluster.advance(WHILE);
        cluster.disk(store).1.flush().expect("memory does not fail");
        let disk = cluster.kill(store);
        let (log, kv) = disk.open();
        let holdings = Holdings::read(&*log, |key| kv.get(key)).expect("memory does not fail");
        let result = holdings.give_up(&*log, &[lost]);
        disk.crash(&mut |_| 0);
        cluster.revive(store, disk);
        result
    };
    let (mut cluster, lost) = (three_voters(), (engine_key("a"), engine_key("b")));
    let own_rows = (Vec::new(), engine_key("b"));
    assert!(
        give_up(&mut cluster, THIRD, own_rows).is_err_and(|text| text.contains("describes its replicas"))
    );
    assert!(!is_quarantined(&cluster, THIRD));
    assert_eq!(give_up(&mut cluster, THIRD, lost.clone()), Ok(()));
    assert!(is_quarantined(&cluster, THIRD));

    let mut alone = Cluster::with_stores(1);
    assert_eq!(give_up(&mut alone, FIRST, lost), Err("region 2 has no other replica".to_owned()));
}

#[test]
fn peers_in_quarantine_pass_their_longer_log_to_the_whole_replica_and_let_it_lead() {
    let mut cluster = three_voters();
    cluster.cut(THIRD);
    assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done));
    for store in [FIRST, SECOND] {
        let peer = cluster.status(store, RegionId::FIRST).expect("a peer lives there").peer;
        assert_eq!(cluster.admin(store, AdminAction::Quarantine(peer.id)), Ok(()));
    }
    cluster.heal(THIRD);
    cluster.advance(4 * WHILE);
    assert_eq!(cluster.read(THIRD, get("a")), value("2"));
    assert_eq!(cluster.put(THIRD, "b", "1"), Ok(Outcome::Done));
    cluster.advance(WHILE);
    assert_eq!([FIRST, SECOND].map(|store| cluster.stored(store, "b")), [None, None]);
}

#[test]
fn a_region_with_a_quarantined_voter_refuses_to_split_and_survives_a_dead_store() {
    for dies_first in [true, false] {
        let mut cluster = three_voters();
        if dies_first {
            cluster.kill(SECOND);
        }
        // No write tells the idle leader of the quarantine.
        cluster.advance(10 * WHILE);
        assert_eq!(cluster.admin(THIRD, AdminAction::Quarantine(THIRD_PEER)), Ok(()));
        cluster.advance(Duration::from_millis(10));
        let refused = cluster.admin(FIRST, cluster.split_at(FIRST, "m", 7));
        assert!(
            matches!(&refused, Err(Error::Refused(text)) if text.contains("store 1002 is corrupt")),
            "{refused:?}"
        );
        if !dies_first {
            cluster.kill(SECOND);
        }
        cluster.advance(WHILE);
        assert_eq!(cluster.put_to(RegionId::FIRST, "z", "1"), Ok(Outcome::Done));
    }
}

#[test]
fn an_oversized_region_asks_for_its_split_once_the_quarantined_voter_is_gone() {
    let mut cluster = Cluster::with_stores_that_split(3, 900);
    cluster.advance(WHILE);
    cluster.grow_to_three_voters();
    assert_eq!(cluster.admin(THIRD, AdminAction::Quarantine(THIRD_PEER)), Ok(()));
    for key in ["a", "b", "c", "d"] {
        assert_eq!(cluster.put(FIRST, key, &"1".repeat(300)), Ok(Outcome::Done));
    }
    cluster.advance(30 * WHILE);
    assert_eq!(cluster.take_oversized(), []);
    let first_peer = cluster.region(FIRST).peers[0].id;
    cluster.set_peers(FIRST, 2, &[(first_peer.0, FIRST), (2_001, SECOND)]);
    assert_ne!(cluster.take_oversized(), []);
    assert_eq!(cluster.admin(FIRST, cluster.split_at(FIRST, "c", 7)), Ok(()));
}

#[test]
fn an_ordered_quarantine_waits_a_limited_time_for_a_split_in_the_log() {
    for commits in [true, false] {
        let mut cluster = three_voters();
        cluster.kill(SECOND);
        cluster.cut_link(THIRD, FIRST);
        let _split = cluster.start_admin(FIRST, cluster.split_at(FIRST, "m", 7));
        cluster.settle();
        assert!(matches!(cluster.admin(THIRD, AdminAction::Quarantine(THIRD_PEER)), Err(Error::Busy { .. })));
        if commits {
            cluster.heal_link(THIRD, FIRST);
        }
        cluster.advance(2 * WHILE);
        assert_eq!(cluster.admin(THIRD, AdminAction::Quarantine(THIRD_PEER)), Ok(()));
        if commits {
            assert_eq!(cluster.put_to(CHILD, "z", "1"), Ok(Outcome::Done));
        }
    }
}
