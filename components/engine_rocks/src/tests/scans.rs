//! The cost of a scan over keys that change often.

use rocksdb::{DB, IteratorMode, statistics::Ticker};

use crate::Options;

#[test]
fn a_scan_seeks_only_past_a_key_with_very_many_versions() {
    let seek_count = |mut options: rocksdb::Options| {
        options.create_if_missing(true);
        options.enable_statistics();
        let folder = tempfile::tempdir().unwrap();
        let db = DB::open(&options, folder.path()).unwrap();
        for key in 0..100_u8 {
            (0..if key == 50 { 500 } else { 40 }).for_each(|_| db.put([key], b"value").unwrap());
        }
        assert_eq!(db.iterator(IteratorMode::Start).count(), 100);
        options.get_ticker_count(Ticker::NumberOfReseeksInIteration)
    };
    assert_eq!([rocksdb::Options::default(), Options::default().kv().unwrap()].map(seek_count), [100, 1]);
}
