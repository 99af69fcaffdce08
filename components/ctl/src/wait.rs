//! Waiting for what takes longer than a question.

use std::{pin::pin, time::Duration};

use tokio::{
    signal::ctrl_c,
    time::{Instant, sleep},
};
use types::Backoff;

use crate::{Code, Failure, Result, print_error, units};

/// The first polls follow one another quickly, for most changes end within a second.
const POLLS: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// The interval at which progress is shown at most, and the time before it is shown first.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The time for which a wait goes on while no store answers.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The time without progress after which a wait says so, and says it again.
const STUCK_SECONDS: u64 = 30;

/// Flags of every command that waits for its end.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct WaitFlags {
    /// Wait at most this long (such as 30s or 5min). Default: until it has ended.
    #[arg(long, value_name = "DURATION", value_parser = input::duration)]
    timeout: Option<Duration>,
    /// Return as soon as the operation has started, and leave it running.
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

impl WaitFlags {
    /// Returns the flags of a wait that cannot be detached.
    pub(crate) fn at_most(timeout: Option<Duration>) -> WaitFlags {
        WaitFlags { timeout, detach: false }
    }

    /// Repeats an attempt while its failure may pass: until the timeout, or without one for a minute. The time counts against
    /// the timeout of later waits.
    pub(crate) async fn retry<T>(
        &mut self,
        may_pass: impl Fn(&Failure) -> bool,
        mut attempt: impl AsyncFnMut() -> Result<T>,
    ) -> Result<T> {
        let (began, patience) = (Instant::now(), self.timeout.unwrap_or(SILENCE_MAX));
        let (mut shown, mut polls) = (Shown { text: String::new(), at: began }, POLLS);
        loop {
            let waited = began.elapsed();
            match attempt().await {
                Err(failure) if may_pass(&failure) && !self.detach && began.elapsed() < patience => {
                    shown.update(&format!("retrying after this {failure}"));
                }
                result => {
                    self.timeout = self.timeout.map(|timeout| timeout.saturating_sub(waited));
                    return result;
                }
            }
            sleep(polls.pause()).await;
        }
    }

    /// Looks again and again until something has ended, and shows progress meanwhile. Ctrl-C and the deadline end only the wait.
    /// Stores that do not answer may come back, so the wait survives a while of silence.
    pub(crate) async fn watch<T>(
        &self,
        mut look: impl AsyncFnMut() -> Result<Progress<T>>,
    ) -> Result<Waited<T>> {
        let began = Instant::now();
        let watching = async {
            let mut shown = Shown { text: String::new(), at: began };
            let (mut polls, mut answered_at) = (POLLS, began);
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
                sleep(polls.pause()).await;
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

/// The last advance of something that goes on.
pub(crate) struct Meter {
    percent: u64,
    advanced_at: Instant,
}

impl Meter {
    pub(crate) fn new() -> Meter {
        Meter { percent: 0, advanced_at: Instant::now() }
    }

    /// Returns the progress in words. The time that is `left` is zero if it is not known.
    pub(crate) fn text(&mut self, percent: u64, left: Duration, what: &str, way_out: &str) -> String {
        if percent != self.percent {
            *self = Meter { percent, advanced_at: Instant::now() };
        }
        match self.advanced_at.elapsed().as_secs() / STUCK_SECONDS * STUCK_SECONDS {
            0 if left.is_zero() => format!("{percent} %  {what}"),
            0 => format!("{percent} %  {} left  {what}", units::about(left)),
            seconds => {
                let time = units::about(Duration::from_secs(seconds));
                format!("{percent} %  stuck for {time}  {what}\n{way_out}")
            }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stuck_operation_promises_no_end_and_names_the_way_out() {
        let mut meter = Meter { percent: 70, advanced_at: Instant::now() - Duration::from_secs(31) };
        let mut text = |percent| meter.text(percent, Duration::from_secs(5), "it copies", "cancel it");
        assert_eq!(text(70), "70 %  stuck for 30 s  it copies\ncancel it");
        assert_eq!(text(71), "71 %  5 s left  it copies");
    }
}
