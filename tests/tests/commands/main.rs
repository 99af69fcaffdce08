#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::print_stdout,
    reason = "I/O shell: real processes, real time"
)]
//! The command line as its help and the documents describe it: every example runs.

mod answers;
mod documents;
mod dry_runs;
mod examples;
mod help;
mod minority;
mod operations;
mod outputs;

use std::{path::Path, process::Stdio, time::Duration};

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use tests::{Cluster, Verb};
use tokio::{process::Command, time::timeout};

/// An example that goes on for longer, such as a store or a load, is told to end as by Ctrl-C.
const RUN_TIMEOUT: Duration = Duration::from_secs(30);

/// The time for which an example may take to end after that.
const END_TIMEOUT: Duration = Duration::from_secs(60);

/// The codes of a command that did what it should, and of one that was refused.
const DONE: Option<i32> = Some(0);
const REFUSED: Option<i32> = Some(5);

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
    let pid = Pid::from_raw(i32::try_from(child.id().context("it runs")?)?).context("a process id")?;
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
