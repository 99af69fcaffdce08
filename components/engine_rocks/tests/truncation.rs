//! Entries that are truncated soon cost no second write.

use std::fs;

use engine::{LogBatch, LogEngine, LogWrite};
use engine_rocks::{Options, RocksLog};
use types::{Chain, Entry, EntryKind, Index, RegionId, Term};

#[test]
fn entries_that_are_truncated_in_time_reach_no_table_file() {
    let folder = tempfile::tempdir().unwrap();
    let log = RocksLog::open(folder.path(), &Options { log_memtable_bytes: 1 << 20, ..Options::default() })
        .unwrap();
    for index in (1..=1_900).map(Index) {
        let payload = vec![1; 1_000].into();
        let write = LogWrite {
            region_id: RegionId(2),
            entries: vec![Entry { index, term: Term(1), kind: EntryKind::Command, payload, chain: Chain(1) }],
            previous_last_index: index.prev(),
            ..LogWrite::default()
        };
        let write = match index.0 % 600 {
            0 => LogWrite { truncate_to: Some(index), truncated_bytes: 600_000, ..write },
            _ => write,
        };
        log.write(&LogBatch { writes: vec![write], ..LogBatch::default() }, false).unwrap();
    }

    let files = fs::read_dir(folder.path()).unwrap().flatten();
    let tables = files.filter(|file| file.path().extension().is_some_and(|ending| ending == "sst"));
    let bytes: u64 = tables.flat_map(|file| file.metadata()).map(|file| file.len()).sum();
    assert!((1..10_000).contains(&bytes), "the table files have {bytes} bytes");
}
