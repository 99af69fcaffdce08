//! The options of both databases.

use engine::{DiskAction, Result};
use rocksdb::{BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode};

use crate::{error, rocks};

/// A cache for blocks that were read from disk. Clones share its memory.
#[derive(Clone)]
pub struct BlockCache(Cache);

/// The options of a store's two engines.
#[derive(Clone)]
pub struct Options {
    /// The cache for blocks. All engines of a process may share one.
    pub block_cache: BlockCache,
    /// The size of a memtable of the log. Most entries are truncated before their memtable is full, and never reach a
    /// table file.
    pub log_memtable_bytes: usize,
    /// The most memtables of the log, including the present one, before writers wait for flushes.
    pub log_memtable_count: u8,
    pub kv_memtable_bytes: usize,
    /// The most memtables of the KV, including the present one, before writers wait for flushes.
    pub kv_memtable_count: u8,
    /// The most files that each engine keeps open, apart from about a dozen of its own.
    pub open_files_max: u16,
    /// The most compactions of the KV that run at once. The log has a thread of its own for its one.
    pub compaction_thread_count: u8,
    /// The size at which a compaction begins a new table file. A compaction may need room for 25 of them.
    pub table_bytes: u64,
    /// The size from which values go to blob files; zero: never.
    pub blob_bytes_min: u64,
    /// Options of the KV in RocksDB's own words, which replace ours. Tests force rare states with them.
    pub variant: String,
    /// True if a file beside each engine's folder notes its durable writes, so that the loss of any is found.
    pub has_synced_file: bool,
}

/// The size of a table file on a device of usual size.
const TABLE_BYTES: u64 = 64 << 20;
/// The size of a table file on the smallest devices.
const TABLE_BYTES_MIN: u64 = 1 << 20;
/// The number of table files that fit on a small device. So a compaction needs a fifth of it at most.
const TABLES_PER_DEVICE: u64 = 128;
/// The files in level 0 that begin a compaction. It rewrites the whole next level, so it should bring about as many bytes.
pub(crate) const LEVEL0_FILES: u8 = 8;
/// The most table files in one compaction behind the first level.
const COMPACTION_TABLES_MAX: u64 = 25;

impl BlockCache {
    /// Returns a cache of at most `capacity_bytes`.
    #[must_use]
    pub fn new(capacity_bytes: usize) -> BlockCache {
        BlockCache(Cache::new_lru_cache(capacity_bytes))
    }
}

impl Default for Options {
    fn default() -> Options {
        Options {
            block_cache: BlockCache::new(256 << 20),
            log_memtable_bytes: 128 << 20,
            log_memtable_count: 2,
            kv_memtable_bytes: 64 << 20,
            kv_memtable_count: 4,
            // With this number, three stores of a demo in one process stay below the usual limit of 1,024.
            open_files_max: 100,
            compaction_thread_count: 1,
            table_bytes: TABLE_BYTES,
            blob_bytes_min: 1 << 10,
            variant: String::new(),
            has_synced_file: false,
        }
    }
}

impl Options {
    /// Shrinks table files and memtables for a device of less than 8 GiB, so that flushes and compactions leave most of it to
    /// the data. For the same reason at most one compaction runs for each 8 GiB. A capacity of zero is unknown.
    #[must_use]
    pub fn fit_to(mut self, capacity_bytes: u64) -> Options {
        if capacity_bytes == 0 {
            return self;
        }
        let table_bytes = (capacity_bytes / TABLES_PER_DEVICE).max(TABLE_BYTES_MIN);
        let fitting_count = u8::try_from(table_bytes / self.table_bytes).unwrap_or(u8::MAX).max(1);
        self.compaction_thread_count = self.compaction_thread_count.min(fitting_count);
        if table_bytes >= self.table_bytes {
            return self;
        }
        let tables = |count: u64| usize::try_from(count * table_bytes).unwrap_or(usize::MAX);
        Options {
            log_memtable_bytes: self.log_memtable_bytes.min(tables(4)),
            kv_memtable_bytes: self.kv_memtable_bytes.min(tables(2)),
            table_bytes,
            ..self
        }
    }

    pub(crate) fn compaction_bytes_max(&self) -> u64 {
        COMPACTION_TABLES_MAX * self.table_bytes
    }

    /// Returns the largest target size of the KV's base level.
    pub(crate) fn base_level_bytes(&self) -> u64 {
        8 * self.table_bytes
    }

    /// Returns the options of the log.
    pub(crate) fn log(&self) -> Result<rocksdb::Options> {
        // The search for a row's place in the memtable begins at the last row with the same nine bytes (kind and
        // region), because entries are appended. This saves a quarter of the CPU time of small batches.
        let mut options =
            self.shared(1, "memtable_insert_with_hint_prefix_extractor=rocksdb.FixedPrefix.9")?;
        // By default RocksDB would silently drop all records after the first corruption, of every region.
        options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
        options.set_track_and_verify_wals_in_manifest(true);
        options.set_recycle_log_file_num(0);
        options.set_manual_wal_flush(false);
        // Only one thread writes, so locks and waits for concurrent writers would only cost time.
        options.set_allow_concurrent_memtable_write(false);
        options.set_enable_pipelined_write(false);
        options.set_enable_write_thread_adaptive_yield(false);
        // `RocksLog` changes memtables itself before they reach this size.
        options.set_write_buffer_size(self.log_memtable_bytes.saturating_mul(2));
        options.set_max_write_buffer_number(self.log_memtable_count.into());
        // Nearly every entry in a file of this age is truncated, so its compaction costs little, and frees an idle log's space.
        options.set_ttl(60);
        let (none, lz4) = (DBCompressionType::None, DBCompressionType::Lz4);
        options.set_compression_per_level(&[none, none, lz4, lz4, lz4, lz4, lz4]);
        options.set_block_based_table_factory(&self.table());
        Ok(options)
    }

    /// Returns the options of the KV.
    pub(crate) fn kv(&self) -> Result<rocksdb::Options> {
        let mut options = self.staged()?;
        // Most reads of a prewrite find no row, and a search of the skip list misses the CPU's caches at each step.
        options.set_memtable_whole_key_filtering(true);
        options.set_memtable_prefix_bloom_ratio(0.01);
        // A scan steps over this many old versions of a key, and then seeks in every level, which takes about as long. With the
        // default of 8, a scan over keys that change often seeks for each of them.
        options.set_max_sequential_skip_in_iterations(64);
        options.set_min_blob_size(self.blob_bytes_min);
        options.set_blob_file_size(self.table_bytes);
        options.set_blob_compression_type(DBCompressionType::Lz4);
        options.set_blob_cache(&self.block_cache.0);
        // A scan reads each blob by itself, in the order of its file. Only the kernel's read-ahead spares it a wait for each.
        options.set_advise_random_on_open(false);
        // The reclaimer sets the cutoff and the threshold.
        options.set_enable_blob_gc(true);
        options.set_blob_gc_age_cutoff(0.0);
        options.set_blob_gc_force_threshold(1.0);
        // Without it, a compaction waits for the disk for each value that it moves.
        options.set_blob_compaction_readahead_size(128 << 10);
        // The memtable gets its rows in key order. With a hint, the search for a row's place begins at the last row of its kind,
        // and not at the top of the skip list.
        let text =
            format!("memtable_insert_with_hint_prefix_extractor=rocksdb.FixedPrefix.1;{}", self.variant);
        rocks::parse_options(options, &text).map_err(|failure| error::of(DiskAction::Open, failure))
    }

    /// Returns the options for a second reader of the KV's files, which shares no cache with the engine.
    pub(crate) fn read_only() -> rocksdb::Options {
        let own = Options { block_cache: BlockCache::new(1 << 20), ..Options::default() };
        let mut options = rocksdb::Options::default();
        options.set_block_based_table_factory(&own.table());
        options.set_max_open_files(20);
        options.set_table_cache_num_shard_bits(0);
        options.set_max_file_opening_threads(1);
        // The reader touches only the files of the keys that it reads.
        options.set_paranoid_checks(false);
        options.set_skip_stats_update_on_db_open(true);
        options.set_stats_dump_period_sec(0);
        options.set_stats_persist_period_sec(0);
        options
    }

    /// Returns the options for staged files, which hold their values themselves.
    pub(crate) fn staged(&self) -> Result<rocksdb::Options> {
        // Without the first option, dropping the engine would flush. That would do no harm, but in tests an unclean
        // stop should equal a crash in every respect. The second option keeps reads fast if there are many deleted
        // ranges. Without the third one, a file of the last level would be rewritten as soon as a short read has ended.
        let mut options = self.shared(
            self.compaction_thread_count,
            "avoid_flush_during_shutdown=true;memtable_max_range_deletions=200;bottommost_file_compaction_delay=3600",
        )?;
        options.set_level_zero_file_num_compaction_trigger(LEVEL0_FILES.into());
        options.set_max_bytes_for_level_base(self.base_level_bytes());
        // The throttle slows writes long before RocksDB does. Each snapshot that is under way then adds three small files.
        options.set_level_zero_slowdown_writes_trigger(96);
        options.set_level_zero_stop_writes_trigger(128);
        options.set_soft_pending_compaction_bytes_limit(0);
        options.set_hard_pending_compaction_bytes_limit(0);
        options.set_write_buffer_size(self.kv_memtable_bytes);
        options.set_max_write_buffer_number(self.kv_memtable_count.into());
        // LZ4 is fast on data that does not compress, and such a block is stored as it is.
        options.set_compression_type(DBCompressionType::Lz4);
        let mut table = self.table();
        // A get walks from a restart point to its key. Twice the usual number costs a whole key more in sixteen pairs.
        table.set_block_restart_interval(8);
        table.set_bloom_filter(10.0, false);
        table.set_whole_key_filtering(true);
        // A miss then reads a few kilobytes of filter and index, and not those of a whole file.
        table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        table.set_partition_filters(true);
        table.set_metadata_block_size(4 << 10);
        table.set_pin_top_level_index_and_filter(true);
        options.set_block_based_table_factory(&table);
        Ok(options)
    }

    fn shared(&self, compaction_count: u8, extra: &str) -> Result<rocksdb::Options> {
        let failed = |failure| error::of(DiskAction::Open, failure);
        // RocksDB would reserve more than two memtables for each write-ahead file, all at once.
        let text = format!(
            "allow_fallocate=false;max_background_flushes=1;max_background_compactions={compaction_count};{extra}"
        );
        let mut options = rocks::parse_options(rocksdb::Options::default(), &text).map_err(failed)?;
        // The threads belong to the process. With one for each job of both engines, the log never waits for the KV's.
        rocks::size_thread_pools(2, i32::from(self.compaction_thread_count) + 1).map_err(failed)?;
        options.create_if_missing(true);
        options.set_max_open_files(self.open_files_max.into());
        options.set_target_file_size_base(self.table_bytes);
        options.set_max_bytes_for_level_base(4 * self.table_bytes);
        options.set_max_compaction_bytes(self.compaction_bytes_max());
        // They begin once it is known that the device has room.
        options.set_disable_auto_compactions(true);
        options.set_bytes_per_sync(1 << 20);
        options.set_stats_dump_period_sec(0);
        options.set_stats_persist_period_sec(0);
        options.set_skip_stats_update_on_db_open(true);
        options.set_keep_log_file_num(4);
        options.set_max_log_file_size(4 << 20);
        Ok(options)
    }

    fn table(&self) -> BlockBasedOptions {
        let mut table = BlockBasedOptions::default();
        table.set_block_size(16 << 10);
        // With the default, a newer RocksDB could write files that the binary of a rollback cannot read.
        table.set_format_version(7);
        table.set_block_cache(&self.block_cache.0);
        // Index and filter blocks count towards the cache, so that memory stays bounded for any number of files.
        table.set_cache_index_and_filter_blocks(true);
        table.set_pin_l0_filter_and_index_blocks_in_cache(true);
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compactions_run_side_by_side_only_where_the_device_has_room_for_them() {
        let count = |gibibytes: u64| {
            Options { compaction_thread_count: 8, ..Options::default() }
                .fit_to(gibibytes << 30)
                .compaction_thread_count
        };
        assert_eq!([0, 1, 15, 24, 4_000].map(count), [8, 1, 1, 3, 8]);
    }
}
