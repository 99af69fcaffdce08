//! The retries of S3's requests, all of which are safe to repeat. The library's own retries go by a count, say nothing, and
//! leave out a request that hangs and S3's `400 RequestTimeout`.
//!
//! Two answers become errors here, because the library would believe them: a 404 that is not the bucket's, and a part of a listing.

use std::{
    error::Error,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use futures::TryStreamExt;
use object_store::{
    Certificate, ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
        ReqwestConnector,
    },
};
use reqwest::{Method, StatusCode};
use tokio::time::{Instant, sleep, timeout};

use super::{
    signature::{Signer, add_checksum, is_for_bucket},
    upload::Upload,
};
use crate::{print_error, units};

/// The first pause before a retry, and the longest one.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The silence after which a request counts as stalled. It doubles with each stall, so that a slow link gets its time.
const SILENCE_MIN: Duration = Duration::from_secs(20);

/// The time of retries at an address at which no bucket has ever answered. It is more likely mistyped than down.
const FIRST_CONNECT_TIME: Duration = Duration::from_secs(20);

/// The interval at which a request says that it still fails.
const NOTICE_INTERVAL: Duration = Duration::from_secs(30);

/// The codes with which S3 reports a passing fault under a status that else means a wrong request.
const PASSING_CODES: [&str; 5] =
    ["RequestTimeout", "SlowDown", "OperationAborted", "IncompleteBody", "XAmzContentSHA256Mismatch"];

/// The maker of clients that retry.
#[derive(Debug)]
pub(super) struct Connector {
    /// `None`: the system's certificates.
    pub(super) roots: Option<Vec<Certificate>>,
    pub(super) retry_time: Duration,
    pub(super) signer: Signer,
}

#[derive(Debug)]
struct Retrying {
    client: HttpClient,
    retry_time: Duration,
    signer: Signer,
    has_connected: AtomicBool,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let options =
            options.clone().with_timeout_disabled().with_no_system_certificates(self.roots.is_some());
        let options =
            self.roots.iter().flatten().cloned().fold(options, ClientOptions::with_root_certificate);
        let client = ReqwestConnector::default().connect(&options)?;
        Ok(HttpClient::new(Retrying {
            client,
            retry_time: self.retry_time,
            signer: self.signer.clone(),
            has_connected: AtomicBool::new(false),
        }))
    }
}

#[tonic::async_trait]
impl HttpService for Retrying {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        add_checksum(&mut request).await?;
        let (began, mut pause, mut notice_at) = (Instant::now(), PAUSE_MIN, Duration::from_secs(1));
        let mut silence = SILENCE_MIN;
        loop {
            let sent = Instant::now();
            let (result, fault) = match self.attempt(request.clone(), silence).await {
                Ok((response, fault)) => (Ok(response), fault),
                Err(error) => {
                    let fault = passing_cause(&error);
                    (Err(error), fault)
                }
            };
            let is_stalled = sent.elapsed() >= silence;
            let is_connected = is_stalled
                || !result.as_ref().is_err_and(|error| {
                    matches!(error.kind(), HttpErrorKind::Connect | HttpErrorKind::Timeout)
                });
            let has_connected = self.has_connected.fetch_or(is_connected, Ordering::Relaxed) || is_connected;
            let time = if has_connected { self.retry_time } else { self.retry_time.min(FIRST_CONNECT_TIME) };
            let Some((fault, left)) = fault.zip(time.checked_sub(began.elapsed())) else { return result };
            if began.elapsed() >= notice_at {
                notice_at = began.elapsed() + NOTICE_INTERVAL;
                let (method, path) = (request.method(), request.uri().path());
                print_error(&format!("{method} {path}: {fault}. Retrying for up to {}", units::about(left)));
            }
            sleep(pause).await;
            self.signer.renew(&mut request).await?;
            (pause, silence) = (PAUSE_MAX.min(2 * pause), if is_stalled { 2 * silence } else { silence });
        }
    }
}

impl Retrying {
    /// Returns a response with its whole body, and its status if that may pass.
    async fn attempt(
        &self,
        mut request: HttpRequest,
        silence: Duration,
    ) -> Result<(HttpResponse, Option<String>), HttpError> {
        let stalled = || HttpError::new_boxed(HttpErrorKind::Timeout, "the server does not answer".into());
        // The answer to `HEAD` has no body that could tell more than its status.
        let is_checked = is_for_bucket(&request) && request.method() != Method::HEAD;
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type="));
        let upload = Upload::watch(&mut request).await?;
        let (head, body) = tokio::select! {
            response = self.client.execute(request) => response?.into_parts(),
            () = upload.silence(silence) => return Err(stalled()),
        };
        let (mut pieces, mut body) = (body.bytes_stream(), Vec::new());
        while let Some(piece) = timeout(silence, pieces.try_next()).await.map_err(|_| stalled())?? {
            body.extend_from_slice(&piece);
        }
        if is_checked && head.status == StatusCode::NOT_FOUND {
            check_missing(&String::from_utf8_lossy(&body))?;
        } else if is_listing && head.status.is_success() {
            check_listing(&String::from_utf8_lossy(&body))?;
        }
        let has_code = |code: &&str| String::from_utf8_lossy(&body).contains(&format!("<Code>{code}</Code>"));
        let may_pass = matches!(head.status.as_u16(), 408 | 429 | 500 | 502..=504 | 520..=529)
            || (head.status.is_client_error() && PASSING_CODES.iter().any(has_code));
        let fault = may_pass.then(|| head.status.to_string());
        Ok((HttpResponse::from_parts(head, body.into()), fault))
    }
}

/// Accepts a 404 only if it says that an object is missing.
fn check_missing(body: &str) -> Result<(), HttpError> {
    let (kind, text) = match element(body, "Code") {
        Some("NoSuchKey") => return Ok(()),
        Some("NoSuchBucket") => {
            (HttpErrorKind::InvalidRequest, "404 NoSuchBucket: the bucket does not exist")
        }
        // Like a refused connection: a proxy has lost its backend, or the address is wrong.
        Some(_) | None => {
            (HttpErrorKind::Connect, "404 without S3's code NoSuchKey, as from a proxy or another server")
        }
    };
    Err(HttpError::new_boxed(kind, text.into()))
}

/// Refuses a page that is not the last one, and has no way to the next.
fn check_listing(body: &str) -> Result<(), HttpError> {
    if element(body, "IsTruncated") == Some("true") && element(body, "NextContinuationToken").is_none() {
        let text =
            "the server has cut a listing short without a continuation token: it must support ListObjectsV2";
        return Err(HttpError::new_boxed(HttpErrorKind::InvalidRequest, text.into()));
    }
    Ok(())
}

/// Returns the text of the first XML element with this name, unless it is empty.
fn element<'a>(body: &'a str, name: &str) -> Option<&'a str> {
    let (text, _) = body.split_once(&format!("<{name}>"))?.1.split_once('<')?;
    Some(text.trim()).filter(|text| !text.is_empty())
}

/// Returns the innermost cause of an error, unless a retry would meet it again.
fn passing_cause(error: &HttpError) -> Option<String> {
    let innermost =
        std::iter::successors(Some(error as &dyn Error), |error| (*error).source()).last()?.to_string();
    (error.kind() != HttpErrorKind::InvalidRequest && !innermost.contains("invalid peer certificate"))
        .then_some(innermost)
}
