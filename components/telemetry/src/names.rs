//! All metrics, with name (and unit), kind, labels and meaning. Labels have few values; none of them names a region.
//!
//! Batches are counted, not sampled: the requests per entry, the entries per log batch and the messages per frame are
//! quotients of two counters. This costs one addition per batch.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A count that only grows.
    Counter,
    /// A value that rises and falls.
    Gauge,
    Histogram,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metric {
    /// The name. Its last word is the unit.
    pub name: &'static str,
    pub kind: Kind,
    pub labels: &'static [&'static str],
    /// A sentence for the documentation and for the text that Prometheus scrapes.
    pub help: &'static str,
}

macro_rules! metrics {
    ($($constant:ident = $name:literal, $kind:ident, [$($label:literal),*], $help:literal;)*) => {
        $(
            #[doc = $help]
            pub const $constant: &str = $name;
        )*

        /// Every metric, in the order of the documentation.
        pub const ALL: &[Metric] = &[
            $(Metric { name: $name, kind: Kind::$kind, labels: &[$($label),*], help: $help },)*
        ];
    };
}

metrics! {
    LOG_FSYNCS = "sheaf_log_fsyncs_total", Counter, [], "Fsyncs of the log engine.";
    LOG_FSYNC_SECONDS = "sheaf_log_fsync_seconds", Histogram, [], "Time of one synced write of the log engine.";
    LOG_BATCHES = "sheaf_log_batches_total", Counter, [], "Batches written by the log engine.";
    LOG_ENTRIES = "sheaf_log_entries_total", Counter, [], "Entries written by the log engine.";
    LOG_REGIONS = "sheaf_log_regions_total", Counter, [], "Regions in the log engine's batches, counted once per batch.";
    LOG_ENTRY_BYTES = "sheaf_log_entry_bytes_total", Counter, [], "Bytes of the entries written by the log engine.";
    LOG_DISK_BYTES = "sheaf_log_disk_bytes", Gauge, [], "Size of the log engine's files in bytes.";
    LOG_PENDING_COMPACTION_BYTES = "sheaf_log_pending_compaction_bytes", Gauge, [], "Estimate of the bytes that the log engine's compactions still have to rewrite.";

    PROPOSE_REQUESTS = "sheaf_propose_requests_total", Counter, [], "Client writes that were proposed.";
    PROPOSE_ENTRIES = "sheaf_propose_entries_total", Counter, [], "Log entries made of client writes.";

    PROPOSE_BUSY = "sheaf_propose_busy_total", Counter, [], "Client writes refused as busy because the store's memory limit was reached.";
    WRITE_STAGE_SECONDS = "sheaf_write_stage_seconds", Histogram, ["stage"], "Time of a write on its leader: until it is proposed (queue), then durable there (log), then committed (replication), then applied (apply).";
    REQUESTS_DROPPED = "sheaf_requests_dropped_total", Counter, ["reason"], "Requests dropped before they began, because their wait in a queue was or would be too long (late), or because their client had disconnected or timed out (not_awaited).";
    RAFT_ROUNDS = "sheaf_raft_rounds_total", Counter, [], "Rounds of the raft workers.";
    RAFT_ROUND_REGIONS = "sheaf_raft_round_regions_total", Counter, [], "Regions with work in a round of a raft worker, counted once per round.";
    RAFT_MESSAGES_SENT = "sheaf_raft_messages_sent_total", Counter, [], "Raft messages that the raft workers sent.";
    RAFT_MESSAGES_RECEIVED = "sheaf_raft_messages_received_total", Counter, [], "Raft messages that the raft workers received.";
    RAFT_MESSAGES_REFUSED = "sheaf_raft_messages_refused_total", Counter, ["reason"], "Raft messages that this store refused: it has no such replica, the replica sleeps, it is out of memory or disk space, the content is invalid, or the sender is not a member of the region or was declared lost.";
    RAFT_LOGS_DIVERGED = "sheaf_raft_logs_diverged_total", Counter, [], "Regions whose log on this store differs from the leader's at the same index and term, or in a committed entry. A disk or memory is faulty, or stores have lost writes.";
    RAFT_ELECTIONS = "sheaf_raft_elections_total", Counter, [], "Elections that replicas of this store started.";
    RAFT_ELECTIONS_WON = "sheaf_raft_elections_won_total", Counter, [], "Elections that replicas of this store won.";
    RAFT_TRANSFERS = "sheaf_raft_transfers_total", Counter, [], "Leader transfers that this store started.";

    APPLY_BATCHES = "sheaf_apply_batches_total", Counter, [], "Write batches of the apply workers.";
    APPLY_ENTRIES = "sheaf_apply_entries_total", Counter, [], "Entries applied by this store.";
    APPLY_REQUESTS = "sheaf_apply_requests_total", Counter, [], "Client requests in the entries applied by this store.";
    APPLY_REGIONS = "sheaf_apply_regions_total", Counter, [], "Regions in the apply workers' batches, counted once per batch.";
    APPLY_SECONDS = "sheaf_apply_seconds", Histogram, [], "Time of one write batch of an apply worker.";

    READ_BATCHES = "sheaf_read_batches_total", Counter, [], "Rounds of the read workers.";
    READ_LEASE = "sheaf_read_lease_total", Counter, [], "Reads answered under a lease.";
    READ_CONFIRMED = "sheaf_read_confirmed_total", Counter, [], "Reads answered after the stores of a majority confirmed their support for the leader.";
    READ_QUESTIONS = "sheaf_read_questions_total", Counter, [], "Requests for such a confirmation that this store has sent. Each serves the waiting reads of all regions.";
    READ_INDEX = "sheaf_read_index_total", Counter, [], "Reads answered after a majority confirmed the read index.";
    READ_FOLLOWER = "sheaf_read_follower_total", Counter, [], "Transactional reads that a follower answered, after a read barrier at its leader.";
    READ_BARRIERS = "sheaf_read_barriers_total", Counter, [], "Read barriers that a leader confirmed. Each covers one or more transactional reads of a follower.";
    READ_APPLIED = "sheaf_read_applied_total", Counter, [], "Reads that a replica answered without its leader, because it had applied the state that the client named.";

    READ_CACHE_HITS = "sheaf_read_cache_hits_total", Counter, [], "Reads that were first attempted from memory, without disk I/O.";
    READ_CACHE_MISSES = "sheaf_read_cache_misses_total", Counter, [], "Reads that went to a disk reader, because the block cache lacked their data or many deleted keys were in their way.";
    KV_OLDEST_SNAPSHOT_SECONDS = "sheaf_kv_oldest_snapshot_seconds", Gauge, [], "Age of the oldest snapshot of the KV engine, which keeps replaced values on the disk. A backup holds one while it runs.";
    KV_LEVEL0_FILES = "sheaf_kv_level0_files", Gauge, [], "Files in level 0 of the KV engine. From 20 on, writes are slowed.";
    KV_WRITE_STALL_SECONDS = "sheaf_kv_write_stall_seconds_total", Counter, [], "Time for which the KV engine has stalled writes, because its compactions or flushes were behind.";
    KV_DAMAGED_READS = "sheaf_kv_damaged_reads_total", Counter, [], "Reads that have found corrupt data on this store.";
    KV_FLUSHES = "sheaf_kv_flushes_total", Counter, [], "Flushes of the KV engine.";
    KV_FLUSH_SECONDS = "sheaf_kv_flush_seconds", Histogram, [], "Time of one flush of the KV engine.";
    KV_UNFLUSHED_BYTES = "sheaf_kv_unflushed_bytes", Gauge, [], "Applied bytes that are not flushed yet; a restart after a crash applies them again.";
    KV_DISK_BYTES = "sheaf_kv_disk_bytes", Gauge, [], "Size of the KV engine's files in bytes.";
    KV_PENDING_COMPACTION_BYTES = "sheaf_kv_pending_compaction_bytes", Gauge, [], "Estimate of the bytes that the KV engine's compactions still have to rewrite.";
    ENGINE_WRITTEN_BYTES = "sheaf_engine_written_bytes_total", Counter, ["source"], "Bytes that the engines have written to files: log_entries, log_states, log_flushes, log_compactions, data_flushes, data_compactions.";
    BACKGROUND_SHARE = "sheaf_background_share_ratio", Gauge, ["work"], "Share of a thread's time that a background job has taken in the last five seconds: scrub, sizes, expiry, versions, reclaim, snapshots, backup, trash.";
    TRASH_BYTES = "sheaf_trash_bytes", Gauge, [], "Bytes of removed replicas' data that the store keeps for up to an hour.";

    BACKUP_HOLDS = "sheaf_backup_holds_total", Counter, [], "Attempts to take a consistent cut for a backup. Each pauses writes for at most 1.5 s.";
    BACKUP_LAST_SECONDS = "sheaf_backup_last_timestamp_seconds", Gauge, [], "Point in time of the cluster's last backup, in seconds since 1970; 0 if there is none.";
    BACKUP_OVERDUE = "sheaf_backup_overdue", Gauge, [], "Set to 1 if backup_max_age is set, and the last backup is older or missing.";
    BACKUP_LAG = "sheaf_backup_lag_seconds", Gauge, [], "Age of the newest changes that `backup follow` has reported as saved; 0 without a continuous backup. It reports every 30 seconds.";
    JOURNAL_BYTES = "sheaf_journal_bytes", Gauge, [], "Bytes of changes that the store's replicas keep for feeds.";
    WATCHES = "sheaf_watches", Gauge, [], "Watches that this store serves.";
    BACKUP_PINS = "sheaf_backup_pins", Gauge, [], "Engine snapshots that the store keeps for backups, restores and exports.";
    RESTORE_OPEN = "sheaf_restore_open", Gauge, [], "Set to 1 while a restore has begun and not ended.";
    STANDBY_LAG = "sheaf_standby_lag_seconds", Gauge, [], "Age of the newest changes that a standby has applied; 0 in any other cluster.";
    TXN_LOCK_REQUESTS = "sheaf_txn_lock_requests_total", Counter, [], "Prewrites and requests for pessimistic locks that this store has decided as a leader.";
    TXN_CONFLICTS = "sheaf_txn_conflicts_total", Counter, [], "Prewrites and requests for pessimistic locks that conflicted with a lock or a newer version.";
    TXN_LOCK_WAITS = "sheaf_txn_lock_waits_total", Counter, [], "Requests that have waited for a lock.";
    TXN_DEADLOCKS = "sheaf_txn_deadlocks_total", Counter, [], "Waits for a lock that were ended because of a deadlock.";
    TXN_EXPIRED_LOCKS = "sheaf_txn_expired_locks_total", Counter, [], "Locks of dead clients that this store's lock resolver has resolved.";
    TXN_COLLECTED = "sheaf_txn_collected_total", Counter, [], "Old MVCC versions and status records of rollbacks that this store has removed as a leader.";
    TXN_SAFE_POINT_LAG = "sheaf_txn_safe_point_lag_seconds", Gauge, [], "Time by which MVCC garbage collection is behind the setting version_life.";

    LOADS_INGESTED = "sheaf_loads_ingested_total", Counter, [], "Files of restores and imports that this store has ingested.";
    LOADS_LOGGED = "sheaf_loads_logged_total", Counter, [], "Large batches of restores and imports that this store has put into the log as a leader, because they could not travel as files.";

    SNAPSHOTS_SENT = "sheaf_snapshots_sent_total", Counter, [], "Snapshots sent completely.";
    SNAPSHOTS_RECEIVED = "sheaf_snapshots_received_total", Counter, [], "Snapshots received completely.";
    SNAPSHOTS_FAILED = "sheaf_snapshots_failed_total", Counter, ["side"], "Snapshot transfers that failed, by the side that cancelled them.";
    SNAPSHOT_CHUNKS_IGNORED = "sheaf_snapshot_chunks_ignored_total", Counter, [], "Snapshot chunks that were ignored because they were repeated, out of order or corrupt, or because memory was lacking.";
    SNAPSHOT_SENT_BYTES = "sheaf_snapshot_sent_bytes_total", Counter, [], "Bytes of snapshot data sent.";
    SNAPSHOT_RECEIVED_BYTES = "sheaf_snapshot_received_bytes_total", Counter, [], "Bytes of snapshot data received.";

    LEDGER_BYTES = "sheaf_ledger_reserved_bytes", Gauge, ["account"], "Reserved bytes of memory, by account.";
    LEDGER_LIMIT_BYTES = "sheaf_ledger_limit_bytes", Gauge, [], "Bytes of memory that all accounts may reserve together: the setting memory_limit.";
    LEDGER_REFUSED = "sheaf_ledger_refused_total", Counter, ["account"], "Reservations that were refused because of the memory limit, by account.";

    STORE_REGIONS = "sheaf_store_regions", Gauge, [], "Regions with a replica on this store.";
    STORE_LEADERS = "sheaf_store_leaders", Gauge, [], "Regions that this store leads.";
    STORE_SUSPECTED = "sheaf_store_suspected_stores", Gauge, [], "Stores that this store suspects to be down.";
    STORE_UNFIT = "sheaf_store_unfit", Gauge, ["reason"], "Set to 1 while this store is unfit to lead, for this reason: stopping, clock_off, disk_full, apply_stuck, log_stuck, read_stuck, links_stuck, slow, slow_links, flapping, no_timestamps, damaged, resigned.";
    STORE_OLDEST_WORK_SECONDS = "sheaf_store_oldest_work_seconds", Gauge, ["place"], "Time since the last progress of the oldest work in a kind of thread that waits for the disk, or in a kind of lane.";
    STORE_CLOCK_OFFSET_SECONDS = "sheaf_store_clock_offset_seconds", Gauge, [], "Seconds by which this store's wall clock is ahead of the clocks of a majority of stores; 0 if no majority disagrees with it.";
    STORE_HEARTBEATS_SENT = "sheaf_store_beats_sent_total", Counter, [], "Store heartbeats sent to other stores.";
    STORE_HEARTBEATS_RECEIVED = "sheaf_store_beats_received_total", Counter, [], "Store heartbeats received from other stores.";
    SLEEPING_PEERS = "sheaf_store_sleeping_peers", Gauge, [], "Replicas of this store that sleep (hibernate), so they have no timer and send nothing.";
    SLEEPS = "sheaf_store_sleeps_total", Counter, [], "Number of times that a replica of this store fell asleep.";
    WAKES = "sheaf_store_wakes_total", Counter, [], "Number of times that a replica of this store woke.";
    SLEEP_OFFERS_FAILED = "sheaf_store_sleep_offers_failed_total", Counter, [], "Always zero, because a replica sleeps without the agreement of the others.";
    SLEEP_COMPARISONS = "sheaf_store_sleep_comparisons_total", Counter, [], "Number of times that this store and another disagreed about sleeping regions and compared them one by one.";
    STORE_AVAILABLE_BYTES = "sheaf_store_available_bytes", Gauge, [], "Free bytes on the device of the data directory.";
    STORE_ROOM_BYTES = "sheaf_store_room_bytes", Gauge, [], "Free bytes beyond the reserve and the needs of flushes and compactions. Without any the store refuses writes.";
    STORE_CAPACITY_BYTES = "sheaf_store_capacity_bytes", Gauge, [], "Size of the device of the data directory.";
    STORE_LEADERLESS = "sheaf_store_leaderless_regions", Gauge, [], "Regions whose replica on this store knows no leader.";
    STORE_WITHOUT_MAJORITY = "sheaf_store_regions_without_majority", Gauge, [], "Regions with a replica on this store that have no majority without the stores that it suspects to be down.";
    STORE_FEW_COPIES = "sheaf_store_regions_with_few_copies", Gauge, [], "Regions with a replica on this store that have fewer replicas than configured without the stores that it suspects to be down, or that have a fault.";
    STORE_WITHOUT_WRITES = "sheaf_store_regions_without_writes", Gauge, [], "Regions with a replica on this store that accept no writes because disks are full or hang.";
    STORE_SERVING = "sheaf_store_serving", Gauge, [], "Set to 1 from the end of this store's start until it begins to stop.";
    CHECK_FINDINGS = "sheaf_check_findings", Gauge, ["code", "severity"], "Findings of sheaf check in the whole cluster. The placement leader looks for them every 30 s while it is scraped; other stores report 0.";
    SIZE_COUNTS = "sheaf_size_counts_total", Counter, [], "Regions that were read to find their exact size.";
    SIZE_COUNTED_BYTES = "sheaf_size_counted_bytes_total", Counter, [], "Bytes read to find the exact size of regions.";
    SCRUB_BYTES = "sheaf_scrub_bytes_total", Counter, [], "Bytes that this store has hashed to compare replicas.";
    PEERS_QUARANTINED = "sheaf_peers_quarantined_total", Counter, [], "Corrupt replicas that this store has put into quarantine.";
    EXPIRY_SEARCHES = "sheaf_expiry_searches_total", Counter, [], "Regions that their leader has read to find expired values.";
    EXPIRY_REMOVED_BYTES = "sheaf_expiry_removed_bytes_total", Counter, [], "Bytes of expired pairs that searches of this store have removed.";
    SIZE_SPLITS_WANTED = "sheaf_size_splits_wanted_total", Counter, [], "Reports to placement that a region is too large.";

    LIFECYCLE_RECORDS = "sheaf_lifecycle_records_total", Counter, [], "Lifecycle records written.";
    LIFECYCLE_UNFLUSHED = "sheaf_lifecycle_unflushed_records", Gauge, [], "Lifecycle records whose effect is not flushed yet.";

    TRANSPORT_FRAMES_SENT = "sheaf_transport_frames_sent_total", Counter, ["lane"], "Frames sent to other stores.";
    TRANSPORT_MESSAGES_SENT = "sheaf_transport_messages_sent_total", Counter, ["lane"], "Messages sent to other stores.";
    TRANSPORT_SENT_BYTES = "sheaf_transport_sent_bytes_total", Counter, ["lane"], "Encoded bytes of the frames sent to other stores.";
    TRANSPORT_FRAMES_RECEIVED = "sheaf_transport_frames_received_total", Counter, ["lane"], "Frames received from other stores.";
    TRANSPORT_MESSAGES_RECEIVED = "sheaf_transport_messages_received_total", Counter, ["lane"], "Messages received from other stores.";
    TRANSPORT_RECEIVED_BYTES = "sheaf_transport_received_bytes_total", Counter, ["lane"], "Encoded bytes of the frames received from other stores.";
    TRANSPORT_DROPPED = "sheaf_transport_dropped_messages_total", Counter, ["lane", "reason"], "Messages that were dropped because the queue was full, the memory limit was reached, the store was unknown or unreachable, or the message was too large for a frame.";
    TRANSPORT_QUEUE_BYTES = "sheaf_transport_queue_bytes", Gauge, ["lane"], "Bytes of messages that are waiting to be sent.";
    TRANSPORT_CONNECTS = "sheaf_transport_connects_total", Counter, ["lane"], "Connections (lanes) opened to other stores.";
    TRANSPORT_FAILURES = "sheaf_transport_failures_total", Counter, ["lane", "how"], "Connections (lanes) to other stores that broke or could not be opened.";
    TRANSPORT_REFUSED = "sheaf_transport_refused_streams_total", Counter, ["reason"], "Streams from other stores that this store refused or ended.";

    PLACEMENT_CALLS = "sheaf_placement_calls_total", Counter, [], "Requests of this store to placement.";
    PLACEMENT_CALL_FAILURES = "sheaf_placement_call_failures_total", Counter, [], "Requests of this store to placement that timed out.";
    PLACEMENT_REPORTS = "sheaf_placement_reports_total", Counter, [], "Region reports that the placement leader accepted.";
    PLACEMENT_TRANSACTIONS = "sheaf_placement_transactions_total", Counter, [], "Placement transactions proposed.";
    PLACEMENT_TIMESTAMPS = "sheaf_placement_timestamps_total", Counter, [], "Requests for timestamps that the placement leader has served. Each may take many.";
    PLACEMENT_OPERATIONS = "sheaf_placement_operations_total", Counter, ["kind"], "Operations that placement started.";
    PLACEMENT_SCRUBS = "sheaf_placement_scrubs_total", Counter, ["verdict"], "Comparisons of a region's replicas that placement has completed.";
    PLACEMENT_DISPUTED = "sheaf_placement_disputed_regions", Gauge, [], "Regions whose replicas differed at their last comparison.";
    PLACEMENT_OVERDUE = "sheaf_placement_unverified_regions", Gauge, [], "Regions that were not verified for twice the setting scrub_every.";
    PLACEMENT_LEADER = "sheaf_placement_leader", Gauge, [], "Set to 1 on the store that leads the placement group.";
    PLACEMENT_HOT_SPOTS = "sheaf_placement_hot_spots", Gauge, [], "Stores that are overloaded by requests that no split can divide.";
    PLACEMENT_OPERATIONS_RUNNING = "sheaf_placement_running_operations", Gauge, [], "Operations that are running.";

    SERVER_REQUESTS = "sheaf_server_requests_total", Counter, ["method"], "Client requests.";
    SERVER_REQUEST_SECONDS = "sheaf_server_request_seconds", Histogram, ["method"], "Time from the arrival of a request to its successful answer, also within BatchCommands.";
    SERVER_REFUSED = "sheaf_server_refused_total", Counter, ["error"], "Client requests that were answered with an error.";
    SERVER_OVERLOADED = "sheaf_server_overload_refusals_total", Counter, [], "Requests and connections that were refused because a limit of this store was reached.";
    CLIENT_REQUEST_SECONDS = "sheaf_client_request_seconds", Histogram, ["client"], "Time of successful requests, by the name of the caller's certificate, or by its IP address without TLS. This and the next three show the 32 busiest callers.";
    CLIENT_WRITTEN_BYTES = "sheaf_client_written_bytes_total", Counter, ["client"], "Bytes of the caller's successful writes.";
    CLIENT_READ_BYTES = "sheaf_client_read_bytes_total", Counter, ["client"], "Bytes of the keys and values in the answers to the caller.";
    CLIENT_REFUSED = "sheaf_client_refused_total", Counter, ["client"], "Requests of the caller that were refused as busy, or for its quota.";
    SERVER_CONNECTIONS = "sheaf_server_connections", Gauge, [], "Open connections of clients, other stores and operators.";
    SERVER_CONNECTIONS_REFUSED = "sheaf_server_connections_refused_total", Counter, [], "Connections that were refused because the store was at its limit of connections.";
    SERVER_CONNECTIONS_EVICTED = "sheaf_server_connections_evicted_total", Counter, [], "Connections of the host with the most that were closed for new ones.";
    ACCESS_REFUSED = "sheaf_access_refused_total", Counter, ["reason"], "Connections and requests that this store refused because of their certificate, role or user.";
    TLS_HANDSHAKES = "sheaf_tls_handshakes_total", Counter, ["kind"], "Completed handshakes with callers: full or resumed.";
    TLS_RELOADS = "sheaf_tls_reloads_total", Counter, ["result"], "Changes of the certificate files, which this store accepted or refused.";
    TLS_EXPIRY_SECONDS = "sheaf_tls_expiry_timestamp_seconds", Gauge, ["certificate"], "End of the validity of this store's certificate (store) and of the first CA of its chain to expire (ca), in seconds since 1970.";
    LOG_LINES_DROPPED = "sheaf_stderr_dropped_lines_total", Counter, [], "Log lines that were dropped because standard error was not read, or could not be written.";
    AUDIT_LOST = "sheaf_audit_lost_lines_total", Counter, [], "Lines of the audit trail that could not be written.";
    SERVER_STREAMS = "sheaf_server_streams", Gauge, [], "Open BatchCommands streams.";
    SERVER_BATCHES_RECEIVED = "sheaf_server_batches_received_total", Counter, [], "Batches of commands received.";
    SERVER_COMMANDS_RECEIVED = "sheaf_server_commands_received_total", Counter, [], "Commands received in batches.";
    SERVER_BATCHES_SENT = "sheaf_server_batches_sent_total", Counter, [], "Batches of answers sent.";
    SERVER_ANSWERS_SENT = "sheaf_server_answers_sent_total", Counter, [], "Answers sent in batches.";

    PROCESS_CPU_SECONDS = "process_cpu_seconds_total", Counter, [], "User and system CPU time of the process, in seconds.";
    PROCESS_CPU_WAIT_SECONDS = "sheaf_process_cpu_wait_seconds_total", Counter, [], "Time for which threads of the process were ready to run and waited for CPU, in seconds.";
    PROCESS_READ_BYTES = "sheaf_process_disk_read_bytes_total", Counter, [], "Bytes that the process has read from disks, and not from the page cache.";
    PROCESS_WRITTEN_BYTES = "sheaf_process_disk_written_bytes_total", Counter, [], "Bytes that the process has written to disks.";
    PROCESS_RESIDENT_BYTES = "process_resident_memory_bytes", Gauge, [], "Resident memory of the process.";
    PROCESS_OPEN_FILES = "process_open_fds", Gauge, [], "Open files and sockets of the process.";
    PROCESS_OPEN_FILES_MAX = "process_max_fds", Gauge, [], "Limit of the open files and sockets of the process.";
    BUILD_INFO = "sheaf_build_info", Gauge, ["version"], "Always 1; the label names the version of the program.";
    PROCESS_START_SECONDS = "process_start_time_seconds", Gauge, [], "Start of the process, in seconds since 1970.";
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fmt::Write, fs, path::Path};

    use super::*;

    #[test]
    fn names_are_unique_and_end_in_their_unit() {
        let mut seen = BTreeSet::new();
        for metric in ALL {
            assert!(seen.insert(metric.name), "{} is there twice", metric.name);
            match metric.kind {
                Kind::Counter => assert!(metric.name.ends_with("_total"), "{}", metric.name),
                Kind::Histogram => assert!(metric.name.ends_with("_seconds"), "{}", metric.name),
                Kind::Gauge => assert!(!metric.name.ends_with("_total"), "{}", metric.name),
            }
            // A scrape shows each help text alone, and in another order.
            let is_sentence = metric.help.starts_with(char::is_uppercase) && metric.help.ends_with('.');
            let refers_to_another = metric.help.contains("these ");
            let has_constant =
                metric.help.split(' ').any(|word| word.contains('_') && word == word.to_uppercase());
            assert!(is_sentence && !refers_to_another && !has_constant, "{}: {}", metric.name, metric.help);
        }
    }

    #[test]
    fn the_documentation_has_the_same_table() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/metrics.md");
        let wanted = document();
        if std::env::var_os("REWRITE").is_some() {
            fs::write(&path, &wanted).expect("docs can be written");
        }
        let found = fs::read_to_string(&path).expect("docs/reference/metrics.md is there");
        assert_eq!(found, wanted, "run `REWRITE=1 cargo test -p telemetry`");
    }

    fn document() -> String {
        let mut text = String::from(
            "# Metrics\n\n\
             `GET /metrics` on a store's address returns them in Prometheus' text format. The table is generated from\n\
             `components/telemetry/src/names.rs`. Each stage counts its batches and their contents: the number of requests\n\
             per entry, for example, is `sheaf_propose_requests_total / sheaf_propose_entries_total`.\n\n\
             | name | kind | labels | meaning |\n| --- | --- | --- | --- |\n",
        );
        for metric in ALL {
            let kind = match metric.kind {
                Kind::Counter => "counter",
                Kind::Gauge => "gauge",
                Kind::Histogram => "histogram",
            };
            let labels = metric.labels.join(", ");
            writeln!(text, "| `{}` | {kind} | {labels} | {} |", metric.name, metric.help)
                .expect("a string takes all");
        }
        text
    }
}
