//! Safe points, and the removal of old versions.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use client::{Client, KeyMode, Timestamp, core::txn::Cluster as _};
use proto::etcdserverpb::{
    MemberListRequest, RangeRequest, cluster_client::ClusterClient, kv_client::KvClient,
};
use proto::pdpb::{RequestHeader, UpdateServiceGcSafePointRequest, pd_client::PdClient};
use tests::{Cluster, Options, eventually};

use super::{TIMEOUT, divided, get_at};

async fn hold(cluster: &Cluster, safe_point: Timestamp, ttl: i64) -> Result<()> {
    let request = UpdateServiceGcSafePointRequest {
        header: Some(RequestHeader::default()),
        service_id: "copy".into(),
        ttl,
        safe_point: safe_point.0,
    };
    PdClient::new(cluster.channel(0).await?).update_service_gc_safe_point(request).await?;
    Ok(())
}

/// Waits for the refusal of a read, which must have its value until then.
async fn await_refusal(client: &Client, ts: Timestamp, value: &str) -> Result<()> {
    eventually("the safe point to pass", TIMEOUT, async || match get_at(client, "a", ts).await {
        Ok(found) => {
            assert_eq!(found.as_deref(), Some(value));
            anyhow::bail!("it is answered")
        }
        Err(error) if error.to_string().contains("safe point") => Ok(()),
        Err(error) => Err(error),
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_versions_go_after_their_life_unless_a_service_holds_them() -> Result<()> {
    let (cluster, client) = divided(1).await?;
    let mut moments = Vec::new();
    for value in ["0", "1", "2"] {
        client.put("a", value).await?;
        moments.push(client.timestamp().await?);
    }
    client.put("z", "gone").await?;
    client.delete("z").await?;
    hold(&cluster, moments[1], 3_600).await?;
    cluster.sheaf("setting set version_life 1s --yes", 5).await?;
    cluster.sheaf("setting set version_life 5s --yes", 0).await?;
    eventually("check to name the service", TIMEOUT, async || {
        let found = cluster.json("check --only transactions", 11).await?;
        ensure!(
            found["problems"][0]["what"].as_str().is_some_and(|what| what.contains("service \"copy\"")),
            "{found}"
        );
        ensure!(
            found["problems"][0]["next"].to_string().contains("sheaf safe-point release 'copy'"),
            "{found}"
        );
        Ok(())
    })
    .await?;
    assert_eq!(get_at(&client, "a", moments[1]).await?.as_deref(), Some("1"));
    hold(&cluster, Timestamp::ZERO, 0).await?;
    await_refusal(&client, moments[1], "1").await?;
    eventually("four versions to go", TIMEOUT, async || {
        ensure!(cluster.metrics(0, ["sheaf_txn_collected_total"]).await? == [4.0]);
        cluster.sheaf("check --only transactions", 0).await.map(drop)
    })
    .await?;
    assert_eq!(client.batch_get(["a", "z"]).await?, [("a".into(), "2".into())]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_releases_the_safe_point_of_a_service_that_is_gone() -> Result<()> {
    let cluster = super::start(1).await?;
    let client = cluster.client().await?;
    client.put("a", "old").await?;
    let ts = client.timestamp().await?;
    hold(&cluster, ts, i64::MAX).await?;
    cluster.sheaf("setting set version_life 5s --yes", 0).await?;
    for (words, code) in [("copy", 5), ("copy --dry-run", 0), ("other --yes", 0)] {
        cluster.sheaf(&format!("safe-point release {words}"), code).await?;
    }
    assert_eq!(cluster.json("safe-point list", 0).await?["services"][0]["timestamp"], ts.to_string());
    ensure!(cluster.sheaf("safe-point list", 0).await?.output.contains("never"));
    cluster.sheaf("safe-point release copy --yes", 0).await?;
    await_refusal(&client, ts, "old").await?;
    eventually("the audit trail", TIMEOUT, async || {
        let trail = cluster.sheaf("events --audit", 0).await?.output;
        ensure!(
            trail.lines().any(|line| line.contains("ReleaseSafePoint") && line.contains("copy")),
            "{trail}"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_names_a_region_that_the_versions_of_one_key_keep_large() -> Result<()> {
    let configuration = "region_split_size = '256KiB'".to_owned();
    let cluster =
        Cluster::start(Options { stores: 1, keys: KeyMode::Txn, configuration, ..Options::default() })
            .await?;
    let client = cluster.client().await?;
    for round in 0..40 {
        client.put("hot", crate::disks::value(round, 32 << 10)).await?;
    }
    let advice = async || {
        let address = &cluster.addresses()[0];
        anyhow::Ok(tests::Verb::run(&["check", "--only", "regions", "--addr", address]).await?.output)
    };
    eventually("the finding", TIMEOUT, async || {
        let said = advice().await?;
        ensure!(said.contains("region 2 has") && said.contains("setting set version_life"), "{said}");
        Ok(())
    })
    .await?;
    cluster.sheaf("setting set version_life 5s --yes", 0).await?;
    eventually("its end", TIMEOUT, async || {
        let said = advice().await?;
        ensure!(said.contains("attention") && !said.contains("region_split_size"), "{said}");
        Ok(())
    })
    .await
}

/// Without these answers, all reads of client-go fail after 99 seconds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcds_calls_name_every_store_and_the_safe_point() -> Result<()> {
    for count in [1, 3] {
        let cluster = super::start(count).await?;
        let channel = cluster.channel(0).await?;
        let members =
            ClusterClient::new(channel.clone()).member_list(MemberListRequest {}).await?.into_inner().members;
        let urls: BTreeSet<_> =
            members.into_iter().filter(|it| !it.name.is_empty()).flat_map(|it| it.client_ur_ls).collect();
        assert_eq!(urls, cluster.addresses().iter().map(|address| format!("http://{address}")).collect());
        let request =
            RangeRequest { key: "/tidb/store/gcworker/saved_safe_point".into(), ..Default::default() };
        assert_eq!(KvClient::new(channel).range(request).await?.into_inner().kvs[0].value, "0");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_a_prefix_is_told_that_it_holds_no_safe_point() -> Result<()> {
    let options = Options { stores: 1, keys: KeyMode::Txn, has_tls: true, ..Options::default() };
    let cluster = Cluster::start(options).await?;
    cluster.cert("client app --prefix shop/")?;
    let safe_point = cluster.client().await?.timestamp().await?.0;
    let channel = cluster.credentials("app")?.channel(&cluster.addresses()[0]).map_err(anyhow::Error::msg)?;
    // A collector only asks how far it may go.
    for (service, refusal) in [("copy", Some(tonic::Code::PermissionDenied)), ("gc_worker", None)] {
        let request =
            UpdateServiceGcSafePointRequest { header: None, service_id: service.into(), ttl: 60, safe_point };
        let answer = PdClient::new(channel.clone()).update_service_gc_safe_point(request).await;
        assert_eq!(answer.err().map(|status| status.code()), refusal, "{service}");
    }
    Ok(())
}
