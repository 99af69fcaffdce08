//! Reads of the KV's files from the device.
//!
//! A scrub must find a corrupt block even while a cache holds an intact copy, and no option keeps RocksDB from answering out
//! of its cache. So the reader opens the folder a second time, read-only and with an empty cache. Direct reads bypass the
//! kernel's cache, where the file system has them.
//!
//! **Invariant:** a file that a compaction has deleted under the reader never counts as corrupt: the reader opens the folder
//! again.

use std::path::{Path, PathBuf};

use engine::{DiskAction, Error, FileReader, Result};
use rocksdb::ReadOptions;

use crate::{Options, error, rocks::Db};

/// The most attempts at one read. Each further one follows a compaction that has deleted a file of the reader.
const ATTEMPTS_MAX: usize = 8;

pub(super) struct Uncached {
    path: PathBuf,
    db: Option<Db>,
}

impl Uncached {
    pub(super) fn new(path: &Path) -> Uncached {
        Uncached { path: path.to_owned(), db: None }
    }

    fn open(&self) -> Result<Db> {
        let mut options = Options::read_only();
        options.set_use_direct_reads(has_direct_reads(&self.path));
        Db::open_read_only(&options, &self.path).map_err(|failure| error::of(DiskAction::Open, failure))
    }

    fn read(&mut self, start_key: &[u8], end_key: &[u8], bytes_max: usize) -> Result<Option<Vec<u8>>> {
        let db = self.db.take().map_or_else(|| self.open(), Ok)?;
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(end_key);
        let (mut rows, mut size_bytes) = (self.db.insert(db).rows(options), 0);
        rows.seek_for_next(start_key);
        while let Some((key, value)) = rows.item().filter(|_| size_bytes < bytes_max) {
            size_bytes += key.len() + value.len();
            rows.step_forward();
        }
        rows.status().map_err(|failure| error::of(DiskAction::Read, failure))?;
        Ok(rows.key().map(<[u8]>::to_vec))
    }
}

impl FileReader for Uncached {
    fn verify(&mut self, start_key: &[u8], end_key: &[u8], bytes_max: usize) -> Result<Option<Vec<u8>>> {
        for _ in 0..ATTEMPTS_MAX {
            match self.read(start_key, end_key, bytes_max) {
                Err(error) if error.to_string().contains("No such file") => self.db = None,
                read => return read,
            }
        }
        Err(Error::WouldWait)
    }
}

#[cfg(target_os = "linux")]
fn has_direct_reads(folder: &Path) -> bool {
    use rustix::fs::{Mode, OFlags, open};
    open(folder.join("CURRENT"), OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty()).is_ok()
}

#[cfg(not(target_os = "linux"))]
fn has_direct_reads(_: &Path) -> bool {
    true
}
