//! Unmodified stock clients in programs of their own, while regions are split and merged, and their leaders are moved and
//! killed. `make clients` installs the clients, and the two other programs that talk to a store: Prometheus and a browser.

mod examples;
mod juicefs;
mod keyspaces;
mod neighbours;
mod pd;
mod prometheus;
mod report;
mod scraping;
pub(crate) mod systems;
mod transactions;

use std::{path::PathBuf, process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::KeyMode;
use proto::admin::{TransferLeaderRequest, admin_client::AdminClient};
use tests::{Cluster, Options, eventually};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{Child, ChildStdout, Command},
    time::timeout,
};
use types::memcomparable;

use crate::protocol::merge_at;

const TIMEOUT: Duration = Duration::from_secs(120);

struct Program {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Program {
    fn start(words: &[String], addresses: Vec<String>) -> Result<Program> {
        let (program, arguments) = words.split_first().context("a program")?;
        let mut child = Command::new(program)
            .args(arguments)
            .args(addresses)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("start {program}"))?;
        let lines = BufReader::new(child.stdout.take().context("its output")?).lines();
        Ok(Program { child, lines })
    }

    /// Waits until the client has written some hundred more pairs.
    async fn go_on(&mut self) -> Result<()> {
        for _ in 0..3 {
            self.wait_for("a hundred more").await?;
        }
        Ok(())
    }

    async fn wait_for(&mut self, wanted: &str) -> Result<()> {
        // Some clients also write their log to standard output.
        while timeout(TIMEOUT, self.lines.next_line())
            .await
            .context("it does not go on")??
            .context("it has ended")?
            != wanted
        {}
        Ok(())
    }

    async fn tell(&mut self, line: &str) -> Result<()> {
        Ok(self.child.stdin.as_mut().context("its input")?.write_all(format!("{line}\n").as_bytes()).await?)
    }

    /// Tells the client to end, and waits until it has checked everything. Returns its counts of calls.
    async fn finish(mut self) -> Result<Vec<String>> {
        let mut counts = Vec::new();
        self.tell("end").await?;
        while let Some(line) = timeout(TIMEOUT, self.lines.next_line()).await.context("it does not end")?? {
            if line.starts_with("end: ") {
                println!("{line}");
                counts.push(line);
            }
        }
        let status = self.child.wait().await?;
        ensure!(status.success(), "{status}");
        Ok(counts)
    }
}

async fn transfer_leader(cluster: &Cluster) -> Result<()> {
    // Balancing could hand the region back before the test has seen its new leader.
    cluster.set_balancing(false).await?;
    let leader_at = cluster.leader().await?;
    let region = cluster.first_region().await?;
    let old = region.leader.context("a leader")?.store_id;
    let region = region.region.context("a region")?;
    let to = region.peers.iter().find(|peer| peer.store_id != old).context("another peer")?;
    let mut admin = AdminClient::new(cluster.channel(leader_at).await?);
    let request = TransferLeaderRequest { region_id: region.id, to_store_id: to.store_id, pin: None };
    admin.transfer_leader(request).await?;
    eventually("the leader to move", TIMEOUT, async || {
        let leader = cluster.first_region().await?.leader.context("a leader")?;
        ensure!(leader.store_id != old);
        Ok(())
    })
    .await?;
    cluster.set_balancing(true).await
}

/// Runs a client program through all faults. It scans the thousand keys `PREFIX/span-NNNN` all the time, while their
/// regions are split and merged.
async fn work_through_failures(words: &[String], prefix: &str) -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    let program = Program::start(words, cluster.addresses())?;
    work_through_faults(cluster, program, prefix).await
}

async fn work_through_faults(mut cluster: Cluster, mut program: Program, prefix: &str) -> Result<()> {
    work_through_changes(&cluster, &mut program, prefix, 2).await?;
    for round in 2..4 {
        let leader = cluster.leader().await?;
        cluster.kill(leader)?;
        split(&cluster, prefix, round).await?;
        program.go_on().await?;
        cluster.spawn(leader)?;
        merge(&cluster, prefix, round).await?;
        program.go_on().await?;
    }
    program.finish().await.map(drop)
}

async fn work_through_changes(
    cluster: &Cluster,
    program: &mut Program,
    prefix: &str,
    rounds: usize,
) -> Result<()> {
    program.go_on().await?;
    for round in 0..rounds {
        transfer_leader(cluster).await?;
        split(cluster, prefix, round).await?;
        program.go_on().await?;
        merge(cluster, prefix, round).await?;
        program.go_on().await?;
    }
    Ok(())
}

/// Splits off ten more regions, among the scanned and the written keys.
async fn split(cluster: &Cluster, prefix: &str, round: usize) -> Result<()> {
    cluster.split_at(&boundaries(cluster, prefix, round)).await
}

/// Merges four of these with their left neighbours.
async fn merge(cluster: &Cluster, prefix: &str, round: usize) -> Result<()> {
    merge_at(cluster, &boundaries(cluster, prefix, round).into_iter().step_by(3).collect::<Vec<_>>()).await
}

fn boundaries(cluster: &Cluster, prefix: &str, round: usize) -> Vec<Bytes> {
    let scanned = (0..8).map(|at| format!("{prefix}/span-{:04}", 120 * at + 20 * round + 10));
    let keys = scanned.chain([format!("{prefix}/load-{round}-"), format!("{prefix}/load-{round}-1")]);
    match cluster.key_mode() {
        KeyMode::Raw | KeyMode::Txn => keys.map(Bytes::from).collect(),
        KeyMode::Keyspaces => keys.map(|key| memcomparable::encode_key(key.as_bytes())).collect(),
    }
}

fn installed(name: &str) -> Result<String> {
    let folder = PathBuf::from(std::env::var_os("CLIENTS").context("run `make clients`")?);
    Ok(folder.join(name).display().to_string())
}

fn java() -> Result<Vec<String>> {
    java_class("Main")
}

fn java_class(name: &str) -> Result<Vec<String>> {
    let folder = installed("java")?;
    Ok(["java", "-cp", &format!("{folder}:{folder}/*"), name].map(str::to_owned).to_vec())
}

/// Returns the command that runs a program with a variable in its environment.
fn with(variable: &str, words: Vec<String>) -> Vec<String> {
    [vec!["env".to_owned(), variable.to_owned()], words].concat()
}

fn python(script: &str) -> Result<Vec<String>> {
    Ok(vec![
        installed("python/bin/python")?,
        format!("{}/clients/python/{script}", env!("CARGO_MANIFEST_DIR")),
    ])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_go() -> Result<()> {
    work_through_failures(&[installed("go-client")?], "go").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_go_newest() -> Result<()> {
    work_through_failures(&[installed("go-client-newest")?], "go").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn surrealdb_fork() -> Result<()> {
    work_through_failures(&[installed("surreal-raw")?], "rs").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_java() -> Result<()> {
    work_through_failures(&java()?, "java").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_java_scans_each_key_in_a_session_that_threads_share() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    let mut program = Program::start(&java()?, cluster.addresses())?;
    program.go_on().await?;
    let middle = ["java/span-0500".to_owned()];
    for round in 0..20 {
        if round % 2 == 0 { cluster.split_at(&middle).await } else { merge_at(&cluster, &middle).await }?;
        program.tell("scan").await?;
        program.wait_for("scanned").await?;
    }
    program.finish().await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn go_with_and_without_gzip_and_java_handle_large_values() -> Result<()> {
    let go = vec![installed("go-client-newest")?];
    for words in [go.clone(), with("COMPRESSION=gzip", go), java()?] {
        let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
        let mut program = Program::start(&with("LARGE=1", words), cluster.addresses())?;
        program.go_on().await?;
        program.finish().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_tikv_client() -> Result<()> {
    work_through_failures(&python("tikv_client_0_0_4.py")?, "py").await
}

/// This client takes a region error for an empty answer, so it must not get one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_tikv_client_scans_each_key_while_regions_split_and_merge() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    let words = with("SCANS=whole", python("tikv_client_0_0_4.py")?);
    let mut program = Program::start(&words, cluster.addresses())?;
    work_through_changes(&cluster, &mut program, "py", 5).await?;
    program.finish().await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_tikv_python() -> Result<()> {
    work_through_failures(&python("tikv_python_0_1_1.py")?, "tp").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stock_clients_connect_with_tls() -> Result<()> {
    for (words, prefix, limit) in [
        (vec![installed("go-client")?], "go", ""),
        (python("tikv_python_0_1_1.py")?, "tp", ""),
        (java()?, "java", " --prefix java/"),
    ] {
        let cluster = Cluster::start(Options { has_tls: true, ..Options::default() }).await?;
        cluster.cert(&format!("client app{limit}"))?;
        let words = with(&format!("SHEAF_CERTS={}", cluster.certs("app").display()), words);
        let mut program = Program::start(&words, cluster.addresses())?;
        work_through_changes(&cluster, &mut program, prefix, 1).await?;
        program.finish().await?;
    }
    Ok(())
}

/// Restarts every store three times, as the manual says. No call of the named kinds may fail.
async fn work_through_restarts(words: &[String], prefix: &str, kinds: &[&str]) -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let mut program = Program::start(words, cluster.addresses())?;
    work_through_changes(&cluster, &mut program, prefix, 1).await?;
    for at in (0..3).cycle().take(9) {
        cluster.stop(at).await?;
        program.go_on().await?;
        cluster.resume(at).await?;
    }
    program.go_on().await?;
    let counts = program.finish().await?;
    for kind in kinds {
        let parts = counts.iter().flat_map(|line| line.split(", "));
        let failures = parts.skip_while(|part| !part.ends_with(kind)).find(|part| part.ends_with("failed"));
        ensure!(failures == Some("0 failed"), "{kind}: {counts:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn planned_restarts_cost_client_go_no_error() -> Result<()> {
    work_through_restarts(&[installed("go-client")?], "go", &["acknowledged", "scans"]).await
}

/// No answer of a store makes a scan of this client ask another store, so its scans fail while their store is down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn planned_restarts_cost_python_tikv_client_no_error_by_key() -> Result<()> {
    work_through_restarts(&python("tikv_client_0_0_4.py")?, "py", &["acknowledged"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn planned_restarts_cost_python_tikv_python_no_error() -> Result<()> {
    work_through_restarts(&python("tikv_python_0_1_1.py")?, "tp", &["acknowledged", "scans"]).await
}
