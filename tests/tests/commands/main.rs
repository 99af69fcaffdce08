#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::print_stdout,
    reason = "I/O shell: real processes, real time"
)]
//! The command line as its help and the documents describe it: every example runs.

mod answers;
mod classes;
mod documents;
mod dry_runs;
mod examples;
mod help;
mod minority;
mod operations;
mod outputs;
mod packages;
mod state;

use std::{fs, path::Path, process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;
use tests::{Cluster, Verb, eventually};
use tokio::{
    process::{Child, Command},
    time::timeout,
};

/// An example that goes on for longer, such as a store or a load, is told to end as by Ctrl-C.
const RUN_TIMEOUT: Duration = Duration::from_secs(30);

/// The time for which an example may take to end after that.
const END_TIMEOUT: Duration = Duration::from_secs(60);

/// The codes of a command that did what it should, and of one that was refused.
const DONE: Option<i32> = Some(0);
const REFUSED: Option<i32> = Some(5);

/// A command that goes on while the test reads what it prints.
struct Running {
    child: Child,
    printed: NamedTempFile,
}

impl Running {
    fn start(cluster: &Cluster, line: &str) -> Result<Running> {
        let (mut command, printed) = (Command::new(tests::binary()?), NamedTempFile::new()?);
        command.args(line.split(' ')).env("SHEAF_CLUSTER", cluster.addresses().join(","));
        command.stdout(printed.as_file().try_clone()?).stderr(printed.as_file().try_clone()?);
        Ok(Running { child: command.stdin(Stdio::null()).kill_on_drop(true).spawn()?, printed })
    }

    /// Waits until the command has printed such a line.
    async fn prints(&self, is_it: impl Fn(&str) -> bool) -> Result<()> {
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

fn pid_of(child: &Child) -> Result<Pid> {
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
    let child = command.spawn()?;
    let pid = pid_of(&child)?;
    let mut ended = std::pin::pin!(child.wait_with_output());
    let output = match timeout(RUN_TIMEOUT, &mut ended).await {
        Ok(output) => output?,
        Err(_) => {
            kill_process(pid, Signal::INT)?;
            timeout(END_TIMEOUT, ended).await.with_context(|| format!("{line} does not end"))??
        }
    };
    Ok(Verb {
        code: output.status.code(),
        output: String::from_utf8(output.stdout)?,
        error: String::from_utf8(output.stderr)?,
    })
}
