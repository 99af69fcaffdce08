//! The command line as its help and the documents describe it: every example runs.

mod answers;
mod classes;
mod copies;
pub(crate) mod documents;
mod dry_runs;
mod examples;
mod health;
mod help;
mod history;
mod input;
mod keys;
mod minority;
mod operations;
mod outputs;
mod packages;
mod pages;
pub(crate) mod samples;
mod state;
mod statements;

use std::{fs, io, path::Path, process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use futures::future::try_join;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;
use tests::{Cluster, Verb, eventually};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    time::timeout,
};

/// The lines with which a store says that it has started. It is then told to end, as by Ctrl-C.
const STARTED: [&str; 2] = ["is serving", "waiting for `sheaf init`"];

/// The time in which a command ends, or a cluster shows a change.
const END_TIMEOUT: Duration = Duration::from_secs(120);

/// The codes of a command that did what it should, and of one that was refused.
const DONE: Option<i32> = Some(0);
const REFUSED: Option<i32> = Some(5);

/// A command that goes on while the test reads what it prints.
pub(crate) struct Running {
    child: Child,
    printed: NamedTempFile,
}

impl Running {
    pub(crate) fn start(cluster: &Cluster, line: &str) -> Result<Running> {
        let (mut command, printed) = (Verb::command()?, NamedTempFile::new()?);
        command.args(line.split(' ')).env("SHEAF_CLUSTER", cluster.addresses().join(","));
        command.stdout(printed.as_file().try_clone()?).stderr(printed.as_file().try_clone()?);
        Ok(Running { child: command.spawn()?, printed })
    }

    /// Waits until the command has printed such a line.
    pub(crate) async fn prints(&self, is_it: impl Fn(&str) -> bool) -> Result<()> {
        eventually("a line", END_TIMEOUT, async || {
            let text = fs::read_to_string(&self.printed)?;
            ensure!(text.lines().any(&is_it), "{text}");
            Ok(())
        })
        .await
    }

    /// Presses Ctrl-C, and returns all that the command has printed. Fails unless it exits with 130.
    async fn interrupt(mut self) -> Result<String> {
        kill_process(pid_of(&self.child)?, Signal::INT)?;
        let code = timeout(END_TIMEOUT, self.child.wait()).await??.code();
        let text = fs::read_to_string(&self.printed)?;
        ensure!(code == Some(130), "{code:?}: {text}");
        Ok(text)
    }
}

pub(crate) fn pid_of(child: &Child) -> Result<Pid> {
    Pid::from_raw(i32::try_from(child.id().context("it runs")?)?).context("a process id")
}

/// Runs a command line in `folder`, with the stores of `cluster` as those to ask.
async fn run(cluster: &Cluster, folder: &Path, line: &str) -> Result<Verb> {
    let binary = tests::binary()?;
    let binary = binary.to_str().context("a path of text")?;
    let mut command = Command::new("sh");
    command.args(["-c", &format!("exec {}", line.replacen("sheaf", binary, 1))]).current_dir(folder);
    command
        .env("SHEAF_CLUSTER", cluster.addresses().join(","))
        .env("SHEAF_LISTEN_ADDR", tests::free_address()?);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn()?;
    let (pid, mut error) = (pid_of(&child)?, String::new());
    let mut lines = BufReader::new(child.stderr.take().context("it is piped")?).lines();
    let listen = async {
        let mut is_interrupted = false;
        while let Some(line) = lines.next_line().await? {
            if !is_interrupted && STARTED.iter().any(|words| line.contains(words)) {
                kill_process(pid, Signal::INT)?;
                is_interrupted = true;
            }
            error += &format!("{line}\n");
        }
        Ok::<_, io::Error>(())
    };
    let ended = timeout(END_TIMEOUT, try_join(child.wait_with_output(), listen)).await;
    let (output, ()) = ended.with_context(|| format!("{line} does not end: {error}"))??;
    Ok(Verb { code: output.status.code(), output: String::from_utf8(output.stdout)?, error })
}
