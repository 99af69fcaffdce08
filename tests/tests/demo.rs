//! The commands that the demo offers work, and it leaves no files or processes behind, however it ends.

use std::{
    fs,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tests::{Verb, eventually};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    process::{Child, Command},
    time::timeout,
};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Starts a demo whose temporary directory is `folder`.
fn demo(folder: &Path, arguments: &[&str]) -> Result<Child> {
    let mut command = Verb::command()?;
    command.arg("demo").args(arguments).env("TMPDIR", folder);
    Ok(command.stdout(Stdio::piped()).spawn()?)
}

/// Returns the demo's output up to a line that contains these words.
pub(crate) async fn read_to(demo: &mut Child, words: &str) -> Result<String> {
    let mut lines = BufReader::new(demo.stdout.as_mut().context("its output")?).lines();
    let mut text = String::new();
    loop {
        let line = timeout(TIMEOUT, lines.next_line()).await.context("it prints no more")??;
        let line = line.with_context(|| format!("no {words:?} in {text}"))?;
        text.push_str(&line);
        text.push('\n');
        if line.contains(words) {
            return Ok(text);
        }
    }
}

async fn ends_well(demo: &mut Child) -> Result<()> {
    let status = timeout(TIMEOUT, demo.wait()).await.context("it does not end")??;
    ensure!(status.success(), "{status}");
    Ok(())
}

/// Returns the processes whose command line names the folder.
fn processes_of(folder: &Path) -> Result<Vec<String>> {
    let name = folder.display().to_string();
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc")? {
        // Other processes may end in the meantime.
        let Ok(words) = fs::read(entry?.path().join("cmdline")) else { continue };
        let words = String::from_utf8_lossy(&words).replace('\0', " ");
        if words.contains(&name) {
            found.push(words);
        }
    }
    Ok(found)
}

fn assert_nothing_is_left(folder: &Path) -> Result<()> {
    let processes = processes_of(folder)?;
    assert!(processes.is_empty(), "{processes:?}");
    assert_eq!(fs::read_dir(folder)?.count(), 0, "a directory is left");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_demo_that_ends_by_itself_leaves_nothing_behind() -> Result<()> {
    let folder = TempDir::new()?;
    let mut demo = demo(folder.path(), &["--load-seconds", "1", "--exit-after", "10s"])?;
    let text = read_to(&mut demo, "removed all data").await?;
    ends_well(&mut demo).await?;
    for words in [
        "first write on three replicas after",
        "writes/s",
        "the cluster answers at",
        "the console is at",
        "sheaf status",
    ] {
        assert!(text.contains(words), "{words} is missing in {text}");
    }
    assert_nothing_is_left(folder.path())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_demo_that_is_interrupted_leaves_nothing_behind() -> Result<()> {
    let folder = TempDir::new()?;
    let mut demo = demo(folder.path(), &["--load-seconds", "60"])?;
    read_to(&mut demo, "writes/s").await?;
    assert_eq!(processes_of(folder.path())?.len(), 3, "three stores");
    let pid = i32::try_from(demo.id().context("it runs")?)?;
    kill_process(Pid::from_raw(pid).context("a process id")?, Signal::INT)?;
    ends_well(&mut demo).await?;
    assert_nothing_is_left(folder.path())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_write_on_while_the_demo_breaks_its_stores() -> Result<()> {
    let folder = TempDir::new()?;
    let mut demo = demo(folder.path(), &["--kill-leader", "--pause", "2", "--load-seconds", "60"])?;
    let text =
        read_to(&mut demo, "store 2 is frozen").await? + &read_to(&mut demo, "store 2 has restarted").await?;
    assert!(text.contains("is killed; it was the leader"), "{text}");
    assert!(
        text.lines().filter(|line| line.contains("writes/s")).all(|line| line.ends_with("failed 0")),
        "{text}"
    );
    assert_eq!(processes_of(folder.path())?.len(), 3, "the killed store runs again");
    Ok(())
}

/// A killed demo cannot clean up. Its child processes end by themselves, and the next demo removes the directory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_killed_demo_leaves_the_next_one_removes() -> Result<()> {
    let folder = TempDir::new()?;
    let mut killed = demo(folder.path(), &["--load-seconds", "60"])?;
    read_to(&mut killed, "writes/s").await?;
    killed.kill().await?;
    eventually("the stores to end", TIMEOUT, async || {
        let processes = processes_of(folder.path())?;
        ensure!(processes.is_empty(), "{processes:?}");
        Ok(())
    })
    .await?;

    // A new demo does not touch the files of a running one.
    let mut living = demo(folder.path(), &["--stores", "1", "--load-seconds", "0"])?;
    read_to(&mut living, "the cluster answers at").await?;
    let mut beside = demo(folder.path(), &["--stores", "1", "--load-seconds", "0", "--exit-after", "1s"])?;
    ends_well(&mut beside).await?;
    assert_eq!(fs::read_dir(folder.path())?.count(), 1, "of the living one");
    assert_eq!(processes_of(folder.path())?.len(), 1, "of the living one");
    let pid = i32::try_from(living.id().context("it runs")?)?;
    kill_process(Pid::from_raw(pid).context("a process id")?, Signal::TERM)?;
    ends_well(&mut living).await?;
    assert_nothing_is_left(folder.path())
}

/// Waits until the data of the console pass a check.
async fn shows(address: &str, what: &str, is_so: impl Fn(&Value) -> bool) -> Result<()> {
    let began = Instant::now();
    eventually(what, TIMEOUT, async || {
        let (mut stream, mut text) = (TcpStream::connect(address).await?, String::new());
        stream.write_all(b"GET /console/overview HTTP/1.0\r\n\r\n").await?;
        stream.read_to_string(&mut text).await?;
        ensure!(is_so(&serde_json::from_str(text.split_once("\r\n\r\n").context("a body")?.1)?), "{text}");
        Ok(())
    })
    .await?;
    println!("the console shows {what} after {:?}", began.elapsed());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_guide_leads_through_a_write_a_kill_a_split_a_heal_and_a_move() -> Result<()> {
    let (folder, began) = (TempDir::new()?, Instant::now());
    let mut demo = demo(folder.path(), &["--load-seconds", "0"])?;
    let text = read_to(&mut demo, "sheaf start").await?;
    let (console, _) =
        text.split_once("http://").and_then(|(_, rest)| rest.split_once('/')).context("a link")?;
    let lines: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("  ")).collect();
    let [export, put, kill, split, status, start] = lines[..] else { anyhow::bail!("{text}") };
    let shell = |line: &str| {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{export}; {line}")]).env("TMPDIR", folder.path()).kill_on_drop(true);
        command
    };
    let enter = async |line| {
        let ended = shell(line).output().await?;
        ensure!(ended.status.success(), "{line}: {ended:?}");
        Ok(())
    };

    shows(console, "three stores", |page| page["status"]["stores_that_may_fail"] == 1).await?;
    enter(put).await?;
    shows(console, "writes", |page| page["hottest"][0]["writes_per_second"].as_u64() > Some(0)).await?;
    enter(kill).await?;
    shows(console, "the kill", |page| page["status"]["verdict"] == "degraded").await?;
    enter(split).await?;
    shows(console, "the split", |page| page["regions"][1]["start_key"] == "fruit").await?;
    enter(status).await?;
    shows(console, "the heal", |page| page["status"]["verdict"] == "healthy").await?;
    let _fourth = shell(&format!("exec {start}")).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    shows(console, "a move", |page| (0..2).any(|at| page["regions"][at]["copies"][2]["store"] == 4)).await?;
    shows(console, "one split", |page| page["events"].to_string().matches("is split").count() == 1).await?;
    println!("the walk took {:?}", began.elapsed());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_for_tests_is_empty_and_ready_when_it_prints_its_address() -> Result<()> {
    let folder = TempDir::new()?;
    let mut demo = demo(folder.path(), &["--for-tests", "--keys", "txn"])?;
    let client = client::Client::connect(&[read_to(&mut demo, "").await?.trim()]).await?;
    client.put("a", "1").await?;
    ensure!(client.is_transactional() && client.scan_keys(client::KeyRange::ALL, 9).await? == ["a"]);
    kill_process(crate::commands::pid_of(&demo)?, Signal::TERM)?;
    ends_well(&mut demo).await?;
    assert_nothing_is_left(folder.path())
}
