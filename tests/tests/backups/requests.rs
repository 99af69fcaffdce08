//! The requests that a bucket gets, and the answers that must not be believed. The server is on loopback, and has no objects.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http::{Method, Request, Response, request::Parts};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto::Builder,
};
use tokio::net::TcpListener;

use super::{
    bucket::{Bucket, Reply},
    *,
};

/// Starts a server that lets `rule` answer first. Returns its address.
async fn serve(rule: impl FnMut(&Parts) -> Option<(u16, String)> + Send + 'static) -> Result<String> {
    let (listener, rule) = (TcpListener::bind("127.0.0.1:0").await?, Arc::new(Mutex::new(rule)));
    let url = format!("http://{}", listener.local_addr()?);
    let service = service_fn(move |request: Request<Incoming>| {
        let (head, body) = request.into_parts();
        let (status, text) =
            rule.lock().expect("no rule panics")(&head).unwrap_or_else(|| match head.uri.query() {
                Some(_) => (200, "<ListBucketResult></ListBucketResult>".to_owned()),
                None => (404, "<Error><Code>NoSuchKey</Code></Error>".to_owned()),
            });
        async move {
            body.collect().await?;
            anyhow::Ok(Response::builder().status(status).body(Full::new(Bytes::from(text)))?)
        }
    });
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let builder = Builder::new(TokioExecutor::new());
            tokio::spawn(builder.serve_connection(TokioIo::new(socket), service.clone()).into_owned());
        }
    });
    Ok(url)
}

async fn run(verb: &str, url: &str, more: &[(&str, &str)], code: i32) -> Result<Verb> {
    let keys =
        [("AWS_ACCESS_KEY_ID", "the-id"), ("AWS_SECRET_ACCESS_KEY", "the-secret"), ("AWS_ENDPOINT_URL", url)];
    let variables = Vec::from_iter(keys.iter().chain(more).map(|(name, value)| (*name, (*value).to_owned())));
    end(spawn(&format!("backup {verb} s3://vault"), &variables)?, code).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_has_a_checksum_and_the_headers_that_variables_ask_for() -> Result<()> {
    let cluster = start(1).await?;
    let url = serve(|head| {
        let names = Vec::from_iter(head.headers.keys().map(http::HeaderName::as_str)).join(" ");
        (head.method == Method::PUT).then(|| (400, format!("{} with {names}", head.uri.path())))
    })
    .await?;
    for (variable, expected) in [
        (("AWS_CHECKSUM_ALGORITHM", ""), "content-md5"),
        (("AWS_CHECKSUM_ALGORITHM", "sha256"), "x-amz-checksum-sha256"),
        (("AWS_REQUEST_PAYER", "requester"), "x-amz-request-payer"),
    ] {
        let said =
            run("create", &url, &[("SHEAF_CLUSTER", &cluster.addresses()[0]), variable], 1).await?.error;
        ensure!(said.contains(expected), "{said}");
    }
    let said = run("list", &url, &[("AWS_CHECKSUM_ALGORITHM", "CRC32")], 2).await?.error;
    ensure!(said.contains("AWS_CHECKSUM_ALGORITHM") && said.contains("CRC32"), "{said}");
    let url = serve(|head| head.uri.path().contains("vault").then(|| (400, String::new()))).await?;
    run("list", &url, &[("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true")], 0).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listing_that_is_cut_short_is_an_error() -> Result<()> {
    let page = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>";
    let url = serve(|head| head.uri.query().map(|_| (200, page.to_owned()))).await?;
    let said = run("list", &url, &[], 1).await?.error;
    ensure!(said.contains("ListObjectsV2"), "{said}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_bucket_can_say_that_an_object_is_missing() -> Result<()> {
    let (bucket, cluster) = (Bucket::start().await?, start(1).await?);
    cluster.client().await?.put("key", "value").await?;
    bucket.run(&cluster, "create", 0).await?;
    for (code, fault_count, exit_code, text) in
        [("", 1, 0, ""), ("", usize::MAX, 1, "NoSuchKey"), ("NoSuchBucket", 1, 1, "does not exist")]
    {
        let mut faults = 0..fault_count;
        bucket.set_rule(move |request| {
            match request.starts_with("GET /vault/chunks") && faults.next().is_some() {
                true => Reply::Error(404, code),
                false => Reply::Served,
            }
        });
        let ended = bucket.run(&cluster, "verify --s3-retry-for 1s", exit_code).await?;
        ensure!(ended.error.contains(text) && !ended.output.contains("is missing"), "{ended:?}");
    }
    ensure!(!bucket.run(&cluster, "list", 0).await?.output.contains("damaged"));
    Ok(())
}

/// The server is also the metadata service. Its credentials end so soon that the library asks again after a pause.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_role_is_chosen_by_a_variable_and_each_attempt_has_its_present_credentials() -> Result<()> {
    let (mut issued_count, mut expired) = (0, None);
    let url = serve(move |head| match head.uri.path() {
        "/latest/api/token" | "/latest/meta-data/iam/security-credentials/" => {
            Some((200, "backup".to_owned()))
        }
        "/latest/meta-data/iam/security-credentials/backup" => {
            issued_count += 1;
            let fields =
                r#""AccessKeyId":"id","SecretAccessKey":"secret","Expiration":"2000-01-01T00:00:00Z""#;
            Some((200, format!(r#"{{{fields},"Token":"token-{issued_count}"}}"#)))
        }
        _ => match (&expired, head.headers.get("x-amz-security-token")) {
            (None, token) => {
                expired = Some(token.cloned());
                Some((503, String::new()))
            }
            (Some(old), token) => (old.as_ref() == token).then(|| (400, "ExpiredToken".to_owned())),
        },
    })
    .await?;
    let no_keys = [("AWS_ACCESS_KEY_ID", ""), ("AWS_SECRET_ACCESS_KEY", ""), ("AWS_METADATA_ENDPOINT", &url)];
    run("list", &url, &no_keys, 2).await?;
    run("list", &url, &[&no_keys[..], &[("SHEAF_INSTANCE_ROLE", "true")]].concat(), 0).await.map(drop)
}

#[tokio::test]
async fn both_kinds_of_backup_pods_can_use_a_service_account() -> Result<()> {
    for (flag, count) in [("", 0), ("--backup-service-account vault", 2)] {
        let manifests = alone(&format!("generate kubernetes --continuous-backup {flag}"), 0).await?.output;
        let counts =
            ["serviceAccountName: \"vault\"", "SHEAF_INSTANCE_ROLE"].map(|it| manifests.matches(it).count());
        assert_eq!(counts, [count; 2]);
        ensure!(
            manifests.starts_with("# A Sheaf cluster")
                && manifests.contains(flag)
                && !manifests.contains("<account>")
        );
    }
    Ok(())
}
