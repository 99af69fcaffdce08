//! A writer that is faster than the compactions.

use engine::{KvBatch, KvEngine};
use engine_rocks::{Options, RocksKv, find_stall};
use script::by_tier;
use types::Random;

#[test]
fn an_eager_writer_is_slowed_and_never_meets_a_stall_of_rocksdb() {
    let (folder, mut random) = (tempfile::tempdir().unwrap(), Random::new(1));
    // Only compactions use the slow compression.
    let variant = "compression_per_level=kNoCompression:kZSTD;compression_opts={level=19}".to_owned();
    let options = Options { table_bytes: 1 << 20, kv_memtable_bytes: 2 << 20, variant, ..Options::default() };
    let kv = RocksKv::open(folder.path(), &options).unwrap();
    let (batch_count, mut slowed_count) = (by_tier(1_600, 3_200), 0);
    for at in 0..20 * batch_count {
        // On a busy machine the writer may get so little CPU time that compactions keep up for a while.
        if at >= batch_count && slowed_count > 0 {
            break;
        }
        let mut batch = KvBatch::new();
        for _ in 0..64 {
            let value: Vec<u8> = (0..125).flat_map(|_| random.draw().to_be_bytes()).collect();
            batch.put(&[&random.below(4_000).to_be_bytes()], &[&value]);
        }
        kv.write(&batch).unwrap();
        slowed_count += usize::from(kv.batch_bytes_max().is_some());
    }
    let written = kv.stats().written;
    drop(kv);
    assert_eq!(find_stall(folder.path()).unwrap(), None);
    assert!(
        slowed_count > 0 && written.flush_bytes > 50 << 20 && written.compaction_bytes > 0,
        "{written:?}"
    );
}

#[test]
fn memtables_that_were_sealed_early_slow_writers_like_full_ones() {
    let folder = tempfile::tempdir().unwrap();
    // RocksDB seals each memtable at a quarter of its size, as an early flush would, and flushes none of the first two.
    let variant = "write_buffer_size=1048576;min_write_buffer_number_to_merge=3".to_owned();
    let options = Options { kv_memtable_bytes: 4 << 20, variant, ..Options::default() };
    let kv = RocksKv::open(folder.path(), &options).unwrap();
    let is_slowed_after = |key: u32| {
        let mut batch = KvBatch::new();
        batch.put(&[&key.to_be_bytes()], &[&[7; 16 << 10]]);
        kv.write(&batch).unwrap();
        kv.batch_bytes_max().is_some()
    };
    // A memtable takes about 64 values.
    let first = (0..192).position(is_slowed_after);
    assert!(first.is_some_and(|key| key >= 120), "{first:?}");
}
