//! Waiting for what takes longer than a question.

use std::{pin::pin, time::Duration};

use tokio::{
    signal::ctrl_c,
    time::{Instant, sleep},
};

use crate::{Code, Result, print_error, units};

/// The first polls follow one another quickly, for most changes end within a second.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The interval at which progress is shown at most, and the time before it is shown first.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The time for which a wait goes on while no store answers.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Flags of every command that waits for its end.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Waiting {
    /// Wait at most this long (such as 30s or 5min), then leave it running. Default: until it has ended.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration)]
    timeout: Option<Duration>,
    /// Return once the cluster has begun, and leave it running.
    #[arg(long, conflicts_with = "timeout")]
    detach: bool,
}

/// One look at something that goes on.
pub(crate) enum Progress<T> {
    /// It has ended.
    Ended(T),
    /// It goes on; the text says how far it is.
    Running(String),
}

/// The end of a wait.
pub(crate) enum Waited<T> {
    /// It has ended, after this time.
    Ended(T, Duration),
    /// It goes on without this command, which ends with this code.
    Left(Code),
}

impl Waiting {
    /// Looks again and again until something has ended, and shows progress meanwhile. Ctrl-C and the deadline end only the wait.
    /// Stores that do not answer may come back, so the wait survives a while of silence.
    pub(crate) async fn watch<T>(
        &self,
        mut look: impl AsyncFnMut() -> Result<Progress<T>>,
    ) -> Result<Waited<T>> {
        let began = Instant::now();
        let watching = async {
            let mut shown = Shown { text: String::new(), at: began };
            let (mut interval, mut answered_at) = (POLL_INTERVAL_MIN, began);
            loop {
                match shown.during(look()).await {
                    Ok(Progress::Ended(end)) => return Ok(Waited::Ended(end, began.elapsed())),
                    Ok(Progress::Running(_)) if self.detach => return Ok(Waited::Left(Code::Done)),
                    Ok(Progress::Running(text)) => {
                        answered_at = Instant::now();
                        shown.update(&text);
                    }
                    Err(failure) if failure.may_pass() && answered_at.elapsed() < SILENCE_MAX => {
                        shown.update(&failure.to_string());
                    }
                    Err(failure) => return Err(failure),
                }
                sleep(interval).await;
                interval = (interval * 2).min(POLL_INTERVAL_MAX);
            }
        };
        let deadline = async {
            match self.timeout {
                Some(timeout) => sleep(timeout).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            waited = watching => waited,
            _ = ctrl_c() => Ok(Waited::Left(Code::Interrupted)),
            () = deadline => Ok(Waited::Left(Code::TimedOut)),
        }
    }
}

/// The progress that the operator has seen.
struct Shown {
    text: String,
    at: Instant,
}

impl Shown {
    /// Shows progress if it is new, at most once in [`PROGRESS_INTERVAL`].
    fn update(&mut self, text: &str) {
        if text != self.text && self.at.elapsed() >= PROGRESS_INTERVAL {
            print_error(text);
            *self = Shown { text: text.to_owned(), at: Instant::now() };
        }
    }

    /// Awaits an answer, and says from time to time that it is still awaited.
    async fn during<T>(&mut self, answer: impl Future<Output = T>) -> T {
        let (asked, mut answer) = (Instant::now(), pin!(answer));
        loop {
            tokio::select! {
                answer = &mut answer => return answer,
                () = sleep(PROGRESS_INTERVAL) => {
                    self.update(&format!("no answer for {} yet", units::about(asked.elapsed())));
                }
            }
        }
    }
}
