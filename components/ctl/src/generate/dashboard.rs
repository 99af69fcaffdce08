//! The dashboard for Grafana.

use serde_json::{Value, json};

/// Title, unit and query of each panel, three in a row: what clients get, the causes, the stores, the dangers.
const PANELS: [(&str, &str, &str); 12] = [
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
