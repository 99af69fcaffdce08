//! The space of deleted data comes back although nothing is written afterwards.

use std::{fs, ops::Range, path::PathBuf, thread};

use engine::{Error, KvBatch, KvEngine, Reclaim};
use engine_rocks::{Options, RocksKv};
use tempfile::TempDir;
use types::Random;

use crate::{
    buffers::scan,
    deletions::{eventually, key, range_deletion},
};

const PAIR_COUNT: u64 = 8_000;
const VALUE_BYTES: usize = 4_096;
/// Nine of ten keys.
const DELETED: Range<u64> = 400..7_600;

/// The sizes from which values go to blob files.
const IN_TABLES: u64 = 0;
const IN_BLOBS: u64 = 1 << 10;

fn open(folder: &TempDir, blob_bytes_min: u64) -> RocksKv {
    RocksKv::open(folder.path(), &Options { table_bytes: 8 << 20, blob_bytes_min, ..Options::default() })
        .expect("the KV opens")
}

/// Writes values that do not compress. Returns the size on disk.
fn fill(kv: &RocksKv, value_bytes: usize) -> u64 {
    let (random, mut batch) = (&mut Random::new(1), KvBatch::new());
    for number in 0..PAIR_COUNT {
        let value: Vec<u8> =
            (0..value_bytes / 8).flat_map(|_| random.below(u64::MAX).to_be_bytes()).collect();
        batch.put(&[&key(number)], &[&value]);
    }
    kv.write(&batch).expect("the write succeeds");
    kv.flush().expect("the flush succeeds");
    kv.disk_bytes()
}

#[track_caller]
fn assert_shrinks(kv: &RocksKv, peak_bytes: u64, pair_count: u64) {
    eventually("the space to come back", || kv.disk_bytes() < peak_bytes / 5);
    assert_eq!(scan(&*kv.snapshot(), [b"", b""], false, u64::MAX).len() as u64, pair_count);
}

/// Runs a test with values in tables, and with values in blob files.
fn in_both_places(test: impl Fn(&TempDir, u64) + Sync) {
    thread::scope(|scope| {
        for blob_bytes_min in [IN_TABLES, IN_BLOBS] {
            let test = &test;
            scope.spawn(move || test(&tempfile::tempdir().expect("a folder"), blob_bytes_min));
        }
    });
}

fn blob_files(folder: &TempDir) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).expect("it exists").flatten().map(|file| file.path());
    paths.filter(|path| path.extension().is_some_and(|ending| ending == "blob")).collect()
}

#[test]
fn deleted_keys_leave_the_disk_without_a_flush_by_the_caller() {
    in_both_places(|folder, blob_bytes_min| {
        let kv = open(folder, blob_bytes_min);
        let peak_bytes = fill(&kv, VALUE_BYTES);
        assert_eq!(blob_files(folder).is_empty(), blob_bytes_min == IN_TABLES);
        delete(&kv, (0..PAIR_COUNT).filter(|number| number % 10 != 0));
        assert_shrinks(&kv, peak_bytes, PAIR_COUNT / 10);
    });
}

#[test]
fn a_deleted_range_leaves_the_disk_after_a_restart_too() {
    in_both_places(|folder, blob_bytes_min| {
        let kv = open(folder, blob_bytes_min);
        let peak_bytes = fill(&kv, VALUE_BYTES);
        // The snapshot keeps this run from dropping the pairs.
        let before = kv.snapshot();
        kv.write(&range_deletion(DELETED)).unwrap();
        kv.flush().unwrap();
        assert_eq!(scan(&*before, [b"", b""], false, u64::MAX).len() as u64, PAIR_COUNT);
        drop((kv, before));
        assert_shrinks(&open(folder, blob_bytes_min), peak_bytes, PAIR_COUNT / 10);
    });
}

#[test]
fn a_file_that_fills_a_deleted_range_again_is_not_rewritten() {
    let folder = tempfile::tempdir().unwrap();
    let variant = "level0_file_num_compaction_trigger=2".to_owned();
    let options = Options { variant, blob_bytes_min: IN_TABLES, ..Options::default() };
    let kv = RocksKv::open(folder.path(), &options).unwrap();
    let peak_bytes = fill(&kv, VALUE_BYTES);
    // The second table begins RocksDB's own compaction.
    kv.write(&range_deletion(0..PAIR_COUNT)).and_then(|()| kv.flush()).unwrap();
    assert_shrinks(&kv, peak_bytes, 0);

    let pairs =
        Vec::from_iter((0..PAIR_COUNT).map(|number| (key(number).to_vec().into(), "restored".into())));
    kv.stage_create("file").and_then(|()| kv.stage_append("file", &pairs)).unwrap();
    kv.stage_sync("file").and_then(|()| kv.ingest(&["file".to_owned()])).unwrap();
    let before = kv.stats().written.compaction_bytes;
    kv.reclaim(Reclaim::All);
    eventually("the end of the pass", || !kv.stats().is_reclaiming);
    assert_eq!(kv.stats().written.compaction_bytes, before);
}

#[test]
fn files_wait_until_a_deleted_range_is_gone_and_then_enter_the_last_level() {
    in_both_places(|folder, blob_bytes_min| {
        let kv = open(folder, blob_bytes_min);
        let peak_bytes = fill(&kv, VALUE_BYTES);
        let clears = |numbers: Range<u64>| kv.clears_for_files(&key(numbers.start), &key(numbers.end));
        let before = kv.snapshot();
        // Two regions.
        kv.write(&range_deletion(0..100))
            .and_then(|()| kv.write(&range_deletion(100..2 * PAIR_COUNT)))
            .unwrap();
        assert!(!clears(0..10), "no file waits for a snapshot");
        drop(before);
        assert!(clears(0..10) || kv.disk_bytes() < peak_bytes / 5);
        assert!(!clears(3 * PAIR_COUNT..4 * PAIR_COUNT), "nothing was deleted there");
        eventually("the end of the wait", || !clears(0..10));
        assert_shrinks(&kv, peak_bytes, 0);

        for (name, numbers) in [("low", 0..100), ("high", PAIR_COUNT..2 * PAIR_COUNT)] {
            let pairs =
                Vec::from_iter(numbers.map(|number| (key(number).to_vec().into(), "restored".into())));
            kv.stage_create(name).and_then(|()| kv.stage_append(name, &pairs)).unwrap();
            kv.stage_sync(name).and_then(|()| kv.ingest(&[name.to_owned()])).unwrap();
        }
        kv.flush().unwrap();
        assert!(
            fs::read(folder.path().join("deleted-ranges")).unwrap_or_default().is_empty(),
            "no range counts as dead"
        );
        drop(kv);
        let log = fs::read_to_string(folder.path().join("LOG")).unwrap();
        assert_eq!(log.matches("ingested in L6").count(), 2);
    });
}

fn delete(kv: &RocksKv, numbers: impl Iterator<Item = u64>) {
    let mut batch = KvBatch::new();
    numbers.for_each(|number| batch.delete(&[&key(number)]));
    kv.write(&batch).expect("the write succeeds");
}

#[test]
fn deleted_keys_leave_the_disk_after_a_restart_too() {
    in_both_places(|folder, blob_bytes_min| {
        let kv = open(folder, blob_bytes_min);
        let (peak_bytes, before) = (fill(&kv, VALUE_BYTES), kv.snapshot());
        delete(&kv, DELETED);
        kv.flush().unwrap();
        drop((kv, before));
        assert_shrinks(&open(folder, blob_bytes_min), peak_bytes, PAIR_COUNT / 10);
    });
}

#[test]
fn a_few_large_values_among_many_small_ones_leave_the_disk() {
    in_both_places(|folder, blob_bytes_min| {
        let (kv, mut batch) = (open(folder, blob_bytes_min), KvBatch::new());
        (0..20 * PAIR_COUNT)
            .for_each(|number| batch.put(&[&key(number / 20), &number.to_be_bytes()], &[b"x"]));
        kv.write(&batch).unwrap();
        let peak_bytes = fill(&kv, VALUE_BYTES);
        delete(&kv, 0..PAIR_COUNT);
        assert_shrinks(&kv, peak_bytes, 20 * PAIR_COUNT);
    });
}

#[test]
fn values_that_small_ones_have_replaced_leave_the_disk() {
    in_both_places(|folder, blob_bytes_min| {
        let kv = open(folder, blob_bytes_min);
        let peak_bytes = fill(&kv, VALUE_BYTES);
        fill(&kv, 8);
        assert_shrinks(&kv, peak_bytes, PAIR_COUNT);
    });
}

#[test]
fn deletions_count_although_rocksdb_flushes_them_by_itself() {
    let folder = tempfile::tempdir().unwrap();
    let kv =
        RocksKv::open(folder.path(), &Options { kv_memtable_bytes: 4 << 20, ..Options::default() }).unwrap();
    let peak_bytes = fill(&kv, VALUE_BYTES);
    delete(&kv, DELETED);
    for number in 0..16 {
        let mut batch = KvBatch::new();
        batch.put(&[&key(PAIR_COUNT + number)], &[&vec![0; 1 << 20]]);
        kv.write(&batch).unwrap();
    }
    assert_shrinks(&kv, peak_bytes, PAIR_COUNT / 10 + 16);
}

#[test]
fn large_values_that_no_sample_has_leave_a_full_disk() {
    for is_range in [false, true] {
        let (folder, mut batch) = (tempfile::tempdir().unwrap(), KvBatch::new());
        let (kv, count) = (open(&folder, IN_BLOBS), if is_range { 700 } else { 4 });
        (1_000..100_000).for_each(|number| batch.put(&[&key(number)], &[b"x"]));
        let random = &mut Random::new(1);
        for number in 0..count {
            let value: Vec<u8> = (0..(2 << 20) / count).flat_map(|_| random.draw().to_be_bytes()).collect();
            batch.put(&[&key(number)], &[&value]);
        }
        kv.write(&batch).and_then(|()| kv.flush()).unwrap();
        match is_range {
            true => kv.write(&range_deletion(0..count)).unwrap(),
            false => delete(&kv, (0..count).chain(100_000..200_000)),
        }
        eventually("the space to come back", || {
            kv.reclaim(Reclaim::Urgent);
            kv.disk_bytes() < 4 << 20
        });
    }
}

#[test]
fn a_deleted_range_leaves_the_disk_after_a_snapshot_that_outlasts_a_pass() {
    let folder = tempfile::tempdir().unwrap();
    let kv = open(&folder, IN_TABLES);
    let (peak_bytes, pin) = (fill(&kv, VALUE_BYTES), kv.snapshot());
    kv.write(&range_deletion(DELETED)).unwrap();
    kv.reclaim(Reclaim::All);
    while kv.stats().is_reclaiming {
        thread::park_timeout(std::time::Duration::from_millis(100));
    }
    drop(pin);
    assert_shrinks(&kv, peak_bytes, PAIR_COUNT / 10);
}

#[test]
fn overwritten_values_leave_a_full_disk() {
    in_both_places(|folder, blob_bytes_min| {
        let kv = open(folder, blob_bytes_min);
        let live_bytes = fill(&kv, VALUE_BYTES);
        fill(&kv, VALUE_BYTES);
        eventually("the space to come back", || {
            kv.reclaim(Reclaim::Urgent);
            kv.disk_bytes() < live_bytes / 5 * 6
        });
    });
}

#[test]
fn replaced_values_leave_the_disk_on_request() {
    in_both_places(|folder, blob_bytes_min| {
        let kv = open(folder, blob_bytes_min);
        let peak_bytes = fill(&kv, VALUE_BYTES);
        assert!(fill(&kv, 8) > peak_bytes);
        kv.reclaim(Reclaim::All);
        eventually("the end", || !kv.stats().is_reclaiming);
        assert!(!kv.stats().lacked_room);
        assert_shrinks(&kv, peak_bytes, PAIR_COUNT);
    });
}

#[test]
fn a_lost_blob_file_is_found_and_its_values_fail() {
    let folder = tempfile::tempdir().unwrap();
    let kv = open(&folder, IN_BLOBS);
    fill(&kv, VALUE_BYTES);
    assert!(matches!(kv.snapshot().without_waiting().get(&key(7)), Err(Error::WouldWait)));
    kv.inspect().unwrap();
    blob_files(&folder).iter().for_each(|path| fs::remove_file(path).unwrap());
    assert!(kv.inspect().unwrap_err().to_string().contains("*.blob was deleted"));
    assert!(kv.get(&key(7)).is_err());
}
