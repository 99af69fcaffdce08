//! Engines in a process that has reached its limit of open files. This test has a process of its own, because the limit
//! applies to the whole process.
#![allow(clippy::unwrap_used, reason = "a test fails where it unwraps")]

use std::path::Path;

use engine::{Error, KvBatch, KvEngine, Result, TOO_MANY_FILES};
use engine_rocks::{BlockCache, Options, RocksKv, RocksLog};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Opens an engine with ever higher limits until it succeeds. Returns the number of failures.
fn count_failures<T>(open: impl Fn() -> Result<T>) -> usize {
    let before = getrlimit(Resource::Nofile);
    for failures in 0.. {
        setrlimit(Resource::Nofile, Rlimit { current: Some(failures + 3), ..before }).unwrap();
        let result = open();
        setrlimit(Resource::Nofile, before).unwrap();
        match result {
            Ok(_) => return usize::try_from(failures).unwrap(),
            Err(error @ Error::TooManyFiles { .. }) => assert!(error.to_string().ends_with(TOO_MANY_FILES)),
            Err(other) => panic!("{} open files: {other}", failures + 3),
        }
    }
    unreachable!("there is a limit that suffices")
}

#[test]
fn a_lack_of_open_files_is_never_called_corruption() {
    let folder = tempfile::tempdir().unwrap();
    let open_kv = |path: &Path| RocksKv::open(path, &options());
    let kv = open_kv(folder.path()).unwrap();
    for at in 0..5_u8 {
        let mut batch = KvBatch::new();
        batch.put(&[&[at]], &[&[at]]);
        kv.write(&batch).unwrap();
        kv.flush().unwrap();
    }
    drop(kv);
    assert!(count_failures(|| open_kv(folder.path())) > 5);
    let folder = tempfile::tempdir().unwrap();
    drop(RocksLog::open(folder.path(), &options()).unwrap());
    assert!(count_failures(|| RocksLog::open(folder.path(), &options())) > 5);
}

fn options() -> Options {
    Options { block_cache: BlockCache::new(1 << 20), ..Options::default() }
}
