//! The load by caller, the slow log, quotas, and the shares of an overloaded store.

use std::{process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use client::{KeyMode, Loader};
use proto::{kvrpcpb as kv, tikvpb::tikv_client::TikvClient};
use serde_json::{Value, json};
use tests::{Cluster, Options, Verb, eventually, items};
use tokio::process::Child;
use tonic::transport::Channel;

use crate::services::put;

const TIMEOUT: Duration = Duration::from_secs(120);

async fn context_of(cluster: &Cluster) -> Result<Option<kv::Context>> {
    let region_epoch = cluster.first_region().await?.region.context("a region")?.region_epoch;
    Ok(Some(kv::Context { region_id: 2, region_epoch, ..Default::default() }))
}

async fn client_line(cluster: &Cluster, name: &str) -> Result<Value> {
    let top = cluster.json("top --by client --once", 0).await?;
    items(&top["clients"]).iter().find(|it| it["name"] == name).cloned().with_context(|| top.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_makes_one_client_back_off_and_commands_and_metrics_name_it() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, has_tls: true, ..Options::default() }).await?;
    cluster.cert("client etl --prefix etl/")?;
    cluster.cert("client client")?;
    let channel = cluster.credentials("etl")?.channel(&cluster.addresses()[0]).map_err(anyhow::Error::msg)?;
    let context = context_of(&cluster).await?;
    let write =
        async |key| TikvClient::new(channel.clone()).raw_put(put(context.clone(), key, "SECRET")).await;
    let is_busy = async || {
        anyhow::Ok(
            write("etl/a")
                .await?
                .get_ref()
                .region_error
                .as_ref()
                .is_some_and(|it| it.server_is_busy.is_some()),
        )
    };
    ensure!(!is_busy().await?);

    cluster.sheaf("role grant etl --bandwidth 1 --yes", 0).await?;
    eventually("a refusal", TIMEOUT, async || {
        ensure!(is_busy().await?);
        let line = client_line(&cluster, "etl").await?;
        ensure!(line["refusals_per_second"].as_f64() > Some(0.0) && line["quota"] == "1 B/s", "{line}");
        Ok(())
    })
    .await?;
    cluster.client_as("client").await?.put("other", "1").await?;
    ensure!(
        write("other").await?.get_ref().error.contains("may only use keys"),
        "the quota has widened its rights"
    );
    let metrics = cluster.get(0, "/metrics").await?;
    for name in ["request_seconds_count", "written_bytes_total", "refused_total"] {
        let series = format!("sheaf_client_{name}{{client=\"etl\"}} ");
        ensure!(metrics.contains(&series) && !metrics.contains(&format!("{series}0\n")), "{series}");
    }

    let slow = cluster.json("slow --client etl --limit 1", 0).await?;
    let [request] = items(&slow["requests"]) else { panic!("{slow}") };
    assert_eq!((&request["method"], &request["region"]), (&json!("raw_put"), &json!(2)), "{slow}");
    let stages: f64 = items(&request["stage_seconds"]).iter().filter_map(Value::as_f64).sum();
    ensure!((stages / request["seconds"].as_f64().context("a time")? - 1.0).abs() < 0.01, "{slow}");
    ensure!(slow["omitted"].as_u64() > Some(0) && !cluster.sheaf("slow", 0).await?.output.contains("SECRET"));

    cluster.sheaf("role grant etl --bandwidth 0.4B --yes", 2).await?;
    cluster.sheaf("role grant etl --bandwidth 0 --yes", 0).await?;
    assert_eq!(cluster.json("role list", 0).await?["quotas"], json!([]));
    eventually("the end of the quota", TIMEOUT, async || {
        ensure!(!is_busy().await? && !is_busy().await?);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_above_its_quota_can_end_its_transactions() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, keys: KeyMode::Txn, ..Options::default() }).await?;
    let (client, context) = (
        Loader::connect(&cluster.addresses(), client::Options::default(), KeyMode::Txn).await?,
        context_of(&cluster).await?,
    );
    let store = TikvClient::new(cluster.channel(0).await?);
    let start_version = client.timestamp().await?.0;
    let is_locked = async |mut store: TikvClient<Channel>, key: &'static str| {
        let mutations =
            vec![kv::Mutation { key: key.into(), value: vec![0; 1_000].into(), ..Default::default() }];
        let (context, primary_lock) = (context.clone(), key.into());
        let request = kv::PrewriteRequest {
            context,
            mutations,
            primary_lock,
            start_version,
            lock_ttl: 600_000,
            ..Default::default()
        };
        let answer = store.kv_prewrite(request).await?.into_inner();
        ensure!(
            answer.errors.is_empty()
                && answer.region_error.as_ref().is_none_or(|it| it.server_is_busy.is_some()),
            "{answer:?}"
        );
        Ok(answer.region_error.is_none())
    };
    ensure!(is_locked(store.clone(), "a").await? && is_locked(store.clone(), "b").await?);
    cluster.sheaf("role grant 127.0.0.1 --bandwidth 1 --yes", 0).await?;
    eventually("a refusal", TIMEOUT, async || {
        ensure!(!is_locked(store.clone(), "c").await?);
        Ok(())
    })
    .await?;

    let commit_version = client.timestamp().await?.0;
    let commit =
        kv::CommitRequest { context: context.clone(), start_version, keys: vec!["a".into()], commit_version };
    let committed = store.clone().kv_commit(commit).await?.into_inner();
    assert_eq!((committed.region_error, committed.error), (None, None));
    let rollback =
        kv::BatchRollbackRequest { context: context.clone(), start_version, keys: vec!["b".into()] };
    assert_eq!(
        store.clone().kv_batch_rollback(rollback).await?.into_inner(),
        kv::BatchRollbackResponse::default()
    );
    // The store guards this one with requests of its own, from the same address.
    let resolve = kv::ResolveLockRequest { context: context.clone(), start_version, ..Default::default() };
    assert_eq!(store.clone().kv_resolve_lock(resolve).await?.into_inner().region_error, None);
    ensure!(!is_locked(store, "c").await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quota_only_the_flood_waits_for_its_turn_and_check_names_it() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, has_tls: true, ..Options::default() }).await?;
    let load = |name: &str, flags: &str| -> Result<Child> {
        cluster.cert(&format!("client {name}"))?;
        let line = format!(
            "bench put {flags} --prefix {name}/ --keys 1k --duration 600s --quiet --allow-debug --addr {}",
            cluster.addresses()[0]
        );
        Ok(Verb::command()?
            .args(line.split(' '))
            .arg("--certs")
            .arg(cluster.certs(name))
            .stdout(Stdio::null())
            .spawn()?)
    };
    let _loads = [load("etl", "--concurrency 2000 --value-size 4KiB")?, load("shop", "--concurrency 2")?];
    eventually("the flood to be held back", TIMEOUT, async || {
        let (etl, shop) = (client_line(&cluster, "etl").await?, client_line(&cluster, "shop").await?);
        ensure!(
            etl["delays_per_second"].as_f64() > Some(0.0) && shop["delays_per_second"] == 0.0,
            "{etl} {shop}"
        );
        let check = cluster.json("check --only speed", 11).await?;
        let names_it =
            |it: &Value| it["code"] == "noisy-client" && it["next"][0].to_string().contains("role grant etl");
        ensure!(items(&check["problems"]).iter().any(names_it), "{check}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_filter_changes_on_a_running_cluster_and_outlasts_a_restart() -> Result<()> {
    let mut cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    ensure!(cluster.sheaf("setting set log_filter store=loud --yes", 5).await?.error.contains("loud"));
    ensure!(!cluster.log(0).contains("TRACE"));
    cluster.sheaf("setting set log_filter info,h2::proto::connection=trace --yes", 0).await?;
    for _ in 0..2 {
        let known_len = cluster.log(0).len();
        eventually("a line of that level", TIMEOUT, async || {
            cluster.status().await?;
            ensure!(cluster.log(0).get(known_len..).is_some_and(|new| new.contains("TRACE")));
            Ok(())
        })
        .await?;
        cluster.kill(0)?;
        cluster.spawn(0)?;
    }
    Ok(())
}
