//! The console: one page that shows the answers of the command line, and asks for them twice a second. It changes nothing.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Router,
    extract::State as Extracted,
    response::{IntoResponse, Response},
    routing::get,
};
use http::StatusCode;
use tokio::sync::Mutex;

use crate::state::State;

/// The page loads nothing from elsewhere, and runs no script that a key could smuggle in.
const POLICY: &str = "default-src 'self'; img-src data:; frame-ancestors 'none'";

/// The time for which all open pages share one answer.
const SHARED_FOR: Duration = Duration::from_millis(250);

struct Console {
    state: Arc<State>,
    last: Arc<Mutex<Option<(Instant, Overview)>>>,
}

/// JSON, or the text of a failure.
type Overview = Result<String, String>;

pub(crate) fn router(state: Arc<State>) -> Router {
    let file = |kind: &'static str, text: &'static str| {
        get(([("content-type", kind), ("content-security-policy", POLICY)], text))
    };
    Router::new()
        .route("/", file("text/html; charset=utf-8", include_str!("page.html")))
        .route("/console/page.css", file("text/css; charset=utf-8", include_str!("page.css")))
        .route("/console/page.js", file("text/javascript; charset=utf-8", include_str!("page.js")))
        .route("/console/overview", get(overview))
        .with_state(Arc::new(Console { state, last: Arc::default() }))
}

async fn overview(Extracted(console): Extracted<Arc<Console>>) -> Response {
    let mut last = Arc::clone(&console.last).lock_owned().await;
    // With many regions the answer is a lot of work, which must not hold up the sockets. The task keeps the lock, so that
    // cancelled requests do not multiply it.
    let asked = tokio::task::spawn_blocking(move || {
        last.take_if(|(at, _)| at.elapsed() >= SHARED_FOR);
        let (_, answer) = last.get_or_insert_with(|| {
            let answer = ctl::overview(console.state.address.clone(), &console.state.credentials);
            (Instant::now(), answer.map_err(|failure| input::escaped_lines(&failure.to_string())))
        });
        answer.clone()
    });
    match asked.await.unwrap_or_else(|error| Err(error.to_string())) {
        Ok(json) => ([("content-type", "application/json")], json).into_response(),
        Err(text) => (StatusCode::SERVICE_UNAVAILABLE, text).into_response(),
    }
}
