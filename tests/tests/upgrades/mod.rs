//! Data and binaries of earlier releases.

mod golden;
mod golden_transactions;
mod migration;
mod rolling;

use std::{fs, time::Duration};

use anyhow::{Result, ensure};
use tests::{Cluster, eventually};

const TIMEOUT: Duration = Duration::from_secs(120);
const LATEST: u32 = types::ClusterVersion::LATEST.0;
const REFUSED: i32 = 5;

/// Returns the format that the directory of a store names.
fn format_of(cluster: &Cluster, at: usize) -> Result<u32> {
    let marker = fs::read_to_string(cluster.data_dir(at).join("SHEAF"))?;
    Ok(marker.trim().trim_start_matches("sheaf data directory, format ").parse()?)
}

/// Keeps a store from raising its format, or lets it again. A directory stands where the store writes its draft.
fn hold_format(cluster: &Cluster, at: usize, is_held: bool) -> Result<()> {
    let draft = cluster.data_dir(at).join("SHEAF.draft");
    Ok(if is_held { fs::create_dir(draft) } else { fs::remove_dir(draft) }?)
}

/// Waits until `upgrade status` has all these words.
async fn status_says(cluster: &Cluster, words: &[&str]) -> Result<()> {
    eventually("the status of the upgrade", TIMEOUT, async || {
        let output = cluster.sheaf("upgrade status", 0).await?.output;
        ensure!(words.iter().all(|words| output.contains(words)), "{words:?} are not in {output}");
        Ok(())
    })
    .await
}

/// Finalizes an upgrade of three stores. It is refused while one is dead. Then each is killed while the version is under way.
async fn finalize_with_kills(cluster: &mut Cluster) -> Result<()> {
    let old = format_of(cluster, 0)?;
    let dead_id = cluster.store_id(1).await?;
    cluster.kill(1)?;
    let refused = cluster.sheaf("upgrade finalize --yes", REFUSED).await?.error;
    ensure!(refused.contains(&format!("store {dead_id} is unresponsive")), "{refused}");
    cluster.resume(1).await?;
    cluster.whole(3).await?;
    status_says(
        cluster,
        &[&format!("Cluster version {old}. 3 of 3 stores support version {LATEST}. You can roll back to a binary that supports version {old}.")],
    )
    .await?;
    cluster.sheaf("upgrade finalize --dry-run", 0).await?;
    ensure!((0..3).all(|at| format_of(cluster, at).is_ok_and(|format| format == old)));

    hold_format(cluster, 2, true)?;
    cluster.sheaf("upgrade finalize --yes --detach", 0).await?;
    for at in 0..3 {
        cluster.kill(at)?;
        cluster.resume(at).await?;
    }
    let waiting = format!("waiting for format {LATEST} on store {}", cluster.store_id(2).await?);
    status_says(cluster, &[&format!("Cluster version {old}."), "you cannot roll back", &waiting]).await?;
    hold_format(cluster, 2, false)?;
    let leader = cluster.leader_of(1).await?;
    cluster.kill(leader)?;
    cluster.resume(leader).await?;
    let done = cluster.sheaf("upgrade finalize --yes", 0).await?.output;
    ensure!(done.starts_with(&format!("Cluster version {LATEST} is active")), "{done}");
    ensure!((0..3).all(|at| format_of(cluster, at).is_ok_and(|format| format == LATEST)));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_and_a_store_that_joins_it_begin_at_the_latest_version() -> Result<()> {
    let mut cluster = Cluster::start(tests::Options::default()).await?;
    let at = cluster.add_store()?;
    cluster.store_id(at).await?;
    status_says(&cluster, &[&format!("Cluster version {LATEST}. No store knows a newer one.")]).await?;
    let commit = tests::Verb::run(&["version", "-o", "json"]).await?.output;
    let commit = serde_json::from_str::<serde_json::Value>(&commit)?["commit"].take();
    eventually("every store to show its version and its commit", TIMEOUT, async || {
        let (upgrade, list) =
            (cluster.json("upgrade status", 0).await?, cluster.json("store list", 0).await?);
        for at in 0..4 {
            ensure!(format_of(&cluster, at)? == LATEST && upgrade["stores"][at]["cluster_version"] == LATEST);
            ensure!(list["stores"][at].get("commit") == Some(&commit), "{list}");
        }
        Ok(())
    })
    .await
}
