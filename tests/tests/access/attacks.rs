//! Callers that pretend to be others, and callers that come in great numbers.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, future::try_join_all, stream};
use prost::Message;
use proto::{
    admin::admin_client::AdminClient,
    placement::{RegisterStore, StoreRow},
    raft::{Frame, Hello, HelloRequest, Lane, LaneOpen},
};
use tests::{Cluster, Load, eventually, streamed, unary};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, RootCertStore, SupportedProtocolVersion,
        crypto::ring,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
        sign::{CertifiedKey, SingleCertAndKey},
        version::{TLS12, TLS13},
    },
};
use tonic::Code;

use super::{TIMEOUT, audited, channel, noted, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_cannot_speak_for_another() -> Result<()> {
    let cluster = start(3).await?;
    cluster.whole(3).await?;
    let cluster_id = cluster.status().await?.settings.context("settings")?.cluster_id;
    let (to_store_id, victim) = (cluster.store_id(0).await?, cluster.store_id(1).await?);
    cluster.cert(&format!("store successor --hosts 127.0.0.1 --id {victim}"))?;
    cluster.cert("store pinned --hosts 127.0.0.1 --id 77")?;
    let hello = HelloRequest { hello: Some(Hello { cluster_id, store_id: victim, ..Hello::default() }) };
    let greet =
        async |channel| unary(&channel, "/sheaf.raft.v1.StoreTransport/Hello", hello.encode_to_vec()).await;
    for name in ["store-2", "successor"] {
        greet(channel(&cluster, name, 0)?).await?;
    }
    for name in ["store-3", "pinned"] {
        let channel = channel(&cluster, name, 0)?;
        let open = LaneOpen {
            lane: Lane::Append.into(),
            cluster_id,
            from_store_id: victim,
            from_incarnation: 2,
            to_store_id,
            cluster_version: types::ClusterVersion::OLDEST_RUNNING.0,
            ..LaneOpen::default()
        };
        let frames = stream::iter([Frame { sequence: 1, open: Some(open), messages: Vec::new() }
            .encode_to_vec()
            .into()]);
        let lane =
            streamed(&channel, "/sheaf.raft.v1.StoreTransport/Lane", frames.chain(stream::pending())).await;
        for refusal in [lane.err(), greet(channel.clone()).await.err()] {
            assert_eq!(refusal.map(|status| status.code()), Some(Code::PermissionDenied), "{name}");
        }
        let store =
            Some(StoreRow { id: victim, address: cluster.addresses()[2].clone(), ..StoreRow::default() });
        assert!(AdminClient::new(channel).register_store(RegisterStore { store }).await.is_err());
    }
    noted(&cluster, "other_store", &format!("is not that of store {victim}")).await?;
    audited(&cluster, "operator", &[&format!("pinned store StoreTransport/Lane store {victim} refused")])
        .await?;
    cluster.whole(3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_certificate_of_a_running_store_can_be_revoked_once_it_drains() -> Result<()> {
    let cluster = start(3).await?;
    cluster.whole(3).await?;
    let drained = cluster.store_id(2).await?;
    cluster.sheaf(&format!("store drain {drained} --detach --yes"), 0).await?;
    cluster.sheaf("role revoke store-3 --yes", 0).await?;
    eventually("the others to go on without it", TIMEOUT, async || {
        ensure!(cluster.json(&format!("store show {drained}"), 0).await?["state"] == "down");
        Ok(cluster.client().await?.put("a", "1").await?)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranger_gets_no_memory_for_a_large_health_check() -> Result<()> {
    let cluster = start(1).await?;
    let refusal =
        tests::unfinished(&channel(&cluster, "nobody", 0)?, "/grpc.health.v1.Health/Check", 1 << 20, 16)
            .await?;
    assert_eq!(refusal.code(), Code::ResourceExhausted);
    Ok(())
}

/// Connects over TLS, with the operator's certificate and the key of `key_owner`, or with neither.
#[expect(deprecated, reason = "the stores use the same provider")]
pub(crate) async fn connect(
    cluster: &Cluster,
    version: &'static SupportedProtocolVersion,
    key_owner: Option<&str>,
) -> Result<TlsStream<TcpStream>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(cluster.certs("ca.crt"))?)?;
    let config = ClientConfig::builder_with_provider(ring::default_provider().into())
        .with_protocol_versions(&[version])?
        .with_root_certificates(roots);
    let config = match key_owner {
        None => config.with_no_client_auth(),
        Some(owner) => {
            let key = ring::sign::any_supported_type(&PrivateKeyDer::from_pem_file(
                cluster.certs(owner).join("tls.key"),
            )?)?;
            let shown = CertifiedKey::new(
                vec![CertificateDer::from_pem_file(cluster.certs("operator/tls.crt"))?],
                key,
            );
            config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(shown)))
        }
    };
    let socket = TcpStream::connect(&cluster.addresses()[0]).await?;
    Ok(TlsConnector::from(Arc::new(config)).connect("127.0.0.1".try_into()?, socket).await?)
}

/// Gets a page over such a connection.
pub(crate) async fn get(
    cluster: &Cluster,
    version: &'static SupportedProtocolVersion,
    key_owner: Option<&str>,
    path: &str,
) -> Result<String> {
    let (mut stream, mut text) = (connect(cluster, version, key_owner).await?, String::new());
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").as_bytes())
        .await?;
    stream.read_to_string(&mut text).await?;
    Ok(text)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_is_worth_nothing_without_its_key() -> Result<()> {
    let cluster = start(1).await?;
    for version in [&TLS12, &TLS13] {
        assert!(get(&cluster, version, Some("operator"), "/config").await?.starts_with("HTTP/1.1 200"));
        assert!(get(&cluster, version, Some("client"), "/config").await.is_err());
        assert!(get(&cluster, version, None, "/config").await?.contains("shows no certificate"));
        assert!(get(&cluster, version, None, "/livez").await?.starts_with("HTTP/1.1 200"));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_clients_connect_at_once_while_others_work() -> Result<()> {
    let cluster = start(1).await?;
    let callers: Vec<_> = (0..1_000).map(|_| cluster.credentials("client")).collect::<Result<_>>()?;
    let (load, address) = (Load::start(cluster.client().await?, 2, 64), &cluster.addresses()[0]);
    for _ in ["full", "resumed"] {
        let visits = callers.iter().map(async |credentials| {
            let (mut stream, _) = credentials.connect(address).await?;
            stream.write_all(b"GET /livez HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").await?;
            // TLS may hold the request back, and a read does not send it.
            stream.flush().await?;
            ensure!(stream.read_to_end(&mut Vec::new()).await? > 0);
            Ok(())
        });
        try_join_all(visits).await?;
    }
    let (tally, metrics) = (load.finish().await?, cluster.get(0, "/metrics").await?);
    let resumed =
        metrics.lines().find_map(|line| line.strip_prefix("sheaf_tls_handshakes_total{kind=\"resumed\"} "));
    println!("{resumed:?} handshakes were resumed; {tally:?}");
    assert!(resumed.context("none was resumed")?.parse::<u32>()? > 500);
    assert_eq!((tally.failed, tally.undetermined), (0, 0));
    Ok(())
}
