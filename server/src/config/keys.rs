//! The keys of a store's configuration.

use input::boolean;

use super::{
    Settings,
    value::{count, duration, labels, log_filter, size, split_bounds},
};

/// The value of a key that follows the machine, or the amount of data.
pub(crate) const AUTO: &str = "auto";

/// A key of the configuration.
pub(crate) struct Key {
    pub(crate) name: &'static str,
    pub(crate) default: &'static str,
    /// The allowed values, for messages and the documentation.
    pub(crate) range: &'static str,
    pub(crate) doc: &'static str,
    pub(crate) set: fn(&mut Settings, &str) -> Result<(), String>,
}

impl Key {
    pub(crate) fn follows_machine(&self) -> bool {
        self.default == AUTO && !self.name.starts_with("region_split_")
    }

    /// Returns the name of the environment variable that sets the key. `SHEAF_ADDR` and `SHEAF_CERTS` would look like
    /// the address and the certificates with which a command connects, so these keys have other names there.
    pub(crate) fn environment(&self) -> String {
        match self.name {
            "addr" => "SHEAF_LISTEN_ADDR".to_owned(),
            "certs" => "SHEAF_STORE_CERTS".to_owned(),
            name => format!("SHEAF_{}", name.to_uppercase()),
        }
    }
}

/// Names that a user may look for here although they belong to the cluster, each with the place where it is set.
pub(crate) const CLUSTER_SETTINGS: &[(&str, &str)] = &[
    ("keys", "`sheaf init --keys` sets it, and it never changes"),
    ("key_mode", "`sheaf init --keys` sets it, and it never changes"),
    ("api_version", "`sheaf init --keys` sets it, and it never changes"),
    ("cluster_id", "`sheaf init` chooses it at random"),
    ("cluster_version", "`sheaf upgrade finalize` raises it"),
    ("voter_count", "`sheaf setting set replicas N` sets it"),
    ("max_replicas", "`sheaf setting set replicas N` sets it"),
    ("replication_factor", "`sheaf setting set replicas N` sets it"),
];

/// All keys, in the order of the documentation.
pub(crate) const KEYS: &[Key] = &[
    Key {
        name: "data_dir",
        default: "none",
        range: "a path",
        doc: "Directory for all data of the store; nothing else may be in it.",
        set: |settings, text| {
            settings.data_dir = Some(text.into());
            Ok(())
        },
    },
    Key {
        name: "addr",
        default: "127.0.0.1:20160",
        range: "host:port",
        doc: "Address on which the store listens; `[::]` means all of IPv4 and IPv6, and port 0 takes a free port.",
        set: |settings, text| settings.addresses(text).and_then(one).map(|addr| settings.addr = addr),
    },
    Key {
        name: "advertise_addr",
        default: "none",
        range: "host:port",
        doc: "Address at which others reach the store, if it is not `addr`.",
        set: |settings, text| {
            settings.addresses(text).and_then(one).map(|addr| settings.advertise_addr = Some(addr))
        },
    },
    Key {
        name: "join",
        default: "none",
        range: "host:port, separated by commas",
        doc: "The stores that bootstrap the cluster, this one included, or some stores of an existing cluster. Use the same list on all stores.",
        set: |settings, text| settings.addresses(text).map(|join| settings.join = join),
    },
    Key {
        name: "single",
        default: "false",
        range: "true or false",
        doc: "`sheaf init` initialises a cluster of this store alone; others may join it later.",
        set: |settings, text| boolean(text).map(|single| settings.is_single = single),
    },
    Key {
        name: "certs",
        default: "none",
        range: "a path",
        doc: "Directory with `ca.crt`, `tls.crt` and `tls.key`. The store then speaks only TLS, and checks roles.",
        set: |settings, text| {
            settings.certs = Some(text.into());
            Ok(())
        },
    },
    Key {
        name: "insecure",
        default: "false",
        range: "true or false",
        doc: "Serves everybody without TLS: other machines, and other users of this one.",
        set: |settings, text| boolean(text).map(|insecure| settings.is_insecure = insecure),
    },
    Key {
        name: "labels",
        default: "none",
        range: "key=value, separated by commas",
        doc: "Location of the store. Placement keeps the replicas of a region apart by `zone`, then `rack`, then `host`, which defaults to the host of the advertised address.",
        set: |settings, text| labels(text).map(|labels| settings.labels = labels),
    },
    Key {
        name: "log_format",
        default: "text",
        range: "text or json",
        doc: "Format of log lines on standard error.",
        set: |settings, text| text.trim().to_lowercase().parse().map(|format| settings.log_format = format),
    },
    Key {
        name: "log_filter",
        default: "info",
        range: "error, warn, info, debug, trace, off, or a list like warn,store=debug",
        doc: "Selects the log lines that are written.",
        set: |settings, text| log_filter(text).map(|filter| settings.log_filter = filter),
    },
    Key {
        name: "stores_per_machine",
        default: "none",
        range: "1 to 64",
        doc: "Number of stores that share this machine or container. Each takes its part of the cores and the memory for the keys that are `auto`.",
        set: |settings, text| {
            count(text, 1, 64).map(|count| settings.capacity = settings.capacity.shared_by(count as u64))
        },
    },
    Key {
        name: "runtime_threads",
        default: AUTO,
        range: "1 to 64",
        doc: "Threads for sockets, encoding and decoding.",
        set: |settings, text| count(text, 1, 64).map(|count| settings.runtime_thread_count = count),
    },
    Key {
        name: "raft_workers",
        default: AUTO,
        range: "1 to 64",
        doc: "Threads that run the Raft groups.",
        set: |settings, text| count(text, 1, 64).map(|count| settings.store.raft_worker_count = count),
    },
    Key {
        name: "apply_workers",
        default: AUTO,
        range: "1 to 64",
        doc: "Threads that apply committed entries.",
        set: |settings, text| count(text, 1, 64).map(|count| settings.store.apply_worker_count = count),
    },
    Key {
        name: "read_workers",
        default: AUTO,
        range: "1 to 64",
        doc: "Threads that answer reads.",
        set: |settings, text| count(text, 1, 64).map(|count| settings.store.read_worker_count = count),
    },
    Key {
        name: "disk_readers",
        default: AUTO,
        range: "2 to 256",
        doc: "Threads for reads that miss the block cache or take long. Half of them take gets only.",
        set: |settings, text| count(text, 2, 256).map(|count| settings.store.disk_reader_count = count),
    },
    Key {
        name: "compaction_threads",
        default: AUTO,
        range: "1 to 64",
        doc: "Compactions of the data that run at once; at most one for each 8 GiB of the device. The log has a thread of its own.",
        set: |settings, text| {
            settings.engines.compaction_thread_count =
                u8::try_from(count(text, 1, 64)?).map_err(|error| error.to_string())?;
            Ok(())
        },
    },
    Key {
        name: "election_timeout",
        default: "600ms",
        range: "500ms to 60s",
        doc: "Time without a message from the leader after which a follower on this store campaigns. A follower that has promised to support its leader (fortification) uses store heartbeats instead.",
        set: |settings, text| {
            duration(text, 500, 60_000).map(|timeout| settings.store.election_timeout = timeout)
        },
    },
    Key {
        name: "heartbeat_interval",
        default: "100ms",
        range: "10ms to 200ms, at most a third of election_timeout",
        doc: "Time between two heartbeats of a leader, or of this store. An idle store sends one every 200 ms.",
        set: |settings, text| {
            duration(text, 10, 200).map(|interval| settings.store.heartbeat_interval = interval)
        },
    },
    Key {
        name: "lease_reads",
        default: "false",
        range: "true or false",
        doc: "Leaders answer reads under a lease, which saves a round trip between stores. Set it only on machines that are never paused or migrated with their clocks stopped.",
        set: |settings, text| boolean(text).map(|has_leases| settings.store.has_lease_reads = has_leases),
    },
    Key {
        name: "flush_size",
        default: AUTO,
        range: "1MiB to 64GiB",
        doc: "Applied bytes after which the data is flushed; best below `kv_memtable_size`. A restart after a crash applies this much again, and more if flushes were behind.",
        set: |settings, text| size(text, 1 << 20, 64 << 30).map(|bytes| settings.store.flush_bytes = bytes),
    },
    Key {
        name: "log_kept_entries",
        default: "1024",
        range: "0 to 1000000",
        doc: "Log entries that a region keeps after their data is flushed, for followers that are briefly behind.",
        set: |settings, text| {
            count(text, 0, 1_000_000).map(|count| settings.store.log_kept_entries = count as u64)
        },
    },
    Key {
        name: "log_lag_entries_max",
        default: "100000",
        range: "1000 to 100000000",
        doc: "A follower that is behind by more log entries gets a snapshot.",
        set: |settings, text| {
            count(text, 1_000, 100_000_000).map(|count| settings.store.log_lag_entries_max = count as u64)
        },
    },
    Key {
        name: "region_split_size",
        default: AUTO,
        range: "0B to 1024GiB, or bounds such as 96MiB..512MiB",
        doc: "A larger region is split; 0B: never. With bounds the size follows the amount of data, and `auto` is 96MiB..3GiB. Use the same value on all stores, because that of the region's leader counts.",
        set: |settings, text| {
            (settings.store.region_split_bytes, settings.store.region_split_bytes_max) = split_bounds(text)?;
            Ok(())
        },
    },
    Key {
        name: "region_split_keys",
        default: AUTO,
        range: "0 to 1000000000000",
        doc: "A region with more keys is split; 0: never. `auto` is a million for each 96 MiB of the automatic region size. Use the same value on all stores.",
        set: |settings, text| {
            settings.store.has_auto_split_keys = false;
            count(text, 0, 1_000_000_000_000).map(|count| settings.store.region_split_keys = count as u64)
        },
    },
    Key {
        name: "reserve_space",
        default: "256MiB",
        range: "0MiB to 1024GiB",
        doc: "The store accepts no new data while its device has less free space than this plus the headroom for flushes and compactions.",
        set: |settings, text| size(text, 0, 1 << 40).map(|bytes| settings.store.reserve_bytes = bytes),
    },
    Key {
        name: "memory_limit",
        default: AUTO,
        range: "64MiB to 1024GiB",
        doc: "Memory for writes, log entries, snapshots and messages in progress. Above half of it, new writes are refused as busy.",
        set: |settings, text| {
            size(text, 64 << 20, 1 << 40).map(|bytes| settings.store.memory_limit_bytes = bytes)
        },
    },
    Key {
        name: "block_cache_size",
        default: AUTO,
        range: "1MiB to 1024GiB",
        doc: "Memory for blocks read from disk, shared by both engines.",
        set: |settings, text| {
            memory(text, 1 << 20, 1 << 40).map(|bytes| settings.engines.block_cache_bytes = bytes)
        },
    },
    Key {
        name: "log_memtable_size",
        default: AUTO,
        range: "1MiB to 4GiB",
        doc: "Size of one memtable of the log; there are up to two. At twice `flush_size` or more, the entries of busy regions are truncated in memory.",
        set: |settings, text| {
            memory(text, 1 << 20, 4 << 30).map(|bytes| settings.engines.log_memtable_bytes = bytes)
        },
    },
    Key {
        name: "kv_memtable_size",
        default: AUTO,
        range: "1MiB to 4GiB",
        doc: "Size of one memtable of the data; there are up to four. A device below 8 GiB may get smaller ones, also for the log.",
        set: |settings, text| {
            memory(text, 1 << 20, 4 << 30).map(|bytes| settings.engines.kv_memtable_bytes = bytes)
        },
    },
    Key {
        name: "blob_size_min",
        default: "1KiB",
        range: "0B to 16MiB",
        doc: "Values of this size or more are kept apart from their keys; 0B: none. Such values are rewritten less often, and scanned more slowly.",
        set: |settings, text| size(text, 0, 16 << 20).map(|bytes| settings.engines.blob_bytes_min = bytes),
    },
    Key {
        name: "open_files_max",
        default: AUTO,
        range: "20 to 65535",
        doc: "Maximum number of files that each engine keeps open.",
        set: |settings, text| {
            let count = count(text, 20, 65_535)?;
            settings.engines.open_files_max = u16::try_from(count).map_err(|error| error.to_string())?;
            Ok(())
        },
    },
    Key {
        name: "drain_timeout",
        default: "10s",
        range: "0s to 600s",
        doc: "Maximum time for which a stopping store hands over its leaderships.",
        set: |settings, text| duration(text, 0, 600_000).map(|timeout| settings.drain_timeout = timeout),
    },
];

fn one(addresses: Vec<String>) -> Result<String, String> {
    match <[String; 1]>::try_from(addresses) {
        Ok([address]) => Ok(address),
        Err(_) => Err("it must be one address".to_owned()),
    }
}

fn memory(text: &str, min: u64, max: u64) -> Result<usize, String> {
    size(text, min, max).and_then(|bytes| usize::try_from(bytes).map_err(|error| error.to_string()))
}
