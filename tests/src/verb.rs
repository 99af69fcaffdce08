//! Runs of the commands of `sheaf`.

use std::{net::SocketAddr, process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use tokio::{process::Command, time::timeout};

use crate::Cluster;

/// The longest time for a run. Even on a busy machine it needs only a small part of it.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The result of a run of `sheaf`.
#[derive(Debug)]
pub struct Verb {
    pub code: Option<i32>,
    /// The text on standard output.
    pub output: String,
    /// The text on standard error.
    pub error: String,
}

impl Cluster {
    /// Runs a command of `sheaf` against the stores that answer. Fails unless it exits with `code`.
    pub async fn sheaf(&self, line: &str, code: i32) -> Result<Verb> {
        self.sheaf_as("operator", line, code).await
    }

    /// Runs a command with `-o json`, and returns its answer.
    pub async fn json(&self, line: &str, code: i32) -> Result<serde_json::Value> {
        Ok(serde_json::from_str(&self.sheaf(&format!("{line} -o json"), code).await?.output)?)
    }

    /// Runs a command like [`Cluster::sheaf`], with the certificate of `name` if there is one.
    pub async fn sheaf_as(&self, name: &str, line: &str, code: i32) -> Result<Verb> {
        let addresses: Vec<_> = self.answering().map(|at| self.addresses()[at].clone()).collect();
        let mut line = format!("{line} --addr {}", addresses.join(","));
        if self.certs(name).exists() {
            line += &format!(" --certs {}", self.certs(name).display());
        } else if addresses.iter().any(|it| it.parse().is_ok_and(|it: SocketAddr| !it.ip().is_loopback())) {
            line += " --insecure";
        }
        let ended = Verb::run(&line.split_whitespace().collect::<Vec<_>>()).await?;
        ensure!(ended.code == Some(code), "sheaf {line} should exit with {code}: {ended:?}");
        Ok(ended)
    }
}

impl Verb {
    /// Returns a command that runs `sheaf` without input. Dropping its process kills it.
    pub fn command() -> Result<Command> {
        let mut command = Command::new(std::path::absolute(crate::binary()?)?);
        command.stdin(Stdio::null()).kill_on_drop(true);
        Ok(command)
    }

    /// Runs `sheaf` with these arguments to its end. If it does not end, this kills it and fails.
    pub async fn run(arguments: &[&str]) -> Result<Verb> {
        Verb::run_within(TIMEOUT, arguments).await
    }

    /// Runs `sheaf` like [`Verb::run`], for at most this time.
    pub async fn run_within(time: Duration, arguments: &[&str]) -> Result<Verb> {
        let output = timeout(time, Verb::command()?.args(arguments).output())
            .await
            .with_context(|| format!("sheaf {arguments:?} did not end within {time:?}"))??;
        Ok(Verb {
            code: output.status.code(),
            output: String::from_utf8(output.stdout)?,
            error: String::from_utf8(output.stderr)?,
        })
    }
}

/// Returns the items of a list in JSON. Any other value has none.
#[must_use]
pub fn items(list: &serde_json::Value) -> &[serde_json::Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
