//! Stores whose standard error is not read, as with a journal or a container runtime that is stuck.

use std::{
    fs::File,
    io::{BufRead, BufReader, Write},
    os::{fd::OwnedFd, unix::net::UnixStream},
    sync::mpsc,
    time::Duration,
};

use anyhow::{Result, ensure};
use rustix::process::Signal;
use tests::{Cluster, Options, Verb, eventually};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(120);

/// The store holds both ends of its pipe, so its writes block and do not fail.
const INTO_PIPE: &str = r#"mkfifo "$DATA_DIR.pipe" && exec "$@" 2<>"$DATA_DIR.pipe""#;

/// Returns a store that has served writes until it dropped log lines, and then a split and another write.
async fn dropping_lines() -> Result<Cluster> {
    let cluster = Cluster::start(Options {
        stores: 1,
        launcher: ["sh", "-c", INTO_PIPE, "sh"].map(str::to_owned).into(),
        configuration: "log_filter = \"trace\"".to_owned(),
        ..Options::default()
    })
    .await?;
    let client = cluster.client().await?;
    eventually("dropped lines", TIMEOUT, async || {
        for _ in 0..20 {
            client.put("key", "1").await?;
        }
        let [dropped] = cluster.metrics(0, ["sheaf_stderr_dropped_lines_total"]).await?;
        ensure!(dropped > 0.0, "no line is dropped");
        Ok(())
    })
    .await?;
    cluster.split_at(&["m".to_owned()]).await?;
    client.put("z", "2").await?;
    Ok(cluster)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_serves_and_stops_without_a_reader() -> Result<()> {
    let mut cluster = dropping_lines().await?;
    cluster.signal(0, Signal::TERM)?;
    ensure!(cluster.wait(0)?.success());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_returns_learns_of_the_gap_and_gets_the_last_lines() -> Result<()> {
    let mut cluster = dropping_lines().await?;
    let pipe = File::open(cluster.data_dir(0).with_added_extension("pipe"))?;
    let (sender, lines) = mpsc::channel();
    std::thread::spawn(move || {
        BufReader::new(pipe).lines().map_while(Result::ok).try_for_each(|it| sender.send(it))
    });
    eventually("the report of the gap", TIMEOUT, async || {
        ensure!(lines.try_iter().any(|line| line.contains("log lines were dropped")), "it has not come");
        Ok(())
    })
    .await?;
    cluster.signal(0, Signal::TERM)?;
    ensure!(cluster.wait(0)?.success());
    ensure!(lines.iter().any(|line| line.ends_with(": stopped")), "the last line is missing");
    Ok(())
}

/// One start fails before the log begins, and one after that.
#[tokio::test]
async fn a_store_that_cannot_start_exits_without_a_reader() -> Result<()> {
    for arguments in [&["start", "--set", "no_such_key=1"][..], &["start", "--single"]] {
        let (_unread, mut full) = UnixStream::pair()?;
        full.set_nonblocking(true)?;
        while full.write(b"\n").is_ok() {}
        full.set_nonblocking(false)?;
        let mut command = Verb::command()?;
        let mut store = command.args(arguments).stderr(OwnedFd::from(full)).spawn()?;
        let status = timeout(TIMEOUT, store.wait()).await??;
        ensure!(status.code() == Some(2), "{arguments:?}: {status}");
    }
    Ok(())
}
