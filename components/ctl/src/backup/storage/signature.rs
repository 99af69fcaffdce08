//! The headers with which a bucket checks a request: its signature, and the checksum of an upload.

use std::sync::{Arc, OnceLock};

use base64::{Engine, prelude::BASE64_STANDARD};
use futures::TryStreamExt;
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::{
    aws::{AwsAuthorizer, AwsCredentialProvider},
    client::{HttpError, HttpErrorKind, HttpRequest},
};
use reqwest::Method;

/// The header of a directory bucket's own sessions. The library cannot sign with it for others, and such a bucket refuses MD5.
const SESSION_HEADER: &str = "x-amz-s3session-token";

#[derive(Clone, Debug)]
pub(super) struct Signer {
    pub(super) region: String,
    /// Set once the bucket's client is built, which needs the signer first.
    pub(super) credentials: Arc<OnceLock<AwsCredentialProvider>>,
}

impl Signer {
    /// Signs a request anew. The credentials of a role may end during an outage, and any signature ends after 15 minutes.
    pub(super) async fn renew(&self, request: &mut HttpRequest) -> Result<(), HttpError> {
        let is_renewable = is_for_bucket(request) && !request.headers().contains_key(SESSION_HEADER);
        let Some(provider) = self.credentials.get().filter(|_| is_renewable) else { return Ok(()) };
        let failed = |error| HttpError::new(HttpErrorKind::InvalidRequest, error);
        let credential = provider.get_credential().await.map_err(failed)?;
        let digest = payload_digest(request);
        AwsAuthorizer::new(&credential, "s3", &self.region)
            .with_sign_payload(digest.is_some())
            .try_authorize(request, digest.as_deref())
            .map_err(failed)
    }
}

/// Returns false for the requests that fetch the credentials of a role.
pub(super) fn is_for_bucket(request: &HttpRequest) -> bool {
    request.headers().contains_key("x-amz-date")
}

/// Gives an upload a checksum, without which a bucket with Object Lock refuses it. Some servers refuse every kind but MD5.
pub(super) async fn add_checksum(request: &mut HttpRequest) -> Result<(), HttpError> {
    let needs_none = |name: &str| name.starts_with("x-amz-checksum-") || name == SESSION_HEADER;
    if request.method() != Method::PUT
        || !is_for_bucket(request)
        || request.headers().keys().any(|name| needs_none(name.as_str()))
    {
        return Ok(());
    }
    let parts: Vec<_> = request.body().clone().into_data_stream().try_collect().await?;
    let sum = BASE64_STANDARD.encode(parts.iter().fold(Md5::new(), Md5::chain_update).finalize());
    request.headers_mut().insert("content-md5", sum.parse().expect("Base64 fits into a header"));
    Ok(())
}

/// Returns the hash of the body that the first signature has, unless that leaves the body unsigned.
fn payload_digest(request: &HttpRequest) -> Option<Vec<u8>> {
    let text = request.headers().get("x-amz-content-sha256")?.to_str().ok()?;
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok()).collect()
}
