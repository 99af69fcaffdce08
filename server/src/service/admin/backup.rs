//! This store's part in the cut of a backup. The command runs the rounds, and moves the data.

use std::sync::Arc;

use proto::admin::{self, CutRequest, backup_server};
use tokio::task::spawn_blocking;
use tonic::{Request, Response, Status};
use types::{CutStep, PinRead};

use crate::{
    access::audited,
    state::{Running, State},
};

pub(crate) struct Backup(pub(crate) Arc<State>);

type Reported = Result<Response<admin::CutReport>, Status>;

impl Backup {
    async fn step(&self, step: CutStep, request: CutRequest) -> Reported {
        let Running { ident, store, .. } = self.0.started()?;
        if (request.cluster_id, request.store_id) != (ident.cluster_id.0, ident.store_id.0) {
            let text = format!("this is store {} of cluster {}", ident.store_id, ident.cluster_id);
            return Err(Status::failed_precondition(text));
        }
        let store = store.clone();
        Ok(Response::new(blocking(move || store.cut(step, request.pin_id)).await?.into()))
    }

    async fn audited_step(&self, step: CutStep, request: Request<CutRequest>) -> Reported {
        self.step(step, audited(request, |ask| format!("pin {:016x}", ask.pin_id)).0).await
    }
}

#[tonic::async_trait]
impl backup_server::Backup for Backup {
    async fn look(&self, request: Request<CutRequest>) -> Reported {
        self.step(CutStep::Look, request.into_inner()).await
    }

    async fn hold(&self, request: Request<CutRequest>) -> Reported {
        self.audited_step(CutStep::Hold, request).await
    }

    async fn pin(&self, request: Request<CutRequest>) -> Reported {
        self.audited_step(CutStep::Pin, request).await
    }

    async fn confirm(&self, request: Request<CutRequest>) -> Reported {
        self.step(CutStep::Confirm, request.into_inner()).await
    }

    async fn release(&self, request: Request<CutRequest>) -> Reported {
        self.step(CutStep::Release, request.into_inner()).await
    }

    async fn unpin(&self, request: Request<CutRequest>) -> Reported {
        self.audited_step(CutStep::Unpin, request).await
    }

    async fn read_pin(&self, request: Request<admin::PinRead>) -> Result<Response<admin::Page>, Status> {
        let read = PinRead::try_from(request.into_inner())
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let store = self.0.started()?.store.clone();
        let page = blocking(move || store.read_pin(&read)).await?;
        Ok(Response::new(page.map_err(|error| Status::failed_precondition(error.to_string()))?.into()))
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    spawn_blocking(work).await.map_err(|_| Status::unavailable("the store is stopping"))
}
