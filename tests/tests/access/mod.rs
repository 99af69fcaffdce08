//! Clusters with TLS: certificates, roles, and the audit trail.

mod attacks;
mod certificates;
mod deletions;
mod files;
mod forgeries;
mod intruders;
mod local;
mod recovery;
mod regions;
mod restores;
mod roles;
mod squatters;

use std::time::Duration;

use anyhow::{Result, ensure};
use tests::{Cluster, Options, eventually};
use tonic::transport::Channel;

pub(crate) use self::squatters::squat;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The exit code of an answer that lacks a part.
const PARTIAL: i32 = 6;

/// Starts a cluster with TLS, and makes certificates with the names `client` and `reader`.
async fn start(stores: usize) -> Result<Cluster> {
    let cluster = Cluster::start(Options { stores, has_tls: true, ..Options::default() }).await?;
    cluster.cert("client client")?;
    cluster.cert("reader reader")?;
    Ok(cluster)
}

fn channel(cluster: &Cluster, name: &str, at: usize) -> Result<Channel> {
    cluster.credentials(name)?.channel(&cluster.addresses()[at]).map_err(anyhow::Error::msg)
}

/// Waits until the first store has counted and logged a refusal.
async fn noted(cluster: &Cluster, reason: &str, words: &str) -> Result<()> {
    eventually(reason, TIMEOUT, async || {
        ensure!(
            cluster
                .get(0, "/metrics")
                .await?
                .contains(&format!("sheaf_access_refused_total{{reason=\"{reason}\"}}"))
        );
        ensure!(cluster.log(0).contains(words));
        Ok(())
    })
    .await
}

/// Waits until the audit trail has these lines: name, role, method, target and the beginning of the result.
async fn audited(cluster: &Cluster, operator: &str, lines: &[&str]) -> Result<()> {
    let command = "events --audit --columns name,role,method,target,result,address";
    // The trail of a store that is down is missing, which the exit code reports.
    let code = if cluster.answering().count() < cluster.addresses().len() { PARTIAL } else { 0 };
    eventually("the lines to be written", TIMEOUT, async || {
        let trail = words(&cluster.sheaf_as(operator, command, code).await?.output);
        for line in lines {
            ensure!(trail.contains(line), "{line} is not in {trail}");
        }
        Ok(())
    })
    .await
}

/// Returns a table with single spaces between its words.
fn words(table: &str) -> String {
    table.split_whitespace().collect::<Vec<_>>().join(" ")
}
