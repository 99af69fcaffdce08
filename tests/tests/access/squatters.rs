//! Attackers that listen at the address of a store which is down.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use anyhow::{Result, ensure};
use futures::stream::Empty;
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto::Builder,
    service::TowerToHyperService,
};
use prost::Message;
use proto::raft::{
    Frame, FrameAck, Hello, HelloRequest, HelloResponse, StoreRemoved,
    store_transport_server::{StoreTransport, StoreTransportServer},
};
use tests::{Cluster, eventually, refusal};
use tokio::{net::TcpListener, task::JoinSet};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        ServerConfig,
        crypto::ring,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    },
};
use tonic::{Code, Request, Response, Status, Streaming};

use super::{
    TIMEOUT,
    intruders::{ATTACKERS, Target},
};

/// A listener that tells each store which opens a lane that the cluster has removed it.
#[derive(Default)]
pub(crate) struct Squatter {
    hello: Hello,
    visit_count: AtomicUsize,
    lane_count: AtomicUsize,
}

#[tonic::async_trait]
impl StoreTransport for Squatter {
    type LaneStream = Empty<Result<FrameAck, Status>>;

    async fn hello(&self, _: Request<HelloRequest>) -> Result<Response<HelloResponse>, Status> {
        Ok(Response::new(HelloResponse { hello: Some(self.hello.clone()) }))
    }

    async fn lane(&self, request: Request<Streaming<Frame>>) -> Result<Response<Self::LaneStream>, Status> {
        self.lane_count.fetch_add(1, SeqCst);
        let open = request.into_inner().message().await?.and_then(|frame| frame.open).unwrap_or_default();
        let removed = StoreRemoved { cluster_id: open.cluster_id, store_id: open.from_store_id };
        Err(Status::with_details(Code::PermissionDenied, "removed", removed.encode_to_vec().into()))
    }
}

/// Listens at the third store's address with the certificate of `name`, if there is one, until the task is shut down.
pub(crate) async fn squat(
    cluster: &Cluster,
    name: &str,
    hello: Hello,
) -> Result<(Arc<Squatter>, JoinSet<()>)> {
    let tls = cluster.certs(name).exists().then(|| acceptor(cluster, name)).transpose()?;
    // A process that another test starts holds a copy of the last listener until its program runs.
    let mut listener = None;
    eventually("the port to be free", TIMEOUT, async || {
        listener = Some(TcpListener::bind(&cluster.addresses()[2]).await?);
        Ok(())
    })
    .await?;
    let listener = listener.expect("it is bound");
    let squatter = Arc::new(Squatter { hello, ..Squatter::default() });
    let (shared, mut task) = (Arc::clone(&squatter), JoinSet::new());
    task.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((socket, _)) = listener.accept().await {
            shared.visit_count.fetch_add(1, SeqCst);
            let service = TowerToHyperService::new(StoreTransportServer::from_arc(Arc::clone(&shared)));
            let (tls, http) = (tls.clone(), Builder::new(TokioExecutor::new()));
            connections.spawn(async move {
                match tls {
                    Some(tls) => {
                        http.serve_connection(TokioIo::new(tls.accept(socket).await?), service).await
                    }
                    None => http.serve_connection(TokioIo::new(socket), service).await,
                }
            });
        }
    });
    Ok((squatter, task))
}

#[expect(deprecated, reason = "the stores use the same provider")]
fn acceptor(cluster: &Cluster, name: &str) -> Result<TlsAcceptor> {
    let chain = vec![CertificateDer::from_pem_file(cluster.certs(name).join("tls.crt"))?];
    let key = PrivateKeyDer::from_pem_file(cluster.certs(name).join("tls.key"))?;
    let config = ServerConfig::builder_with_provider(ring::default_provider().into())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    Ok(Arc::new(config).into())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_squatter_ends_no_store() -> Result<()> {
    let mut target = Target::start().await?;
    target.cluster.kill(2)?;
    for (name, _) in ATTACKERS {
        let hello = Hello { lost_store_ids: vec![1, 2, 3], ..target.hellos[2].clone() };
        let (squatter, mut task) = squat(&target.cluster, name, hello).await?;
        eventually("the others to try the address", TIMEOUT, async || {
            ensure!(squatter.visit_count.load(SeqCst) >= 12);
            Ok(())
        })
        .await?;
        task.shutdown().await;
        assert_eq!(squatter.lane_count.load(SeqCst), 0, "{name}");
    }
    // With the store's own certificate the claim arrives, and lacks a majority.
    let (_, mut task) = squat(&target.cluster, "store-3", target.hellos[2].clone()).await?;
    eventually("the claim to arrive", TIMEOUT, async || {
        ensure!(target.cluster.log(0).contains("a store says that this one was removed"));
        Ok(())
    })
    .await?;
    task.shutdown().await;
    target.cluster.spawn(2)?;
    target.check_unharmed().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_returns_although_a_squatter_has_registered_its_address() -> Result<()> {
    let mut target = Target::start().await?;
    target.cluster.kill(2)?;
    let newcomer = Hello { cluster_id: 0, store_id: 0, ..target.hellos[2].clone() };
    let address = newcomer.address.clone();
    let (_, mut task) = squat(&target.cluster, "intruder", newcomer).await?;
    for (name, code) in &ATTACKERS[..2] {
        assert_eq!(refusal(target.register(name, &address, 1).await)?.code(), *code);
    }
    // The role of a store allows this: a machine with a new disk does the same.
    eventually("the address to be free", TIMEOUT, async || target.register("intruder", &address, 1).await)
        .await?;
    task.shutdown().await;
    target.cluster.spawn(2)?;
    target.check_unharmed().await
}
