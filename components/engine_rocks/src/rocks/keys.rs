//! A scan that reads no blob file. The crate `rocksdb` lacks that option, so this module calls RocksDB's C API.
#![allow(unsafe_code, reason = "`allow_unprepared_value` has no safe interface")]

use std::{ffi::c_char, ptr, slice};

use engine::Visit;
use librocksdb_sys as ffi;
use rocksdb::AsRawPtr;

use super::Db;

impl Db {
    /// Visits the present pairs of `[start_key, end_key)`, with an empty value in place of each that lies in a blob file. After
    /// a failure, or more than `skipped_max` deleted rows in a row, it returns the first key that it has not passed. An ordinary scan
    /// from there finds the cause.
    pub(crate) fn scan_without_blobs(
        &self,
        start_key: &[u8],
        end_key: &[u8],
        skipped_max: Option<u64>,
        visit: Visit<'_>,
    ) -> Option<Vec<u8>> {
        let (mut rest, mut error) = (start_key.to_vec(), ptr::null_mut());
        // SAFETY: The database and both keys are borrowed for the whole block, and the options outlive the iterator. A row is
        // read only while the iterator is valid, and the visitor cannot keep it beyond its call. A panic only leaks.
        unsafe {
            let options = ffi::rocksdb_readoptions_create();
            ffi::rocksdb_readoptions_set_allow_unprepared_value(options, 1);
            ffi::rocksdb_readoptions_set_max_skippable_internal_keys(options, skipped_max.unwrap_or(0));
            ffi::rocksdb_readoptions_set_fill_cache(options, 0);
            ffi::rocksdb_readoptions_set_iterate_upper_bound(options, end_key.as_ptr().cast(), end_key.len());
            let rows = ffi::rocksdb_create_iterator(self.raw.as_raw_ptr(), options);
            let bytes = |at: *const c_char, len| {
                if len == 0 { &[][..] } else { slice::from_raw_parts(at.cast::<u8>(), len) }
            };
            ffi::rocksdb_iter_seek(rows, start_key.as_ptr().cast(), start_key.len());
            while ffi::rocksdb_iter_valid(rows) != 0 {
                let (mut key_len, mut value_len) = (0, 0);
                let key = bytes(ffi::rocksdb_iter_key(rows, &raw mut key_len), key_len);
                let value = bytes(ffi::rocksdb_iter_value(rows, &raw mut value_len), value_len);
                key.clone_into(&mut rest);
                rest.push(0);
                if visit(key, value).is_break() {
                    break;
                }
                ffi::rocksdb_iter_next(rows);
            }
            ffi::rocksdb_iter_get_error(rows, &raw mut error);
            ffi::rocksdb_free(error.cast());
            ffi::rocksdb_iter_destroy(rows);
            ffi::rocksdb_readoptions_destroy(options);
        }
        (!error.is_null()).then_some(rest)
    }
}
