//! The service `grpc.health.v1`, by which clients check whether a store lives. All services of a store have one status.
//!
//! The ready-made service of `tonic-health` ends a `Watch` of an unknown name with an error, which the protocol forbids.

use std::{pin::Pin, sync::Arc};

use futures::{Stream, StreamExt, stream};
use proto::health::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus, health_server,
};
use tonic::{Request, Response, Status};

use crate::{
    access::Rule,
    service::status::Reply,
    state::{Phase, State},
};

pub(crate) struct Health {
    state: Arc<State>,
}

impl Health {
    pub(crate) fn new(state: Arc<State>) -> Health {
        Health { state }
    }
}

type Statuses = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

#[tonic::async_trait]
impl health_server::Health for Health {
    type WatchStream = Statuses;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Reply<HealthCheckResponse> {
        let service = request.into_inner().service;
        if !is_known(&service) {
            let text = format!("there is no service {service:?}: leave the name empty to check the store");
            return Err(Status::not_found(text));
        }
        Ok(Response::new(answer(self.state.phase())))
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Reply<Statuses> {
        if !is_known(&request.get_ref().service) {
            // The protocol keeps the call open.
            let unknown = HealthCheckResponse { status: ServingStatus::ServiceUnknown.into() };
            return Ok(Response::new(Box::pin(stream::iter([Ok(unknown)]).chain(stream::pending()))));
        }
        let phases = self.state.phases();
        let statuses = stream::unfold((phases, true), |(mut phases, is_first)| async move {
            if !is_first {
                phases.changed().await.ok()?;
            }
            let phase = *phases.borrow_and_update();
            Some((Ok(answer(phase)), (phases, false)))
        });
        Ok(Response::new(Box::pin(statuses)))
    }
}

fn is_known(service: &str) -> bool {
    service.is_empty() || Rule::has_service(service)
}

fn answer(phase: Phase) -> HealthCheckResponse {
    let status = match phase {
        Phase::Serving => ServingStatus::Serving,
        Phase::Opening | Phase::WaitingForInit | Phase::Starting | Phase::Draining | Phase::Closing => {
            ServingStatus::NotServing
        }
    };
    HealthCheckResponse { status: status.into() }
}
