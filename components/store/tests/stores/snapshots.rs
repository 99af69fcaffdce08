//! Snapshots that arrive at awkward moments.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::atomic::Ordering,
    time::Duration,
};

use bytes::Bytes;
use store::{
    Account, AdminAction, Lane, LastSplit, SnapshotChunk, SnapshotHeader, SnapshotMessage, SnapshotStatus,
    StoreMessage,
};
use types::{
    ConfigurationChange, KeyRange, Outcome, PeerId, PeerIdentity, PeerRole, RegionId, StoreId, WallTime,
};

use crate::{
    CHILD, FIRST,
    cluster::{Cluster, LEDGER_BYTES, led_on, to_peers},
};

const SECOND: StoreId = StoreId(1_001);
const THIRD: StoreId = StoreId(1_002);

fn put_many(cluster: &mut Cluster, leader: StoreId) {
    for number in 0..200 {
        assert_eq!(cluster.put(leader, ["a", "b", "c"][number % 3], "later"), Ok(Outcome::Done));
    }
    // Upkeep flushes the data, and then truncates the log.
    cluster.advance(Duration::from_secs(1));
}

/// Returns the header of a snapshot of region 2 at the last index that a store has applied.
pub(crate) fn header_of(cluster: &Cluster, from: StoreId, to: PeerIdentity) -> SnapshotHeader {
    let status = cluster.status(from, RegionId::FIRST).expect("region 2 lives here");
    let region = status.region.expect("it has data");
    let configuration = ConfigurationChange { peers: region.peers.clone(), change_id: 0 };
    SnapshotHeader {
        id: 1,
        from: status.peer,
        to,
        term: status.term,
        position: status.applied,
        configuration: (status.applied.index, configuration),
        region_clock: WallTime(0),
        region: (*region).clone(),
        last_split: None,
        size_bytes: 0,
        load_id: 0,
    }
}

/// Returns the messages of a snapshot that fits into one chunk.
pub(crate) fn snapshot_of(header: SnapshotHeader, pairs: &[(&str, &str)]) -> [StoreMessage; 2] {
    let stored = |(key, value): &(&str, &str)| {
        // The flags need one byte, and there is no expiry.
        let value = [&[0], value.as_bytes()].concat();
        (Bytes::from(kv::keys::join(kv::keys::user_key(key.as_bytes()))), Bytes::from(value))
    };
    let pairs: Vec<_> = pairs.iter().map(stored).collect();
    let checksum = SnapshotChunk::checksum_of(0, &pairs);
    let chunk = SnapshotChunk { id: header.id, number: 0, pairs, checksum, is_last: true };
    [SnapshotMessage::Header(Box::new(header)), SnapshotMessage::Chunk(chunk)].map(StoreMessage::Snapshot)
}

fn header_count(cluster: &Cluster) -> usize {
    header_count_to(cluster, THIRD)
}

fn header_count_to(cluster: &Cluster, store: StoreId) -> usize {
    let is_header = |message: &StoreMessage| matches!(message, StoreMessage::Snapshot(SnapshotMessage::Header(header)) if header.to.store_id == store);
    cluster.sent.iter().filter(|(lane, message)| *lane == Lane::Snapshot && is_header(message)).count()
}

#[test]
fn a_snapshot_waits_for_the_compactions_of_its_receiver() {
    let mut cluster = Cluster::three_voters();
    cluster.cut(THIRD);
    put_many(&mut cluster, FIRST);
    cluster.heal(THIRD);
    for is_crowded in [true, false] {
        cluster.is_crowded.store(is_crowded, Ordering::Relaxed);
        cluster.advance(Duration::from_secs(15));
        assert!(header_count(&cluster) > 0);
        assert_eq!(cluster.commit_index(THIRD) < cluster.commit_index(FIRST), is_crowded);
    }
}

#[test]
fn one_snapshot_suffices_however_many_entries_follow_it() {
    let mut cluster = Cluster::three_voters();
    cluster.cut(THIRD);
    put_many(&mut cluster, FIRST);
    cluster.sent.clear();
    cluster.lose(|_, _, message| matches!(message, StoreMessage::Snapshot(SnapshotMessage::Chunk(_))));
    cluster.heal(THIRD);
    cluster.advance(Duration::from_secs(4));
    assert_eq!(header_count(&cluster), 1);
    put_many(&mut cluster, FIRST);
    cluster.lose_nothing();
    cluster.advance(Duration::from_secs(5));
    assert_eq!((header_count(&cluster), cluster.commit_index(THIRD)), (1, cluster.commit_index(FIRST)));

    put_many(&mut cluster, FIRST);
    cluster.cut(THIRD);
    put_many(&mut cluster, FIRST);
    assert!(
        cluster.truncated(FIRST, RegionId::FIRST) > cluster.last_index(THIRD),
        "the usual bound holds again"
    );
}

#[test]
fn the_transfer_of_an_earlier_term_does_not_make_a_later_one_fail() {
    let mut cluster = Cluster::three_voters();
    cluster.cut(THIRD);
    put_many(&mut cluster, FIRST);
    cluster.lose(|_, _, message| matches!(message, StoreMessage::Snapshot(SnapshotMessage::Chunk(_))));
    cluster.heal(THIRD);
    cluster.advance(Duration::from_secs(5));
    assert_eq!(cluster.admin(FIRST, led_on(SECOND)), Ok(()));
    cluster.advance(Duration::from_millis(500));
    cluster.sent.clear();
    assert_eq!(cluster.admin(SECOND, led_on(FIRST)), Ok(()));
    cluster.advance(Duration::from_secs(8));
    cluster.lose_nothing();
    cluster.advance(Duration::from_secs(5));
    assert_eq!((header_count(&cluster), cluster.commit_index(THIRD)), (1, cluster.commit_index(FIRST)));
}

#[test]
fn a_slow_transfer_ends_its_engine_snapshot_if_the_disk_has_room() {
    for has_room in [true, false] {
        let mut cluster = Cluster::with_stores(3);
        cluster.is_forgetful = true;
        cluster.grow_to_three_voters();
        cluster.cut(THIRD);
        let keys = Vec::from_iter((0..100).map(|number| format!("key-{number:03}")));
        for key in &keys {
            assert_eq!(cluster.put(FIRST, key, &key.repeat(500)), Ok(Outcome::Done));
        }
        cluster.advance(Duration::from_secs(1));
        if !has_room {
            cluster.set_free_bytes(FIRST, store::Config::default().reserve_bytes + 100_000);
        }
        let (allowed, checksums) = (Rc::new(Cell::new(0)), Rc::new(RefCell::new(BTreeMap::new())));
        let (limit, seen) = (Rc::clone(&allowed), Rc::clone(&checksums));
        cluster.lose(move |_, _, message| {
            let StoreMessage::Snapshot(SnapshotMessage::Chunk(chunk)) = message else { return false };
            let first = *seen.borrow_mut().entry(chunk.number).or_insert((chunk.id, chunk.checksum));
            assert_eq!(first, (chunk.id, chunk.checksum), "there is one transfer, whose chunks never change");
            chunk.number > limit.get()
        });
        cluster.heal(THIRD);
        let held_counts = [1, 2, 3, 4, 5].map(|number| {
            allowed.set(number);
            cluster.pass(Duration::from_secs(6));
            cluster.disk(FIRST).0.snapshot_count()
        });
        assert_eq!(held_counts, if has_room { [1, 1, 1, 0, 0] } else { [1; 5] });

        allowed.set(u64::MAX);
        cluster.advance(Duration::from_secs(5));
        assert!(checksums.borrow().len() >= 20);
        assert!(keys.iter().all(|key| cluster.stored(THIRD, key) == cluster.stored(FIRST, key)));
    }
}

#[test]
fn a_cancelled_move_ends_its_transfer() {
    let mut cluster = Cluster::with_stores(3);
    put_many(&mut cluster, FIRST);
    let first = cluster.region(FIRST).peers[0];
    cluster.lose(|_, _, message| matches!(message, StoreMessage::Snapshot(SnapshotMessage::Chunk(_))));
    for peers in [vec![first, PeerIdentity { id: PeerId(2_001), store_id: THIRD, ..first }], vec![first]] {
        let is_wanted = peers.len() > 1;
        assert_eq!(cluster.admin(FIRST, to_peers(peers, 9)), Ok(()));
        cluster.advance(Duration::from_secs(2));
        assert_eq!(cluster.ledger(FIRST).account_bytes(Account::SnapshotsSent) > 0, is_wanted);
    }
}

#[test]
fn few_snapshots_wait_for_a_slow_apply() {
    let mut cluster = Cluster::with_stores(3);
    let regions = cluster.split_into(FIRST, 40);
    cluster.put_to_each(&regions);
    cluster.hang(THIRD, "apply-0");
    for id in &regions {
        let mut peers = cluster.status(FIRST, *id).unwrap().region.unwrap().peers.clone();
        peers.push(PeerIdentity { id: PeerId(peers[0].id.0 + 1), store_id: THIRD, role: PeerRole::Learner });
        assert_eq!(cluster.admin_of(FIRST, *id, to_peers(peers, 9)), Ok(()));
    }
    cluster.advance(Duration::from_secs(5));
    let waiting_count = cluster.staged_files(THIRD).len();
    assert!((12..=14).contains(&waiting_count), "{waiting_count}");
    cluster.resume(THIRD, "apply-0");
    cluster.advance(Duration::from_secs(10));
    assert_eq!(cluster.ranges(THIRD).len(), regions.len());
}

/// Two leaders in succession send a snapshot, and the second one arrives before the record of the first one is durable.
/// If it replaced the first one, that record would stay in the log without an end, and the next start would restore its
/// older data.
#[test]
fn a_snapshot_waits_until_the_one_before_is_in_place() {
    let mut cluster = Cluster::three_voters();
    cluster.cut(THIRD);
    put_many(&mut cluster, FIRST);
    cluster.sent.clear();
    // Both leaders learn which entries the third store lacks before either of them sends a snapshot.
    [FIRST, SECOND].into_iter().for_each(|store| cluster.hang(store, "snapshot"));
    cluster.heal(THIRD);
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.admin(FIRST, led_on(SECOND)), Ok(()));
    cluster.advance(Duration::from_millis(300));
    cluster.hang(THIRD, "log-writer");
    cluster.resume(FIRST, "snapshot");
    cluster.advance(Duration::from_millis(50));
    assert_eq!(cluster.put(SECOND, "a", "2"), Ok(Outcome::Done));
    cluster.resume(SECOND, "snapshot");
    cluster.advance(Duration::from_millis(50));
    assert_eq!(header_count(&cluster), 2);
    cluster.resume(THIRD, "log-writer");
    cluster.advance(Duration::from_secs(3));
    assert_eq!(cluster.put(SECOND, "a", "3"), Ok(Outcome::Done));
    cluster.advance(Duration::from_secs(1));
    cluster.restart(THIRD);
    cluster.advance(Duration::from_secs(3));
    assert_eq!(cluster.stored(THIRD, "a").as_deref(), Some(b"3".as_slice()));
    assert_eq!(cluster.stored(THIRD, "c").as_deref(), Some(b"later".as_slice()));
}

/// Splits the region while the third store is cut off, and truncates the log after the split. Returns the request for
/// the split.
fn split_without_the_third() -> (Cluster, AdminAction) {
    let mut cluster = Cluster::three_voters();
    cluster.cut(THIRD);
    let split = cluster.split_at(FIRST, "m", 7);
    assert_eq!(cluster.admin(FIRST, split.clone()), Ok(()));
    put_many(&mut cluster, FIRST);
    cluster.sent.clear();
    (cluster, split)
}

/// Returns the last split of region 2 that a store knows. The store must also know the region's range before it.
fn last_split_known_to(cluster: &mut Cluster, store: StoreId) -> Option<LastSplit> {
    assert_eq!(cluster.range_at(store, 1), Some(KeyRange::ALL));
    let found = cluster.find_split_keys(store, RegionId::FIRST, 2);
    found.expect("it has data").last_split
}

fn the_split() -> Option<LastSplit> {
    Some(LastSplit { change_id: 7, keys: vec![Bytes::from("m")] })
}

/// Lets the third store's peer lead, and repeats the request for the split, which this peer knows only from a snapshot.
fn ask_the_third_again(cluster: &mut Cluster, split: AdminAction) -> store::Result<()> {
    let leader = cluster.leader(RegionId::FIRST).expect("somebody leads");
    assert_eq!(cluster.admin(leader, led_on(THIRD)), Ok(()));
    cluster.advance(Duration::from_millis(500));
    assert_eq!(cluster.leader(RegionId::FIRST), Some(THIRD));
    cluster.admin(THIRD, split)
}

#[test]
fn a_voter_that_has_missed_a_split_gets_its_data_in_a_dispute_too() {
    let (mut cluster, _) = split_without_the_third();
    let child = cluster.find_region(FIRST, "z").expect("it has split");
    assert_eq!(cluster.admin_of(FIRST, child, AdminAction::Dispute), Ok(()));
    cluster.heal(THIRD);
    cluster.advance(Duration::from_secs(10));
    assert_eq!(cluster.find_region(THIRD, "z"), Some(child));
}

/// A peer with data from a snapshot knows the region's last split as well as the peers that have applied it.
#[test]
fn a_snapshot_tells_of_the_last_split_and_so_does_who_has_it_from_a_snapshot() {
    let (mut cluster, split) = split_without_the_third();
    cluster.heal(THIRD);
    cluster.advance(Duration::from_secs(2));
    assert!(header_count(&cluster) > 0, "it came by snapshot");
    assert_eq!(last_split_known_to(&mut cluster, THIRD), the_split());
    assert_eq!(ask_the_third_again(&mut cluster, split), Ok(()));
    // The third store, which has its own data from a snapshot, now sends one.
    cluster.cut(SECOND);
    put_many(&mut cluster, THIRD);
    cluster.heal(SECOND);
    cluster.advance(Duration::from_secs(3));
    assert!(header_count_to(&cluster, SECOND) > 0, "it came by snapshot");
    assert_eq!(last_split_known_to(&mut cluster, SECOND), the_split());
}

/// The record of a snapshot restores the last split, even if the power loss destroys the rest of its effect.
#[test]
fn a_snapshot_that_a_power_loss_cuts_short_tells_of_the_last_split() {
    // At the power loss, the effect is not written, is written but not durable, or is durable.
    for hangs in ["apply-0", "upkeep", "none"] {
        let (mut cluster, split) = split_without_the_third();
        cluster.hang(THIRD, hangs);
        cluster.heal(THIRD);
        cluster.advance(Duration::from_secs(2));
        assert!(header_count(&cluster) > 0, "it came by snapshot; {hangs} hung");
        // The store must know the split by itself, without the leader.
        cluster.cut(THIRD);
        cluster.lose_power(&[THIRD], &[THIRD]);
        cluster.resume(THIRD, hangs);
        cluster.settle();
        assert_eq!(cluster.region(THIRD).range, KeyRange::new("", "m"), "{hangs} hung");
        assert_eq!(last_split_known_to(&mut cluster, THIRD), the_split(), "{hangs} hung");
        cluster.heal(THIRD);
        cluster.advance(Duration::from_secs(3));
        assert_eq!(ask_the_third_again(&mut cluster, split), Ok(()), "{hangs} hung");
    }
}

/// Returns a cluster whose third store is cut off and lacks 600 KiB, or about forty chunks. The log no longer has them.
fn without_the_third_for_long(value: &str) -> Cluster {
    let mut cluster = Cluster::three_voters();
    cluster.cut(THIRD);
    // The entries that the test keeps would stay in the sender's ledger.
    cluster.is_forgetful = true;
    cluster.sent.clear();
    for number in 0..300 {
        assert_eq!(cluster.put(FIRST, &format!("key-{number:03}"), value), Ok(Outcome::Done));
    }
    cluster.advance(Duration::from_secs(1));
    cluster.is_forgetful = false;
    cluster
}

/// After a lost connection, the sender repeats the lost chunks from the same engine snapshot. The transfer does not
/// restart.
#[test]
fn a_transfer_goes_on_from_where_its_connection_broke() {
    let value = "v".repeat(2_048);
    let mut cluster = without_the_third_for_long(&value);
    cluster.lose(|_, _, message| {
        matches!(message, StoreMessage::Snapshot(SnapshotMessage::Chunk(chunk)) if [5, 6, 9].contains(&chunk.number))
    });
    cluster.heal(THIRD);
    cluster.advance(Duration::from_millis(900));
    assert_eq!(cluster.stored(THIRD, "key-299"), None, "chunk 5 is lost");
    cluster.lose_nothing();
    cluster.advance(Duration::from_secs(4));
    assert_eq!(cluster.stored(THIRD, "key-299").as_deref(), Some(value.as_bytes()));
    assert_eq!(header_count(&cluster), 1, "it is one transfer");
}

#[test]
fn rows_before_an_unreadable_one_are_sent_again_only_once_it_can_be_read() {
    let value = "v".repeat(2_048);
    let mut cluster = without_the_third_for_long(&value);
    let set_row = |cluster: &Cluster, row: &[u8]| {
        [FIRST, SECOND]
            .into_iter()
            .for_each(|store| crate::quarantine::overwrite(cluster, store, "key-290", row));
    };
    set_row(&cluster, b"\xff\xff\xff");
    cluster.heal(THIRD);
    cluster.advance(Duration::from_secs(20));
    assert!(matches!(header_count(&cluster), 1..=2), "one for each sender, not {}", header_count(&cluster));

    set_row(&cluster, b"\0mended");
    cluster.advance(Duration::from_secs(10));
    assert_eq!(cluster.stored(THIRD, "key-290").as_deref(), Some(b"mended".as_slice()));
}

#[test]
fn a_stalled_transfer_of_large_values_leaves_memory_for_writes() {
    let mut cluster = without_the_third_for_long("small");
    cluster.is_forgetful = true;
    let value = "v".repeat(usize::try_from(LEDGER_BYTES / 14).unwrap());
    for number in 0..10 {
        assert_eq!(cluster.put(FIRST, &format!("big-{number}"), &value), Ok(Outcome::Done));
        cluster.advance(Duration::from_millis(200));
    }
    cluster.lose(|_, _, message| matches!(message, StoreMessage::Snapshot(SnapshotMessage::Chunk(_))));
    cluster.heal(THIRD);
    cluster.advance(Duration::from_millis(900));
    let held_bytes = cluster.store(FIRST).ledger().account_bytes(Account::SnapshotsSent);
    assert!((1..LEDGER_BYTES / 4).contains(&held_bytes), "the transfer holds {held_bytes} bytes");
    assert_eq!(cluster.put(FIRST, "more", &value), Ok(Outcome::Done));
    cluster.lose_nothing();
    cluster.advance(Duration::from_secs(4));
    assert_eq!(cluster.stored(THIRD, "big-9").as_deref(), Some(value.as_bytes()));
}

#[test]
fn a_stalled_transfer_keeps_the_memory_of_one_chunk() {
    let value = "v".repeat(2_048);
    let mut cluster = without_the_third_for_long(&value);
    cluster.lose(|_, _, message| matches!(message, StoreMessage::Snapshot(SnapshotMessage::Chunk(_))));
    cluster.heal(THIRD);
    let [moving_bytes, stalled_bytes] = [900, 4_000].map(|millis| {
        cluster.advance(Duration::from_millis(millis));
        cluster.ledger(FIRST).account_bytes(Account::SnapshotsSent)
    });
    assert!((1..moving_bytes / 4).contains(&stalled_bytes), "{stalled_bytes} of {moving_bytes}");
    cluster.lose_nothing();
    cluster.advance(Duration::from_secs(3));
    assert_eq!(cluster.stored(THIRD, "key-299").as_deref(), Some(value.as_bytes()));
    assert_eq!(header_count(&cluster), 1, "it is one transfer");
}

/// Raft may have to read the log back before it can accept or refuse a snapshot, and there may be no memory for that.
/// It must not accept the snapshot later, after its data is gone.
#[test]
fn a_snapshot_whose_log_cannot_be_read_yet_keeps_its_data() {
    let mut cluster = Cluster::with_stores(3);
    cluster.is_forgetful = true;
    cluster.sent.clear();
    cluster.grow_to_three_voters();
    assert_eq!(cluster.admin(FIRST, led_on(THIRD)), Ok(()));
    cluster.advance(Duration::from_millis(300));
    // The third store's log gets entries that are never committed, and that reach beyond the snapshot.
    cluster.cut(THIRD);
    for number in 0..400 {
        drop(cluster.start_put(THIRD, "a", &format!("never {number:0100}")));
    }
    cluster.advance(Duration::from_secs(3));
    let leader = cluster.leader(types::RegionId::FIRST).expect("the others have one");
    put_many(&mut cluster, leader);
    // If memory is short, entries leave it as soon as they are durable.
    let ledger = cluster.ledger(THIRD);
    let tight = ledger.reserve(Account::Control, usize::try_from(LEDGER_BYTES / 4).expect("it is small") + 1);
    assert!(tight.is_some());
    cluster.hang(THIRD, "snapshot");
    cluster.heal(THIRD);
    cluster.advance(Duration::from_millis(500));
    cluster.hang(THIRD, "raft-0");
    cluster.resume(THIRD, "snapshot");
    cluster.settle();
    let all = ledger.reserve(Account::Control, ledger_room(&ledger));
    assert!(all.is_some());
    cluster.resume(THIRD, "raft-0");
    cluster.settle();
    drop((all, tight));
    cluster.advance(Duration::from_secs(3));
    assert_eq!(cluster.put(leader, "d", "1"), Ok(Outcome::Done));
    cluster.advance(Duration::from_secs(1));
    cluster.restart(THIRD);
    cluster.advance(Duration::from_secs(2));
    for (key, expected) in [("a", "later"), ("c", "later"), ("d", "1")] {
        assert_eq!(cluster.stored(THIRD, key).as_deref(), Some(expected.as_bytes()));
    }
}

/// Returns the bytes that the store may still reserve to read entries back.
fn ledger_room(ledger: &store::Ledger) -> usize {
    usize::try_from(LEDGER_BYTES / 8 * 7 - ledger.reserved_bytes()).expect("it is small")
}

/// Returns the number of deliveries of each chunk, and the number of answers that expect it next.
fn chunks_and_answers(cluster: &Cluster) -> (BTreeMap<u64, usize>, BTreeMap<u64, usize>) {
    let (mut chunks, mut answers) = (BTreeMap::new(), BTreeMap::new());
    for (_, message) in &cluster.sent {
        match message {
            StoreMessage::Snapshot(SnapshotMessage::Chunk(chunk)) => {
                *chunks.entry(chunk.number).or_default() += 1
            }
            StoreMessage::Snapshot(SnapshotMessage::Ack(ack)) => {
                if let SnapshotStatus::Continue { next_chunk } = ack.status {
                    *answers.entry(next_chunk).or_default() += 1;
                }
            }
            StoreMessage::Snapshot(SnapshotMessage::Header(_))
            | StoreMessage::Raft(_)
            | StoreMessage::Heartbeat(_)
            | StoreMessage::Membership(_)
            | StoreMessage::Sleep(_)
            | StoreMessage::Support(_)
            | StoreMessage::Probe(_)
            | StoreMessage::DeadRows(_)
            | StoreMessage::Barrier(_)
            | StoreMessage::Placement(_) => {}
        }
    }
    (chunks, answers)
}

/// The receiver does not stage a corrupt chunk. The sender repeats that chunk, and the transfer goes on.
#[test]
fn a_corrupt_chunk_is_refused_and_sent_again() {
    let value = "v".repeat(2_048);
    let mut cluster = without_the_third_for_long(&value);
    let is_corrupt = Rc::new(Cell::new(false));
    let corrupt = Rc::clone(&is_corrupt);
    cluster.alter(move |message| {
        let StoreMessage::Snapshot(SnapshotMessage::Chunk(chunk)) = message else { return };
        if chunk.number != 5 || corrupt.replace(true) {
            return;
        }
        let (_, stored) = chunk.pairs.last_mut().expect("it has pairs");
        let mut bytes = stored.to_vec();
        *bytes.last_mut().expect("it has bytes") ^= 1;
        *stored = Bytes::from(bytes);
    });
    cluster.heal(THIRD);
    cluster.advance(Duration::from_millis(900));
    assert!(is_corrupt.get());
    assert_eq!(cluster.stored(THIRD, "key-299"), None, "chunk 5 is not there");
    cluster.advance(Duration::from_secs(4));
    for number in 0..300 {
        let stored = cluster.stored(THIRD, &format!("key-{number:03}"));
        assert_eq!(stored.as_deref(), Some(value.as_bytes()), "key {number}");
    }
    assert_eq!(header_count(&cluster), 1, "it is one transfer");
    let (chunks, answers) = chunks_and_answers(&cluster);
    assert_eq!((chunks[&4], chunks[&5]), (1, 2), "what came before it is not sent again");
    // One answer names chunk 5 after chunk 4, and another one for each later chunk that the receiver cannot use yet.
    assert!(answers[&5] >= 2, "{answers:?}");
}

/// Writes do not wait for the end of a transfer. They are not in the snapshot, and follow with the log.
#[test]
fn writes_go_on_during_a_transfer_and_its_receiver_has_them_afterwards() {
    let value = "v".repeat(2_048);
    let mut cluster = without_the_third_for_long(&value);
    cluster.lose(|_, _, message| {
        matches!(message, StoreMessage::Snapshot(SnapshotMessage::Chunk(chunk)) if chunk.number == 5)
    });
    cluster.heal(THIRD);
    cluster.advance(Duration::from_millis(900));
    let (chunks, _) = chunks_and_answers(&cluster);
    assert!(chunks.contains_key(&4) && !chunks.contains_key(&5), "a part of it is there");
    // The first key belongs to a chunk that has arrived, the second to one that has not, and the third is new.
    for (key, text) in [("key-000", "first"), ("key-299", "last"), ("new", "new")] {
        let began = cluster.now();
        assert_eq!(cluster.put(FIRST, key, text), Ok(Outcome::Done));
        assert!(cluster.now().since(began) <= Duration::from_millis(1), "it waits for nobody");
    }
    assert_eq!(cluster.stored(THIRD, "key-000"), None, "the transfer is under way");
    cluster.lose_nothing();
    cluster.advance(Duration::from_secs(4));
    assert_eq!(header_count(&cluster), 1, "it is one transfer");
    let text = |key| cluster.stored(THIRD, key).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let texts = ["key-000", "key-299", "new", "key-150"].map(text);
    assert_eq!(texts.map(Option::unwrap_or_default), ["first", "last", "new", &value]);
}

/// The leaders' snapshot messages to the third store, and its refusals.
#[derive(Default)]
struct Offers {
    header_count: BTreeMap<StoreId, usize>,
    chunk_count: BTreeMap<StoreId, usize>,
    refusals: BTreeMap<StoreId, Vec<String>>,
}

/// Records every snapshot message, and loses those for which `loses` returns true.
fn listen(
    cluster: &mut Cluster,
    mut loses: impl FnMut(StoreId, &SnapshotMessage) -> bool + 'static,
) -> Rc<RefCell<Offers>> {
    let offers = Rc::<RefCell<Offers>>::default();
    let heard = Rc::clone(&offers);
    cluster.lose(move |from, to, message| {
        let StoreMessage::Snapshot(message) = message else { return false };
        let mut heard = heard.borrow_mut();
        match message {
            SnapshotMessage::Header(_) => *heard.header_count.entry(from).or_default() += 1,
            SnapshotMessage::Chunk(_) => *heard.chunk_count.entry(from).or_default() += 1,
            SnapshotMessage::Ack(ack) => {
                if let SnapshotStatus::Refused(reason) = &ack.status {
                    heard.refusals.entry(to).or_default().push(reason.clone());
                }
            }
        }
        loses(from, message)
    });
    offers
}

/// A store that already receives the maximum number of snapshots refuses another one at its header. The leader then
/// reads and sends no chunk. Transfers that stall do not keep it out until they time out, and can still go on.
#[test]
fn a_receiver_without_a_place_refuses_before_anything_is_read_until_its_transfers_stall() {
    let mut cluster = Cluster::three_voters();
    let children = cluster.split_in_turns(FIRST, 2, vec![FIRST, SECOND]);
    cluster.advance(Duration::from_secs(1));
    let regions = [RegionId::FIRST, children[0], children[1]];
    let leaders = regions.map(|region_id| cluster.leader(region_id));
    assert_eq!(leaders, [Some(FIRST), Some(FIRST), Some(SECOND)]);
    cluster.cut(THIRD);
    for (region_id, key) in regions.into_iter().zip(["a", "k000100", "k000101"]) {
        for _ in 0..100 {
            assert_eq!(cluster.put_to(region_id, key, "later"), Ok(Outcome::Done));
        }
    }
    cluster.advance(Duration::from_secs(1));
    // The second store begins after the first store's two transfers, which make no progress, have taken both places.
    cluster.hang(SECOND, "snapshot");
    let offers =
        listen(&mut cluster, |from, message| from == FIRST && matches!(message, SnapshotMessage::Chunk(_)));
    cluster.heal(THIRD);
    cluster.advance(Duration::from_millis(500));
    assert_eq!(offers.borrow().header_count.get(&FIRST), Some(&2));
    cluster.resume(SECOND, "snapshot");
    cluster.advance(Duration::from_secs(1));
    {
        let offers = offers.borrow();
        assert!(offers.header_count.get(&SECOND).is_some_and(|count| *count > 0), "it has asked");
        let refusals = offers.refusals.get(&SECOND).map(Vec::as_slice).unwrap_or_default();
        assert!(!refusals.is_empty());
        assert!(refusals.iter().all(|reason| reason == "too many snapshots are being received"));
        assert_eq!(offers.chunk_count.get(&SECOND), None, "nothing was read for nothing");
    }
    cluster.advance(Duration::from_secs(3));
    let has_arrived = |cluster: &Cluster| {
        ["a", "k000100", "k000101"].map(|key| cluster.stored(THIRD, key).is_some_and(|it| it == b"later"))
    };
    assert_eq!(has_arrived(&cluster), [false, false, true]);
    cluster.sent.clear();
    cluster.lose_nothing();
    cluster.advance(Duration::from_secs(5));
    assert_eq!((has_arrived(&cluster), header_count(&cluster)), ([true; 3], 0));
}

#[test]
fn transfers_to_a_dead_store_do_not_hold_up_the_snapshot_that_a_quorum_needs() {
    let mut cluster = Cluster::three_voters();
    let regions = cluster.split_into(FIRST, 7);
    let (needed, others) = regions.split_first().unwrap();
    let key = |id: &RegionId| format!("k{:06}", id.0);
    let fall_behind = |cluster: &mut Cluster, store: StoreId, regions: &[RegionId]| {
        cluster.cut(store);
        for id in regions {
            (0..100).for_each(|_| assert_eq!(cluster.put_to(*id, &key(id), "later"), Ok(Outcome::Done)));
        }
        cluster.advance(Duration::from_secs(1));
    };
    let offers = listen(
        &mut cluster,
        |_, message| matches!(message, SnapshotMessage::Header(header) if header.to.store_id == SECOND),
    );
    fall_behind(&mut cluster, SECOND, others);
    cluster.heal(SECOND);
    cluster.advance(Duration::from_millis(500));
    assert_eq!(offers.borrow().header_count[&FIRST], 2);
    fall_behind(&mut cluster, THIRD, &[*needed]);
    cluster.kill(SECOND);
    cluster.heal(THIRD);
    cluster.advance(Duration::from_secs(4));
    assert_eq!(cluster.stored(THIRD, &key(needed)).as_deref(), Some(b"later".as_slice()));
    assert_eq!(cluster.disk(FIRST).0.snapshot_count(), 2, "the dead store gets no further transfers");
}

/// Changes the peers of a region that the first store leads.
fn change_peers(
    cluster: &mut Cluster,
    id: RegionId,
    change_id: u64,
    change: impl Fn(&mut Vec<PeerIdentity>),
) {
    let region = cluster.status(FIRST, id).and_then(|status| status.region);
    let mut peers = region.expect("it has data").peers.clone();
    change(&mut peers);
    assert_eq!(cluster.admin_of(FIRST, id, to_peers(peers, change_id)), Ok(()));
    cluster.advance(Duration::from_millis(200));
}

fn add_learner(peers: &mut Vec<PeerIdentity>) {
    peers.push(PeerIdentity { id: PeerId(peers[0].id.0 + 7), store_id: THIRD, role: PeerRole::Learner });
}

#[test]
fn transfers_that_their_sender_has_ended_do_not_keep_out_its_next_ones() {
    let mut cluster = Cluster::with_stores(3);
    let regions = cluster.split_into(FIRST, 3);
    cluster.lose(|_, _, message| matches!(message, StoreMessage::Snapshot(SnapshotMessage::Chunk(_))));
    for id in &regions[..2] {
        change_peers(&mut cluster, *id, 1, add_learner);
        change_peers(&mut cluster, *id, 2, |peers| peers.truncate(1));
    }
    cluster.advance(Duration::from_secs(1));
    cluster.lose_nothing();
    assert_eq!(cluster.staged_files(THIRD).len(), 2, "nobody has told the receiver");
    change_peers(&mut cluster, regions[2], 1, add_learner);
    cluster.advance(Duration::from_secs(2));
    assert_eq!(Vec::from_iter(cluster.ranges(THIRD).iter().map(|(id, _)| *id)), regions[2..]);
}

#[test]
fn the_snapshot_for_a_voter_passes_two_moves_at_its_receiver() {
    let mut cluster = Cluster::with_stores(3);
    let regions = cluster.split_into(FIRST, 2);
    cluster.grow_to_three_voters();
    assert_eq!(cluster.admin(FIRST, led_on(SECOND)), Ok(()));
    cluster.advance(Duration::from_millis(500));
    cluster.cut(THIRD);
    put_many(&mut cluster, SECOND);
    cluster.hang(SECOND, "snapshot");
    let offers =
        listen(&mut cluster, |from, message| from == FIRST && matches!(message, SnapshotMessage::Chunk(_)));
    cluster.heal(THIRD);
    cluster.advance(Duration::from_secs(1));
    regions.iter().for_each(|id| change_peers(&mut cluster, *id, 1, add_learner));
    assert_eq!(cluster.staged_files(THIRD).len(), 2);
    cluster.resume(SECOND, "snapshot");
    cluster.advance(Duration::from_millis(500));
    assert_eq!(offers.borrow().refusals.get(&SECOND), None);
    assert_eq!(cluster.stored(THIRD, "c").as_deref(), Some(b"later".as_slice()));
}

/// A store with a full disk refuses snapshots, because it needs its last space for the data that it already has.
#[test]
fn a_receiver_without_space_refuses_before_anything_is_read() {
    let value = "v".repeat(2_048);
    let mut cluster = without_the_third_for_long(&value);
    cluster.set_free_bytes(THIRD, 0);
    cluster.advance(Duration::from_secs(1));
    let offers = listen(&mut cluster, |_, _| false);
    // A sender that knows of the full disk offers nothing.
    cluster.alter(|message| {
        if let StoreMessage::Heartbeat(heartbeat) = message {
            (heartbeat.unfitness, heartbeat.link.refuses_entries) = (types::Unfitness::default(), false);
        }
    });
    cluster.heal(THIRD);
    cluster.advance(Duration::from_secs(3));
    assert_eq!(offers.borrow().chunk_count.get(&FIRST), None, "nothing was read for nothing");
    let refusals = offers.borrow().refusals.get(&FIRST).cloned().unwrap_or_default();
    assert!(!refusals.is_empty());
    assert!(refusals.iter().all(|reason| reason == "the disk is full"), "{refusals:?}");
    assert!(refusals.len() < 60, "{} times in three seconds", refusals.len());
    assert_eq!(cluster.put(FIRST, "key-000", "later"), Ok(Outcome::Done));
    cluster.set_free_bytes(THIRD, u64::MAX);
    cluster.advance(Duration::from_secs(5));
    assert_eq!(cluster.stored(THIRD, "key-299").as_deref(), Some(value.as_bytes()));
    assert_eq!(cluster.stored(THIRD, "key-000").as_deref(), Some(b"later".as_slice()));
}

#[test]
fn a_snapshot_that_cannot_fit_is_refused_by_its_size_and_tried_only_seldom() {
    let value = "v".repeat(2_048);
    let mut cluster = without_the_third_for_long(&value);
    cluster.is_forgetful = true;
    let reserve_bytes = store::Config::default().reserve_bytes;
    cluster
        .set_free_bytes(THIRD, reserve_bytes + cluster.store(THIRD).disk_use().state.working_bytes + 300_000);
    let offers = listen(&mut cluster, |_, _| false);
    cluster.heal(THIRD);
    cluster.pass(Duration::from_secs(50));
    assert_eq!(offers.borrow().chunk_count.get(&FIRST), None);
    let lack = cluster.store(THIRD).disk_use().snapshot_lack.expect("the store says what it lacks");
    // The working space follows the memtables.
    assert!(lack.needed_bytes > 600_000 && lack.room_bytes.abs_diff(300_000) < 10_000, "{lack:?}");
    // The free bytes of this disk do not fall, as if the values compressed well.
    cluster.pass(Duration::from_secs(20));
    assert_eq!(cluster.stored(THIRD, "key-299").as_deref(), Some(value.as_bytes()));
    assert_eq!(cluster.store(THIRD).disk_use().snapshot_lack, None);
}

#[test]
fn a_spool_gives_way_before_the_disk_is_full() {
    let mut cluster = without_the_third_for_long(&"v".repeat(2_048));
    cluster.is_forgetful = true;
    let allowed = Rc::new(Cell::new(0));
    let limit = Rc::clone(&allowed);
    cluster.lose(move |_, _, message| {
        matches!(message, StoreMessage::Snapshot(SnapshotMessage::Chunk(chunk)) if chunk.number > limit.get())
    });
    cluster.heal(THIRD);
    for number in 1..=5 {
        allowed.set(number);
        cluster.pass(Duration::from_secs(6));
    }
    assert_eq!(cluster.disk(FIRST).0.snapshot_count(), 0, "the spool has the rows");
    let working_bytes = cluster.store(FIRST).disk_use().state.working_bytes;
    cluster.set_free_bytes(FIRST, store::Config::default().reserve_bytes + working_bytes);
    cluster.pass(Duration::from_secs(3));
    assert_eq!(cluster.disk(FIRST).0.snapshot_count(), 1, "the next attempt reads the engine");
}

/// A store sends at most 256 MiB of snapshots a second, plus a burst of a twentieth of that.
#[test]
fn snapshots_leave_no_faster_than_their_rate() {
    const BYTES_PER_MILLISECOND: usize = (256 << 20) / 1_000;
    /// The number of pairs in each region.
    const PAIRS: usize = 640;
    let mut cluster = Cluster::with_stores(3);
    cluster.is_forgetful = true;
    cluster.sent.clear();
    cluster.grow_to_three_voters();
    let split = cluster.split_at(FIRST, "m", 7);
    assert_eq!(cluster.admin(FIRST, split), Ok(()));
    cluster.cut(THIRD);
    // The limit belongs to the store and not to a transfer, so two regions are sent. The bytes in flight of both fit
    // into a ledger.
    let value = "v".repeat(32 << 10);
    for number in 0..PAIRS {
        for (region_id, key) in [(RegionId::FIRST, "a"), (CHILD, "z")] {
            assert_eq!(cluster.put_to(region_id, &format!("{key}-{number:03}"), &value), Ok(Outcome::Done));
        }
    }
    cluster.advance(Duration::from_secs(1));
    let sent_bytes = Rc::new(Cell::new(0));
    let counted = Rc::clone(&sent_bytes);
    cluster.lose(move |_, _, message| {
        if let StoreMessage::Snapshot(SnapshotMessage::Chunk(chunk)) = message {
            let bytes: usize = chunk.pairs.iter().map(|(key, value)| key.len() + value.len()).sum();
            counted.set(counted.get() + bytes);
        }
        false
    });
    cluster.heal(THIRD);
    // Each element is the number of bytes sent by the end of one millisecond.
    let mut sent = vec![0];
    for _ in 0..600 {
        cluster.advance(Duration::from_millis(1));
        sent.push(sent_bytes.get());
    }
    let all_bytes = 2 * PAIRS * value.len();
    assert!(*sent.last().expect("it was looked") >= all_bytes, "all of it was sent");
    let slack_bytes = 50 * BYTES_PER_MILLISECOND + 2 * value.len();
    for length in [1, 10, 50, 100, 150] {
        let most = sent.windows(length + 1).map(|window| window[length] - window[0]).max().unwrap_or(0);
        let allowed = length * BYTES_PER_MILLISECOND + slack_bytes;
        assert!(most <= allowed, "{most} bytes in {length} ms, of {allowed}");
    }
    // Only the rate limits the transfer. Nothing else takes time between the first byte and the last.
    let took = sent.iter().filter(|bytes| **bytes > 0 && **bytes < all_bytes).count();
    let least = (all_bytes - slack_bytes) / BYTES_PER_MILLISECOND;
    assert!((least..least + 60).contains(&took), "{took} ms, at least {least}");
    cluster.lose_nothing();
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.stored(THIRD, "z-639").as_deref(), Some(value.as_bytes()));
}

#[test]
fn a_log_that_is_compacted_on_request_is_not_needed_after_a_loss_of_power() {
    let mut cluster = Cluster::three_voters();
    cluster.cut(THIRD);
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    assert!(cluster.truncated(FIRST, RegionId::FIRST) < cluster.last_index(FIRST));
    for store in [FIRST, SECOND] {
        cluster.store(store).compact(RegionId::FIRST, store::Responder::new(drop));
        cluster.advance(crate::COMMIT_WAIT);
        assert_eq!(cluster.truncated(store, RegionId::FIRST), cluster.last_index(store));
    }
    cluster.sent.clear();
    cluster.heal(THIRD);
    cluster.advance(Duration::from_secs(3));
    assert!(header_count(&cluster) > 0, "the store that lagged gets a snapshot");
    cluster.lose_power(&[FIRST, SECOND], &[FIRST]);
    for store in [FIRST, THIRD] {
        assert_eq!(cluster.stored(store, "a").as_deref(), Some(b"1".as_slice()));
    }
}
