//! The buffers in front of the KV's memtable change nothing that a caller can see.

use std::{collections::BTreeSet, ops::ControlFlow, thread};

use engine::{KvBatch, KvEngine, KvSnapshot, mem::MemDisk};
use engine_rocks::{Options, RocksKv};
use tempfile::TempDir;
use types::Random;

/// Opens a KV whose buffers hold about a hundred small writes.
fn open(folder: &TempDir) -> RocksKv {
    RocksKv::open(folder.path(), &Options { kv_memtable_bytes: 256 << 10, ..Options::default() })
        .expect("the KV opens")
}

pub(crate) fn scan(
    snapshot: &dyn KvSnapshot,
    [start, end]: [&[u8]; 2],
    is_reverse: bool,
    limit: u64,
) -> Vec<[Vec<u8>; 2]> {
    let mut pairs = Vec::new();
    let mut visit = |key: &[u8], value: &[u8]| {
        pairs.push([key.to_vec(), value.to_vec()]);
        if pairs.len() as u64 >= limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    snapshot.scan(start, end, is_reverse, &mut visit).expect("the scan succeeds");
    pairs
}

fn random_key(random: &mut Random) -> Vec<u8> {
    (0..random.below(4)).flat_map(|_| random.below(8).to_be_bytes()).collect()
}

#[test]
fn old_and_new_snapshots_show_the_same_as_those_of_the_engine_in_memory() {
    let (folder, random) = (tempfile::tempdir().unwrap(), &mut Random::new(1));
    let (kv, (_, model)) = (open(&folder), MemDisk::new().open());
    let mut snapshots = Vec::new();
    for step in 0..20_000_u64 {
        let mut batch = KvBatch::new();
        for _ in 0..if step % 50 == 0 { 70 } else { random.below(6) } {
            match random.below(1_000) {
                0 => batch.delete_range(&[&random_key(random)], &[&random_key(random)]),
                1..300 => batch.delete(&[&random_key(random)]),
                _ => batch.put(&[&random_key(random)], &[&step.to_be_bytes()]),
            }
        }
        kv.write(&batch).unwrap();
        model.write(&batch).unwrap();
        // Towards the end of each period, snapshots keep enough buffers for writes to bypass them.
        if step % 500 == 0 {
            snapshots.clear();
            kv.flush().unwrap();
        }
        snapshots.push((kv.snapshot(), model.snapshot()));

        let (ours, expected) = &snapshots[random.place(snapshots.len())];
        let (key, end, is_reverse, limit) =
            (random_key(random), random_key(random), step % 2 == 0, random.below(99));
        assert_eq!(kv.get(&key).unwrap(), model.get(&key).unwrap(), "step {step}");
        assert_eq!(ours.get(&key).unwrap(), expected.get(&key).unwrap(), "step {step}");
        let [ours, expected] =
            [ours, expected].map(|snapshot| scan(&**snapshot, [&key, &end], is_reverse, limit));
        assert_eq!(ours, expected, "step {step}");
        if step % 10 == 0 {
            let keys = Vec::from_iter(BTreeSet::from_iter((0..=3 * limit).map(|_| random_key(random))));
            let [ours, expected] =
                [&kv, &*model].map(|kv: &dyn KvEngine| kv.get_neighbours(&keys, usize::MAX));
            assert_eq!(ours, expected[..ours.len()], "step {step}");
        }
    }
}

#[test]
fn a_walk_answers_neighbours_and_ends_where_keys_lie_far_apart_or_its_bytes_are_spent() {
    let folder = TempDir::new().unwrap();
    let (kv, key) = (open(&folder), |number: u64| number.to_be_bytes().to_vec());
    let mut batch = KvBatch::new();
    (0..2_000).step_by(2).for_each(|number| batch.put(&[&key(number)], &[&[1; 10]]));
    kv.write(&batch).and_then(|()| kv.flush()).unwrap();
    let count = |first: u64, step: u64, bytes_max| {
        kv.get_neighbours(&Vec::from_iter((0..20).map(|at| key(first + at * step))), bytes_max).len()
    };
    assert_eq!([count(0, 1, 1_000), count(0, 6, 1_000), count(1_990, 100, 1_000)], [20; 3]);
    assert_eq!([count(0, 100, 1_000), count(0, 2, 50)], [1, 5]);

    // Too many deleted rows end it too, which says nothing of the keys behind them.
    batch.clear();
    (2..1_900).step_by(2).for_each(|number| batch.delete(&[&key(number)]));
    kv.write(&batch).and_then(|()| kv.flush()).unwrap();
    let found = kv.get_neighbours(&[key(0), key(1_900)], 1_000);
    assert!(found.iter().all(Option::is_some), "{found:?}");
}

/// Writes batches that each add a key, and count the keys in a row that all of them replace, like an apply state.
fn write_counted(kv: &RocksKv, count: u64) {
    for number in (1..=count).map(u64::to_be_bytes) {
        let mut batch = KvBatch::new();
        batch.put(&[b"count"], &[&number]);
        batch.put(&[b"key", &number], &[&[0; 100]]);
        if number[7] % 128 == 0 {
            batch.delete_range(&[b"a"], &[b"b"]);
        }
        kv.write(&batch).expect("the write succeeds");
    }
}

/// Checks that the count fits the last key, and returns it.
fn checked_count(snapshot: &dyn KvSnapshot) -> u64 {
    let count = snapshot.get(b"count").expect("the read succeeds");
    let last = scan(snapshot, [b"key", b""], true, 1);
    assert_eq!(count.as_deref(), last.first().map(|[key, _]| &key[3..]));
    count.map_or(0, |count| u64::from_be_bytes(std::array::from_fn(|at| count[at])))
}

#[test]
fn a_reader_beside_a_writer_sees_whole_batches_and_never_goes_back() {
    let folder = tempfile::tempdir().unwrap();
    let kv = open(&folder);
    thread::scope(|scope| {
        let (writer, mut seen) = (scope.spawn(|| write_counted(&kv, 50_000)), 0);
        while !writer.is_finished() {
            let count = checked_count(&*kv.snapshot());
            assert!(count >= std::mem::replace(&mut seen, count));
        }
    });
    assert_eq!(checked_count(&*kv.snapshot()), 50_000);
}

#[test]
fn flushes_that_rocksdb_begins_by_itself_hold_a_prefix_of_the_batches() {
    let folder = tempfile::tempdir().unwrap();
    write_counted(&open(&folder), 20_000);

    let snapshot = open(&folder).snapshot();
    let count = checked_count(&*snapshot);
    assert!((1..20_000).contains(&count), "{count} batches have survived");
    assert_eq!(scan(&*snapshot, [b"key", b""], false, u64::MAX).len() as u64, count);
}

#[test]
fn flushes_that_rocksdb_begins_by_itself_leave_that_of_the_store_due() {
    let folder = tempfile::tempdir().unwrap();
    let kv = open(&folder);
    write_counted(&kv, 20_000);
    assert!(kv.unflushed_bytes() >= 20_000 * 100);
    assert!(kv.flush_room_bytes() < kv.unflushed_bytes());
}

#[test]
fn a_scan_for_sizes_has_every_key_and_no_value_of_a_blob_file() {
    let (folder, large) = (TempDir::new().unwrap(), vec![7; 2_000]);
    let (kv, mut batch) = (open(&folder), KvBatch::new());
    for (key, value) in [(b"a", &b"small"[..]), (b"b", &large), (b"c", &large), (b"e", &large)] {
        batch.put(&[key], &[value]);
    }
    kv.write(&batch).and_then(|()| kv.flush()).unwrap();
    batch.clear();
    batch.delete(&[b"c"]);
    batch.put(&[b"d"], &[&large]);
    kv.write(&batch).unwrap();
    let snapshot = kv.size_snapshot();
    let lens = scan(&*snapshot, [b"a", b"e"], false, 9).into_iter().map(|[key, value]| (key[0], value.len()));
    assert_eq!(Vec::from_iter(lens), [(b'a', 5), (b'b', 0), (b'd', 2_000)]);
    assert_eq!(snapshot.get(b"b").unwrap().as_deref(), Some(&large[..]));
}

#[test]
fn a_scan_of_keys_shows_its_snapshot_and_reads_no_blob_if_it_begins_before_the_next_write() {
    let (folder, large) = (TempDir::new().unwrap(), vec![7; 2_000]);
    let kv = open(&folder);
    let write = |keys: &[u8]| {
        let mut batch = KvBatch::new();
        keys.iter().for_each(|key| batch.put(&[&[*key]], &[&large]));
        kv.write(&batch).and_then(|()| kv.flush()).unwrap();
    };
    write(b"abce");
    let (early, late) = (kv.snapshot(), kv.snapshot());
    let lens = |snapshot: &dyn KvSnapshot, is_reverse| {
        let mut lens = Vec::new();
        let mut visit = |key: &[u8], value: &[u8]| {
            lens.push((key[0], value.len()));
            std::ops::ControlFlow::Continue(())
        };
        snapshot.scan_keys(b"b", b"e", is_reverse, &mut visit).map(|()| lens).unwrap()
    };
    assert_eq!(lens(&*early, false), [(b'b', 0), (b'c', 0)]);
    write(b"d");
    assert_eq!(lens(&*early, true), [(b'c', 0), (b'b', 0)]);
    assert_eq!(lens(&*late, false), [(b'b', 2_000), (b'c', 2_000)]);
}
