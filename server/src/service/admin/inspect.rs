//! Stats, history, events, local operations, locks and the audit trail. Each store has its own, and the one that is asked gathers
//! those of the others.

use std::{cmp::Reverse, sync::Arc, time::UNIX_EPOCH};

use futures::future::join_all;
use placement::AllocateTimestamps;
use proto::{
    admin::{
        Event, HistoryRequest, HistoryResponse, ListEventsRequest, ListEventsResponse,
        ListLocalOperationsRequest, ListLocalOperationsResponse, ListLocksRequest, ListLocksResponse, Vitals,
        VitalsRequest, inspect_client::InspectClient, inspect_server,
    },
    placement::OperationState,
};
use telemetry::Line;
use tokio::{task::spawn_blocking, time::timeout};
use tonic::{Request, Response, Status, transport::Channel};
use types::StoreId;

use crate::{
    clock::wall_now,
    operator::{locks, vitals},
    service::{
        admin::convert::operation_row,
        limits::{COLUMNS_MAX, GATHER_TIMEOUT, OWN_LIST_TIMEOUT, SURVEY_BYTES_MAX},
        status::Reply,
    },
    state::{Running, State},
};

pub(crate) struct Inspect(pub(crate) Arc<State>);

#[tonic::async_trait]
impl inspect_server::Inspect for Inspect {
    async fn get_vitals(&self, request: Request<VitalsRequest>) -> Reply<Vitals> {
        Ok(Response::new(own_stats(&self.0, self.0.started()?, request.into_inner())))
    }

    async fn get_history(&self, request: Request<HistoryRequest>) -> Reply<HistoryResponse> {
        let (request, running) = (request.into_inner(), self.0.started()?);
        // The keys before and behind a part of the map have a range each.
        if request.start_keys.len() > COLUMNS_MAX + 2 || !request.start_keys.is_sorted() {
            return Err(Status::invalid_argument(format!(
                "a history has up to {COLUMNS_MAX} ascending keys"
            )));
        }
        let own = self.0.history.lock().last(request.span_millis, &request.start_keys, wall_now());
        let mut own = own.ok_or_else(|| Status::invalid_argument("stores keep the history of one day"))?;
        own.store_id = running.ident.store_id.0;
        let mut all = HistoryResponse { stores: vec![own], silent_store_ids: Vec::new() };
        if !request.is_local {
            let local = &HistoryRequest { is_local: true, ..request };
            let question =
                |mut other: InspectClient<Channel>| async move { other.get_history(local.clone()).await };
            for (id, answer) in gather(&self.0, running, question).await {
                // Another store may have taken the address.
                match answer.and_then(|mut answer| answer.stores.pop()).filter(|it| it.store_id == id.0) {
                    Some(history) => all.stores.push(history),
                    None => all.silent_store_ids.push(id.0),
                }
            }
        }
        Ok(Response::new(all))
    }

    async fn list_events(&self, request: Request<ListEventsRequest>) -> Reply<ListEventsResponse> {
        let (request, mut lines) = (request.into_inner(), self.0.journal.events());
        if request.has_details {
            lines.extend(self.0.journal.details());
        }
        let local = ListEventsRequest { is_local: true, ..request };
        self.join(request, lines.into_iter().map(event_of).collect(), |mut other| async move {
            other.list_events(local).await
        })
        .await
    }

    async fn list_audit(&self, request: Request<ListEventsRequest>) -> Reply<ListEventsResponse> {
        let (request, access) = (request.into_inner(), Arc::clone(&self.0.access));
        let own = read_own(move || access.audit.read()).await?;
        let local = ListEventsRequest { is_local: true, ..request };
        self.join(request, own, |mut other| async move { other.list_audit(local).await }).await
    }

    async fn list_local_operations(
        &self,
        request: Request<ListLocalOperationsRequest>,
    ) -> Reply<ListLocalOperationsResponse> {
        let is_local = request.into_inner().is_local;
        Ok(Response::new(local_operations(&self.0, self.0.started()?, is_local).await))
    }

    async fn list_locks(&self, request: Request<ListLocksRequest>) -> Reply<ListLocksResponse> {
        let (request, running) = (request.into_inner(), self.0.started()?);
        let (store, store_id) = (running.store.clone(), running.ident.store_id);
        // Without placement the list is wanted all the more, and the clock gives the ages.
        if let Ok(Ok(now)) = timeout(GATHER_TIMEOUT / 4, running.call(AllocateTimestamps { count: 1 })).await
        {
            store.note_timestamp(now.version());
        }
        let own = read_own(move || locks::own(&store, store_id, request)).await?;
        let mut all = own.map_err(|error| Status::failed_precondition(error.to_string()))?;
        if !request.is_local {
            let local = ListLocksRequest { is_local: true, ..request };
            for (id, answer) in
                gather(&self.0, running, |mut other| async move { other.list_locks(local).await }).await
            {
                match answer {
                    Some(answer) => locks::add(&mut all, answer, request),
                    None => all.silent_store_ids.push(id.0),
                }
            }
        }
        Ok(Response::new(all))
    }
}

impl Inspect {
    /// Joins this store's events with those of the others.
    async fn join<F: Future<Output = Result<Response<ListEventsResponse>, Status>>>(
        &self,
        request: ListEventsRequest,
        mut events: Vec<Event>,
        question: impl Fn(InspectClient<Channel>) -> F,
    ) -> Reply<ListEventsResponse> {
        let own_id = self.0.ident().map_or(0, |ident| ident.store_id.0);
        events.retain(|event| event.at_millis >= request.since_millis);
        events.iter_mut().for_each(|event| event.store_id = own_id);
        let mut silent_store_ids = Vec::new();
        if let Some(running) = self.0.running().filter(|_| !request.is_local) {
            for (id, answer) in gather(&self.0, running, question).await {
                match answer {
                    Some(answer) => events.extend(answer.events),
                    None => silent_store_ids.push(id.0),
                }
            }
        }
        events.sort_by_key(|event| event.at_millis);
        Ok(Response::new(ListEventsResponse { events, silent_store_ids }))
    }
}

/// Returns the splits and the drains of leaders of this store, and unless `is_local` those of the others.
pub(super) async fn local_operations(
    state: &State,
    running: &Running,
    is_local: bool,
) -> ListLocalOperationsResponse {
    let own = state.operations.lock().list(&running.store);
    let (mut operations, mut silent_store_ids) =
        (Vec::from_iter(own.into_iter().map(operation_row)), Vec::new());
    if !is_local {
        let local = ListLocalOperationsRequest { is_local: true };
        let question =
            |mut other: InspectClient<Channel>| async move { other.list_local_operations(local).await };
        for (id, answer) in gather(state, running, question).await {
            match answer {
                Some(answer) => operations.extend(answer.operations),
                None => silent_store_ids.push(id.0),
            }
        }
    }
    // A caller may have tried one split at several stores. The attempt that may have come furthest counts.
    let ranks = [OperationState::Unspecified, OperationState::Running, OperationState::Done];
    operations.sort_by_key(|row| (row.id, Reverse(ranks.iter().position(|state| *state == row.state()))));
    operations.dedup_by_key(|row| row.id);
    ListLocalOperationsResponse { operations, silent_store_ids }
}

/// Returns the stats of this store, with the state of its links.
fn own_stats(state: &State, running: &Running, request: VitalsRequest) -> Vitals {
    let unheard_store_ids = running.transport.unheard_stores().into_iter().map(|id| id.0).collect();
    Vitals { unheard_store_ids, ..vitals(state, running, request) }
}

/// Returns the stats of all stores that answer, in order of id.
pub(crate) async fn all_stats(state: &State, running: &Running, request: VitalsRequest) -> Vec<Vitals> {
    let others = gather(state, running, |mut other| async move { other.get_vitals(request).await }).await;
    let others =
        others.into_iter().filter_map(|(id, answer)| answer.filter(|vitals| vitals.store_id == id.0));
    let mut all: Vec<_> = others.chain([own_stats(state, running, request)]).collect();
    all.sort_by_key(|vitals| vitals.store_id);
    all
}

/// Reads a list from this store's disk.
async fn read_own<T: Send + 'static>(read: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    timeout(OWN_LIST_TIMEOUT, spawn_blocking(read))
        .await
        .map_err(|_| Status::unavailable("this store cannot read its list in time: check its disk"))?
        .map_err(|error| Status::unavailable(error.to_string()))
}

/// Asks all other stores at once. It does not wait long for one whose heartbeats have stopped.
async fn gather<T, F: Future<Output = Result<Response<T>, Status>>>(
    state: &State,
    running: &Running,
    question: impl Fn(InspectClient<Channel>) -> F,
) -> Vec<(StoreId, Option<T>)> {
    let (question, suspected) = (&question, &running.store.condition().suspected);
    let mut others = state.book.addresses();
    others.retain(|(id, _)| *id != running.ident.store_id);
    // The answers share this store's link, so each waits while any moves.
    let meter = &net::Meter::default();
    let answers = others.into_iter().map(|(id, address)| async move {
        let answer = async {
            let (channel, _) = state.dial_metered(id, &address, meter.clone()).await.ok()?;
            Some(
                question(InspectClient::new(channel).max_decoding_message_size(SURVEY_BYTES_MAX))
                    .await
                    .ok()?
                    .into_inner(),
            )
        };
        let time_max = if suspected.contains(&id) { GATHER_TIMEOUT / 10 } else { GATHER_TIMEOUT };
        (id, meter.timeout(time_max, Box::pin(answer)).await.flatten())
    });
    join_all(answers).await
}

fn event_of(line: Line) -> Event {
    Event {
        at_millis: line
            .at
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_millis()
            .try_into()
            .unwrap_or(u64::MAX),
        is_warning: line.is_warning,
        text: line.message,
        fields: line.fields.into_iter().map(|(name, text)| (name.to_owned(), text)).collect(),
        ..Event::default()
    }
}
