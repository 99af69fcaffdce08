//! Headers, cancellations, and the services beside the data.

use std::time::Duration;

use anyhow::{Context, Result};
use futures::{future::join_all, stream};
use proto::{
    health::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient},
    keyspacepb::{GetAllKeyspacesRequest, keyspace_client::KeyspaceClient},
    kvrpcpb as kv,
    pdpb::{SplitAndScatterRegionsRequest, pd_client::PdClient},
    tikvpb::{BatchCommandsRequest, tikv_client::TikvClient},
};
use rustix::process::Signal;
use tests::{Options, eventually};
use tokio::time::timeout;
use tonic::{Code, Request};
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
    server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
};

use super::{TIMEOUT, alone, context_of, put};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_for_another_store_is_not_answered() -> Result<()> {
    fn forwarded<T>(message: T, host: &str) -> Result<Request<T>> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("tikv-forwarded-host", host.parse()?);
        Ok(request)
    }
    let cluster = alone(Options::default()).await?;
    let (mut store, context) = (TikvClient::new(cluster.channel(0).await?), context_of(&cluster, "a").await?);
    let (put, other) = (put(context.as_ref(), "a", "1"), "127.0.0.1:9");
    let single = store.raw_put(forwarded(put.clone(), other)?).await.map(drop);
    let batches =
        store.batch_commands(forwarded(stream::pending::<BatchCommandsRequest>(), other)?).await.map(drop);
    for result in [single, batches] {
        assert_eq!(result.map_err(|status| status.code()), Err(Code::Unavailable));
    }
    assert_eq!(cluster.client().await?.get("a").await?, None);
    let own = store.raw_put(forwarded(put, &cluster.addresses()[0])?).await?;
    assert_eq!(own.into_inner(), kv::RawPutResponse::default());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_time_out_in_a_pause_leave_their_connection_open() -> Result<()> {
    let cluster = alone(Options::default()).await?;
    let health = HealthClient::new(cluster.channel(0).await?);
    let check = async || health.clone().check(HealthCheckRequest::default()).await;
    check().await?;
    cluster.signal(0, Signal::STOP)?;
    let impatient = async {
        join_all((0..200).map(|_| timeout(Duration::from_millis(200), check()))).await;
        // The client sends the cancellations before this call.
        drop(timeout(Duration::from_millis(200), check()).await);
        cluster.signal(0, Signal::CONT)
    };
    let (patient, resumed) = tokio::join!(check(), impatient);
    resumed?;
    patient?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_health_check_knows_the_names_of_the_services() -> Result<()> {
    let cluster = alone(Options::default()).await?;
    let mut health = HealthClient::new(cluster.channel(0).await?);
    let request = |service: &str| HealthCheckRequest { service: service.to_owned() };
    for service in ["", "tikvpb.Tikv", "pdpb.PD", "sheaf.admin.v1.Admin"] {
        eventually("the store to serve", TIMEOUT, async || {
            anyhow::ensure!(
                health.check(request(service)).await?.get_ref().status() == ServingStatus::Serving
            );
            Ok(())
        })
        .await?;
    }
    for service in ["tikvpb.TiKV", "pd/api/v1"] {
        assert_eq!(health.check(request(service)).await.expect_err("unknown").code(), Code::NotFound);
        let first = health.watch(request(service)).await?.into_inner().message().await?;
        assert_eq!(first.map(|answer| answer.status()), Some(ServingStatus::ServiceUnknown));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reflection_lists_the_services_and_describes_their_messages() -> Result<()> {
    let cluster = alone(Options::default()).await?;
    let questions = [
        MessageRequest::ListServices(String::new()),
        MessageRequest::FileContainingSymbol("kvrpcpb.RawGetRequest".to_owned()),
        MessageRequest::FileContainingSymbol("sheaf.admin.v1.Admin".to_owned()),
    ];
    let requests =
        questions.map(|it| ServerReflectionRequest { host: String::new(), message_request: Some(it) });
    let mut reflection = ServerReflectionClient::new(cluster.channel(0).await?);
    let mut answers = reflection.server_reflection_info(stream::iter(requests)).await?.into_inner();
    let mut next = async || answers.message().await?.and_then(|it| it.message_response).context("an answer");
    let MessageResponse::ListServicesResponse(list) = next().await? else { panic!("no list") };
    assert!(list.service.iter().any(|service| service.name == "tikvpb.Tikv"), "{list:?}");
    let MessageResponse::FileDescriptorResponse(files) = next().await? else { panic!("no file") };
    assert!(String::from_utf8_lossy(&files.file_descriptor_proto[0]).contains("RawGetRequest"));
    let MessageResponse::FileDescriptorResponse(files) = next().await? else { panic!("no file") };
    assert!(
        String::from_utf8_lossy(&files.file_descriptor_proto[0])
            .contains("Returns an operation once it has ended")
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_call_splits_regions_and_scatters_the_new_ones() -> Result<()> {
    let cluster = tests::Cluster::start(Options::default()).await?;
    cluster.set_balancing(false).await?;
    cluster.whole(3).await?;
    let split_keys = ["b", "c", "d", "e", "f", "g"].map(Into::into).to_vec();
    let request = SplitAndScatterRegionsRequest { split_keys, retry_limit: 100, ..Default::default() };
    let mut placement = PdClient::new(cluster.channel(0).await?);
    let done = placement.split_and_scatter_regions(request.clone()).await?.into_inner();
    assert_eq!((done.split_finished_percentage, done.scatter_finished_percentage), (100, 100));
    assert_eq!(done.regions_id.len(), 6);
    eventually("each store to lead two of them", TIMEOUT, async || {
        let mut counts = [0; 3];
        for id in &done.regions_id {
            counts[cluster.leader_of(*id).await?] += 1;
        }
        anyhow::ensure!(counts == [2; 3], "{counts:?}");
        Ok(())
    })
    .await?;
    let again = placement.split_and_scatter_regions(request).await?.into_inner();
    assert_eq!((again.split_finished_percentage, again.regions_id), (100, vec![]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keyspace_is_listed_and_its_keys_have_the_full_length() -> Result<()> {
    let cluster = alone(Options { keys: client::KeyMode::Keyspaces, ..Options::default() }).await?;
    let mut keyspaces = KeyspaceClient::new(cluster.channel(0).await?);
    for (start_id, expected) in [(0, vec!["DEFAULT"]), (1, vec![])] {
        let all =
            keyspaces.get_all_keyspaces(GetAllKeyspacesRequest { start_id, ..Default::default() }).await?;
        assert_eq!(
            all.get_ref().keyspaces.iter().map(|keyspace| &keyspace.name).collect::<Vec<_>>(),
            expected
        );
    }
    let region = cluster.first_region().await?.region.context("a region")?;
    let context = kv::Context {
        region_id: region.id,
        region_epoch: region.region_epoch,
        api_version: 2,
        ..Default::default()
    };
    let key = |bytes| [&b"r\0\0\0"[..], &vec![b'k'; bytes]].concat();
    let mut store = TikvClient::new(cluster.channel(0).await?);
    eventually("the longest key to be written", TIMEOUT, async || {
        let answer = store.raw_put(put(Some(&context), key(8_192), "1")).await?.into_inner();
        assert_eq!(answer.error, "");
        anyhow::ensure!(answer.region_error.is_none(), "{answer:?}");
        Ok(())
    })
    .await?;
    let get =
        kv::RawGetRequest { context: Some(context.clone()), key: key(8_192).into(), ..Default::default() };
    assert_eq!(store.raw_get(get).await?.into_inner().value, "1");
    let refused = store.raw_put(put(Some(&context), key(8_193), "1")).await?.into_inner();
    assert!(refused.error.contains("has 8193 bytes, and 8192 are allowed"), "{refused:?}");
    Ok(())
}
