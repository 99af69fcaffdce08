//! The read-only part of PD's HTTP API: its version and members, the stores, and the regions.
//!
//! The pages show the same values as the gRPC service, under the names of PD's JSON. Figures that placement does not collect,
//! such as scores and the flow of a region, are left out.

mod parameters;
mod regions;
mod stores;

use std::sync::Arc;

use axum::{
    Router,
    response::{IntoResponse, Response},
    routing::get,
};
use http::StatusCode;
use serde_json::{Value, json};
use tonic::{Code, Status};

use crate::{http::json_response, service::status::status_of, state::State};

type Shared = axum::extract::State<Arc<State>>;

type Page = Result<Response, PageError>;

/// The failure of a page. PD's client retries at another member after any status but 400, 403 and 404.
struct PageError(Status);

pub(crate) fn router(state: Arc<State>) -> Router {
    Router::new()
        .route("/pd/api/v1/version", get(stores::version))
        .route("/pd/api/v1/health", get(stores::health))
        .route("/pd/api/v1/members", get(stores::members))
        .route("/pd/api/v1/leader", get(stores::leader))
        .route("/pd/api/v1/stores", get(stores::all))
        .route("/pd/api/v1/store/{id}", get(stores::by_id))
        .route("/pd/api/v1/regions", get(regions::all))
        .route("/pd/api/v1/regions/count", get(regions::count))
        .route("/pd/api/v1/regions/key", get(regions::in_range))
        .route("/pd/api/v1/regions/store/{id}", get(regions::on_store))
        .route("/pd/api/v1/region/id/{id}", get(regions::by_id))
        .route("/pd/api/v1/region/key/", get(regions::by_key))
        .route("/pd/api/v1/region/key/{key}", get(regions::by_key))
        .with_state(state)
}

fn page(body: &Value) -> Response {
    json_response(StatusCode::OK, body)
}

impl From<Status> for PageError {
    fn from(status: Status) -> PageError {
        PageError(status)
    }
}

impl From<placement::Error> for PageError {
    fn from(error: placement::Error) -> PageError {
        PageError(status_of(error))
    }
}

impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        let lasting =
            [(Code::InvalidArgument, StatusCode::BAD_REQUEST), (Code::NotFound, StatusCode::NOT_FOUND)];
        let found = lasting.into_iter().find(|(code, _)| *code == self.0.code());
        let status = found.map_or(StatusCode::SERVICE_UNAVAILABLE, |(_, status)| status);
        json_response(status, &json!({ "error": self.0.message() }))
    }
}
