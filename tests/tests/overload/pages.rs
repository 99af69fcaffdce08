//! Requests that a web page can send to a store on its reader's machine.

use anyhow::{Context, Result};
use prost::Message;
use proto::kvrpcpb::RawPutRequest;
use tests::{Cluster, Options, region_context, unary};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// Sends a request over HTTP/1.1, and returns the status of the answer.
async fn status(address: &str, head: &str, body: &[u8]) -> Result<u16> {
    let mut stream = TcpStream::connect(address).await?;
    let length = body.len();
    let head = format!("{head}\r\nHost: {address}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await?;
    stream.write_all(body).await?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await?;
    let answer = String::from_utf8_lossy(&answer);
    Ok(answer.split(' ').nth(1).context("an answer has a status")?.parse()?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_web_page_writes_nothing() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let address = &cluster.addresses()[0];
    let client = cluster.client().await?;
    client.put("key", "before").await?;
    let region = client.find_region("key").await?;
    let put = RawPutRequest {
        context: Some(region_context(&region)),
        key: "key".into(),
        value: "after".into(),
        ..RawPutRequest::default()
    };
    let message = put.encode_to_vec();
    let prefix = [&[0][..], &u32::try_from(message.len())?.to_be_bytes()].concat();
    let body = [prefix, message.clone()].concat();
    let post = "POST /tikvpb.Tikv/RawPut HTTP/1.1";
    // A browser sends the first requests without asking the store, with and without the page's origin. Only a program
    // can send the last one.
    for head in [
        format!("{post}\r\nContent-Type: text/plain"),
        format!("{post}\r\nContent-Type: text/plain\r\nOrigin: http://example.com"),
        format!("{post}\r\nContent-Type: application/grpc"),
    ] {
        let status = status(address, &head, &body).await?;
        assert!((400..=505).contains(&status), "{status} to {head}");
        assert_eq!(client.get("key").await?.context("it is there")?, "before", "{head}");
    }
    // GET passes the checks of version and content type, so its body must not reach a service.
    for method in ["GET", "HEAD"] {
        status(address, &format!("{method} /tikvpb.Tikv/RawPut HTTP/1.1"), &body).await?;
        assert_eq!(client.get("key").await?.context("it is there")?, "before", "{method}");
    }
    assert_eq!(status(address, "GET /livez HTTP/1.1", b"").await?, 200);
    assert_eq!(status(address, "GET /livez HTTP/1.1\r\nOrigin: null", b"").await?, 403);
    // The same bytes, sent as by a client.
    unary(&cluster.channel(0).await?, "/tikvpb.Tikv/RawPut", message).await?;
    assert_eq!(client.get("key").await?.context("it is there")?, "after");
    Ok(())
}
