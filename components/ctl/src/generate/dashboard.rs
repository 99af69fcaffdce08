//! The dashboard for Grafana.

use serde_json::{Value, json};

/// Title, unit and query of each panel, three in a row: what clients get, the causes, the stores, the dangers, and
/// the figures behind the findings of `sheaf check`.
const PANELS: [(&str, &str, &str); 27] = [
    ("Requests", "reqps", "sum by (method) (rate(sheaf_server_requests_total[1m]))"),
    (
        "Latency, p99",
        "s",
        "histogram_quantile(0.99, sum by (le, method) (rate(sheaf_server_request_seconds_bucket[1m])))",
    ),
    ("Errors", "reqps", "sum by (error) (rate(sheaf_server_refused_total[1m]))"),
    (
        "Stages of a write, p50",
        "s",
        "histogram_quantile(0.5, sum by (le, stage) (rate(sheaf_write_stage_seconds_bucket[1m])))",
    ),
    ("Fsync, p99", "s", "histogram_quantile(0.99, rate(sheaf_log_fsync_seconds_bucket[1m]))"),
    ("Threads that wait for a processor", "short", "rate(sheaf_process_cpu_wait_seconds_total[1m])"),
    ("Leaders", "short", "sheaf_store_leaders"),
    (
        "Entries in a log batch",
        "short",
        "rate(sheaf_log_entries_total[1m]) / rate(sheaf_log_batches_total[1m])",
    ),
    ("Reserved memory", "bytes", "sum by (instance) (sheaf_ledger_reserved_bytes)"),
    ("Regions without a leader", "short", "sheaf_store_leaderless_regions"),
    ("Free disk", "bytes", "sheaf_store_available_bytes"),
    ("Refused callers", "reqps", "sum by (reason) (rate(sheaf_access_refused_total[1m]))"),
    ("Findings of sheaf check", "short", "max by (code) (sheaf_check_findings)"),
    ("Stores that answer", "short", "up{job=\"sheaf\"}"),
    ("Unfit stores", "short", "sheaf_store_unfit > 0"),
    ("Regions with too few copies", "short", "sheaf_store_regions_with_few_copies"),
    ("Suspected stores and broken links", "short", "sheaf_store_suspected_stores"),
    ("Offset of the clock", "s", "sheaf_store_clock_offset_seconds"),
    ("Owed compactions", "bytes", "sheaf_kv_pending_compaction_bytes"),
    ("Write stalls", "percentunit", "rate(sheaf_kv_write_stall_seconds_total[1m])"),
    ("Reads that miss the cache", "reqps", "rate(sheaf_read_cache_misses_total[1m])"),
    ("Damaged copies in the last hour", "short", "increase(sheaf_peers_quarantined_total[1h])"),
    ("Regions whose scrub is overdue", "short", "max(sheaf_placement_unverified_regions)"),
    ("Age of the last backup", "s", "time() - (max(sheaf_backup_last_timestamp_seconds) > 0)"),
    ("Conflicts of transactions", "reqps", "rate(sheaf_txn_conflicts_total[1m])"),
    ("Lag of the safe point", "s", "max(sheaf_txn_safe_point_lag_seconds)"),
    ("Time until a certificate expires", "s", "sheaf_tls_expiry_timestamp_seconds - time()"),
];

pub(super) fn dashboard() -> Value {
    let panels = PANELS.iter().enumerate().map(|(at, (title, unit, query))| {
        json!({
            "id": at + 1,
            "type": "timeseries",
            "title": title,
            "datasource": { "type": "prometheus", "uid": "${source}" },
            "gridPos": { "x": at % 3 * 8, "y": at / 3 * 8, "w": 8, "h": 8 },
            "fieldConfig": { "defaults": { "unit": unit }, "overrides": [] },
            "targets": [{ "refId": "A", "expr": query, "legendFormat": "__auto" }],
        })
    });
    json!({
        "uid": "sheaf",
        "title": "Sheaf",
        "schemaVersion": 39,
        "refresh": "10s",
        "time": { "from": "now-1h", "to": "now" },
        "templating": { "list": [{ "name": "source", "type": "datasource", "query": "prometheus" }] },
        "panels": panels.collect::<Vec<_>>(),
    })
}
