//! Drains and splits as operations.

use anyhow::{Context, Result, ensure};
use proto::{admin::SplitRegionRequest, placement::AllocateIds};
use tests::{Cluster, Fsync, Options, eventually};

use super::{END_TIMEOUT, Running};

/// Begins a change, and returns the id that the command prints.
pub(crate) async fn begin(cluster: &Cluster, line: &str) -> Result<u64> {
    let output = cluster.sheaf(&format!("{line} --yes --detach"), 0).await?.output;
    Ok(output.split_once("sheaf op wait ").context("the next command")?.1.trim().parse()?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_is_listed_cancelled_and_awaited_by_its_id() -> Result<()> {
    let mut cluster = Cluster::start(Options { has_tls: true, ..Options::default() }).await?;
    cluster.whole(3).await?;
    let stuck = begin(&cluster, "store drain 3").await?;
    assert_eq!(begin(&cluster, "store drain 3").await?, stuck);
    (0..3).try_for_each(|at| cluster.kill(at))?;
    (0..3).try_for_each(|at| cluster.spawn(at))?;
    eventually("the drain to outlast a restart, and to name its obstacle", END_TIMEOUT, async || {
        let listed = &cluster.json("op list --store 3", 0).await?["operations"][0];
        ensure!(listed["id"] == stuck && listed["by"] == "operator", "{listed}");
        ensure!(listed["reason"].to_string().contains("add a store"), "{listed}");
        Ok(())
    })
    .await?;
    cluster.sheaf(&format!("op wait {stuck} --timeout 1s"), 7).await?;
    cluster.sheaf(&format!("op cancel {stuck} --yes"), 0).await?;
    assert!(cluster.sheaf(&format!("op wait {stuck}"), 1).await?.error.contains("is cancelled"));
    assert_ne!(cluster.json("store show 3", 0).await?["state"], "draining");

    let second = begin(&cluster, "store drain 3").await?;
    assert_ne!(second, stuck);
    cluster.add_store()?;
    assert!(cluster.sheaf(&format!("op wait {second}"), 0).await?.output.starts_with("store 3 is empty"));
    assert!(cluster.sheaf("region list --store 3", 0).await?.output.starts_with("0 regions"));
    cluster.whole(3).await?;
    cluster.sheaf("store drain 3 --undo --yes", 0).await?;
    assert_eq!(cluster.json(&format!("op show {second}"), 0).await?["state"], "done");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_of_leaders_is_listed_cancelled_and_awaited_by_its_id() -> Result<()> {
    let mut cluster = Cluster::start(Options { stores: 1, has_tls: true, ..Options::default() }).await?;
    cluster.whole(1).await?;
    let drain = "store drain 1 --leaders-only";
    let stuck = begin(&cluster, drain).await?;
    assert_eq!(begin(&cluster, drain).await?, stuck);
    let listed = &cluster.json("op list --store 1", 0).await?["operations"][0];
    assert!(listed["id"] == stuck && listed["reason"].to_string().contains("add a store"), "{listed}");
    cluster.sheaf(&format!("op cancel {stuck} --yes"), 0).await?;
    assert!(cluster.sheaf(&format!("op wait {stuck}"), 1).await?.error.contains("is cancelled"));
    let again = cluster.sheaf(&format!("op cancel {stuck} --yes"), 0).await?.output;
    assert!(again.contains("nothing is left to cancel"), "{again}");

    let second = begin(&cluster, drain).await?;
    cluster.add_store()?;
    let other = cluster.add_store()?;
    assert!(
        cluster.sheaf(&format!("op wait {second}"), 0).await?.output.starts_with("store 1 leads no region")
    );
    let elsewhere = format!("op show {second} --addr {}", cluster.addresses()[other]);
    cluster.store_id(other).await?;
    eventually("another store to show it", END_TIMEOUT, async || {
        ensure!(cluster.json(&elsewhere, 0).await?["state"] == "done");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_split_has_an_id_and_outlasts_its_command() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.settle(3).await?;
    cluster.sheaf("region split 2 --at m --yes", 0).await?;
    let listed = cluster.sheaf("op list --ended --region 2", 0).await?.output;
    assert!(listed.lines().any(|line| line.contains("split region") && line.contains("done")), "{listed}");

    cluster.kill(1)?;
    cluster.kill(2)?;
    let stuck = begin(&cluster, "region split 2 --at g").await?;
    let error = cluster.sheaf(&format!("op wait {stuck}"), 1).await?.error;
    assert!(error.contains("is unknown") && error.contains("leader"), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ended_operations_are_listed_in_their_order_with_the_cause_of_a_failure() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    cluster.whole(1).await?;
    let allocate = AllocateIds { count: 1 };
    let change_id = cluster.operate(async |mut admin| admin.allocate_ids(allocate).await).await?.first_id;
    let refusal = cluster.sheaf("region split 2 --parts 4 --yes", 5).await?.error;
    assert!(refusal.contains("--at KEY"), "{refusal}");
    cluster.sheaf("region split --at m --yes", 0).await?;
    // The last operation has the lowest id.
    let request =
        SplitRegionRequest { region_id: 2, change_id, split_keys: vec!["g".into()], ..Default::default() };
    cluster.operate(async |mut admin| admin.split_region(request.clone()).await).await?;

    let list = async |columns| {
        anyhow::Ok(
            cluster.sheaf(&format!("op list --ended --no-header --columns {columns}"), 0).await?.output,
        )
    };
    assert_eq!(list("op").await?.split_whitespace().nth(2), Some(change_id.to_string().as_str()));
    assert!(list("cause").await?.contains("cannot be split"));
    assert!(!list("waits-for").await?.contains("cannot be split"));
    Ok(())
}

/// Returns whether a line of progress has a share between 0 and 100 %, and the remaining time.
fn is_under_way(line: &str) -> bool {
    let percent = line.split_once(" %  ").and_then(|(percent, _)| percent.parse::<u32>().ok());
    percent.is_some_and(|percent| (1..100).contains(&percent)) && line.contains(" left  ")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_and_a_drain_show_their_progress_and_outlast_ctrl_c() -> Result<()> {
    let mut cluster = Cluster::start(Options { has_power_supply: true, ..Options::default() }).await?;
    cluster.settle(3).await?;
    cluster.split_at(&["m".to_owned()]).await?;
    let fourth = cluster.add_store()?;
    assert_eq!(cluster.store_id(fourth).await?, 4);
    // The replica of this region on store 3 can move to store 2. All others can only move to store 4, whose disk hangs.
    let movable = cluster.json("region find z", 0).await?["id"].as_u64().context("an id")?;
    cluster.ended(cluster.move_peers(movable, &[1, 3, 4]).await?).await?;
    cluster.transfer_leader(movable, cluster.find_store(1).await?).await?;
    cluster.whole(3).await?;
    cluster.set_fsync(fourth, Fsync::Hangs).await?;

    let mut waits = Vec::new();
    for line in ["region move 2 --from 3 --to 4 --yes", "store drain 3 --yes"] {
        let command = Running::start(&cluster, line)?;
        command.prints(is_under_way).await?;
        let printed = command.interrupt().await?;
        println!("{printed}");
        let (_, id) =
            printed.trim().split_once("is still running: sheaf op wait ").context("the next command")?;
        assert_eq!(cluster.json(&format!("op show {id}"), 0).await?["state"], "running");
        waits.push(format!("op wait {id}"));
    }
    eventually("the copy that lags", END_TIMEOUT, async || {
        ensure!(cluster.json("region list --problem behind", 0).await?["regions"][0]["id"] == 2);
        Ok(())
    })
    .await?;

    cluster.set_fsync(fourth, Fsync::GoesOn).await?;
    for wait in waits {
        cluster.sheaf(&wait, 0).await?;
    }
    Ok(())
}
