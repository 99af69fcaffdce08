//! The dashboard for Grafana.

use serde_json::{Value, json};

/// Title, unit and query of each panel, three in a row: what clients get, the causes, the stores, the dangers, and
/// the figures behind the findings of `sheaf check`.
const PANELS: [(&str, &str, &str); 28] = [
    ("Requests", "reqps", "sum by (method) (rate(sheaf_server_requests_total[$__rate_interval]))"),
    (
        "Latency, p99",
        "s",
        "histogram_quantile(0.99, sum by (le, method) (rate(sheaf_server_request_seconds_bucket[$__rate_interval])))",
    ),
    ("Errors", "reqps", "sum by (error) (rate(sheaf_server_refused_total[$__rate_interval]))"),
    (
        "Stages of a write, p50",
        "s",
        "histogram_quantile(0.5, sum by (le, stage) (rate(sheaf_write_stage_seconds_bucket[$__rate_interval])))",
    ),
    ("Fsync, p99", "s", "histogram_quantile(0.99, rate(sheaf_log_fsync_seconds_bucket[$__rate_interval]))"),
    ("Threads waiting for CPU", "short", "rate(sheaf_process_cpu_wait_seconds_total[$__rate_interval])"),
    ("Leaders", "short", "sheaf_store_leaders"),
    (
        "Entries in a log batch",
        "short",
        "rate(sheaf_log_entries_total[$__rate_interval]) / rate(sheaf_log_batches_total[$__rate_interval])",
    ),
    ("Reserved memory", "bytes", "sum by (instance) (sheaf_ledger_reserved_bytes)"),
    ("Regions without a leader", "short", "sheaf_store_leaderless_regions"),
    ("Free space until writes are refused", "bytes", "sheaf_store_room_bytes"),
    ("Refused callers", "reqps", "sum by (reason) (rate(sheaf_access_refused_total[$__rate_interval]))"),
    ("Findings of sheaf check", "short", "max by (code) (sheaf_check_findings)"),
    ("Stores that answer", "short", r#"up{job="sheaf", cluster="$cluster"}"#),
    ("Unfit stores", "short", "sheaf_store_unfit > 0"),
    ("Regions with too few replicas", "short", "sheaf_store_regions_with_few_copies"),
    ("Suspected stores and broken links", "short", "sheaf_store_suspected_stores"),
    ("Clock offset", "s", "sheaf_store_clock_offset_seconds"),
    ("Pending compactions", "bytes", "sheaf_kv_pending_compaction_bytes"),
    ("Write stalls", "percentunit", "rate(sheaf_kv_write_stall_seconds_total[$__rate_interval])"),
    ("Reads that miss the cache", "reqps", "rate(sheaf_read_cache_misses_total[$__rate_interval])"),
    ("Corrupt replicas in the last hour", "short", "increase(sheaf_peers_quarantined_total[1h])"),
    ("Regions whose scrub is overdue", "short", "max(sheaf_placement_unverified_regions)"),
    ("Age of the last backup", "s", "time() - (max(sheaf_backup_last_timestamp_seconds) > 0)"),
    ("Transaction conflicts", "reqps", "rate(sheaf_txn_conflicts_total[$__rate_interval])"),
    ("GC safe point lag", "s", "max(sheaf_txn_safe_point_lag_seconds)"),
    ("Time until a certificate expires", "s", "sheaf_tls_expiry_timestamp_seconds - time()"),
    ("Oldest work without progress", "s", "max by (instance) (sheaf_store_oldest_work_seconds)"),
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
            "targets": [{ "refId": "A", "expr": in_cluster(query), "legendFormat": "__auto" }],
        })
    });
    // Without the label the variable is empty, which matches all stores.
    let cluster = json!({
        "name": "cluster",
        "type": "query",
        "datasource": { "type": "prometheus", "uid": "${source}" },
        "query": r#"label_values(up{job="sheaf"}, cluster)"#,
        "refresh": 2,
    });
    json!({
        "uid": "sheaf",
        "title": "Sheaf",
        "schemaVersion": 39,
        "refresh": "10s",
        "time": { "from": "now-1h", "to": "now" },
        "templating": { "list": [{ "name": "source", "type": "datasource", "query": "prometheus" }, cluster] },
        "panels": panels.collect::<Vec<_>>(),
    })
}

/// Lets each of Sheaf's metrics in a query choose the cluster.
fn in_cluster(query: &str) -> String {
    let is_border = |letter: char| !letter.is_alphanumeric() && letter != '_';
    let choose = |word: &str| match word.starts_with("sheaf_") {
        true => {
            let (name, rest) = word.split_at(word.find(is_border).unwrap_or(word.len()));
            format!(r#"{name}{{cluster="$cluster"}}{rest}"#)
        }
        false => word.to_owned(),
    };
    query.split_inclusive(is_border).map(choose).collect()
}
