//! This store's part in backups and restores. The command runs the rounds, and moves the data.

use std::{pin::pin, sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use placement::{AllocateTimestamps, ChangeSettings, GetRestores};
use proto::{
    admin::{self, CutRequest, FenceReport, FenceRequest, backup_server},
    placement as wire, vocabulary,
};
use store::{Proposal, RequestContext, Responder, Store};
use tokio::{
    sync::oneshot,
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tonic::{Request, Response, Status};
use types::{BackupRead, Command, CutStep, KeyRange, RegionId, feed::Feed, txn::Timestamp};

use super::status_of;
use crate::{
    access::audited,
    service::limits::{FENCE_REPORT_INTERVAL, FENCE_TIMEOUT, FENCES_BYTES_MAX, FENCES_MAX},
    service::status::Reply,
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
        self.step(step, audited(request, |call| format!("backup snapshot {:016x}", call.pin_id)).0).await
    }
}

#[tonic::async_trait]
impl backup_server::Backup for Backup {
    async fn look(&self, request: Request<CutRequest>) -> Reported {
        self.step(CutStep::Look, request.into_inner()).await
    }

    async fn hold(&self, request: Request<CutRequest>) -> Reported {
        self.audited_step(CutStep::Hold(Duration::from_millis(request.get_ref().hold_millis)), request).await
    }

    async fn pin(&self, request: Request<CutRequest>) -> Reported {
        self.audited_step(CutStep::Snapshot, request).await
    }

    async fn confirm(&self, request: Request<CutRequest>) -> Reported {
        self.step(CutStep::Confirm, request.into_inner()).await
    }

    async fn release(&self, request: Request<CutRequest>) -> Reported {
        self.step(CutStep::Release, request.into_inner()).await
    }

    async fn unpin(&self, request: Request<CutRequest>) -> Reported {
        self.audited_step(CutStep::Discard, request).await
    }

    async fn read_pin(&self, request: Request<admin::PinRead>) -> Reply<admin::Page> {
        let read = BackupRead::try_from(request.into_inner())
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let store = self.0.started()?.store.clone();
        // A timer takes up to a millisecond, even for no time.
        if let Some(rest) = Some(store.backup_rest()).filter(|rest| !rest.is_zero()) {
            sleep(rest).await;
        }
        let page = blocking(move || store.read_backup(&read)).await?;
        Ok(Response::new(page.map_err(|error| Status::failed_precondition(error.to_string()))?.into()))
    }

    async fn get_restores(&self, _: Request<wire::GetRestores>) -> Reply<wire::Restores> {
        let restores = self.0.started()?.call(GetRestores {}).await.map_err(status_of)?;
        Ok(Response::new((*restores).into()))
    }

    async fn report_saved(&self, request: Request<vocabulary::Feed>) -> Reply<wire::ChangeSettingsResponse> {
        let vocabulary::Feed { id, saved_ts, .. } = request.into_inner();
        let report = ChangeSettings::of_saved(Feed { id, saved_ts: Timestamp(saved_ts), ..Feed::default() });
        self.0.started()?.call(report).await.map_err(status_of)?;
        Ok(Response::new(wire::ChangeSettingsResponse {}))
    }

    async fn fence(&self, request: Request<FenceRequest>) -> Reply<FenceReport> {
        let (FenceRequest { cluster_id, range, least_owner, closed }, _) =
            audited(request, |call| format!("owner {}", call.least_owner));
        let running = self.0.started()?;
        if cluster_id != running.ident.cluster_id.0 {
            let refusal = types::OtherCluster { meant: cluster_id, own: running.ident.cluster_id.0 };
            return Err(Status::failed_precondition(refusal.to_string()));
        }
        // A fence in the future would keep out every restore until then.
        if least_owner > running.call(AllocateTimestamps { count: 1 }).await.map_err(status_of)?.version() {
            return Err(Status::invalid_argument(format!(
                "owner {least_owner} is not a timestamp of this cluster"
            )));
        }
        let range = range.ok_or_else(|| Status::invalid_argument("the request has no range"))?.into();
        let fenced = fence_led(&running.store, &range, least_owner, closed.map(Into::into)).await;
        Ok(Response::new(FenceReport { ranges: fenced.into_iter().map(Into::into).collect() }))
    }
}

/// Fences the regions that this store leads, from the first key on, and returns their parts of the range.
async fn fence_led(
    store: &Store,
    range: &KeyRange,
    least_owner: u64,
    closed: Option<KeyRange>,
) -> Vec<KeyRange> {
    let mut parts = store.led_parts(range);
    parts.sort_by(|(_, left), (_, right)| left.start_key.cmp(&right.start_key));
    let ranges = parts.iter().flat_map(|(_, part)| closed.iter().chain([part]));
    let key_bytes: usize = ranges.map(|range| range.start_key.len() + range.end_key.len()).sum();
    let at_once = (FENCES_BYTES_MAX * parts.len() / key_bytes.max(1)).clamp(1, FENCES_MAX);
    let fences = stream::iter(parts)
        .take_until(sleep(FENCE_REPORT_INTERVAL))
        .map(|(region_id, part)| fence(store, region_id, part, least_owner, closed.clone()));
    let (mut fences, mut fenced) = (pin!(fences.buffer_unordered(at_once)), Vec::new());
    while let Ok(Some(part)) = timeout(FENCE_TIMEOUT, fences.next()).await {
        fenced.extend(part);
    }
    fenced
}

/// Returns the range, if its region has applied the fence.
async fn fence(
    store: &Store,
    region_id: RegionId,
    range: KeyRange,
    least_owner: u64,
    closed: Option<KeyRange>,
) -> Option<KeyRange> {
    let (sender, answer) = oneshot::channel();
    store.submit(vec![Proposal {
        context: RequestContext { region_id, is_light: true, ..RequestContext::default() },
        request: Command::Fence { range: range.clone(), least_owner, closed: closed.map(Box::new) }.into(),
        responder: Responder::new(move |result| drop(sender.send(result))),
    }]);
    matches!(answer.await, Ok(Ok(_))).then_some(range)
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    spawn_blocking(work).await.map_err(|_| Status::unavailable("the store is stopping"))
}
