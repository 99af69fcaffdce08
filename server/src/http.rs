//! The pages of plain HTTP: metrics, health and configuration.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Query, State as Extracted},
    http::{StatusCode, Uri},
    response::{IntoResponse, Response},
    routing::get,
};

use serde_json::json;
use types::KeyMode;

use crate::{
    access::Rule,
    console,
    operator::{findings, metrics_text, readiness},
    state::{Phase, State, VERSION},
};

/// Returns the router of these pages and of the console.
pub(crate) fn router(state: Arc<State>) -> Router {
    Router::new()
        .route("/metrics", get(metrics))
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/config", get(config))
        .with_state(Arc::clone(&state))
        .merge(console::router(state))
        .fallback(unsupported)
}

/// Answers a path that passes a rule with a wildcard, and is no page.
async fn unsupported(uri: Uri) -> (StatusCode, String) {
    (StatusCode::NOT_FOUND, format!("{}\n", Rule::unsupported(uri.path())))
}

/// Returns the metrics in Prometheus' text format.
async fn metrics(Extracted(state): Extracted<Arc<State>>) -> Response {
    findings::want();
    let text = metrics_text(&state);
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
    text.push_str(&match state.phase() {
        _ if is_ready => "ready\n".to_owned(),
        Phase::WaitingForInit => "not ready: waiting for `sheaf init`\n".to_owned(),
        Phase::Serving => {
            let failed: Vec<_> =
                checks.iter().filter(|(_, is_passed)| !is_passed).map(|(name, _)| *name).collect();
            format!("not ready: these checks fail: {}\n", failed.join(", "))
        }
        phase @ (Phase::Opening | Phase::Starting | Phase::Draining | Phase::Closing) => {
            format!("not ready: the store {}\n", phase.text())
        }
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
        ("keys".to_owned(), key_mode.name().into()),
        ("advertise_addr".to_owned(), state.address.as_str().into()),
    ]);
    let body = json!({
        "storage": { "api-version": api_version, "enable-ttl": true },
        "sheaf": settings,
    });
    json_response(StatusCode::OK, &body)
}

pub(crate) fn json_response(status: StatusCode, body: &serde_json::Value) -> Response {
    (status, [("content-type", "application/json")], format!("{body}\n")).into_response()
}
