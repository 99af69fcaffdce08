//! The check of every request before a service sees it.
//!
//! A web page can send requests to every address that the user's machine reaches, the loopback interface included. The browser
//! allows them without a question as long as they look like those of a form. So the store answers gRPC only over HTTP/2 and with
//! gRPC's content type, which no page can send. And it refuses every request that names the page from which it comes
//! (`Origin`). Pages that the store itself serves can still read with GET, because browsers then name no origin.
//!
//! So can a page whose own host name resolves to the loopback interface (DNS rebinding). Its requests carry that name, so a store
//! without TLS and without `--insecure` answers GET only under its own names.

use std::{
    convert::Infallible,
    net::IpAddr,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{
    Router,
    body::{Body, Bytes, HttpBody},
    response::{IntoResponse, Response},
};
use futures::{FutureExt, future::BoxFuture};
use http::{
    HeaderMap, HeaderValue, Method, Request, StatusCode, Version,
    header::{CONTENT_TYPE, HOST, ORIGIN},
    uri::Authority,
};
use net::Credentials;
use store::Account;
use tonic::Status;
use tower::Service;

use super::{
    answers::{Admitted, LeavingBody, Unread, correct_status},
    discard::DiscardingBody,
    memory::ConnectionMemory,
    requests::{ArrivingBody, Messages},
    rewrite::{Form, RewrittenBody, UNPACKER_BYTES},
    unbuffered::Unbuffered,
};
use crate::{
    access::{Caller, Change, Rule},
    connections::{CallerKind, Connection},
    state::State,
};

/// The calls whose requests are streams of messages.
const STREAMS: [&str; 5] = [
    BATCH_COMMANDS,
    "/pdpb.PD/Tso",
    "/pdpb.PD/QueryRegion",
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];

const BATCH_COMMANDS: &str = "/tikvpb.Tikv/BatchCommands";

/// The headers that name the compression of a request, and the kinds of compression that a store accepts.
const ENCODING: &str = "grpc-encoding";
const ACCEPT_ENCODING: &str = "grpc-accept-encoding";

/// The memory of a call before its first message: its task, its stream, and their buffers.
const CALL_BYTES: usize = 17 << 10;

/// The service for other stores.
const TRANSPORT: &str = "/sheaf.raft.v1.StoreTransport/";

/// The path of the messages of other stores.
const LANE: &str = "/sheaf.raft.v1.StoreTransport/Lane";

/// The services of one connection, with the check in front of them.
#[derive(Clone)]
pub(super) struct Guard {
    router: Router,
    state: Arc<State>,
    caller: Arc<Caller>,
    connection: Arc<Connection>,
    memory: Arc<ConnectionMemory>,
    unread: Arc<Unread>,
}

/// The reason for refusing a request.
type Refusal = (StatusCode, &'static str);

impl Guard {
    pub(super) fn new(
        (router, state): (Router, Arc<State>),
        caller: Arc<Caller>,
        connection: Arc<Connection>,
        memory: Arc<ConnectionMemory>,
        unread: Arc<Unread>,
    ) -> Guard {
        Guard { router, state, caller, connection, memory, unread }
    }

    /// Returns the answer to a request that no service may see.
    fn refusal<B>(&self, request: &Request<B>, rule: Option<Rule>) -> Option<Response> {
        let form = check_form(request.method(), request.version(), request.headers());
        if let Err((status, text)) = form.and_then(|()| self.check_host(request)) {
            // PD's client would retry after the other statuses.
            if status != StatusCode::FORBIDDEN && request.uri().path().starts_with("/pd/") {
                let text = Rule::unsupported(&format!("{} {}", request.method(), request.uri().path()));
                return Some((StatusCode::BAD_REQUEST, format!("{text}\n")).into_response());
            }
            return Some((status, format!("{text}\n")).into_response());
        }
        let permitted = match rule {
            Some(rule) => self.caller.check_call(request.uri().path(), rule),
            None => Err(self.caller.refuse_unknown(request.uri().path())),
        };
        // This comes first: a client does not retry after a denial, and here it must ask another store.
        if let Some((meant, ident)) = request.headers().get(proto::CLUSTER_ID).zip(self.state.ident())
            && *meant != HeaderValue::from(ident.cluster_id.0)
        {
            let own = self.cluster_id();
            let [meant, own] =
                [Some(meant), own.as_ref()].map(|id| id.and_then(|it| it.to_str().ok()).unwrap_or("?"));
            let mut status = Status::failed_precondition(types::OtherCluster { meant, own }.to_string());
            status.metadata_mut().insert(proto::OTHER_CLUSTER, 1.into());
            return Some(status.into_http());
        }
        if let Err(status) = permitted {
            let code = if rule.is_some() { StatusCode::FORBIDDEN } else { StatusCode::NOT_FOUND };
            let is_grpc = request.method() == Method::POST;
            return Some(if is_grpc {
                status.into_http()
            } else {
                (code, format!("{}\n", status.message())).into_response()
            });
        }
        if self.connection.admits(caller_kind_of(request.method(), request.uri().path())) {
            return None;
        }
        let text = "the store has as many connections of clients as its open files and its memory allow";
        Some(Status::unavailable(text).into_http())
    }

    /// Refuses a page under a foreign host name. No web page can send gRPC, whose clients name any host.
    fn check_host<B>(&self, request: &Request<B>) -> Result<(), Refusal> {
        if request.method() == Method::POST || !matches!(self.state.credentials, Credentials::Loopback) {
            return Ok(());
        }
        let own = ["localhost", &self.state.address, &self.state.settings.addr];
        let in_headers = request.headers().get_all(HOST).iter().map(HeaderValue::as_bytes);
        let mut named = in_headers.chain(request.uri().authority().map(|it| it.as_str().as_bytes()));
        if named.all(|named| is_own_host(named, &own)) {
            return Ok(());
        }
        let text = "the store does not have this host name: use localhost, an IP address or its advertised host, or start it \
                    with --certs or --insecure";
        Err((StatusCode::FORBIDDEN, text))
    }

    /// Returns the id of this store's cluster, if it has one and the caller is no stranger.
    fn cluster_id(&self) -> Option<HeaderValue> {
        self.state.ident().filter(|_| self.caller.is_welcome()).map(|ident| ident.cluster_id.0.into())
    }

    /// Tells the service who calls. Returns the line for the audit trail, if the call is a change.
    fn introduce<B>(&self, request: &mut Request<B>, rule: Option<Rule>) -> Option<Arc<Change>> {
        let caller = || Arc::clone(&self.caller);
        request.extensions_mut().insert(caller());
        if request.uri().path().starts_with(TRANSPORT) {
            let check = caller().sender_check(request.uri().path().to_owned());
            request.extensions_mut().insert(check);
        }
        if request.uri().path() == LANE {
            self.connection.on_lane();
        }
        if request.uri().path() == LANE || request.headers().contains_key(proto::WANTS_PROGRESS) {
            request.extensions_mut().insert(self.connection.meter.clone());
        }
        let change =
            matches!(rule, Some(Rule::Change(_))).then(|| Change::begin(caller(), request.uri().path()))?;
        request.extensions_mut().insert(Arc::clone(&change));
        Some(change)
    }

    /// Wraps the body of a request, so that its bytes are counted while they arrive. Returns `None` if there is no room for
    /// another call.
    fn count<B>(&self, mut request: Request<B>) -> Option<Request<Body>>
    where
        B: HttpBody<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<axum::BoxError>,
    {
        request.extensions_mut().insert(Arc::clone(&self.memory));
        let path = request.uri().path();
        // The services would read the body of any method.
        if request.method() != Method::POST {
            return Some(request.map(|_| Body::empty()));
        }
        // Frames of other stores never wait for room, because they bring the acknowledgements that free it. A stranger
        // reserves none: it reaches only the health check, whose messages are tiny.
        if path == LANE || !self.caller.is_welcome() {
            return Some(request.map(Body::new));
        }
        let messages = if STREAMS.contains(&path) { Messages::Many } else { Messages::One };
        let is_gzip = request.headers().get(ENCODING).is_some_and(|encoding| encoding == "gzip");
        let form = Form { is_gzip, is_batch: path == BATCH_COMMANDS };
        let mut held = self.memory.hold(Account::Requests);
        // A client can begin thousands of calls before it sends the first byte of a message.
        if !held.grow(CALL_BYTES + if form.is_gzip { UNPACKER_BYTES } else { 0 }) {
            return None;
        }
        if form.is_gzip {
            request.headers_mut().remove(ENCODING);
        }
        Some(request.map(|body| ArrivingBody::new(body, messages, held)).map(|body| {
            if form.is_gzip || form.is_batch {
                Body::new(RewrittenBody::new(body, form, Arc::clone(&self.memory)))
            } else {
                Body::new(body)
            }
        }))
    }
}

impl<B> Service<Request<B>> for Guard
where
    B: HttpBody<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<axum::BoxError>,
{
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<Request<Body>>::poll_ready(&mut self.router, context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        // A lane has its connection to itself, and a stranger's connection is not worth keeping.
        let discards = self.caller.is_welcome() && request.uri().path() != LANE;
        let request = request.map(|body| DiscardingBody::new(body, discards));
        let rule = Rule::of(request.uri().path());
        if let Some(refusal) = self.refusal(&request, rule) {
            return std::future::ready(Ok(refusal)).boxed();
        }
        let Some(mut request) = self.count(request) else {
            crate::stats::refusals::count_overload(1);
            let busy = Status::unavailable("the store is busy: too many calls wait for their messages");
            return std::future::ready(Ok(busy.into_http())).boxed();
        };
        let change = self.introduce(&mut request, rule);
        let uri = request.uri().clone();
        let (answering, cluster_id) = (self.router.call(request), self.cluster_id());
        let (memory, unread) = (Arc::clone(&self.memory), Arc::clone(&self.unread));
        let call = self.connection.usage.begin_call();
        answering
            .map(move |answer| {
                drop(call);
                answer.map(|mut response: Response| {
                    if is_unknown_method(response.headers()) {
                        response = Status::unimplemented(Rule::unsupported(uri.path())).into_http();
                    }
                    correct_status(response.headers_mut());
                    if let Some(id) = cluster_id {
                        response.headers_mut().insert(proto::CLUSTER_ID, id);
                    }
                    // The services list these when they refuse a compression, and know nothing of gzip.
                    if let Some(accepted) = response.headers_mut().get_mut(ACCEPT_ENCODING) {
                        *accepted = HeaderValue::from_static("gzip,identity");
                    }
                    if let Some(change) = change {
                        change.end(
                            Status::from_header_map(response.headers())
                                .map_or(tonic::Code::Ok, |status| status.code()),
                        );
                    }
                    Unbuffered::install(&mut response);
                    let admitted = response.extensions_mut().remove::<Admitted>();
                    response.map(|body| Body::new(LeavingBody::new(body, memory, unread, admitted)))
                })
            })
            .boxed()
    }
}

/// Returns whether a service lacks a method that has passed a rule with a wildcard. tonic says so without a message.
fn is_unknown_method(headers: &HeaderMap) -> bool {
    Status::from_header_map(headers)
        .is_some_and(|status| status.code() == tonic::Code::Unimplemented && status.message().is_empty())
}

/// Refuses requests that a web page can send.
fn check_form(method: &Method, version: Version, headers: &HeaderMap) -> Result<(), Refusal> {
    if headers.contains_key(ORIGIN) {
        return Err((StatusCode::FORBIDDEN, "requests of web pages are refused"));
    }
    if method == Method::GET || method == Method::HEAD {
        return Ok(());
    }
    if method != Method::POST {
        return Err((StatusCode::METHOD_NOT_ALLOWED, "only GET and gRPC are supported"));
    }
    if version != Version::HTTP_2 {
        return Err((StatusCode::HTTP_VERSION_NOT_SUPPORTED, "gRPC is served over HTTP/2 only"));
    }
    if !headers.get(CONTENT_TYPE).is_some_and(|value| is_grpc(value.as_bytes())) {
        return Err((StatusCode::UNSUPPORTED_MEDIA_TYPE, "the content type of gRPC is application/grpc"));
    }
    Ok(())
}

/// Returns whether `host[:port]` has an IP address, or the host of one of these addresses. A tunnel may change the port.
fn is_own_host(named: &[u8], own: &[&str]) -> bool {
    let host_of = |address: &[u8]| {
        Some(Authority::try_from(address).ok()?.host().trim_end_matches('.').to_ascii_lowercase())
    };
    host_of(named).is_some_and(|host| {
        host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || own.iter().any(|own| host_of(own.as_bytes()).as_ref() == Some(&host))
    })
}

/// Returns whether this is gRPC's content type, with or without the name of an encoding.
fn is_grpc(content_type: &[u8]) -> bool {
    match content_type.strip_prefix(b"application/grpc") {
        // Web pages send `application/grpc-web`.
        Some(rest) => matches!(rest.first(), None | Some(b'+' | b';')),
        None => false,
    }
}

/// Returns the sender of a request. Health checks, and callers of the store's own protocols, are no clients of its data.
fn caller_kind_of(method: &Method, path: &str) -> CallerKind {
    let is_ours = path.starts_with("/sheaf.") || path.starts_with("/grpc.health.");
    if is_ours || method != Method::POST { CallerKind::StoreOrOperator } else { CallerKind::Client }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn status(method: Method, version: Version, headers: &[(http::HeaderName, &'static str)]) -> u16 {
        let pairs = headers.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value)));
        match check_form(&method, version, &pairs.collect()) {
            Ok(()) => 200,
            Err((status, _)) => status.as_u16(),
        }
    }

    #[test]
    fn a_host_is_an_ip_address_or_a_whole_name_of_the_store() {
        let is_own = |named: &str| is_own_host(named.as_bytes(), &["localhost", "db1.example:20160"]);
        for named in
            ["localhost", "LocalHost.:1", "127.0.0.1:20160", "[::1]:20160", "[::1]", "db1.example:80"]
        {
            assert!(is_own(named), "{named}");
        }
        for named in
            ["", "page.example", "localhost.page.example", "127.0.0.1.page.example:20160", "db1", "a b"]
        {
            assert!(!is_own(named), "{named}");
        }
    }

    #[test]
    fn only_requests_that_no_page_can_send_reach_a_service() {
        let (grpc, page) = ((CONTENT_TYPE, "application/grpc"), (ORIGIN, "http://example.com"));
        assert_eq!(status(Method::POST, Version::HTTP_2, std::slice::from_ref(&grpc)), 200);
        assert_eq!(status(Method::POST, Version::HTTP_2, &[(CONTENT_TYPE, "application/grpc+proto")]), 200);
        assert_eq!(status(Method::POST, Version::HTTP_2, &[(CONTENT_TYPE, "application/grpc-web")]), 415);
        assert_eq!(status(Method::POST, Version::HTTP_2, &[(CONTENT_TYPE, "text/plain")]), 415);
        assert_eq!(status(Method::POST, Version::HTTP_2, &[]), 415);
        assert_eq!(status(Method::POST, Version::HTTP_11, std::slice::from_ref(&grpc)), 505);
        assert_eq!(status(Method::POST, Version::HTTP_2, &[grpc, page.clone()]), 403);
        assert_eq!(status(Method::GET, Version::HTTP_11, &[]), 200);
        assert_eq!(status(Method::GET, Version::HTTP_11, std::slice::from_ref(&page)), 403);
        assert_eq!(status(Method::OPTIONS, Version::HTTP_11, &[page]), 403);
        assert_eq!(status(Method::PUT, Version::HTTP_2, &[]), 405);
    }
}
