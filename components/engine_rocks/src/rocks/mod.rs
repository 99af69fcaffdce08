//! All calls of RocksDB that can fail. No other module holds a handle of RocksDB.
//!
//! Each such function has `#[track_caller]` and a name that nothing else in the crate has. A test (`src/tests/faults.rs`) finds
//! their callers in the source by these names, and makes each of them fail.

mod calls;
mod keys;
mod rows;
mod settings;

use std::{
    path::{Path, PathBuf},
    sync::OnceLock,
};

use parking_lot::Mutex;
use rocksdb::{
    CStrLike, CompactOptions, DB, DBPinnableSlice, Env, ErrorKind, FlushOptions, IngestExternalFileOptions,
    LiveFile, Options, Range, ReadOptions, Snapshot, SstFileWriter, WaitForCompactOptions, WriteBatch,
    WriteOptions, properties,
};

pub(crate) use self::{calls::RocksError, keys::KeyScan, rows::Rows, settings::Override};
use self::{
    calls::{Calls, NO_SPACE},
    settings::Settings,
};

type Result<T> = std::result::Result<T, RocksError>;

/// An open database.
pub(crate) struct Db {
    raw: DB,
    calls: Calls,
    settings: Mutex<Settings>,
}

/// The state of a database at one moment.
pub(crate) struct DbSnapshot<'a> {
    raw: Snapshot<'a>,
    db: &'a Db,
    /// The first scan of keys takes it.
    twin: OnceLock<Option<keys::Twin>>,
}

/// The writer of a table file outside a database.
pub(crate) struct TableWriter<'a> {
    raw: SstFileWriter<'a>,
    calls: Calls,
}

impl Db {
    #[track_caller]
    pub(crate) fn open_writable(options: &Options, path: &Path) -> Result<Db> {
        Calls::new().make(|| DB::open(options, path)).map(Db::new)
    }

    #[track_caller]
    pub(crate) fn open_read_only(options: &Options, path: &Path) -> Result<Db> {
        Calls::new().make(|| DB::open_for_read_only(options, path, false)).map(Db::new)
    }

    fn new(raw: DB) -> Db {
        Db { raw, calls: Calls::new(), settings: Mutex::default() }
    }

    #[track_caller]
    pub(crate) fn read_value(
        &self,
        key: &[u8],
        options: &ReadOptions,
    ) -> Result<Option<DBPinnableSlice<'_>>> {
        self.calls.make(|| self.raw.get_pinned_opt(key, options))
    }

    #[track_caller]
    pub(crate) fn write_rows(&self, rows: WriteBatch, options: &WriteOptions) -> Result<()> {
        self.calls.make(|| self.raw.write_opt(rows, options))
    }

    #[track_caller]
    pub(crate) fn sync_wal(&self) -> Result<()> {
        self.calls.make(|| self.raw.flush_wal(true))
    }

    #[track_caller]
    pub(crate) fn flush_memtable(&self) -> Result<()> {
        self.calls.make(|| self.raw.flush())
    }

    #[track_caller]
    pub(crate) fn begin_flush(&self) -> Result<()> {
        let mut options = FlushOptions::default();
        options.set_wait(false);
        self.calls.make(|| self.raw.flush_opt(&options))
    }

    #[track_caller]
    pub(crate) fn ingest_tables(
        &self,
        options: &IngestExternalFileOptions,
        paths: Vec<PathBuf>,
    ) -> Result<()> {
        self.calls.make(|| self.raw.ingest_external_file_opts(options, paths))
    }

    /// Compacts the keys from `first` to `last`, both included, down to the last level.
    #[track_caller]
    pub(crate) fn compact_keys(
        &self,
        first: &[u8],
        last: Option<&[u8]>,
        options: &CompactOptions,
    ) -> Result<()> {
        self.calls.make(|| {
            // RocksDB's C API drops the status of the compaction.
            let error_count = self.property(properties::BACKGROUND_ERRORS);
            self.raw.compact_range_opt(Some(first), last, options);
            match self.background_status() {
                Err(failure) if !failure.is_disk_full() => Err(failure),
                _ if self.property(properties::BACKGROUND_ERRORS) == error_count => Ok(()),
                // RocksDB clears no other error by itself.
                _ => Err(RocksError::io(NO_SPACE)),
            }
        })
    }

    /// Fails if a flush or a compaction has failed, and RocksDB has not recovered from that.
    #[track_caller]
    pub(crate) fn check_background(&self) -> Result<()> {
        self.calls.make(|| self.background_status())
    }

    fn background_status(&self) -> Result<()> {
        // The wait returns such an error at once. Its shortest timeout is one microsecond.
        let mut options = WaitForCompactOptions::default();
        options.set_timeout(1);
        match self.raw.wait_for_compact(&options) {
            Err(failure) if failure.kind() != ErrorKind::TimedOut => Err(failure.into()),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

/// The calls that no state of the disk makes fail.
impl Db {
    pub(crate) fn rows(&self, options: ReadOptions) -> Rows<'_> {
        Rows::new(self.raw.raw_iterator_opt(options), &self.calls)
    }

    pub(crate) fn snapshot(&self) -> DbSnapshot<'_> {
        DbSnapshot { raw: self.raw.snapshot(), db: self, twin: OnceLock::new() }
    }

    pub(crate) fn property(&self, name: impl CStrLike) -> u64 {
        self.raw.property_int_value(name).ok().flatten().expect("RocksDB has a number of this name")
    }

    /// Returns a line for each table.
    pub(crate) fn describe_tables(&self) -> String {
        self.raw.property_value(properties::SSTABLES).ok().flatten().expect("RocksDB prints keys in hex")
    }

    pub(crate) fn live_files(&self) -> Vec<LiveFile> {
        self.raw.live_files().expect("RocksDB's C API always returns a list")
    }

    pub(crate) fn latest_sequence_number(&self) -> u64 {
        self.raw.latest_sequence_number()
    }

    pub(crate) fn path(&self) -> &Path {
        self.raw.path()
    }

    pub(crate) fn cancel_background_work(&self) {
        self.raw.cancel_all_background_work(false);
    }

    /// Returns the bytes of each range in tables. It may read their indexes, and guesses where it cannot.
    pub(crate) fn approximate_sizes(&self, ranges: &[Range<'_>]) -> Vec<u64> {
        self.raw.get_approximate_sizes(ranges)
    }
}

impl DbSnapshot<'_> {
    #[track_caller]
    pub(crate) fn read_value(&self, key: &[u8], options: ReadOptions) -> Result<Option<DBPinnableSlice<'_>>> {
        self.db.calls.make(|| self.raw.get_pinned_opt(key, options))
    }

    pub(crate) fn rows(&self, options: ReadOptions) -> Rows<'_> {
        Rows::new(self.raw.raw_iterator_opt(options), &self.db.calls)
    }
}

impl<'a> TableWriter<'a> {
    #[track_caller]
    pub(crate) fn create_table(options: &'a Options, path: &Path) -> Result<TableWriter<'a>> {
        let (raw, calls) = (SstFileWriter::create(options), Calls::new());
        calls.make(|| raw.open(path))?;
        Ok(TableWriter { raw, calls })
    }

    #[track_caller]
    pub(crate) fn put_pair(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.calls.make(|| self.raw.put(key, value))
    }

    #[track_caller]
    pub(crate) fn finish_table(&mut self) -> Result<()> {
        self.calls.make(|| self.raw.finish())
    }

    pub(crate) fn file_size(&self) -> u64 {
        self.raw.file_size()
    }
}

/// Returns `options` with the changes that a text names in RocksDB's own words.
#[track_caller]
pub(crate) fn parse_options(mut options: Options, text: &str) -> Result<Options> {
    Calls::new().make(|| options.get_options_from_string(text))
}

/// Sets the numbers of RocksDB's threads in this process.
#[track_caller]
pub(crate) fn size_thread_pools(flush_count: i32, compaction_count: i32) -> Result<()> {
    let mut threads = Calls::new().make(Env::new)?;
    threads.set_high_priority_background_threads(flush_count);
    threads.set_low_priority_background_threads(compaction_count);
    Ok(())
}
