//! The pages of plain HTTP: metrics, health, configuration, and the one page of PD that a TiKV client reads.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Query, State as Extracted},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::get,
};
use metrics::gauge;

use serde_json::json;
use telemetry::names;
use types::KeyMode;

use crate::{
    book::name_of,
    operator::{readiness, visit_regions},
    state::{Phase, State, VERSION},
};

/// The unit of a process's CPU times in the kernel's files: hundredths of a second.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns the router of all pages.
pub(crate) fn router(state: Arc<State>) -> Router {
    Router::new()
        .route("/metrics", get(metrics))
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/config", get(config))
        .route("/pd/api/v1/regions", get(regions))
        .with_state(state)
}

/// Returns the metrics in Prometheus' text format.
async fn metrics(Extracted(state): Extracted<Arc<State>>) -> Response {
    if let Some(running) = state.running() {
        let regions = running.store.regions();
        gauge!(names::STORE_REGIONS).set(regions.len() as f64);
        gauge!(names::STORE_LEADERS).set(running.store.leader_count() as f64);
    }
    gauge!(names::PROCESS_START_SECONDS).set(state.started.0 as f64 / 1_000.0);
    let text = state.exporter.render(observe_process());
    ([("content-type", "text/plain; version=0.0.4")], text).into_response()
}

/// Answers as long as the process lives.
async fn livez() -> &'static str {
    "ok\n"
}

/// Returns whether the store serves clients. `?verbose` lists each check.
async fn readyz(
    Extracted(state): Extracted<Arc<State>>,
    Query(query): Query<Vec<(String, String)>>,
) -> Response {
    let checks = readiness(&state).await;
    let is_ready = checks.iter().all(|(_, is_passed)| *is_passed);
    let mut text = String::new();
    if query.iter().any(|(name, _)| name == "verbose") {
        for (name, is_passed) in checks {
            let sign = if is_passed { '+' } else { '-' };
            text.push_str(&format!("[{sign}] {name}\n"));
        }
    }
    let waits = state.phase() == Phase::WaitingForInit;
    text.push_str(match (is_ready, waits) {
        (true, _) => "ready\n",
        (false, true) => "not ready: waiting for `sheaf init`\n",
        (false, false) => "not ready\n",
    });
    (if is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, text).into_response()
}

/// Returns the settings of this store, and the ones that tests of TiKV's clients read.
async fn config(Extracted(state): Extracted<Arc<State>>) -> Response {
    let key_mode = state.running().map(|running| running.key_mode).unwrap_or_default();
    let api_version = match key_mode {
        KeyMode::Raw | KeyMode::Txn => 1,
        KeyMode::Keyspaces => 2,
    };
    let mut settings: serde_json::Map<_, _> =
        state.settings.texts().map(|(name, text)| (name.to_owned(), text.into())).collect();
    settings.extend([
        ("version".to_owned(), VERSION.into()),
        ("keys".to_owned(), name_of(key_mode).into()),
        ("advertise_addr".to_owned(), state.address.as_str().into()),
    ]);
    let body = json!({
        "storage": { "api-version": api_version, "enable-ttl": true },
        "sheaf": settings,
    });
    json_response(StatusCode::OK, &body)
}

/// Returns the number of regions.
async fn regions(Extracted(state): Extracted<Arc<State>>) -> Response {
    let Some(running) = state.running() else {
        return json_response(
            StatusCode::SERVICE_UNAVAILABLE,
            &json!({ "error": "the store has not started yet" }),
        );
    };
    let mut count = 0_usize;
    match visit_regions(running, |_| count += 1).await {
        Ok(()) => json_response(StatusCode::OK, &json!({ "count": count })),
        Err(error) => json_response(StatusCode::SERVICE_UNAVAILABLE, &json!({ "error": error.to_string() })),
    }
}

fn json_response(status: StatusCode, body: &serde_json::Value) -> Response {
    (status, [("content-type", "application/json")], format!("{body}\n")).into_response()
}

/// Updates the metric of the process's memory, and returns its CPU time in seconds. `None`: the kernel has no such file.
fn observe_process() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The second field is a name in parentheses, with any characters. The other fields are counted from its end.
    let (_, behind) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = behind.split_whitespace().collect();
    let number = |place: usize| fields.get(place)?.parse::<u64>().ok();
    if let Some(pages) = number(21) {
        gauge!(names::PROCESS_RESIDENT_BYTES).set(pages as f64 * 4_096.0);
    }
    Some((number(11)? + number(12)?) as f64 / TICKS_PER_SECOND)
}
