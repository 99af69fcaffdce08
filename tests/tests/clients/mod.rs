//! Unmodified stock clients in other languages, while regions are split, and their leaders are moved and killed. `make
//! clients` installs the clients, and the two other programs that talk to a store: Prometheus and a browser.

mod console;
mod prometheus;

use std::{path::PathBuf, process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use proto::admin::{TransferLeaderRequest, admin_client::AdminClient};
use tests::{Cluster, Options, eventually};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{Child, ChildStdout, Command},
    time::timeout,
};

const PATIENCE: Duration = Duration::from_secs(120);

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
        let mut count = 0;
        while count < 3 {
            let line = timeout(PATIENCE, self.lines.next_line()).await.context("it does not go on")??;
            // Some clients also write their log to standard output.
            count += i32::from(line.context("it has ended")? == "a hundred more");
        }
        Ok(())
    }

    /// Tells the client to end, and waits until it has checked everything. Returns its counts of calls.
    async fn finish(mut self) -> Result<Vec<String>> {
        let mut counts = Vec::new();
        self.child.stdin.take().context("its input")?.write_all(b"end\n").await?;
        while let Some(line) =
            timeout(PATIENCE, self.lines.next_line()).await.context("it does not end")??
        {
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
    // Levelling could hand the region back before the test has seen its new leader.
    cluster.set_balancing(false).await?;
    let leader_at = cluster.leader().await?;
    let region = cluster.first_region().await?;
    let old = region.leader.context("a leader")?.store_id;
    let region = region.region.context("a region")?;
    let to = region.peers.iter().find(|peer| peer.store_id != old).context("another peer")?;
    let mut admin = AdminClient::new(cluster.channel(leader_at).await?);
    let request = TransferLeaderRequest { region_id: region.id, to_store_id: to.store_id };
    admin.transfer_leader(request).await?;
    eventually("the leader to move", PATIENCE, async || {
        let leader = cluster.first_region().await?.leader.context("a leader")?;
        ensure!(leader.store_id != old);
        Ok(())
    })
    .await?;
    cluster.set_balancing(true).await
}

/// Runs a client program through all faults. It scans the thousand keys `PREFIX/span-NNNN` all the time, while their
/// regions are split.
async fn work_through_failures(words: &[String], prefix: &str) -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let mut program = Program::start(words, cluster.addresses())?;
    work_through_splits(&cluster, &mut program, prefix, 2).await?;
    for round in 2..4 {
        let leader = cluster.leader().await?;
        cluster.kill(leader)?;
        split(&cluster, prefix, round).await?;
        program.go_on().await?;
        cluster.spawn(leader)?;
        program.go_on().await?;
    }
    program.finish().await.map(drop)
}

async fn work_through_splits(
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
    }
    Ok(())
}

/// Splits off ten more regions, among the scanned and the written keys.
async fn split(cluster: &Cluster, prefix: &str, round: usize) -> Result<()> {
    let scanned = (0..8).map(|at| format!("{prefix}/span-{:04}", 120 * at + 20 * round + 10));
    let written = [format!("{prefix}/load-{round}-"), format!("{prefix}/load-{round}-1")];
    cluster.split_at(&scanned.chain(written).collect::<Vec<_>>()).await
}

fn installed(name: &str) -> Result<String> {
    let folder = PathBuf::from(std::env::var_os("CLIENTS").context("run `make clients`")?);
    Ok(folder.join(name).display().to_string())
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
async fn python_tikv_client() -> Result<()> {
    work_through_failures(&python("tikv_client_0_0_4.py")?, "py").await
}

/// This client takes a region error for an empty answer, so it must not get one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_tikv_client_scans_each_key_while_regions_split() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    let mut words = vec!["env".to_owned(), "SCANS=whole".to_owned()];
    words.extend(python("tikv_client_0_0_4.py")?);
    let mut program = Program::start(&words, cluster.addresses())?;
    work_through_splits(&cluster, &mut program, "py", 5).await?;
    program.finish().await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_tikv_python() -> Result<()> {
    work_through_failures(&python("tikv_python_0_1_1.py")?, "tp").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stock_clients_connect_with_tls() -> Result<()> {
    for (words, prefix) in [(vec![installed("go-client")?], "go"), (python("tikv_python_0_1_1.py")?, "tp")] {
        let cluster = Cluster::start(Options { has_tls: true, ..Options::default() }).await?;
        cluster.cert("client app")?;
        let with_certs = vec!["env".to_owned(), format!("SHEAF_CERTS={}", cluster.certs("app").display())];
        let mut program = Program::start(&[with_certs, words].concat(), cluster.addresses())?;
        work_through_splits(&cluster, &mut program, prefix, 1).await?;
        program.finish().await?;
    }
    Ok(())
}

/// Restarts every store three times, as the manual says. No call of the named kinds may fail.
async fn work_through_restarts(words: &[String], prefix: &str, kinds: &[&str]) -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let mut program = Program::start(words, cluster.addresses())?;
    work_through_splits(&cluster, &mut program, prefix, 1).await?;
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
