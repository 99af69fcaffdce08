//! A scan that reads no blob file. The crate `rocksdb` lacks that option, so this module calls RocksDB's C API.
#![allow(unsafe_code, reason = "`allow_unprepared_value` has no safe interface")]

use std::{ffi::c_char, ptr, slice};

use engine::Visit;
use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr, ReadTier};

use super::{Db, DbSnapshot};

/// The choices for such a scan.
pub(crate) struct KeyScan {
    pub(crate) is_reverse: bool,
    pub(crate) tier: ReadTier,
    pub(crate) fills_cache: bool,
    /// The most deleted rows in a row.
    pub(crate) skipped_max: Option<u64>,
    /// If false, it may show later writes than its snapshot.
    pub(crate) is_exact: bool,
}

/// A second snapshot of the same state, because the crate hides its own from the C API.
pub(super) struct Twin {
    db: *mut ffi::rocksdb_t,
    raw: *const ffi::rocksdb_snapshot_t,
}

// SAFETY: RocksDB's databases and snapshots may be used by any thread, and by several at once.
unsafe impl Send for Twin {}
// SAFETY: As above.
unsafe impl Sync for Twin {}

impl Twin {
    /// Returns the twin of a snapshot, unless the database has taken a write since. It must not outlive `db`.
    fn of(db: &Db, sequence: u64) -> Option<Twin> {
        // SAFETY: The database is open, and the snapshot is released only when the twin is dropped.
        unsafe {
            let db = db.raw.as_raw_ptr();
            let twin = Twin { db, raw: ffi::rocksdb_create_snapshot(db) };
            (ffi::rocksdb_snapshot_get_sequence_number(twin.raw) == sequence).then_some(twin)
        }
    }
}

impl Drop for Twin {
    fn drop(&mut self) {
        // SAFETY: Its only owner is a `DbSnapshot`, which borrows the database.
        unsafe { ffi::rocksdb_release_snapshot(self.db, self.raw) }
    }
}

impl DbSnapshot<'_> {
    /// Visits the pairs of `[start_key, end_key)`, with an empty value in place of each that lies in a blob file. Returns false if it
    /// could not reach the end. An ordinary scan of the remaining keys then finds the cause, or reads them.
    pub(crate) fn scan_without_blobs(
        &self,
        start_key: &[u8],
        end_key: &[u8],
        scan: &KeyScan,
        visit: Visit<'_>,
    ) -> bool {
        let twin = || self.twin.get_or_init(|| Twin::of(self.db, self.raw.sequence_number())).as_ref();
        let twin = scan.is_exact.then(twin).flatten();
        if scan.is_exact && twin.is_none() {
            return false;
        }
        let mut error = ptr::null_mut();
        // SAFETY: The database, the twin and both keys are borrowed for the whole block, and the options outlive the iterator. A row is
        // read only while the iterator is valid, and the visitor cannot keep it beyond its call. A panic only leaks.
        unsafe {
            let options = ffi::rocksdb_readoptions_create();
            ffi::rocksdb_readoptions_set_allow_unprepared_value(options, 1);
            ffi::rocksdb_readoptions_set_max_skippable_internal_keys(options, scan.skipped_max.unwrap_or(0));
            ffi::rocksdb_readoptions_set_read_tier(options, scan.tier as i32);
            ffi::rocksdb_readoptions_set_fill_cache(options, scan.fills_cache.into());
            ffi::rocksdb_readoptions_set_iterate_lower_bound(
                options,
                start_key.as_ptr().cast(),
                start_key.len(),
            );
            ffi::rocksdb_readoptions_set_iterate_upper_bound(options, end_key.as_ptr().cast(), end_key.len());
            if let Some(twin) = twin {
                ffi::rocksdb_readoptions_set_snapshot(options, twin.raw);
            }
            let rows = ffi::rocksdb_create_iterator(self.db.raw.as_raw_ptr(), options);
            let bytes = |at: *const c_char, len| {
                if len == 0 { &[][..] } else { slice::from_raw_parts(at.cast::<u8>(), len) }
            };
            if scan.is_reverse {
                ffi::rocksdb_iter_seek_to_last(rows)
            } else {
                ffi::rocksdb_iter_seek_to_first(rows)
            }
            while ffi::rocksdb_iter_valid(rows) != 0 {
                let (mut key_len, mut value_len) = (0, 0);
                let key = bytes(ffi::rocksdb_iter_key(rows, &raw mut key_len), key_len);
                let value = bytes(ffi::rocksdb_iter_value(rows, &raw mut value_len), value_len);
                if visit(key, value).is_break() {
                    break;
                }
                if scan.is_reverse { ffi::rocksdb_iter_prev(rows) } else { ffi::rocksdb_iter_next(rows) }
            }
            ffi::rocksdb_iter_get_error(rows, &raw mut error);
            ffi::rocksdb_free(error.cast());
            ffi::rocksdb_iter_destroy(rows);
            ffi::rocksdb_readoptions_destroy(options);
            error.is_null()
        }
    }
}
