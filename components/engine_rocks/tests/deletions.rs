//! Reads do not pay for deleted keys or for the disk unless they may wait, and the means to that end change no answer.
#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the engine's threads go by the clock"
)]

use std::{
    ops::{ControlFlow, Range},
    thread,
    time::{Duration, Instant},
};

use engine::{Error, KvBatch, KvEngine, KvSnapshot, mem::MemDisk};
use engine_rocks::{BlockCache, Options, RocksKv};
use tempfile::TempDir;
use types::Random;

use crate::buffers::scan;

const END: u64 = u64::MAX;

fn open(folder: &TempDir) -> RocksKv {
    RocksKv::open(folder.path(), &Options { kv_memtable_bytes: 1 << 20, ..Options::default() })
        .expect("the KV opens")
}

pub(crate) fn key(number: u64) -> [u8; 8] {
    number.to_be_bytes()
}

/// Puts these keys with a value, or deletes them.
fn batch_of(numbers: Range<u64>, value: Option<&[u8]>) -> KvBatch {
    let mut batch = KvBatch::new();
    for number in numbers {
        match value {
            Some(value) => batch.put(&[&key(number)], &[value]),
            None => batch.delete(&[&key(number)]),
        }
    }
    batch
}

pub(crate) fn range_deletion(numbers: Range<u64>) -> KvBatch {
    let mut batch = KvBatch::new();
    batch.delete_range(&[&key(numbers.start)], &[&key(numbers.end)]);
    batch
}

/// Returns the first key, or the last one, unless that needs the disk or many steps.
fn peek(snapshot: &dyn KvSnapshot, is_reverse: bool) -> engine::Result<Option<Vec<u8>>> {
    let mut found = None;
    snapshot.without_waiting().scan(&key(0), &key(END), is_reverse, &mut |key, _| {
        found = Some(key.to_vec());
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// Waits for something that a thread of the engine brings about.
#[track_caller]
pub(crate) fn eventually(what: &str, mut is_reached: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !is_reached() {
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        thread::sleep(Duration::from_millis(2));
    }
}

#[test]
fn the_end_of_a_queue_is_found_in_few_steps_once_a_scan_has_met_its_tombstones() {
    for is_reverse in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let kv = open(&folder);
        kv.write(&batch_of(0..10_000, Some(b"job"))).unwrap();
        for round in 1..5 {
            let (taken, next) = if is_reverse {
                (10_000 - round * 2_000..10_000, 9_999 - round * 2_000)
            } else {
                (0..round * 2_000, round * 2_000)
            };
            kv.write(&batch_of(taken, None)).unwrap();
            // In later rounds a report of the round before may still wait, and find the new tombstones first.
            assert!(round > 1 || matches!(peek(&*kv.snapshot(), is_reverse), Err(Error::WouldWait)));
            assert_eq!(scan(&*kv.snapshot(), [&key(0), &key(END)], is_reverse, 1)[0][0], key(next));
            eventually("a short scan", || {
                peek(&*kv.snapshot(), is_reverse).is_ok_and(|found| found == Some(key(next).to_vec()))
            });
        }
        let returned = if is_reverse { 9_000 } else { 1_000 };
        kv.write(&batch_of(returned..returned + 1, Some(b"again"))).unwrap();
        assert_eq!(scan(&*kv.snapshot(), [&key(0), &key(END)], is_reverse, 1)[0][0], key(returned));
    }
}

#[test]
fn a_job_that_always_deletes_from_the_first_key_on_leaves_scans_short() {
    let folder = tempfile::tempdir().unwrap();
    let kv = open(&folder);
    kv.write(&batch_of(0..10, Some(b"line"))).unwrap();
    for step in 1..3_000 {
        kv.write(&batch_of(step * 10..step * 10 + 10, Some(b"line"))).unwrap();
        kv.write(&range_deletion(0..step * 10)).unwrap();
        // After a flush, a first read fills the cache.
        let snapshot = kv.snapshot();
        scan(&*snapshot, [&key(0), &key(END)], false, 1);
        assert_eq!(peek(&*snapshot, false).unwrap(), Some(key(step * 10).to_vec()), "step {step}");
    }
}

#[test]
fn a_get_that_may_not_wait_fails_until_the_cache_has_its_block() {
    let folder = tempfile::tempdir().unwrap();
    let options = Options { block_cache: BlockCache::new(64 << 20), ..Options::default() };
    let kv = RocksKv::open(folder.path(), &options).unwrap();
    kv.write(&batch_of(0..10_000, Some(&[7; 100]))).unwrap();
    let get = |number| kv.snapshot().without_waiting().get(&key(number));
    assert!(get(5_000).unwrap().is_some(), "it is in memory");
    kv.flush().unwrap();
    assert!(matches!(get(5_000), Err(Error::WouldWait)));
    assert!(kv.snapshot().get(&key(5_000)).unwrap().is_some());
    assert!(get(5_000).unwrap().is_some());
}

/// Long runs of puts and deletions let the engine note empty ranges, into which later puts and files fall.
#[test]
fn scans_over_ranges_that_were_empty_show_the_same_as_those_of_the_engine_in_memory() {
    let (folder, random) = (tempfile::tempdir().unwrap(), &mut Random::new(1));
    let (kv, (_, model)) = (open(&folder), MemDisk::new().open());
    let (mut snapshots, mut short_count) = (Vec::new(), 0);
    for step in 0..4_000_u64 {
        let start = random.below(3_000);
        let run = start..start + random.below(900);
        let value = step.to_be_bytes();
        let mut batch = match random.below(10) {
            0 | 1 => batch_of(run, Some(&value)),
            2..=4 => batch_of(run, None),
            5 => range_deletion(run),
            _ => batch_of(start..start + 1, Some(&value)),
        };
        match random.below(8) {
            0 => batch.put(&[&key(start + random.below(99))], &[b"behind"]),
            1 => batch.delete_range(&[&key(start + 1)], &[&key(start + random.below(400))]),
            _ => {}
        }
        for engine in [&kv as &dyn KvEngine, &*model] {
            engine.write(&batch).unwrap();
            if step % 200 == 199 {
                engine.stage_create("file").unwrap();
                engine.stage_append("file", &[(key(start + 50).to_vec().into(), "ingested".into())]).unwrap();
                engine.stage_sync("file").unwrap();
                engine.ingest(&["file".to_owned()]).unwrap();
                engine.stage_delete("file").unwrap();
            }
        }
        snapshots.truncate(7);
        snapshots.insert(0, (kv.snapshot(), model.snapshot()));
        for at in [0, random.place(snapshots.len())] {
            let (ours, expected) = &snapshots[at];
            let (bounds, is_reverse) =
                ([random.below(2_000), 1_500 + random.below(2_500)].map(key), random.below(2) == 0);
            let limit = 1 + random.below(40);
            let [found, wanted] = [ours, expected]
                .map(|snapshot| scan(&**snapshot, [&bounds[0], &bounds[1]], is_reverse, limit));
            assert_eq!(found, wanted, "step {step}");
            if let Ok(first) = peek(&**ours, is_reverse) {
                assert_eq!(first, peek(&**expected, is_reverse).unwrap(), "step {step}");
                short_count += 1;
            }
        }
    }
    assert!(short_count > 0);
}

/// The writer keeps exactly one pair, and moves it over keys that it has deleted before.
#[test]
fn a_reader_beside_a_writer_never_leaps_over_a_pair() {
    let folder = tempfile::tempdir().unwrap();
    let kv = open(&folder);
    kv.write(&batch_of(1..2_000, None)).unwrap();
    kv.write(&batch_of(0..1, Some(b"token"))).unwrap();
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let (random, mut at) = (&mut Random::new(2), 0);
            for step in 0..10_000 {
                let mut batch =
                    if step % 3 == 0 { range_deletion(at..at + 300) } else { batch_of(at..at + 1, None) };
                at = random.below(2_000);
                batch.put(&[&key(at)], &[b"token"]);
                kv.write(&batch).unwrap();
            }
        });
        for is_reverse in [false, true].into_iter().cycle().take_while(|_| !writer.is_finished()) {
            assert_eq!(scan(&*kv.snapshot(), [&key(0), &key(END)], is_reverse, 9).len(), 1);
        }
    });
}

#[test]
fn the_deletion_of_a_small_range_does_not_read_each_large_value() {
    let read_count = || {
        let text = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        text.lines().find_map(|line| line.strip_prefix("syscr: ")).unwrap().parse::<u64>().unwrap()
    };
    let folder = TempDir::new().unwrap();
    let kv = open(&folder);
    kv.write(&batch_of(0..101, Some(&[7; 2_000]))).and_then(|()| kv.flush()).unwrap();
    let before = read_count();
    kv.write(&range_deletion(0..100)).unwrap();
    let count = read_count() - before;
    assert!(count < 20, "all other writes have waited for {count} reads");
    assert_eq!(scan(&*kv.snapshot(), [&key(0), &key(END)], false, 9).len(), 1);
}
