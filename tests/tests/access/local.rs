//! The callers that a store without TLS serves: which users, and under which host names.

use std::os::unix::fs::fchown;

use anyhow::{Context, Result, ensure};
use tests::{Cluster, Options, eventually};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpSocket,
};

use super::{TIMEOUT, audited};

const OTHER_USER: u32 = 12_345;

fn alone(is_insecure: bool) -> Options {
    Options { stores: 1, configuration: format!("insecure = {is_insecure}"), ..Options::default() }
}

/// Returns the whole answer to a request for a page, through a socket of this user or else of the test's own.
async fn get(cluster: &Cluster, user: Option<u32>, host: &str, path: &str) -> Result<String> {
    let (socket, mut answer) = (TcpSocket::new_v4()?, String::new());
    fchown(&socket, user, None)?;
    let mut stream = socket.connect(cluster.addresses()[0].parse()?).await?;
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").as_bytes())
        .await?;
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_are_served_under_a_foreign_host_name_only_with_insecure() -> Result<()> {
    for (is_insecure, foreign_status) in [(false, "403"), (true, "200")] {
        let cluster = Cluster::start(alone(is_insecure)).await?;
        for path in ["/config", "/metrics", "/console/overview", "/pd/api/v1/regions"] {
            for (host, status) in
                [("127.0.0.1:1", "200"), ("localhost", "200"), ("page.example", foreign_status)]
            {
                let answer = get(&cluster, None, host, path).await?;
                ensure!(answer.split(' ').nth(1) == Some(status), "{host}{path}: {answer}");
            }
        }
    }
    Ok(())
}

/// Only root can give a socket away. The next test shows the refusal without that right.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_user_gets_only_the_health_checks_unless_the_store_is_insecure() -> Result<()> {
    if let Err(error) = fchown(TcpSocket::new_v4()?, Some(OTHER_USER), None) {
        println!("this user cannot act as another one: {error}");
        return Ok(());
    }
    let cluster = Cluster::start(alone(false)).await?;
    let answer = get(&cluster, Some(OTHER_USER), "localhost", "/config").await?;
    for words in ["HTTP/1.1 403", "the caller is user 12345", "--certs", "--insecure"] {
        ensure!(answer.contains(words), "{answer}");
    }
    ensure!(get(&cluster, Some(OTHER_USER), "localhost", "/livez").await?.starts_with("HTTP/1.1 200"));
    audited(&cluster, "operator", &["user 12345 none /config - refused: the store serves only"]).await?;
    let open = Cluster::start(alone(true)).await?;
    ensure!(get(&open, Some(OTHER_USER), "localhost", "/config").await?.starts_with("HTTP/1.1 200"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_user_at_the_port_of_a_stopped_store_gets_no_byte_from_the_others() -> Result<()> {
    let socket = TcpSocket::new_v4()?;
    if let Err(error) = fchown(&socket, Some(OTHER_USER), None) {
        println!("this user cannot act as another one: {error}");
        return Ok(());
    }
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.settle(3).await?;
    let address = cluster.addresses()[2].parse()?;
    cluster.kill(2)?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    let listener = socket.listen(16)?;
    for _ in 0..8 {
        let (mut stream, _) = tokio::time::timeout(TIMEOUT, listener.accept()).await??;
        ensure!(stream.read(&mut [0]).await? == 0, "a store has spoken");
    }
    Ok(())
}

/// A user namespace shows all users that it does not map under one id. Here that is also the id of the store.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_that_the_stores_namespace_cannot_identify_gets_only_the_health_checks() -> Result<()> {
    let launcher = ["unshare", "--user"].map(String::from).into();
    let mut cluster = Cluster::prepare(Options { launcher, ..alone(false) })?;
    cluster.spawn(0)?;
    eventually("the store", TIMEOUT, async || cluster.get(0, "/livez").await.map(drop)).await?;
    for line in ["init", "key get a", "setting set replicas 1 --yes"] {
        let said = cluster.sheaf(line, 5).await?.error;
        ensure!(said.contains("cannot identify the caller") && said.contains("--insecure"), "{line}: {said}");
    }
    cluster.get(0, "/metrics").await.err().context("the metrics are served").map(drop)
}
