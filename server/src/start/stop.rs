//! The end of a run: the store is no longer ready, hands its leaderships over, closes its connections, and flushes its
//! data.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
    task::JoinHandle,
    time::sleep,
};

use super::open::{Threads, blocking};
use crate::{
    exit,
    failure::{Code, Failure, Result},
    state::{Phase, Running, State},
};

/// The interval at which the process checks whether every leadership has been handed over.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A drain without progress for this long ends: no other store can take over.
const DRAIN_STALL_MAX: Duration = Duration::from_secs(3);

/// The time for which a store answers "not leader" after it has handed over. Clients learn the new leaders from these answers,
/// while some of them pass a refused connection on to their users.
const REDIRECT_TIME: Duration = Duration::from_secs(1);

/// Signals that end the process.
pub(super) struct Signals {
    received: watch::Receiver<(u32, &'static str)>,
}

impl Signals {
    /// Handles the signals from now on. With `ends_with_parent` the end of standard input counts as one.
    pub(super) fn listen(ends_with_parent: bool) -> Result<Signals> {
        let (sender, received) = watch::channel((0, ""));
        for (kind, name) in [(SignalKind::terminate(), "SIGTERM"), (SignalKind::interrupt(), "SIGINT")] {
            let mut stream = signal(kind)
                .map_err(|error| Failure::new(Code::Failed, format!("listen for {name}")).because(&error))?;
            let sender = sender.clone();
            tokio::spawn(async move {
                while stream.recv().await.is_some() {
                    sender.send_modify(|(count, last)| {
                        *count += 1;
                        *last = name;
                    });
                }
            });
        }
        // systemd takes a death by this signal for a clean end, and would leave the store down.
        let mut hangups = signal(SignalKind::hangup())
            .map_err(|error| Failure::new(Code::Failed, "listen for SIGHUP").because(&error))?;
        tokio::spawn(async move {
            while hangups.recv().await.is_some() {
                tracing::info!("SIGHUP is ignored: a store reads new certificates automatically");
            }
        });
        if ends_with_parent {
            std::thread::Builder::new()
                .name("parent".to_owned())
                .spawn(exit_with_parent)
                .map_err(|error| Failure::new(Code::Failed, "watch the parent process").because(&error))?;
        }
        Ok(Signals { received })
    }

    /// Waits for the first signal.
    pub(super) async fn first(&self) -> &'static str {
        self.wait_for(1).await
    }

    /// Waits for a second one.
    pub(super) async fn next(&self) -> &'static str {
        self.wait_for(2).await
    }

    async fn wait_for(&self, wanted: u32) -> &'static str {
        let mut received = self.received.clone();
        match received.wait_for(|(count, _)| *count >= wanted).await {
            Ok(last) => last.1,
            // The sending tasks live as long as the runtime.
            Err(_) => std::future::pending().await,
        }
    }
}

/// Blocks until standard input ends, which is when the parent has died; then so does this process, at once: its data
/// directory may be gone already.
fn exit_with_parent() {
    let mut sink = std::io::sink();
    drop(std::io::copy(&mut std::io::stdin().lock(), &mut sink));
    exit::at_once(0);
}

/// Hands leaderships over, waits for the listener to close its connections, stops the threads and flushes the engines.
pub(super) async fn drain_and_stop(
    state: &Arc<State>,
    listening: JoinHandle<()>,
    threads: Threads,
) -> Result<()> {
    let Some(running) = state.running() else { return Ok(()) };
    state.enter(Phase::Draining);
    if state.book.records().len() > 1 {
        drain(state, running).await;
        sleep(REDIRECT_TIME.min(state.settings.drain_timeout)).await;
    }
    // The connections end first, because a request that a stopped store accepts would never be answered.
    state.enter(Phase::Closing);
    listening.await.map_err(|error| Failure::new(Code::Failed, "close the connections").because(&error))?;
    let store = running.store.clone();
    let flushed = blocking(move || {
        threads.pool.stop();
        store.flush()
    })
    .await?;
    flushed.map_err(|error| Failure::new(Code::Failed, "flush the data").because(&error))?;
    tracing::info!("stopped");
    Ok(())
}

/// Asks every leader of this store to hand over, and waits while they do.
pub(super) async fn drain(state: &State, running: &Running) {
    running.store.drain();
    let began = Instant::now();
    let mut least = usize::MAX;
    let mut progress_at = began;
    loop {
        let leader_count = running.store.leader_count();
        if leader_count == 0 {
            return;
        }
        if leader_count < least {
            least = leader_count;
            progress_at = Instant::now();
        }
        if began.elapsed() > state.settings.drain_timeout || progress_at.elapsed() > DRAIN_STALL_MAX {
            tracing::warn!(leader_count, "the store stops while it still leads regions");
            return;
        }
        sleep(DRAIN_POLL_INTERVAL).await;
    }
}
