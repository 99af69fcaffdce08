//! The removal of corrupt files: readable pairs stay as they are, and no older value returns.
#![allow(clippy::unwrap_used, reason = "a test fails where it unwraps")]

use std::{
    collections::BTreeMap,
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use engine::{KvBatch, KvEngine};
use engine_rocks::{BlockCache, Options, RocksKv, Salvage, Suspects};
use rocksdb::{CompactOptions, DB};

use crate::deletions::eventually;

const KEY_COUNT: u32 = 3_000;

/// The levels of the tables, the oldest first.
const LEVELS: [i32; 4] = [6, 1, 0, 0];

type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;

fn key(number: u32) -> Vec<u8> {
    format!("u{number:05}").into_bytes()
}

/// Returns options under which the tables stay in their levels.
fn options() -> Options {
    let variant = "level_compaction_dynamic_level_bytes=false".to_owned();
    Options { block_cache: BlockCache::new(1 << 20), variant, ..Options::default() }
}

/// Writes a table to each level. Each replaces or deletes some pairs of those below. Returns the pairs and the files.
fn fill(path: &Path, has_blobs: bool) -> (Pairs, Vec<PathBuf>) {
    let mut rocks = rocksdb::Options::default();
    rocks.create_if_missing(true);
    rocks.set_disable_auto_compactions(true);
    rocks.set_level_compaction_dynamic_level_bytes(false);
    rocks.set_enable_blob_files(has_blobs);
    let (db, mut pairs) = (DB::open(&rocks, path).unwrap(), Pairs::new());
    for (round, level) in (1..).zip(LEVELS) {
        for number in (0..KEY_COUNT).filter(|number| number % round == 0) {
            let value = (0..16)
                .flat_map(|at| (number * 16 + at + (round << 20)).wrapping_mul(0x9e37_79b9).to_le_bytes());
            match number % 7 == round {
                true => db.delete(key(number)).map(|()| drop(pairs.remove(&key(number)))),
                false => db.put(key(number), pairs.entry(key(number)).insert_entry(value.collect()).get()),
            }
            .unwrap();
        }
        db.flush().unwrap();
        if level == 6 {
            let mut down = CompactOptions::default();
            down.set_change_level(true);
            down.set_target_level(level);
            db.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &down);
        } else if level > 0 {
            // Level 0 is compacted by itself, to the first level below it.
            db.set_options(&[
                ("level0_file_num_compaction_trigger", "1"),
                ("disable_auto_compactions", "false"),
            ])
            .unwrap();
            db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
            db.set_options(&[("disable_auto_compactions", "true")]).unwrap();
        }
    }
    let mut tables = db.live_files().unwrap();
    tables.sort_by_key(|table| (-table.level, table.name.clone()));
    assert_eq!(Vec::from_iter(tables.iter().map(|table| table.level)), LEVELS);
    (pairs, tables.iter().map(|table| path.join(&table.name[1..])).collect())
}

fn flip(path: &Path, percent: u64) {
    let (file, mut byte) = (File::options().read(true).write(true).open(path).unwrap(), [0]);
    let place = (file.metadata().unwrap().len() - 1) * percent / 100;
    file.read_exact_at(&mut byte, place).unwrap();
    file.write_all_at(&[byte[0] ^ 4], place).unwrap();
}

/// Finds the corruption by reads, and removes it. Returns the number of lost keys.
fn salvage(path: &Path, mut pairs: Pairs) -> usize {
    let (kv, mut suspects) = (RocksKv::open(path, &options()).unwrap(), Suspects::default());
    let errors = (0..KEY_COUNT).filter_map(|number| kv.get(&key(number)).err());
    errors.for_each(|error| suspects.add(path, &error.to_string()));
    assert_ne!(suspects, Suspects::default());
    drop(kv);

    let mut salvage = Salvage::open(path, &options(), suspects).unwrap();
    let borders: Vec<_> = (0..KEY_COUNT).step_by(500).map(key).collect();
    let (gaps, count) = (salvage.find_gaps(&borders).unwrap().to_vec(), pairs.len());
    salvage.finish().unwrap();
    pairs.retain(|key, _| !gaps.iter().any(|(start, end)| start <= key && key < end));

    let kv = RocksKv::open(path, &options()).unwrap();
    for key in (0..KEY_COUNT).map(key) {
        assert_eq!(
            kv.get(&key).unwrap().as_deref(),
            pairs.get(&key).map(Vec::as_slice),
            "{}",
            key.escape_ascii()
        );
    }
    let mut batch = KvBatch::new();
    batch.put(&[b"new"], &[b"value"]);
    kv.write(&batch).and_then(|()| kv.flush()).unwrap();
    drop(kv);
    // A compaction of everything reads every block and blob that is left.
    let mut rocks = rocksdb::Options::default();
    rocks.set_enable_blob_files(true);
    rocks.set_enable_blob_gc(true);
    rocks.set_blob_gc_age_cutoff(1.0);
    let (db, mut all) = (DB::open(&rocks, path).unwrap(), CompactOptions::default());
    all.set_bottommost_level_compaction(rocksdb::BottommostLevelCompaction::Force);
    db.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &all);
    db.put("still", "writable").unwrap();
    count - pairs.len()
}

#[test]
fn a_bad_block_of_any_level_costs_the_keys_around_it() {
    for (at, percent) in (0..LEVELS.len()).flat_map(|at| [(at, 0), (at, 40), (at, 85)]) {
        let folder = tempfile::tempdir().unwrap();
        let (pairs, tables) = fill(folder.path(), false);
        flip(&tables[at], percent);
        let lost_count = salvage(folder.path(), pairs);
        assert!((1..600).contains(&lost_count), "level {}, at {percent} %: {lost_count} keys", LEVELS[at]);
        assert!(!tables[at].exists());
    }
}

#[test]
fn bad_blocks_in_all_levels_go_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let (pairs, tables) = fill(folder.path(), false);
    tables.iter().zip([10, 30, 50, 70]).for_each(|(table, percent)| flip(table, percent));
    assert!((4..1_500).contains(&salvage(folder.path(), pairs)));
}

#[test]
fn a_bad_blob_costs_its_key() {
    let folder = tempfile::tempdir().unwrap();
    let (pairs, _) = fill(folder.path(), true);
    let files = fs::read_dir(folder.path()).unwrap().map(|file| file.unwrap().path());
    flip(&files.filter(|path| path.extension().is_some_and(|ending| ending == "blob")).max().unwrap(), 50);
    assert_eq!(salvage(folder.path(), pairs), 1);
}

#[test]
fn no_table_refers_to_a_bad_blob_that_a_newer_write_hides() {
    // Key 2 is deleted further up, and key 12 is replaced.
    for (number, has_bad_table) in [(2, false), (12, false), (12, true)] {
        let (folder, mut suspects) = (tempfile::tempdir().unwrap(), Suspects::default());
        let (path, (pairs, tables)) = (folder.path(), fill(folder.path(), true));
        let files = fs::read_dir(path).unwrap().map(|file| file.unwrap().path());
        let oldest = files.filter(|path| path.extension().is_some_and(|it| it == "blob")).min().unwrap();
        let mut bytes = fs::read(&oldest).unwrap();
        let at = bytes.windows(6).position(|it| it == key(number)).unwrap();
        bytes[at + 10] ^= 4;
        fs::write(&oldest, bytes).unwrap();
        if has_bad_table {
            suspects.add(path, &format!("Corruption: in {}", tables[3].display()));
        }
        // The collection compacts the table that refers to the oldest file, without those above it.
        let collect = || {
            let forced = ";enable_blob_files=true;blob_garbage_collection_age_cutoff=0.5;\
                          blob_garbage_collection_force_threshold=0";
            RocksKv::open(path, &Options { variant: options().variant + forced, ..options() }).unwrap()
        };
        let kv = collect();
        eventually("the failed compaction to be reported", || kv.inspect().is_err());
        suspects.add(path, &kv.inspect().unwrap_err().to_string());
        drop(kv);

        let mut salvage = Salvage::open(path, &options(), suspects).unwrap();
        assert!(salvage.find_gaps(&[]).unwrap().is_empty());
        salvage.finish().unwrap();
        let kv = collect();
        eventually("the collection of the file", || kv.inspect().map(|_| !oldest.exists()).unwrap());
        for key in (0..KEY_COUNT).map(key) {
            assert_eq!(kv.get(&key).unwrap().as_deref(), pairs.get(&key).map(Vec::as_slice));
        }
    }
}

#[test]
fn the_repair_of_a_small_table_that_spans_all_keys_writes_about_its_size() {
    let folder = tempfile::tempdir().unwrap();
    let (_, tables) = fill(folder.path(), false);
    let (newest, mut suspects) = (&tables[3], Suspects::default());
    let size_bytes = newest.metadata().unwrap().len();
    flip(newest, 40);
    suspects.add(folder.path(), &format!("Corruption: in {}", newest.display()));
    let mut salvage = Salvage::open(folder.path(), &options(), suspects).unwrap();
    assert_eq!(salvage.find_gaps(&[]).unwrap().len(), 1);
    salvage.finish().unwrap();
    let paths = fs::read_dir(folder.path()).unwrap().map(|file| file.unwrap().path());
    let new = paths.filter(|path| path.extension().is_some_and(|it| it == "sst") && !tables.contains(path));
    let written_bytes: u64 = new.map(|path| path.metadata().unwrap().len()).sum();
    assert!((1..size_bytes).contains(&written_bytes), "{written_bytes} bytes for {size_bytes}");
}

#[test]
fn the_reader_of_files_finds_corruption_that_the_cache_hides() {
    let folder = tempfile::tempdir().unwrap();
    let (_, tables) = fill(folder.path(), false);
    let kv = RocksKv::open(folder.path(), &Options { block_cache: BlockCache::new(64 << 20), ..options() })
        .unwrap();
    let read_all = || (0..KEY_COUNT).all(|number| kv.get(&key(number)).is_ok());
    let verify = |bytes_max| kv.file_reader().unwrap().verify(b"u", b"v", bytes_max);
    assert!(read_all());
    assert!(verify(1).unwrap() > Some(key(0)) && verify(usize::MAX).unwrap().is_none());
    flip(&tables[3], 40);
    assert!(read_all());
    assert!(verify(usize::MAX).unwrap_err().to_string().contains("checksum mismatch"));
}
