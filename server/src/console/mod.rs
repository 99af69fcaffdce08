//! The console: pages that show the answers of the command line, and ask for them again and again. It changes nothing.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Router,
    extract::{Query, State as Extracted},
    response::{IntoResponse, Response},
    routing::get,
};
use ctl::{Code, Question, View};
use http::StatusCode;
use tokio::sync::Mutex;

use crate::state::State;

/// The page loads nothing from elsewhere, and runs no script that a key could smuggle in.
const POLICY: &str = "default-src 'self'; img-src data:; frame-ancestors 'none'";

/// The scripts are no modules, because a browser names its origin when it fetches a module, and the listener refuses that.
const SCRIPT: &str = concat!(
    "\"use strict\";\n",
    include_str!("page/format.js"),
    include_str!("page/dom.js"),
    include_str!("page/address.js"),
    include_str!("page/grid.js"),
    include_str!("page/map.js"),
    include_str!("page/history.js"),
    include_str!("page/tables.js"),
    include_str!("page/details.js"),
    include_str!("page/pages.js"),
    include_str!("page/main.js"),
);

/// The time for which all open pages share one answer.
const SHARED_FOR: Duration = Duration::from_millis(250);

struct Console {
    state: Arc<State>,
    /// A view has one question in progress at a time, so a slow one holds up no other view.
    last: parking_lot::Mutex<BTreeMap<View, Arc<Mutex<Option<Last>>>>>,
}

/// The last answer of a view.
struct Last {
    question: Question,
    at: Instant,
    /// JSON, or the text of a failure.
    answer: Result<String, (StatusCode, String)>,
}

pub(crate) fn router(state: Arc<State>) -> Router {
    let file = |kind: &'static str, text: &'static str| {
        get(([("content-type", kind), ("content-security-policy", POLICY)], text))
    };
    Router::new()
        .route("/", file("text/html; charset=utf-8", include_str!("page/page.html")))
        .route("/console/page.css", file("text/css; charset=utf-8", include_str!("page/page.css")))
        .route("/console/page.js", file("text/javascript; charset=utf-8", SCRIPT))
        .route("/console/answer", get(answer))
        .route("/console/suspects", get(suspects))
        .route("/console/overview", get(|console| answer(console, Query(Question::default()))))
        .with_state(Arc::new(Console { state, last: parking_lot::Mutex::default() }))
}

async fn answer(Extracted(console): Extracted<Arc<Console>>, Query(question): Query<Question>) -> Response {
    let last = Arc::clone(console.last.lock().entry(question.view).or_default());
    let mut last = last.lock_owned().await;
    // With many regions the answer is a lot of work, which must not hold up the sockets. The task keeps the lock, so that
    // cancelled requests do not multiply it.
    let asked = tokio::task::spawn_blocking(move || {
        last.take_if(|last| last.question != question || last.at.elapsed() >= SHARED_FOR);
        let last = last.get_or_insert_with(|| {
            let answer = question.fetch(&console.state.address, &console.state.credentials);
            let answer =
                answer.map_err(|failure| (status_of(&failure), input::escaped_lines(&failure.to_string())));
            Last { question, at: Instant::now(), answer }
        });
        last.answer.clone()
    });
    match asked.await.unwrap_or_else(|error| Err((StatusCode::SERVICE_UNAVAILABLE, error.to_string()))) {
        Ok(json) => ([("content-type", "application/json")], json).into_response(),
        Err(failure) => failure.into_response(),
    }
}

/// Returns the ids of the stores whose heartbeats are missing here. It asks no other store and looks at no region, so it is
/// quick even while the elections after a kill hold up every other answer.
async fn suspects(Extracted(console): Extracted<Arc<Console>>) -> Response {
    let suspected =
        console.state.running().into_iter().flat_map(|running| running.store.condition().suspected);
    let ids: serde_json::Value = suspected.map(|id| id.0).collect();
    ([("content-type", "application/json")], ids.to_string()).into_response()
}

fn status_of(failure: &ctl::Failure) -> StatusCode {
    let statuses = [(Code::NotFound, StatusCode::NOT_FOUND), (Code::Usage, StatusCode::BAD_REQUEST)];
    let found = statuses.into_iter().find(|(code, _)| *code == failure.code());
    found.map_or(StatusCode::SERVICE_UNAVAILABLE, |(_, status)| status)
}
