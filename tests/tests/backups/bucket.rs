//! A bucket on loopback whose answers a test chooses: errors, silence, and AWS's variables.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto::Builder,
};
use tokio::{net::TcpListener, sync::watch, time::Instant};

use super::*;

pub(super) enum Reply {
    Served,
    Error(u16, &'static str),
    /// Served once the sender is dropped.
    Late(watch::Receiver<()>),
}

/// The choice of a reply, by a request's method and path, such as `GET /vault/chunks/…`.
type Rule = Box<dyn FnMut(&str) -> Reply + Send>;

#[derive(Clone)]
pub(super) struct Bucket {
    url: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Bytes>,
    rule: Option<Rule>,
    last_signature: String,
}

impl Bucket {
    pub(super) async fn start() -> Result<Bucket> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let bucket = Bucket { url: format!("http://{}", listener.local_addr()?), state: Arc::default() };
        let own = bucket.clone();
        let service = service_fn(move |request| own.clone().serve(request));
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(
                    Builder::new(TokioExecutor::new())
                        .serve_connection(TokioIo::new(socket), service.clone())
                        .into_owned(),
                );
            }
        });
        Ok(bucket)
    }

    pub(super) fn set_rule(&self, rule: impl FnMut(&str) -> Reply + Send + 'static) {
        self.state().rule = Some(Box::new(rule));
    }

    pub(super) fn spawn(&self, cluster: &Cluster, line: &str, more: &[(&str, String)]) -> Result<Child> {
        let own = [
            ("AWS_ACCESS_KEY_ID", "the-id"),
            ("AWS_SECRET_ACCESS_KEY", "the-secret"),
            ("AWS_ENDPOINT_URL", &self.url),
        ];
        let own = own.map(|(name, value)| (name, value.to_owned()));
        spawn(&format!("backup {line} s3://vault"), &[&own[..], &cluster_variable(cluster), more].concat())
    }

    pub(super) async fn run(&self, cluster: &Cluster, line: &str, code: i32) -> Result<Verb> {
        end(self.spawn(cluster, line, &[])?, code).await
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no rule panics")
    }

    async fn serve(self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let response = |status: u16, body: Bytes| {
            Ok(Response::builder().status(status).header("etag", "1").body(Full::new(body))?)
        };
        let reply = self
            .state()
            .rule
            .as_mut()
            .map_or(Reply::Served, |rule| rule(&format!("{} {}", head.method, head.uri.path())));
        match reply {
            Reply::Served => {}
            Reply::Error(status, code) => {
                return response(status, format!("<Error><Code>{code}</Code></Error>").into());
            }
            Reply::Late(mut go_on) => drop(go_on.changed().await),
        }
        let (mut state, name) = (self.state(), head.uri.path().trim_start_matches("/vault/"));
        state.last_signature = head.headers["authorization"].to_str()?.to_owned();
        if let Some((_, folder)) = head.uri.query().and_then(|query| query.split_once("prefix=")) {
            let folder = &folder.replace("%2F", "/");
            let entry = |(name, bytes): (&String, &Bytes)| {
                format!(
                    "<Contents><Key>{name}</Key><Size>{}</Size><LastModified>2030-01-01T00:00:00Z</LastModified></Contents>",
                    bytes.len()
                )
            };
            let entries: String =
                state.objects.iter().filter(|(name, _)| name.starts_with(folder)).map(entry).collect();
            return response(200, format!("<ListBucketResult>{entries}</ListBucketResult>").into());
        }
        match head.method {
            Method::PUT => state.objects.insert(name.to_owned(), body),
            Method::DELETE => state.objects.remove(name),
            _ => {
                return state.objects.get(name).map_or_else(
                    || response(404, "<Error><Code>NoSuchKey</Code></Error>".into()),
                    |bytes| response(200, bytes.clone()),
                );
            }
        };
        response(200, Bytes::new())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_outlasts_errors_and_a_request_that_hangs() -> Result<()> {
    let (bucket, cluster) = (Bucket::start().await?, start(1).await?);
    cluster.client().await?.put("key", "value").await?;
    let (outage, (_never, silence)) = (Duration::from_secs(script::by_tier(10, 180)), watch::channel(()));
    let mut replies =
        vec![Reply::Late(silence), Reply::Error(400, "RequestTimeout"), Reply::Error(500, "InternalError")];
    let mut began = None;
    bucket.set_rule(move |request| match request.starts_with("PUT /vault/chunks") {
        true if began.get_or_insert_with(Instant::now).elapsed() < outage => Reply::Error(503, "SlowDown"),
        _ if request.ends_with("/manifest") => replies.pop().unwrap_or(Reply::Served),
        _ => Reply::Served,
    });
    let mut create = bucket.spawn(&cluster, "create --verify", &[])?;
    timeout(outage + TIMEOUT, create.wait()).await??;
    let said = end(create, 0).await?.error;
    ensure!(said.contains("503 Service Unavailable. Retrying"), "{said}");

    bucket.set_rule(read_only);
    let said = bucket.run(&cluster, "restore --replace --yes", 0).await?.error;
    ensure!(said.contains("is read-only") && !said.contains("Retrying"), "{said}");
    Ok(())
}

fn read_only(request: &str) -> Reply {
    if request.starts_with("GET") { Reply::Served } else { Reply::Error(403, "AccessDenied") }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_is_restored_from_a_read_only_bucket_with_an_archived_backup() -> Result<()> {
    let (bucket, cluster) = (Bucket::start().await?, start(1).await?);
    let client = cluster.client().await?;
    client.put("key", "old").await?;
    bucket.run(&cluster, "create", 0).await?;
    let old = bucket
        .state()
        .objects
        .keys()
        .find(|name| name.ends_with("/manifest"))
        .cloned()
        .context("a backup")?;
    let archived = move |request: &str| {
        (request == format!("GET /vault/{old}")).then_some(Reply::Error(403, "InvalidObjectState"))
    };
    let rule = archived.clone();
    bucket.set_rule(move |request| rule(request).unwrap_or(Reply::Served));
    let follower = bucket.spawn(&cluster, "follow", &[])?;
    eventually("a time to restore", TIMEOUT, async || {
        let list = bucket.run(&cluster, "list", 0).await?.output;
        ensure!(list.contains("Any time from") && list.contains("unreadable"), "{list}");
        Ok(())
    })
    .await?;
    client.put("key", "new").await?;
    rustix::process::kill_process(crate::commands::pid_of(&follower)?, rustix::process::Signal::TERM)?;
    end(follower, 0).await?;
    client.delete("key").await?;
    ensure!(bucket.run(&cluster, "verify", 11).await?.output.contains("Intact: 1 of 2 backups"));

    bucket.set_rule(move |request| archived(request).unwrap_or_else(|| read_only(request)));
    let no_folder = [("TMPDIR", "/dev/null".to_owned())];
    let said = end(bucket.spawn(&cluster, "restore --at latest --dry-run", &no_folder)?, 1).await?.error;
    ensure!(said.contains("TMPDIR"), "{said}");
    bucket.run(&cluster, "restore --at latest --yes", 0).await?;
    assert_eq!(client.get("key").await?, Some("new".into()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flag_goes_before_the_variable_of_s3_and_that_before_the_general_one() -> Result<()> {
    let (general, own, cluster) = (Bucket::start().await?, Bucket::start().await?, start(1).await?);
    // A system without certificates, which plain HTTP does not need.
    let variables = [
        ("AWS_ENDPOINT_URL_S3", &own.url[..]),
        ("AWS_DEFAULT_REGION", "near"),
        ("AWS_REGION", ""),
        ("SSL_CERT_FILE", "/dev/null"),
    ];
    let variables = variables.map(|(name, value)| (name, value.to_owned()));
    end(general.spawn(&cluster, "list", &variables)?, 0).await?;
    ensure!(own.state().last_signature.contains("/near/s3/") && general.state().last_signature.is_empty());
    end(
        general.spawn(
            &cluster,
            &format!("list --s3-endpoint {} --s3-region far", general.url),
            &variables,
        )?,
        0,
    )
    .await?;
    ensure!(general.state().last_signature.contains("/far/s3/"));
    Ok(())
}

#[test]
fn the_largest_value_reaches_a_bucket_at_2_mbit_without_a_retry() -> Result<()> {
    tests::Machines::run(1, async |machines| {
        let (bucket, cluster) = (Bucket::start().await?, Cluster::start(machines.options()).await?);
        let value = tests::noise(0, types::size::value_bytes_max(b"large"));
        cluster.client().await?.put("large", value).await?;
        machines.narrow_loopback(2)?;
        let said = bucket.run(&cluster, "create --insecure", 0).await?.error;
        ensure!(!said.contains("Retrying"), "{said}");
        Ok(())
    })
}
