//! The start of a store, its warnings, and the bootstrap of a cluster.

use std::{fs, path::Path, process::Stdio};

use anyhow::{Result, ensure};
use bench::Child;
use proto::{
    admin::{InitRequest, TransferLeaderRequest, admin_client::AdminClient},
    pdpb::GetRegionByIdRequest,
    placement::KeysMode,
};
use tests::{Cluster, Verb, eventually, free_address};

use super::{
    FIRST_REGION, TIMEOUT,
    api::{Api, ascending},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_stores_bootstrap_one_cluster_and_hand_leaders_about() -> Result<()> {
    let mut cluster = Cluster::prepare(ascending(3))?;
    let bootstrap_store = cluster.addresses().remove(0);
    let mut spawn = async |at| {
        cluster.spawn(at)?;
        logs(&cluster.data_dir(at).with_extension("log"), "waiting for `sheaf init`").await?;
        cluster.channel(at).await.map(AdminClient::new)
    };

    // The store with the first address is not running, and no other store may bootstrap the cluster.
    let mut last = spawn(2).await?;
    let refused = last.init(InitRequest::default()).await.expect_err("the bootstrap store does not run");
    assert!(refused.message().contains(&bootstrap_store), "{}", refused.message());

    let mut ids = Vec::new();
    for mut admin in [last, spawn(1).await?, spawn(0).await?] {
        let request = InitRequest { keys: KeysMode::Raw.into(), is_dry_run: false };
        ids.push(admin.init(request).await?.into_inner().cluster_id);
    }
    for at in 0..3 {
        assert_eq!(ids, [Api::connect(&cluster, at).await.cluster_id; 3]);
    }

    cluster.wait_for_voters(3).await?;
    let api = Api::connect(&cluster, 2).await;
    let find = GetRegionByIdRequest { header: api.header(), region_id: FIRST_REGION, need_buckets: false };
    for at in 0..3 {
        let to_store_id = cluster.store_id(at).await?;
        // Every store takes the request.
        eventually("the leader to move", TIMEOUT, async || {
            let transfer = TransferLeaderRequest { region_id: FIRST_REGION, to_store_id, pin: None };
            let result = api.admin().transfer_leader(transfer).await;
            let leader = api.pd().get_region_by_id(find).await.expect("answered").into_inner().leader;
            ensure!(leader.is_some_and(|peer| peer.store_id == to_store_id), "{leader:?} leads: {result:?}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_store_that_exits_with_its_parent_ends_with_its_input() -> Result<()> {
    let (folder, mut command) = (tempfile::tempdir()?, Verb::command()?);
    command.args("start --exit-with-parent --single --addr 127.0.0.1:0 --data-dir".split(' '));
    let log = folder.path().join("log");
    command.arg(folder.path().join("data")).stdin(Stdio::piped()).stderr(fs::File::create(&log)?);
    let mut store = command.spawn()?;
    logs(&log, "waiting for `sheaf init`").await?;
    drop(store.stdin.take());
    ensure!(tokio::time::timeout(TIMEOUT, store.wait()).await??.success());
    Ok(())
}

#[tokio::test]
async fn mistakes_in_the_environment_and_in_join_are_named() -> Result<()> {
    let (folder, nobody) = (tempfile::tempdir()?, free_address()?);
    let (mut command, log) = (Verb::command()?.into_std(), folder.path().join("log"));
    command
        .args(["start", "--log-format", "json", "--join", &nobody, "--data-dir"])
        .arg(folder.path().join("data"))
        // The store would name the tests' own variable too.
        .env_remove("SHEAF_BIN")
        .env("SHEAF_LISTEN_ADDR", "127.0.0.1:0")
        // The variable of the operator's commands is no mistake.
        .env("SHEAF_CLUSTER", "203.0.113.1:20160")
        .env("SHEAF_FLUSH_SISE", "1MiB");
    let _store = Child::start(&mut command, &log)?;
    logs(&log, "a store that --join names does not answer").await?;
    let text = fs::read_to_string(&log)?;
    let mut lines = text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).expect("JSON"));
    let mut find = |message: &str| {
        lines.find(|line| line["message"] == message).unwrap_or_else(|| panic!("no {message:?} in {text}"))
    };
    let line = find("ignoring an environment variable that is not a setting");
    assert_eq!(
        (line["variable"].as_str(), line["nearest"].as_str()),
        (Some("SHEAF_FLUSH_SISE"), Some("SHEAF_FLUSH_SIZE"))
    );
    let line = find("listening");
    assert!(line["address"].as_str().is_some_and(|address| address.starts_with("127.0.0.1:")), "{line}");
    let line = find("a store that --join names does not answer");
    assert_eq!(line["address"], nobody);
    assert!(line["error"].as_str().is_some_and(|error| error.contains("refused")), "{line}");
    Ok(())
}

/// Waits until a log has a whole line with these words.
async fn logs(log: &Path, words: &str) -> Result<()> {
    eventually(words, TIMEOUT, async || {
        let text = fs::read_to_string(log)?;
        ensure!(text.contains(words) && text.ends_with('\n'), "{text}");
        Ok(())
    })
    .await
}
