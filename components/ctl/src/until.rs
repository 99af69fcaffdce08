//! The end of a command that has none of its own.

use std::time::Duration;

use tokio::{
    signal::{
        ctrl_c,
        unix::{SignalKind, signal},
    },
    time::sleep,
};

use crate::{Code, Failure, Result};

#[derive(Debug, clap::Args)]
pub(crate) struct Until {
    /// Stop after this time. Default: at Ctrl-C or SIGTERM.
    #[arg(long, value_name = "DURATION", value_parser = input::duration)]
    exit_after: Option<Duration>,
}

impl Until {
    /// Works until the time is up, or a signal comes. As the first process of a container it would else ignore SIGTERM.
    pub(crate) async fn run(&self, work: impl Future<Output = Result<()>>) -> Result<()> {
        self.race(work).await.map(drop)
    }

    /// Does the same. If the work is cut off, it returns the exit code for a command that had to finish it.
    pub(crate) async fn race(&self, work: impl Future<Output = Result<()>>) -> Result<Option<Code>> {
        let mut terminate = signal(SignalKind::terminate())
            .map_err(|error| Failure::new(Code::Failed, "listen for SIGTERM").because(&error))?;
        tokio::select! {
            ended = work => ended.map(|()| None),
            _ = ctrl_c() => Ok(Some(Code::Interrupted)),
            _ = terminate.recv() => Ok(Some(Code::Interrupted)),
            () = sleep(self.exit_after.unwrap_or(Duration::MAX)) => Ok(Some(Code::TimedOut)),
        }
    }
}
