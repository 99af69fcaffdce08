//! The waits outside of the measurement, and the signals that end them.

use std::time::Duration;

use anyhow::{Context, Result};
use ctl::{Code, Failure};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    time::{Instant, sleep, timeout_at},
};

use crate::limits::CLUSTER_POLL;

/// Ctrl-C and `SIGTERM`. Once this value exists they do not end the process, so that a run can report and clean up.
pub(crate) struct Interrupts([Signal; 2]);

impl Interrupts {
    pub(crate) fn listen() -> Result<Interrupts> {
        let listen = |kind| signal(kind).context("listen for signals");
        Ok(Interrupts([listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?]))
    }

    /// Waits for a signal that no earlier call has taken.
    pub(crate) async fn next(&mut self) {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }

    /// Runs `work` until it ends or a signal arrives.
    pub(crate) async fn guard<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            ended = Box::pin(work) => ended,
            () = self.next() => Err(Failure::new(Code::Interrupted, "interrupted").into()),
        }
    }
}

/// Repeats `attempt` until it succeeds, for a limited time. Returns its last error after that.
pub(crate) async fn poll_for<V>(
    time_max: Duration,
    mut attempt: impl AsyncFnMut() -> Result<V>,
) -> Result<V> {
    let deadline = Instant::now() + time_max;
    let mut last = anyhow::anyhow!("no answer came within {} s", time_max.as_secs());
    loop {
        match timeout_at(deadline, attempt()).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => last = error,
            Err(_) => return Err(last),
        }
        if Instant::now() + CLUSTER_POLL > deadline {
            return Err(last);
        }
        sleep(CLUSTER_POLL).await;
    }
}
