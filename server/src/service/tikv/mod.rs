//! The data service: single requests, and the stream of [`batch`].

pub(super) mod batch;
pub(super) mod calls;
pub(super) mod client_kind;
mod delete_range;
mod destroy;
mod empty_range;
mod feedback;
pub(super) mod gate;
mod guards;
pub(super) mod region_error;
pub(super) mod scan;
mod sink;
mod split;
mod unsupported;

use std::sync::Arc;

use futures::future::BoxFuture;
use metrics::counter;
use proto::{kvrpcpb as wire, tikvpb};
use store::{Account, Proposal, ReadRequest};
use telemetry::names;
use tokio::sync::oneshot;
use tonic::{Code, Request, Response, Status, Streaming, metadata::MetadataMap};
use types::{Answer, Outcome, Query, Token};

use self::{
    batch::BatchStream,
    calls::{
        Read, Response as _, Write, answer_bytes, answer_for_client, answered, for_client, no_room,
        wants_token, written,
    },
    client_kind::ClientKind,
    gate::Gate,
    region_error::Refusal,
    scan::follow,
    split::split_for_client,
};
use crate::{
    access::{Caller, Change, audited},
    callers::Waiting,
    listener::{Admitted, ConnectionMemory, HeldBytes, PendingRequests, Unbuffered},
    service::deadline::timeout_of,
    service::status::Reply,
    state::{Phase, Running, State, not_begun},
    stats::requests::Method,
};

/// The header with which a client asks a store to pass a call on to the store at this address.
const FORWARDED_HOST: &str = "tikv-forwarded-host";

pub(crate) struct Tikv {
    state: Arc<State>,
}

impl Tikv {
    pub(crate) fn new(state: Arc<State>) -> Tikv {
        Tikv { state }
    }

    fn running(&self, metadata: &MetadataMap) -> Result<(&Running, Gate), Status> {
        let running = self.state.started()?;
        // Clients take any response, even a region error, as proof that this store reaches the other one.
        if metadata.get(FORWARDED_HOST).is_some_and(|host| !host.is_empty() && *host != *self.state.address) {
            return Err(Status::unavailable("a store forwards no calls: ask the region's leader"));
        }
        let (cluster_id, key_mode, client) =
            (running.ident.cluster_id, running.key_mode, ClientKind::of(metadata));
        Ok((running, Gate { cluster_id, key_mode, client, timeout: None, is_light: false }))
    }

    /// Begins a call with a single request, which counts as pending until the last result is dropped.
    fn begin<T>(&self, request: &Request<T>) -> Result<(&Running, Gate, PendingRequests), Status> {
        let (running, gate) = self.running(request.metadata())?;
        let pending = memory_of(request).begin(1);
        let (timeout, is_light) = (timeout_of(request.metadata()), pending.is_light_with(0));
        Ok((running, Gate { timeout, is_light, ..gate }, pending))
    }

    async fn write<W: Write>(&self, request: Request<W>) -> Reply<W::Response> {
        let (running, gate, _pending) = self.begin(&request)?;
        counter!(names::SERVER_REQUESTS, "method" => W::NAME).increment(1);
        let (caller, arrived) = (Caller::of(&request), self.state.callers.on_arrival());
        let mut request = request.into_inner();
        let view = caller.region_view(&running.store, gate.key_mode);
        let context = view.real_context(request.take_context());
        let wants_token = wants_token(context.as_ref());
        let sign = gate.signer(wants_token);
        let (context, request) =
            match gate.write(context, |holder| caller.permit_write(W::NAME, holder, request.command())) {
                Ok(taken) => taken,
                Err(refusal) => return Ok(Response::new(W::Response::refused(refusal))),
            };
        let (region_id, failure_of) = (context.region_id, gate.failure_of(&request.command));
        let (share, (sender, receiver)) = (caller.share(&self.state.callers), oneshot::channel());
        let ticket = match share.admit(W::METHOD, region_id, request.command.size_bytes(), arrived) {
            Ok(ticket) => ticket,
            Err(wait) => return Ok(Response::new(W::Response::refused(Refusal::over_quota(wait)))),
        };
        let (delay, answer) =
            (ticket.delay(), |to: oneshot::Sender<_>, result, token, _| drop(to.send((result, token))));
        let responder = ticket.responder(sender, oneshot::Sender::is_closed, Outcome::shown_bytes, answer);
        let passed =
            guards::pass(&self.state, &running.store, gate.client, Proposal { context, request, responder });
        passed.into_iter().for_each(|proposal| match delay {
            Some(cost) => share.delay(&running.store, Waiting::Write(proposal), cost, arrived),
            None => running.store.submit(vec![proposal]),
        });
        let (result, token) = receiver.await.map_err(|_| Status::unavailable("the store is stopping"))?;
        failure_of(&result).map_or(Ok(()), Err)?;
        let result = result
            .map(|outcome| for_client(outcome, caller.ranges()))
            .map_err(|error| Refusal::of(view.show_error(error), region_id));
        Ok(Response::new(written::<W>(result, sign(token))))
    }

    async fn finish<W: Write>(&self, request: Request<W>) -> Reply<W::Response> {
        self.write(request).await
    }

    async fn read<R: Read>(&self, request: Request<R>) -> Reply<R::Response> {
        let (running, gate, _pending) = self.begin(&request)?;
        counter!(names::SERVER_REQUESTS, "method" => R::NAME).increment(1);
        let mut held = memory_of(&request).hold(Account::Answers);
        let (caller, arrived) = (Caller::of(&request), self.state.callers.on_arrival());
        let mut request = request.into_inner();
        let view = caller.region_view(&running.store, gate.key_mode);
        let context = view.real_context(request.take_context());
        let wants_token = wants_token(context.as_ref());
        let sign = gate.signer(wants_token);
        let ignores_errors =
            gate.client == ClientKind::EarlyRust && matches!(R::METHOD, Method::RawScanRequest);
        let refuse = |refusal| {
            if ignores_errors {
                Err(scan::failure(refusal))
            } else {
                Ok(R::Response::refused(gate.refusal(refusal)))
            }
        };
        let mut pairs_max = usize::MAX;
        let query = request.query().map(|query| {
            let Query::Scan(scan) = query else { return query };
            pairs_max = scan.limit as usize;
            scan::within_prefixes(scan, caller.ranges(), gate.key_mode)
        });
        let (context, query) = match gate.read(context, || caller.permit_read(R::NAME, query)) {
            Ok(taken) => taken,
            Err(refusal) => return refuse(refusal).map(Response::new),
        };
        let (region_id, share) = (context.region_id, caller.share(&self.state.callers));
        let ticket = match share.admit(R::METHOD, region_id, 0, arrived) {
            Ok(ticket) => ticket,
            Err(wait) => return refuse(Refusal::over_quota(wait)).map(Response::new),
        };
        // Java's client goes on at the region's end as its cache has it after the answer, so it needs the refusal.
        let scan = if let Query::Scan(scan) = &query { ignores_errors.then(|| scan.clone()) } else { None };
        let ((sender, receiver), delay) = (oneshot::channel(), ticket.delay());
        let answer = move |sender: oneshot::Sender<_>, result, token: Option<Token>, _| {
            let result = keep(result, &mut held);
            drop(sender.send((result, token, held)));
        };
        let responder = ticket.responder(sender, oneshot::Sender::is_closed, answer_bytes, answer);
        let read = ReadRequest { context, query, responder };
        match delay {
            Some(cost) => share.delay(&running.store, Waiting::Read(read), cost, arrived),
            None => running.store.read(vec![read]),
        }
        let (result, token, mut held) =
            receiver.await.map_err(|_| Status::unavailable("the store is stopping"))?;
        let result = match (result, scan) {
            (Err(refusal), Some(scan)) => {
                keep(follow(&running.store, &context, scan, refusal).await, &mut held)
            }
            (result, _) => result,
        };
        let mut response = Response::new(match result {
            Ok(mut answer) => {
                if let Answer::Pairs(pairs) = &mut answer {
                    pairs.truncate(pairs_max);
                }
                answered::<R>(Ok(answer_for_client(gate.answer(answer), caller.ranges())), sign(token))
            }
            Err(error) => refuse(Refusal::of(view.show_error(error), region_id))?,
        });
        response.extensions_mut().insert(Admitted::room(held));
        Ok(response)
    }
}

/// Reserves memory for an answer until the client has read it. Without memory it returns a refusal.
fn keep(result: store::Result<Answer>, held: &mut HeldBytes) -> store::Result<Answer> {
    let answer = result?;
    if held.grow(answer_bytes(&answer)) { Ok(answer) } else { Err(no_room()) }
}

/// Returns the memory account of the connection by which a request came.
fn memory_of<T>(request: &Request<T>) -> Arc<ConnectionMemory> {
    let memory = request.extensions().get::<Arc<ConnectionMemory>>();
    Arc::clone(memory.expect("the listener adds it to every request"))
}

/// Declares the handlers of [`unsupported`] methods in the form that `async_trait` makes, which does not look into macros.
macro_rules! refusing {
    ($($method:ident: $request:ident $(in $arm:ident)? => $response:ident $error:tt)*) => {$(
        fn $method<'own, 'call>(&'own self, _: Request<wire::$request>) -> BoxFuture<'call, Reply<wire::$response>>
        where
            'own: 'call,
            Self: 'call,
        {
            Box::pin(std::future::ready(Ok(Response::new(unsupported::$method()))))
        }
    )*};
}

/// Returns the status with which a stream ends, when the store closes its connection.
fn closing(state: &State, memory: &ConnectionMemory) -> impl Future<Output = Status> + use<> {
    let (stopping, evicted) = (state.reached(Phase::Closing), memory.usage.evicted());
    async move {
        tokio::select! {
            () = stopping => Phase::Closing.refusal(),
            () = evicted => not_begun("is at its limit of connections, and this host has the most"),
        }
    }
}

macro_rules! unary {
    ($($method:ident: $kind:ident $request:ident => $response:ident, $text:ident $(, in $arm:ident)?;)*) => {
        #[tonic::async_trait]
        impl tikvpb::tikv_server::Tikv for Tikv {
            type BatchCommandsStream = futures::stream::Empty<Result<proto::batch::Answers, Status>>;

            async fn batch_commands(
                &self,
                request: Request<Streaming<proto::batch::Requests>>,
            ) -> Reply<Self::BatchCommandsStream> {
                let (running, gate) = self.running(request.metadata())?;
                let gate = Gate { client: ClientKind::of_stream(request.metadata()), ..gate };
                let (memory, caller) = (memory_of(&request), Caller::of(&request));
                let closing = Box::pin(closing(&self.state, &memory));
                let process = (Arc::clone(&self.state), running.store.clone());
                let stream = BatchStream::new(process, gate, caller, request, &memory, closing);
                let mut response = Unbuffered::response(Box::pin(stream));
                response.extensions_mut().insert(Admitted::counted());
                Ok(response)
            }

            async fn split_region(
                &self,
                request: Request<wire::SplitRegionRequest>,
            ) -> Reply<wire::SplitRegionResponse> {
                let (running, gate) = self.running(request.metadata())?;
                counter!(names::SERVER_REQUESTS, "method" => "split_region").increment(1);
                let (request, _) = audited(request, |call| {
                    format!("region {}", call.context.as_ref().map_or(0, |context| context.region_id))
                });
                Ok(Response::new(split_for_client(running, gate, request).await))
            }

            async fn unsafe_destroy_range(
                &self,
                request: Request<wire::UnsafeDestroyRangeRequest>,
            ) -> Reply<wire::UnsafeDestroyRangeResponse> {
                let (_, gate, _pending) = self.begin(&request)?;
                counter!(names::SERVER_REQUESTS, "method" => destroy::NAME).increment(1);
                let change = Change::of(&request);
                let (request, caller) = audited(request, destroy::target);
                let error = destroy::destroy(&self.state, gate, &caller, request).await.err();
                change.end(if error.is_some() { Code::Aborted } else { Code::Ok });
                Ok(Response::new(wire::UnsafeDestroyRangeResponse { region_error: None, error: error.unwrap_or_default() }))
            }

            async fn get_store_safe_ts(
                &self,
                _: Request<wire::StoreSafeTsRequest>,
            ) -> Reply<wire::StoreSafeTsResponse> {
                Ok(Response::new(wire::StoreSafeTsResponse::default()))
            }

            async fn get_health_feedback(
                &self,
                request: Request<wire::GetHealthFeedbackRequest>,
            ) -> Reply<wire::GetHealthFeedbackResponse> {
                let (running, _) = self.running(request.metadata())?;
                Ok(Response::new(feedback::response(&running.store)))
            }

            unsupported::methods!(refusing);

            $(
                async fn $method(
                    &self,
                    request: Request<wire::$request>,
                ) -> Reply<wire::$response> {
                    self.$kind(request).await
                }
            )*
        }
    };
}

proto::data_methods!(unary);
