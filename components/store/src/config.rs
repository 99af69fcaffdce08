//! The settings of a store.

use std::time::Duration;

use types::RegionSize;

/// Settings of a store, fixed at its start. Everything else is a constant (see `limits.rs`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Seeds every random choice of the store.
    pub seed: u64,
    /// 1 to 64. Regions are spread over the workers by id.
    pub raft_worker_count: usize,
    /// 1 to 64. Regions are spread over the workers by id.
    pub apply_worker_count: usize,
    /// 1 to 64.
    pub read_worker_count: usize,
    /// 2 to 256. Half of them take gets that need the disk, and the others all further reads that take long.
    pub disk_reader_count: usize,
    /// The silence of a leader after which its followers elect another one, 500 ms (a promise) to 60 s. Stores may
    /// differ in it, for neither promises nor leases depend on it.
    pub election_timeout: Duration,
    /// Time between two heartbeats of a leader, or of a store. 10 ms to 200 ms (half of a lease),
    /// and at most a third of the election timeout.
    pub heartbeat_interval: Duration,
    /// True if reads trust a lease, and so this machine's clocks. If not, a quorum confirms them.
    pub has_lease_reads: bool,
    /// A region without a request for this long goes to sleep. 10 ms or more.
    pub sleep_after: Duration,
    /// Un-flushed bytes of the KV engine that start a flush.
    pub flush_bytes: u64,
    /// Log entries that a region keeps behind its flushed applied index for followers that lack them.
    pub log_kept_entries: u64,
    /// Log entries beyond which a lagging follower no longer holds truncation back; it gets a snapshot instead.
    pub log_lag_entries_max: u64,
    /// A region with more bytes of keys and values, as they are stored, is split; zero: never.
    pub region_split_bytes: u64,
    /// A region with more pairs is split; zero: never.
    pub region_split_keys: u64,
    /// The limit on bytes follows the cluster's data up to this, if it is higher.
    pub region_split_bytes_max: u64,
    /// True if the limit on keys follows the cluster's data.
    pub has_auto_split_keys: bool,
    /// Writes are refused while the device has fewer free bytes beside the room for flushes and compactions.
    pub reserve_bytes: u64,
    /// Bytes of proposals, entries, snapshots and messages that may be in memory at one time (see [`crate::Ledger`]).
    /// At least 64 MiB outside of tests: half of it has to hold any one command.
    pub memory_limit_bytes: u64,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            seed: 0,
            raft_worker_count: 1,
            apply_worker_count: 1,
            read_worker_count: 1,
            disk_reader_count: 2,
            election_timeout: Duration::from_millis(600),
            heartbeat_interval: Duration::from_millis(100),
            has_lease_reads: false,
            sleep_after: Duration::from_secs(3),
            flush_bytes: 48 << 20,
            log_kept_entries: 1_024,
            log_lag_entries_max: 100_000,
            region_split_bytes: RegionSize::AUTO_MIN.size_bytes,
            region_split_keys: RegionSize::AUTO_MIN.key_count,
            region_split_bytes_max: 0,
            has_auto_split_keys: false,
            reserve_bytes: 256 << 20,
            memory_limit_bytes: 512 << 20,
        }
    }
}
