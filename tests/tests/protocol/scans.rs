//! Scans as each stock client sends them.

use anyhow::{Context, Result};
use futures::stream;
use proto::{
    kvrpcpb as kv,
    tikvpb::{
        BatchCommandsRequest, batch_commands_request as batch_request,
        batch_commands_response::response::Cmd as Reply, tikv_client::TikvClient,
    },
};
use tests::Options;
use tonic::{Code, Request, Status, transport::Channel};

use super::{JAVA, RUST, alone, channel_of, context_of, merge_at};

/// Returns a scan without an end key.
fn scan_from(context: Option<&kv::Context>, start_key: &'static str, limit: u32) -> kv::RawScanRequest {
    kv::RawScanRequest { context: context.cloned(), start_key: start_key.into(), limit, ..Default::default() }
}

/// Returns the keys that a scan finds, or the kind of its region error.
async fn outcome(channel: &Channel, request: Request<kv::RawScanRequest>) -> Result<String, Status> {
    let answer = TikvClient::new(channel.clone()).raw_scan(request).await?.into_inner();
    let keys: Vec<_> = answer.kvs.iter().map(|pair| String::from_utf8_lossy(&pair.key)).collect();
    Ok(match answer.region_error {
        None => keys.join(" "),
        Some(error) if error.epoch_not_match.is_some() => "epoch_not_match".to_owned(),
        Some(error) if error.region_not_found.is_some() => "region_not_found".to_owned(),
        Some(error) => error.message,
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_client_that_ignores_region_errors_gets_regions_as_they_were() -> Result<()> {
    let mut cluster = alone(Options::default()).await?;
    cluster.client().await?.batch_put(["a", "h", "p", "z"].map(|key| (key, "1"))).await?;
    let whole = context_of(&cluster, "a").await?;
    cluster.split_at(&["f".to_owned(), "w".to_owned()]).await?;
    let (left, middle) = (context_of(&cluster, "a").await?, context_of(&cluster, "f").await?);
    cluster.split_at(&["m".to_owned()]).await?;
    let shortened = context_of(&cluster, "f").await?;
    merge_at(&cluster, &["f".to_owned()]).await?;
    for has_restarted in [false, true] {
        if has_restarted {
            cluster.kill(0)?;
            cluster.spawn(0)?;
            cluster.whole(1).await?;
        }
        cluster.client().await?.batch_get(["a", "p", "z"]).await?;
        let (java, rust) = (channel_of(&cluster, JAVA).await?, channel_of(&cluster, RUST).await?);
        for (context, start_key, keys, refusal) in [
            (&whole, "", "a h p z", "epoch_not_match"),
            (&left, "", "a", "epoch_not_match"),
            (&middle, "f", "h p", "region_not_found"),
            (&shortened, "f", "h", "region_not_found"),
        ] {
            let request = || Request::new(scan_from(context.as_ref(), start_key, 100));
            assert_eq!(outcome(&rust, request()).await?, keys);
            assert_eq!(outcome(&java, request()).await?, refusal);
            let mut of_later_rust = request();
            of_later_rust.metadata_mut().insert("grpc-accept-encoding", "gzip,identity".parse()?);
            assert_eq!(outcome(&rust, of_later_rust).await?, refusal);
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_scan_of_the_client_that_ignores_region_errors_is_a_failed_call() -> Result<()> {
    let cluster = alone(Options::default()).await?;
    let (rust, known) = (channel_of(&cluster, RUST).await?, context_of(&cluster, "a").await?);
    let elsewhere = known.clone().map(|context| kv::Context { region_id: 4_711, ..context });
    for (scan, code, words) in [
        (scan_from(elsewhere.as_ref(), "", 9), Code::Unavailable, "get a key of the range"),
        (scan_from(known.as_ref(), "", 65_537), Code::InvalidArgument, "65536"),
    ] {
        let status = outcome(&rust, Request::new(scan)).await.expect_err("it cannot be answered");
        assert!(status.code() == code && status.message().contains(words), "{status}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scan_without_an_end_finds_the_keys_of_its_callers_prefixes() -> Result<()> {
    let cluster = alone(Options { has_tls: true, ..Options::default() }).await?;
    cluster.cert("client one --prefix b/")?;
    cluster.cert("client several --prefix d/1 --prefix d/ --prefix b/")?;
    let keys = ["a/1", "b/1", "b/2", "c/1", "d/1", "d/2", "e/1"];
    cluster.client().await?.batch_put(keys.map(|key| (key, "1"))).await?;
    let context = context_of(&cluster, "a").await?;
    let scan = |start_key, limit| scan_from(context.as_ref(), start_key, limit);
    let refusal = r#""one" may only use keys that begin with "b/""#;
    for (name, scan, expected) in [
        ("one", scan("b/", 9), "b/1 b/2"),
        ("several", scan("b/2", 9), "b/2 d/1 d/2"),
        ("several", scan("b/", 3), "b/1 b/2 d/1"),
        ("several", scan("d/1", 9), "d/1 d/2"),
        ("one", scan("a", 9), refusal),
        ("one", scan("c/", 9), refusal),
        ("one", kv::RawScanRequest { end_key: "d".into(), ..scan("b/", 9) }, refusal),
        ("one", kv::RawScanRequest { end_key: "b/".into(), reverse: true, ..scan("", 9) }, refusal),
    ] {
        let channel =
            cluster.credentials(name)?.channel(&cluster.addresses()[0]).map_err(anyhow::Error::msg)?;
        assert_eq!(outcome(&channel, Request::new(scan)).await?, expected);
    }
    Ok(())
}

/// Java's client asks like this for ten keys, too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_of_the_default_size_fits_into_one_answer() -> Result<()> {
    let cluster = alone(Options::default()).await?;
    let (client, value) = (cluster.client().await?, bytes::Bytes::from(vec![7; 1 << 20]));
    for at in 0..90 {
        client.put(format!("{at:02}"), value.clone()).await?;
    }
    let scan = scan_from(context_of(&cluster, "0").await?.as_ref(), "", 10_240);
    let mut java = TikvClient::new(channel_of(&cluster, JAVA).await?).max_decoding_message_size(usize::MAX);
    let answer = java.raw_scan(scan).await?.into_inner();
    assert_eq!((answer.region_error, answer.kvs.len()), (None, 90));
    Ok(())
}

/// Our own client asks for fewer pairs after a message alone. Stock clients would repeat the same request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_permanent_refusal_has_the_error_after_which_stock_clients_stop() -> Result<()> {
    let cluster = alone(Options::default()).await?;
    let context = context_of(&cluster, "a").await?;
    let too_long = scan_from(context.as_ref(), "", 65_537);
    let other_family = kv::RawScanRequest { cf: "lock".into(), ..scan_from(context.as_ref(), "", 9) };
    for channel in [channel_of(&cluster, JAVA).await?, cluster.channel(0).await?] {
        let mut store = TikvClient::new(channel);
        for (scan, words) in [(&too_long, "65536"), (&other_family, "column family")] {
            let requests = vec![batch_request::Request {
                cmd: Some(batch_request::request::Cmd::RawScan(scan.clone())),
            }];
            let batch = BatchCommandsRequest { requests, request_ids: vec![1], ..Default::default() };
            let answers = store.batch_commands(stream::iter([batch])).await?.into_inner().message().await?;
            let reply = answers.and_then(|mut answers| answers.responses.pop()?.cmd);
            let Some(Reply::RawScan(in_batch)) = reply else { panic!("{reply:?}") };
            for answer in [store.raw_scan(scan.clone()).await?.into_inner(), in_batch] {
                let error = answer.region_error.context("a refusal")?;
                assert!(error.message.contains(words), "{error:?}");
                assert!(error.raft_entry_too_large.is_some());
            }
        }
    }
    Ok(())
}
